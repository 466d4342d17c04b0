//! A client of the old protocol that sends whatever a test wants, for what the real driver can't be made to do.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};

use integration::client::{Reply, Request};
use integration::eventually::default_timeout;
use integration::{OrFail, eventually};
use rustix::net::{AddressFamily, SocketType, bind, connect, socket};
use serde_json::Value;
use wire::v1::scheduler::Call;

pub(super) const CALL: &str = "mesos.scheduler.Call";

/// A field of protobuf with bytes, a text or a message.
pub(super) fn bytes(number: u32, value: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::bytes::encode(number, &value.to_vec(), &mut field);
    field
}

/// A message of any type of id.
pub(super) fn id(value: &str) -> Vec<u8> {
    bytes(1, value.as_bytes())
}

/// A call from its JSON in the v1 API.
#[track_caller]
pub(super) fn call(json: &Value) -> Vec<u8> {
    wire::proto::encode(&wire::json::from_slice::<Call>(json.to_string().as_bytes()).or_fail(json))
}

/// A process with a port of its own.
pub(super) struct RawDriver {
    pub(super) pid: String,
    server: SocketAddr,
    receiver: &'static str,
    listener: TcpListener,
    /// The latest connection from the server.
    pub(super) link: Option<BufReader<TcpStream>>,
}

impl RawDriver {
    pub(super) fn new(name: &str, server: SocketAddr, receiver: &'static str) -> RawDriver {
        let listener = TcpListener::bind("127.0.0.1:0").or_fail("a port");
        listener.set_nonblocking(true).or_fail("a listener");
        let pid = format!("{name}@{}", listener.local_addr().or_fail("its address"));
        RawDriver { pid, server, receiver, listener, link: None }
    }

    /// A scheduler that has subscribed, and its framework's id.
    #[track_caller]
    pub(super) fn subscribed(master: SocketAddr) -> (RawDriver, String) {
        let mut driver = RawDriver::new("scheduler-hush", master, "master");
        driver.subscribe();
        let (name, body) = driver.receive();
        assert_eq!(name, "FrameworkRegisteredMessage");
        (driver, String::from_utf8_lossy(&body[4..4 + usize::from(body[3])]).into_owned())
    }

    /// Subscribes without a role, and so without offers.
    pub(super) fn subscribe(&self) -> Reply {
        let info = serde_json::json!({
            "user": "root", "name": "raw", "failover_timeout": 600, "capabilities": [{"type": "MULTI_ROLE"}],
        });
        self.send(
            CALL,
            &call(&serde_json::json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}})),
        )
    }

    /// Sends a message, and waits until it is handled.
    #[track_caller]
    pub(super) fn send(&self, name: &str, body: &[u8]) -> Reply {
        let path = format!("/{}/{name}", self.receiver);
        Request::new("POST", &path)
            .header("Libprocess-From", &self.pid)
            .body(body)
            .send(self.server)
            .or_fail(name)
    }

    /// The request of a message, as libmesos writes it.
    pub(super) fn request(&self, name: &str, body: &[u8]) -> Vec<u8> {
        let RawDriver { pid, receiver, .. } = self;
        let head = format!("POST /{receiver}/{name} HTTP/1.1\r\nLibprocess-From: {pid}\r\nHost: \r\n");
        let chunk = format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n", body.len());
        [head.as_bytes(), chunk.as_bytes(), body, if body.is_empty() { b"\r\n" } else { b"\r\n0\r\n\r\n" }]
            .concat()
    }

    /// Sends requests from an address of the loopback interface, without reading any response.
    #[track_caller]
    pub(super) fn send_from(&self, source: [u8; 4], requests: &[u8]) -> TcpStream {
        let socket = socket(AddressFamily::INET, SocketType::STREAM, None).or_fail("a socket");
        bind(&socket, &SocketAddr::new(IpAddr::from(source), 0)).or_fail("binding");
        connect(&socket, &self.server).or_fail("connecting");
        let mut stream = TcpStream::from(socket);
        stream.write_all(requests).or_fail("sending");
        stream
    }

    /// The short name and the body of the next message.
    #[track_caller]
    pub(super) fn receive(&mut self) -> (String, Vec<u8>) {
        loop {
            if let Some(message) = self.link.as_mut().and_then(read_message) {
                return message;
            }
            self.link = None;
            let (link, _) = eventually("a connection from the server", || self.listener.accept().ok());
            link.set_read_timeout(Some(default_timeout())).or_fail("a timeout");
            self.link = Some(BufReader::new(link));
        }
    }

    /// Closes the connections that have come, and returns their number.
    pub(super) fn drop_connections(&self) -> usize {
        std::iter::from_fn(|| self.listener.accept().ok()).count()
    }
}

fn read_message(link: &mut BufReader<TcpStream>) -> Option<(String, Vec<u8>)> {
    let head: Vec<String> = link.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let name = head.first()?.split(' ').nth(1)?.rsplit('.').next()?.to_owned();
    let mut body = vec![0; head.iter().find_map(|line| line.strip_prefix("Content-Length: "))?.parse().ok()?];
    link.read_exact(&mut body).ok()?;
    Some((name, body))
}

/// Whether a message contains a text.
pub(super) fn contains(body: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(body).contains(text)
}

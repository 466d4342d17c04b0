//! Copies DNS messages between containers and name servers, with a thread for each open query.
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use hickory_proto::op::Message;
use locking::lock;
use model::networks::Subnet;

use super::last_answers::LastAnswers;
use super::upstreams::{Upstreams, failure};

/// Timeout for a server, before the next one is tried. Most clients retry after five seconds.
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Largest DNS message in bytes.
const MAX_MESSAGE: usize = 65_535;
/// Timeout for an idle TCP connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Most concurrent queries and connections. More are dropped, and clients retry. Together they need fewer than the 1024
/// descriptors that a process has by default.
const MAX_QUERIES: usize = 700;
const MAX_CONNECTIONS: usize = 128;
/// Time between two polls of the cluster's servers.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Pause after an error that may persist.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Relay {
    clients: Subnet,
    servers: Vec<SocketAddr>,
    /// None if all queries go to `servers`.
    upstreams: Option<Mutex<Upstreams>>,
    last_answers: Mutex<LastAnswers>,
    udp: UdpSocket,
    queries: Arc<AtomicUsize>,
    connections: Arc<AtomicUsize>,
}

/// Counts an open query or connection until it is dropped.
struct Permit(Arc<AtomicUsize>);

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Relay {
    /// Serves both sockets until the process exits. `splits`: the servers get only the queries for their zones.
    pub(super) fn start(
        udp: UdpSocket,
        tcp: TcpListener,
        clients: Subnet,
        servers: Vec<SocketAddr>,
        splits: bool,
    ) -> io::Result<Arc<Self>> {
        let upstreams = splits.then(|| Mutex::new(Upstreams::new(servers.clone())));
        let relay = Arc::new(Self {
            clients,
            servers,
            upstreams,
            last_answers: Mutex::default(),
            udp,
            queries: Arc::default(),
            connections: Arc::default(),
        });

        let udp_relay = relay.clone();
        thread::Builder::new().spawn(move || udp_relay.receive_queries())?;
        let tcp_relay = relay.clone();
        thread::Builder::new().spawn(move || tcp_relay.accept_connections(&tcp))?;
        let polling_relay = relay.clone();
        thread::Builder::new().spawn(move || polling_relay.poll_upstreams())?;
        Ok(relay)
    }

    fn poll_upstreams(&self) {
        let Some(upstreams) = &self.upstreams else { return };
        loop {
            // Refresh a copy, so that queries don't wait for the lock while servers time out.
            let mut refreshed = lock(upstreams).clone();
            refreshed.refresh();
            *lock(upstreams) = refreshed;
            thread::park_timeout(POLL_INTERVAL);
        }
    }

    /// The first response of a server. With split DNS it must be usable; the fallbacks are a stale answer, the last
    /// server's rejection, and SERVFAIL.
    fn resolve(&self, query: &[u8], ask: fn(SocketAddr, &[u8]) -> io::Result<Vec<u8>>) -> Option<Vec<u8>> {
        let Some(upstreams) = &self.upstreams else {
            return self.servers.iter().find_map(|server| ask(*server, query).ok());
        };
        let message = Message::from_vec(query).ok()?;
        let stale_answer = || lock(&self.last_answers).answer(&message);
        let is_cluster_up = lock(upstreams).is_cluster_up;
        if !is_cluster_up && let Some(response) = stale_answer() {
            return Some(response);
        }
        let is_internal = lock(upstreams).is_internal(&message);
        let servers = lock(upstreams).choose(&message);
        let mut rejection = None;
        for response in servers.into_iter().filter_map(|server| ask(server, query).ok()) {
            if is_usable(&response) {
                if is_internal {
                    lock(&self.last_answers).insert(&message, &response);
                }
                return Some(response);
            }
            rejection = Some(response);
        }
        stale_answer().or(rejection).or_else(|| failure(message))
    }

    /// Whether no query or connection is open.
    pub(super) fn is_idle(&self) -> bool {
        [&self.queries, &self.connections].iter().all(|open| open.load(Ordering::Relaxed) == 0)
    }

    /// Serves a client on a new thread, unless it is not a container or `limit` others are being served.
    fn serve(
        &self,
        client: SocketAddr,
        open_count: &Arc<AtomicUsize>,
        limit: usize,
        work: impl FnOnce() + Send + 'static,
    ) {
        // Other hosts could reach the address through this host.
        let is_container = matches!(client.ip(), IpAddr::V4(address) if self.clients.contains(address));
        let already_open = open_count.fetch_add(1, Ordering::Relaxed);
        let permit = Permit(open_count.clone());
        if is_container && already_open < limit {
            // If no thread can be spawned, the query is dropped and the client retries.
            let _ = thread::Builder::new().spawn(move || {
                let _permit = permit;
                work();
            });
        }
    }

    fn receive_queries(self: &Arc<Self>) {
        let mut packet = vec![0; MAX_MESSAGE];
        loop {
            let Ok((length, client)) = self.udp.recv_from(&mut packet) else {
                thread::park_timeout(ERROR_PAUSE);
                continue;
            };
            let relay = self.clone();
            let query = packet[..length].to_vec();
            self.serve(client, &self.queries, MAX_QUERIES, move || {
                if let Some(answer) = relay.resolve(&query, query_server) {
                    // Fails if the client is gone.
                    let _ = relay.udp.send_to(&answer, client);
                }
            });
        }
    }

    fn accept_connections(self: &Arc<Self>, listener: &TcpListener) {
        loop {
            let Ok((stream, client)) = listener.accept() else {
                thread::park_timeout(ERROR_PAUSE);
                continue;
            };
            let relay = self.clone();
            // The client sees the closed connection after any error.
            self.serve(client, &self.connections, MAX_CONNECTIONS, move || {
                let _ = relay.relay_connection(&stream);
            });
        }
    }

    /// Serves a TCP client. With split DNS each query is routed by itself; otherwise the stream is piped to one server.
    fn relay_connection(&self, client: &TcpStream) -> io::Result<()> {
        if self.upstreams.is_some() {
            client.set_read_timeout(Some(CONNECTION_TIMEOUT))?;
            client.set_write_timeout(Some(CONNECTION_TIMEOUT))?;
            while let Some(response) = self.resolve(&read_message(client)?, query_by_tcp) {
                write_message(client, &response)?;
            }
            return Ok(());
        }
        let connect = |server| TcpStream::connect_timeout(server, SERVER_TIMEOUT).ok();
        let Some(server) = self.servers.iter().find_map(connect) else { return Ok(()) };
        for stream in [client, &server] {
            stream.set_read_timeout(Some(CONNECTION_TIMEOUT))?;
            stream.set_write_timeout(Some(CONNECTION_TIMEOUT))?;
        }
        thread::scope(|scope| {
            thread::Builder::new().spawn_scoped(scope, || copy(client, &server, Shutdown::Write))?;
            // Without the server nothing more has to be read from the client.
            copy(&server, client, Shutdown::Both);
            Ok(())
        })
    }
}

/// Whether a response is final. After SERVFAIL or REFUSED, another server may know the name.
pub(crate) fn is_usable(response: &[u8]) -> bool {
    // The response code is in the low four bits of byte 3: 2 is SERVFAIL, 5 is REFUSED.
    response.get(3).is_some_and(|flags| !matches!(flags & 0x0f, 2 | 5))
}

/// Copies until the sender closes its side, fails or times out, and then shuts `to` down.
fn copy(mut from: &TcpStream, mut to: &TcpStream, shutdown: Shutdown) {
    let _ = io::copy(&mut from, &mut to);
    let _ = to.shutdown(shutdown);
}

/// A UDP socket that receives only a server's responses, and to which errors are reported.
pub(crate) fn connect_udp(server: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    Ok(socket)
}

/// Reads a DNS message from TCP, where two bytes with its length precede it.
pub(crate) fn read_message(mut stream: &TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut message = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut message)?;
    Ok(message)
}

/// Writes a DNS message to TCP, preceded by two bytes with its length.
pub(crate) fn write_message(mut stream: &TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], message].concat())
}

pub(crate) fn query_by_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let stream = TcpStream::connect_timeout(&server, SERVER_TIMEOUT)?;
    stream.set_read_timeout(Some(SERVER_TIMEOUT))?;
    stream.set_write_timeout(Some(SERVER_TIMEOUT))?;
    write_message(&stream, query)?;
    read_message(&stream)
}

/// Sends a query over UDP, and waits for the response with the default timeout.
pub(crate) fn query_server(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    query_within(server, query, SERVER_TIMEOUT)
}

pub(crate) fn query_within(server: SocketAddr, query: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
    let socket = connect_udp(server)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.send(query)?;
    let mut answer = vec![0; MAX_MESSAGE];
    let length = socket.recv(&mut answer)?;
    answer.truncate(length);
    Ok(answer)
}

//! Small servers and clients for tests.

use std::net::{Ipv4Addr, SocketAddr};

use http::{Request, Response};
use serving::body::Body;
use serving::server::{ConnectionHandle, RequestBody, ServerLimits, listen, serve};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::ingress::UpstreamLoad;
use crate::proxy::Upstream;

pub(crate) fn upstream(address: SocketAddr) -> Upstream {
    Upstream {
        address,
        tls: None,
        load: Some(std::sync::Arc::new(UpstreamLoad::default())),
        options: Default::default(),
        origin: None,
    }
}

/// Starts an HTTP server, which runs until the end of the test.
pub(crate) fn start_server<F>(
    handler: impl Fn(Request<RequestBody>, ConnectionHandle) -> F + Send + Sync + 'static,
) -> SocketAddr
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let listener = listen(Ipv4Addr::LOCALHOST.into(), 0).unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, None, ServerLimits::default(), handler, std::future::pending()));
    address
}

/// Starts a server that answers with the request's first line and its headers, sorted.
pub(crate) fn start_mirror() -> SocketAddr {
    start_server(|request, _| async move {
        let mut headers: Vec<String> = request
            .headers()
            .iter()
            .map(|(name, value)| format!("{name}: {}", String::from_utf8_lossy(value.as_bytes())))
            .collect();
        headers.sort();
        let text = format!("{} {}\n{}\n", request.method(), request.uri(), headers.join("\n"));
        Response::new(Body::from(bytes::Bytes::from(text)))
    })
}

/// An address that refuses connections as long as the socket exists.
pub(crate) fn refusing_address() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Starts a server that answers the connections one after another with `answer`, which gets the number of the connection.
pub(crate) async fn start_raw_server<F>(answer: impl Fn(usize, TcpStream) -> F + Send + 'static) -> SocketAddr
where
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        for number in 0.. {
            let (stream, _) = listener.accept().await.unwrap();
            answer(number, stream).await;
        }
    });
    address
}

/// Reads until the text contains `end`, and returns all of it.
pub(crate) async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut read = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&read).into_owned();
        if text.contains(end) {
            return text;
        }
        assert!(stream.read_buf(&mut read).await.unwrap() > 0, "ended without '{end}' after {text}");
    }
}

/// Sends the lines of a request's head, and a body. Returns the whole response, with header names in lower case.
pub(crate) async fn send(address: SocketAddr, head: &[&str], body: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = head.join("\r\n");
    let host = if head.to_lowercase().contains("\r\nhost:") { "" } else { "Host: gw.test\r\n" };
    let length = if body.is_empty() { String::new() } else { format!("Content-Length: {}\r\n", body.len()) };
    let request = format!("{head}\r\n{host}{length}Connection: close\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    let response = String::from_utf8(response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    let line = |line: &str| match line.split_once(": ") {
        Some((name, value)) => format!("{}: {value}", name.to_lowercase()),
        None => line.to_owned(),
    };
    let head = head.lines().map(line).collect::<Vec<_>>().join("\n");
    let is_chunked = head.contains("\ntransfer-encoding: chunked");
    format!("{head}\n\n{}", if is_chunked { joined(body) } else { body.to_owned() })
}

/// The content of a body in chunks.
fn joined(mut chunks: &str) -> String {
    let mut body = String::new();
    while let Some((length, rest)) = chunks.split_once("\r\n") {
        let (chunk, rest) = rest.split_at(usize::from_str_radix(length, 16).unwrap());
        body += chunk;
        chunks = rest.trim_start_matches("\r\n");
    }
    body
}

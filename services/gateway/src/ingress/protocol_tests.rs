//! Tests of what clients and apps see on their sockets: half-closed connections, and unusual headers.

use std::net::SocketAddr;

use futures_util::future::join_all;
use security::{ClientTls, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::tests::{App, Cluster, SHOP};
use crate::test_servers::read_until;

const GET: &str = "GET / HTTP/1.1\r\nHost: shop.example\r\n";

/// An ingress with one app, whose connections the test serves.
struct Site {
    cluster: Cluster,
    app: TcpListener,
}

impl Site {
    async fn start() -> Site {
        let app = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut cluster = Cluster::start();
        cluster.add("1", &App::at(app.local_addr().unwrap()), &[SHOP], 1).await;
        Site { cluster, app }
    }

    fn address(&self, is_encrypted: bool) -> SocketAddr {
        self.cluster.ingress.addresses()[usize::from(is_encrypted)].unwrap()
    }

    async fn send(&self, is_encrypted: bool, request: &str) -> Stream {
        let socket = TcpStream::connect(self.address(is_encrypted)).await.unwrap();
        let mut client = if is_encrypted {
            ClientTls::unverified().unwrap().connect("shop.example", socket).await.unwrap()
        } else {
            Stream::Plain(socket)
        };
        client.write_all(request.as_bytes()).await.unwrap();
        client.flush().await.unwrap();
        client
    }

    /// The app's next connection, and the head of its request.
    async fn receive(&self) -> (TcpStream, String) {
        loop {
            let (mut app, _) = self.app.accept().await.unwrap();
            // The ingress probes the host of a slow app with empty connections.
            if app.peek(&mut [0]).await.is_ok_and(|length| length > 0) {
                let head = read_until(&mut app, "\r\n\r\n").await;
                return (app, head);
            }
        }
    }
}

async fn read_head(client: &mut Stream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await.unwrap().into());
    }
    head
}

#[tokio::test]
async fn a_half_closed_client_gets_its_response() {
    let site = Site::start().await;
    for is_encrypted in [false, true] {
        let mut client = site.send(is_encrypted, &format!("{GET}\r\n")).await;
        client.shutdown().await.unwrap();
        let (mut app, _) = site.receive().await;
        app.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").await.unwrap();
        assert!(read_head(&mut client).await.starts_with("HTTP/1.1 204 "));
    }
}

#[tokio::test]
async fn an_app_learns_that_its_client_has_left() {
    let site = Site::start().await;
    let mut apps = Vec::new();
    for is_encrypted in [false, true] {
        for is_streaming in [false, true] {
            // hyper stops reading once it has the beginning of another request.
            for pipelined in ["", "GET"] {
                let mut client = site.send(is_encrypted, &format!("{GET}\r\n{pipelined}")).await;
                let (mut app, _) = site.receive().await;
                if is_streaming {
                    app.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n").await.unwrap();
                    read_head(&mut client).await;
                }
                apps.push(app);
            }
        }
    }
    let closed = join_all(apps.iter_mut().map(|app| app.read_u8()));
    let reads = tokio::time::timeout(testkit::timeout_secs(30), closed).await.unwrap();
    assert!(reads.iter().all(Result::is_err), "{reads:?}");
}

#[tokio::test]
async fn a_request_may_have_a_thousand_headers() {
    let site = Site::start().await;
    let headers: Vec<String> = (2..=1000).map(|number| format!("X-{number}: a\r\n")).collect();
    let headers = headers.concat();
    let mut refused = site.send(false, &format!("{GET}{headers}X-1001: a\r\n\r\n")).await;
    assert!(read_head(&mut refused).await.starts_with("HTTP/1.1 431 "));
    let _client = site.send(false, &format!("{GET}{headers}\r\n")).await;
    let (_app, head) = site.receive().await;
    assert_eq!(head.matches(": a\r\n").count(), 999);
}

#[tokio::test]
async fn equal_lengths_are_merged_and_differing_ones_refused() {
    let site = Site::start().await;
    let post = GET.replace("GET", "POST");
    let request = |second: u8| format!("{post}Content-Length: 0\r\nContent-Length: {second}\r\n\r\n");
    assert!(read_head(&mut site.send(false, &request(1)).await).await.starts_with("HTTP/1.1 400 "));
    for (lengths, expected) in [
        ("2\r\nContent-Length: 2", "\r\nContent-Length: 2\r\n"),
        ("2, 2", "\r\nContent-Length: 2\r\n"),
        ("2\r\nContent-Length: 3", "HTTP/1.1 502 "),
    ] {
        let mut client = site.send(false, &request(0)).await;
        let (mut app, _) = site.receive().await;
        let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {lengths}\r\n\r\nok");
        app.write_all(response.as_bytes()).await.unwrap();
        let head = read_head(&mut client).await;
        assert!(head.contains(expected) && head.matches("Content-Length").count() == 1, "{head}");
    }
}

#[tokio::test]
async fn websocket_headers_are_spelled_as_in_the_rfc() {
    let site = Site::start().await;
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
    let mut client = site.send(false, &format!("{GET}{upgrade}sec-websocket-key: a\r\n\r\n")).await;
    let (mut app, head) = site.receive().await;
    assert!(head.contains("\r\nSec-WebSocket-Key: a\r\n") && head.contains("\r\nUpgrade: "), "{head}");
    let response = format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}sec-websocket-accept: b\r\n\r\n");
    app.write_all(response.as_bytes()).await.unwrap();
    let head = read_head(&mut client).await;
    assert!(head.contains("\r\nSec-WebSocket-Accept: b\r\n") && head.contains("\r\nUpgrade: "), "{head}");
}

//! Tests of the proxy between real servers and clients.

mod backend;
mod protocols;

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::StatusCode;
use http::header::{CONTENT_LENGTH, ETAG, HeaderValue};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;
use crate::test_servers::{
    read_until, refusing_address, send, start_mirror, start_raw_server, start_server, upstream,
};

/// Starts a server that passes all requests on. The response's header `used` has the index of the upstream server,
/// and `failure` the kind of the proxy's error.
fn start_proxy(proxy: &ReverseProxy, upstreams: Vec<Upstream>) -> SocketAddr {
    let (proxy, upstreams) = (proxy.clone(), Arc::new(upstreams));
    start_server(move |request, connection| {
        let (proxy, upstreams) = (proxy.clone(), upstreams.clone());
        async move {
            let mut response = proxy
                .forward(Box::new(request), &upstreams, &connection, &ClientInfo::from(&connection))
                .await;
            if let Some(UsedUpstream(index)) = response.extensions().get().copied() {
                response.headers_mut().insert("used", HeaderValue::from(index));
            }
            if let Some(kind) = response.extensions().get::<FailureCause>().map(|cause| cause.kind) {
                response.headers_mut().insert("failure", format!("{kind:?}").parse().unwrap());
            }
            response
        }
    })
}

fn proxy() -> ReverseProxy {
    ReverseProxy::new(ProxySettings::default())
}

/// Reads the head of a request, and answers it with a body.
async fn answer(stream: &mut TcpStream, body: &str) {
    read_until(stream, "\r\n\r\n").await;
    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn backends_see_the_client_address() {
    let front = start_proxy(&proxy(), vec![upstream(start_mirror())]);
    let response =
        send(front, &["GET /a%20b?c HTTP/1.1", "X-Forwarded-For: 192.0.2.1", "Keep-Alive: 5"], "").await;
    assert!(response.starts_with("HTTP/1.1 200 OK\n"), "{response}");
    let (_, body) = response.split_once("\n\n").unwrap();
    assert_eq!(
        body,
        "GET /a%20b?c\nhost: gw.test\nx-forwarded-for: 127.0.0.1\nx-forwarded-host: gw.test\n\
         x-forwarded-port: 80\nx-forwarded-proto: http\n"
    );
    let rewriting_proxy = ReverseProxy::new(ProxySettings { keeps_host: false, ..ProxySettings::default() });
    let mirror = start_mirror();
    let response = send(start_proxy(&rewriting_proxy, vec![upstream(mirror)]), &["GET / HTTP/1.1"], "").await;
    assert!(
        response.contains(&format!("\nhost: {mirror}\n")) && response.contains("-host: gw.test"),
        "{response}"
    );
}

#[tokio::test]
async fn streams_pass_in_both_directions_at_the_same_time() {
    let echo = start_server(|request, _| async move { Response::new(Body::new(request.into_body())) });
    let mut client = TcpStream::connect(start_proxy(&proxy(), vec![upstream(echo)])).await.unwrap();
    let head = "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
    client.write_all(head.as_bytes()).await.unwrap();
    for part in ["one", "two", "six"] {
        client.write_all(format!("3\r\n{part}\r\n").as_bytes()).await.unwrap();
        read_until(&mut client, part).await;
    }
    client.write_all(b"0\r\n\r\n").await.unwrap();
    read_until(&mut client, "0\r\n\r\n").await;
}

#[tokio::test]
async fn long_bodies_arrive_whole() {
    let count = start_server(|request, _| async move {
        use http_body_util::BodyExt as _;
        let body = request.into_body().collect().await.unwrap().to_bytes();
        Response::new(Body::from(Bytes::from(vec![b'x'; body.len() * 2])))
    });
    let proxy = proxy();
    let front = start_proxy(&proxy, vec![upstream(count)]);
    let response = send(front, &["POST / HTTP/1.1"], &"a".repeat(1 << 20)).await;
    let (head, body) = response.split_once("\n\n").unwrap();
    assert_eq!(body.len(), 2 << 20, "{head}");
    assert_eq!(proxy.statistics().idle_connections, 1, "the connection can be used again");
}

#[tokio::test]
async fn errors_reach_clients_that_are_still_sending() {
    // It refuses the request by its head, and reads nothing more.
    let server = start_raw_server(|_, mut stream| async move {
        read_until(&mut stream, "\r\n\r\n").await;
        let refusal =
            "HTTP/1.1 413 Payload Too Large\r\nContent-Length: 8\r\nConnection: close\r\n\r\ntoo long";
        stream.write_all(refusal.as_bytes()).await.unwrap();
        std::future::pending::<()>().await;
    });
    let front = start_proxy(&proxy(), vec![upstream(server.await)]);
    let response = send(front, &["POST / HTTP/1.1"], &"a".repeat(4 << 20)).await;
    assert!(response.starts_with("HTTP/1.1 413 ") && response.ends_with("\n\ntoo long"), "{response}");
}

#[tokio::test]
async fn websockets_pass_through() {
    let server = start_raw_server(|_, mut stream| async move {
        let head = read_until(&mut stream, "\r\n\r\n").await.to_lowercase();
        assert!(
            head.contains("\r\nupgrade: websocket\r\n") && head.contains("\r\nconnection: upgrade\r\n"),
            "{head}"
        );
        // The first message comes together with the response.
        let answer =
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\nhello";
        stream.write_all(answer.as_bytes()).await.unwrap();
        let (mut read, mut write) = stream.split();
        tokio::io::copy(&mut read, &mut write).await.unwrap();
    });
    let proxy = proxy();
    let front = start_proxy(&proxy, vec![upstream(server.await)]);
    let mut client = TcpStream::connect(front).await.unwrap();
    let head = "GET /ws HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\r\n";
    client.write_all(head.as_bytes()).await.unwrap();
    let response = read_until(&mut client, "hello").await;
    assert!(response.starts_with("HTTP/1.1 101 "), "{response}");
    client.write_all(b"ping").await.unwrap();
    read_until(&mut client, "ping").await;
    assert_eq!(proxy.statistics().upgrades, 1);
    client.shutdown().await.unwrap();
    assert_eq!(client.read(&mut [0; 8]).await.unwrap(), 0, "both directions end");
    while proxy.statistics().upgrades > 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn servers_that_refuse_connections_are_skipped() {
    let (_socket, refusing) = refusing_address();
    let upstreams = vec![upstream(refusing), upstream(start_mirror())];
    let load = upstreams[0].load.clone().unwrap();
    let front = start_proxy(&proxy(), upstreams);
    for _ in 0..2 {
        let response = send(front, &["POST / HTTP/1.1"], "body").await;
        assert!(response.starts_with("HTTP/1.1 200 OK\n") && response.contains("\nused: 1\n"), "{response}");
        assert!(load.has_failed());
    }
    assert_eq!(load.open_requests(), 0);
    let response = send(start_proxy(&proxy(), vec![upstream(refusing)]), &["GET / HTTP/1.1"], "").await;
    assert!(response.starts_with("HTTP/1.1 502 ") && !response.contains("127.0.0.1"), "{response}");
    let response = send(start_proxy(&proxy(), Vec::new()), &["GET / HTTP/1.1"], "").await;
    assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
}

#[tokio::test]
async fn requests_fail_over_when_the_host_stops_responding() {
    let check = async |is_http2: bool| {
        // The request's connection fills the accept queue, so the kernel drops further handshakes, like a host that is gone.
        let (socket, silent) = refusing_address();
        let _listener = socket.listen(0).unwrap();
        let connect_timeout = testkit::timeout_secs(1);
        let proxy = ReverseProxy::new(ProxySettings { connect_timeout, ..ProxySettings::default() });
        let options = UpstreamOptions { is_http2, ..UpstreamOptions::default() };
        let upstreams = [silent, start_mirror()].map(|address| Upstream { options, ..upstream(address) });
        let response = send(start_proxy(&proxy, upstreams.to_vec()), &["DELETE /item HTTP/1.1"], "").await;
        assert!(response.contains("\nused: 1\n"), "{response}");
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test]
async fn connections_are_reused_until_the_server_closes_them() {
    // Each connection answers two requests.
    let server = start_raw_server(|number, mut stream| async move {
        for _ in 0..2 {
            answer(&mut stream, &format!("connection {number}")).await;
        }
    });
    let proxy = proxy();
    let front = start_proxy(&proxy, vec![upstream(server.await)]);
    for number in [0, 0, 1, 1, 2] {
        let response = send(front, &["GET / HTTP/1.1"], "").await;
        assert!(response.ends_with(&format!("\n\nconnection {number}")), "{number}: {response}");
    }
    let statistics = proxy.statistics();
    assert_eq!((statistics.requests, statistics.failures, statistics.idle_connections), (5, 0, 1));
}

#[tokio::test]
async fn responses_without_a_body_keep_their_headers() {
    let server = start_server(|request, _| async move {
        let mut response = Response::new(Body::from(Bytes::new()));
        if request.uri().path() == "/cached" {
            response.headers_mut().insert(ETAG, HeaderValue::from_static("1234"));
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        } else {
            response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("1234"));
        }
        response
    });
    let front = start_proxy(&proxy(), vec![upstream(server)]);
    for (request, header) in [("HEAD / HTTP/1.1", "content-length"), ("GET /cached HTTP/1.1", "etag")] {
        let response = send(front, &[request], "").await;
        assert!(
            response.contains(&format!("\n{header}: 1234\n")) && response.ends_with("\n\n"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn timeout_starts_after_the_request_is_sent() {
    let server = start_raw_server(|_, mut stream| async move {
        let request = read_until(&mut stream, "\r\n\r\n").await;
        if request.starts_with("POST") {
            read_until(&mut stream, "end").await;
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        } else {
            // It never answers.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    let response_timeout = testkit::timeout_secs(2);
    let proxy = ReverseProxy::new(ProxySettings { response_timeout, ..ProxySettings::default() });
    let front = start_proxy(&proxy, vec![upstream(server.await)]);
    let mut client = TcpStream::connect(front).await.unwrap();
    client.write_all(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n").await.unwrap();
    for part in [&b"a"[..], b"b", b"c", b"d", b"e", b"f", b"end"] {
        tokio::time::sleep(response_timeout / 5).await;
        client.write_all(part).await.unwrap();
    }
    read_until(&mut client, "204 No Content").await;
    let response = send(front, &["GET / HTTP/1.1"], "").await;
    assert!(response.starts_with("HTTP/1.1 504 "), "{response}");
}

#[tokio::test]
async fn expect_continue_is_decided_by_the_upstream() {
    let server = start_raw_server(|number, mut stream| async move {
        let head = read_until(&mut stream, "\r\n\r\n").await;
        assert!(head.contains("\r\nExpect: 100-continue\r\n"), "{head}");
        // The last connection is that of a server that ignores the header.
        if number == 1 {
            stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await.unwrap();
        }
        if number > 0 {
            read_until(&mut stream, "body").await;
        }
        let status = if number == 0 { 401 } else { 200 };
        let response = format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        stream.write_all(response.as_bytes()).await.unwrap();
    });
    let front = start_proxy(&proxy(), vec![upstream(server.await)]);
    for first in ["HTTP/1.1 401 ", "HTTP/1.1 100 ", "HTTP/1.1 100 "] {
        let mut client = TcpStream::connect(front).await.unwrap();
        let head = "PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-Continue\r\nContent-Length: 4\r\n\r\n";
        client.write_all(head.as_bytes()).await.unwrap();
        let response = read_until(&mut client, "\r\n\r\n").await;
        assert!(response.starts_with(first), "{response}");
        if first.contains("100") {
            client.write_all(b"body").await.unwrap();
            read_until(&mut client, "HTTP/1.1 200 ").await;
        }
    }
}

#[tokio::test]
async fn grpc_passes_through_with_its_trailers() {
    use http_body_util::{BodyExt as _, Full};
    use hyper_util::rt::{TokioExecutor, TokioIo};

    let server = start_server(|request, connection| async move {
        assert_eq!(request.version(), http::Version::HTTP_2);
        assert_eq!(request.uri(), "http://shop.example/Cart/Add");
        assert_eq!(request.headers()["te"], "trailers");
        let trailers = HeaderMap::from_iter([("port".parse().unwrap(), connection.peer().port().into())]);
        Response::new(Body::new(request.into_body().with_trailers(async { Some(Ok(trailers)) })))
    });
    let (_socket, refusing) = refusing_address();
    let options = UpstreamOptions { is_http2: true, ..UpstreamOptions::default() };
    let upstreams = [refusing, server].map(|address| Upstream { options, ..upstream(address) });
    let stream = TcpStream::connect(start_proxy(&proxy(), upstreams.to_vec())).await.unwrap();
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut client, driver) = handshake.await.unwrap();
    tokio::spawn(driver);
    let mut ports = Vec::new();
    for _ in 0..2 {
        let request = Request::post("http://shop.example/Cart/Add").body(Full::new(Bytes::from("one")));
        let response = client.send_request(request.unwrap()).await.unwrap();
        let body = response.into_body().collect().await.unwrap();
        ports.push(body.trailers().unwrap()["port"].clone());
        assert_eq!(body.to_bytes(), "one");
    }
    assert_eq!(ports[0], ports[1], "the connection is used again");
}

#[tokio::test]
async fn an_upstream_has_its_own_timeout() {
    let silent = start_server(|_, _| std::future::pending());
    let response_timeout = Duration::from_secs(86_400);
    let proxy = ReverseProxy::new(ProxySettings { response_timeout, ..ProxySettings::default() });
    for is_http2 in [false, true] {
        let options = UpstreamOptions { response_timeout: Some(Duration::from_millis(10)), is_http2 };
        let front = start_proxy(&proxy, vec![Upstream { options, ..upstream(silent) }]);
        let response = send(front, &["POST / HTTP/1.1"], "").await;
        assert!(response.starts_with("HTTP/1.1 504 "), "{response}");
    }
}

#[tokio::test]
async fn an_authenticated_connection_stays_with_its_client() {
    for is_http2 in [false, true] {
        check_private_connections(UpstreamOptions { is_http2, ..UpstreamOptions::default() }).await;
    }
}

async fn check_private_connections(options: UpstreamOptions) {
    let app = start_server(|_, connection| async move {
        Response::new(Body::from(Bytes::from(format!("port {}!", connection.peer().port()))))
    });
    let front = start_proxy(&proxy(), vec![Upstream { options, ..upstream(app) }]);
    let used_by = async |client: &mut TcpStream, header: &str| {
        client.write_all(format!("GET / HTTP/1.1\r\nHost: a\r\n{header}\r\n").as_bytes()).await.unwrap();
        read_until(client, "!").await.split_once("port ").unwrap().1.to_owned()
    };
    let mut other = TcpStream::connect(front).await.unwrap();
    let shared = used_by(&mut other, "").await;
    for header in ["Authorization: NTLM a\r\n", "Proxy-Authorization: negotiate a\r\n"] {
        let mut client = TcpStream::connect(front).await.unwrap();
        let private = used_by(&mut client, header).await;
        assert_ne!(private, shared);
        assert_ne!(used_by(&mut other, "").await, private);
        assert_ne!(used_by(&mut TcpStream::connect(front).await.unwrap(), header).await, private);
        assert_eq!(used_by(&mut client, header).await, private);
        assert_eq!(used_by(&mut client, "").await, private);
    }
}

//! Tests of a server over real sockets, with the features that Marathon's API and a web console need.
#![allow(clippy::unwrap_used)]

use std::io::Read as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::get;
use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use model::flags::FlagValues;
use serde_json::{Value, json};
use serving::server::{ConnectionHandle, ServerLimits};
use serving::{ErrorResponse, EventHub, HttpFlags, HttpServer, HttpSettings, Json, static_files};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;

const STYLE: &[u8] = b"body { margin: 0 }";
const HEARTBEAT: Duration = Duration::from_millis(50);

/// State that the handlers share.
#[derive(Clone)]
struct Apps {
    events: EventHub,
    /// Notified when `/slow` is requested; the handler then waits for the other.
    requested: Arc<Notify>,
    answers: Arc<Notify>,
}

async fn create(State(apps): State<Apps>, Json(app): Json<Value>) -> Result<Json<Value>, ErrorResponse> {
    if app["id"].is_null() {
        let details = json!({ "message": "Object is not valid", "details": [{ "path": "/id" }] });
        return Err(ErrorResponse::json(StatusCode::UNPROCESSABLE_ENTITY, &details));
    }
    apps.events.send_as("api_post_event", "api_post_event", &app.to_string());
    Ok(Json(app))
}

async fn slow(State(apps): State<Apps>) -> &'static str {
    apps.requested.notify_one();
    apps.answers.notified().await;
    "done"
}

fn settings(flags: &[(&str, &str)]) -> HttpSettings {
    let mut values = FlagValues::default();
    flags.iter().for_each(|(name, value)| values.set(name, *value));
    HttpSettings {
        public_paths: &["/ping"],
        ..HttpSettings::from_flags(&HttpFlags::from(&values), 0, "Apps").unwrap()
    }
}

fn start(settings: HttpSettings) -> (HttpServer, Apps) {
    let apps = Apps { events: EventHub::new(HEARTBEAT), requested: Arc::default(), answers: Arc::default() };
    let events = |State(apps): State<Apps>, client: ConnectionHandle| async move {
        apps.events.subscribe_to(&client, |name| name != "boring")
    };
    let many = || async { Json((0..1000).collect::<Vec<u32>>()) };
    let router = Router::new()
        .route("/ping", get(|| async { "pong" }))
        .route("/v2/apps", get(many).post(create))
        .route("/v2/events", get(events))
        .route("/slow", get(slow))
        .merge(static_files(&[("/", b"<!doctype html>"), ("/console.css", STYLE)]))
        .with_state(apps.clone());
    (HttpServer::start(settings, router).unwrap(), apps)
}

async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(testkit::timeout_secs(60), what).await.expect("this must happen soon")
}

async fn connect(to: SocketAddr) -> SendRequest<Full<Bytes>> {
    let stream = TcpStream::connect(to).await.unwrap();
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

fn request(method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Request<Full<Bytes>> {
    let request = Request::builder().method(method).uri(path).header("host", "localhost");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(Full::new(body.to_owned().into())).unwrap()
}

async fn open(to: SocketAddr, request: Request<Full<Bytes>>) -> Response<Incoming> {
    soon(connect(to).await.send_request(request)).await.unwrap()
}

async fn ask(to: SocketAddr, request: Request<Full<Bytes>>) -> (StatusCode, HeaderMap, Bytes) {
    let (head, body) = open(to, request).await.into_parts();
    (head.status, head.headers, soon(body.collect()).await.unwrap().to_bytes())
}

#[tokio::test]
async fn answers_and_errors_are_json() {
    let (server, _) = start(HttpSettings { largest_body: 1000, ..settings(&[]) });
    let to = server.address();
    let large = format!("{{\"id\": \"{}\"}}", "x".repeat(1000));
    let cases = [
        (Method::POST, "/v2/apps", r#"{"id": "web"}"#, 200, json!({ "id": "web" })),
        (Method::GET, "/v2/nothing", "", 404, json!({ "message": "'/v2/nothing' does not exist" })),
        (Method::PUT, "/v2/apps", "{}", 405, json!({ "message": "Expecting GET,HEAD,POST, received 'PUT'" })),
        (
            Method::POST,
            "/v2/apps",
            large.as_str(),
            413,
            json!({ "message": "The body is larger than 1000 bytes" }),
        ),
        (
            Method::POST,
            "/v2/apps",
            "{}",
            422,
            json!({ "message": "Object is not valid", "details": [{ "path": "/id" }] }),
        ),
    ];
    for (method, path, body, code, expected) in cases {
        let (status, headers, json) = ask(to, request(method, path, &[], body)).await;
        assert_eq!((status.as_u16(), &headers["content-type"]), (code, &"application/json".parse().unwrap()));
        assert_eq!(serde_json::from_slice::<Value>(&json).unwrap(), expected);
    }
    let (status, _, json) = ask(to, request(Method::POST, "/v2/apps", &[], "{nonsense")).await;
    let json: Value = serde_json::from_slice(&json).unwrap();
    assert_eq!((status, &json["message"]), (StatusCode::BAD_REQUEST, &json!("Invalid JSON")));
    assert!(json["details"].is_string());
    server.stop().await;
}

/// An unread request body is read before the response. Otherwise the connection would have to be closed after the
/// response, which some clients then lose.
#[tokio::test]
async fn rejected_request_body_is_drained() {
    let (server, _) = start(settings(&[("http_credentials", "me:secret")]));
    let mut client = TcpStream::connect(server.address()).await.unwrap();
    let body = vec![b' '; 1 << 20];
    let head = format!("POST /v2/apps HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n", body.len());
    for _ in 0..2 {
        soon(client.write_all(head.as_bytes())).await.unwrap();
        soon(client.write_all(&body)).await.unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"}") {
            assert!(soon(client.read_buf(&mut answer)).await.unwrap() > 0, "the connection was closed");
        }
        assert!(answer.starts_with(b"HTTP/1.1 401 "), "{}", String::from_utf8_lossy(&answer));
    }
    server.stop().await;
}

#[tokio::test]
async fn answers_are_compressed_for_clients_that_accept_it() {
    let (server, _) = start(settings(&[]));
    let (_, plain_headers, plain) = ask(server.address(), request(Method::GET, "/v2/apps", &[], "")).await;
    assert!(!plain_headers.contains_key("content-encoding"));
    let gzip = request(Method::GET, "/v2/apps", &[("accept-encoding", "gzip")], "");
    let (_, headers, small) = ask(server.address(), gzip).await;
    assert_eq!(headers["content-encoding"], "gzip");
    assert_eq!(headers["content-length"], small.len().to_string());
    let mut unpacked = Vec::new();
    flate2::read::GzDecoder::new(&small[..]).read_to_end(&mut unpacked).unwrap();
    assert!(small.len() < plain.len() && unpacked == plain);
    // Mesos' spelling of header names, which some clients depend on.
    let mut stream = TcpStream::connect(server.address()).await.unwrap();
    stream.write_all(b"GET /ping HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut text = String::new();
    soon(stream.read_to_string(&mut text)).await.unwrap();
    assert!(text.contains("\r\nContent-Type: text/plain") && text.ends_with("\r\n\r\npong"), "{text}");
    server.stop().await;
}

#[tokio::test]
async fn events_come_with_heartbeats_until_the_server_ends() {
    let (server, apps) = start(settings(&[]));
    let response = open(server.address(), request(Method::GET, "/v2/events", &[], "")).await;
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    assert_eq!(apps.events.clients(), 1);
    apps.events.send_as("boring", "boring", "x");
    apps.events.send_as("boring", "api_post_event", "boring, too");
    let app = r#"{"id":"web"}"#;
    ask(server.address(), request(Method::POST, "/v2/apps", &[], app)).await;
    let mut body = response.into_body();
    let mut text = String::new();
    // Marathon's clients depend on the line ends.
    let event = format!("event: api_post_event\r\ndata: {app}\r\n\r\n");
    while !(text.contains(&event) && text.ends_with("\r\n\r\n\r\n")) {
        let frame = soon(body.frame()).await.expect("the stream goes on").unwrap();
        text.push_str(std::str::from_utf8(frame.data_ref().unwrap()).unwrap());
    }
    assert!(!text.contains("boring"), "{text}");
    let rest = tokio::spawn(body.collect());
    soon(server.stop()).await;
    soon(rest).await.unwrap().expect("the stream has a proper end");
}

#[tokio::test]
async fn static_files_are_cacheable_by_browsers() {
    let (server, _) = start(settings(&[]));
    let (status, headers, body) = ask(server.address(), request(Method::GET, "/console.css", &[], "")).await;
    assert_eq!((status, &body[..]), (StatusCode::OK, STYLE));
    assert_eq!(headers["content-type"], "text/css; charset=utf-8");
    let known = [("if-none-match", headers["etag"].to_str().unwrap())];
    let (status, _, body) = ask(server.address(), request(Method::GET, "/console.css", &known, "")).await;
    assert_eq!((status, body.len()), (StatusCode::NOT_MODIFIED, 0));
    let (status, headers, _) = ask(server.address(), request(Method::HEAD, "/", &[], "")).await;
    assert_eq!((status, &headers["content-length"]), (StatusCode::OK, &"15".parse().unwrap()));
    server.stop().await;
}

#[tokio::test]
async fn authentication_is_required_except_on_public_paths() {
    let (server, _) = start(settings(&[("http_credentials", "me:secret")]));
    let to = server.address();
    let with = |login: &'static str| request(Method::GET, "/v2/apps", &[("authorization", login)], "");
    let (status, headers, body) = ask(to, request(Method::GET, "/v2/apps", &[], "")).await;
    assert_eq!(
        (status, &headers["www-authenticate"]),
        (StatusCode::UNAUTHORIZED, &"Basic realm=\"Apps\"".parse().unwrap())
    );
    assert_eq!(&body[..], br#"{"message":"Authentication is required"}"#);
    // base64 of me:secret and me:
    assert_eq!(ask(to, with("Basic bWU6c2VjcmV0")).await.0, StatusCode::OK);
    assert_eq!(ask(to, with("Basic bWU6")).await.0, StatusCode::UNAUTHORIZED);
    assert_eq!(ask(to, request(Method::GET, "/ping", &[], "")).await.0, StatusCode::OK);
    server.stop().await;
}

#[tokio::test]
async fn in_flight_request_completes_during_shutdown() {
    let (server, apps) = start(settings(&[]));
    let to = server.address();
    let answer = tokio::spawn(ask(to, request(Method::GET, "/slow", &[], "")));
    soon(apps.requested.notified()).await;
    let end = tokio::spawn(server.stop());
    while TcpStream::connect(to).await.is_ok() {}
    apps.answers.notify_one();
    assert_eq!(soon(answer).await.unwrap().2, "done");
    soon(end).await.unwrap();
}

#[tokio::test]
async fn idle_connections_stay_open_below_the_connection_limit() {
    let limits =
        ServerLimits { connections: 3, first_request: testkit::timeout_secs(2), ..Default::default() };
    let (server, _) = start(HttpSettings { limits, ..settings(&[]) });
    let ping = || request(Method::GET, "/ping", &[], "");
    let mut first = connect(server.address()).await;
    soon(first.send_request(ping())).await.unwrap();
    // A connection without a request is closed after the timeout; the other one is idle meanwhile.
    let mut silent = TcpStream::connect(server.address()).await.unwrap();
    assert_eq!(soon(silent.read_to_end(&mut Vec::new())).await.unwrap(), 0);
    soon(first.send_request(ping())).await.unwrap();
    // More than three connections: those that have been idle for longest are closed.
    let mut others = Vec::new();
    for _ in 0..6 {
        let mut other = connect(server.address()).await;
        soon(other.send_request(ping())).await.unwrap();
        others.push(other);
    }
    soon(async {
        while !first.is_closed() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    soon(others[5].send_request(ping())).await.unwrap();
    server.stop().await;
}

/// Otherwise clients without a login could occupy all connections.
#[tokio::test]
async fn rejected_request_with_a_slow_body_frees_its_slot() {
    let limits = ServerLimits { connections: 1, ..Default::default() };
    let (server, _) = start(HttpSettings { limits, ..settings(&[("http_credentials", "me:secret")]) });
    let mut slow = TcpStream::connect(server.address()).await.unwrap();
    let head = "POST /v2/apps HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9999\r\n\r\n";
    soon(slow.write_all(head.as_bytes())).await.unwrap();
    let mut pause = tokio::time::interval(Duration::from_millis(50));
    for _ in 0..5 {
        pause.tick().await;
        slow.write_all(b" ").await.unwrap();
    }
    let until_closed = async {
        while slow.write_all(b" ").await.is_ok() {
            pause.tick().await;
        }
    };
    let ping = open(server.address(), request(Method::GET, "/ping", &[], ""));
    // The rest of a refused request is read for up to ten seconds.
    let both = async { tokio::join!(until_closed, ping).1.status() };
    assert_eq!(tokio::time::timeout(testkit::timeout_secs(8), both).await, Ok(StatusCode::OK));
    server.stop().await;
}

#[test]
fn public_address_requires_authentication() {
    let with = |flags: &[(&str, &str)]| {
        let mut values = FlagValues::default();
        flags.iter().for_each(|(name, value)| values.set(name, *value));
        HttpSettings::from_flags(&HttpFlags::from(&values), 8080, "Apps")
    };
    let open = ("http_address", "0.0.0.0");
    assert_eq!(with(&[open]).unwrap_err().flag, "http_address");
    assert!(with(&[open, ("insecure", "true")]).is_ok());
    assert!(with(&[open, ("http_credentials", "me:secret")]).is_ok());
    assert_eq!(with(&[("http_address", "here")]).unwrap_err().flag, "http_address");
    assert_eq!(with(&[]).unwrap().port, 8080);
}

//! Tests of requests that wait for an instance, with apps that the tests play.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use discovery::logic::Event;
use h2::client::{ResponseFuture, SendRequest};
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use model::TaskState;
use serving::responses::text;
use serving::server::{RequestBody, ServerLimits, serve};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};

use super::outcomes::{AppTotals, Cause};
use super::tests::{App, Cluster, SHOP};
use super::waiting::{MAX_UPLOADS, SMALL_BODY};
use crate::test_servers::{read_until, refusing_address};

type Labels<'a> = &'a [(&'a str, &'a str)];

/// Longer than any test, so that only an event ends a wait.
pub(super) const ENDLESS: Duration = Duration::from_secs(3600);
const HTTP2_APP: Labels<'static> = &[
    ("traefik.http.routers.shop.rule", "Host(`shop.example`)"),
    ("traefik.http.services.shop.loadbalancer.server.scheme", "h2c"),
];

/// An ingress with one app.
pub(super) struct Site {
    pub(super) cluster: Cluster,
}

impl Site {
    /// Returns the socket of the app's instance, which doesn't listen yet.
    pub(super) async fn start(wait: Duration, labels: Labels<'_>) -> (Site, TcpSocket) {
        let mut site = Site { cluster: Cluster::start_with(|settings| settings.wait = wait) };
        let socket = site.add_instance("1", labels).await;
        (site, socket)
    }

    pub(super) async fn add_instance(&mut self, id: &str, labels: Labels<'_>) -> TcpSocket {
        let (socket, address) = refusing_address();
        self.cluster.add(id, &App::at(address), labels, 1).await;
        socket
    }

    pub(super) async fn kill_first_instance(&mut self) {
        let task = ("F".into(), "1".into());
        let event = Event::TaskUpdated { task, state: TaskState::Killed, addresses: None, is_healthy: None };
        self.cluster.step(event, 0).await;
    }

    fn address(&self) -> SocketAddr {
        self.cluster.ingress.addresses()[0].unwrap()
    }

    /// Sends a method and path, and the text after the `Host` header.
    pub(super) async fn send(&self, start: &str, rest: &str) -> TcpStream {
        let mut client = TcpStream::connect(self.address()).await.unwrap();
        let request = format!("{start} HTTP/1.1\r\nHost: shop.example\r\n{rest}");
        client.write_all(request.as_bytes()).await.unwrap();
        client
    }

    async fn connect_http2(&self) -> SendRequest<Bytes> {
        let stream = TcpStream::connect(self.address()).await.unwrap();
        let (sender, connection) = h2::client::handshake(stream).await.unwrap();
        background::spawn(async move { _ = connection.await });
        sender
    }

    pub(super) fn totals(&self) -> AppTotals {
        self.cluster.ingress.metrics.outcomes.totals().remove(0)
    }

    pub(super) async fn until_waiting(&self, count: usize) {
        let reached = async {
            while self.totals().waiting != count as u64 {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let result = timeout(testkit::timeout_secs(30), reached).await;
        assert!(result.is_ok(), "expected {count} waiting requests: {:?}", self.totals());
    }
}

async fn post_http2(sender: &SendRequest<Bytes>, path: &str, length: Option<u64>) -> ResponseFuture {
    let mut request = Request::post(format!("http://shop.example{path}"));
    if let Some(length) = length {
        request = request.header("content-length", length);
    }

    let mut sender = sender.clone().ready().await.unwrap();
    let (response, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
    body.send_data("x".repeat(length.unwrap_or(1).try_into().unwrap()).into(), true).unwrap();
    response
}

/// Opens the port of an instance that speaks both protocols. Returns the path and body of each of its requests.
pub(super) fn open(socket: TcpSocket) -> UnboundedReceiver<String> {
    let (sender, requests) = unbounded_channel();
    let answer = move |request: Request<RequestBody>, _| {
        let sender = sender.clone();
        async move {
            let path = request.uri().path().to_owned();
            let body = request.into_body().collect().await.unwrap().to_bytes();
            sender.send(format!("{path} {}", String::from_utf8_lossy(&body))).unwrap();
            text(StatusCode::OK, "done")
        }
    };
    let listener = socket.listen(1024).unwrap();
    background::spawn(serve(listener, None, ServerLimits::default(), answer, std::future::pending()));
    requests
}

pub(super) fn received(requests: &mut UnboundedReceiver<String>) -> Vec<String> {
    let mut all = Vec::from_iter(std::iter::from_fn(|| requests.try_recv().ok()));
    all.sort();
    all
}

/// The next connection that isn't an empty probe, and the head of its request.
pub(super) async fn accept(app: &TcpListener) -> (TcpStream, String) {
    loop {
        let (mut stream, _) = app.accept().await.unwrap();
        if stream.peek(&mut [0]).await.is_ok_and(|length| length > 0) {
            let head = read_until(&mut stream, "\r\n\r\n").await;
            return (stream, head);
        }
    }
}

pub(super) async fn status(client: &mut TcpStream) -> String {
    let response = timeout(testkit::timeout_secs(30), read_until(client, "\r\n\r\n")).await.unwrap();
    response.split(' ').nth(1).unwrap().to_owned()
}

#[tokio::test]
async fn posts_outlast_a_crash_and_arrive_once() {
    for labels in [&[SHOP], HTTP2_APP] {
        // The first requests find a closed port, and the last one finds no instance.
        let (mut site, _crashed) = Site::start(ENDLESS, labels).await;
        let mut expecting = site.send("POST /a", "Content-Length: 2\r\nExpect: 100-continue\r\n\r\n").await;
        let http2 = post_http2(&site.connect_http2().await, "/b", None).await;
        site.until_waiting(2).await;
        site.kill_first_instance().await;
        let mut plain = site.send("POST /c", "Content-Length: 2\r\n\r\ncc").await;
        site.until_waiting(3).await;

        let mut requests = open(site.add_instance("2", labels).await);

        assert_eq!(status(&mut expecting).await, "100");
        expecting.write_all(b"aa").await.unwrap();
        assert_eq!([status(&mut expecting).await, status(&mut plain).await], ["200", "200"]);
        assert_eq!(http2.await.unwrap().status(), 200);
        assert_eq!(received(&mut requests), ["/a aa", "/b x", "/c cc"]);

        let AppTotals { counts, waiting, .. } = site.totals();
        assert_eq!((counts.waited, waiting, counts.failures.len()), (3, 0, 0));
    }
}

#[tokio::test]
async fn a_websocket_waits_for_the_port_and_its_slow_response_delays_nobody() {
    let (site, socket) = Site::start(ENDLESS, &[SHOP]).await;
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut clients = [site.send("GET /", upgrade).await, site.send("GET /", upgrade).await];
    site.until_waiting(2).await;

    let app = socket.listen(16).unwrap();

    let mut accepted = [accept(&app).await, accept(&app).await];
    for (stream, head) in &mut accepted {
        assert!(head.contains("\r\nUpgrade: websocket\r\n"), "{head}");
        assert!(head.contains("\r\nX-Forwarded-For: 127.0.0.1\r\n"), "{head}");
        stream.write_all(format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}").as_bytes()).await.unwrap();
    }
    for client in &mut clients {
        assert_eq!(status(client).await, "101");
        client.write_all(b"ping").await.unwrap();
    }
    for (stream, _) in &mut accepted {
        assert_eq!(read_until(stream, "ping").await, "ping");
    }
}

#[tokio::test]
async fn of_the_requests_that_a_crash_breaks_only_a_get_is_repeated_and_only_once() {
    for (method, crashes) in [("POST /", 1), ("GET /", 2)] {
        let (mut site, mut socket) = Site::start(ENDLESS, &[SHOP]).await;
        let mut client = site.send(method, "\r\n").await;

        for crash in 1..=crashes {
            let app = socket.listen(16).unwrap();
            let connection = accept(&app).await;
            drop(app);
            drop(connection);
            if crash == crashes {
                break;
            }

            site.until_waiting(1).await;
            site.kill_first_instance().await;
            socket = site.add_instance("2", &[SHOP]).await;
        }

        assert_eq!(status(&mut client).await, "502", "{method}");
    }
}

#[tokio::test]
async fn a_waiting_request_passes_no_new_rule_and_reaches_no_other_app() {
    const RULE: (&str, &str) = ("traefik.http.routers.shop.rule", "Host(`shop.example`)");
    const USERS: (&str, &str) =
        ("traefik.http.middlewares.login.basicauth.users", "test:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/");
    let admin = [
        RULE,
        USERS,
        ("traefik.http.routers.admin.rule", "Host(`shop.example`) && PathPrefix(`/admin`)"),
        ("traefik.http.routers.admin.middlewares", "login"),
    ];
    let cases: [(&str, Labels<'_>, &str); 5] = [
        ("/admin", &[RULE, USERS, ("traefik.http.routers.shop.middlewares", "login")], "503"),
        ("/admin", &admin, "503"),
        ("/x/..;/admin", &admin, "503"),
        ("/public", &admin, "200"),
        ("/", &[RULE, ("HAPROXY_DEPLOYMENT_GROUP", "maintenance")], "503"),
    ];
    for (path, labels, expected) in cases {
        let (mut site, _stopped) = Site::start(ENDLESS, &[RULE]).await;
        site.kill_first_instance().await;
        let mut client = site.send(&format!("GET {path}"), "\r\n").await;
        site.until_waiting(1).await;

        let mut requests = open(site.add_instance("2", labels).await);

        assert_eq!(status(&mut client).await, expected, "{path} {labels:?}");
        assert_eq!(received(&mut requests).len(), usize::from(expected == "200"));
    }
}

#[tokio::test]
async fn requests_of_clients_that_have_just_left_are_dropped() {
    let (site, socket) = Site::start(ENDLESS, &[SHOP]).await;
    let closed = site.send("POST /closed", "Content-Length: 1\r\n\r\nx").await;
    let body = "x".repeat(30_000);
    let unread = site.send("POST /unread", &format!("Content-Length: 30000\r\n\r\n{body}")).await;
    let mut half_closed = site.send("POST /half", "\r\n").await;
    let sender = site.connect_http2().await;
    let cancelled = post_http2(&sender, "/cancelled", None).await;
    let mut staying = site.send("POST /staying", "\r\n").await;
    site.until_waiting(5).await;

    half_closed.shutdown().await.unwrap();
    drop((closed, unread, cancelled));
    let mut requests = open(socket);

    assert_eq!(status(&mut staying).await, "200");
    site.until_waiting(0).await;
    assert_eq!(status(&mut site.send("GET /later", "\r\n").await).await, "200");
    assert_eq!(received(&mut requests), ["/later ", "/staying "]);
    assert_eq!(site.totals().counts.failures, [(Cause::Unreachable, 4)].into());
}

#[tokio::test]
async fn uploads_beyond_the_limit_fail_at_once_until_a_client_leaves() {
    let (mut site, _stopped) = Site::start(ENDLESS, &[SHOP]).await;
    site.kill_first_instance().await;
    let sender = site.connect_http2().await;
    let chunked = site.send("POST /", "Transfer-Encoding: chunked\r\n\r\n").await;
    let mut uploads = Vec::new();
    for _ in 1..MAX_UPLOADS {
        uploads.push(post_http2(&sender, "/", None).await);
    }
    site.until_waiting(MAX_UPLOADS).await;

    assert_eq!(post_http2(&sender, "/", Some(SMALL_BODY + 1)).await.await.unwrap().status(), 503);
    let _small = post_http2(&sender, "/", Some(SMALL_BODY)).await;
    site.until_waiting(MAX_UPLOADS + 1).await;

    drop((chunked, uploads.pop()));
    site.until_waiting(MAX_UPLOADS - 1).await;
    uploads.extend([post_http2(&sender, "/", None).await, post_http2(&sender, "/", None).await]);
    site.until_waiting(MAX_UPLOADS + 1).await;
    assert_eq!(site.totals().counts.failures, [(Cause::NoRunningInstance, 3)].into());
}

#[tokio::test]
async fn a_broken_app_delays_its_clients_only_once() {
    let (site, _closed) = Site::start(Duration::from_secs(1), &[SHOP]).await;

    for _ in 0..3 {
        assert_eq!(status(&mut site.send("GET /", "\r\n").await).await, "502");
    }

    let counts = site.totals().counts;
    assert_eq!((counts.waited, counts.failures), (1, [(Cause::Unreachable, 3)].into()));
}

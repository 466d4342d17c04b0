//! Requests and failures of apps, with the same results for HTTP/1.1 and HTTP/2.

use futures_util::future::join_all;

use super::backend::Step::{
    Accept, AcceptOpen, Answer, AnswerAndLeave, AnswerLast, Close, Garbage, GoAway, GoAwayAndClose,
    GoAwayEarly, Hold, HoldAndShrink, ManyHeaders, Refuse, Reject, Reset, Silent,
};
use super::backend::{Backend, MANY, Step};
use super::*;

/// The script of an instance that refuses connections.
const DOWN: &[Step] = &[];
/// More than HTTP/2's initial window.
const MEDIUM: usize = 200_000;
/// More than the copy of a body, and than the buffers of a socket.
const LARGE: usize = 5 << 20;

#[derive(Clone, Copy, Debug)]
struct Row {
    /// The method of the requests, and the size of their bodies.
    method: &'static str,
    size: usize,
    /// The script of each instance.
    instances: &'static [&'static [Step]],
    /// For each request in turn: the status, and the instance that answers or the kind of failure.
    responses: &'static [&'static str],
    /// How many requests each instance has processed in the end.
    processed: &'static [usize],
}

const fn row(
    method: &'static str,
    size: usize,
    instances: &'static [&'static [Step]],
    responses: &'static [&'static str],
    processed: &'static [usize],
) -> Row {
    Row { method, size, instances, responses, processed }
}

const BOTH_PROTOCOLS: &[Row] = &[
    row("GET", 0, &[&[Answer], &[Answer]], &["200 0", "200 0"], &[2, 0]),
    row("POST", MEDIUM, &[&[Answer]], &["200 0", "200 0"], &[2]),
    row("GET", 0, &[&[ManyHeaders]], &["200 0"], &[1]),
    row("POST", LARGE, &[&[Accept]], &["202 0"], &[1]),
    row("POST", LARGE, &[&[Reject], &[Answer]], &["413 0"], &[0, 0]),
    // Nothing was processed.
    row("POST", MEDIUM, &[DOWN, &[Answer]], &["200 1"], &[0, 1]),
    row("GET", 0, &[DOWN, DOWN], &["502 Unreachable"], &[0, 0]),
    row("POST", 9, &[&[AnswerAndLeave], &[Answer]], &["200 0", "200 0", "200 0"], &[3, 0]),
    // The app may have processed it, and it is idempotent.
    row("GET", 0, &[&[Close], &[Answer]], &["200 1"], &[1, 1]),
    row("DELETE", 0, &[&[Reset], &[Answer]], &["200 1"], &[1, 1]),
    row("GET", 0, &[&[Close, Answer]], &["200 0"], &[2]),
    row("GET", 0, &[&[Answer, Close, Answer], &[Answer]], &["200 0", "200 0"], &[3, 0]),
    row("GET", 0, &[&[Close]], &["502 Broken"], &[2]),
    row("GET", 0, &[&[Garbage]], &["502 InvalidResponse"], &[2]),
    // The app may have processed it, and it must not be repeated.
    row("POST", 0, &[&[Close, Answer], &[Answer]], &["502 Broken"], &[1, 0]),
    row("POST", 9, &[&[Reset, Answer]], &["502 Broken"], &[1]),
    row("POST", 9, &[&[Answer, Close, Answer], &[Answer]], &["200 0", "502 Broken"], &[2, 0]),
    row("POST", 9, &[&[Garbage, Answer], &[Answer]], &["502 InvalidResponse"], &[1, 0]),
    row("PUT", 9, &[&[Close, Answer], &[Answer]], &["502 Broken"], &[1, 0]),
    row("GET", 0, &[&[Silent], &[Answer]], &["504 TimedOut"], &[1, 0]),
];

/// HTTP/1.1 has no way to declare a request unprocessed.
const ONLY_HTTP2: &[Row] = &[
    row("POST", 0, &[&[GoAway, Answer]], &["200 0"], &[1]),
    row("POST", MEDIUM, &[&[Answer, GoAway, Answer], &[Answer]], &["200 0", "200 0"], &[2, 0]),
    row("POST", LARGE, &[&[GoAwayEarly, GoAwayEarly, Answer]], &["200 0"], &[1]),
    row("POST", MEDIUM, &[&[Refuse, GoAwayEarly, Refuse, Answer]], &["200 0"], &[1]),
    row("POST", 9, &[&[Refuse], &[Answer]], &["200 1"], &[0, 1]),
    row("POST", 9, &[&[GoAway]], &["502 Broken"], &[0]),
    row("POST", LARGE, &[&[Refuse, Answer]], &["502 Broken"], &[0]),
    row("POST", 9, &[&[GoAwayAndClose, Answer], &[Answer]], &["502 Broken"], &[1, 0]),
    row("POST", 9, &[&[Refuse, Close, Answer], &[Answer]], &["502 Broken"], &[1, 0]),
];

async fn eventually(subject: &str, is_met: impl Fn() -> bool) {
    let waiting = async {
        while !is_met() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(testkit::timeout_secs(20), waiting).await.expect(subject);
}

fn instance(address: SocketAddr, is_http2: bool, script: &[Step]) -> Upstream {
    let response_timeout = script.contains(&Silent).then(|| testkit::timeout_secs(1));
    Upstream { options: UpstreamOptions { response_timeout, is_http2 }, ..upstream(address) }
}

/// A response in the form of [`Row::responses`].
fn summary(response: &str) -> String {
    let header = |name: &str| response.lines().find_map(|line| line.strip_prefix(name));
    format!("{} {}", &response[9..12], header("failure: ").or_else(|| header("used: ")).unwrap_or("0"))
}

async fn check(row: Row, is_http2: bool) {
    let subject = format!("{row:?}, HTTP/2: {is_http2}");
    let (_socket, refusing) = refusing_address();
    let backends: Vec<_> = row.instances.iter().map(|script| Backend::new(script, 100)).collect();
    let mut upstreams = Vec::new();
    for (backend, script) in backends.iter().zip(row.instances) {
        let address = if script.is_empty() { refusing } else { backend.start(is_http2).await };
        upstreams.push(instance(address, is_http2, script));
    }
    let front = start_proxy(&proxy(), upstreams.clone());
    let mut body = "abcdefghijklmnopqrstuvw".repeat(row.size / 23 + 1);
    body.truncate(row.size);
    for expected in row.responses {
        let response = send(front, &[format!("{} / HTTP/1.1", row.method).as_str()], &body).await;
        // HTTP/1.1 has no streams, so the rows don't tell them from connections.
        assert_eq!(summary(&response).replace("StreamReset", "Broken"), *expected, "{subject}");
        if row.instances[0].contains(&ManyHeaders) {
            assert_eq!(response.matches("\nx-many: ").count(), MANY, "{subject}");
        }
    }
    let loads: Vec<_> = upstreams.iter().map(|upstream| upstream.load.clone().unwrap()).collect();
    eventually(&subject, || loads.iter().all(|load| load.open_requests() == 0)).await;
    for (backend, count) in backends.iter().zip(row.processed) {
        eventually(&subject, || backend.processed().len() >= *count).await;
        let bodies = backend.processed();
        assert_eq!(bodies.len(), *count, "{subject}");
        assert!(bodies.iter().all(|received| received == body.as_bytes()), "a body differs: {subject}");
    }
}

#[tokio::test]
async fn both_protocols_follow_the_same_rules() {
    for row in BOTH_PROTOCOLS {
        join_all([check(*row, false), check(*row, true)]).await;
    }
}

#[tokio::test]
async fn http2_requests_are_repeated_only_if_unprocessed() {
    for row in ONLY_HTTP2 {
        check(*row, true).await;
    }
}

#[tokio::test]
async fn an_upload_arrives_whole_if_the_app_ends_its_stream_only_afterwards() {
    check(row("POST", LARGE, &[&[AcceptOpen]], &["202 0"], &[1]), true).await;
}

async fn start_front(backend: &Arc<Backend>, is_http2: bool) -> SocketAddr {
    start_proxy(&proxy(), vec![instance(backend.start(is_http2).await, is_http2, &[])])
}

#[tokio::test]
async fn a_reset_stream_is_not_a_broken_connection() {
    let front = start_front(&Backend::new(&[Reset], 100), true).await;
    assert_eq!(summary(&send(front, &["POST / HTTP/1.1"], "body").await), "502 StreamReset");
}

/// Sends the beginning of a request, and waits for `expected` in the response.
async fn begin(front: SocketAddr, request: &str, expected: &str) -> TcpStream {
    let mut client = TcpStream::connect(front).await.unwrap();
    client.write_all(request.as_bytes()).await.unwrap();
    read_until(&mut client, expected).await;
    client
}

async fn hold(front: SocketAddr) -> TcpStream {
    begin(front, "GET / HTTP/1.1\r\nHost: a\r\n\r\n", "HTTP/1.1 200 ").await
}

#[tokio::test]
async fn a_burst_of_open_streams_gets_as_many_connections_as_it_needs() {
    for (max_streams, clients, connections) in [(100, 210, 3), (1, 20, 20), (u32::MAX, 50, 1)] {
        let backend = Backend::new(&[Hold], max_streams);
        let front = start_front(&backend, true).await;
        let _clients = join_all((0..clients).map(|_| hold(front))).await;
        assert_eq!(backend.connections(), connections, "{max_streams}");
    }
}

#[tokio::test]
async fn a_burst_is_served_by_an_app_that_takes_one_request_per_connection() {
    let backend = Backend::new(&[AnswerLast], 100);
    let front = start_front(&backend, true).await;
    let head = ["POST / HTTP/1.1"];
    for response in join_all((0..80).map(|_| send(front, &head, ""))).await {
        assert_eq!(summary(&response), "200 0");
    }
    assert_eq!(backend.processed().len(), 80);
}

#[tokio::test]
async fn a_lowered_limit_of_streams_is_respected() {
    let backend = Backend::new(&[HoldAndShrink, Hold], 100);
    let front = start_front(&backend, true).await;
    let _clients = [hold(front).await, hold(front).await, hold(front).await];
    assert_eq!(backend.connections(), 2);
}

#[tokio::test]
async fn an_answered_upload_keeps_its_stream_until_it_ends() {
    for is_http2 in [false, true] {
        let backend = Backend::new(&[Accept, Hold], 1);
        let front = start_front(&backend, is_http2).await;
        let request = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 6\r\n\r\nabc";
        let mut uploader = begin(front, request, "ok").await;
        let _other = hold(front).await;
        assert_eq!(backend.connections(), 2);
        uploader.write_all(b"def").await.unwrap();
        eventually("the upload", || backend.processed().contains(&b"abcdef".to_vec())).await;
    }
}

#[tokio::test]
async fn broken_and_stalled_bodies_do_not_count_against_the_app() {
    let check_body = async |is_http2: bool, chunks: &'static str, status: &'static str| {
        let address = Backend::new(&[Silent], 100).start(is_http2).await;
        let app = instance(address, is_http2, &[Silent]);
        let mut client = TcpStream::connect(start_proxy(&proxy(), vec![app.clone()])).await.unwrap();
        let request = format!("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}");
        client.write_all(request.as_bytes()).await.unwrap();
        let response = read_until(&mut client, "\r\n\r\n").await.to_lowercase();
        assert_eq!(summary(&response), format!("{status} badrequest"), "HTTP/2: {is_http2}");
        assert!(!app.load.unwrap().has_failed());
    };
    let checks = [false, true].into_iter().flat_map(|is_http2| {
        [check_body(is_http2, "3\r\nabc\r\nzz\r\n", "400"), check_body(is_http2, "3\r\nabc\r\n", "504")]
    });
    join_all(checks).await;
}

//! Tests of client and scheduler over real sockets, against a mock master with scripted responses.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use coordination::{HostPort, Standalone};
use http_body_util::BodyExt as _;
use sdk::client::{Client, ClientError};
use sdk::http::{HttpClient, HttpError, HttpRequest};
use sdk::operator::OperatorClient;
use sdk::scheduler::{Scheduler, SchedulerEvent};
use sdk::session::{Notification, SessionOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use wire::media::{self, ContentType};
use wire::v1::master;
use wire::v1::scheduler::{Call, Event, call, event};
use wire::v1::{FrameworkId, FrameworkInfo};

/// A received request: head and body.
struct Request {
    head: String,
    body: Vec<u8>,
}

impl Request {
    fn call(&self) -> Call {
        let json = self.head.contains("content-type: application/json");
        media::decode_body(if json { ContentType::Json } else { ContentType::Protobuf }, &self.body).unwrap()
    }
}

async fn listen() -> (TcpListener, HostPort) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, HostPort { host: "127.0.0.1".to_owned(), port })
}

async fn request(listener: &TcpListener) -> (TcpStream, Request) {
    let (mut stream, _) =
        tokio::time::timeout(testkit::timeout_secs(60), listener.accept()).await.unwrap().unwrap();
    let mut bytes = Vec::new();
    let end = loop {
        stream.read_buf(&mut bytes).await.unwrap();
        if let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
            break end + 4;
        }
    };
    let head = String::from_utf8(bytes[..end].to_vec()).unwrap().to_ascii_lowercase();
    let length =
        head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
    while bytes.len() < end + length {
        stream.read_buf(&mut bytes).await.unwrap();
    }
    (stream, Request { head, body: bytes.split_off(end) })
}

async fn answer(stream: &mut TcpStream, head: &str, body: &[u8]) {
    let length = body.len();
    stream
        .write_all(
            format!("HTTP/1.1 {head}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n").as_bytes(),
        )
        .await
        .unwrap();
    stream.write_all(body).await.unwrap();
}

async fn begin(stream: &mut TcpStream, media: ContentType, stream_id: &str) {
    let kind = media.content_type();
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nMesos-Stream-Id: {stream_id}\r\nTransfer-Encoding: chunked\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
}

async fn chunk(stream: &mut TcpStream, bytes: &[u8]) {
    stream.write_all(format!("{:x}\r\n", bytes.len()).as_bytes()).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream.write_all(b"\r\n").await.unwrap();
    stream.flush().await.unwrap();
}

fn subscribed(id: &str) -> Event {
    let framework_id = FrameworkId { value: id.to_owned() };
    let subscribed =
        event::Subscribed { framework_id, heartbeat_interval_seconds: Some(15.0), master_info: None };
    Event { r#type: Some(event::Type::Subscribed.into()), subscribed: Some(subscribed), ..Event::default() }
}

fn heartbeat() -> Event {
    Event { r#type: Some(event::Type::Heartbeat.into()), ..Event::default() }
}

/// A `FrameworkInfo` with every field that Mesos' JSON writes even when it isn't set.
fn info() -> FrameworkInfo {
    FrameworkInfo {
        user: "root".to_owned(),
        name: "test".to_owned(),
        failover_timeout: Some(0.0),
        checkpoint: Some(false),
        ..FrameworkInfo::default()
    }
}

fn subscribe() -> Call {
    let subscribe = call::Subscribe { framework_info: info(), ..call::Subscribe::default() };
    Call { r#type: Some(call::Type::Subscribe.into()), subscribe: Some(subscribe), ..Call::default() }
}

/// Fails after a time-out: a broken client would wait for ever.
async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(testkit::timeout_secs(60), what).await.expect("timed out")
}

/// A standby master redirects to the leader. Chunks of the stream don't match the boundaries of its records.
#[tokio::test]
async fn subscription_follows_the_leader_and_handles_any_chunking() {
    for media in [ContentType::Json, ContentType::Protobuf] {
        let (standby, to) = listen().await;
        let (leader, leads) = listen().await;
        let expected = leads.clone();
        let masters = tokio::spawn(async move {
            let (mut stream, _) = request(&standby).await;
            let location = format!("307 Temporary Redirect\r\nLocation: //{leads}/api/v1/scheduler");
            answer(&mut stream, &location, b"").await;
            let (mut stream, received) = request(&leader).await;
            assert!(received.head.starts_with("post /api/v1/scheduler http/1.1"), "{}", received.head);
            assert!(
                received.head.contains(&format!("accept: {}", media.content_type())),
                "{}",
                received.head
            );
            assert_eq!(received.call(), subscribe());
            begin(&mut stream, media, "stream-1").await;
            let mut bytes = media::encode_record(media, &subscribed("F1")).to_vec();
            bytes.extend_from_slice(&media::encode_record(media, &heartbeat()));
            for piece in bytes.chunks(7) {
                chunk(&mut stream, piece).await;
            }
            stream.write_all(b"0\r\n\r\n").await.unwrap();
        });
        let client = Client::new(HttpClient::new(), media);
        let mut subscription = soon(client.subscribe(&to, &subscribe())).await.unwrap();
        assert_eq!((subscription.leader(), subscription.stream_id()), (&expected, "stream-1"));
        assert_eq!(soon(subscription.next()).await.unwrap(), Some(subscribed("F1")));
        assert_eq!(soon(subscription.next()).await.unwrap(), Some(heartbeat()));
        assert_eq!(soon(subscription.next()).await.unwrap(), None);
        soon(masters).await.unwrap();
    }
}

#[tokio::test]
async fn rejections_are_distinguished_from_non_master_servers() {
    let (listener, to) = listen().await;
    let master = tokio::spawn(async move {
        for head in ["400 Bad Request", "503 Service Unavailable", "200 OK\r\nContent-Type: text/html"] {
            let (mut stream, _) = request(&listener).await;
            answer(&mut stream, head, b"why it is so").await;
        }
        let (mut stream, _) = request(&listener).await;
        begin(&mut stream, ContentType::Json, "s").await;
        chunk(&mut stream, b"this is no record").await;
    });
    let client = Client::new(HttpClient::new(), ContentType::Json);
    let refused = soon(client.subscribe(&to, &subscribe())).await.unwrap_err();
    assert!(
        refused.is_final() && refused.to_string().ends_with("400 Bad Request: why it is so"),
        "{refused}"
    );
    let later = soon(client.subscribe(&to, &subscribe())).await.unwrap_err();
    assert!(!later.is_final(), "{later}");
    let stranger = soon(client.subscribe(&to, &subscribe())).await.unwrap_err();
    assert!(matches!(stranger, ClientError::NoMaster { .. }), "{stranger}");
    let mut stream = soon(client.subscribe(&to, &subscribe())).await.unwrap();
    assert!(matches!(soon(stream.next()).await, Err(ClientError::Records { .. })));
    soon(master).await.unwrap();
}

#[tokio::test]
async fn response_size_is_bounded() {
    let (listener, to) = listen().await;
    let server = tokio::spawn(async move {
        let (mut stream, _) = request(&listener).await;
        answer(&mut stream, "200 OK", &[b'x'; 5000]).await;
        let (mut stream, _) = request(&listener).await;
        let around = format!("307 x\r\nLocation: //{}/again", listener.local_addr().unwrap());
        answer(&mut stream, &around, b"").await;
        for _ in 0..3 {
            let (mut stream, _) = request(&listener).await;
            answer(&mut stream, &around, b"").await;
        }
    });
    let http = HttpClient::new();
    let long = soon(http.send_request(&to, &HttpRequest { limit: 4999, ..HttpRequest::get("/x") }))
        .await
        .unwrap_err();
    assert!(matches!(long, HttpError::TooLong { limit: 4999, .. }), "{long}");
    let circle = soon(HttpClient::new().send_request(&to, &HttpRequest::get("/x"))).await.unwrap_err();
    assert!(matches!(circle, HttpError::Astray { .. }), "{circle}");
    soon(server).await.unwrap();
    let unreachable =
        soon(http.send_request(&HostPort { port: 1, ..to }, &HttpRequest::get("/x"))).await.unwrap_err();
    assert!(matches!(unreachable, HttpError::Connect { .. }), "{unreachable}");
}

#[tokio::test]
async fn forwarded_responses_are_streamed() {
    let (listener, to) = listen().await;
    let server = tokio::spawn(async move {
        let (mut stream, _) = request(&listener).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nhalf").await.unwrap();
        stream
    });
    let request = HttpRequest { timeout: testkit::timeout_secs(3), ..HttpRequest::get("/x") };
    let response = soon(HttpClient::new().forward_streaming(&to, &request)).await.unwrap();
    assert_eq!(response.headers()["content-length"], "8");
    let mut body = response.into_body();
    let first = soon(body.frame()).await.unwrap().unwrap();
    assert_eq!(first.into_data().unwrap(), "half");
    let stalled = soon(body.frame()).await.unwrap().unwrap_err();
    assert!(stalled.to_string().contains("did not arrive"), "{stalled}");
    drop(server.await.unwrap());
}

/// After a lost stream the framework reregisters with its id. Calls carry the id of their stream.
#[tokio::test]
async fn scheduler_reconnects_and_its_calls_carry_the_stream_id() {
    let (listener, to) = listen().await;
    let master = tokio::spawn(async move {
        let (mut first, received) = request(&listener).await;
        assert_eq!(received.call().framework_id, None);
        begin(&mut first, ContentType::Protobuf, "one").await;
        chunk(&mut first, &media::encode_record(ContentType::Protobuf, &subscribed("F1"))).await;
        let (mut stream, received) = request(&listener).await;
        assert!(received.head.contains("mesos-stream-id: one"), "{}", received.head);
        assert_eq!(received.call().framework_id.unwrap().value, "F1");
        answer(&mut stream, "403 Forbidden", b"not yours").await;
        drop(first);
        let (mut second, received) = request(&listener).await;
        assert_eq!(received.call().framework_id.unwrap().value, "F1");
        begin(&mut second, ContentType::Protobuf, "two").await;
        chunk(&mut second, &media::encode_record(ContentType::Protobuf, &subscribed("F1"))).await;
        let error = event::Error { message: "enough".to_owned() };
        let error = Event { r#type: Some(event::Type::Error.into()), error: Some(error), ..Event::default() };
        chunk(&mut second, &media::encode_record(ContentType::Protobuf, &error)).await;
        second
    });
    let client = Client::new(HttpClient::new(), ContentType::Protobuf);
    let options = SessionOptions { backoff: Duration::from_millis(20), ..SessionOptions::new(info(), 7) };
    let mut scheduler = Scheduler::start(&Standalone::at(to), client, options);
    let mut events = Vec::new();
    while let Some(event) = soon(scheduler.next()).await {
        match event {
            SchedulerEvent::Notice(Notification::Subscribed { again, .. }) => {
                events.push(format!("subscribed {again}"));
                if !again {
                    scheduler.call(sdk::launch::call_of_type(call::Type::Revive)).await;
                    soon(scheduler.flush()).await;
                }
            }
            SchedulerEvent::Notice(Notification::Disconnected { .. }) => {
                events.push("disconnected".to_owned());
            }
            SchedulerEvent::Notice(Notification::Failed { why }) => events.push(format!("failed: {why}")),
            SchedulerEvent::Refused { call, error } => {
                events.push(format!(
                    "{} refused: {}",
                    call.r#type().as_str_name(),
                    error.to_string().contains("not yours")
                ));
            }
            SchedulerEvent::Notice(other) => events.push(format!("{other:?}")),
        }
    }
    let expected =
        ["subscribed false", "REVIVE refused: true", "disconnected", "subscribed true", "failed: enough"];
    assert_eq!(events, expected);
    drop(soon(master).await.unwrap());
}

/// A stopped or unreachable master leaves a call unanswered. Calls to the next master don't wait for it.
#[tokio::test]
async fn unanswered_call_does_not_block_the_next_stream() {
    let (listener, to) = listen().await;
    let record = |event: &Event| media::encode_record(ContentType::Protobuf, event);
    let master = tokio::spawn(async move {
        let (mut first, _) = request(&listener).await;
        begin(&mut first, ContentType::Protobuf, "one").await;
        chunk(&mut first, &record(&subscribed("F1"))).await;
        let (unanswered, received) = request(&listener).await;
        assert!(received.head.contains("mesos-stream-id: one"), "{}", received.head);
        drop(first);
        let (mut second, _) = request(&listener).await;
        begin(&mut second, ContentType::Protobuf, "two").await;
        chunk(&mut second, &record(&subscribed("F1"))).await;
        let (mut stream, received) = request(&listener).await;
        assert!(received.head.contains("mesos-stream-id: two"), "{}", received.head);
        answer(&mut stream, "202 Accepted", b"").await;
        // Only now does the first call fail.
        drop(unanswered);
        second
    });
    let client = Client::new(HttpClient::new(), ContentType::Protobuf);
    let options = SessionOptions { backoff: Duration::from_millis(20), ..SessionOptions::new(info(), 7) };
    let mut scheduler = Scheduler::start(&Standalone::at(to), client, options);
    let mut events = Vec::new();
    while events.len() < 4 {
        match soon(scheduler.next()).await.unwrap() {
            SchedulerEvent::Notice(Notification::Subscribed { again, .. }) => {
                events.push(format!("subscribed {again}"));
                scheduler.call(sdk::launch::call_of_type(call::Type::Revive)).await;
            }
            SchedulerEvent::Notice(Notification::Disconnected { .. }) => {
                events.push("disconnected".to_owned());
            }
            SchedulerEvent::Refused { .. } => events.push("unanswered".to_owned()),
            SchedulerEvent::Notice(other) => events.push(format!("{other:?}")),
        }
    }
    assert_eq!(events, ["subscribed false", "disconnected", "subscribed true", "unanswered"]);
    drop(soon(master).await.unwrap());
}

/// An unanswered call may arrive after a later one. The master refuses it then, since the scheduler has subscribed
/// anew.
#[tokio::test]
async fn unanswered_call_triggers_resubscription() {
    let (listener, to) = listen().await;
    let record = |event: &Event| media::encode_record(ContentType::Protobuf, event);
    let master = tokio::spawn(async move {
        let (mut first, _) = request(&listener).await;
        begin(&mut first, ContentType::Protobuf, "one").await;
        chunk(&mut first, &record(&subscribed("F1"))).await;
        let (unanswered, received) = request(&listener).await;
        assert!(received.head.contains("mesos-stream-id: one"), "{}", received.head);
        drop(unanswered);
        let (mut second, received) = request(&listener).await;
        assert_eq!(received.call().r#type(), call::Type::Subscribe);
        begin(&mut second, ContentType::Protobuf, "two").await;
        chunk(&mut second, &record(&subscribed("F1"))).await;
        (first, second)
    });
    let client = Client::new(HttpClient::new(), ContentType::Protobuf);
    let options = SessionOptions { backoff: Duration::from_millis(20), ..SessionOptions::new(info(), 7) };
    let mut scheduler = Scheduler::start(&Standalone::at(to), client, options);
    let mut events = Vec::new();
    while events.len() < 4 {
        match soon(scheduler.next()).await.unwrap() {
            SchedulerEvent::Notice(Notification::Subscribed { again, .. }) => {
                events.push(format!("subscribed {again}"));
                if !again {
                    scheduler.call(sdk::launch::call_of_type(call::Type::Revive)).await;
                }
            }
            SchedulerEvent::Notice(Notification::Disconnected { why }) => events.push(why),
            SchedulerEvent::Refused { .. } => events.push("unanswered".to_owned()),
            SchedulerEvent::Notice(other) => events.push(format!("{other:?}")),
        }
    }
    assert_eq!(events, ["subscribed false", "unanswered", "a call was not answered", "subscribed true"]);
    drop(soon(master).await.unwrap());
}

/// The stream may survive a short outage in which no new connection can be opened.
#[tokio::test]
async fn connection_failure_of_a_call_triggers_resubscription() {
    let (listener, to) = listen().await;
    let client = Client::new(HttpClient::new(), ContentType::Protobuf);
    let mut scheduler = Scheduler::start(&Standalone::at(to), client, SessionOptions::new(info(), 7));
    let (mut stream, _) = request(&listener).await;
    begin(&mut stream, ContentType::Protobuf, "one").await;
    chunk(&mut stream, &media::encode_record(ContentType::Protobuf, &subscribed("F1"))).await;
    let event = soon(scheduler.next()).await;
    assert!(matches!(event, Some(SchedulerEvent::Notice(Notification::Subscribed { .. }))), "{event:?}");
    drop(listener);
    scheduler.call(sdk::launch::call_of_type(call::Type::Revive)).await;
    let event = soon(scheduler.next()).await;
    assert!(matches!(event, Some(SchedulerEvent::Refused { .. })), "{event:?}");
    let event = soon(scheduler.next()).await;
    assert!(matches!(event, Some(SchedulerEvent::Notice(Notification::Disconnected { .. }))), "{event:?}");
}

/// Event streams of operators have no stream id. They also come from the leading master.
#[tokio::test]
async fn operator_stream_receives_all_events_from_the_leader() {
    let (standby, to) = listen().await;
    let (leader, leads) = listen().await;
    let (expected, kind) = (leads.clone(), ContentType::Protobuf.content_type());
    let event = |kind: master::event::Type| master::Event { r#type: Some(kind.into()), ..Default::default() };
    let events = [event(master::event::Type::Subscribed), event(master::event::Type::Heartbeat)];
    let sent = events.clone();
    let masters = tokio::spawn(async move {
        let (mut stream, _) = request(&standby).await;
        let location = format!("307 Temporary Redirect\r\nLocation: //{leads}/api/v1");
        answer(&mut stream, &location, b"").await;
        let (mut stream, received) = request(&leader).await;
        let call: master::Call = media::decode_body(ContentType::Protobuf, &received.body).unwrap();
        assert_eq!(call.r#type(), master::call::Type::Subscribe);
        let head = format!("HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nTransfer-Encoding: chunked\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        for event in sent {
            chunk(&mut stream, &media::encode_record(ContentType::Protobuf, &event)).await;
        }
        stream.write_all(b"0\r\n\r\n").await.unwrap();
        let (mut stream, _) = request(&leader).await;
        answer(&mut stream, "401 Unauthorized", b"who are you?").await;
    });
    let client = OperatorClient::new(HttpClient::new());
    let mut stream = soon(client.subscribe_to_endpoints(&to)).await.unwrap();
    assert_eq!(stream.leader(), &expected);
    for event in events {
        assert_eq!(soon(stream.next()).await.unwrap(), Some(event));
    }
    assert_eq!(soon(stream.next()).await.unwrap(), None);
    let refused = soon(client.subscribe_to_endpoints(&expected)).await.unwrap_err();
    assert!(refused.is_about_login() && refused.to_string().contains("who are you?"), "{refused}");
    soon(masters).await.unwrap();
}

//! Ends of connections, of leadership and of the master itself, slow readers, and failed starts.

use std::time::{Duration, Instant};

use coordination::{
    CandidateInfo, FencedStoreError, HostPort, Leader, LeaderContender, LeaderDetector, LeaderTerm,
    Leadership, Lease,
};
use http::{Method, StatusCode};
use serving::server::ServerLimits;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use wire::media::ContentType;
use wire::v1;
use wire::v1::scheduler::Call;
use wire::v1::scheduler::call::{self, Type};

use super::agent::{self, Agent};
use super::client::{connect, get, post_json, request, send};
use super::scheduler::{self, Scheduler, part, task};
use super::{config, start, wait_timeout, with_file, with_timeout};
use crate::config::Config;
use crate::service::{LINK_LIMITS, Limits, STREAM_LIMITS, server_limits};
use crate::{Master, MasterError, RegistryError};

/// Subscribes on a socket, and then doesn't read from it.
async fn subscribe_without_reading(to: std::net::SocketAddr) -> (TcpStream, String, String) {
    let mut stream = TcpStream::connect(to).await.unwrap();
    let body = scheduler::bytes(ContentType::Json, &scheduler::subscribe(scheduler::info(&[])));
    let head = format!(
        "POST {} HTTP/1.1\r\nhost: m\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        scheduler::PATH,
        body.len()
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&body).await.unwrap();
    let mut seen = String::new();
    while !seen.contains("HEARTBEAT") {
        let mut piece = [0; 4096];
        let read = with_timeout(stream.read(&mut piece)).await.unwrap();
        seen.push_str(std::str::from_utf8(&piece[..read]).unwrap());
    }
    let after = |mark: &str| seen.split(mark).nth(1).unwrap().split(['\r', '"']).next().unwrap().to_owned();
    (stream, after("Mesos-Stream-Id: "), after(r#""framework_id":{"value":""#))
}

#[tokio::test]
async fn a_scheduler_that_does_not_read_is_disconnected_and_delays_no_other() {
    let stream_limits = Limits { bytes: 1 << 20, bytes_when_tight: 1 << 20, ..STREAM_LIMITS };
    let master = start(Config { stream_limits, ..config() }).await;
    let to = master.address();
    let mut other = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    let (mut lazy, stream_id, framework) = subscribe_without_reading(to).await;

    // The response to each unknown task is an update.
    let tasks: Vec<String> = (0..50).map(|n| format!(r#"{{"task_id":{{"value":"{n:0>200}"}}}}"#)).collect();
    let call = format!(
        r#"{{"type":"RECONCILE","framework_id":{{"value":"{framework}"}},"reconcile":{{"tasks":[{}]}}}}"#,
        tasks.join(",")
    );
    let began = Instant::now();
    loop {
        let headers = [("content-type", "application/json"), ("mesos-stream-id", stream_id.as_str())];
        let answer = send(to, Method::POST, scheduler::PATH, &headers, call.clone()).await;
        if answer.status == StatusCode::FORBIDDEN {
            break;
        }
        assert_eq!(answer.status, StatusCode::ACCEPTED, "{}", answer.text());
        assert!(began.elapsed() < wait_timeout(), "it is not cut");
    }
    let mut rest = Vec::new();
    // Disconnected: an error or the end of the stream, after the data that was already in the kernel's buffers.
    let _ = with_timeout(lazy.read_to_end(&mut rest)).await;
    assert!(!rest.ends_with(b"0\r\n\r\n"), "a cut stream has no proper end");

    let task = call::reconcile::Task { task_id: v1::TaskId { value: "x".to_owned() }, agent_id: None };
    let reconcile = call::Reconcile { tasks: vec![task] };
    other.accepted(Type::Reconcile, Call { reconcile: Some(reconcile), ..Default::default() }).await;
    assert_eq!(other.update().await.task_id.value, "x");
    master.stop().await.unwrap();
}

#[tokio::test]
async fn an_agent_that_does_not_read_is_disconnected_and_may_come_back() {
    let link_limits = Limits { bytes: 64 << 10, bytes_when_tight: 64 << 10, ..LINK_LIMITS };
    let master = start(Config { link_limits, ..config() }).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Protobuf, scheduler::info(&[])).await;
    let offer = scheduler.offers().await.remove(0);
    let tasks = (0..30).map(|n| {
        let resources = vec![part(&offer, "cpus", 0.1), part(&offer, "mem", 32.0)];
        let data = Some(vec![0; 32 << 10].into());
        v1::TaskInfo { data, ..task(&format!("T{n}"), &offer, resources) }
    });
    scheduler.launch_all(&offer, tasks.collect()).await;
    let page = get(to, "/slaves").await.json();
    assert_eq!(page["slaves"][0]["active"], false);
    while agent.message().await.is_some() {}
    let again = Agent::registered(to, agent::reregister("a1", &agent.id)).await;
    assert_eq!(again.id, agent.id);
    assert_eq!(get(to, "/slaves").await.json()["slaves"][0]["active"], true);
    master.stop().await.unwrap();
}

#[tokio::test]
async fn shutdown_closes_streams_and_links_and_releases_the_registry() {
    let directory = tempfile::tempdir().unwrap();
    let master = start(with_file(directory.path())).await;
    let to = master.address();
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Protobuf, scheduler::info(&[])).await;
    let idle = TcpStream::connect(to).await.unwrap();
    with_timeout(master.stop()).await.unwrap();
    while scheduler.event().await.is_some() {}
    assert!(agent.message().await.is_none());
    assert!(TcpStream::connect(to).await.is_err());
    drop(idle);
    // The same port and file can be used again at once.
    let mut again = with_file(directory.path());
    again.listen.port = to.port();
    start(again).await.stop().await.unwrap();
}

#[tokio::test]
async fn dropping_a_master_stops_it() {
    let master = start(config()).await;
    let to = master.address();
    drop(master);
    with_timeout(async {
        while TcpStream::connect(to).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn startup_failures_include_a_reason() {
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = taken.local_addr().unwrap().port();
    let mut config = config();
    config.listen.port = port;
    let error = Master::start(config).await.unwrap_err();
    assert!(matches!(error, MasterError::Listen { .. }), "{error:?}");
    assert!(error.to_string().contains(&port.to_string()) && error.to_string().contains("--port"));

    let directory = tempfile::tempdir().unwrap();
    let first = start(with_file(directory.path())).await;
    let error = Master::start(with_file(directory.path())).await.unwrap_err();
    assert!(
        matches!(error, MasterError::Registry(RegistryError::Store(FencedStoreError::InUse { .. }))),
        "{error:?}"
    );
    assert!(error.to_string().contains("--work_dir"));
    first.stop().await.unwrap();

    let file = directory.path().join("file");
    std::fs::write(&file, "x").unwrap();
    let error = Master::start(with_file(&file)).await.unwrap_err();
    assert!(
        matches!(error, MasterError::Registry(RegistryError::Store(FencedStoreError::Directory { .. }))),
        "{error:?}"
    );
    assert!(error.to_string().contains("file"));
}

/// Leader election whose results the test sets.
struct Contest {
    leader: watch::Sender<Option<Leader>>,
    leadership: watch::Sender<Leadership>,
}

impl LeaderDetector for Contest {
    fn leader(&self) -> watch::Receiver<Option<Leader>> {
        self.leader.subscribe()
    }
}

impl LeaderContender for Contest {
    fn contend(&self, candidate: CandidateInfo) -> watch::Receiver<Leadership> {
        // Mesos: detectors of other processes read a MasterInfo in JSON.
        let info: serde_json::Value = serde_json::from_str(&candidate.info).unwrap();
        assert_eq!(info["address"]["port"], candidate.leader.address.port);
        assert_eq!(
            info["pid"],
            format!("master@{}:{}", info["address"]["ip"].as_str().unwrap(), candidate.leader.address.port)
        );
        self.leadership.subscribe()
    }
}

impl Contest {
    fn new() -> std::sync::Arc<Contest> {
        let leader = watch::Sender::new(None);
        let leadership = watch::Sender::new(Leadership::Standby);
        std::sync::Arc::new(Contest { leader, leadership })
    }

    /// Makes the master the leader, until the returned lease is ended.
    fn elect(&self) -> Lease {
        let lease = Lease::endless();
        let term = LeaderTerm { lease: lease.clone(), session: None };
        self.leadership.send_replace(Leadership::Leading(Box::new(term)));
        lease
    }
}

#[tokio::test]
async fn standby_masters_redirect_clients_and_a_lost_leadership_ends_all_streams() {
    let contest = Contest::new();
    let master = Master::start_with(config(), contest.clone()).await.unwrap();
    let to = master.address();
    for path in ["/state", "/redirect", "/master/tasks"] {
        let answer = get(to, path).await;
        assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE, "{path}");
        assert_eq!(answer.header("retry-after"), "1", "{path}");
    }
    for path in ["/health", "/version", "/flags"] {
        assert_eq!(get(to, path).await.status, StatusCode::OK, "{path}");
    }
    // Mesos: endpoints about the process work on standby masters, too.
    let metrics = get(to, "/metrics/snapshot").await.json();
    assert_eq!(metrics["master/elected"], 0.0);
    assert!(metrics["master/uptime_secs"].is_f64() && metrics.get("master/slaves_active").is_none());
    for (path, status) in [
        ("/metrics", 200),
        ("/logging/toggle", 200),
        ("/system/stats.json", 200),
        ("/files/read?path=/x", 404),
    ] {
        assert_eq!(get(to, path).await.status.as_u16(), status, "{path}");
    }
    let nameless = HostPort { host: "no\nname".to_owned(), port: 5050 };
    contest.leader.send_replace(Some(nameless.into()));
    let answer = get(to, "/redirect").await;
    assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR, "{}", answer.text());
    let other: HostPort = "other.test:5050".parse().unwrap();
    contest.leader.send_replace(Some(other.into()));
    for (path, location) in [
        ("/state?jsonp=x", "//other.test:5050/state?jsonp=x"),
        ("/master/api/v1", "//other.test:5050/master/api/v1"),
        ("/redirect", "//other.test:5050"),
    ] {
        // Mesos: the redirect to the leader comes before all other checks.
        let answer = get(to, path).await;
        assert_eq!(answer.status, StatusCode::TEMPORARY_REDIRECT, "{path}");
        assert_eq!(answer.header("location"), location);
    }
    assert!(Agent::open(to, agent::register("a1")).await.is_err());
    contest.leader.send_replace(Some(master.advertised().clone().into()));
    let answer = post_json(to, "/api/v1", "{}").await;
    assert_eq!(
        (answer.status, answer.header("retry-after")),
        (StatusCode::SERVICE_UNAVAILABLE, "1"),
        "{}",
        answer.text()
    );

    let lease = contest.elect();
    assert!(with_timeout(master.wait_until_leading()).await);
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    assert_eq!(get(to, "/state").await.status, StatusCode::OK);
    let epoch = agent.epoch;
    // The state of a leader ends with its leadership.
    lease.end();
    contest.leadership.send_replace(Leadership::Standby);
    while with_timeout(agent.message()).await.is_some() {}
    while with_timeout(scheduler.event()).await.is_some() {}
    while get(to, "/state").await.status != StatusCode::SERVICE_UNAVAILABLE {}
    contest.leader.send_replace(None);
    assert!(Agent::open(to, agent::register("a1")).await.is_err());
    assert_eq!(get(to, "/slaves").await.status, StatusCode::SERVICE_UNAVAILABLE);
    // The master can lead again, as if it had just started.
    contest.elect();
    while get(to, "/state").await.status != StatusCode::OK {}
    assert_eq!(get(to, "/slaves").await.json()["slaves"].as_array().map(Vec::len), Some(0));
    let again = Agent::registered(to, agent::register("a1")).await;
    assert!(again.epoch > epoch, "{} after {epoch}", again.epoch);
    // It must not reuse ids of its earlier leadership.
    let anew = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    assert_ne!(again.id, agent.id);
    assert_ne!(anew.framework, scheduler.framework);
    with_timeout(master.stop()).await.unwrap();
}

#[tokio::test]
async fn master_sends_nothing_without_a_lease() {
    let contest = Contest::new();
    let master = Master::start_with(config(), contest.clone()).await.unwrap();
    let to = master.address();
    let lease = contest.elect();
    assert!(with_timeout(master.wait_until_leading()).await);
    let mut agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    let offer = scheduler.offers().await.remove(0);
    // The lease has ended, but the election has not reported it yet, as after this process was stopped for a while.
    lease.end();
    let late = scheduler::task("late", &offer, vec![scheduler::part(&offer, "cpus", 0.1)]);
    let answer = scheduler.send(Type::Accept, scheduler::accept(&offer, vec![late])).await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
    while let Some(message) = with_timeout(agent.message()).await {
        assert!(!format!("{message:?}").contains("RunTask"), "{message:?}");
    }
    assert_ne!(get(to, "/state").await.status, StatusCode::OK);
    with_timeout(master.stop()).await.unwrap();
}

#[tokio::test]
async fn connections_without_a_request_are_closed() {
    let server_limits = ServerLimits { first_request: testkit::timeout_secs(2), ..server_limits() };
    let master = start(Config { server_limits, ..config() }).await;
    let to = master.address();
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    let _agent = Agent::registered(to, agent::register("a1")).await;
    let mut streams = Vec::new();
    for begin in ["", "PRI * HT", "GET /state HTTP/1.1\r\nhost:"] {
        let mut stream = TcpStream::connect(to).await.unwrap();
        stream.write_all(begin.as_bytes()).await.unwrap();
        streams.push((begin, stream));
    }
    for (begin, mut stream) in streams {
        let mut seen = Vec::new();
        with_timeout(stream.read_to_end(&mut seen)).await.unwrap();
        assert!(seen.is_empty(), "{begin}: {}", String::from_utf8_lossy(&seen));
    }
    // Streams and links don't count as idle connections.
    scheduler.offers().await;
    scheduler.accepted(Type::Revive, Call::default()).await;
    assert_eq!(get(to, "/slaves").await.json()["slaves"][0]["active"], true);
    master.stop().await.unwrap();
}

/// Mesos' scheduler library has two connections. If either is closed, it assumes that its subscription has ended.
#[tokio::test]
async fn the_idle_connection_of_a_subscribed_scheduler_stays() {
    let first_request = testkit::timeout_secs(2);
    let server_limits = ServerLimits { connections: 10, first_request, ..server_limits() };
    let master = start(Config { server_limits, ..config() }).await;
    let to = master.address();
    let scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    let mut calls = connect(to).await;
    let suppress = || {
        let kind = Some(Type::Suppress.into());
        let call = Call { r#type: kind, framework_id: scheduler.framework.clone(), ..Default::default() };
        let headers = [("content-type", "application/json"), ("mesos-stream-id", &*scheduler.stream_id)];
        request(Method::POST, scheduler::PATH, &headers, scheduler::bytes(ContentType::Json, &call))
    };
    assert_eq!(with_timeout(calls.send_request(suppress())).await.unwrap().status(), StatusCode::ACCEPTED);

    // Waits until the time limit of connections has passed.
    let mut silent = TcpStream::connect(to).await.unwrap();
    assert_eq!(with_timeout(silent.read_to_end(&mut Vec::new())).await.unwrap(), 0);
    // Opens more idle connections than the limit allows.
    let mut idle = Vec::new();
    for _ in 0..30 {
        let mut connection = connect(to).await;
        let health = request(Method::GET, "/health", &[], "");
        assert_eq!(with_timeout(connection.send_request(health)).await.unwrap().status(), StatusCode::OK);
        idle.push(connection);
    }
    with_timeout(async {
        while !idle[0].is_closed() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_eq!(with_timeout(calls.send_request(suppress())).await.unwrap().status(), StatusCode::ACCEPTED);
    master.stop().await.unwrap();
}

#[tokio::test]
async fn abandoned_requests_do_not_block_the_master() {
    let master = start(config()).await;
    let to = master.address();
    for _ in 0..20 {
        drop(super::client::open(to, request(Method::GET, "/state", &[], "")).await);
    }
    assert_eq!(get(to, "/state").await.status, StatusCode::OK);
    master.stop().await.unwrap();
}

//! Tests of recorded outcomes, with an ingress and an app on this host.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use discovery::logic::Event;
use serde_json::{Value, json};
use serving::metrics::Snapshot;
use serving::problems::ProblemKind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::*;
use crate::ingress::tests::{App, Cluster};
use crate::test_servers::{read_until, start_raw_server};

const LABELS: [(&str, &str); 3] = [
    ("HAPROXY_0_VHOST", "shop.example"),
    ("HAPROXY_0_HTTP_BACKEND_REDIR", "/ok"),
    (security::access::PATH_LABEL, "/shop/web"),
];

/// Starts an app whose behaviour depends on the path, and routes to it.
async fn start_app(cluster: &mut Cluster) -> SocketAddr {
    let address = start_raw_server(|_, mut stream| async move {
        let head = read_until(&mut stream, "\r\n\r\n").await;
        let response = match head.split([' ', '?']).nth(1).unwrap() {
            "/ok" => "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 5\r\n\r\nhello",
            "/error" => "HTTP/1.1 500 Error\r\nConnection: close\r\nContent-Length: 0\r\n\r\n",
            "/cut" => "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nhello",
            "/garbage" => "garbage\r\n\r\n",
            _ => "",
        };
        stream.write_all(response.as_bytes()).await.unwrap();
    })
    .await;
    cluster.add("1", &App::at(address), &LABELS, 1).await;
    address
}

/// Sends a POST, which is never repeated, and waits until the connection is closed.
async fn post(cluster: &Cluster, host: &str, path: &str) {
    let mut stream = TcpStream::connect(cluster.ingress.addresses()[0].unwrap()).await.unwrap();
    let request =
        format!("POST {path} HTTP/1.1\r\nHost: {host}\r\nCookie: a=secret\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let _ = stream.read_to_end(&mut Vec::new()).await;
}

#[tokio::test]
async fn outcomes_are_counted_under_their_app() {
    let mut cluster = Cluster::start();
    let address = start_app(&mut cluster).await;
    for path in ["/ok", "/", "/error", "/garbage", "/cut", "/close"] {
        post(&cluster, "shop.example", path).await;
    }
    post(&cluster, "other.example", "/ok").await;
    let outcomes = cluster.ingress.metrics.outcomes.clone();
    let last = outcomes.totals().remove(0).last_failure.unwrap();
    assert_eq!(last.cause, Cause::Broken);
    assert!(last.text.contains(&address.to_string()), "{}", last.text);

    // The counters survive the new table.
    let task = ("F".into(), "1".into());
    let state = model::TaskState::Running;
    cluster.step(Event::TaskUpdated { task, state, addresses: None, is_healthy: Some(false) }, 0).await;
    post(&cluster, "shop.example", "/ok").await;
    let totals = outcomes.totals();
    let [AppTotals { app, counts, .. }] = totals.as_slice() else { panic!("{totals:?}") };
    assert_eq!(app, "/shop/web");
    assert_eq!(counts.by_class, [0, 1, 1, 0, 5]);
    assert_eq!(counts.latency_buckets.iter().sum::<u64>(), 7);
    let causes = [Cause::Broken, Cause::InvalidResponse, Cause::BrokenBody, Cause::NoHealthyInstance];
    assert_eq!(counts.failures, BTreeMap::from(causes.map(|cause| (cause, 1))));

    let mut metrics = Snapshot::default();
    add_apps(&totals, &mut metrics);
    let text = metrics.prometheus(METRICS);
    for line in [
        r#"mesos_gateway_ingress_requests_total{app="/shop/web",status="5xx"} 5"#,
        r#"mesos_gateway_ingress_failures_total{app="/shop/web",cause="body_broken"} 1"#,
        r#"mesos_gateway_ingress_response_seconds_count{app="/shop/web"} 7"#,
    ] {
        assert!(text.contains(line), "{line} is not in {text}");
    }
}

#[tokio::test]
async fn stream_of_a_replaced_instance_has_its_own_cause() {
    let mut cluster = Cluster::start();
    let exit = Arc::new(Notify::new());
    let app_exit = exit.clone();
    let address = start_raw_server(move |_, mut stream| {
        let exit = app_exit.clone();
        async move {
            read_until(&mut stream, "\r\n\r\n").await;
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nevent").await.unwrap();
            exit.notified().await;
        }
    })
    .await;
    cluster.add("1", &App::at(address), &LABELS, 1).await;
    let mut client = TcpStream::connect(cluster.ingress.addresses()[0].unwrap()).await.unwrap();
    client.write_all(b"GET /events HTTP/1.1\r\nHost: shop.example\r\n\r\n").await.unwrap();
    read_until(&mut client, "event").await;
    let task = ("F".into(), "1".into());
    let state = model::TaskState::Killing;
    cluster.step(Event::TaskUpdated { task, state, addresses: None, is_healthy: None }, 0).await;
    exit.notify_one();
    let _ = client.read_to_end(&mut Vec::new()).await;
    let counts = cluster.ingress.metrics.outcomes.totals().remove(0).counts;
    assert_eq!(counts.failures, BTreeMap::from([(Cause::InstanceReplaced, 1)]));
}

#[tokio::test]
async fn client_that_gives_up_after_a_wait_is_a_failure() {
    let mut cluster = Cluster::start();
    let address = start_app(&mut cluster).await;
    let table = cluster.ingress.metrics.routes.borrow().clone();
    for wait in [1, 6].map(Duration::from_secs) {
        let mut recording = Recording::start();
        recording.started = Instant::now().checked_sub(wait).unwrap();
        recording.route = table.find(false, "shop.example", "/ok").cloned();
        recording.instance = Some(address);
        drop(recording);
    }
    let AppTotals { counts, last_failure, .. } = cluster.ingress.metrics.outcomes.totals().remove(0);
    assert_eq!(counts.by_class, [0, 0, 0, 2, 0]);
    assert_eq!(counts.failures, BTreeMap::from([(Cause::Abandoned, 1)]));
    assert!(last_failure.unwrap().text.contains(&address.to_string()));
}

#[tokio::test]
async fn failing_requests_are_a_problem_of_the_team() {
    let mut cluster = Cluster::start();
    start_app(&mut cluster).await;
    let table = cluster.ingress.metrics.routes.borrow().clone();
    let mut monitor = Monitor::new(cluster.ingress.metrics.outcomes.clone());
    // The ingress' own monitor must not take the failures.
    cluster.ingress.parts = background::JoinSet::new();
    for _ in 0..3 {
        post(&cluster, "shop.example", "/close").await;
        // A redirect by the ingress doesn't show that the app works.
        post(&cluster, "shop.example", "/").await;
    }
    let start = Instant::now();
    assert!(monitor.check(start, &table, &|_| false).is_empty());
    let problems = monitor.check(start + Duration::from_secs(5), &table, &|_| false);
    let [problem] = problems.as_slice() else { panic!("{problems:?}") };
    assert_eq!(problem.kind, ProblemKind::RequestsFailing);
    assert_eq!(problem.path.as_deref(), Some("/shop/web"));
    assert!(problem.cause.ends_with(Cause::Broken.description()), "{problem}");
    assert!(monitor.check(start + Duration::from_secs(6), &table, &|_| true).is_empty());

    let verdict = || cluster.ingress.metrics.outcomes.totals().remove(0).failing;
    assert!(verdict().is_some(), "an unreachable app fails a deploy too");
    monitor.check(start + Duration::from_secs(7), &table, &|_| false);
    assert_eq!(verdict(), None);
}

#[tokio::test]
async fn an_apps_own_errors_are_a_problem() {
    let mut cluster = Cluster::start();
    start_app(&mut cluster).await;
    let table = cluster.ingress.metrics.routes.borrow().clone();
    let mut monitor = Monitor::new(cluster.ingress.metrics.outcomes.clone());
    cluster.ingress.parts = background::JoinSet::new();
    for _ in 0..10 {
        assert!(monitor.check(Instant::now(), &table, &|_| false).is_empty());
        post(&cluster, "shop.example", "/error").await;
    }

    let outcomes = &cluster.ingress.metrics.outcomes;
    let is_report_due = || futures_util::FutureExt::now_or_never(outcomes.wait_for_failure()).is_some();
    assert!(!is_report_due());
    let problems = monitor.check(Instant::now(), &table, &|_| false);
    let [problem] = problems.as_slice() else { panic!("{problems:?}") };
    assert_eq!(problem.kind, ProblemKind::RequestsFailing);
    assert!(problem.cause.ends_with("5xx"), "{problem}");
    assert!(is_report_due());

    monitor.check(Instant::now(), &table, &|_| false);
    assert!(!is_report_due());
    assert_eq!(cluster.ingress.metrics.outcomes.totals()[0].failing.as_ref(), Some(&problem.cause));
}

#[tokio::test]
async fn access_log_has_a_line_for_each_request() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("access.log");
    let log = AccessLogSettings { path: path.clone(), max_size: 1 << 20 };
    let mut cluster = Cluster::start_with(|settings| settings.access_log = Some(log));
    let instance = start_app(&mut cluster).await.to_string();
    post(&cluster, "shop.example", "/ok?token=secret").await;
    post(&cluster, "shop.example", "/close").await;
    post(&cluster, "other.example", "/").await;
    cluster.ingress.stop().await;
    let text = std::fs::read_to_string(path).unwrap();
    assert!(!text.contains("secret"), "{text}");
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let fields = |line: &Value| {
        Value::from_iter(["host", "path", "status", "app", "instance", "cause"].map(|key| line[key].clone()))
    };
    assert_eq!(
        lines.iter().map(fields).collect::<Vec<_>>(),
        [
            json!(["shop.example", "/ok", 200, "/shop/web", instance, null]),
            json!(["shop.example", "/close", 502, "/shop/web", instance, "connection_broken"]),
            json!(["other.example", "/", 404, null, null, null]),
        ]
    );
    assert_eq!(lines[0]["bytes"], 5);
    assert_eq!(lines[0]["client"], "127.0.0.1");
}

#[test]
fn apps_are_bounded_and_expire_with_their_routes() {
    let outcomes = Outcomes::default();
    let workload = |number: usize| Workload { name: format!("/{number}"), path: None, stack: None };
    let mut routes: Vec<_> = (0..=MAX_APPS).map(|number| outcomes.counters(&workload(number))).collect();
    assert_eq!(outcomes.totals().len(), MAX_APPS);
    assert_eq!(outcomes.totals()[0].app, "0", "only a path starts with a slash");
    routes.truncate(1);
    outcomes.remove_expired();
    routes.push(outcomes.counters(&workload(MAX_APPS)));
    assert_eq!(outcomes.totals().len(), 2);
}

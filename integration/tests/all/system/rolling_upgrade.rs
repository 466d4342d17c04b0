//! A rolling upgrade under load: no request fails behind the gateway, nor behind a load balancer that gets the list of
//! instances from Marathon.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use integration::balancer::Balancer;
use integration::client::{Request, post};
use integration::images::{Layer, busybox};
use integration::marathon::web;
use integration::{Cluster, Gateway, Marathon, OrFail, eventually, needs};
use serde_json::{Value, json};

/// A web server that finishes open requests after SIGTERM. The agent signals every process of a container, so the
/// processes that answer requests ignore the signal.
const SERVER: &str = r#"
(trap '' TERM; exec httpd -f -p "$HOST:$PORT" -h /www) &
trap 'kill -KILL $!' TERM
wait
while pidof httpd >/dev/null; do sleep 0.1; done
"#;
/// Responds with the server's version, after as many seconds as the query says.
const CGI_SCRIPT: &str = r#"#!/bin/sh
sleep "$QUERY_STRING"
printf 'Content-Type: text/plain\r\n\r\n%s\n' "$VERSION"
"#;

/// Host name of the app at the gateway.
const HOST: &str = "web.example";

/// Each request starts three processes. On a busy host a higher rate overloads the app itself, and requests fail for that
/// reason.
const REQUESTS_PER_SECOND: u32 = 15;
/// Maximum number of requests: those of a minute.
const MAX_REQUESTS: u32 = 60 * REQUESTS_PER_SECOND;
/// One of this many requests takes longer than an instance keeps serving after it was removed from the load balancer (5
/// s).
const SLOW_REQUEST_INTERVAL: u32 = 7;

/// The result of a request.
struct Outcome {
    sent: Duration,
    path: &'static str,
    answer: Result<String, String>,
}

/// Sends requests at a steady pace, each on its own thread, until it is dropped.
struct Load {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Vec<Outcome>>>,
}

impl Load {
    fn start(to: SocketAddr) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = stop.clone();
        let thread = Some(std::thread::spawn(move || send_requests(to, &is_stopped)));
        Load { stop, thread }
    }

    /// Stops sending, and waits for all responses.
    #[track_caller]
    fn end(mut self) -> Vec<Outcome> {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.take().or_fail("a thread").join().or_fail("the requests")
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}

fn send_requests(to: SocketAddr, is_stopped: &AtomicBool) -> Vec<Outcome> {
    let start = Instant::now();
    let mut requests = Vec::new();
    for number in 0..MAX_REQUESTS {
        let due = start + Duration::from_secs(1) * number / REQUESTS_PER_SECOND;
        while let Some(rest) = due.checked_duration_since(Instant::now()).filter(|rest| !rest.is_zero()) {
            std::thread::park_timeout(rest);
        }
        if is_stopped.load(Ordering::SeqCst) {
            break;
        }
        let path =
            if number % SLOW_REQUEST_INTERVAL == 0 { "/cgi-bin/version?10" } else { "/cgi-bin/version?0.1" };
        requests.push(std::thread::spawn(move || {
            let sent = start.elapsed();
            Outcome { sent, path, answer: request_version(to, path) }
        }));
    }
    requests.into_iter().map(|request| request.join().or_fail("a request")).collect()
}

/// The version in the response, or an error.
fn request_version(to: SocketAddr, path: &str) -> Result<String, String> {
    let reply = Request::new("GET", path).header("Host", HOST).send(to).map_err(|error| error.to_string())?;
    let version = reply.text().trim().to_owned();
    let is_good = reply.status == 200 && ["one", "two"].contains(&version.as_str());
    if is_good { Ok(version) } else { Err(format!("{} '{version}'", reply.status)) }
}

/// What stands between clients and the app.
struct Balancing {
    address: SocketAddr,
    /// Its logs, for a failure. It runs until this is dropped.
    logs: Box<dyn Fn() -> String>,
}

/// Replaces all instances of an app with these labels under load, and fails if a request fails.
#[track_caller]
fn upgrade(labels: Value, start_balancing: impl FnOnce(&Cluster, &Marathon) -> Balancing) {
    let cluster = Cluster::start();
    let layout = cluster.path("layout");
    let pages = Layer::new().dir("www").dir("www/cgi-bin").file("www/index.html", "ok\n");
    busybox().layer(pages.owned("www/cgi-bin/version", 0o755, 0, CGI_SCRIPT)).write(&layout);
    let marathon = Marathon::start(&cluster, &[]);
    let mut app = web("/web", &format!("oci:{}", layout.display()));
    app["cmd"] = json!(SERVER);
    app["env"] = json!({"VERSION": "one"});
    app["instances"] = json!(4);
    app["taskKillGracePeriodSeconds"] = json!(60);
    app["labels"] = labels;
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let before = marathon.wait_healthy("web", 4);

    let Balancing { address, logs } = start_balancing(&cluster, &marathon);
    eventually("the app has clients", || request_version(address, "/cgi-bin/version?0").ok());
    let load = Load::start(address);
    marathon.send("PUT", "/v2/apps/web", &json!({"env": {"VERSION": "two"}})).expect(200);
    let after = marathon.wait_healthy("web", 4);
    assert!(after.iter().all(|task| !before.contains(task)), "all are replaced: {before:?} {after:?}");
    assert_eq!(request_version(address, "/cgi-bin/version?0"), Ok("two".to_owned()));

    let outcomes = load.end();
    let failed = outcomes.iter().filter_map(|outcome| {
        let why = outcome.answer.as_ref().err()?;
        Some(format!("after {:?}: GET {}: {why}", outcome.sent, outcome.path))
    });
    let failed: Vec<String> = failed.collect();
    assert!(
        failed.is_empty(),
        "{} of {} requests failed, of which the first\n{}\n{}",
        failed.len(),
        outcomes.len(),
        failed[..failed.len().min(10)].join("\n"),
        logs()
    );
    let answers = |version: &str| outcomes.iter().filter(|o| o.answer.as_deref() == Ok(version)).count();
    assert!(answers("one") > 0 && answers("two") > 0, "{} {}", answers("one"), answers("two"));
}

#[test]
#[ignore = "needs root"]
fn a_rolling_upgrade_behind_haproxy_loses_no_request() {
    needs!("haproxy");
    upgrade(json!({}), |_, marathon| {
        let balancer = Balancer::start("/web", marathon);
        Balancing { address: balancer.address(), logs: Box::new(move || balancer.logs()) }
    });
}

/// The gateway learns at once when an instance is to end, so instances needn't wait before that.
#[test]
#[ignore = "needs root"]
fn a_rolling_upgrade_behind_the_gateway_loses_no_request() {
    needs!();
    let labels = json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": HOST, "TEPUI_DRAIN_DELAY": "0"});
    upgrade(labels, |cluster, marathon| {
        let gateway = Gateway::start(cluster, marathon, &[]);
        Balancing { address: gateway.ingress_addresses()[0], logs: Box::new(move || gateway.log()) }
    });
}

//! Endpoints that every Mesos process has: metrics, log level, files, system statistics. Also compression of responses.

use std::io::Read as _;
use std::time::{SystemTime, UNIX_EPOCH};

use expect_test::expect_file;
use http::{Method, StatusCode};
use serde_json::Value;
use wire::media::ContentType;

use super::agent::{self, Agent};
use super::client::{get, post_json, send};
use super::scheduler::{self, Scheduler};
use super::{config, start, with_timeout};
use crate::config::Config;

/// Lists the keys of a page, with the ids of this run replaced.
fn keys(page: &Value, framework: &str) -> String {
    let keys = page.as_object().unwrap().keys();
    keys.map(|key| key.replace(framework, "FRAMEWORK") + "\n").collect()
}

/// metrics.txt: all keys that apply are there, and GET_METRICS returns the same ones.
#[tokio::test]
async fn metrics_use_mesos_keys() {
    let began = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
    let master = start(config()).await;
    let to = master.address();
    let _agent = Agent::registered(to, agent::register("a1")).await;
    let mut scheduler = Scheduler::subscribed(to, ContentType::Json, scheduler::info(&[])).await;
    scheduler.offers().await;
    let framework = scheduler.framework.clone().unwrap().value;
    let reconcile = r#"{"type":"TEARDOWN","teardown":{"framework_id":{"value":"none"}}}"#;
    assert_eq!(post_json(to, "/api/v1", reconcile).await.status, StatusCode::BAD_REQUEST);
    let page = get(to, "/metrics/snapshot?timeout=2secs").await;
    assert_eq!(page.header("content-type"), "application/json");
    let page = page.json();
    expect_file!["golden/metrics-keys.txt"].assert_eq(&keys(&page, &framework));
    for (key, value) in [
        ("master/elected", 1.0),
        ("master/slaves_active", 1.0),
        ("master/slave_registrations", 1.0),
        ("master/messages_register_slave", 1.0),
        ("master/messages_register_framework", 1.0),
        ("master/frameworks_connected", 1.0),
        ("master/outstanding_offers", 1.0),
        ("master/cpus_total", 4.0),
        ("allocator/mesos/resources/cpus/offered_or_allocated", 4.0),
        // Alerts of operators depend on these.
        ("registrar/log/recovered", 1.0),
        ("registrar/log/ensemble_size", 1.0),
    ] {
        assert_eq!(page[key], value, "{key}");
    }
    let at = page["tepui/loop/longest_at_secs"].as_f64().unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
    assert!(began <= at && at <= now, "{began} <= {at} <= {now}");
    let framework_metric = |rest: &str| page[format!("master/frameworks/test/{framework}/{rest}")].clone();
    assert_eq!(
        (
            framework_metric("offers/sent"),
            framework_metric("calls/subscribe"),
            framework_metric("events/offers")
        ),
        (1.0.into(), 1.0.into(), 1.0.into())
    );
    let call = r#"{"type":"GET_METRICS","get_metrics":{}}"#;
    let metrics = post_json(to, "/api/v1", call).await.json();
    let metrics = metrics["get_metrics"]["metrics"].as_array().unwrap().clone();
    assert_eq!(metrics.len(), page.as_object().unwrap().len());
    assert!(metrics.iter().any(|metric| metric["name"] == "master/elected" && metric["value"] == 1.0));
    master.stop().await.unwrap();
}

#[tokio::test]
async fn metrics_of_frameworks_can_be_omitted() {
    let master = start(Config { publish_per_framework_metrics: false, ..config() }).await;
    let _scheduler = Scheduler::subscribed(master.address(), ContentType::Json, scheduler::info(&[])).await;
    let page = get(master.address(), "/metrics/snapshot").await.json();
    assert!(!page.as_object().unwrap().keys().any(|key| key.starts_with("master/frameworks/")));
    master.stop().await.unwrap();
}

/// Prometheus format: one family for all frameworks, and one line per sample.
#[tokio::test]
async fn prometheus_output_matches_the_snapshot() {
    let master = start(config()).await;
    let _agent = Agent::registered(master.address(), agent::register("a1")).await;
    let _scheduler = Scheduler::subscribed(master.address(), ContentType::Json, scheduler::info(&[])).await;
    let page = get(master.address(), "/metrics").await;
    assert_eq!(page.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    let text = page.text();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines.contains(&"# HELP mesos_master_slave_registrations Registrations of new agents."));
    assert!(lines.contains(&"# TYPE mesos_master_slave_registrations untyped"));
    assert!(!text.contains("in /metrics/snapshot"), "a metric has no description");
    assert!(lines.contains(&"mesos_master_slave_registrations 1"));
    assert!(text.contains("mesos_master_framework_calls_by_type{framework_name=\"test\",framework_id="));
    for line in lines.iter().filter(|line| !line.starts_with('#')) {
        let (name, value) = line.rsplit_once(' ').unwrap();
        assert!(name.starts_with("mesos_") && value.parse::<f64>().is_ok(), "{line}");
    }
    let families = lines.iter().filter(|line| line.starts_with("# TYPE")).count();
    let mut names: Vec<&&str> = lines.iter().filter(|line| line.starts_with("# TYPE")).collect();
    names.dedup();
    assert_eq!(names.len(), families, "each family stands once");
    master.stop().await.unwrap();
}

/// http.md 1 "jsonp" and 5 "Others".
#[tokio::test]
async fn common_endpoints_return_the_right_status_codes() {
    let log = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(log.path(), "one line\n").unwrap();
    let external_log_file = Some(log.path().to_owned());
    let master = start(Config { external_log_file, ..config() }).await;
    let to = master.address();
    for (fact, path, status, needle) in [
        ("jsonp", "/metrics/snapshot?jsonp=f", 200, "f({\""),
        ("jsonp", "/system/stats.json?jsonp=f", 200, "f({\"avg_load_15min\""),
        ("jsonp", "/flags?jsonp=f.g", 200, "f.g({\"flags\""),
        ("jsonp that is no name", "/state?jsonp=a(b)", 400, "jsonp"),
        ("a bad timeout", "/metrics/snapshot?timeout=x", 400, "timeout"),
        ("a level without a duration", "/logging/toggle?level=1", 400, "duration"),
        ("a duration without a level", "/logging/toggle?duration=1secs", 400, "level"),
        ("a negative level", "/logging/toggle?level=-1&duration=1secs", 400, "level"),
        ("a bad duration", "/logging/toggle?level=1&duration=x", 400, "duration"),
        ("files: the log", "/files/read?path=/master/log&offset=4&length=4", 200, "\"data\":\"line\""),
        ("files: how the end is found", "/files/read?path=/master/log&offset=-1", 200, "\"offset\":9"),
        ("files: no path", "/files/read", 400, "path"),
        ("files: a negative offset", "/files/read?path=/master/log&offset=-2", 400, "offset"),
        ("files: unknown", "/files/read?path=/none", 404, "none"),
        ("files: browse unknown", "/files/browse?path=/none", 404, "none"),
        ("files: browse without a path", "/files/browse", 400, "path"),
        ("files: debug", "/files/debug", 200, "\"/master/log\":"),
        ("files: download", "/files/download?path=/master/log", 200, "one line"),
        ("a .json ending", "/metrics/snapshot.json", 200, "master/elected"),
        ("a page for people", "/", 200, "<h1>tepui master</h1>"),
        ("processes", "/__processes__", 200, "\"id\":\"master\""),
        ("no such route", "/files/nothing", 404, "404 Not Found."),
        ("nothing below Prometheus' page", "/metrics/x", 404, "404 Not Found."),
        ("a path that leads up", "/files/../state", 404, "404 Not Found."),
        ("/redirect/x", "/redirect/x", 404, "404 Not Found."),
    ] {
        let answer = get(to, path).await;
        assert_eq!(answer.status.as_u16(), status, "{fact}: {path}: {}", answer.text());
        assert!(answer.text().contains(needle), "{fact}: {path}: {}", answer.text());
        if path.contains("jsonp=f") {
            assert_eq!(answer.header("content-type"), "text/javascript", "{path}");
        }
    }
    let download = get(to, "/files/download?path=/master/log").await;
    assert!(download.header("content-disposition").starts_with("attachment"));
    for (call, needle) in [
        (
            r#"{"type":"READ_FILE","read_file":{"path":"/master/log","offset":4,"length":4}}"#,
            "\"data\":\"bGluZQ==\"",
        ),
        (r#"{"type":"LIST_FILES","list_files":{"path":"/master/log"}}"#, "LIST_FILES"),
        (r#"{"type":"READ_LOG","read_log":{"offset":4,"length":4}}"#, "\"data\":\"bGluZQ==\""),
    ] {
        let answer = post_json(to, "/api/v1", call).await;
        assert!(answer.status == StatusCode::OK && answer.text().contains(needle), "{}", answer.text());
    }
    assert_eq!(get(to, "/state").await.json()["external_log_file"], log.path().to_str().unwrap());
    master.stop().await.unwrap();
}

/// http.md 4: 500 for files that can't be read.
#[tokio::test]
async fn a_file_that_cannot_be_read_is_500() {
    // Even root can't read these files.
    let closed = ["/proc/sys/vm/compact_memory", "/proc/sys/net/ipv4/route/flush"].map(std::path::Path::new);
    let closed = closed.into_iter().find(|path| path.exists() && std::fs::File::open(path).is_err());
    let external_log_file = Some(closed.expect("Linux has them").to_owned());
    let master = start(Config { external_log_file, ..config() }).await;
    let to = master.address();
    for path in ["/files/read?path=/master/log", "/files/download?path=/master/log"] {
        let answer = get(to, path).await;
        assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR, "{path}: {}", answer.text());
        assert!(answer.text().contains("can't read '/master/log'"), "{path}: {}", answer.text());
    }
    let call = r#"{"type":"READ_FILE","read_file":{"path":"/master/log","offset":0}}"#;
    let answer = post_json(to, "/api/v1", call).await;
    assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR, "{}", answer.text());
    master.stop().await.unwrap();
}

/// http.md 5: `/version`; clients compare it with the minimum Mesos version that they need.
#[tokio::test]
async fn version_endpoint_reports_the_api_version() {
    let master = start(config()).await;
    let page = get(master.address(), "/version").await.json();
    assert_eq!(page["version"], "1.12.0");
    assert!(page["git_tag"].as_str().unwrap().starts_with("tepui-"));
    for field in ["build_date", "build_user"] {
        assert!(page[field].is_string(), "{field}");
    }
    let call = post_json(master.address(), "/api/v1", r#"{"type":"GET_VERSION"}"#).await.json();
    assert_eq!(call["get_version"]["version_info"]["version"], "1.12.0");
    master.stop().await.unwrap();
}

/// http.md 4: SET_LOGGING_LEVEL responds with 200 and an empty body, and the level is reset when its time is over.
#[tokio::test]
async fn log_level_change_is_temporary() {
    serving::logging::install(|_| Ok(()));
    let master = start(config()).await;
    let to = master.address();
    let level = async || {
        let answer = post_json(to, "/api/v1", r#"{"type":"GET_LOGGING_LEVEL"}"#).await.json();
        answer["get_logging_level"]["level"].as_u64().unwrap()
    };
    let set = async |duration: std::time::Duration| {
        let nanoseconds = duration.as_nanos();
        let call = format!(
            r#"{{"type":"SET_LOGGING_LEVEL","set_logging_level":{{"level":2,"duration":{{"nanoseconds":{nanoseconds}}}}}}}"#
        );
        let answer = post_json(to, "/api/v1", &call).await;
        assert_eq!((answer.status, answer.body.len()), (StatusCode::OK, 0));
    };
    // The level belongs to the process, so no other test may look at it.
    assert_eq!(level().await, 0);
    assert_eq!(get(to, "/logging/toggle").await.text().trim(), "0");
    set(std::time::Duration::from_secs(3600)).await;
    assert_eq!(level().await, 2);
    set(std::time::Duration::from_millis(300)).await;
    with_timeout(async {
        while level().await != 0 {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    })
    .await;
    let answer = get(to, "/logging/toggle?level=1&duration=1hrs").await;
    assert_eq!((answer.status, answer.body.len()), (StatusCode::OK, 0));
    assert_eq!(get(to, "/logging/toggle").await.text().trim(), "1");
    master.stop().await.unwrap();
}

/// http.md 1: bodies of 1024 bytes and more are compressed when the client takes gzip.
#[tokio::test]
async fn large_responses_are_compressed_if_the_client_accepts_gzip() {
    let master = start(config()).await;
    let to = master.address();
    let plain = get(to, "/state").await;
    assert!(plain.body.len() >= 1024 && plain.header("content-encoding").is_empty());
    let gzip = send(to, Method::GET, "/state", &[("accept-encoding", "gzip, deflate")], "").await;
    assert_eq!(gzip.header("content-encoding"), "gzip");
    assert_eq!(gzip.header("content-type"), "application/json");
    let mut text = String::new();
    flate2::read::GzDecoder::new(&gzip.body[..]).read_to_string(&mut text).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap()["id"], plain.json()["id"]);
    let small = send(to, Method::GET, "/version", &[("accept-encoding", "gzip")], "").await;
    assert!(small.header("content-encoding").is_empty());
    master.stop().await.unwrap();
}

/// Mesos answers only two requests per second.
#[tokio::test]
async fn snapshots_of_metrics_are_answered_at_once() {
    let master = start(config()).await;
    // At Mesos' rate these requests would exceed the timeout.
    with_timeout(async {
        for _ in 0..150 {
            assert_eq!(get(master.address(), "/metrics/snapshot").await.status, StatusCode::OK);
        }
    })
    .await;
    master.stop().await.unwrap();
}

#[tokio::test]
async fn responses_from_the_cache_are_counted() {
    let master = start(config()).await;
    let hits =
        async || get(master.address(), "/metrics/snapshot").await.json()["master/http_cache_hits"].clone();
    assert_eq!(hits().await, 0.0);
    // A timer of the master may change the state between two requests.
    for _ in 0..20 {
        get(master.address(), "/state").await;
    }
    assert!((1.0..20.0).contains(&hits().await.as_f64().unwrap()));
    master.stop().await.unwrap();
}

/// Header names are capitalised as in Mesos, because some clients treat them as case-sensitive.
#[tokio::test]
async fn header_names_are_capitalized() {
    let master = start(config()).await;
    let answer = super::client::raw(master.address(), b"GET /redirect HTTP/1.1\r\nhost: m\r\n\r\n").await;
    let answer = String::from_utf8_lossy(&answer).into_owned();
    assert!(answer.contains("\r\nLocation: //"), "{answer}");
    master.stop().await.unwrap();
}

/// http.md 1: pipelined requests are answered in order, on one connection.
#[tokio::test]
async fn pipelined_requests_are_answered_in_order() {
    let master = start(config()).await;
    let paths = ["/version", "/nothing", "/master/flags", "/health"];
    let requests: String =
        paths.iter().map(|path| format!("GET {path} HTTP/1.1\r\nhost: m\r\n\r\n")).collect();
    let answers = super::client::raw(master.address(), requests.as_bytes()).await;
    let answers = String::from_utf8_lossy(&answers).into_owned();
    let places = ["\"build_date\"", "HTTP/1.1 404", "\"flags\""].map(|mark| answers.find(mark).unwrap());
    assert!(places.is_sorted(), "{answers}");
    assert_eq!(answers.matches("HTTP/1.1 200").count(), 3, "{answers}");
    master.stop().await.unwrap();
}

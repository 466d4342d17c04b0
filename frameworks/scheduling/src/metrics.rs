//! Gauges, as JSON in the format of the metrics library that Marathon and Chronos use, and for Prometheus.

use std::fmt::Write as _;

use axum::response::{IntoResponse as _, Response};
use http::header::CONTENT_TYPE;
use serde_json::{Map, Value, json};
use serving::metrics::{Snapshot, add_process};

/// The body of `GET /metrics`. `version` is that of the library's format.
pub fn to_json(version: &str, gauges: &[(&'static str, f64)]) -> Value {
    let gauges = gauges.iter().map(|(name, value)| ((*name).to_owned(), json!({"value": value})));
    let gauges: Map<String, Value> = gauges.collect();
    json!({"version": version, "gauges": gauges, "counters": {}, "histograms": {}, "meters": {}, "timers": {}})
}

/// Help texts of the schedulers' gauges.
const DESCRIPTIONS: &[(&str, &str)] = &[
    ("marathon.uptime.gauge.seconds", "Seconds since the start of this process."),
    ("marathon.apps.active.gauge", "Apps."),
    ("marathon.apps.unavailable.gauge", "Apps and pods that should run, but have no healthy instance."),
    ("marathon.apps.crash-looping.gauge", "Apps and pods whose instances keep failing."),
    ("marathon.pods.active.gauge", "Pods."),
    ("marathon.deployments.active.gauge", "Deployments in progress."),
    ("marathon.http.event-streams.active.gauge", "Open event streams."),
    ("marathon.instances.launch-waiting.gauge", "Instances waiting to be launched."),
    (
        "marathon.instances.restarts.gauge",
        "Failed instances of the current definitions of all apps and pods.",
    ),
    ("marathon.instances.running.gauge", "Running instances."),
    ("marathon.instances.staged.gauge", "Instances that are starting."),
    ("marathon.instances.healthy.gauge", "Instances that pass their health checks."),
    ("marathon.instances.unhealthy.gauge", "Instances that fail their health checks."),
    ("marathon.leadership.duration.gauge.seconds", "Seconds since this process became the leader."),
    ("marathon.master.connected.gauge", "1 if there is a connection to the master, else 0."),
    ("chronos.master.connected", "1 if there is a connection to the master, else 0."),
    ("chronos.uptime.seconds", "Seconds since the start of this process."),
    ("chronos.leading", "1 if this process is the leader, else 0."),
    ("chronos.jobs", "Jobs."),
    ("chronos.jobs.failing", "Jobs that have failed since their last success."),
    ("chronos.jobs.last-run-missed", "Jobs whose last run was missed."),
    ("chronos.jobs.waiting", "Due runs waiting to be launched."),
    ("chronos.jobs.waiting.longest-seconds", "Longest wait of a due run, in seconds."),
    ("chronos.runs.running", "Runs in progress."),
];

/// The response to `GET /metrics/prometheus`: the gauges, and the metrics that all servers have.
pub fn prometheus(gauges: &[(&'static str, f64)]) -> Response {
    let mut text = String::new();
    for (name, value) in gauges {
        let known = DESCRIPTIONS.iter().find(|(known, _)| known == name);
        let help =
            known.map_or_else(|| format!("The gauge {name} in /metrics."), |(_, help)| (*help).to_owned());
        let name = name.replace(['.', '-'], "_");
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}");
    }
    let mut shared = Snapshot::default();
    add_process(&mut shared, None);
    if let Some(is_connected) = coordination::is_zookeeper_connected() {
        shared.gauge_count("tepui/zookeeper/connected", usize::from(is_connected));
    }
    text.push_str(&shared.prometheus(&[]));
    ([(CONTENT_TYPE, serving::metrics::PROMETHEUS)], text).into_response()
}

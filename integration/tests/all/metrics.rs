//! Compares the keys of `/metrics/snapshot` with the table of Mesos' metrics, in both directions. Also tests the
//! Prometheus format, the alert rules and the dashboard.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use integration::certificates::Authority;
use integration::chronos::Chronos;
use integration::client::get;
use integration::docs::repository;
use integration::facts;
use integration::marathon::Marathon;
use integration::{Cluster, Masters, Options, OrFail, eventually, needs};
use serde_json::Value;

/// Metrics that Mesos 1.11 reports and the table lacks.
const UNLISTED: &[&str] = &["allocator/mesos/roles/<role>/shares/dominant"];
/// Suffixes of the additional keys of a timer.
const TIMER_SUFFIXES: [&str; 9] = ["count", "max", "min", "p50", "p90", "p95", "p99", "p999", "p9999"];

/// Whether a key matches a pattern with `<…>` for variable parts.
fn matches(pattern: &str, key: &str) -> bool {
    let (mut parts, mut names) = (pattern.split('/'), key.split('/'));
    loop {
        match (parts.next(), names.next()) {
            (None, None) => return true,
            (Some(part), Some(name)) if part == name || (part.contains('<') && !name.is_empty()) => {}
            _ => return false,
        }
    }
}

/// Whether this is one of the additional keys of a known timer. The keys of timers end in `_ms`.
fn is_timer_statistic(key: &str, known: &[String]) -> bool {
    key.rsplit_once('/').is_some_and(|(timer, part)| {
        timer.ends_with("_ms")
            && TIMER_SUFFIXES.contains(&part)
            && known.iter().any(|known| matches(known, timer))
    })
}

/// The differences between table and page, as messages.
fn differences(daemon: &str, page: &Value, prometheus: &str) -> Vec<String> {
    let known = facts::names_of("metrics.tsv", daemon);
    let have: BTreeSet<&str> =
        page.as_object().into_iter().flat_map(|page| page.keys()).map(String::as_str).collect();
    let mut wrong = Vec::new();
    for key in &known {
        if !have.iter().any(|have| matches(key, have)) {
            wrong.push(format!("{daemon} doesn't report {key}"));
        } else if !key.contains('<') {
            let name = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            // Prometheus uses seconds, not milliseconds.
            let name = name.strip_suffix("_ms").map_or(name.clone(), |name| format!("{name}_seconds"));
            if !prometheus.contains(&format!("\nmesos_{name} ")) {
                wrong.push(format!("Prometheus doesn't get {key}"));
            }
        }
    }
    for key in have {
        let is_extension = key.starts_with("tepui/") || UNLISTED.iter().any(|pattern| matches(pattern, key));
        if !is_extension && !is_timer_statistic(key, &known) && !known.iter().any(|known| matches(known, key))
        {
            wrong.push(format!("{daemon} reports {key}, which metrics.tsv lacks"));
        }
    }
    wrong
}

#[test]
#[ignore = "needs root"]
fn metrics_match_mesos() {
    needs!();
    let cluster = Cluster::start();
    // Some keys appear with the first event: a task that ends with a reason, and a pull.
    cluster.run(&["--image=oci:/no/such/directory", "--", "true"]).expect(1);
    let mut scheduler = cluster.scheduler();
    scheduler.offer();
    let mut wrong = Vec::new();
    for (daemon, at) in [("master", cluster.master()), ("agent", cluster.agent())] {
        let page = get(at, "/metrics/snapshot").expect(200).json();
        let prometheus = get(at, "/metrics").expect(200).text();
        wrong.extend(differences(daemon, &page, &prometheus));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Prefixes of metrics that only `tepui server` has all of. The test of docs/operations/monitoring.md scrapes it.
const SERVER_METRICS: [&str; 3] = ["mesos_gateway_", "mesos_ensemble_", "mesos_tepui_problems"];

/// The names of the other metrics in the alert rules and the dashboard.
fn names_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words
        .filter(|word| ["mesos_", "marathon_", "chronos_"].iter().any(|start| word.starts_with(start)))
        .filter(|word| !SERVER_METRICS.iter().any(|start| word.starts_with(start)))
        .collect()
}

/// Prometheus' metrics of every kind of server, with TLS and with ZooKeeper.
#[test]
#[ignore = "needs root"]
fn metrics_in_alert_rules_and_dashboard_exist() {
    needs!("java", "openssl");
    let mut cluster = Cluster::empty(Options::default());
    let authority = Authority::new(&cluster.path("tls"), "authority");
    let hosts = format!("IP:{},IP:{}", cluster.master().ip(), cluster.agent().ip());
    let mut flags = authority.issue("servers", &hosts).flags(&authority);
    flags.push("--ssl_support_downgrade".to_owned());
    (cluster.options().master, cluster.options().agent) = (flags.clone(), flags);
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    cluster.run(&["--detach", "--", "sleep", "1000"]).expect(0);
    let (masters, marathon) = (Masters::start(1, &[]), Marathon::start(&cluster, &[]));
    let chronos = Chronos::start(&cluster, &[]);
    let servers = [
        (cluster.master(), "/metrics"),
        (cluster.agent(), "/metrics"),
        (masters.address(0), "/metrics"),
        (marathon.address(), "/metrics/prometheus"),
        (chronos.address(), "/metrics/prometheus"),
    ];
    let files = ["alerts.yml", "dashboard.json"].map(|name| {
        let path = repository().join("packaging/monitoring").join(name);
        fs::read_to_string(&path).or_fail(path.display())
    });
    eventually("all metrics are there", || {
        let all = servers.map(|(at, path)| get(at, path).expect(200).text()).concat();
        let is_missing = |name: &&str| !all.contains(&format!("# TYPE {name} "));
        let missing: Vec<_> = files.iter().flat_map(|text| names_in(text)).filter(is_missing).collect();
        if !missing.is_empty() {
            println!("missing: {missing:?}");
        }
        missing.is_empty().then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn promtool_accepts_the_metrics() {
    needs!("promtool");
    let cluster = Cluster::start();
    cluster.run(&["--detach", "--", "sleep", "1000"]).expect(0);
    for at in [cluster.master(), cluster.agent()] {
        let text = cluster.path("metrics.txt");
        fs::write(&text, get(at, "/metrics").expect(200).text()).or_fail(text.display());
        let text = fs::File::open(&text).or_fail(text.display());
        let output = Command::new("promtool").args(["check", "metrics"]).stdin(text).output();
        let output = output.or_fail("starting promtool");
        let messages = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && messages.is_empty(), "{messages}");
    }
}

#[test]
#[ignore = "needs promtool"]
fn alert_rules_pass_their_tests() {
    testkit::require_programs(&["promtool"]);
    let tests = repository().join("packaging/monitoring/alerts.test.yml");
    integration::process::check_output(Command::new("promtool").args(["test", "rules"]).arg(tests));
}

/// Mesos answers only two requests a second.
#[test]
#[ignore = "needs root"]
fn metrics_have_no_request_limit() {
    needs!();
    let cluster = Cluster::start();
    for at in [cluster.master(), cluster.agent()] {
        // With Mesos' limit these requests would outlast the timeout.
        let mut rounds = 0;
        eventually("160 requests are answered", || {
            for path in ["/metrics/snapshot", "/metrics"].repeat(5) {
                get(at, path).expect(200);
            }
            rounds += 1;
            (rounds == 16).then_some(())
        });
    }
}

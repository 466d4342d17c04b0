//! Compares the keys of `/metrics/snapshot` with the table of Mesos' metrics, in both directions. Also tests the
//! Prometheus format, the alert rules and the dashboard.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use integration::certificates::Authority;
use integration::chronos::Chronos;
use integration::client::get;
use integration::docs::repository;
use integration::facts::fact;
use integration::marathon::Marathon;
use integration::{Cluster, Masters, Options, OrFail, eventually, needs};
use serde_json::Value;

/// Metrics in the table that are missing, because they are not there yet or not wanted: the beginning of their keys,
/// and the reason.
const MISSING: &[(&str, &str)] = &[
    ("frameworks/<principal>/", "frameworks of drivers of v0 only"),
    ("allocator/mesos/quota/", "only for roles with quota"),
    ("log_storage/", "the replicated log"),
    ("containerizer/docker/", "Docker's containerizer, which is not wanted"),
    ("containerizer/mesos/provisioner/bind/", "another backend, which is not wanted"),
    ("containerizer/mesos/disk/", "the isolator disk/xfs"),
    ("volume_gid_manager/", "volumes"),
    ("resource_provider_manager/", "resource providers"),
    ("resource_providers/", "resource providers"),
    ("port_mapping/", "the isolator network/port_mapping"),
];
/// Metrics that Mesos 1.11 reports and the table lacks.
const UNLISTED: &[&str] = &["allocator/mesos/roles/<role>/shares/dominant"];
/// Suffixes of the additional keys of a timer.
const TIMER_SUFFIXES: [&str; 9] = ["count", "max", "min", "p50", "p90", "p95", "p99", "p999", "p9999"];

#[derive(Debug)]
struct Key {
    /// `C`, `G` or `T`.
    kind: char,
    /// The key, with `<…>` for variable parts.
    pattern: String,
}

/// The metrics of one daemon in the table.
fn keys(table: &str, daemon: &str) -> Vec<Key> {
    let (mut is_own, mut prefix) = (false, "");
    let mut found = Vec::new();
    for line in table.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            is_own = heading.starts_with(daemon) || heading.starts_with("both");
            prefix = if heading.contains("P = ") { "master/frameworks/<name>/<id>/" } else { "" };
        }
        let Some((kind, key)) = line.split_once('\t').filter(|(kind, _)| is_own && kind.len() == 1) else {
            continue;
        };
        let key = if prefix.is_empty() { key } else { key.strip_prefix('P').unwrap_or(key) };
        found.extend(kind.chars().next().map(|kind| Key { kind, pattern: format!("{prefix}{key}") }));
    }
    assert!(found.len() > 50, "only {} keys of {daemon} in the table", found.len());
    found
}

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

fn timer_of<'a>(key: &'a str, timers: &[&Key]) -> Option<&'a str> {
    let (timer, part) = key.rsplit_once('/')?;
    (TIMER_SUFFIXES.contains(&part) && timers.iter().any(|known| matches(&known.pattern, timer)))
        .then_some(timer)
}

/// The differences between table and page, as messages.
fn differences(table: &str, daemon: &str, page: &Value, prometheus: &str) -> Vec<String> {
    let known = keys(table, daemon);
    let have: BTreeSet<&str> =
        page.as_object().into_iter().flat_map(|page| page.keys()).map(String::as_str).collect();
    let mut wrong = Vec::new();
    for key in &known {
        let later = MISSING.iter().find(|(beginning, _)| key.pattern.starts_with(beginning));
        let present = have.iter().find(|have| matches(&key.pattern, have));
        match (later, present) {
            (None, None) => wrong.push(format!("{daemon} doesn't report {}", key.pattern)),
            (Some((beginning, _)), Some(present)) => {
                wrong.push(format!("{present} is there: NOT_YET names {beginning}"));
            }
            _ => {}
        }
        if present.is_some() && !key.pattern.contains('<') {
            let name = key.pattern.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            // Prometheus uses seconds, not milliseconds.
            let name = name.strip_suffix("_ms").map_or(name.clone(), |name| format!("{name}_seconds"));
            if !prometheus.contains(&format!("\nmesos_{name} ")) {
                wrong.push(format!("Prometheus doesn't get {}", key.pattern));
            }
        }
    }
    let timers: Vec<&Key> = known.iter().filter(|key| key.kind == 'T').collect();
    for key in have {
        let own = key.starts_with("tepui/") || UNLISTED.iter().any(|pattern| matches(pattern, key));
        if !own && timer_of(key, &timers).is_none() && !known.iter().any(|known| matches(&known.pattern, key))
        {
            wrong.push(format!("{daemon} reports {key}, which Mesos doesn't"));
        }
    }
    wrong
}

#[test]
fn metrics_are_those_of_mesos() {
    needs!();
    let Some(table) = fact("metrics.txt") else { return };
    let cluster = Cluster::start();
    // Some keys appear with the first event: a task that ends with a reason, and a pull.
    cluster.run(&["--image=oci:/no/such/folder", "--", "true"]).expect(1);
    let mut scheduler = cluster.scheduler();
    scheduler.offer();
    let mut wrong = Vec::new();
    for (daemon, at) in [("master", cluster.master()), ("agent", cluster.agent())] {
        let page = get(at, "/metrics/snapshot").expect(200).json();
        let prometheus = get(at, "/metrics").expect(200).text();
        wrong.extend(differences(&table, daemon, &page, &prometheus));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The names of metrics in the alert rules and the dashboard.
fn names_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words
        .filter(|word| ["mesos_", "marathon_", "chronos_"].iter().any(|start| word.starts_with(start)))
        .collect()
}

/// Prometheus' metrics of every kind of server, with TLS and with ZooKeeper.
#[test]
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

/// Mesos answers only two requests a second.
#[test]
fn metrics_have_no_request_limit() {
    needs!();
    let cluster = Cluster::start();
    for at in [cluster.master(), cluster.agent()] {
        let start = Instant::now();
        for path in ["/metrics/snapshot", "/metrics"].iter().cycle().take(20) {
            get(at, path).expect(200);
        }
        // With Mesos' limit these would take ten seconds.
        assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
    }
}

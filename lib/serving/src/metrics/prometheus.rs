//! Exports metrics in Prometheus' text format. Keys become names with underscores. Types and units follow Prometheus'
//! rules, which `promtool check metrics` checks.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::{Metric, MetricKind, Snapshot};

/// Content type of Prometheus' text format.
pub const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Prefix of all metric names.
const PREFIX: &str = "mesos_";

/// Descriptions of metrics by key or family. A `*` matches any text; the first match is used.
pub type Descriptions = [(&'static str, &'static str)];

/// Descriptions of the metrics that [`add_process`](super::add_process) and others add for all servers.
const SHARED: &Descriptions = &[
    ("system/load_*", "Load average of the host."),
    ("system/cpus_total", "Processors of the host."),
    ("system/mem_total_bytes", "Memory of the host."),
    ("system/mem_free_bytes", "Memory of the host that is not in use, not even by caches."),
    ("tepui/disk/free_bytes", "Free space for users other than root on the disk of --work_dir."),
    ("tepui/disk/total_bytes", "Size of the disk of --work_dir."),
    ("tepui/tls/certificate_end_secs", "Expiry time of this process's certificate, in seconds since 1970."),
    ("tepui/zookeeper/connected", "1 if all sessions with ZooKeeper are connected to a server, else 0."),
    ("tepui/master/connected", "1 if there is a connection to the leading master, else 0."),
];

/// All values of a metric.
struct Family<'a> {
    kind: MetricKind,
    key: &'a str,
    /// Labels and values.
    samples: Vec<(&'a str, f64)>,
}

impl Snapshot {
    /// All metrics in Prometheus' text format, sorted by name, each with its description and type.
    pub fn prometheus(&self, descriptions: &Descriptions) -> String {
        let mut families: BTreeMap<String, Family<'_>> = BTreeMap::new();
        for (key, metric) in &self.0 {
            let Metric { kind, value, family } = metric;
            let (key, labels) =
                family.as_ref().map_or((key.as_str(), ""), |shared| (&*shared.key, &*shared.labels));
            let (name, factor) = name_of(key);
            let family = Family { kind: *kind, key, samples: Vec::new() };
            families.entry(name).or_insert(family).samples.push((labels, value * factor));
        }
        let mut text = String::new();
        for (name, Family { kind, key, samples }) in families {
            // Writing to a string doesn't fail.
            let _ = write!(text, "# HELP {name} ");
            match descriptions.iter().chain(SHARED).find(|(pattern, _)| fits(pattern, key)) {
                Some((_, description)) => text.push_str(description),
                None => _ = write!(text, "The value of {} in /metrics/snapshot.", escape(key)),
            }
            let _ = writeln!(text, "\n# TYPE {name} {}", type_of(&name, kind));
            for (labels, value) in samples {
                let _ = match labels {
                    "" => writeln!(text, "{name} {value}"),
                    labels => writeln!(text, "{name}{{{labels}}} {value}"),
                };
            }
        }
        text
    }
}

/// Prometheus name of a key, and the factor for its values: Prometheus has seconds instead of milliseconds.
fn name_of(key: &str) -> (String, f64) {
    let plain = |key: &str| {
        let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
        PREFIX.chars().chain(key.chars().map(plain)).collect::<String>()
    };
    // A timer's key ends with `_ms`, or with `_ms/STATISTIC`, such as `_ms/p99`.
    let (timer, statistic) =
        key.rsplit_once('/').filter(|(timer, _)| timer.ends_with("_ms")).unwrap_or((key, ""));
    match timer.strip_suffix("_ms") {
        None => (plain(key), 1.0),
        Some(timer) if statistic.is_empty() => (plain(&format!("{timer}_seconds")), 0.001),
        Some(timer) => {
            (plain(&format!("{timer}_seconds/{statistic}")), if statistic == "count" { 1.0 } else { 0.001 })
        }
    }
}

/// Prometheus requires that the names of all counters, and of no other metric, end with `_total`. Mesos' names don't
/// follow this rule. They stay unchanged, and those that break the rule get no type.
fn type_of(name: &str, kind: MetricKind) -> &'static str {
    match kind {
        MetricKind::Counter if name.ends_with("_total") => "counter",
        MetricKind::Gauge if !["_total", "_count", "_sum"].iter().any(|end| name.ends_with(end)) => "gauge",
        _ => "untyped",
    }
}

/// Whether a key matches a pattern, in which one `*` stands for any text.
fn fits(pattern: &str, key: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == key,
        Some((prefix, suffix)) => {
            key.len() >= prefix.len() + suffix.len() && key.starts_with(prefix) && key.ends_with(suffix)
        }
    }
}

/// Escapes a text for a description or a label.
pub(super) fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::super::Timer;
    use super::*;

    #[test]
    fn metric_families_have_help_type_and_second_units() {
        let mut now = Snapshot::default();
        now.gauge("master/uptime_secs", 1.25);
        now.gauge("master/cpus_total", 4.0);
        now.gauge("system/load_1min", 0.5);
        now.counter("master/slave_removals", 3);
        for (id, calls) in [("a", 1.0), ("b\"\\\n", 2.0)] {
            let key = format!("master/frameworks/n/{id}/calls");
            let family = "master/framework/calls_total";
            now.labelled(key, (MetricKind::Counter, calls), family, &[("framework_id", id)]);
        }
        let mut timer = Timer::new(std::time::Duration::from_secs(60));
        timer.add(model::Instant::ZERO, std::time::Duration::from_millis(1500));
        now.timer("registrar/state_store_ms", &timer);
        let text = now.prometheus(&[("master/*_total", "All of it."), ("master/*", "Some.")]);
        for expected in [
            "# HELP mesos_master_framework_calls_total All of it.\n# TYPE mesos_master_framework_calls_total counter\n\
             mesos_master_framework_calls_total{framework_id=\"a\"} 1\n\
             mesos_master_framework_calls_total{framework_id=\"b\\\"\\\\\\n\"} 2\n",
            "# TYPE mesos_master_cpus_total untyped\nmesos_master_cpus_total 4\n",
            "# TYPE mesos_master_slave_removals untyped\nmesos_master_slave_removals 3\n",
            "# HELP mesos_master_uptime_secs Some.\n# TYPE mesos_master_uptime_secs gauge\nmesos_master_uptime_secs 1.25\n",
            "# HELP mesos_system_load_1min Load average of the host.\n",
            "# HELP mesos_registrar_state_store_seconds The value of registrar/state_store_ms in /metrics/snapshot.\n\
             # TYPE mesos_registrar_state_store_seconds gauge\nmesos_registrar_state_store_seconds 1.5\n",
            "mesos_registrar_state_store_seconds_p50 1.5\n",
            "# TYPE mesos_registrar_state_store_seconds_count untyped\nmesos_registrar_state_store_seconds_count 1\n",
        ] {
            assert!(text.contains(expected), "{expected}\nis not in\n{text}");
        }
    }
}

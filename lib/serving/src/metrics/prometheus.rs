//! Exports metrics in Prometheus' text format. Keys become names with underscores. Types and units follow Prometheus'
//! rules, which `promtool check metrics` checks.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use super::{Bucket, Metric, MetricKind, Snapshot};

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
    ("tepui/memory/available_bytes", "Memory of the host that programs can still get, including caches."),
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
    samples: Vec<Sample<'a>>,
}

struct Sample<'a> {
    labels: &'a str,
    value: f64,
    /// Empty unless the value is the sum of a histogram.
    buckets: &'a [Bucket],
}

impl Sample<'_> {
    fn write(&self, name: &str, text: &mut String) -> fmt::Result {
        let Sample { labels, value, buckets } = self;
        if let Some(last) = buckets.last() {
            for Bucket { bound, count } in *buckets {
                let bound = bound.map_or_else(|| "+Inf".to_owned(), |bound| bound.to_string());
                writeln!(text, "{name}_bucket{{{labels},le=\"{bound}\"}} {count}")?;
            }
            writeln!(text, "{name}_sum{{{labels}}} {value}\n{name}_count{{{labels}}} {}", last.count)
        } else if labels.is_empty() {
            writeln!(text, "{name} {value}")
        } else {
            writeln!(text, "{name}{{{labels}}} {value}")
        }
    }
}

impl Snapshot {
    /// All metrics in Prometheus' text format, sorted by name, each with its description and type.
    pub fn prometheus(&self, descriptions: &Descriptions) -> String {
        let mut families: BTreeMap<String, Family<'_>> = BTreeMap::new();
        for (key, metric) in &self.0 {
            let Metric { kind, value, family } = metric;
            let (key, labels) =
                family.as_ref().map_or((key.as_str(), ""), |shared| (&*shared.key, &*shared.labels));
            let buckets = family.as_ref().map(|shared| shared.buckets.as_slice()).unwrap_or_default();
            let (name, factor) = name_of(key);
            let family = Family { kind: *kind, key, samples: Vec::new() };
            families.entry(name).or_insert(family).samples.push(Sample {
                labels,
                value: value * factor,
                buckets,
            });
        }

        let mut text = String::new();
        for (name, Family { kind, key, samples }) in families {
            // Writing to a string doesn't fail.
            let _ = write!(text, "# HELP {name} ");
            match descriptions.iter().chain(SHARED).find(|(pattern, _)| fits(pattern, key)) {
                Some((_, description)) => text.push_str(description),
                None => _ = write!(text, "The value of {} in /metrics/snapshot.", escape(key)),
            }

            let is_histogram = samples.iter().any(|sample| !sample.buckets.is_empty());
            let type_name = if is_histogram { "histogram" } else { type_of(&name, kind) };
            let _ = writeln!(text, "\n# TYPE {name} {type_name}");
            for sample in samples {
                let _ = sample.write(&name, &mut text);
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
    use std::time::Duration;

    use super::super::{Histogram, Timer};
    use super::*;

    #[test]
    fn histogram_buckets_are_cumulative() {
        let bounds = [Duration::from_millis(250), Duration::from_secs(1)];
        let histogram = Histogram { bounds: &bounds, counts: &[2, 0, 1], sum: Duration::from_millis(2500) };
        let mut now = Snapshot::default();
        now.histogram("a/wait_secs".to_owned(), histogram, "wait_seconds", &[("app", "a")]);
        assert_eq!(now.json(), br#"{"a/wait_secs":2.5}"#);
        assert_eq!(
            now.prometheus(&[("wait_seconds", "Waits.")]),
            r#"# HELP mesos_wait_seconds Waits.
# TYPE mesos_wait_seconds histogram
mesos_wait_seconds_bucket{app="a",le="0.25"} 2
mesos_wait_seconds_bucket{app="a",le="1"} 2
mesos_wait_seconds_bucket{app="a",le="+Inf"} 3
mesos_wait_seconds_sum{app="a"} 2.5
mesos_wait_seconds_count{app="a"} 3
"#
        );
    }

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
        let mut timer = Timer::new(Duration::from_secs(60));
        timer.add(model::Instant::ZERO, Duration::from_millis(1500));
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

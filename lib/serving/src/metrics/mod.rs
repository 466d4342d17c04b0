//! Metrics: the values of one moment by Mesos' keys, as `/metrics/snapshot`, GET_METRICS and Prometheus' text.
//!
//! ```
//! let mut now = serving::metrics::Snapshot::default();
//! now.gauge("master/slaves_active", 2.0);
//! now.counter("master/tasks_failed", 7);
//! assert_eq!(now.json(), br#"{"master/slaves_active":2.0,"master/tasks_failed":7.0}"#);
//! ```

mod process;
mod prometheus;
mod rate_limiter;
mod timer;

use std::collections::BTreeMap;
use std::time::Duration;

use model::time::parse_duration;
use wire::InvalidInput;
use wire::query::Query;
use wire::v1;

use prometheus::escape;

pub use process::add_process;
pub use prometheus::{Descriptions, PROMETHEUS};
pub use rate_limiter::{RateLimiter, rate};
pub use timer::Timer;

/// Prometheus' type of a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MetricKind {
    /// Only ever grows until the process exits.
    Counter,
    /// Goes up and down.
    Gauge,
}

/// Durations in buckets, since the start.
#[derive(Clone, Copy, Debug)]
pub struct Histogram<'a> {
    /// Inclusive upper bounds, in ascending order.
    pub bounds: &'a [Duration],
    /// A count for each bound and one for longer durations. Each duration is in one bucket.
    pub counts: &'a [u64],
    pub sum: Duration,
}

#[derive(Clone, Debug)]
struct Metric {
    kind: MetricKind,
    value: f64,
    family: Option<Family>,
}

/// Prometheus name and labels of a metric whose key contains ids, so that all of them are one family.
#[derive(Clone, Debug)]
struct Family {
    key: String,
    labels: String,
    /// Empty unless the metric is the sum of a histogram.
    buckets: Vec<Bucket>,
}

/// The number of values up to a bound.
#[derive(Clone, Debug)]
struct Bucket {
    /// In seconds; none for the last bucket.
    bound: Option<f64>,
    count: u64,
}

impl Family {
    fn new(key: &str, labels: &[(&str, &str)]) -> Family {
        let labels: Vec<String> =
            labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect();
        Family { key: key.to_owned(), labels: labels.join(","), buckets: Vec::new() }
    }
}

/// Metrics of one moment, sorted by key.
#[derive(Clone, Debug, Default)]
pub struct Snapshot(BTreeMap<String, Metric>);

impl Snapshot {
    /// Adds a value that goes up and down.
    pub fn gauge(&mut self, key: impl Into<String>, value: f64) {
        self.put(key.into(), Metric { kind: MetricKind::Gauge, value, family: None });
    }

    /// Adds a number of events since the start.
    pub fn counter(&mut self, key: impl Into<String>, count: u64) {
        self.put(key.into(), Metric { kind: MetricKind::Counter, value: float(count), family: None });
    }

    /// Adds a current number of items.
    pub fn gauge_count(&mut self, key: impl Into<String>, count: usize) {
        self.gauge(key, float(u64::try_from(count).unwrap_or(u64::MAX)));
    }

    /// Adds a value whose key contains ids. Prometheus gets it as `family` with `labels`.
    pub fn labelled(
        &mut self,
        key: impl Into<String>,
        (kind, value): (MetricKind, f64),
        family: &str,
        labels: &[(&str, &str)],
    ) {
        self.put(key.into(), Metric { kind, value, family: Some(Family::new(family, labels)) });
    }

    /// Adds a histogram, which Prometheus gets as `family` with `labels`. These must not be empty. The other formats have
    /// only its sum in seconds, as `key`.
    pub fn histogram(
        &mut self,
        key: String,
        histogram: Histogram<'_>,
        family: &str,
        labels: &[(&str, &str)],
    ) {
        let mut family = Family::new(family, labels);
        let mut count = 0;
        for (index, added) in histogram.counts.iter().enumerate() {
            count += added;
            family
                .buckets
                .push(Bucket { bound: histogram.bounds.get(index).map(Duration::as_secs_f64), count });
        }
        self.put(
            key,
            Metric { kind: MetricKind::Counter, value: histogram.sum.as_secs_f64(), family: Some(family) },
        );
    }

    /// Adds the statistics of a timer; nothing before its first measurement. Mesos: the unit ends the key (`…_ms`).
    pub fn timer(&mut self, key: &str, timer: &Timer) {
        let Some((last, statistics)) = timer.summary() else { return };
        self.gauge(key, last);
        for (name, value) in statistics {
            self.gauge(format!("{key}/{name}"), value);
        }
    }

    /// Mesos: a value that can't be computed is left out.
    fn put(&mut self, key: String, metric: Metric) {
        if metric.value.is_finite() {
            self.0.insert(key, metric);
        }
    }

    /// A single value.
    pub fn get(&self, key: &str) -> Option<f64> {
        self.0.get(key).map(|metric| metric.value)
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// `/metrics/snapshot`: one object, sorted by key.
    pub fn json(&self) -> Vec<u8> {
        let values: BTreeMap<_, _> = self.0.iter().map(|(key, metric)| (key, metric.value)).collect();
        serde_json::to_vec(&values).expect("the keys are strings")
    }

    /// The response to GET_METRICS.
    pub fn messages(&self) -> Vec<v1::Metric> {
        let message =
            |(key, metric): (&String, &Metric)| v1::Metric { name: key.clone(), value: Some(metric.value) };
        self.0.iter().map(message).collect()
    }
}

/// Parses `?timeout=10secs`, by which Mesos limits the wait for slow gauges. Gauges are never slow here, so no metric
/// is left out; an invalid duration is refused all the same.
pub fn timeout(query: &Query) -> Result<Option<Duration>, InvalidInput> {
    let timeout = query.get("timeout").map(parse_duration).transpose();
    Ok(timeout.map_err(|why| format!("Failed to parse timeout: {why}.\n"))?)
}

#[allow(clippy::cast_precision_loss)]
fn float(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_is_rendered_in_three_formats() {
        let mut now = Snapshot::default();
        now.gauge("master/uptime_secs", 1.25);
        now.gauge("never/told", f64::NAN);
        now.counter("master/slave_removals", 3);
        now.counter("master/slave_removals/reason_unhealthy", 2);
        for (id, calls) in [("a", 1.0), ("b\"\\\n", 2.0)] {
            let key = format!("master/frameworks/n/{id}/calls");
            now.labelled(
                key,
                (MetricKind::Counter, calls),
                "master/framework/calls",
                &[("framework_id", id)],
            );
        }
        assert_eq!(
            String::from_utf8(now.json()).unwrap(),
            r#"{"master/frameworks/n/a/calls":1.0,"master/frameworks/n/b\"\\\n/calls":2.0,"master/slave_removals":3.0,"master/slave_removals/reason_unhealthy":2.0,"master/uptime_secs":1.25}"#
        );
        assert_eq!(now.messages().len(), 5);
        assert_eq!(now.get("master/uptime_secs"), Some(1.25));
    }

    #[test]
    fn a_bad_timeout_is_refused() {
        assert_eq!(timeout(&Query::parse("timeout=2secs")), Ok(Some(Duration::from_secs(2))));
        assert_eq!(timeout(&Query::parse("")), Ok(None));
        assert!(timeout(&Query::parse("timeout=long")).is_err());
    }
}

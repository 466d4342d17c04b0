//! Statistics of how long an operation takes, from its last measurements.

use std::collections::VecDeque;
use std::time::Duration;

use model::Instant;

/// Maximum number of measurements that are kept. Mesos: a time series of 1000.
const MAX_MEASUREMENTS: usize = 1000;

/// Durations of an operation in milliseconds, over a sliding time window.
#[derive(Clone, Debug)]
pub struct Timer {
    window: Duration,
    measured: VecDeque<(Instant, f64)>,
}

const PERCENTILES: [(&str, f64); 6] =
    [("p50", 0.5), ("p90", 0.9), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999), ("p9999", 0.9999)];

impl Timer {
    /// A timer with a window of this length.
    pub fn new(window: Duration) -> Timer {
        Timer { window, measured: VecDeque::new() }
    }

    /// Adds a measurement.
    pub fn add(&mut self, now: Instant, took: Duration) {
        self.measured.push_back((now, took.as_secs_f64() * 1000.0));
        let is_expired = |first: &(Instant, f64)| now.since(first.0) > self.window;
        while self.measured.len() > MAX_MEASUREMENTS || self.measured.front().is_some_and(is_expired) {
            self.measured.pop_front();
        }
    }

    /// The last measurement, and statistics by name; none before the first measurement.
    pub(super) fn summary(&self) -> Option<(f64, Vec<(&'static str, f64)>)> {
        let last = self.measured.back()?.1;
        let mut sorted: Vec<f64> = self.measured.iter().map(|(_, took)| *took).collect();
        sorted.sort_by(f64::total_cmp);
        let count = u32::try_from(sorted.len()).map_or(f64::INFINITY, f64::from);
        let mut statistics = vec![("count", count), ("min", sorted[0]), ("max", sorted[sorted.len() - 1])];
        statistics.extend(PERCENTILES.map(|(name, part)| (name, percentile(&sorted, part))));
        Some((last, statistics))
    }
}

/// A percentile, interpolated between the two nearest measurements as in Mesos.
#[allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn percentile(sorted: &[f64], fraction: f64) -> f64 {
    let position = fraction * (sorted.len() - 1) as f64;
    let below = position.floor() as usize;
    let (low, high) = (sorted[below], sorted[(below + 1).min(sorted.len() - 1)]);
    low + (position - position.floor()) * (high - low)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Snapshot;

    #[test]
    fn timer_reports_percentiles_over_its_window() {
        let mut timer = Timer::new(Duration::from_secs(3600));
        let mut now = Snapshot::default();
        now.timer("x_ms", &timer);
        assert_eq!(now.json(), b"{}");
        let at = |seconds: i64| Instant::from_micros(seconds * 1_000_000);
        for n in 1..=5u64 {
            timer.add(at(0), Duration::from_millis(n * 10));
        }
        now.timer("x_ms", &timer);
        let keys: Vec<&str> = now.keys().collect();
        assert_eq!(
            keys.join(" "),
            "x_ms x_ms/count x_ms/max x_ms/min x_ms/p50 x_ms/p90 x_ms/p95 x_ms/p99 x_ms/p999 x_ms/p9999"
        );
        assert_eq!((now.get("x_ms"), now.get("x_ms/count")), (Some(50.0), Some(5.0)));
        assert_eq!((now.get("x_ms/min"), now.get("x_ms/p50")), (Some(10.0), Some(30.0)));
        assert!((now.get("x_ms/p90").unwrap() - 46.0).abs() < 1e-9);
        timer.add(at(3601), Duration::from_millis(7));
        let mut later = Snapshot::default();
        later.timer("x_ms", &timer);
        assert_eq!((later.get("x_ms/count"), later.get("x_ms/max")), (Some(1.0), Some(7.0)));
        (0..3000).for_each(|_| timer.add(at(3601), Duration::ZERO));
        assert_eq!(timer.measured.len(), MAX_MEASUREMENTS);
    }
}

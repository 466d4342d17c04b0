//! Timings of the event loop, the registry and the allocator.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use locking::lock;
use serving::metrics::Timer;

/// Windows of the metrics, as in Mesos: an hour for the allocator, a day for the registry.
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Window of the longest iteration. `/metrics/snapshot` has the longest one of this minute and the one before.
const MINUTE: Duration = Duration::from_secs(60);

/// Timings of the event loop, the registry and the allocator. Written by the event loop and the registrar, read by
/// requests for metrics.
#[derive(Debug, Default)]
pub struct ServiceMetrics {
    /// Secrets whose key this master lacked when it last checked them as a standby.
    unreadable_secrets: AtomicUsize,
    timings: Mutex<ServiceTimings>,
}

/// Timings over windows of time.
#[derive(Clone, Debug)]
pub struct ServiceTimings {
    /// Duration of the allocator's rounds.
    pub allocation: Timer,
    /// Time that agents waited for the allocator's rounds.
    pub latency: Timer,
    /// Duration of registry writes.
    pub store: Timer,
    /// Duration of loading the registry.
    pub fetch: Timer,
    /// Size of the registry, if known.
    pub registry_bytes: Option<u64>,
    pub iterations: u64,
    longest_ever: Duration,
    minute: Instant,
    longest: LoopIteration,
    longest_before: LoopIteration,
    since: Instant,
}

/// Duration of one iteration of the event loop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoopIteration {
    /// Wall time.
    pub took: Duration,
    /// CPU time. The rest of the wall time was used by other threads, or spent waiting for memory.
    pub ran: Duration,
    /// Time when it ended; none if there was no iteration.
    pub ended: Option<SystemTime>,
}

impl Default for ServiceTimings {
    fn default() -> ServiceTimings {
        let now = Instant::now();
        ServiceTimings {
            allocation: Timer::new(HOUR),
            latency: Timer::new(HOUR),
            store: Timer::new(DAY),
            fetch: Timer::new(DAY),
            registry_bytes: None,
            iterations: 0,
            longest_ever: Duration::ZERO,
            minute: now,
            longest: LoopIteration::default(),
            longest_before: LoopIteration::default(),
            since: now,
        }
    }
}

impl ServiceTimings {
    /// Starts a new minute if the current one is over. Its longest iteration is kept only if it directly precedes the new one.
    fn roll(&mut self, now: Instant) {
        let minutes = now.saturating_duration_since(self.minute).as_secs() / MINUTE.as_secs();
        if minutes > 0 {
            let is_next_minute = minutes == 1;
            self.longest_before = if is_next_minute { self.longest } else { LoopIteration::default() };
            self.since = if is_next_minute { self.minute } else { now };
            self.longest = LoopIteration::default();
            self.minute = now;
        }
    }

    /// The longest iteration of this minute and the one before.
    pub fn longest_recent(&self) -> LoopIteration {
        self.longest.max(self.longest_before)
    }

    /// Length of the window of [`ServiceTimings::longest_recent`].
    pub fn longest_window(&self) -> Duration {
        self.since.elapsed()
    }
}

impl ServiceMetrics {
    pub fn unreadable_secrets(&self) -> usize {
        self.unreadable_secrets.load(Ordering::Relaxed)
    }

    /// Stores the number of secrets whose key is missing, and returns the previous number.
    pub(super) fn set_unreadable_secrets(&self, count: usize) -> usize {
        self.unreadable_secrets.swap(count, Ordering::Relaxed)
    }

    /// Wall time of the longest iteration so far.
    pub fn longest_iteration(&self) -> Duration {
        lock(&self.timings).longest_ever
    }

    pub fn timings(&self) -> ServiceTimings {
        let mut timings = lock(&self.timings);
        timings.roll(Instant::now());
        timings.clone()
    }

    pub(super) fn iteration(&self, iteration: LoopIteration) {
        let mut timings = lock(&self.timings);
        timings.iterations += 1;
        timings.longest_ever = timings.longest_ever.max(iteration.took);
        timings.roll(Instant::now());
        timings.longest = timings.longest.max(iteration);
    }

    /// Records a round of the allocator.
    pub(super) fn allocated(&self, now: model::Instant, took: Duration, latency: Duration) {
        let mut timings = lock(&self.timings);
        timings.allocation.add(now, took);
        timings.latency.add(now, latency);
    }

    /// Records a registry write, and the registry's size after it.
    pub(super) fn stored(&self, now: model::Instant, took: Duration, size: Option<u64>) {
        let mut timings = lock(&self.timings);
        timings.store.add(now, took);
        timings.registry_bytes = size;
    }

    /// Records the loading of the registry, and its size.
    pub(super) fn fetched(&self, now: model::Instant, took: Duration, size: Option<u64>) {
        let mut timings = lock(&self.timings);
        timings.fetch.add(now, took);
        timings.registry_bytes = size;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_iteration_is_kept_for_one_to_two_minutes() {
        let service_metrics = ServiceMetrics::default();
        let mut timings = service_metrics.timings();
        let began = timings.minute;
        timings.longest.took = Duration::from_millis(70);
        let mut at = |seconds: u64| {
            let now = began + Duration::from_secs(seconds);
            timings.roll(now);
            (timings.longest_recent().took.as_millis(), now.duration_since(timings.since).as_secs())
        };
        assert_eq!(at(59), (70, 59));
        assert_eq!(at(61), (70, 61));
        assert_eq!(at(120), (70, 120));
        assert_eq!(at(122), (0, 61), "the storm of the first minute is outside of it");
        assert_eq!(at(500), (0, 0), "nothing happened in between");
    }
}

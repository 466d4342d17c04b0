//! Timings of the event loop, the registry and the allocator.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use model::Timestamp;
use serving::metrics::Timer;

/// Windows of the metrics, as in Mesos: an hour for the allocator, a day for the registry.
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Window of the longest iteration. `/metrics/snapshot` has the longest one of this minute and the one before.
const MINUTE: Duration = Duration::from_secs(60);

/// Timings of the event loop, the registry and the allocator. Written by the event loop and the registrar, read by
/// requests for metrics.
#[derive(Debug)]
pub struct ServiceMetrics {
    longest: AtomicU64,
    iterations: AtomicU64,
    registry_bytes: AtomicU64,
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

impl Default for ServiceMetrics {
    fn default() -> ServiceMetrics {
        let now = Instant::now();
        let timings = ServiceTimings {
            allocation: Timer::new(HOUR),
            latency: Timer::new(HOUR),
            store: Timer::new(DAY),
            fetch: Timer::new(DAY),
            minute: now,
            longest: LoopIteration::default(),
            longest_before: LoopIteration::default(),
            since: now,
        };
        ServiceMetrics {
            longest: AtomicU64::new(0),
            iterations: AtomicU64::new(0),
            registry_bytes: AtomicU64::new(u64::MAX),
            unreadable_secrets: AtomicUsize::new(0),
            timings: Mutex::new(timings),
        }
    }
}

impl ServiceTimings {
    fn roll(&mut self, now: Instant) {
        let minutes = now.saturating_duration_since(self.minute).as_secs() / MINUTE.as_secs();
        if minutes > 0 {
            let last = minutes == 1;
            self.longest_before = if last { self.longest } else { LoopIteration::default() };
            self.since = if last { self.minute } else { now };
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

    /// Returns the previous number.
    pub(super) fn set_unreadable_secrets(&self, count: usize) -> usize {
        self.unreadable_secrets.swap(count, Ordering::Relaxed)
    }

    /// The data is consistent even after a panic in another thread, because timers are only appended to.
    fn lock(&self) -> MutexGuard<'_, ServiceTimings> {
        self.timings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wall time of the longest iteration so far.
    pub fn longest_iteration(&self) -> Duration {
        Duration::from_micros(self.longest.load(Ordering::Relaxed))
    }

    /// Number of iterations.
    pub fn iterations(&self) -> u64 {
        self.iterations.load(Ordering::Relaxed)
    }

    /// Size of the registry, if known.
    pub fn registry_bytes(&self) -> Option<u64> {
        Some(self.registry_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes < u64::MAX)
    }

    pub fn timings(&self) -> ServiceTimings {
        let mut timings = self.lock();
        timings.roll(Instant::now());
        timings.clone()
    }

    pub(super) fn iteration(&self, iteration: LoopIteration) {
        self.longest
            .fetch_max(u64::try_from(iteration.took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.iterations.fetch_add(1, Ordering::Relaxed);
        let mut timings = self.lock();
        timings.roll(Instant::now());
        timings.longest = timings.longest.max(iteration);
    }

    pub(super) fn allocated(&self, now: Timestamp, took: Duration, latency: Duration) {
        let mut timings = self.lock();
        timings.allocation.add(now, took);
        timings.latency.add(now, latency);
    }

    pub(super) fn stored(&self, now: Timestamp, took: Duration, size: Option<u64>) {
        self.lock().store.add(now, took);
        self.registry_bytes.store(size.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(super) fn fetched(&self, now: Timestamp, took: Duration, size: Option<u64>) {
        self.lock().fetch.add(now, took);
        self.registry_bytes.store(size.unwrap_or(u64::MAX), Ordering::Relaxed);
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

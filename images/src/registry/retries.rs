//! The retry budget of a request, with its backoff and the server's `Retry-After`.

use std::time::Duration;

use backoff::Backoff;
use ring::rand::{SecureRandom as _, SystemRandom};

use super::error::RegistryError;
use crate::limits::Limits;
use crate::source::RetryListener;

/// After receiving this many bytes, a broken download gets all its retries back.
pub(crate) const RETRY_RESET_BYTES: u64 = 1 << 20;
/// Retries that a failure uses up if it has already taken time, or will hardly go away.
pub(crate) const SLOW_FAILURE_COST: u32 = 3;

/// The remaining retries of one request or body.
#[derive(Debug)]
pub(crate) struct Retries {
    left: u32,
    next: Duration,
    backoff: Backoff,
    /// Remaining time for which the server may postpone requests.
    retry_after_budget: Duration,
}

impl Retries {
    pub(crate) fn new(limits: &Limits) -> Self {
        let backoff = Backoff::new(limits.first_pause, limits.max_pause);
        Self {
            left: limits.retries,
            next: backoff.first(),
            backoff,
            retry_after_budget: limits.max_retry_after,
        }
    }

    /// Limits the number of retries.
    pub(super) fn at_most(mut self, tries: u32) -> Self {
        self.left = self.left.min(tries);
        self
    }

    /// The pause before the next attempt. `cost` is the number of retries that the failure uses up. `None` if too few
    /// are left, or the server requests longer pauses than allowed.
    pub(crate) fn pause(&mut self, cost: u32, requested: Option<Duration>) -> Option<Duration> {
        self.left = self.left.checked_sub(cost)?;
        let backoff_pause = jitter(self.next);
        self.next = self.backoff.after(self.next);
        let Some(pause) = requested else { return Some(backoff_pause) };
        self.retry_after_budget = self.retry_after_budget.checked_sub(pause)?;
        // Clients that the server postponed must not all return at the same moment.
        Some(pause + backoff_pause / 4)
    }

    /// Pauses before the next attempt; `false` if the error is final.
    pub(super) async fn wait_for_retry(&mut self, error: &RegistryError, waiting: &RetryListener) -> bool {
        let Some(pause) = error.cost().and_then(|cost| self.pause(cost, None)) else { return false };
        sleep(pause, &error.summary(), waiting).await;
        true
    }
}

/// Reports the pause and sleeps.
pub(super) async fn sleep(pause: Duration, why: &str, waiting: &RetryListener) {
    tracing::debug!(%why, ?pause, "retrying");
    waiting(why, pause);
    tokio::time::sleep(pause).await;
}

/// A random time between half of the pause and all of it.
fn jitter(pause: Duration) -> Duration {
    let mut random = [0; 4];
    // Without randomness the whole pause is used.
    let numerator = SystemRandom::new().fill(&mut random).map_or(u32::MAX, |()| u32::from_le_bytes(random));
    backoff::jitter(pause, f64::from(numerator) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn backoff_doubles_up_to_a_limit_with_jitter() {
        let limits = Limits {
            retries: 8,
            first_pause: Duration::from_millis(100),
            max_pause: seconds(1),
            ..Limits::default()
        };
        let mut retries = Retries::new(&limits);
        let pauses: Vec<Duration> = std::iter::from_fn(|| retries.pause(1, None)).collect();
        assert_eq!(pauses.len(), 8);
        for (n, pause) in pauses.iter().enumerate() {
            let whole = Duration::from_millis((100 << n).min(1000));
            assert!(*pause >= whole / 2 && *pause <= whole, "{n}: {pause:?}");
        }
        let first = || Retries::new(&limits).pause(1, None).unwrap();
        assert!((0..20).map(|_| first()).collect::<std::collections::BTreeSet<_>>().len() > 1);
        assert_eq!(Retries::new(&limits).at_most(0).pause(1, None), None);
        // Expensive failures are retried less often.
        let mut dear = Retries::new(&limits);
        assert_eq!(std::iter::from_fn(|| dear.pause(3, None)).count(), 2);
        assert_eq!(Retries::new(&limits).at_most(1).pause(3, None), None);
    }

    #[test]
    fn backoff_outlasts_a_registry_restart() {
        let mut retries = Retries::new(&Limits::default());
        let all: Duration = std::iter::from_fn(|| retries.pause(1, None)).sum();
        assert!(all >= seconds(14) && all <= seconds(30), "{all:?}");
    }

    #[test]
    fn total_retry_after_delay_is_bounded() {
        let limits = Limits { retries: 9, max_retry_after: seconds(60), ..Limits::default() };
        let pause_after = |pause| Retries::new(&limits).pause(1, Some(seconds(pause)));
        assert!(pause_after(60).unwrap() >= seconds(60), "longer than a pause of our own");
        assert_eq!(pause_after(61), None, "a pause beyond the bound is no pause but an error");
        let mut again = Retries::new(&limits);
        assert_eq!(std::iter::from_fn(|| again.pause(1, Some(seconds(25)))).count(), 2);
        assert_eq!(pause_after(u64::MAX), None);
    }
}

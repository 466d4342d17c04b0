//! Exponential backoff. It has no clock, randomness or state, so the pure state machines can use it too.

#![forbid(unsafe_code)]

use std::time::Duration;

/// Delays that grow by a factor, from a first one up to a maximum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    /// In thousandths.
    factor: u64,
}

impl Backoff {
    /// Delays that double. None exceeds `max`, not even the first.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, factor: 2000 }
    }

    /// Replaces the factor of two.
    #[must_use]
    pub const fn with_factor(self, thousandths: u64) -> Backoff {
        Backoff { factor: thousandths, ..self }
    }

    pub fn first(self) -> Duration {
        self.first.min(self.max)
    }

    /// The delay after `previous`, in whole microseconds. For a `previous` of zero, this is the first delay.
    pub fn after(self, previous: Duration) -> Duration {
        let micros = previous.as_micros().saturating_mul(self.factor.into()) / 1000;
        Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX)).max(self.first).min(self.max)
    }

    /// The delay after this many earlier ones.
    pub fn nth(self, retries: u32) -> Duration {
        let mut delay = self.first();
        for _ in 0..retries {
            let next = self.after(delay);
            // The delay no longer changes, as at the maximum.
            if next == delay {
                break;
            }
            delay = next;
        }
        delay
    }
}

/// Shortens a delay by up to half, so that clients don't all retry at once. `random` is between 0 and 1.
pub fn jitter(delay: Duration, random: f64) -> Duration {
    delay.mul_f64(0.5 + random / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delays_grow_up_to_the_maximum() {
        let millis =
            |backoff: Backoff| [0, 1, 2, 3, u32::MAX].map(|retries| backoff.nth(retries).as_millis());
        let backoff = Backoff::new(SECOND, 5 * SECOND);
        assert_eq!(millis(backoff), [1000, 2000, 4000, 5000, 5000]);
        assert_eq!(millis(backoff.with_factor(1150)), [1000, 1150, 1322, 1520, 5000]);
        assert_eq!(millis(Backoff::new(5 * SECOND, SECOND)), [1000; 5]);
        assert_eq!(millis(Backoff::new(Duration::ZERO, SECOND)), [0; 5]);
        assert_eq!([Duration::ZERO, Duration::MAX].map(|delay| backoff.after(delay)), [SECOND, 5 * SECOND]);
    }
}

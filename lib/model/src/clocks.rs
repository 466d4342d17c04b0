//! The two clocks of the logic.
//!
//! What is stored, shown, signed or scheduled follows the wall clock, and is a [`Timestamp`]. NTP or an operator may set
//! that clock to any time. Timeouts follow the monotonic clock, and are an [`Instant`], which means nothing outside its
//! process. Each step of the logic gets a [`Moment`], which has both. The types can't be compared with each other.

use std::cmp::Ordering;
use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

use crate::Timestamp;

/// Smaller changes of the difference between the clocks come from reading them one after the other.
const MIN_JUMP: Duration = Duration::from_millis(500);

/// A reading of the monotonic clock, in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Instant(i64);

impl Instant {
    /// Long before the start of any process.
    pub const ZERO: Instant = Instant(0);

    /// Creates an instant from microseconds since [`Instant::ZERO`].
    pub const fn from_micros(micros: i64) -> Instant {
        Instant(micros)
    }

    /// Microseconds since [`Instant::ZERO`].
    pub const fn micros(self) -> i64 {
        self.0
    }

    /// Time since `earlier`; zero if `earlier` is in the future.
    pub fn since(self, earlier: impl Into<Instant>) -> Duration {
        Duration::from_micros(u64::try_from(self.0.saturating_sub(earlier.into().0)).unwrap_or(0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, by: Duration) -> Instant {
        Instant(self.0.saturating_add(i64::try_from(by.as_micros()).unwrap_or(i64::MAX)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;
    fn sub(self, by: Duration) -> Instant {
        Instant(self.0.saturating_sub(i64::try_from(by.as_micros()).unwrap_or(i64::MAX)))
    }
}

impl fmt::Debug for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0.div_euclid(1_000_000), self.0.rem_euclid(1_000_000))
    }
}

/// A reading of both clocks. In sums and comparisons it is its [`Instant`], so `now + TIMEOUT` is a monotonic deadline.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Moment {
    /// The time for timeouts.
    pub instant: Instant,
    /// The time to store, show, sign or schedule by.
    pub wall: Timestamp,
}

impl Moment {
    /// Both clocks at zero.
    pub const ZERO: Moment = Moment::from_micros(0);

    /// Both clocks at the same number of microseconds, as in a test.
    pub const fn from_micros(micros: i64) -> Moment {
        Moment { instant: Instant(micros), wall: Timestamp::from_micros(micros) }
    }

    /// The moment that much later, if nobody sets the wall clock.
    #[must_use]
    pub fn after(self, delay: Duration) -> Moment {
        Moment { instant: self.instant + delay, wall: self.wall + delay }
    }

    /// Time since `earlier` on the monotonic clock; zero if `earlier` is in the future.
    pub fn since(self, earlier: impl Into<Instant>) -> Duration {
        self.instant.since(earlier)
    }

    /// Converts a wall-clock time to the monotonic clock, assuming that nobody sets the wall clock.
    pub fn instant_of(self, time: Timestamp) -> Instant {
        Instant(self.instant.0.saturating_add(time.micros().saturating_sub(self.wall.micros())))
    }

    /// Like `instant_of`, for a past event that an earlier process has stored. The result is never in the future, even if the
    /// wall clock was ahead then.
    pub fn past_instant_of(self, time: Timestamp) -> Instant {
        self.instant_of(time).min(self.instant)
    }

    /// What the wall clock shows at `instant`, as it is set now.
    pub fn wall_of(self, instant: Instant) -> Timestamp {
        Timestamp::from_micros(self.wall.micros().saturating_add(instant.0.saturating_sub(self.instant.0)))
    }
}

impl From<Moment> for Instant {
    fn from(moment: Moment) -> Instant {
        moment.instant
    }
}

impl Add<Duration> for Moment {
    type Output = Instant;
    fn add(self, by: Duration) -> Instant {
        self.instant + by
    }
}

impl PartialEq<Instant> for Moment {
    fn eq(&self, other: &Instant) -> bool {
        self.instant == *other
    }
}

impl PartialOrd<Instant> for Moment {
    fn partial_cmp(&self, other: &Instant) -> Option<Ordering> {
        self.instant.partial_cmp(other)
    }
}

impl PartialEq<Moment> for Instant {
    fn eq(&self, other: &Moment) -> bool {
        *self == other.instant
    }
}

impl PartialOrd<Moment> for Instant {
    fn partial_cmp(&self, other: &Moment) -> Option<Ordering> {
        self.partial_cmp(&other.instant)
    }
}

/// The jumps of the wall clock that a process has seen. They don't count towards the age of a stored time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Jumps {
    last_reading: Option<Moment>,
    /// The sum of the jumps forward, and when the last of them was seen.
    skipped: Duration,
    skipped_at: Instant,
}

impl Jumps {
    /// Records a reading, and returns the previous one if the wall clock has jumped in either direction since then. Only
    /// forward jumps are added to `skipped`.
    pub fn observe(&mut self, now: Moment) -> Option<Moment> {
        let previous = self.last_reading.replace(now)?;
        let expected = previous.wall_of(now.instant);
        let jump_forward = now.wall.since(expected);
        if jump_forward >= MIN_JUMP {
            self.skipped = self.skipped.saturating_add(jump_forward);
            self.skipped_at = now.instant;
        } else if expected.since(now.wall) < MIN_JUMP {
            return None;
        }
        Some(previous)
    }

    /// The time that has passed for certain since `stored` was read from the wall clock.
    pub fn age(&self, now: Moment, stored: Timestamp) -> Duration {
        let apparent_age = now.wall.since(stored);
        // A time from after the last jump is exact. An earlier one is at least as old as that jump.
        apparent_age.min(apparent_age.saturating_sub(self.skipped).max(now.since(self.skipped_at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::SeededRng;

    const DAY: Duration = Duration::from_secs(86_400);
    const START: Moment = Moment {
        instant: Instant::from_micros(1 << 52),
        wall: Timestamp::from_micros(1_700_000_000_000_000),
    };

    #[test]
    fn times_convert_between_the_clocks() {
        assert_eq!(START.instant_of(START.wall + DAY), START + DAY);
        assert_eq!(START.wall_of(START.instant - DAY), START.wall - DAY);
        assert_eq!(START.past_instant_of(START.wall + DAY), START.instant);
        assert_eq!(START.past_instant_of(START.wall - DAY), START.instant - DAY);
        assert!(START < START + DAY && START.after(DAY).since(START) == DAY);
    }

    #[test]
    fn a_jump_is_reported_once_and_adds_no_age() {
        let mut jumps = Jumps::default();
        assert_eq!(jumps.observe(START), None);
        let before = START.after(DAY);
        assert_eq!(jumps.observe(before), None);
        let jumped = Moment { wall: before.wall + 90 * DAY, ..before };
        assert_eq!(jumps.observe(jumped), Some(before));
        let now = jumped.after(DAY);
        assert_eq!(jumps.observe(now), None);
        assert_eq!(jumps.age(now, START.wall), 2 * DAY);
        assert_eq!(jumps.age(now, jumped.wall + DAY / 2), DAY / 2);
        assert_eq!(jumps.observe(Moment { wall: START.wall, ..now }), Some(now));
    }

    #[test]
    fn an_age_is_never_more_than_the_time_that_has_passed() {
        for seed in 0..100 {
            let mut random = SeededRng::new(seed);
            let mut jumps = Jumps::default();
            let mut now = START;
            let mut stored = Vec::new();
            for _ in 0..50 {
                let length = Duration::from_secs([1, 90, 86_400, 8_000_000][random.below(4) as usize]);
                match random.below(4) {
                    0 => now.wall = now.wall + length,
                    1 => now.wall = now.wall - length,
                    _ => now = now.after(length),
                }
                jumps.observe(now);
                stored.push(now);
                assert!(
                    stored.iter().all(|then| jumps.age(now, then.wall) <= now.since(*then)),
                    "seed {seed}"
                );
            }
        }
    }
}

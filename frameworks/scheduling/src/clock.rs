//! The clock that a scheduler's logic uses.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use model::Timestamp;
use serving::clock::Clock;

/// Longest sleep with the wall clock, since that may be set at any time.
const MAX_SLEEP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub enum SchedulerClock {
    /// A monotonic clock, for schedulers that only measure durations.
    Steady(Clock),
    /// The host's wall clock, for schedulers that run tasks at certain times.
    Wall,
}

impl SchedulerClock {
    pub fn now(&self) -> Timestamp {
        match self {
            SchedulerClock::Steady(clock) => clock.now(),
            SchedulerClock::Wall => {
                Timestamp::ZERO + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
            }
        }
    }

    /// How long the event loop may sleep if the logic's next timer is at `wakeup`; `None` if it may sleep until the
    /// next input.
    pub fn sleep(&self, wakeup: Option<Timestamp>) -> Option<Duration> {
        let left = wakeup.map(|when| when.since(self.now()));
        match self {
            SchedulerClock::Steady(_) => left,
            SchedulerClock::Wall => Some(left.map_or(MAX_SLEEP, |left| left.min(MAX_SLEEP))),
        }
    }

    /// Whether the clock may jump, so that the logic must be called even if none of its timers is due.
    pub fn may_be_set(&self) -> bool {
        matches!(self, SchedulerClock::Wall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_clock_is_polled_every_second() {
        let (steady, far) = (SchedulerClock::Steady(Clock::start()), Some(Timestamp::FAR));
        assert_eq!(steady.sleep(None), None);
        assert!(steady.sleep(far).is_some_and(|time| time > MAX_SLEEP));
        assert_eq!([None, far].map(|when| SchedulerClock::Wall.sleep(when)), [Some(MAX_SLEEP); 2]);
        assert_eq!(SchedulerClock::Wall.sleep(Some(Timestamp::ZERO)), Some(Duration::ZERO));
    }
}

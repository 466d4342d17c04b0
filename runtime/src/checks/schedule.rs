//! Schedules the attempts of a check: a pure state machine, driven by events and the time.
//!
//! ```text
//!      Started              due: Start
//! Idle --------> Waiting ---------------> Busy
//!   ^               ^                      |
//!   |      Stop     +----------------------+
//!   +----- of all      Finished, too long: Abort
//! ```
use std::time::Duration;

use super::Check;
use crate::lifecycle::Uptime;

/// Minimum pause between two attempts: an interval of 0 must not keep the host busy.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The container's command has started.
    Started,
    Tick,
    /// The attempt has a result.
    Finished,
    /// The container is stopping.
    Stop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Start an attempt.
    Start,
    /// Abort the current attempt, which has exceeded its time limit.
    Abort,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Idle,
    Waiting { until: Uptime },
    Busy { until: Option<Uptime> },
}

/// The state machine and its settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    delay: Duration,
    interval: Duration,
    timeout: Option<Duration>,
    phase: Phase,
}

impl Schedule {
    pub(crate) fn new(check: &Check) -> Self {
        let Check { delay, interval, timeout, .. } = *check;
        Self { delay, interval: interval.max(MIN_INTERVAL), timeout, phase: Phase::Idle }
    }

    /// When the next [`Event::Tick`] is due.
    pub(crate) fn wake_at(&self) -> Option<Uptime> {
        match self.phase {
            Phase::Idle => None,
            Phase::Waiting { until } => Some(until),
            Phase::Busy { until } => until,
        }
    }

    /// Handles one event.
    pub(crate) fn step(&mut self, now: Uptime, event: Event) -> Option<Effect> {
        let waiting = Phase::Waiting { until: now.saturating_add(self.interval) };
        let (phase, effect) = match (self.phase, event) {
            (Phase::Idle, Event::Started) => (Phase::Waiting { until: now.saturating_add(self.delay) }, None),
            (Phase::Waiting { until }, Event::Tick) if now >= until => {
                let until = self.timeout.map(|timeout| now.saturating_add(timeout));
                (Phase::Busy { until }, Some(Effect::Start))
            }
            // Mesos: the interval counts from the end of a check.
            (Phase::Busy { .. }, Event::Finished) => (waiting, None),
            (Phase::Busy { until: Some(until) }, Event::Tick) if now >= until => {
                (waiting, Some(Effect::Abort))
            }
            (_, Event::Stop) => (Phase::Idle, None),
            (phase, _) => (phase, None),
        };
        self.phase = phase;
        effect
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::Probe;

    fn schedule(delay: u64, interval: u64, timeout: Option<u64>) -> Schedule {
        let probe = Probe::Tcp(([127, 0, 0, 1], 80).into());
        let [delay, interval] = [delay, interval].map(Duration::from_millis);
        let timeout = timeout.map(Duration::from_millis);
        Schedule::new(&Check { probe, delay, interval, timeout, other_address: None })
    }

    /// Each entry has a time in milliseconds, an event, the expected effect, and when the next tick is due.
    fn play(mut schedule: Schedule, story: &[(u64, Event, Option<Effect>, Option<u64>)]) {
        for (at, event, effect, due) in story {
            assert_eq!(schedule.step(Duration::from_millis(*at), *event), *effect, "{event:?} at {at}");
            assert_eq!(schedule.wake_at(), due.map(Duration::from_millis), "after {event:?} at {at}");
        }
    }

    #[test]
    fn interval_starts_when_a_check_finishes() {
        play(
            schedule(500, 1000, Some(300)),
            &[
                (0, Event::Tick, None, None),
                (100, Event::Started, None, Some(600)),
                (599, Event::Tick, None, Some(600)),
                (600, Event::Tick, Some(Effect::Start), Some(900)),
                (700, Event::Tick, None, Some(900)),
                (850, Event::Finished, None, Some(1850)),
                (2000, Event::Tick, Some(Effect::Start), Some(2300)),
                (2300, Event::Tick, Some(Effect::Abort), Some(3300)),
                // The result of an aborted attempt comes too late.
                (2301, Event::Finished, None, Some(3300)),
            ],
        );
    }

    #[test]
    fn no_check_starts_after_the_container_has_ended() {
        for busy in [false, true] {
            let mut schedule = schedule(0, 1000, None);
            schedule.step(Duration::ZERO, Event::Started);
            if busy {
                assert_eq!(schedule.step(Duration::ZERO, Event::Tick), Some(Effect::Start));
                assert_eq!(schedule.wake_at(), None, "it may take as long as it likes");
            }
            play(schedule, &[(1, Event::Stop, None, None), (9999, Event::Tick, None, None)]);
        }
    }

    #[test]
    fn zero_interval_is_raised_to_the_minimum() {
        play(
            schedule(0, 0, None),
            &[
                (0, Event::Started, None, Some(0)),
                (0, Event::Tick, Some(Effect::Start), None),
                (5, Event::Finished, None, Some(105)),
            ],
        );
    }
}

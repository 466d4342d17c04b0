//! Decides when the keeper signals a container and cleans up: a pure state machine, driven by events and the time.
//!
//! ```text
//!            Ran                Kill, TooLong           grace over
//! Starting ------> Running ------------------> Ending -------------> Killing --+ (again
//!    |               |                           |                     | ^-----+  each second)
//!    |               |           Gone            |                     |
//!    +---------------+---------------------------+---------------------+--> Ended
//! ```
//!
//! A container with `pre_stop` hooks passes through `PreStop` on its way from `Running` to `Ending`.
use std::time::Duration;

use crate::outcome::KillReason;

/// Time since the start of the keeper's event loop.
pub(crate) type Uptime = Duration;

/// Pause before SIGKILL is repeated (a process may have been forked during a kill, or hang in the kernel).
const KILL_INTERVAL: Duration = Duration::from_secs(1);
/// The time that `pre_stop` hooks get, unless the grace period is longer. Docker Compose waits forever, but here a hook
/// that hangs would block updates and drains that nobody watches.
const MIN_PRE_STOP_TIME: Duration = Duration::from_secs(60);

/// State of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// Started, but its `execve` was not yet confirmed. A kill in this state is delayed until then, as an earlier
    /// SIGTERM would be lost, but at most until the end of its grace period.
    Starting { sigkill_at: Option<Uptime> },
    /// The command runs.
    Running { until: Option<Uptime> },
    /// The `pre_stop` hooks run, at most `until` then. As in Docker Compose, the grace period begins after them.
    PreStop { why: KillReason, grace: Duration, until: Uptime },
    /// SIGTERM was sent; SIGKILL comes at `sigkill_at`.
    Ending { why: KillReason, sigkill_at: Uptime },
    /// SIGKILL was sent, and is repeated.
    Killing { why: KillReason, again: Uptime },
    /// PID 1 has exited.
    Ended { why: Option<KillReason>, forced: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The command's `execve` succeeded.
    Ran,
    /// A caller requested a kill with this grace period.
    Kill {
        grace: Duration,
    },
    /// The `pre_stop` hooks have succeeded, or one has failed.
    PreStopEnded,
    Tick,
    /// PID 1 of the container exited.
    Gone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Kill the `pre_stop` hook that runs, and skip the rest.
    AbortPreStop,
    /// Send SIGTERM to all processes.
    Terminate,
    /// Send SIGKILL to all processes.
    KillAll,
    /// Report to the callers that a kill has begun.
    Announce { why: KillReason, grace: Duration },
    /// Clean up and exit.
    Finish,
}

/// The state machine and its settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifecycle {
    state: State,
    /// Longest run time of the command.
    max_completion: Option<Duration>,
    /// Grace period when the keeper itself stops the container.
    grace: Duration,
    has_pre_stop: bool,
}

impl Lifecycle {
    pub(crate) fn new(max_completion: Option<Duration>, grace: Duration, has_pre_stop: bool) -> Self {
        Self { state: State::Starting { sigkill_at: None }, max_completion, grace, has_pre_stop }
    }

    pub(crate) fn state(&self) -> State {
        self.state
    }

    /// When the next [`Event::Tick`] is due.
    pub(crate) fn wake_at(&self) -> Option<Uptime> {
        match self.state {
            State::Ended { .. } => None,
            State::Starting { sigkill_at } => sigkill_at,
            State::Running { until } => until,
            State::PreStop { until, .. } => Some(until),
            State::Ending { sigkill_at, .. } => Some(sigkill_at),
            State::Killing { again, .. } => Some(again),
        }
    }

    /// Handles one event and appends the effects.
    pub(crate) fn step(&mut self, now: Uptime, event: Event, out: &mut Vec<Effect>) {
        self.state = match (self.state, event) {
            (State::Starting { sigkill_at: Some(sigkill_at) }, Event::Ran) => {
                end(now, KillReason::Requested, sigkill_at.saturating_sub(now), out)
            }
            (State::Starting { sigkill_at: None }, Event::Ran) => {
                State::Running { until: self.max_completion.map(|limit| now.saturating_add(limit)) }
            }
            (State::Starting { sigkill_at }, Event::Kill { grace }) => {
                let deadline = now.saturating_add(grace);
                State::Starting {
                    sigkill_at: Some(sigkill_at.map_or(deadline, |earlier| earlier.min(deadline))),
                }
            }
            (State::Starting { sigkill_at: Some(sigkill_at) }, Event::Tick) if now >= sigkill_at => {
                end(now, KillReason::Requested, Duration::ZERO, out)
            }
            (State::Running { .. }, Event::Kill { grace }) => {
                self.stop(now, KillReason::Requested, grace, out)
            }
            (State::Running { until: Some(until) }, Event::Tick) if now >= until => {
                self.stop(now, KillReason::CompletionTime, self.grace, out)
            }
            (State::PreStop { why, .. }, Event::Kill { grace }) if grace.is_zero() => {
                end(now, why, grace, out)
            }
            (State::PreStop { why, grace: earlier, until }, Event::Kill { grace }) => {
                State::PreStop { why, grace: grace.min(earlier), until }
            }
            (State::PreStop { why, grace, .. }, Event::PreStopEnded) => end(now, why, grace, out),
            (State::PreStop { why, grace, until }, Event::Tick) if now >= until => {
                out.push(Effect::AbortPreStop);
                end(now, why, grace, out)
            }
            (State::Ending { why, .. }, Event::Kill { grace }) if grace.is_zero() => kill(now, why, out),
            // Mesos: a second kill can shorten the grace period, but not extend it.
            (State::Ending { why, sigkill_at }, Event::Kill { grace }) => {
                State::Ending { why, sigkill_at: sigkill_at.min(now.saturating_add(grace)) }
            }
            (State::Ending { why, sigkill_at }, Event::Tick) if now >= sigkill_at => kill(now, why, out),
            (State::Killing { why, again }, Event::Tick) if now >= again => kill(now, why, out),
            (State::Starting { sigkill_at }, Event::Gone) => {
                finish(sigkill_at.map(|_| KillReason::Requested), false, out)
            }
            (State::Running { .. }, Event::Gone) => finish(None, false, out),
            (State::PreStop { why, .. } | State::Ending { why, .. }, Event::Gone) => {
                finish(Some(why), false, out)
            }
            (State::Killing { why, .. }, Event::Gone) => finish(Some(why), true, out),
            (state @ (State::Starting { .. } | State::Running { .. }), Event::Tick) => state,
            (state @ (State::Ending { .. } | State::Killing { .. }), Event::Tick) => state,
            (state @ (State::Running { .. } | State::Ending { .. } | State::Killing { .. }), Event::Ran) => {
                state
            }
            (state @ State::Killing { .. }, Event::Kill { .. }) => state,
            (state @ State::PreStop { .. }, Event::Tick | Event::Ran) => state,
            (state @ State::Ended { .. }, _) | (state, Event::PreStopEnded) => state,
        };
    }

    /// Begins to stop a running container, with its hooks unless there is no grace period.
    fn stop(&self, now: Uptime, why: KillReason, grace: Duration, out: &mut Vec<Effect>) -> State {
        if !self.has_pre_stop || grace.is_zero() {
            return end(now, why, grace, out);
        }
        State::PreStop { why, grace, until: now.saturating_add(grace.max(MIN_PRE_STOP_TIME)) }
    }
}

/// Begins to stop the container: with SIGTERM, or with SIGKILL if there is no grace period.
fn end(now: Uptime, why: KillReason, grace: Duration, out: &mut Vec<Effect>) -> State {
    out.push(Effect::Announce { why, grace });
    if grace.is_zero() {
        return kill(now, why, out);
    }
    out.push(Effect::Terminate);
    State::Ending { why, sigkill_at: now.saturating_add(grace) }
}

fn kill(now: Uptime, why: KillReason, out: &mut Vec<Effect>) -> State {
    out.push(Effect::KillAll);
    State::Killing { why, again: now.saturating_add(KILL_INTERVAL) }
}

fn finish(why: Option<KillReason>, forced: bool, out: &mut Vec<Effect>) -> State {
    out.push(Effect::Finish);
    State::Ended { why, forced }
}

#[cfg(test)]
mod tests;

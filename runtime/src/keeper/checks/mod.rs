//! Runs the container's checks while its command runs. Each attempt is a process that joins the container, and is
//! killed with its descendants as soon as there is a result.
//!
//! Checks run in the keeper so that they continue while the agent is down. The keeper counts failures, kills the
//! container, and keeps the last results for the next agent.
use std::os::fd::{BorrowedFd, OwnedFd};

use super::join::JoinedCommand;
use crate::cgroups::Cgroups;
use crate::checks::health::FailureCount;
use crate::checks::schedule::{Effect, Event, Schedule};
use crate::checks::{Check, CheckResults, Outcome};
use crate::lifecycle::Uptime;
use crate::setup::RunningContainer;
use crate::spec::ContainerSpec;

mod attempt;
mod http;
mod port;
mod tls;

use attempt::Attempt;

/// Most finished attempts whose processes may still be exiting. Only processes that hang in the kernel take long.
const MAX_EXITING: usize = 8;

/// The checks of one container.
pub(crate) struct Checks {
    health: Option<(RepeatedCheck, FailureCount)>,
    other: Option<RepeatedCheck>,
    pub results: CheckResults,
    /// Receives the output of check commands.
    errors: Option<OwnedFd>,
    captures_output: bool,
    /// Finished attempts whose processes may still be exiting.
    exiting: Vec<JoinedCommand>,
}

/// The container in which a check runs.
struct CheckContext<'a> {
    container: &'a RunningContainer,
    cgroups: &'a Cgroups,
    errors: Option<&'a OwnedFd>,
    captures_output: bool,
}

impl Checks {
    /// Takes the checks out of a spec.
    pub(crate) fn new(spec: &mut ContainerSpec, errors: Option<OwnedFd>) -> Self {
        let health = spec.health_check.take().map(|health| {
            let count = FailureCount::new(&health);
            (RepeatedCheck::new(health.check), count)
        });
        let other = spec.check.take().map(RepeatedCheck::new);
        Self {
            health,
            other,
            results: CheckResults::default(),
            captures_output: spec.captures_check_output,
            errors,
            exiting: Vec::new(),
        }
    }

    /// Starts the schedules, when the container's command runs.
    pub(crate) fn begin(&mut self, now: Uptime) {
        if let Some((check, count)) = &mut self.health {
            check.schedule.step(now, Event::Started);
            count.begin(now);
        }
        if let Some(check) = &mut self.other {
            check.schedule.step(now, Event::Started);
        }
    }

    /// Descriptors to poll, in addition to the timers.
    pub(crate) fn sources(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.all().filter_map(|check| check.attempt.as_ref()?.command.source())
    }

    /// Time at which [`Checks::step`] has to be called at the latest.
    pub(crate) fn wake_at(&self, now: Uptime) -> Option<Uptime> {
        let cleanups = self.exiting.iter().map(|command| now.saturating_add(command.cleanup_pause()));
        self.all().filter_map(|check| check.schedule.wake_at()).chain(cleanups).min()
    }

    fn all(&self) -> impl Iterator<Item = &RepeatedCheck> {
        self.health.iter().map(|(check, _)| check).chain(&self.other)
    }

    /// Starts due checks and collects their outcomes; returns the results when they have changed. Without a `container`
    /// (it doesn't run, or is being stopped) running checks are stopped.
    pub(crate) fn step(
        &mut self,
        now: Uptime,
        container: Option<&RunningContainer>,
        cgroups: &Cgroups,
    ) -> Option<&CheckResults> {
        let mut has_changed = false;
        if let Some(container) = container {
            let context = CheckContext {
                container,
                cgroups,
                errors: self.errors.as_ref(),
                captures_output: self.captures_output,
            };

            if let Some((check, count)) = &mut self.health
                && let Some(outcome) = check.step(now, &context, &mut self.exiting)
                && let Some(health) = count.record(now, outcome.failure)
            {
                self.results.health = Some(health);
                has_changed = true;
            }

            if let Some(check) = &mut self.other
                && let Some(outcome) = check.step(now, &context, &mut self.exiting)
                && self.results.finding != outcome.finding
            {
                self.results.finding = outcome.finding;
                has_changed = true;
            }
        } else {
            let checks = self.health.iter_mut().map(|(check, _)| check).chain(&mut self.other);
            checks.for_each(|check| check.stop(now, &mut self.exiting));
        }

        self.exiting.retain_mut(|command| !command.clean_up());
        has_changed.then_some(&self.results)
    }
}

/// One check, with its current attempt.
struct RepeatedCheck {
    check: Check,
    schedule: Schedule,
    attempt: Option<Attempt>,
}

impl RepeatedCheck {
    fn new(check: Check) -> Self {
        let schedule = Schedule::new(&check);
        Self { check, schedule, attempt: None }
    }

    /// Starts an attempt if one is due. Returns the outcome of a finished attempt.
    fn step(
        &mut self,
        now: Uptime,
        context: &CheckContext<'_>,
        exiting: &mut Vec<JoinedCommand>,
    ) -> Option<Outcome> {
        let outcome = if let Some(outcome) = self.attempt.as_mut().and_then(Attempt::poll_outcome) {
            self.schedule.step(now, Event::Finished);
            outcome
        } else {
            match self.schedule.step(now, Event::Tick)? {
                Effect::Start => match self.start(context, exiting.len()) {
                    Ok(attempt) => {
                        self.attempt = Some(attempt);
                        return None;
                    }
                    Err(why) => {
                        self.schedule.step(now, Event::Finished);
                        Outcome::failed(why)
                    }
                },
                Effect::Abort => {
                    Outcome::failed(format!("timed out after {:?}", self.check.timeout.unwrap_or_default()))
                }
            }
        };

        // `Checks::step` kills and removes what is left of the attempt.
        exiting.extend(self.attempt.take().map(|attempt| attempt.command));
        Some(outcome)
    }

    fn start(&self, context: &CheckContext<'_>, exiting_count: usize) -> Result<Attempt, String> {
        if exiting_count >= MAX_EXITING {
            return Err("earlier checks hang and can't be killed".to_owned());
        }
        Attempt::start(&self.check, context).map_err(|failure| failure.message)
    }

    fn stop(&mut self, now: Uptime, exiting: &mut Vec<JoinedCommand>) {
        self.schedule.step(now, Event::Stop);
        exiting.extend(self.attempt.take().map(|attempt| attempt.command));
    }
}

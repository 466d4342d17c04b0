//! Removes one protection of Chronos at a time, to prove that it is needed: without it, some seed breaks an invariant.
//!
//! Protections are removed from outside, by dropping or reordering effects of the logic. Those inside of the logic have
//! tests in its crate.

use ::chronos::logic::{Effect, Event, Job, JobName, RecordChange, RunSet};
use model::TaskState;

use super::Simulation;
use crate::framework::seeds::assert_breaks;
use crate::framework::simulation::Simulation as _;

/// A protection to remove.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mutation {
    /// An ACCEPT doesn't wait until the run's record is on disk.
    EarlyAccept,
    /// The end of a task is acknowledged before it is on disk.
    EarlyAcknowledge,
    /// One record has the launch of a run, and another one its task.
    SplitRecords,
    /// The SDK sends the next call before the previous one is answered.
    ReorderedCalls,
    /// The clock isn't checked before a launch is sent.
    LateLaunches,
    /// Runs on unreachable agents are launched again.
    AssumedGone,
    /// The record doesn't contain which runs were launched.
    ForgottenLaunches,
    /// The record doesn't contain the successes of the parents before the series began.
    ForgottenBaselines,
    /// Tasks without a record aren't killed.
    SparedOrphans,
    /// Runs on unreachable agents are never given up.
    IgnoredLosses,
    /// A run is given up although its agent has returned, unless its task has started.
    IgnoredReturns,
}

impl Simulation {
    /// Splits effects into those that are applied at once and those that are queued.
    pub(super) fn mutate_effects(&mut self, out: Vec<Effect>) -> (Vec<Effect>, Vec<Effect>) {
        let Some(mutation) = self.mutation else { return (Vec::new(), out) };
        let (mut at_once, mut queued) = (Vec::new(), Vec::new());
        for effect in out {
            match (mutation, effect) {
                (Mutation::EarlyAccept, effect @ Effect::Accept { .. })
                | (Mutation::EarlyAcknowledge, effect @ Effect::Acknowledge { .. }) => at_once.push(effect),
                (Mutation::SparedOrphans, Effect::Kill { task, .. }) if !self.has_record(&task) => {}
                (_, Effect::Store(RecordChange::Job(name, Some(job)))) => {
                    queued.extend(stored(mutation, &name, *job));
                }
                (_, effect) => queued.push(effect),
            }
        }
        (at_once, queued)
    }

    fn has_record(&self, task: &model::TaskId) -> bool {
        let mut runs = self.store.jobs.values().flat_map(|job| &job.runs);
        runs.any(|run| run.task.as_ref().is_some_and(|known| known.id() == *task))
    }

    /// Whether a fault with a chance of 1 % happens. It is more likely with `mutation`, which only this fault reveals.
    pub(super) fn rare_fault(&mut self, mutation: Mutation) -> bool {
        let chance = if self.mutation == Some(mutation) { 10 } else { 1 };
        self.is_chaotic && self.percent(chance)
    }

    /// Changes an event as a process without the protection interprets it.
    pub(super) fn mutate_event(&self, mut event: Event) -> Event {
        if let (Some(Mutation::AssumedGone), Event::Status(status)) = (self.mutation, &mut event)
            && status.state == TaskState::Unreachable
        {
            (status.state, status.is_agent_gone) = (TaskState::Gone, false);
        }

        let Event::Status(status) = &event else { return event };
        match (self.mutation, status.state) {
            (Some(Mutation::IgnoredLosses), TaskState::Unreachable | TaskState::Unknown) => Event::Tick,
            (Some(Mutation::IgnoredReturns), TaskState::Staging) => Event::Tick,
            _ => event,
        }
    }
}

/// The writes of a job's record, without the removed protection.
fn stored(mutation: Mutation, name: &JobName, job: Job) -> Vec<Effect> {
    let write = |job: Job| Effect::Store(RecordChange::Job(name.clone(), Some(Box::new(job))));
    match mutation {
        Mutation::SplitRecords => vec![write(Job { runs: Vec::new(), ..job.clone() }), write(job)],
        Mutation::ForgottenLaunches => vec![write(Job { launched: RunSet::default(), ..job })],
        Mutation::ForgottenBaselines => vec![write(Job { baseline: Default::default(), ..job })],
        _ => vec![write(job)],
    }
}

macro_rules! mutations {
    ($($name:ident: $mutation:ident $expected:literal $(or $other:literal)? $(by $seed:literal)?;)*) => {
        $(#[test]
        fn $name() {
            let mutation = Mutation::$mutation;
            let expected = [$expected $(, $other)?];
            assert_breaks(mutation, &expected, &[$($seed)?], |seed| Simulation::new(seed, Some(mutation)));
        })*
    };
}

mutations! {
    accept_waits_for_the_record: EarlyAccept "has no record";
    terminal_updates_are_acknowledged_after_the_write: EarlyAcknowledge "is doubled" or "but is reported as missed";
    cursor_and_run_are_written_together: SplitRecords "has disappeared";
    calls_stay_in_order: ReorderedCalls "is doubled";
    windows_are_checked_after_the_write: LateLaunches "after its window" by 135;
    unreachable_runs_are_not_relaunched: AssumedGone "is doubled" or "but is reported as missed" by 67;
    launched_runs_are_not_repeated: ForgottenLaunches "is doubled" by 109;
    parents_are_counted_on_disk: ForgottenBaselines "without a success";
    orphans_are_killed: SparedOrphans "without a record";
}

fn assert_breaks_with_lasting_faults(mutation: Mutation, expected: &str, known: &[u64]) {
    let begin = |seed| Simulation::new(seed, Some(mutation)).with_lasting_faults();
    assert_breaks(mutation, &[expected], known, begin);
}

#[test]
fn runs_on_lost_hosts_are_given_up() {
    assert_breaks_with_lasting_faults(Mutation::IgnoredLosses, "still waits for End", &[]);
}

#[test]
fn runs_on_returned_hosts_are_kept() {
    assert_breaks_with_lasting_faults(Mutation::IgnoredReturns, "its agent is back", &[6]);
}

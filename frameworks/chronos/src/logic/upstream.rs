//! Holds back the due run of a dependent job while a parent is running or queued.
//!
//! Runs become due by counting successes. After one parent has failed, the others are a success ahead, so the run is due
//! before they have finished the next round. Chronos starts it then. Such a parent may itself still wait for its own
//! parents, so a job with several parents waits for all its ancestors.
//!
//! A parent that is never idle must not starve its children. So a job waits only for as many runs as the parent had
//! pending when it was first found busy. That number isn't stored: a new leader counts again. Nor does it
//! wait for the queued runs of a parent that has missed its last run for lack of an agent.

use std::collections::{BTreeMap, BTreeSet};

use api::JobName;

use super::spec::Trigger;
use super::state::{JobState, Outcome, Reason, RunId, State};
use super::time::Time;

#[derive(Clone, Debug, Default)]
pub(super) struct Upstream {
    /// For each dependent job whose next run is due.
    waits: BTreeMap<JobName, Wait>,
    /// For each parent, as of its last reconciliation.
    progress: BTreeMap<JobName, Progress>,
}

#[derive(Clone, Debug)]
struct Wait {
    series: u64,
    /// The wait is shared by the runs before this one, so that a backlog doesn't grow.
    due_end: u64,
    /// The value of [`Progress::ended`] at which an ancestor is no longer waited for.
    limits: BTreeMap<JobName, u64>,
}

/// The state of a job, as far as the waits of its descendants depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Progress {
    ended: u64,
    /// Runs that are active, queued or waiting for a retry.
    pending: u64,
    config: u64,
    is_disabled: bool,
}

impl Upstream {
    pub(super) fn forget(&mut self, name: &JobName) {
        self.waits.remove(name);
        self.progress.remove(name);
    }
}

impl State {
    /// Whether `next_run` must wait for the job's ancestors. Retries and runs that a user has requested don't.
    pub(super) fn wait_for_upstream(
        &mut self,
        now: Time,
        name: &JobName,
        job: &JobState,
        next_run: Option<RunId>,
    ) -> bool {
        if !matches!(job.spec.trigger, Trigger::Parents(_)) {
            return false;
        }

        let series = job.record.series;
        let number = job.record.next;
        if self.upstream.waits.get(name).is_some_and(|wait| wait.series != series || wait.due_end <= number) {
            self.upstream.waits.remove(name);
        }
        if next_run != Some(RunId::Due { series, number }) {
            return false;
        }

        let due_end = self.due_end(now, job);
        let ancestors = self.awaited_ancestors(now, job);
        let wait = self.upstream.waits.entry(name.clone()).or_insert(Wait {
            series,
            due_end,
            limits: BTreeMap::new(),
        });

        let mut must_wait = false;
        for (ancestor, progress) in ancestors {
            if progress.pending > 0 {
                let limit = wait.limits.entry(ancestor).or_insert(progress.ended + progress.pending);
                must_wait |= progress.ended < *limit;
            }
        }
        must_wait
    }

    /// Marks the job's descendants with a due run dirty, if its progress has changed.
    pub(super) fn wake_descendants(&mut self, now: Time, name: &JobName, job: &JobState) {
        if !self.children.contains_key(name) {
            return;
        }
        let progress = self.progress_of(now, name, job);
        if self.upstream.progress.insert(name.clone(), progress) == Some(progress) {
            return;
        }
        let mut descendants = BTreeSet::new();
        let mut to_visit = vec![name];
        while let Some(parent) = to_visit.pop() {
            for child in self.children.get(parent).into_iter().flatten() {
                if descendants.insert(child) {
                    to_visit.push(child);
                }
            }
        }
        self.dirty
            .extend(descendants.into_iter().filter(|job| self.upstream.waits.contains_key(*job)).cloned());
    }

    fn awaited_ancestors(&self, now: Time, job: &JobState) -> BTreeMap<JobName, Progress> {
        let mut ancestors = BTreeMap::new();
        let mut to_visit: Vec<&JobName> = job.spec.parents().collect();
        let has_several_parents = to_visit.len() > 1;
        while let Some(name) = to_visit.pop() {
            let Some(ancestor) = self.jobs.get(name) else { continue };
            let is_new = ancestors.insert(name.clone(), self.progress_of(now, name, ancestor)).is_none();
            if is_new && has_several_parents && !ancestor.record.disabled {
                to_visit.extend(ancestor.spec.parents());
            }
        }
        ancestors
    }

    fn progress_of(&self, now: Time, name: &JobName, job: &JobState) -> Progress {
        let record = &job.record;
        let due = job
            .runs_between(record.next, self.due_end(now, job).max(record.next))
            .map_or(0, |(_, count)| count);
        let lacks_agent =
            job.outcomes().next().is_some_and(|last| last.outcome == Outcome::Missed(Reason::NoOffer));
        let queued =
            if lacks_agent || self.is_held(name, job) { 0 } else { due + record.requested.len() as u64 };

        Progress {
            ended: record.successes + record.errors,
            pending: queued + record.runs.len() as u64,
            config: record.config,
            is_disabled: record.disabled,
        }
    }
}

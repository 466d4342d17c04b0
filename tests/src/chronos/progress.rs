//! Checks the seeds with lasting faults: what can run starts in time, a run on a lost host doesn't block its job for
//! good, and no healthy run is given up or killed without a cause.
//!
//! Deadlines count from the last restart, since each new leader waits the whole of `lostAfter`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::chronos::logic::{Job, JobName, RecordChange, RunId, Settings, Spec, Task};
use model::TaskId;

use super::Simulation;
use crate::framework::simulation::Simulation as _;

/// Time until Chronos knows that an agent is lost, even if a new master first waits for it.
const DETECTION_TIME: Duration = Duration::from_secs(300);
/// Time in which a run starts. It may wait for its retry, or until its ancestors have missed a run.
const START_TIME: Duration = Duration::from_secs(300);

/// What a job waits for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Wait {
    Start(RunId),
    /// The end of a task that doesn't run, or whose host is lost.
    End {
        task: TaskId,
        lost_after: Duration,
    },
}

impl Wait {
    fn limit(&self) -> Duration {
        match self {
            Wait::Start(_) => START_TIME,
            Wait::End { lost_after, .. } => *lost_after + DETECTION_TIME,
        }
    }
}

#[derive(Default)]
pub(super) struct Progress {
    /// How long each wait has lasted without a cause.
    waits: BTreeMap<(JobName, Wait), Duration>,
    /// Tasks whose run was killed by a user or given up, or whose job was deleted.
    unwanted: BTreeSet<TaskId>,
    /// Number of runs that were given up on lost hosts.
    pub lost_runs: u64,
}

impl Simulation {
    /// Adds an interval to each wait that goes on.
    pub(super) fn check_progress(&mut self, interval: Duration) -> Result<(), String> {
        let earlier = std::mem::take(&mut self.lasting.progress.waits);
        if self.is_chaotic || self.world.now <= self.checks.repaired + interval {
            return Ok(());
        }

        for (name, job) in &self.store.jobs {
            let is_held_back = self.has_active_ancestor(self.spec_of(name, job));
            for wait in self.waits_of(name, job) {
                let is_excused = is_held_back && matches!(wait, Wait::Start(RunId::Due { .. }));
                let key = (name.clone(), wait);
                let mut length = earlier.get(&key).copied().unwrap_or_default();
                if !is_excused {
                    length += interval;
                }

                if length > key.1.limit() {
                    return Err(format!("job {name} still waits for {:?}, after {length:?}", key.1));
                }
                self.lasting.progress.waits.insert(key, length);
            }
        }
        Ok(())
    }

    /// Leaves out the due runs of a schedule, for which `check` reports a needless miss.
    fn waits_of(&self, name: &JobName, job: &Job) -> Vec<Wait> {
        let spec = self.spec_of(name, job);
        let lost_after = spec.lost_after.unwrap_or(Settings::default().lost_after);
        let tasks = job.runs.iter().filter_map(|run| run.task.as_ref()).map(Task::id);
        let mut waits: Vec<Wait> =
            tasks.filter(|task| !self.is_healthy(task)).map(|task| Wait::End { task, lost_after }).collect();
        if job.disabled || self.lasting.is_stranded(spec) {
            return waits;
        }

        waits.extend(job.runs.iter().filter(|run| run.task.is_none()).map(|run| Wait::Start(run.id)));
        if !spec.concurrent && !job.runs.is_empty() {
            return waits;
        }

        waits.extend(job.requested.front().map(|request| Wait::Start(RunId::Requested(request.id))));
        if self.checks.is_due_by_parents(job) {
            waits.push(Wait::Start(RunId::Due { series: job.series, number: job.next }));
        }
        waits
    }

    fn spec_of(&self, name: &JobName, job: &Job) -> &Spec {
        &self.store.specs[&(name.clone(), job.config)]
    }

    fn has_active_ancestor(&self, spec: &Spec) -> bool {
        spec.parents().any(|name| {
            self.store.jobs.get(name).is_some_and(|parent| {
                !parent.runs.is_empty()
                    || !parent.requested.is_empty()
                    || self.has_active_ancestor(self.spec_of(name, parent))
            })
        })
    }

    /// Whether a task runs on a host that isn't lost.
    pub(super) fn is_healthy(&self, task: &TaskId) -> bool {
        self.runs(task) && !self.is_on_lost_host(task)
    }

    fn is_on_lost_host(&self, task: &TaskId) -> bool {
        let container = self.tasks.get(task).and_then(|task| task.container.as_ref());
        container.is_some_and(|(host, _)| self.lasting.is_lost(*host))
    }

    /// Records the tasks that a write gives Chronos a cause to kill.
    pub(super) fn note_unwanted_tasks(&mut self, change: &RecordChange) {
        let RecordChange::Job(name, job) = change else { return };
        let runs: Vec<_> = match job {
            Some(job) => job.runs.iter().filter(|run| run.killed).collect(),
            None => self.store.jobs.get(name).into_iter().flat_map(|job| &job.runs).collect(),
        };

        let tasks = runs.into_iter().filter_map(|run| run.task.as_ref());
        self.lasting.progress.unwanted.extend(tasks.map(Task::id));
    }

    /// Checks a task whose run is reported as lost.
    pub(super) fn check_loss(&mut self, task: TaskId) {
        if self.is_calm() && self.is_healthy(&task) {
            self.fail(format!("{task:?} is given up, although it runs and its agent is back"));
        }

        self.lasting.progress.lost_runs += u64::from(self.is_on_lost_host(&task));
        self.lasting.progress.unwanted.insert(task);
    }

    /// Checks a KILL that the master accepts.
    pub(super) fn check_kill(&mut self, task: &TaskId) {
        if self.lasting.is_enabled && self.runs(task) && !self.lasting.progress.unwanted.contains(task) {
            self.fail(format!("{task:?} is killed without a cause"));
        }
    }
}

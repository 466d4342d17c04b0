//! Events: all inputs of the scheduler logic.

use std::time::Duration;

use api::JobName;

use super::records::StoredState;
use super::spec::Spec;
use super::time::Time;

/// An event of this scheduler, which runs no checks.
pub type Event = scheduling::Event<StoredState, Request, ()>;

/// The grace period of the tasks that a request kills, in place of their own.
pub type StopTimeout = Option<Duration>;

#[derive(Clone, Debug)]
pub enum Request {
    Put(JobName, Box<Definition>),
    /// Delete a job and kill its tasks. The jobs that depend on it take over its parents or schedule.
    Delete(JobName, StopTimeout),
    /// Run a job now, with other arguments if given.
    Run(JobName, Option<Vec<String>>),
    /// Count a success of a job without a run.
    MarkSuccess(JobName),
    /// Kill the tasks of a job. They don't count as errors, and aren't retried.
    KillTasks(JobName, StopTimeout),
}

#[derive(Clone, PartialEq, Debug)]
pub struct Definition {
    pub spec: Spec,
    pub disabled: bool,
    /// Whether a disabled job takes over from another scheduler. Its schedule then counts as that of a new job, so a run
    /// that became due during the handover still starts.
    pub resumes: bool,
    /// Counters that clients may set; missing ones keep their values.
    pub counters: GivenCounters,
}

/// Counters and times that clients may set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GivenCounters {
    pub successes: Option<u64>,
    pub errors: Option<u64>,
    pub errors_since_success: Option<u64>,
    pub last_success: Option<Time>,
    pub last_error: Option<Time>,
}

//! The scheduler's state: the stored records of jobs, and data in memory that a new leader can restore.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::JobName;
use model::{AgentId, CowMap, FrameworkId, Instant, Moment, TaskId};
use scheduling::OfferDemand;
use serde::{Deserialize, Serialize};

use super::offers::Mismatch;
use super::run_set::RunSet;
use super::spec::Spec;
use super::survivors::Survivors;
use super::time::Time;

/// Settings that don't change while the process runs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The role that the scheduler is subscribed with.
    pub role: String,
    /// The default user of tasks.
    pub user: String,
    /// Time between a failure and the retry.
    pub retry_delay: Duration,
    /// A job is disabled after this many failures in a row; 0 means never.
    pub disable_after_failures: u64,
    /// A run is given up if its agent has been unreachable for this long.
    pub lost_after: Duration,
    /// How many outcomes of each job are kept.
    pub history_limit: usize,
    /// In a rehearsal of a restore no run becomes due. Only those start that a user requests there.
    pub is_rehearsal: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            role: "*".to_owned(),
            user: "root".to_owned(),
            retry_delay: Duration::from_secs(60),
            disable_after_failures: 0,
            lost_after: Duration::from_secs(600),
            history_limit: 100,
            is_rehearsal: false,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RunId {
    /// Run `number` of a series. A new series begins when the schedule or the parents change.
    Due { series: u64, number: u64 },
    /// Requested by a user, or left over from an earlier series.
    Requested(u64),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Task {
    pub id: String,
    pub agent: AgentId,
    pub host: String,
    pub launched: Time,
}

impl Task {
    pub fn id(&self) -> TaskId {
        TaskId::new(self.id.as_str())
    }
}

/// A run that was launched and hasn't ended.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    pub id: RunId,
    pub due: Time,
    /// Arguments that override the job's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Vec<String>>,
    /// The task; `None` if it is to be launched again, since it never started or failed.
    pub task: Option<Task>,
    /// The previous task, after a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_task: Option<Task>,
    pub failures: u32,
    /// End of the window; [`Time::NEVER`] once the run has started.
    pub latest_start: Time,
    /// Earliest time of the next launch: delays a retry.
    pub not_before: Time,
    /// Whether the record was written after the window, so that nothing was launched.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub too_late: bool,
    /// Whether a user killed it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub killed: bool,
    /// The agent's message about its last task.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl Run {
    pub(super) fn new(id: RunId, due: Time, arguments: Option<Vec<String>>, latest_start: Time) -> Run {
        Run {
            id,
            due,
            arguments,
            task: None,
            last_task: None,
            failures: 0,
            latest_start,
            not_before: Time::ZERO,
            too_late: false,
            killed: false,
            message: String::new(),
        }
    }

    pub(super) fn has_task(&self, id: &TaskId) -> bool {
        self.task.as_ref().is_some_and(|task| task.id == id.as_str())
    }
}

/// Why a run was missed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reason {
    /// No process was leading.
    #[default]
    NoLeader,
    /// The clock was set forward, or the process was suspended for a while.
    ClockJumped,
    /// There was no session with the master.
    NoMaster,
    /// The records could not be written in time.
    SlowStore,
    /// Another run of the job was still active.
    StillRunning,
    /// No offer matched, or none arrived.
    NoOffer,
    JobChanged,
    JobDisabled,
}

impl Reason {
    /// A human-readable description.
    pub fn text(self) -> &'static str {
        match self {
            Reason::NoLeader => "no scheduler was running",
            Reason::ClockJumped => "the clock was set forward, or the scheduler was paused",
            Reason::NoMaster => "the scheduler had no connection to the master",
            Reason::SlowStore => "the run could not be recorded in time",
            Reason::StillRunning => "another run of the job was still in progress",
            Reason::NoOffer => "no agent had enough resources",
            Reason::JobChanged => "the job's schedule changed",
            Reason::JobDisabled => "the job was disabled",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    Succeeded,
    /// The run and all its retries failed.
    Failed,
    /// A user killed it.
    Killed,
    /// The agent was lost. It isn't known whether the run succeeded.
    Lost,
    Missed(Reason),
}

/// Outcome of one run, or of `count` successive missed runs.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HistoryEntry {
    /// The run, or the first of several.
    pub run: RunId,
    pub count: u64,
    pub due: Time,
    /// When the outcome became known.
    pub at: Time,
    pub outcome: Outcome,
    #[serde(default)]
    pub attempts: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Task>,
    /// The message of the task's terminal status.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// A run that a user requested and that hasn't been launched yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RequestedRun {
    pub id: u64,
    pub at: Time,
    /// Arguments that override the job's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arguments: Option<Vec<String>>,
}

/// Stored record of a job. Cursor, runs and history are one record, so they always change together.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Job {
    /// The number of its definition.
    pub config: u64,
    pub disabled: bool,
    /// The epoch of the last restore after which a user has submitted or run the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed_after: Option<u64>,
    pub series: u64,
    /// The cursor: all runs of the series before this one have been launched or reported as missed.
    pub next: u64,
    /// Launched runs of the series. They aren't repeated when the clock is set back.
    #[serde(skip_serializing_if = "RunSet::is_empty")]
    pub launched: RunSet,
    /// For each parent, its `completions` when the series began.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub baseline: BTreeMap<JobName, u64>,
    /// Runs that count for dependent jobs. Never reset.
    pub completions: u64,
    /// Requested runs that haven't been launched.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    pub requested: VecDeque<RequestedRun>,
    /// Runs that were launched and haven't ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<Run>,
    pub last_end: Time,
    pub history: VecDeque<HistoryEntry>,
    /// The total number of outcomes.
    pub history_length: u64,
    /// Successful runs. Clients may set it.
    pub successes: u64,
    /// Failed runs. Clients may set it.
    pub errors: u64,
    /// Failed runs since the last success. Clients may set it.
    pub errors_since_success: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_success: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<Time>,
}

impl Job {
    pub(super) fn count_success(&mut self, now: Time) {
        self.successes += 1;
        self.errors_since_success = 0;
        self.last_success = Some(now);
        self.completions += 1;
    }
}

/// A job in memory.
#[derive(Clone, Debug)]
pub struct JobState {
    pub record: Job,
    pub spec: Arc<Spec>,
    /// Older outcomes, which have records of their own, by the number of the first one in each.
    pub older: Arc<BTreeMap<u64, Vec<HistoryEntry>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Waiting {
    pub since: Time,
    /// Why the closest offer didn't fit; `None` if there was none yet.
    pub mismatch: Option<Mismatch>,
}

/// A job's place in the queue for offers. Keys sort by their fields, in this order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct QueueKey {
    pub(super) priority: Priority,
    pub(super) waiting_since: Time,
    pub(super) job: JobName,
}

/// Sorts the high priority first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Priority {
    High,
    Normal,
}

/// Jobs sorted by time, at most one time for each.
#[derive(Clone, Debug, Default)]
pub(super) struct JobTimes {
    times: BTreeMap<JobName, Time>,
    order: BTreeSet<(Time, JobName)>,
}

impl JobTimes {
    pub(super) fn first(&self) -> Option<&(Time, JobName)> {
        self.order.first()
    }

    /// Replaces the job's time; `None` removes the job.
    pub(super) fn set(&mut self, job: &JobName, time: Option<Time>) {
        if let Some(previous) = self.times.remove(job) {
            self.order.remove(&(previous, job.clone()));
        }
        if let Some(time) = time {
            self.times.insert(job.clone(), time);
            self.order.insert((time, job.clone()));
        }
    }
}

/// The scheduler's state. Records are in `jobs`; most other fields can be restored.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub(super) settings: Arc<Settings>,
    pub(super) framework: Option<FrameworkId>,
    pub(super) epoch: u64,
    /// Roles of jobs other than the scheduler's.
    pub(super) roles: BTreeSet<String>,
    pub(super) jobs: CowMap<JobName, JobState>,
    /// The job of each task.
    pub(super) tasks: BTreeMap<TaskId, JobName>,
    pub(super) children: BTreeMap<JobName, BTreeSet<JobName>>,
    pub(super) upstream: super::upstream::Upstream,
    /// When each job is next reconciled.
    pub(super) timers: JobTimes,
    /// Jobs with a run to be launched.
    pub(super) waiting: CowMap<JobName, Waiting>,
    /// The same jobs in the order in which they get offers: those with a high priority first.
    pub(super) queue: BTreeSet<QueueKey>,
    pub(super) dirty: BTreeSet<JobName>,
    /// Tasks that were reported as running in this session.
    pub(super) confirmed: BTreeSet<TaskId>,
    pub(super) unreachable: BTreeMap<TaskId, Instant>,
    /// Since when there has been no session with the master; `None` while there is one.
    pub(super) disconnected: Option<Instant>,
    pub(super) next_sweep: Instant,
    pub(super) next_full_reconciliation: Instant,
    /// The time of the current step.
    pub(super) clocks: Moment,
    /// The time before which no process was watching the schedules, and the reason.
    pub(super) unwatched: (Time, Reason),
    pub(super) last_number: u64,
    /// The last restore from a backup.
    pub(super) restore_point: Option<scheduling::RestorePoint>,
    pub(super) survivors: Survivors,
    /// Set by the first subscription.
    pub(super) survivors_expected_until: Option<Instant>,
    pub(super) offer_demand: OfferDemand,
    pub(super) volumes: scheduling::KnownVolumes,
    /// When offers are requested next.
    pub(super) revive_at: Option<Instant>,
    /// The cluster is shutting down: no more launches.
    pub(super) cluster_ends: bool,
}

/// A read-only snapshot of the state.
#[derive(Clone, Debug)]
pub struct View {
    pub settings: Arc<Settings>,
    pub framework: Option<FrameworkId>,
    pub jobs: CowMap<JobName, JobState>,
    pub waiting: CowMap<JobName, Waiting>,
    pub(super) survivors: Survivors,
    pub(super) restore_point: Option<scheduling::RestorePoint>,
    pub volumes: model::volumes::VolumeMap,
}

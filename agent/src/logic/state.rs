//! The data types of an agent's state: frameworks, their executors, and the tasks of these. Their behaviour is in the
//! other files of this module.
//!
//! A command executor shares one container with its only task. A custom executor runs all its tasks in one container. A
//! default executor has a container without a command, and each of its tasks has another that shares that network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::problems::Unreadiness;
use model::random::SeededRng;
use model::{
    AgentId, ContainerId, ExecutorId, FrameworkId, Instant, Milli, Moment, Resources, TaskId, TaskState,
    Timestamp,
};
use security::access::Acls;
use wire::{link, v1};

use super::containers::Container;
use super::counts::Counts;
use super::effect::{Effect, RunId};
use super::event::{ConnectionId, LinkId, Ticket};
use super::executor_updates::ReceivedUpdates;
use super::garbage::GarbageQueues;
use super::held_tasks::HeldTasks;
use super::history::RecentlyCompleted;
use super::kept_roots::KeptRoots;
use super::leftovers::Leftovers;
use super::operations::{Applied, Operations};
use super::reconfiguration::Reconfiguration;
use super::status::StatusDraft;
use super::updates::UpdateStream;

/// Settings that never change while the process runs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The agent's info, `id` unset.
    pub info: v1::AgentInfo,
    /// All resources as in `info`, without dynamic reservations and persistent volumes.
    pub total: Resources,
    /// `ip:port` of its HTTP API.
    pub address: String,
    /// IP address of tasks in the host's network.
    pub host_ip: String,
    /// Version of Mesos' API, as SemVer.
    pub version: String,
    /// Version of tepui for display.
    pub release: String,
    pub capabilities: Vec<String>,
    /// Random id of this process.
    pub incarnation: String,
    /// Allowed changes after a restart.
    pub reconfiguration: Reconfiguration,
    /// Whether a key identifies the host, so that its name and port may change.
    pub has_host_id: bool,
    /// First back-off of a registration; it doubles. Mesos: 1 s.
    pub registration_backoff: Duration,
    /// Maximum time that a custom executor may take from its launch to its SUBSCRIBE. Mesos: 1 min.
    pub executor_registration_timeout: Duration,
    /// Maximum time that a custom executor may take to subscribe again after a restart of the agent. Mesos: 2 s.
    pub executor_reregistration_timeout: Duration,
    /// Grace period of executors and tasks when they, their framework or the agent are shut down. Mesos: 5 s.
    pub shutdown_grace: Duration,
    /// Minimum grace period of DOCKER tasks without a kill policy. Mesos: 0 s.
    pub docker_stop_timeout: Duration,
    /// How long an agent that shuts down waits for acknowledgements of its tasks' last updates.
    pub last_acknowledgements: Duration,
    /// Maximum time that the sandbox of a finished task is kept. Mesos: 1 week.
    pub gc_delay: Duration,
    /// Share of the disk that garbage collection keeps free. Mesos: 0.1.
    pub gc_disk_headroom: f64,
    /// Finished frameworks kept in memory. Mesos: 50.
    pub max_completed_frameworks: usize,
    /// Finished executors, also those of command tasks, kept in memory per framework. Mesos: 150.
    pub max_completed_executors: usize,
}

impl Settings {
    /// Whether the agent keeps its id if it has fewer resources after a reboot. A kernel update is enough to cause that.
    pub(super) fn may_shrink(&self) -> bool {
        self.has_host_id && self.reconfiguration == Reconfiguration::Additive
    }
}

/// Id of one launch of a task. Also the id of the task's container, if it has its own.
pub type LaunchId = ContainerId;

/// Identifies one launch of a task among those of its framework: a task id can be used again after the task's
/// termination.
pub type LaunchKey = (TaskId, LaunchId);

/// Identifies one launch of a task on one agent.
pub type TaskKey = (FrameworkId, LaunchKey);

/// Identifies one run of an executor among those of its framework.
pub type RunKey = (ExecutorId, ContainerId);

/// Stage of a task's life.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stage {
    /// The task's checkpoint is being written.
    Saving,
    /// The task waits for its executor.
    Queued,
    /// The image is being pulled, and the container created.
    Launching,
    /// The command is running, or a custom executor has received the task.
    Running,
    /// None of its processes runs anymore.
    Ended,
}

impl Stage {
    /// Whether the task was given to its executor and has not terminated.
    pub(super) fn is_delivered(self) -> bool {
        matches!(self, Stage::Launching | Stage::Running)
    }
}

/// A kill that was requested.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Kill {
    /// Grace period of the latest request that sets one.
    pub grace: Option<Duration>,
    /// The scheduler or operator that requested it first.
    pub by: String,
}

/// One launch of a task.
#[derive(Clone, Debug)]
pub struct Task {
    /// The run of its executor, with the task's own id.
    pub run: Arc<RunId>,
    pub launch: LaunchId,
    /// The launches of its group, its own included; none without a group.
    pub group: Arc<[LaunchKey]>,
    /// The container that runs the task's command; none under a custom executor. A command task shares it with its
    /// executor.
    pub container: Option<ContainerId>,
    /// The task as the master sent it.
    pub info: Arc<v1::TaskInfo>,
    pub user: Option<String>,
    /// Epoch of the master that sent it, 0 after a restart of the agent.
    pub epoch: u64,
    pub resources: Resources,
    pub stage: Stage,
    /// The latest reported state; STAGING before the first report.
    pub state: TaskState,
    pub kill: Option<Kill>,
    /// The status history, without `data`. Of consecutive updates with the same state, only the last is kept.
    pub statuses: Vec<Arc<v1::TaskStatus>>,
}

#[derive(Clone, Debug)]
pub enum ExecutorKind {
    /// The agent, for one task: its command is the container's own.
    Command(Arc<v1::TaskInfo>),
    /// A program of the framework.
    Custom(Arc<v1::ExecutorInfo>),
    /// The agent, for groups of tasks that have their own containers within the executor's.
    Default(Arc<v1::ExecutorInfo>),
}

/// Stage of an executor's life.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExecutorStage {
    /// The first tasks are being checkpointed; nothing was started.
    Saving,
    /// The container is being created, or the executor has not subscribed to this agent process.
    Starting,
    Running,
    /// The executor was asked to stop.
    Ending,
    /// The executor has exited. It is kept until the terminal updates of its tasks are acknowledged.
    Ended,
}

/// One run of an executor.
#[derive(Clone, Debug)]
pub struct Executor {
    /// `task` is the executor's id.
    pub run: Arc<RunId>,
    pub kind: ExecutorKind,
    pub stage: ExecutorStage,
    /// Whether its container was started.
    pub ran: bool,
    /// Includes terminated tasks whose last update is not acknowledged yet.
    pub tasks: BTreeSet<LaunchKey>,
    /// Tasks whose terminal update is acknowledged, oldest first.
    pub completed: VecDeque<Arc<Task>>,
    /// The executor is killed at this time, unless it has subscribed or exited before.
    pub(super) deadline: Option<Instant>,
    /// The event stream, while it is open.
    pub(super) connection: Option<ConnectionId>,
    /// Whether the executor has subscribed to this agent process.
    pub(super) subscribed: bool,
    /// Whether an earlier process of the agent has started it.
    pub(super) recovered: bool,
    /// Pending deliveries, in order. The front waits for the disk, for the container or for SUBSCRIBE.
    pub(super) queue: VecDeque<Delivery>,
    /// The current size of its container.
    pub(super) size: Option<ContainerSize>,
    /// The persistent volumes in the container of a custom executor.
    pub(super) mounted: Resources,
    /// The number of GPUs in that container.
    pub(super) gpus: Milli,
    /// Updates that a custom executor has sent.
    pub(super) received: ReceivedUpdates,
    /// The last update of the tasks that are left when its container exits, if the agent has stopped it.
    pub(super) end_reason: Option<StatusDraft>,
    /// The wait(2) status for the master; none if the executor was never started.
    pub(super) exit_status: Option<i32>,
    /// Whether the exit has been reported to the master, or is queued for that.
    pub(super) reported: bool,
}

/// Resources of a container, and limits above them.
pub(super) type ContainerSize = (Resources, BTreeMap<String, v1::value::Scalar>);

/// Something for an executor.
#[derive(Clone, Debug)]
pub(super) enum Delivery {
    /// One task, or a whole group.
    Tasks(Vec<LaunchKey>),
    /// Data from its scheduler.
    Message(Bytes),
}

/// A framework that has or had executors here.
#[derive(Clone, Debug)]
pub struct Framework {
    pub id: FrameworkId,
    /// The latest info, `id` set.
    pub info: Arc<v1::FrameworkInfo>,
    /// The framework is being shut down: its executors and tasks are killed, and their updates are not sent.
    pub terminating: bool,
    /// Runs of executors that are not over.
    pub executors: BTreeMap<RunKey, Arc<Executor>>,
    /// Tasks whose terminal update is not acknowledged yet.
    pub tasks: BTreeMap<LaunchKey, Arc<Task>>,
    /// Runs that are over, oldest first.
    pub completed: VecDeque<Arc<Executor>>,
}

impl Framework {
    pub(super) fn new(id: FrameworkId, info: Arc<v1::FrameworkInfo>) -> Framework {
        Framework {
            id,
            info,
            terminating: false,
            executors: BTreeMap::new(),
            tasks: BTreeMap::new(),
            completed: VecDeque::new(),
        }
    }

    /// Whether its tasks survive a restart of the agent.
    pub fn checkpoints(&self) -> bool {
        self.info.checkpoint()
    }

    /// Completed tasks of completed executors, then of running ones; each oldest first.
    pub fn completed_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.completed.iter().chain(self.executors.values()).flat_map(|executor| &executor.completed)
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum RegistrationState {
    Disconnected,
    /// Connected, but not registered yet.
    Connected {
        link: LinkId,
        /// Registration messages sent so far.
        tries: u32,
        /// When the next one is due.
        next: Instant,
    },
    Registered {
        link: LinkId,
        /// The agent reconnects when no ping has come for this long.
        ping_timeout: Duration,
        pinged: Instant,
    },
}

/// The step that continues after a checkpoint write.
#[derive(Clone, Debug)]
pub(super) enum AfterCheckpoint {
    /// The agent's own id was written.
    Agent,
    /// Give the task to its executor.
    Task(TaskKey),
    /// Send the update.
    Update(TaskKey, Bytes),
    /// Send the next update.
    Acknowledged(TaskKey, Bytes),
    /// Acknowledge an update to a custom executor that is not sent to the master.
    LateUpdate(Arc<RunId>, Bytes),
    /// The completion of a run was written; retried until it succeeds.
    Done(Arc<RunId>),
    /// The resources were written: with the result of an operation, or without acknowledged operations.
    Resources(Option<Box<Applied>>),
    /// Only warn if it fails.
    Nothing,
}

/// An agent's shutdown in progress.
#[derive(Clone, Debug)]
pub(super) struct ShutdownState {
    /// Whether the next start registers with the same id.
    pub(super) keeps_id: bool,
    pub(super) is_gone: bool,
    /// Whether to unregister from the master.
    pub(super) unregister: bool,
    /// Reason for the log.
    pub(super) why: String,
    /// The agent exits at this time even if tasks still run.
    pub(super) deadline: Instant,
    /// Set once all tasks have terminated: wait for acknowledgements until this time.
    pub(super) ended: Option<Instant>,
}

/// The whole state of an agent.
#[derive(Clone, Debug)]
pub struct State {
    /// Time of the current step.
    pub(super) now: Moment,
    /// Effects of the current step, in order.
    pub(super) effects: Vec<Effect>,
    pub(super) settings: Arc<Settings>,
    pub(super) acls: Option<Arc<Acls>>,
    pub(super) random: SeededRng,
    pub(super) agent: Option<AgentId>,
    pub(super) epoch: u64,
    pub(super) registration: RegistrationState,
    pub(super) recovered: bool,
    pub(super) frameworks: BTreeMap<FrameworkId, Framework>,
    pub(super) completed_frameworks: VecDeque<Framework>,
    pub(super) recently_completed: RecentlyCompleted,
    pub(super) containers: BTreeMap<ContainerId, Arc<Container>>,
    /// Containers whose records were removed in the current step.
    pub(super) forgotten: BTreeMap<ContainerId, Arc<Container>>,
    /// Exited API containers, oldest first. Some may have been forgotten, or launched again.
    pub(super) ended_clients: VecDeque<ContainerId>,
    /// Deadlines of executors. An executor may have another one, or none, since.
    pub(super) deadlines: BTreeSet<(Instant, Arc<RunId>)>,
    /// Running containers of an earlier process without a checkpoint.
    pub(super) leftovers: Option<Leftovers>,
    /// Executor exits on the current link while the agent isn't registered yet. A master handles only the first
    /// registration message on a link, which may name these executors.
    pub(super) unsent_ends: Vec<link::ExecutorEnded>,
    pub(super) operations: Operations,
    pub(super) held: HeldTasks,
    /// The tasks whose kill waits for these guests in their network.
    pub(super) stopping_owners: BTreeMap<TaskKey, Vec<TaskKey>>,
    pub(super) streams: BTreeMap<TaskKey, UpdateStream>,
    pub(super) tickets: BTreeMap<Ticket, AfterCheckpoint>,
    pub(super) next_ticket: u64,
    pub(super) garbage: GarbageQueues,
    pub(super) roots: KeptRoots,
    /// Runs whose completion could not be written to disk.
    pub(super) unsaved_completions: VecDeque<Arc<RunId>>,
    /// When to retry the first of them.
    pub(super) completion_retry_due: Option<Instant>,
    pub(super) disk_used: f64,
    /// The problem that keeps the agent from running new tasks, as a sentence for operators.
    pub(super) problem: Option<Unreadiness>,
    /// The problem as last reported to the master.
    pub(super) reported_problem: Option<Unreadiness>,
    /// The latest request for overlay networks, once the service has made one.
    pub(super) network_needs: Option<link::NetworkNeeds>,
    pub(super) counts: Counts,
    /// Settings and start of a drain, while the master kills the tasks for it.
    pub(super) drain: Option<(v1::DrainConfig, Timestamp)>,
    pub(super) shutdown: Option<ShutdownState>,
    pub(super) has_exited: bool,
}

//! All events that can happen to an agent: a closed list. Nothing else changes [`State`](super::State).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use model::problems::Unreadiness;
use model::{AgentId, ContainerId, ExecutorId, FrameworkId};
use runtime::CheckResults;

pub use runtime::Exit as ExitStatus;
use security::Caller;
use wire::{link, v1};

use super::clients::ClientLaunch;
use super::effect::RunId;
use super::state::{LaunchId, LaunchKey};

/// Identifies one link to a master; the service never uses a number again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub u64);

/// Identifies one event stream of an executor; the service never uses a number again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// Identifies a write requested by [`Checkpoint`](super::Effect::Checkpoint).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// Input of the agent's logic.
#[derive(Clone, Debug)]
pub enum Event {
    /// Checkpoints and containers of the earlier process. Always the first event, and only once.
    Recovered(Box<Recovered>),
    /// A link to the leading master is up; the agent sends the first message.
    LinkUp {
        link: LinkId,
    },
    MasterMessage {
        link: LinkId,
        epoch: u64,
        body: Box<link::from_master::Body>,
    },
    /// A link closed, or could not be established.
    LinkLost {
        link: LinkId,
    },
    /// A checkpoint is on disk, or could not be written (nothing of it is left then).
    Checkpointed {
        ticket: Ticket,
        /// On failure, the reason.
        outcome: Result<(), String>,
    },
    /// The agent needs something else in overlay networks than before. Reported again only after the answer,
    /// [`AssignNetworks`](super::Effect::AssignNetworks).
    NetworksNeeded(Box<link::NetworkNeeds>),
    /// A container has its own networks. Reported before it is prepared, and when it was found running after a restart
    /// of the agent.
    ContainerConnected {
        container: ContainerId,
        /// Each of its interfaces: the network's name if the task gave one, IP addresses and port mappings.
        networks: Vec<v1::NetworkInfo>,
    },
    /// The image and the sandbox of a container are ready; its command starts next.
    ContainerPrepared {
        container: ContainerId,
    },
    /// The command of a container runs, or was found running after a restart of the agent.
    ContainerStarted {
        container: ContainerId,
        /// Process id on the host.
        pid: u32,
    },
    /// The checks of a container have new results, or had some before a restart of the agent.
    ContainerChecked {
        container: ContainerId,
        results: CheckResults,
    },
    /// A container could not be started; nothing of it is left.
    ContainerFailed {
        container: ContainerId,
        failure: LaunchFailure,
    },
    /// A container's command exited.
    ContainerExited {
        container: ContainerId,
        exit: ContainerExit,
    },
    /// A container is gone, and its exit status is unknown.
    ContainerLost {
        container: ContainerId,
        /// An explanation for users.
        why: String,
    },
    /// An exec session has started. Its exit is reported like a container's.
    SessionStarted {
        /// Includes the parent's id.
        container: ContainerId,
        /// Process id on the host.
        pid: u32,
    },
    /// An API call launches a container. Mesos: LAUNCH_CONTAINER.
    LaunchContainer(Box<ClientLaunch>),
    /// An operator removes an exited API container. Mesos: REMOVE_CONTAINER.
    RemoveContainer {
        container: ContainerId,
    },
    /// A client has received the exit status of a container.
    ExitReported {
        container: ContainerId,
    },
    /// Share of the work directory's disk that is used, from 0 to 1.
    DiskUsage {
        used: f64,
    },
    /// The disk is short of bytes or inodes, so these sandboxes of finished tasks go now.
    SpaceNeeded {
        sandboxes: Vec<Arc<RunId>>,
    },
    /// A problem that keeps the agent from running new tasks has appeared or gone.
    ProblemChanged {
        /// A sentence for operators.
        problem: Option<Unreadiness>,
    },
    /// A container exceeds its disk quota, and quotas are enforced.
    DiskQuotaExceeded {
        container: ContainerId,
        /// Usage and quota, for users.
        why: String,
    },
    /// The disk guard stops an executor's container, whose tasks get their grace periods.
    DiskFilled {
        container: ContainerId,
        /// Cause and remedy, for users.
        why: String,
    },
    /// A sandbox was deleted, or the deletion failed.
    Collected {
        removed: bool,
    },
    /// An operator kills a container's task, or an executor. Mesos: KILL_CONTAINER.
    KillContainer {
        container: ContainerId,
        /// Time between SIGTERM and SIGKILL; without it the task's kill policy applies.
        grace: Option<std::time::Duration>,
        caller: Caller,
    },
    /// A custom executor has opened its event stream. Its call was checked, see
    /// [`check_executor_call`](super::State::check_executor_call); the same holds for the next ones.
    ExecutorSubscribed {
        connection: ConnectionId,
        framework: FrameworkId,
        executor: ExecutorId,
        /// Tasks without an acknowledged update, and updates without ACKNOWLEDGED.
        unacknowledged: Box<v1::executor::call::Subscribe>,
    },
    /// The event stream of an executor broke.
    ExecutorDisconnected {
        connection: ConnectionId,
    },
    /// A status update from a custom executor.
    ExecutorUpdate {
        framework: FrameworkId,
        executor: ExecutorId,
        status: Box<v1::TaskStatus>,
    },
    /// A message from a custom executor to its scheduler.
    ExecutorMessage {
        framework: FrameworkId,
        executor: ExecutorId,
        data: Bytes,
    },
    /// The operator wants the agent to kill its tasks and unregister. Mesos: SIGUSR1.
    ShutdownRequested,
    /// A timer may be due. See [`State::next_wakeup`](super::State::next_wakeup).
    Tick,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LaunchFailure {
    pub kind: LaunchFailureKind,
    /// Error message for users, with the cause and a remedy.
    pub message: String,
}

/// Kind of a launch failure, which decides the task's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LaunchFailureKind {
    /// The task's description is invalid on any agent: TASK_ERROR.
    Invalid,
    /// The launch failed on this agent: TASK_FAILED.
    Failed,
    /// Like `Failed`, because the program is missing or not executable.
    Program,
    /// Like `Failed`, because the user or a group is unknown or not allowed.
    User,
    /// Like `Failed`, because an image can't be pulled.
    Pull,
    /// Like `Pull`, because the registry requires other credentials.
    Unauthorized,
    /// Like `Failed`, because the workload uses too much disk space. That is no reason to move it.
    DiskLimit,
    /// The task was killed during its launch: TASK_KILLED.
    Killed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ContainerExit {
    pub status: ExitStatus,
    /// The resource that ran out, if any.
    pub shortage: Option<Shortage>,
    /// The reason, if the agent killed it.
    pub killed: Option<KillCause>,
}

impl ContainerExit {
    /// The exit status in the encoding of wait(2), which is what Mesos sends.
    pub fn wait_status(self) -> i32 {
        match self.status {
            ExitStatus::Code(code) => (code & 0xff) << 8,
            ExitStatus::Signal(signal) => signal,
        }
    }
}

/// A resource that a container ran out of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shortage {
    /// Memory: it reached its own limit, in bytes if known.
    Memory(Option<u64>),
    /// Memory of the host, while it was within its own limit.
    HostMemory,
    /// Processes and threads: it reached its limit, which is this.
    Threads(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KillCause {
    /// A scheduler or operator requested it.
    Requested,
    /// The task ran longer than its `max_completion_time`.
    CompletionTime,
    /// The task exceeded its disk quota.
    DiskQuota,
    /// The health check failed too often.
    Unhealthy,
}

/// State that an earlier agent process left on disk, and its containers.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The agent's info at its last registration, `id` set.
    pub agent: Option<v1::AgentInfo>,
    /// The id of an agent whose info is lost.
    pub id_without_info: Option<AgentId>,
    /// The host was rebooted since, so none of the earlier processes runs.
    pub rebooted: bool,
    /// Frameworks with checkpointing.
    pub frameworks: BTreeMap<FrameworkId, RecoveredFramework>,
    /// All containers that were found, also of tasks without checkpoints.
    pub containers: BTreeMap<ContainerId, ContainerState>,
    /// Kept roots, by their ids.
    pub roots: BTreeMap<String, super::KeptRoot>,
    /// Reservations, volumes and operations.
    pub resources: super::SavedResources,
    /// Damaged checkpoints that were skipped.
    pub errors: u64,
    /// Sandboxes without a checkpoint, and when they were last modified.
    pub strays: Vec<(model::Timestamp, Arc<RunId>)>,
}

#[derive(Clone, Debug)]
pub struct RecoveredFramework {
    /// The latest info.
    pub info: Arc<v1::FrameworkInfo>,
    pub runs: Vec<RecoveredRun>,
}

/// A checkpointed run of an executor.
#[derive(Clone, Debug)]
pub struct RecoveredRun {
    /// Names the run; `task` is the executor's id.
    pub run: Arc<RunId>,
    /// The executor as launched; none for a command task.
    pub executor: Option<Arc<v1::ExecutorInfo>>,
    pub tasks: Vec<RecoveredTask>,
    /// The run has terminated, and the last updates of its tasks were acknowledged.
    pub done: bool,
    /// Time of the last write to its checkpoints.
    pub touched: model::Timestamp,
}

/// A checkpointed launch of a task.
#[derive(Clone, Debug)]
pub struct RecoveredTask {
    pub launch: LaunchId,
    /// The launches of its group, its own included; none without a group.
    pub group: Arc<[LaunchKey]>,
    /// The task as launched.
    pub info: Arc<v1::TaskInfo>,
    /// Oldest first.
    pub updates: Vec<RecoveredUpdate>,
    /// Uuids of the updates of earlier launches with the same task id, in case the executor repeats them.
    pub earlier: Vec<Bytes>,
}

/// A checkpointed status update.
#[derive(Clone, Debug)]
pub struct RecoveredUpdate {
    /// The update with its uuid.
    pub status: Arc<v1::TaskStatus>,
    pub acknowledged: bool,
}

/// State of a container that the runtime found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ContainerState {
    /// The keeper responds: the container is running or starting.
    Running,
    /// The container exited while the agent was down.
    Exited(ContainerExit),
    /// The start failed while the agent was down.
    Failed(LaunchFailure),
    /// The keeper is gone and left no exit record.
    Lost(String),
}

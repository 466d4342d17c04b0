//! All effects that the logic can request: a closed list, executed by the service in order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{AgentId, ContainerId, ExecutorId, FrameworkId, Resources, TaskId};
use security::access::Path;
use wire::{link, v1};

use super::event::{ConnectionId, LinkId, Ticket};
use super::operations::{SavedResources, VolumeChange};
use super::state::{LaunchId, LaunchKey};

/// Identifies one run of an executor, or a task in it, and so all its directories.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RunId {
    pub agent: AgentId,
    pub framework: FrameworkId,
    /// Mesos: a command task's executor has the task's id.
    pub executor: ExecutorId,
    /// The task; for the run itself the executor's id.
    pub task: TaskId,
    /// Id of the executor's container; a second run of the same executor id gets another.
    pub container: ContainerId,
}

impl RunId {
    /// Identifies a container launched through the API. Empty ids of agent, framework and executor mark it as such.
    pub fn of_client(container: ContainerId) -> RunId {
        RunId {
            agent: AgentId::new(""),
            framework: FrameworkId::new(""),
            executor: ExecutorId::new(""),
            task: TaskId::new(container.as_str()),
            container,
        }
    }

    pub fn is_of_client(&self) -> bool {
        self.framework.as_str().is_empty()
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SandboxName {
    /// The run of an executor, or a container that an API call launched.
    pub run: Arc<RunId>,
    /// Set for a default executor's task, whose sandbox is inside the run's sandbox.
    pub task: Option<ContainerId>,
}

impl SandboxName {
    /// The sandbox of a run itself.
    pub fn of_run(run: Arc<RunId>) -> SandboxName {
        SandboxName { run, task: None }
    }

    /// The container that has this sandbox.
    pub fn container(&self) -> &ContainerId {
        self.task.as_ref().unwrap_or(&self.run.container)
    }
}

/// Names a run, as the paths of its sandbox do.
#[derive(Clone, Debug)]
pub struct RunName {
    /// None: any agent id, since this agent may have had another one.
    pub agent: Option<AgentId>,
    pub framework: FrameworkId,
    pub executor: ExecutorId,
    /// None: the newest run.
    pub container: Option<ContainerId>,
}

impl RunName {
    /// Whether the run fits this name. A name without a container fits all runs of its executor.
    pub(super) fn matches(&self, run: &RunId) -> bool {
        run.executor == self.executor
            && run.framework == self.framework
            && self.agent.as_ref().is_none_or(|agent| run.agent == *agent)
            && self.container.as_ref().is_none_or(|container| run.container == *container)
    }
}

/// An action for the service.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Find the leading master and connect to it; retry until it succeeds.
    Connect,
    /// Close this link, find the leading master again and connect to it.
    Reconnect { link: LinkId },
    /// Send a message to the master.
    ToMaster {
        /// The link to use; dropped if it is no longer the current one.
        link: LinkId,
        body: Box<link::from_agent::Body>,
    },
    /// Write to disk, then report [`Checkpointed`](super::Event::Checkpointed). Writes are done in the order of their
    /// tickets; steps that depend on one wait in the state.
    Checkpoint {
        /// Identifies the write.
        ticket: Ticket,
        write: Write,
    },
    /// Start a container.
    Launch(Box<Launch>),
    /// Resize the container of a custom executor, because a task was added or has terminated.
    Resize {
        container: ContainerId,
        resources: Resources,
        /// Limits above the resources, by resource.
        limits: BTreeMap<String, v1::value::Scalar>,
    },
    /// Send an event to a custom executor.
    ToExecutor { connection: ConnectionId, event: Box<v1::executor::Event> },
    /// Close the event stream of an executor, after the events that were sent before.
    CloseExecutor { connection: ConnectionId },
    /// Reconnect to the keeper of a container that was found running. Its earlier events are reported again.
    Reattach { run: Arc<RunId>, task: Option<RunningTask> },
    /// Kill a container, also while it is starting: SIGTERM, and SIGKILL after the grace period.
    Kill { container: ContainerId, grace: Duration },
    /// Kill a container for its disk usage, and record this cause.
    Evict { container: ContainerId, grace: Duration },
    /// Remove all remains of a container but its sandbox: processes, cgroups, snapshot, exit record.
    Destroy { container: ContainerId },
    /// Remove the same of a container that has exited, but keep its exit record.
    Release { container: ContainerId },
    /// Delete the sandbox of a container that an API call launched.
    DeleteSandbox { container: ContainerId },
    /// Delete the kept root with this id. Its last container was destroyed before.
    DeleteRoot { root: String },
    /// Use these addresses and peers in overlay networks. The master sends all of them each time.
    AssignNetworks(Box<link::NetworkAssignments>),
    /// Apply changes of the cluster's VIPs. After each registration the master sends all of them, if there are any.
    SetVirtualAddresses(Box<link::VirtualAddresses>),
    /// Applies changes of the instances of services.
    SetServices(Box<link::Services>),
    /// Apply changes of what isolated containers may reach.
    Isolate(Box<link::Isolation>),
    /// Delete the sandbox and the checkpoints of a run.
    Collect { run: Arc<RunId> },
    /// Forget the agent's id, so that the next start registers as a new agent.
    ForgetAgent,
    /// Log a warning.
    Warn(String),
    /// Exit the process once all earlier effects are done.
    Exit {
        /// Whether this is a regular exit.
        clean: bool,
        /// Reason for the log.
        why: String,
    },
}

/// A checkpoint write.
#[derive(Clone, Debug)]
pub enum Write {
    /// The agent's info as registered, `id` set.
    Agent(Box<v1::AgentInfo>),
    /// The agent's reservations, volumes and operations, replaced as a whole.
    Resources { saved: Arc<SavedResources>, volumes: Vec<VolumeChange> },
    /// A framework's changed info.
    Framework {
        agent: AgentId,
        /// The latest info, `id` set.
        info: Arc<v1::FrameworkInfo>,
    },
    /// A new task, with its framework and its run. A second launch of a task id in the same run replaces the first.
    Task {
        run: Arc<RunId>,
        /// The framework's info, `id` set.
        framework: Arc<v1::FrameworkInfo>,
        /// None for a command task.
        executor: Option<Arc<v1::ExecutorInfo>>,
        task: Arc<v1::TaskInfo>,
        launch: LaunchId,
        /// The launches of its group, its own included; none without a group.
        group: Arc<[LaunchKey]>,
    },
    /// A status update, written before it is sent.
    Update {
        run: Arc<RunId>,
        /// The update with its uuid.
        status: Arc<v1::TaskStatus>,
    },
    /// The acknowledgement of an update.
    Acknowledged {
        run: Arc<RunId>,
        /// The uuid of the update.
        uuid: Bytes,
    },
    /// An update that came after the termination of its task. It isn't sent, so it counts as acknowledged.
    LateUpdate {
        run: Arc<RunId>,
        /// The update with its uuid.
        status: Arc<v1::TaskStatus>,
    },
    /// Remove the checkpoint of a task that terminated long ago, while its executor keeps running.
    Forget { run: Arc<RunId> },
    /// Mark a run as complete, so that recovery skips it.
    Done { run: Arc<RunId> },
}

/// Everything needed to start a container.
#[derive(Clone, PartialEq, Debug)]
pub struct Launch {
    /// Names the container and its directories. For an executor `task` is its id.
    pub run: Arc<RunId>,
    pub framework: Arc<v1::FrameworkInfo>,
    /// The paths whose workload policy applies: the task's, or for an executor those of its tasks.
    pub paths: Vec<Path>,
    pub program: Program,
    /// A task's own resources; for an executor, its own plus those of its first tasks.
    pub resources: Resources,
    /// Time between SIGTERM and SIGKILL unless the task's kill policy or a kill call sets another.
    pub grace: Duration,
    /// Epoch of the master that sent the task.
    pub epoch: u64,
    /// Set for a command task with the parameter `network-of`.
    pub joined_network: Option<JoinedNetwork>,
}

/// The running task whose network namespace another one uses.
#[derive(Clone, PartialEq, Debug)]
pub struct JoinedNetwork {
    pub container: ContainerId,
    pub task: Arc<v1::TaskInfo>,
}

/// The task whose command runs in a recovered container.
#[derive(Clone, PartialEq, Debug)]
pub struct RunningTask {
    pub info: Arc<v1::TaskInfo>,
    pub resources: Resources,
    pub is_in_group: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Program {
    /// The command of a command task.
    Task(Arc<v1::TaskInfo>),
    /// The program of a custom executor.
    Executor(Arc<v1::ExecutorInfo>),
    /// No command: the container whose network and volumes the tasks of a default executor share.
    Shared(Arc<v1::ExecutorInfo>),
    /// A task of a default executor, in its own container nested in `parent`.
    GroupTask { parent: Arc<RunId>, executor: Arc<v1::ExecutorInfo>, task: Arc<v1::TaskInfo> },
    /// The command of an API call, in a standalone container or in one within `parent`. `task` describes it.
    Client { parent: Option<SandboxName>, task: Arc<v1::TaskInfo> },
}

impl Program {
    pub fn is_nested(&self) -> bool {
        matches!(self, Program::GroupTask { .. } | Program::Client { parent: Some(_), .. })
    }
}

impl Launch {
    /// The parent container, named by its sandbox.
    pub fn parent(&self) -> Option<SandboxName> {
        match &self.program {
            Program::Task(_) | Program::Executor(_) | Program::Shared(_) => None,
            Program::GroupTask { parent, .. } => Some(SandboxName::of_run(parent.clone())),
            Program::Client { parent, .. } => parent.clone(),
        }
    }

    /// The task whose container this is; for an executor a task made of its command, container and resources.
    pub fn task(&self) -> Arc<v1::TaskInfo> {
        match &self.program {
            Program::Task(task) | Program::GroupTask { task, .. } | Program::Client { task, .. } => {
                task.clone()
            }
            Program::Executor(executor) | Program::Shared(executor) => Arc::new(v1::TaskInfo {
                name: executor.name().to_owned(),
                task_id: v1::TaskId { value: executor.executor_id.value.clone() },
                agent_id: (&self.run.agent).into(),
                resources: self.resources.to_wire(),
                command: executor.command.clone(),
                container: executor.container.clone(),
                labels: executor.labels.clone(),
                discovery: executor.discovery.clone(),
                ..Default::default()
            }),
        }
    }
}

//! Reports of agents that register: the agent itself, its tasks and its executors.

use std::mem::take;
use std::sync::Arc;

use model::problems::Unreadiness;
use model::{ExecutorId, FrameworkId, Resources, TaskId, TaskState};
use wire::v1;

use super::identity::PeerAuthentication;
use super::ids::LaunchId;
use super::tables::{LaunchKey, TaskKey};

/// Description that an agent sends when it registers.
#[derive(Clone, Debug)]
pub struct AgentRegistration {
    /// SemVer version of the agent.
    pub version: String,
    /// Version of tepui for display; empty at level 0.
    pub release: String,
    /// The agent's info as sent. Its `id` is ignored, because the id is passed separately.
    pub info: v1::AgentInfo,
    /// Total resources of the agent with its dynamic reservations and persistent volumes, validated.
    pub total: Resources,
    /// `ip:port` of its HTTP API.
    pub address: String,
    /// Whether `address` is the one that the agent connects from, because it named none that other hosts reach. It may
    /// change.
    pub is_located: bool,
    pub capabilities: Vec<String>,
    /// Its [protocol level](wire::link::LEVEL).
    pub level: u32,
    /// Id of the agent process. It stays the same when the process repeats its registration.
    pub incarnation: String,
    /// Verified principal and certificate of the agent.
    pub proof: PeerAuthentication,
    /// The reason why the agent can't run new tasks, if any.
    pub problem: Option<Unreadiness>,
}

/// Report of an agent that registers again.
#[derive(Clone, Debug)]
pub struct AgentReport {
    pub registration: AgentRegistration,
    /// Tasks that the agent still has.
    pub tasks: Vec<ReportedTask>,
    /// Executors whose resources are in use, without those of command tasks.
    pub executors: Vec<ReportedExecutor>,
    /// Frameworks of these tasks and executors.
    pub frameworks: Vec<Arc<v1::FrameworkInfo>>,
    /// Recently acknowledged terminal tasks.
    pub completed: Vec<ReportedTask>,
    /// Finished operations whose status is not acknowledged yet.
    pub operations: Vec<v1::Operation>,
}

impl AgentReport {
    /// Creates the report of an agent without tasks.
    pub fn new(registration: AgentRegistration) -> AgentReport {
        AgentReport {
            registration,
            tasks: Vec::new(),
            executors: Vec::new(),
            frameworks: Vec::new(),
            completed: Vec::new(),
            operations: Vec::new(),
        }
    }
}

/// A task as reported by an agent that registers again. After a failover there may be hundreds of thousands of them, so
/// no field is stored twice.
#[derive(Clone, Debug)]
pub struct ReportedTask {
    pub key: TaskKey,
    /// Id of the task's launch; an agent of level 0 may report none.
    pub launch: Option<LaunchId>,
    /// Name, labels, container and so on: everything that has no field of its own here.
    pub info: Arc<v1::Task>,
    /// The newest state that the agent knows.
    pub latest_state: TaskState,
    /// Its resources, validated and allocated to their role.
    pub resources: Resources,
    /// Its statuses, oldest first.
    pub statuses: Vec<Arc<v1::TaskStatus>>,
    /// State of the update that waits for its acknowledgement, if any.
    pub unacknowledged: Option<TaskState>,
    /// The uuid of that update.
    pub uuid: Option<Vec<u8>>,
}

impl ReportedTask {
    /// Converts the message of a task. The caller has parsed its `resources` and the `unacknowledged` state.
    pub fn new(
        mut task: v1::Task,
        launch: Option<LaunchId>,
        resources: Resources,
        unacknowledged: Option<TaskState>,
    ) -> ReportedTask {
        let key = TaskKey {
            framework: FrameworkId::new(take(&mut task.framework_id.value)),
            id: TaskId::new(take(&mut task.task_id.value)),
        };
        let latest_state = TaskState::from(task.state());
        let statuses = fitted(take(&mut task.statuses).into_iter().map(Arc::new));
        let update_uuid = task.status_update_uuid.take();
        let uuid = if unacknowledged.is_some() { update_uuid.map(|uuid| uuid.to_vec()) } else { None };
        // Cleared to save memory: the agent and the parsed resources are kept elsewhere.
        (task.agent_id, task.resources) = Default::default();
        if let Some(labels) = &mut task.labels {
            labels.labels = fitted(take(&mut labels.labels).into_iter());
        }
        let info = Arc::new(task);
        ReportedTask { key, launch, info, latest_state, resources, statuses, unacknowledged, uuid }
    }

    pub(super) fn launch_key(&self) -> LaunchKey {
        LaunchKey { task: self.key.clone(), id: self.launch }
    }

    /// Time of the first status in seconds; infinite if there is none yet.
    pub(super) fn first_status_time(&self) -> f64 {
        self.statuses.first().and_then(|status| status.timestamp).unwrap_or(f64::INFINITY)
    }
}

/// An executor as reported by an agent that registers again.
#[derive(Clone, Debug)]
pub struct ReportedExecutor {
    pub framework: FrameworkId,
    pub id: ExecutorId,
    pub info: v1::ExecutorInfo,
    /// Its own resources, validated and allocated to their role.
    pub resources: Resources,
}

/// Collects items into a list without spare capacity. Decoding and collecting may reserve more memory than needed, and
/// the memory allocator doesn't move a list that shrinks by less than half.
fn fitted<T>(items: impl ExactSizeIterator<Item = T>) -> Vec<T> {
    let mut list = Vec::with_capacity(items.len());
    list.extend(items);
    list
}

//! Tables of agents, frameworks and tasks. Readers get clones, which are cheap.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeMap;
use std::sync::Arc;

use model::endpoints::{Endpoint, EndpointStatus, Reachability, TaskFacts};
use model::{AgentId, CowMap, FrameworkId, TaskId, TaskState};

use super::rows::{Agent, Framework, Task, TaskKey};

/// A snapshot of the tables.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// Address of the leading master; none until the first state has arrived.
    pub(super) leader: Option<SocketAddr>,
    pub(super) agents: CowMap<AgentId, Agent>,
    pub(super) frameworks: CowMap<FrameworkId, Framework>,
    pub(super) tasks: CowMap<TaskKey, Task>,
    /// Index of tasks by agent.
    pub(super) tasks_by_agent: CowMap<(AgentId, TaskKey), ()>,
    pub(super) virtual_addresses: Arc<BTreeMap<String, IpAddr>>,
}

impl Directory {
    /// Whether a master has ever sent its state. Before that, a missing row doesn't mean that it doesn't exist.
    pub fn is_known(&self) -> bool {
        self.leader.is_some()
    }

    /// Address of the leading master, or of the last one while none leads.
    pub fn leader(&self) -> Option<SocketAddr> {
        self.leader
    }

    pub fn agents(&self) -> impl Iterator<Item = (&AgentId, &Agent)> {
        self.agents.iter().map(|(id, agent)| (id, &**agent))
    }

    pub fn agent(&self, id: &AgentId) -> Option<&Agent> {
        self.agents.get(id).map(|agent| &**agent)
    }

    pub fn frameworks(&self) -> impl Iterator<Item = (&FrameworkId, &Framework)> {
        self.frameworks.iter().map(|(id, framework)| (id, &**framework))
    }

    pub fn framework(&self, id: &FrameworkId) -> Option<&Framework> {
        self.frameworks.get(id).map(|framework| &**framework)
    }

    /// Whether a task can take traffic, and its host.
    pub fn endpoint(&self, task: &Task) -> Endpoint {
        if let Some(published) = task.published {
            return published;
        }
        // The leader is Apache Mesos, whose events have only these facts.
        if !is_alive(task) {
            return Endpoint::DOWN;
        }
        let Some(agent) = self.agent(&task.agent) else { return Endpoint::DOWN };
        Endpoint::of(&TaskFacts {
            state: TaskState::Running,
            is_being_killed: task.is_ending,
            is_healthy: task.is_healthy != Some(false),
            is_ready: true,
            agent: Reachability::Responding,
            host: agent.address.ip(),
        })
    }

    /// The address of a task's port with this index, as in [`Task::endpoint`]. Its agent may be unreachable.
    pub fn address(&self, task: &Task, index: usize) -> Option<SocketAddr> {
        let Endpoint { status, host, .. } = self.endpoint(task);
        if status == EndpointStatus::Down {
            return None;
        }
        // `Task::endpoint` reads only the agent's IP address, so the port is a placeholder.
        task.endpoint(&Agent { address: (host, 0).into() }, index)
    }

    /// Tasks that run or are being killed, as far as is known, by framework and id.
    pub fn tasks(&self) -> impl Iterator<Item = (&TaskKey, &Task)> {
        self.tasks.iter().map(|(key, task)| (key, &**task)).filter(|(_, task)| is_alive(task))
    }

    /// A task that runs or is being killed.
    pub fn task(&self, key: &TaskKey) -> Option<&Task> {
        self.tasks.get(key).map(|task| &**task).filter(|task| is_alive(task))
    }

    /// The tasks of a framework that run or are being killed.
    pub fn tasks_of(&self, framework: &FrameworkId) -> impl Iterator<Item = (&TaskKey, &Task)> + use<'_> {
        let tasks = self.all_tasks_of(framework);
        tasks.map(|(key, task)| (key, &**task)).filter(|(_, task)| is_alive(task))
    }

    /// Keys of all tasks of an agent, also of those that don't run.
    pub fn tasks_on(&self, agent: &AgentId) -> impl Iterator<Item = &TaskKey> + use<'_> {
        // Empty IDs sort first, so the range begins at the agent's first task.
        let first = (agent.clone(), (FrameworkId::from(""), TaskId::from("")));
        let agent = agent.clone();
        let tasks = self.tasks_by_agent.range(first..).map(|(index_key, _)| index_key);
        tasks.take_while(move |index_key| index_key.0 == agent).map(|index_key| &index_key.1)
    }

    /// The addresses of the named VIPs, such as `web.marathon`.
    pub fn virtual_addresses(&self) -> &BTreeMap<String, IpAddr> {
        &self.virtual_addresses
    }

    /// All tasks of a framework, also those that don't run.
    pub(super) fn all_tasks_of(
        &self,
        framework: &FrameworkId,
    ) -> impl Iterator<Item = (&TaskKey, &Arc<Task>)> + use<'_> {
        // The empty ID sorts first, so the range begins at the framework's first task.
        let first = (framework.clone(), TaskId::from(""));
        let framework = framework.clone();
        self.tasks.range(first..).take_while(move |(key, _)| key.0 == framework)
    }

    /// Inserts or replaces a task.
    pub(super) fn put_task(&mut self, key: TaskKey, task: Arc<Task>) {
        self.remove_task(&key);
        self.tasks_by_agent.insert((task.agent.clone(), key.clone()), ());
        self.tasks.insert_arc(key, task);
    }

    pub(super) fn remove_task(&mut self, key: &TaskKey) -> Option<Arc<Task>> {
        let task = self.tasks.remove(key)?;
        self.tasks_by_agent.remove(&(task.agent.clone(), key.clone()));
        Some(task)
    }
}

/// Whether a task is not down according to the master. With Apache Mesos: whether it runs or is being killed.
fn is_alive(task: &Task) -> bool {
    task.published
        .map_or(task.is_running || task.is_ending, |endpoint| endpoint.status != EndpointStatus::Down)
}

//! Applies the master's events to the tables.
//!
//! The tables of a new leader begin empty: agents reregister one by one, and the leader knows their tasks only then. While
//! it waits for an agent, the agent's tasks stay as reported by the former leader.

use core::net::{IpAddr, SocketAddr};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::endpoints::{EndpointStatus, STAND_IN_LABEL};
use model::{AgentId, FrameworkId, Instant, TaskState};

use super::directory::Directory;
use super::rows::{Agent, Framework, Task, TaskAddresses, TaskKey};

/// How long tasks of a former leader stay after their agent is back. A master sends the agent first and its tasks right
/// after.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long tasks of a former leader stay in rotation without their agent. Afterwards they are only a fallback.
const REREGISTRATION_GRACE: Duration = Duration::from_secs(8);

/// The whole state of a cluster, as a master sends it on subscription.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct Snapshot {
    pub agents: Vec<(AgentId, Agent)>,
    /// Active frameworks.
    pub frameworks: Vec<(FrameworkId, Framework)>,
    /// Tasks that run or may run later.
    pub tasks: Vec<(TaskKey, Task)>,
    /// Agents known from the former leader that have not reregistered yet.
    pub recovered: BTreeSet<AgentId>,
}

/// An input of [`State::step`].
#[derive(Clone, Debug)]
pub enum Event {
    /// A new subscription with a leading master. The following events are changes of this state.
    Subscribed {
        /// Address of the master.
        leader: SocketAddr,
        state: Box<Snapshot>,
    },
    AgentAdded(AgentId, Agent),
    AgentRemoved(AgentId),
    /// A framework is new or was updated.
    FrameworkAdded(FrameworkId, Framework),
    FrameworkRemoved(FrameworkId),
    TaskAdded(TaskKey, Task),
    TaskUpdated {
        task: TaskKey,
        state: TaskState,
        /// The task's addresses, if the event has them.
        addresses: Option<TaskAddresses>,
        /// Result of its health check, if the event has one.
        is_healthy: Option<bool>,
    },
    /// The agents that have not reregistered with the leader yet.
    AgentsRecovered(BTreeSet<AgentId>),
    /// All named VIPs, such as `web.marathon`.
    VirtualAddresses(BTreeMap<String, IpAddr>),
    /// The time of [`State::next_wakeup`] has come.
    Timer,
}

/// Rows that events have added, replaced or removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// There is a new subscription: any row may differ.
    pub is_everything: bool,
    pub agents: BTreeSet<AgentId>,
    pub frameworks: BTreeSet<FrameworkId>,
    pub tasks: BTreeSet<TaskKey>,
    pub virtual_addresses: bool,
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        *self == Changes::default()
    }
}

/// Tasks of an agent that only a former leader has reported.
#[derive(Clone, Debug, Default)]
struct FormerTasks {
    tasks: BTreeSet<TaskKey>,
    /// Whether the agent has reregistered with the present leader.
    is_back: bool,
    /// When the tasks are removed unless the present leader reports them; none while the leader waits for the agent.
    until: Option<Instant>,
}

/// The tables, and which rows only a former leader has reported.
#[derive(Clone, Debug, Default)]
pub struct State {
    directory: Directory,
    changes: Changes,
    kept: BTreeMap<AgentId, FormerTasks>,
    kept_frameworks: BTreeSet<FrameworkId>,
    /// End of [`REREGISTRATION_GRACE`], if ready tasks are kept.
    grace_end: Option<Instant>,
}

impl State {
    /// The tables for readers.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Returns the changes since the last call.
    pub fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    /// When [`Event::Timer`] is due; none if no timer is needed.
    pub fn next_wakeup(&self) -> Option<Instant> {
        self.kept.values().filter_map(|kept| kept.until).chain(self.grace_end).min()
    }

    pub fn step(&mut self, now: Instant, event: Event) {
        match event {
            Event::Subscribed { leader, state } => self.subscribed(now, leader, *state),
            Event::AgentAdded(id, agent) => self.add_agent(now, id, agent),
            Event::AgentRemoved(id) => self.remove_agent(&id, false),
            Event::FrameworkAdded(id, framework) => self.add_framework(id, framework),
            Event::FrameworkRemoved(id) => self.remove_framework(&id),
            Event::TaskAdded(key, task) => self.add_task(key, task),
            Event::TaskUpdated { task, state, addresses, is_healthy } => {
                self.update_task(&task, state, addresses, is_healthy);
            }
            Event::AgentsRecovered(agents) => self.set_recovered(now, &agents),
            Event::VirtualAddresses(addresses) => self.set_virtual_addresses(addresses),
            Event::Timer => self.remove_expired(now),
        }
    }

    /// Replaces the tables with a new leader's state. Agents that the leader still waits for are carried over from the former
    /// tables, together with their tasks and those tasks' frameworks.
    fn subscribed(&mut self, now: Instant, leader: SocketAddr, state: Snapshot) {
        let Snapshot { agents, frameworks, tasks, recovered } = state;
        let mut directory = Directory {
            leader: Some(leader),
            agents: agents.into_iter().map(|(id, agent)| (id, Arc::new(agent))).collect(),
            frameworks: frameworks.into_iter().map(|(id, framework)| (id, Arc::new(framework))).collect(),
            virtual_addresses: self.directory.virtual_addresses.clone(),
            ..Directory::default()
        };
        for (key, mut task) in tasks {
            self.correct_assumed_status(&key, &mut task);
            directory.put_task(key, Arc::new(task));
        }
        let changes = Changes { is_everything: true, ..Changes::default() };
        let former = std::mem::replace(self, State { directory, changes, ..State::default() });
        self.carry_over(now, &former.directory, &recovered);
    }

    /// Copies the `recovered` agents from the former tables, and those of their tasks and frameworks that are missing.
    fn carry_over(&mut self, now: Instant, former: &Directory, recovered: &BTreeSet<AgentId>) {
        for (id, agent) in former.agents.iter().filter(|(id, _)| recovered.contains(*id)) {
            self.directory.agents.insert_arc(id.clone(), agent.clone());
            self.kept.insert(id.clone(), FormerTasks::default());
        }

        for (key, task) in former.tasks.iter() {
            let Some(agent_tasks) = self.kept.get_mut(&task.agent) else { continue };
            if self.directory.tasks.contains(key) {
                continue;
            }

            agent_tasks.tasks.insert(key.clone());
            // The grace period is needed only if a kept task has a published endpoint to demote.
            if task.published.is_some() {
                self.grace_end = Some(now + REREGISTRATION_GRACE);
            }
            self.directory.put_task(key.clone(), task.clone());

            let (framework_id, _) = key;
            if !self.directory.frameworks.contains(framework_id)
                && let Some(framework) = former.frameworks.get(framework_id)
            {
                self.directory.frameworks.insert_arc(framework_id.clone(), framework.clone());
                self.kept_frameworks.insert(framework_id.clone());
            }
        }
    }

    fn add_agent(&mut self, now: Instant, id: AgentId, agent: Agent) {
        if let Some(kept) = self.kept.get_mut(&id) {
            kept.is_back = true;
            kept.until.get_or_insert(now + REPORT_TIMEOUT);
        }
        if self.directory.agent(&id) != Some(&agent) {
            self.changes.agents.insert(id.clone());
            self.directory.agents.insert(id, agent);
        }
    }

    /// Removes the tasks of an agent that only a former leader has reported, and the agent unless it `is_back`. Its other
    /// tasks stay: the master reports their new state, or they come back with the agent.
    fn remove_agent(&mut self, id: &AgentId, is_back: bool) {
        let kept = self.kept.remove(id).unwrap_or_default();
        self.unreported_tasks(id, &kept).iter().for_each(|key| self.remove_task(key));
        if !is_back && self.directory.agents.remove(id).is_some() {
            self.changes.agents.insert(id.clone());
        }
    }

    /// The tasks of an agent that only a former leader has reported. By now another agent may run a new task with the
    /// same id.
    fn unreported_tasks(&self, id: &AgentId, kept: &FormerTasks) -> Vec<TaskKey> {
        let is_on_agent =
            |key: &&TaskKey| self.directory.tasks.get(*key).is_some_and(|task| task.agent == *id);
        kept.tasks.iter().filter(is_on_agent).cloned().collect()
    }

    fn add_framework(&mut self, id: FrameworkId, framework: Framework) {
        self.kept_frameworks.remove(&id);
        if self.directory.framework(&id) != Some(&framework) {
            self.changes.frameworks.insert(id.clone());
            self.directory.frameworks.insert(id, framework);
        }
    }

    /// Removes a framework with its tasks.
    fn remove_framework(&mut self, id: &FrameworkId) {
        let tasks: Vec<TaskKey> = self.directory.all_tasks_of(id).map(|(key, _)| key.clone()).collect();
        tasks.iter().for_each(|key| self.remove_task(key));
        if self.directory.frameworks.remove(id).is_some() {
            self.changes.frameworks.insert(id.clone());
        }
    }

    /// Keeps a task that wasn't ready from getting traffic just because a new leader assumes that it is.
    fn correct_assumed_status(&self, key: &TaskKey, task: &mut Task) {
        if let Some(endpoint) = &mut task.published
            && endpoint.is_assumed
            && let Some(former) = self.directory.tasks.get(key).and_then(|former| former.published)
        {
            endpoint.status = endpoint.status.assumed_after(former.status);
        }
    }

    fn add_task(&mut self, key: TaskKey, mut task: Task) {
        self.correct_assumed_status(&key, &mut task);
        // A stand-in shows that the hosts of its app are dead, so the grace would only cost requests.
        if task.labels.contains_key(STAND_IN_LABEL) {
            self.demote_unreported_tasks(|other| other.name == task.name);
        }
        // The present leader has reported the task, so it no longer expires with those of the former one.
        if let Some(kept) = self.kept.get_mut(&task.agent) {
            kept.tasks.remove(&key);
        }
        if self.directory.tasks.get(&key).is_none_or(|previous| **previous != task) {
            self.changes.tasks.insert(key.clone());
            self.directory.put_task(key, Arc::new(task));
        }
    }

    fn remove_task(&mut self, key: &TaskKey) {
        if self.directory.remove_task(key).is_some() {
            self.changes.tasks.insert(key.clone());
        }
    }

    fn update_task(
        &mut self,
        key: &TaskKey,
        state: TaskState,
        addresses: Option<TaskAddresses>,
        is_healthy: Option<bool>,
    ) {
        // A task that was lost with its agent may come back with it, and the master doesn't send its description again.
        if state.is_terminal() && state != TaskState::Lost {
            return self.remove_task(key);
        }
        let Some(previous) = self.directory.tasks.get(key) else { return };
        let task = Task {
            is_running: state == TaskState::Running,
            is_ending: state == TaskState::Killing,
            is_healthy: is_healthy.or(previous.is_healthy),
            addresses: addresses.unwrap_or_else(|| previous.addresses.clone()),
            ..(**previous).clone()
        };
        if **previous != task {
            self.changes.tasks.insert(key.clone());
            self.directory.tasks.insert(key.clone(), task);
        }
    }

    /// Sets the agents that the leader still waits for. Others that came back may not have been reported yet, and get
    /// [`REPORT_TIMEOUT`].
    fn set_recovered(&mut self, now: Instant, agents: &BTreeSet<AgentId>) {
        let settled = self.kept.iter_mut().filter(|(id, _)| !agents.contains(*id));
        settled.for_each(|(_, kept)| _ = kept.until.get_or_insert(now + REPORT_TIMEOUT));
    }

    fn set_virtual_addresses(&mut self, addresses: BTreeMap<String, IpAddr>) {
        if *self.directory.virtual_addresses != addresses {
            self.changes.virtual_addresses = true;
            self.directory.virtual_addresses = Arc::new(addresses);
        }
    }

    /// Treats some tasks of the agents that have not reregistered as silent.
    fn demote_unreported_tasks(&mut self, is_selected: impl Fn(&Task) -> bool) {
        let missing = self.kept.iter().filter(|(_, kept)| !kept.is_back);
        let keys: Vec<TaskKey> = missing.flat_map(|(id, kept)| self.unreported_tasks(id, kept)).collect();
        for key in keys {
            let task = self.directory.tasks.get_mut(&key).filter(|task| is_selected(task));
            let published = task.and_then(|task| task.published.as_mut());
            if let Some(endpoint) = published.filter(|endpoint| endpoint.status == EndpointStatus::Ready) {
                endpoint.status = EndpointStatus::Silent;
                self.changes.tasks.insert(key);
            }
        }
    }

    /// Removes rows of a former leader that the present one has not reported in time.
    fn remove_expired(&mut self, now: Instant) {
        if self.grace_end.take_if(|end| *end <= now).is_some() {
            self.demote_unreported_tasks(|_| true);
        }
        let is_due = |kept: &FormerTasks| kept.until.is_some_and(|until| until <= now);
        let due = self.kept.iter().filter(|(_, kept)| is_due(kept)).map(|(id, _)| id.clone());
        for id in due.collect::<Vec<_>>() {
            let is_back = self.kept.get(&id).is_some_and(|kept| kept.is_back);
            self.remove_agent(&id, is_back);
        }
        // Once no agent is awaited, the frameworks that were kept only for their tasks go, unless they still have some.
        if self.kept.is_empty() {
            for id in std::mem::take(&mut self.kept_frameworks) {
                if self.directory.all_tasks_of(&id).next().is_none() {
                    self.remove_framework(&id);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;

//! Bookkeeping of agents, tasks and offers: changes their rows together with the indexes, the used and offered
//! resources and the allocator's shares.
//!
//! No other file inserts or removes rows of agents, tasks and offers.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::cow_map::VacantEntry;
use model::{AgentId, CowMap, FrameworkId, OfferId, Resources, Role, TaskId, Timestamp, domain};

use super::event::Offer;
use super::launch_id::{LaunchId, LaunchKey};
use super::state::{Agent, AgentFacts, State, Task, TaskKey};
use crate::allocator::{AgentState, Described};

/// Added tasks of one agent whose indexes and resources are not updated yet; see [`State::index_tasks`].
#[derive(Default)]
pub(super) struct UnindexedTasks {
    tasks: Vec<TaskKey>,
    used: BTreeMap<FrameworkId, Resources>,
}

impl UnindexedTasks {
    fn add(&mut self, task: &Task) -> TaskKey {
        let key = (task.framework.clone(), task.id.clone());
        if !task.latest_state.is_terminal() {
            self.used.entry(task.framework.clone()).or_default().add(&task.resources);
        }
        self.tasks.push(key.clone());
        key
    }
}

impl Described for AgentFacts {
    fn info(&self) -> &wire::v1::AgentInfo {
        &self.info
    }
}

impl State {
    /// Adds a registered agent without tasks and offers.
    pub(super) fn add_agent(&mut self, agent: Agent) {
        let id = agent.facts.id.clone();
        self.addresses.insert(agent.facts.address.clone(), id.clone());
        if let Some(link) = agent.link {
            self.links.insert(link, id.clone());
        }
        self.changed_agents.insert(id.clone());
        self.agents.insert(id, agent);
    }

    /// Removes an agent whose tasks, executors, offers and stale tasks were removed before.
    pub(super) fn drop_agent(&mut self, id: &AgentId) -> Option<Arc<Agent>> {
        let agent = self.agents.remove(id)?;
        self.allocator.remove_agent(id);
        if self.addresses.get(&agent.facts.address) == Some(id) {
            self.addresses.remove(&agent.facts.address);
        }
        if let Some(link) = agent.link {
            self.links.remove(&link);
        }
        self.pings.remove(id);
        self.history_requests.forget(id);
        Some(agent)
    }

    /// Returns the resources of an agent that are neither used nor offered, without shared volumes. The error says why
    /// the agent may not be offered now.
    pub(super) fn available_on(&self, id: &AgentId) -> Result<Resources, Cow<'static, str>> {
        let agent = self.agents.get(id).ok_or("the agent is not registered")?;
        if !agent.active {
            return Err(self.maintenance_obstacle(id).unwrap_or("the agent is not connected").into());
        } else if let Some(problem) = &agent.reported_problem {
            return Err(format!("the agent can't run new tasks: {}", problem.text).into());
        } else if self.transitions.contains_key(id) {
            return Err("a change of the agent is being written to the registry".into());
        }
        let is_exclusive = |resource: &model::Resource| !resource.kind.shared;
        let mut free = agent.total.filter(is_exclusive);
        for taken in agent.used.values().chain(agent.offers.values()) {
            let mut taken = taken.allocated_to(None);
            if !taken.iter().all(is_exclusive) {
                taken = taken.filter(is_exclusive);
            }
            if !free.try_subtract(&taken) {
                return Err("the agent's tasks use more resources than it has".into());
            }
        }
        Ok(free)
    }

    /// Updates the allocator's accounts of the agents that have changed.
    pub(super) fn update_accounts(&mut self) {
        for id in std::mem::take(&mut self.changed_agents) {
            if !self.recovered.contains(&id) {
                self.allocator.remove_missing_agent(&id);
            }
            let Some(agent) = self.agents.get(&id) else { continue };
            let (free, is_remote) = (self.available_on(&id).ok(), self.is_remote(agent));
            self.allocator.set_agent(AgentState {
                id: &id,
                info: agent.facts.clone(),
                total: &agent.total,
                free,
                is_remote,
            });
        }
    }

    /// Mesos: an agent is remote when its region is not the master's; one without a domain is not.
    fn is_remote(&self, agent: &Agent) -> bool {
        let own = domain::region(self.settings.domain.as_ref());
        let its = domain::region(agent.facts.info.domain.as_ref());
        its.is_some() && its != own
    }

    /// Adds a task; its resources count as used unless it has ended.
    pub(super) fn add_task(&mut self, task: Task) {
        let (agent, mut unindexed) = (task.agent.clone(), UnindexedTasks::default());
        self.claim_names(&task);
        self.watch_virtual_ports(&task);
        self.touch_endpoint(&(task.framework.clone(), task.id.clone()));
        self.tasks.insert(unindexed.add(&task), task);
        self.index_tasks(&agent, &mut unindexed);
    }

    /// Adds a task at a free position of the table. Call [`State::index_tasks`] afterwards.
    pub(super) fn add_task_at(&mut self, vacant: VacantEntry, task: Task, unindexed: &mut UnindexedTasks) {
        self.claim_names(&task);
        self.watch_virtual_ports(&task);
        self.touch_endpoint(&(task.framework.clone(), task.id.clone()));
        self.tasks.fill(vacant, unindexed.add(&task), task);
    }

    /// Updates the index and the used resources for tasks of one agent that were added.
    pub(super) fn index_tasks(&mut self, agent: &AgentId, unindexed: &mut UnindexedTasks) {
        if !unindexed.tasks.is_empty() {
            let tasks = std::mem::take(&mut unindexed.tasks);
            self.tasks_of_agent.entry(agent.clone()).or_default().extend(tasks);
        }
        for (framework, resources) in std::mem::take(&mut unindexed.used) {
            self.use_resources(agent, &framework, &resources);
        }
    }

    /// Frees the resources of a task that has ended. Its row may stay until the end is acknowledged.
    pub(super) fn free_task(&mut self, key: &TaskKey, latest_state: model::TaskState) {
        let Some(task) = self.tasks.get_mut(key) else { return };
        let was_live = !task.latest_state.is_terminal();
        task.latest_state = latest_state;
        if was_live && latest_state.is_terminal() {
            let (agent, resources) = (task.agent.clone(), task.resources.clone());
            self.give_back(&agent, &key.0, &resources);
        }
        self.touch_endpoint(key);
    }

    /// Removes a task and frees what it still used.
    pub(super) fn drop_task(&mut self, key: &TaskKey) -> Option<Task> {
        let task = self.tasks.remove(key)?;
        remove_from(&mut self.tasks_of_agent, &task.agent, key);
        self.maintenance_queue.on_task_removed(&task.agent);
        self.touch_endpoint(key);
        if !task.latest_state.is_terminal() {
            self.give_back(&task.agent, &key.0, &task.resources);
        }
        Some(Arc::unwrap_or_clone(task))
    }

    /// Adds a task of an unreachable agent. Beyond the limit per framework, the oldest one is dropped.
    pub(super) fn add_unreachable_task(&mut self, task: Task, since: Timestamp) {
        let key = (task.framework.clone(), task.id.clone());
        self.unreachable_of_agent.entry(task.agent.clone()).or_default().insert(key.clone());
        let order = self.unreachable_order.entry(task.framework.clone()).or_default();
        order.push_back((task.id.clone(), since));
        let oldest = if order.len() > self.settings.max_unreachable_tasks { order.pop_front() } else { None };
        self.unreachable_tasks.insert(key.clone(), task);
        if let Some((id, since)) = oldest {
            let key = (key.0, id);
            if self.unreachable_tasks.get(&key).is_some_and(|task| task.unreachable_since == Some(since)) {
                self.drop_unreachable_task(&key);
            }
        }
    }

    /// Removes an unreachable task.
    pub(super) fn drop_unreachable_task(&mut self, key: &TaskKey) -> Option<Task> {
        let task = self.unreachable_tasks.remove(key)?;
        remove_from(&mut self.unreachable_of_agent, &task.agent, key);
        self.touch_endpoint(key);
        if let Some(order) = self.unreachable_order.get_mut(&key.0) {
            order.retain(|(id, _)| *id != key.1);
            if order.is_empty() {
                self.unreachable_order.remove(&key.0);
            }
        }
        Some(Arc::unwrap_or_clone(task))
    }

    /// Adds an ended task to the completed tasks of its framework.
    pub(super) fn complete(&mut self, task: Task) {
        let most = self.settings.max_completed_tasks;
        let Some(framework) = self.frameworks.get_mut(&task.framework) else { return };
        framework.completed.push_back(Arc::new(task));
        while framework.completed.len() > most {
            framework.completed.pop_front();
        }
    }

    /// Removes the last launch of a task on an agent from its framework's completed tasks: it has not ended yet.
    pub(super) fn take_completed(&mut self, agent: &AgentId, key: &TaskKey, launch: Option<LaunchId>) {
        let Some(framework) = self.frameworks.get_mut(&key.0) else { return };
        let same = |task: &Arc<Task>| task.id == key.1 && task.agent == *agent && task.is_launch(launch);
        if let Some(at) = framework.completed.iter().rposition(same) {
            framework.completed.remove(at);
        }
    }

    /// Keys of all tasks of an agent.
    pub(super) fn tasks_on(&self, agent: &AgentId) -> Vec<TaskKey> {
        self.tasks_of_agent.get(agent).into_iter().flatten().cloned().collect()
    }

    /// Adds an offer. The allocator has counted it already, for the framework and the agent.
    pub(super) fn add_offer(&mut self, offer: Offer) {
        if let Some(agent) = self.agents.get_mut(&offer.agent) {
            agent.offers.insert(offer.id.clone(), offer.resources.clone());
        }
        let of_framework = self.offers_of_framework.entry(offer.framework.clone()).or_default();
        of_framework.insert(offer.id.clone());
        self.offers.insert(offer.id.clone(), offer);
    }

    /// Removes an offer and frees its resources.
    pub(super) fn drop_offer(&mut self, id: &OfferId) -> Option<Offer> {
        let offer = Arc::unwrap_or_clone(self.offers.remove(id)?);
        if let Some(agent) = self.agents.get_mut(&offer.agent) {
            agent.offers.remove(id);
        }
        remove_from(&mut self.offers_of_framework, &offer.framework, id);
        self.allocator.release(&offer.framework, &offer.resources);
        if let Some(lease) = offer.lease {
            self.allocator.count_held_offer(&offer.agent, &offer.role, lease.start, self.now);
        }
        self.changed_agents.insert(offer.agent.clone());
        Some(offer)
    }

    /// Adds a stale task: one that was declared ended but still runs on an agent. Its resources count as used.
    pub(super) fn add_stale_task(&mut self, agent: &AgentId, key: LaunchKey, resources: Resources) {
        self.drop_stale_task(agent, &key);
        self.use_resources(agent, &key.0.0, &resources);
        self.stale_tasks.entry(agent.clone()).or_default().insert(key, resources);
    }

    /// Removes a stale task that has ended.
    pub(super) fn drop_stale_task(&mut self, agent: &AgentId, key: &LaunchKey) {
        let Some(stale_tasks) = self.stale_tasks.get_mut(agent) else { return };
        let Some(resources) = stale_tasks.remove(key) else { return };
        if stale_tasks.is_empty() {
            self.stale_tasks.remove(agent);
        }
        self.give_back(agent, &key.0.0, &resources);
    }

    /// Removes all stale tasks of an agent.
    pub(super) fn drop_stale_tasks(&mut self, agent: &AgentId) {
        let keys: Vec<LaunchKey> =
            self.stale_tasks.get(agent).into_iter().flat_map(|tasks| tasks.keys()).cloned().collect();
        for key in keys {
            self.drop_stale_task(agent, &key);
        }
    }

    /// Removes all stale tasks of a framework.
    pub(super) fn drop_stale_tasks_of(&mut self, framework: &FrameworkId) {
        let all = self.stale_tasks.iter().flat_map(|(agent, stale_tasks)| {
            stale_tasks.keys().filter(|key| key.0.0 == *framework).map(|key| (agent.clone(), key.clone()))
        });
        for (agent, key) in all.collect::<Vec<_>>() {
            self.drop_stale_task(&agent, &key);
        }
    }

    /// Whether this is a stale task of the agent.
    pub(super) fn is_stale_task(&self, agent: &AgentId, key: &LaunchKey) -> bool {
        self.stale_tasks.get(agent).is_some_and(|stale_tasks| stale_tasks.contains_key(key))
    }

    pub(super) fn use_resources(&mut self, agent: &AgentId, framework: &FrameworkId, resources: &Resources) {
        let Some(row) = self.agents.get_mut(agent).filter(|_| !resources.is_empty()) else { return };
        row.used.entry(framework.clone()).or_default().add(resources);
        self.allocator.hold(framework, resources);
        self.changed_agents.insert(agent.clone());
    }

    pub(super) fn give_back(&mut self, agent: &AgentId, framework: &FrameworkId, resources: &Resources) {
        let Some(row) = self.agents.get_mut(agent) else { return };
        if let Some(used) = row.used.get_mut(framework) {
            used.subtract_up_to(resources);
            if used.is_empty() {
                row.used.remove(framework);
            }
        }
        self.allocator.release(framework, resources);
        self.allocator.plan_early_round(agent, self.now);
        self.changed_agents.insert(agent.clone());
    }

    pub(super) fn next_offer_id(&mut self) -> OfferId {
        self.id_counters.offer += 1;
        OfferId::new(format!("{}-O{}", self.settings.master, self.id_counters.offer))
    }

    /// The role `name` if it is one of the framework's.
    pub(super) fn role_of(&self, framework: &FrameworkId, name: &str) -> Option<Role> {
        self.frameworks.get(framework)?.roles.iter().find(|role| role.as_str() == name).cloned()
    }
}

/// The tasks of a framework in a table.
pub fn tasks_of<'a>(
    table: &'a CowMap<TaskKey, Task>,
    framework: &'a FrameworkId,
) -> impl Iterator<Item = &'a Arc<Task>> {
    // The empty id sorts before all others.
    let from = (framework.clone(), TaskId::from(""));
    table.range(from..).take_while(move |(key, _)| key.0 == *framework).map(|(_, task)| task)
}

/// Removes a row from an index, and its owner if that has no more rows.
pub(super) fn remove_from<O: Ord, K: Ord>(index: &mut BTreeMap<O, BTreeSet<K>>, owner: &O, key: &K) {
    if let Some(keys) = index.get_mut(owner) {
        keys.remove(key);
        if keys.is_empty() {
            index.remove(owner);
        }
    }
}

//! Bookkeeping across tables: adds and removes tasks, executors and offers together with the used resources of their
//! agents, the allocator's shares, claims and endpoints.

use std::borrow::Cow;
use std::collections::BTreeMap;

use model::cow_map::VacantEntry;
use model::{AgentId, FrameworkId, OfferId, Resources, TaskState, domain};

use super::state::State;
use super::tables::{Agent, AgentFacts, Executor, ExecutorKey, LaunchKey, Offer, Task, TaskKey};
use crate::allocator::{AgentState, Described};

/// Resources of one agent's new tasks, by framework. After a failover, counting them once per agent instead of once per
/// task saves much of the allocator's work.
#[derive(Default)]
pub(super) struct UncountedResources(BTreeMap<FrameworkId, Resources>);

impl Described for AgentFacts {
    fn info(&self) -> &wire::v1::AgentInfo {
        &self.info
    }
}

impl State {
    /// Returns the resources of an agent that are not used, offered or held, without shared volumes. The error says why
    /// the agent may not be offered now.
    pub(super) fn available_on(&self, id: &AgentId) -> Result<Resources, Cow<'static, str>> {
        let agent = self.agents.get(id).ok_or("the agent is not registered")?;
        if !agent.is_active() {
            return Err(self.maintenance_obstacle(id).unwrap_or("the agent is not connected").into());
        } else if let Some(problem) = agent.level_problem().or_else(|| agent.whitelist_problem()) {
            return Err(problem.text.into());
        } else if agent.silent_since.is_some() {
            return Err("the agent doesn't answer".into());
        } else if let Some(problem) = &agent.reported_problem
            && !self.is_low_on_disk(id)
        {
            return Err(format!("the agent can't run new tasks: {}", problem.text).into());
        } else if self.writes.is_changing(id) {
            return Err("an update of the agent is being written to the registry".into());
        }

        let is_exclusive = |resource: &model::Resource| !resource.kind.shared;
        let mut free = agent.total.filter(is_exclusive);
        for taken in agent.used.values().chain(agent.offers.values()).chain(agent.holds.values()) {
            // The agent's total has no allocation role, so the role is removed before subtracting.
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
            if !self.agents.recovered().contains(&id) {
                self.allocator.remove_missing_agent(&id);
            }
            let Some(agent) = self.agents.get(&id) else { continue };
            let free = self.available_on(&id).ok();
            let is_remote = self.is_remote(agent);
            let is_low_on_disk = self.is_low_on_disk(&id);
            self.allocator.set_agent(AgentState {
                id: &id,
                info: agent.facts.clone(),
                total: &agent.total,
                free,
                is_remote,
                is_low_on_disk,
            });
        }
    }

    /// Mesos: an agent is remote when its region is not the master's; one without a domain is not.
    fn is_remote(&self, agent: &Agent) -> bool {
        let master_region = domain::region(self.settings.domain.as_ref());
        let agent_region = domain::region(agent.facts.info.domain.as_ref());
        agent_region.is_some() && agent_region != master_region
    }

    /// Adds a task with an unused key. Its resources count as used unless it is terminal.
    pub(super) fn add_task(&mut self, task: Task) {
        let Err(vacant) = self.tasks.look_up(&task.key()) else { return };
        let agent = task.agent.clone();
        let mut uncounted = UncountedResources::default();
        self.add_task_at(vacant, task, &mut uncounted);
        self.count_resources(&agent, &mut uncounted);
    }

    /// Adds a task at a free position of the table. Call [`State::count_resources`] afterwards.
    pub(super) fn add_task_at(
        &mut self,
        vacant: VacantEntry,
        task: Task,
        uncounted: &mut UncountedResources,
    ) {
        self.claim_names(&task);
        self.watch_virtual_ports(&task);
        self.networks.services.watch(&task);
        self.touch_endpoint(&task.key());
        if !task.latest_state.is_terminal() {
            uncounted.0.entry(task.framework.clone()).or_default().add(&task.resources);
        }
        self.tasks.insert_at(vacant, task);
    }

    /// Counts the resources that [`State::add_task_at`] has collected as used on the agent, and empties `uncounted`.
    pub(super) fn count_resources(&mut self, agent: &AgentId, uncounted: &mut UncountedResources) {
        for (framework, resources) in std::mem::take(&mut uncounted.0) {
            self.use_resources(agent, &framework, &resources);
        }
    }

    /// Stores the newest state of a task. A terminal state frees the task's resources, and never changes.
    pub(super) fn set_latest_state(&mut self, key: &TaskKey, latest_state: TaskState) {
        let Some(task) = self.tasks.get(key) else { return };
        if task.latest_state == latest_state || task.latest_state.is_terminal() {
            return;
        }
        if latest_state.is_terminal() {
            let task = task.clone();
            self.free_resources(&task.agent, &task.framework, &task.resources);
        }
        self.tasks.update(key, |task| task.latest_state = latest_state);
        self.touch_endpoint(key);
    }

    /// Removes a task and frees what it still used.
    pub(super) fn drop_task(&mut self, key: &TaskKey) -> Option<Task> {
        let task = self.tasks.remove(key)?;
        self.maintenance.on_task_removed(&task.agent);
        self.touch_endpoint(key);
        if !task.latest_state.is_terminal() {
            self.free_resources(&task.agent, &task.framework, &task.resources);
        }
        Some(task)
    }

    /// Adds a task of an unreachable agent. Beyond the limit per framework, the oldest one is dropped.
    pub(super) fn add_unreachable_task(&mut self, task: Task) {
        if let Some(oldest) = self.tasks.insert_unreachable(task, self.settings.max_unreachable_tasks) {
            self.touch_endpoint(&oldest);
        }
    }

    pub(super) fn drop_unreachable_task(&mut self, key: &TaskKey) -> Option<Task> {
        self.tasks.remove_unreachable(key).inspect(|_| self.touch_endpoint(key))
    }

    /// Adds a terminal task to the completed tasks of its framework.
    pub(super) fn complete(&mut self, task: Task) {
        self.frameworks.complete_task(task, self.settings.max_completed_tasks);
    }

    /// Adds or replaces a stale task. Its resources count as used.
    pub(super) fn add_stale_task(&mut self, agent: &AgentId, launch: LaunchKey, resources: Resources) {
        self.drop_stale_task(agent, &launch);
        self.use_resources(agent, &launch.task.framework, &resources);
        self.tasks.insert_stale(agent, launch, resources);
    }

    pub(super) fn drop_stale_task(&mut self, agent: &AgentId, launch: &LaunchKey) {
        if let Some(resources) = self.tasks.remove_stale(agent, launch) {
            self.free_resources(agent, &launch.task.framework, &resources);
        }
    }

    pub(super) fn drop_stale_tasks(&mut self, agent: &AgentId) {
        let stale: Vec<LaunchKey> = self.tasks.stale_on(agent).map(|(launch, _)| launch.clone()).collect();
        stale.iter().for_each(|launch| self.drop_stale_task(agent, launch));
    }

    /// Adds an executor, whose resources count as used.
    pub(super) fn add_executor(&mut self, key: ExecutorKey, executor: Executor) {
        self.use_resources(&key.agent, &key.framework, &executor.resources);
        self.update_virtual_ports_on(&key.agent);
        self.executors.insert(key, executor);
    }

    /// Removes an executor and frees its resources. Returns whether it existed.
    pub(super) fn drop_executor(&mut self, key: &ExecutorKey) -> bool {
        let Some(executor) = self.executors.remove(key) else { return false };
        self.update_virtual_ports_on(&key.agent);
        self.free_resources(&key.agent, &key.framework, &executor.resources);
        true
    }

    /// Removes an offer and frees its resources.
    pub(super) fn drop_offer(&mut self, id: &OfferId) -> Option<Offer> {
        let offer = self.offers.remove(id, &mut self.agents)?;
        self.allocator.release(&offer.framework, &offer.resources);
        if let Some(lease) = offer.lease {
            self.allocator.count_held_offer(&offer.agent, &offer.role, lease.start, self.now.instant);
        }
        self.changed_agents.insert(offer.agent.clone());
        Some(offer)
    }

    /// Counts resources as used by a framework, in the agent's row and in the allocator. Ignores an unknown agent.
    pub(super) fn use_resources(&mut self, agent: &AgentId, framework: &FrameworkId, resources: &Resources) {
        let add = |row: &mut Agent| row.used.entry(framework.clone()).or_default().add(resources);
        if !resources.is_empty() && self.agents.update(agent, add) {
            self.allocator.hold(framework, resources);
            self.changed_agents.insert(agent.clone());
        }
    }

    /// Reverses [`State::use_resources`], and plans an early allocation round for the agent.
    pub(super) fn free_resources(&mut self, agent: &AgentId, framework: &FrameworkId, resources: &Resources) {
        let subtract = |row: &mut Agent| {
            let Some(used) = row.used.get_mut(framework) else { return };
            used.subtract_up_to(resources);
            if used.is_empty() {
                row.used.remove(framework);
            }
        };
        if self.agents.update(agent, subtract) {
            self.allocator.release(framework, resources);
            self.allocator.plan_early_round(agent, self.now.instant);
            self.changed_agents.insert(agent.clone());
        }
    }

    pub(super) fn next_offer_id(&mut self) -> OfferId {
        self.generators.last_offer += 1;
        OfferId::new(format!("{}-O{}", self.settings.master, self.generators.last_offer))
    }
}

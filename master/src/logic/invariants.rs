//! Checks the invariants of the state: indexes, sums and shares agree with the rows. For tests only, because it reads
//! the whole state.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{AgentId, CowMap, FrameworkId, OfferId, Resources, Role};

use super::networks::NetworkTable;
use super::state::State;
use super::tables::{Agent, Executor, ExecutorKey, Framework, Offer, Task, TaskKey};
use crate::allocator::Quantities;

/// Tables that were already checked.
#[derive(Clone, Debug, Default)]
pub struct CheckedTables {
    agents: CowMap<AgentId, Agent>,
    frameworks: CowMap<FrameworkId, Framework>,
    tasks: CowMap<TaskKey, Task>,
    unreachable_tasks: CowMap<TaskKey, Task>,
    executors: CowMap<ExecutorKey, Executor>,
    offers: CowMap<OfferId, Offer>,
    networks: Arc<NetworkTable>,
}

impl State {
    /// Checks all invariants. The error names the first that doesn't hold, and where.
    pub fn check_invariants(&self) -> Result<(), String> {
        self.check_invariants_since(&mut CheckedTables::default())
    }

    /// Like [`State::check_invariants`], but checks only what has changed since `checked`.
    pub fn check_invariants_since(&self, checked: &mut CheckedTables) -> Result<(), String> {
        // Each flag tells whether that table has changed. A check runs only if one of its inputs has.
        let agents_changed = !self.agents.is_same(&checked.agents);
        let frameworks_changed = !self.frameworks.is_same(&checked.frameworks);
        let tasks_changed = !self.tasks.is_same(&checked.tasks);
        let unreachable_changed = !self.tasks.unreachable().is_same(&checked.unreachable_tasks);
        let executors_changed = !self.executors.is_same(&checked.executors);
        let offers_changed = !self.offers.is_same(&checked.offers);

        if agents_changed || tasks_changed || executors_changed {
            for (id, agent) in self.agents.iter() {
                let is_row_changed = checked.agents.get(id).is_none_or(|before| !Arc::ptr_eq(before, agent));
                let name_agent = |why| format!("agent {id}: {why}");
                if is_row_changed {
                    self.check_resource_sum(id, agent).map_err(name_agent)?;
                }
                if is_row_changed || tasks_changed || executors_changed {
                    self.check_used_resources(id, agent).map_err(name_agent)?;
                }
            }
        }

        if tasks_changed || unreachable_changed {
            self.tasks.check()?;
        }
        if agents_changed || frameworks_changed || tasks_changed || unreachable_changed {
            self.check_task_owners()?;
        }
        if agents_changed || frameworks_changed || executors_changed {
            self.check_executors()?;
        }
        if agents_changed || frameworks_changed || offers_changed {
            self.check_offers()?;
        }
        if agents_changed || frameworks_changed {
            self.agents.check()?;
            self.frameworks.check()?;
        }

        self.writes.check()?;
        if !self.has_stepped_down() {
            self.check_maintenance(agents_changed)?;
            if agents_changed || tasks_changed {
                super::replicas::check(self)?;
            }
        }
        if agents_changed || offers_changed {
            self.check_allocations()?;
            self.check_accounts()?;
        }
        if agents_changed || !Arc::ptr_eq(&self.networks.table, &checked.networks) {
            self.check_networks()?;
        }
        if (tasks_changed || agents_changed || frameworks_changed || executors_changed)
            && !self.has_stepped_down()
        {
            self.check_virtual_ports()?;
        }

        *checked = CheckedTables {
            agents: self.agents.clone(),
            frameworks: self.frameworks.clone(),
            tasks: self.tasks.clone(),
            unreachable_tasks: self.tasks.unreachable().clone(),
            executors: self.executors.clone(),
            offers: self.offers.clone(),
            networks: self.networks.table.clone(),
        };
        Ok(())
    }

    /// Checks that offered, used, held and free resources add up to the total. An agent that uses more than its total must
    /// have no offers.
    fn check_resource_sum(&self, id: &AgentId, agent: &Agent) -> Result<(), String> {
        if agent.is_overcommitted() && !agent.offers.is_empty() {
            return Err(format!(
                "{:?} are used and {:?} offered of {}",
                agent.used, agent.offers, agent.total
            ));
        }
        if let Ok(free) = self.available_on(id) {
            let mut sum = free;
            sum.add(&agent.total.filter(|resource| resource.kind.shared));
            agent
                .used
                .values()
                .chain(agent.offers.values())
                .chain(agent.holds.values())
                .for_each(|part| sum.add(&part.filter(|resource| !resource.kind.shared).allocated_to(None)));
            if !(sum.contains(&agent.total) && agent.total.contains(&sum)) {
                return Err(format!("free, used, held and offered are {sum} of {}", agent.total));
            }
        }
        Ok(())
    }

    /// Checks that the used resources of an agent are those of its tasks, stale tasks and executors.
    fn check_used_resources(&self, id: &AgentId, agent: &Agent) -> Result<(), String> {
        let mut used: BTreeMap<FrameworkId, Resources> = BTreeMap::new();
        for task in self.tasks.on(id).filter(|task| !task.latest_state.is_terminal()) {
            used.entry(task.framework.clone()).or_default().add(&task.resources);
        }

        let stale_tasks =
            self.tasks.stale_on(id).map(|(launch, resources)| (&launch.task.framework, resources));
        let keys = self.executors.keys_on(id);
        let executors =
            keys.iter().filter_map(|key| Some((&key.framework, &self.executors.get(key)?.resources)));
        // Resources that a framework's operations hold count as used, too.
        for (_, row) in super::operations_on(&self.operations, id).filter(|(_, row)| !row.held.is_empty()) {
            row.framework()
                .into_iter()
                .for_each(|framework| used.entry(framework).or_default().add(&row.held));
        }
        for (framework, resources) in stale_tasks.chain(executors) {
            if !resources.is_empty() {
                used.entry(framework.clone()).or_default().add(resources);
            }
        }

        let is_consistent = used.len() == agent.used.len()
            && used.iter().all(|(id, sum)| {
                agent.used.get(id).is_some_and(|recorded| recorded.contains(sum) && sum.contains(recorded))
            });
        if is_consistent {
            Ok(())
        } else {
            Err(format!("uses {:?}, its tasks and executors {used:?}", agent.used))
        }
    }

    /// Checks that the framework and the agent of each task exist.
    fn check_task_owners(&self) -> Result<(), String> {
        if let Some(agent) = self.tasks.agents().find(|agent| !self.agents.contains(*agent)) {
            return Err(format!("tasks are on {agent}, which is not registered"));
        }
        // Keys begin with the framework id, so tasks of one framework follow each other.
        let mut checked_framework = None;
        for key in self.tasks.keys().chain(self.tasks.unreachable().keys()) {
            if checked_framework != Some(&key.framework) && !self.frameworks.contains(&key.framework) {
                return Err(format!("task {key:?} has no framework"));
            }
            checked_framework = Some(&key.framework);
        }
        Ok(())
    }

    /// Checks the table of executors, and that the agent and the framework of each exist.
    fn check_executors(&self) -> Result<(), String> {
        self.executors.check()?;
        let has_owners =
            |key: &ExecutorKey| self.frameworks.contains(&key.framework) && self.agents.contains(&key.agent);
        match self.executors.keys().find(|key| !has_owners(key)) {
            Some(key) => Err(format!("executor {key:?} has no framework or no agent")),
            None => Ok(()),
        }
    }

    /// Checks that each offer agrees with its agent, which is active, and that its framework is connected. An offer
    /// without resources lets a replica return, also to a deactivated agent.
    fn check_offers(&self) -> Result<(), String> {
        for (id, offer) in self.offers.iter() {
            let agent = self.agents.get(&offer.agent).ok_or_else(|| format!("offer {id} has no agent"))?;
            let is_for_return =
                offer.resources.is_empty() && agent.link.is_some() && !self.is_draining(&offer.agent);
            if agent.offers.get(id) != Some(&offer.resources) || !(agent.is_active() || is_for_return) {
                return Err(format!("offer {id} disagrees with agent {}", offer.agent));
            }
            if self.frameworks.get(&offer.framework).is_none_or(|row| row.stream.is_none()) {
                return Err(format!("offer {id} is held by a framework without a stream"));
            }
        }
        self.offers.check(&self.agents)
    }

    /// Checks that no address of an overlay network belongs to two agents, or to one outside of the cluster.
    fn check_networks(&self) -> Result<(), String> {
        for (name, network) in self.networks.table.iter() {
            network.check().map_err(|why| format!("network '{name}': {why}"))?;
            if let Some(agent) = network.agents.keys().find(|agent| !self.agents.is_member(agent)) {
                return Err(format!("network '{name}' has agent {agent}, which is removed"));
            }
        }
        match self.networks.needs.keys().find(|agent| !self.agents.contains(*agent)) {
            Some(agent) => Err(format!("agent {agent} has needs in networks and isn't registered")),
            None => Ok(()),
        }
    }

    /// Checks that the allocator has the free resources of each agent, and the consumption of each role with quota.
    fn check_accounts(&self) -> Result<(), String> {
        if self.has_stepped_down() {
            return Ok(());
        }
        for id in self.agents.keys() {
            let free = self.available_on(id).unwrap_or_default();
            let recorded = self.allocator.free_on(id);
            if recorded != Some(&free) {
                return Err(format!("agent {id}: {free} is free, the allocator has {recorded:?}"));
            }
        }
        for role in self.roles.stored.keys() {
            let consumed = self.consumed_by(role);
            let recorded = self.allocator.consumed(role);
            if consumed != recorded {
                return Err(format!("role {role} consumes {consumed}, the allocator has {recorded}"));
            }
        }
        Ok(())
    }

    /// Sums up the reservations of a role and those below it, and the unreserved scalars that they hold.
    pub fn consumed_by(&self, role: &Role) -> Quantities {
        let mut sum = Quantities::default();
        for agent in self.agents.values() {
            let reserved = agent.total.iter().filter(|resource| {
                resource.kind.reservations.last().is_some_and(|last| last.role.is_within(role))
            });
            let held = agent.used.values().chain(agent.offers.values()).flatten().filter(|resource| {
                let kind = &resource.kind;
                let is_allocated_to_role = kind.allocated_to.as_ref().is_some_and(|to| to.is_within(role));
                is_allocated_to_role && kind.reservations.is_empty() && !kind.shared
            });
            sum.add(&Quantities::of(reserved.chain(held)));
        }
        for (_, replica) in self.replicas.iter() {
            if replica.held.allocated_role().is_some_and(|to| to.is_within(role)) {
                sum.add(&Quantities::of(&replica.held.unreserved()));
            }
        }
        sum
    }

    /// Checks that the allocator's allocations equal the used, offered and held resources.
    fn check_allocations(&self) -> Result<(), String> {
        let mut held: BTreeMap<(Role, FrameworkId), Quantities> = BTreeMap::new();
        let mut count = |framework: &FrameworkId, resources: &Resources| {
            for resource in resources.iter().filter(|resource| !resource.kind.shared) {
                let Some(role) = resource.kind.allocated_to.clone() else { continue };
                held.entry((role, framework.clone())).or_default().add(&Quantities::of([resource]));
            }
        };
        for agent in self.agents.values() {
            agent.used.iter().for_each(|(framework, used)| count(framework, used));
        }
        self.offers.values().for_each(|offer| count(&offer.framework, &offer.resources));
        self.replicas.iter().for_each(|(id, replica)| count(&id.framework, &replica.held));
        held.retain(|_, sum| !sum.is_zero());
        let recorded: BTreeMap<_, _> = self
            .allocator
            .allocations()
            .map(|(role, framework, sum)| ((role.clone(), framework.clone()), sum.clone()))
            .collect();
        if held == recorded {
            Ok(())
        } else {
            Err(format!("{held:?} is held, the allocator has {recorded:?}"))
        }
    }
}

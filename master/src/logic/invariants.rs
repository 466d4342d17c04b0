//! Checks the invariants of the state: indexes, sums and shares agree with the rows. For tests only, because it reads
//! the whole state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{AgentId, CowMap, FrameworkId, OfferId, Resources, Role};

use super::event::Offer;
use super::executors::{Executor, ExecutorKey};
use super::networks::NetworkTable;
use super::state::{Agent, Framework, State, Task, TaskKey};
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
        let agents = !self.agents.is_same(&checked.agents);
        let frameworks = !self.frameworks.is_same(&checked.frameworks);
        let tasks = !self.tasks.is_same(&checked.tasks);
        let lost = !self.unreachable_tasks.is_same(&checked.unreachable_tasks);
        let executors = !self.executors.is_same(&checked.executors);
        let offers = !self.offers.is_same(&checked.offers);
        for (id, agent) in self.agents.iter().filter(|_| agents || tasks || executors) {
            let row = checked.agents.get(id).is_none_or(|before| !Arc::ptr_eq(before, agent));
            let sum = if row { self.check_resource_sum(id, agent) } else { Ok(()) };
            let is_checked = row || tasks || executors;
            let used = || if is_checked { self.check_used_resources(id, agent) } else { Ok(()) };
            sum.and_then(|()| used()).map_err(|why| format!("agent {id}: {why}"))?;
        }
        if tasks || lost {
            self.check_task_indexes()?;
        }
        if agents || frameworks || tasks || lost {
            self.check_task_owners()?;
        }
        if agents || frameworks || executors {
            self.check_executors()?;
        }
        if agents || frameworks || offers {
            self.check_offers()?;
        }
        if agents || frameworks {
            self.check_links()?;
        }
        let stray =
            self.registering_links.iter().find(|(_, write_id)| !self.pending_writes.contains_key(write_id));
        // After a failed write the state ignores all events, so leftovers are allowed.
        if let Some((link, write_id)) = stray.filter(|_| !self.stepped_down) {
            return Err(format!("{link:?} waits for {write_id:?}, which is not being written"));
        }
        if !self.stepped_down {
            self.check_maintenance(agents)?;
        }
        if agents || offers {
            self.check_allocations()?;
            self.check_accounts()?;
        }
        if agents || !Arc::ptr_eq(&self.networks, &checked.networks) {
            self.check_networks()?;
        }
        if (tasks || agents || frameworks || executors) && !self.stepped_down {
            self.check_virtual_ports()?;
        }
        *checked = CheckedTables {
            agents: self.agents.clone(),
            frameworks: self.frameworks.clone(),
            tasks: self.tasks.clone(),
            unreachable_tasks: self.unreachable_tasks.clone(),
            executors: self.executors.clone(),
            offers: self.offers.clone(),
            networks: self.networks.clone(),
        };
        Ok(())
    }

    /// Checks that offered, used and free resources add up to the total. An agent that uses more than its total must
    /// have no offers.
    fn check_resource_sum(&self, id: &AgentId, agent: &Agent) -> Result<(), String> {
        if !self.fits(id) && !agent.offers.is_empty() {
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
                .for_each(|part| sum.add(&part.filter(|resource| !resource.kind.shared).allocated_to(None)));
            if !(sum.contains(&agent.total) && agent.total.contains(&sum)) {
                return Err(format!("free, used and offered are {sum} of {}", agent.total));
            }
        }
        Ok(())
    }

    /// Checks that the used resources of an agent are those of its tasks, stale tasks and executors.
    fn check_used_resources(&self, id: &AgentId, agent: &Agent) -> Result<(), String> {
        let mut used: BTreeMap<FrameworkId, Resources> = BTreeMap::new();
        for key in self.tasks_on(id) {
            let task =
                self.tasks.get(&key).ok_or_else(|| format!("task {key:?} is indexed but not there"))?;
            if task.agent != *id {
                return Err(format!("task {key:?} is indexed here and on {}", task.agent));
            }
            if !task.latest_state.is_terminal() {
                used.entry(key.0).or_default().add(&task.resources);
            }
        }
        let stale_tasks = self.stale_tasks.get(id).into_iter().flatten();
        let stale_tasks = stale_tasks.map(|((key, _), resources)| (&key.0, resources));
        let keys = self.executors_of_agent.get(id).into_iter().flatten();
        let executors = keys.filter_map(|key| Some((&key.0, &self.executors.get(key)?.resources)));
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
        let same = used.len() == agent.used.len()
            && used
                .iter()
                .all(|(id, sum)| agent.used.get(id).is_some_and(|u| u.contains(sum) && sum.contains(u)));
        if same { Ok(()) } else { Err(format!("uses {:?}, its tasks and executors {used:?}", agent.used)) }
    }

    /// Checks the indexes of tasks by agent.
    fn check_task_indexes(&self) -> Result<(), String> {
        if !is_index(&self.tasks_of_agent, &self.tasks, |task| &task.agent) {
            return Err("the index of tasks by agent disagrees".to_owned());
        }
        if !is_index(&self.unreachable_of_agent, &self.unreachable_tasks, |task| &task.agent) {
            return Err("the index of unreachable tasks by agent disagrees".to_owned());
        }
        if let Some(key) = self.unreachable_tasks.keys().find(|key| self.tasks.contains(*key)) {
            return Err(format!("task {key:?} is both reachable and not"));
        }
        Ok(())
    }

    /// Checks that the framework and the agent of each task exist.
    fn check_task_owners(&self) -> Result<(), String> {
        if let Some(agent) = self.tasks_of_agent.keys().find(|agent| !self.agents.contains(*agent)) {
            return Err(format!("tasks are on {agent}, which is not registered"));
        }
        for tasks in [&self.tasks, &self.unreachable_tasks] {
            // Keys begin with the framework id, so tasks of one framework follow each other.
            let mut last = None;
            for (key, _) in tasks.iter() {
                if last != Some(&key.0) && !self.frameworks.contains(&key.0) {
                    return Err(format!("task {key:?} has no framework"));
                }
                last = Some(&key.0);
            }
        }
        Ok(())
    }

    /// Checks the index of executors by agent, and that the agent and the framework of each executor exist.
    fn check_executors(&self) -> Result<(), String> {
        let indexed: usize = self.executors_of_agent.values().map(BTreeSet::len).sum();
        let right = |(agent, keys): (&AgentId, &BTreeSet<ExecutorKey>)| {
            !keys.is_empty() && keys.iter().all(|key| key.1 == *agent && self.executors.contains(key))
        };
        if indexed != self.executors.len() || !self.executors_of_agent.iter().all(right) {
            return Err("the index of executors by agent disagrees".to_owned());
        }
        let has_owners = |key: &ExecutorKey| self.frameworks.contains(&key.0) && self.agents.contains(&key.1);
        match self.executors.keys().find(|key| !has_owners(key)) {
            Some(key) => Err(format!("executor {key:?} has no framework or no agent")),
            None => Ok(()),
        }
    }

    fn check_offers(&self) -> Result<(), String> {
        for (id, offer) in self.offers.iter() {
            let agent = self.agents.get(&offer.agent).ok_or_else(|| format!("offer {id} has no agent"))?;
            if agent.offers.get(id) != Some(&offer.resources) || !agent.active {
                return Err(format!("offer {id} disagrees with agent {}", offer.agent));
            }
            if self.frameworks.get(&offer.framework).is_none_or(|row| row.stream.is_none()) {
                return Err(format!("offer {id} is held by a framework without a stream"));
            }
        }
        let of_agents: usize = self.agents.values().map(|agent| agent.offers.len()).sum();
        let right = is_index(&self.offers_of_framework, &self.offers, |offer| &offer.framework);
        if !right || of_agents != self.offers.len() {
            return Err("the indexes of offers disagree".to_owned());
        }
        Ok(())
    }

    fn check_links(&self) -> Result<(), String> {
        let linked = self.agents.values().filter(|agent| agent.link.is_some()).count();
        let links = &self.links;
        let right = |link, id| self.agents.get(id).is_some_and(|agent| agent.link == Some(link));
        if linked != links.len() || !links.iter().all(|(link, id)| right(*link, id)) {
            return Err(format!("the index of links disagrees: {links:?}, {linked} agents have one"));
        }
        let streams = &self.streams;
        let streaming = self.frameworks.values().filter(|row| row.stream.is_some()).count();
        let right = |stream, id| self.frameworks.get(id).is_some_and(|row| row.stream == Some(stream));
        if streaming != streams.len() || !streams.iter().all(|(stream, id)| right(*stream, id)) {
            return Err("the index of streams disagrees".to_owned());
        }
        for agent in self.agents.keys() {
            if self.recovered.contains(agent)
                || self.unreachable.contains(agent)
                || self.gone.contains_key(agent)
            {
                return Err(format!("agent {agent} is registered and not"));
            }
        }
        Ok(())
    }

    /// Checks that no address of a named network belongs to two agents, or to one outside of the cluster.
    fn check_networks(&self) -> Result<(), String> {
        let is_known = |agent: &AgentId| {
            self.agents.contains(agent) || self.recovered.contains(agent) || self.unreachable.contains(agent)
        };
        for (name, network) in self.networks.iter() {
            network.check().map_err(|why| format!("network '{name}': {why}"))?;
            if let Some(agent) = network.agents.keys().find(|agent| !is_known(agent)) {
                return Err(format!("network '{name}' has agent {agent}, which is removed"));
            }
        }
        match self.network_needs.keys().find(|agent| !self.agents.contains(*agent)) {
            Some(agent) => Err(format!("agent {agent} has needs in networks and isn't registered")),
            None => Ok(()),
        }
    }

    /// Checks that the allocator has the free resources of each agent, and the consumption of each role with quota.
    fn check_accounts(&self) -> Result<(), String> {
        if self.stepped_down {
            return Ok(());
        }
        for id in self.agents.keys() {
            let (free, believed) = (self.available_on(id).unwrap_or_default(), self.allocator.free_on(id));
            if believed != Some(&free) {
                return Err(format!("agent {id}: {free} is free, the allocator has {believed:?}"));
            }
        }
        for role in self.roles.keys() {
            let (consumed, believed) = (self.consumed_by(role), self.allocator.consumed(role));
            if consumed != believed {
                return Err(format!("role {role} consumes {consumed}, the allocator has {believed}"));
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
                let is_its = kind.allocated_to.as_ref().is_some_and(|to| to.is_within(role));
                is_its && kind.reservations.is_empty() && !kind.shared
            });
            sum.add(&Quantities::of(reserved.chain(held)));
        }
        sum
    }

    /// Checks that the allocator's allocations equal the used and offered resources.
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
        held.retain(|_, sum| !sum.is_zero());
        let believed: BTreeMap<_, _> = self
            .allocator
            .allocations()
            .map(|(role, framework, sum)| ((role.clone(), framework.clone()), sum.clone()))
            .collect();
        if held == believed {
            Ok(())
        } else {
            Err(format!("{held:?} is held, the allocator has {believed:?}"))
        }
    }
}

/// Whether an index has exactly the rows of a table, each under its owner, and no owner without rows.
fn is_index<O: Ord, K: Ord + Clone, V>(
    index: &BTreeMap<O, BTreeSet<K>>,
    table: &CowMap<K, V>,
    owner: impl Fn(&V) -> &O,
) -> bool {
    let indexed: usize = index.values().map(BTreeSet::len).sum();
    let under = |owned: &O, key: &K| table.get(key).is_some_and(|row| owner(row) == owned);
    indexed == table.len()
        && index.iter().all(|(owned, keys)| !keys.is_empty() && keys.iter().all(|key| under(owned, key)))
}

//! Checks that a master reports nothing to agents and frameworks before it is in the registry.

use std::collections::{BTreeMap, BTreeSet};

use master::logic::{LinkId, OfferOut, RegistryState, SchedulerEvent, State};
use model::replicas::Replica;
use model::{AgentId, TaskState};
use wire::link::from_master::Body;
use wire::link::{NetworkAssignments, VirtualAddresses};
use wire::v1;
use wire::v1::task_status::{Reason, Source};

#[derive(Default)]
pub struct RegistryChecker {
    /// Contents of the registry: those at the takeover, and all writes since.
    pub contents: RegistryState,
    /// Agents that got a message while they were being drained.
    drained: BTreeSet<AgentId>,
    /// Agents that were informed of their registration, by link.
    registered: BTreeMap<LinkId, AgentId>,
}

impl RegistryChecker {
    /// A checker for a master that takes over a registry with these contents.
    pub fn new(contents: RegistryState) -> RegistryChecker {
        RegistryChecker { contents, ..RegistryChecker::default() }
    }

    /// Checks a message to an agent: the agent must be in the registry.
    pub fn check_agent_message(&mut self, link: LinkId, message: &Body) -> Result<(), String> {
        let id = match message {
            // Sent to agents that aren't registered.
            Body::Refused(_) | Body::Shutdown(_) => return Ok(()),
            Body::Registered(registered) => {
                let id = AgentId::from(registered.agent_id.as_str());
                self.registered.insert(link, id.clone());
                id
            }
            _ => self.registered.get(&link).cloned().ok_or("an unregistered agent gets a message")?,
        };
        if crate::maintenance::is_draining(&self.contents, &id) {
            self.drained.insert(id.clone());
        }
        match message {
            Body::NetworkAssignments(message) => self.check_assignments(&id, message)?,
            Body::RunTask(run) if self.is_returning_replica(&id, run.task.as_ref()) => {}
            Body::RunTask(_) | Body::RunTasks(_)
                if self.contents.maintenance.deactivated.contains_key(&id) =>
            {
                return Err(format!("agent {id} is deactivated and gets a task"));
            }
            Body::VirtualAddresses(message) => self.check_virtual_addresses(message)?,
            _ => {}
        }
        if self.contents.admitted.contains_key(&id) {
            return Ok(());
        }
        Err(format!("agent {id} is treated as registered but the registry hasn't it: {message:?}"))
    }

    /// Whether a task is of a replica, and no drain has begun to kill on its agent.
    fn is_returning_replica(&self, agent: &AgentId, task: Option<&wire::v1::TaskInfo>) -> bool {
        let replica = task.and_then(|task| Replica::from_labels(task.labels.as_ref()));
        replica.is_some() && !crate::maintenance::is_draining(&self.contents, agent)
    }

    /// Checks that an agent has the addresses of a message in the registry.
    fn check_assignments(&self, agent: &AgentId, message: &NetworkAssignments) -> Result<(), String> {
        for assignment in &message.networks {
            let network = self.contents.networks.get(&assignment.network);
            let member = network.and_then(|network| network.agents.get(agent));
            let blocks = assignment.blocks.iter().map(|block| format!("{}-{}", block.first, block.last));
            let sent: Vec<String> = blocks.chain(assignment.chosen.iter().cloned()).collect();
            let known: Vec<String> = member.map_or_else(Vec::new, |member| {
                let blocks = member.blocks.iter().map(ToString::to_string);
                blocks.chain(member.chosen.iter().map(ToString::to_string)).collect()
            });
            if sent != known {
                return Err(format!(
                    "agent {agent} gets {sent:?} of network '{}', the registry has {known:?}",
                    assignment.network
                ));
            }
        }
        Ok(())
    }

    /// Checks that the VIPs of a message are in the registry.
    fn check_virtual_addresses(&self, message: &VirtualAddresses) -> Result<(), String> {
        let kept = self.contents.virtual_addresses.values().map(|kept| kept.address.to_string());
        let kept: BTreeSet<String> = kept.collect();
        match message.addresses.iter().find(|entry| !kept.contains(&entry.address)) {
            Some(entry) => Err(format!("the registry hasn't the virtual address of {entry:?}")),
            None => Ok(()),
        }
    }

    /// Checks that an event for a framework agrees with the registry.
    pub fn check_framework_event(&self, event: &SchedulerEvent) -> Result<(), String> {
        match event {
            SchedulerEvent::Offers(offers) => {
                let maintenance = &self.contents.maintenance;
                let is_down = |o: &OfferOut| {
                    maintenance.schedule.machine_of(&o.agent).is_some_and(|machine| machine.is_down)
                };
                // An offer without resources only lets a replica return to its hold.
                let is_closed = |o: &OfferOut| {
                    crate::maintenance::is_draining(&self.contents, &o.offer.agent)
                        || (maintenance.deactivated.contains_key(&o.offer.agent)
                            && !o.offer.resources.is_empty())
                };
                if let Some(of) = offers.iter().find(|o| is_closed(o) || is_down(o)) {
                    return Err(format!("{} is offered, but deactivated or down", of.offer.agent));
                }
                let known = |agent| self.contents.admitted.contains_key(agent);
                match offers.iter().find(|o| !known(&o.offer.agent)) {
                    Some(of) => Err(format!("{} is offered but the registry hasn't it", of.offer.agent)),
                    None => Ok(()),
                }
            }
            SchedulerEvent::Failure { agent, executor: None }
                if self.contents.admitted.contains_key(agent) =>
            {
                Err(format!("agent {agent} is announced as lost but the registry has it"))
            }
            SchedulerEvent::Update(status, _) => self.check_status(status),
            _ => Ok(()),
        }
    }

    /// Checks a status that the master reports because of an agent's state.
    fn check_status(&self, status: &v1::TaskStatus) -> Result<(), String> {
        let Some(agent) = status.agent_id.as_ref().map(AgentId::from) else { return Ok(()) };
        let RegistryState { admitted, unreachable, gone, .. } = &self.contents;
        let is_from_master = status.source() == Source::Master;
        let is_registered = match (TaskState::from(status.state()), status.reason()) {
            _ if !is_from_master => true,
            (_, Reason::AgentRemovedByOperator) => gone.contains_key(&agent),
            // Also the end of a task on an agent that is drained before it is marked gone.
            (TaskState::GoneByOperator, _) => gone.contains_key(&agent) || self.drained.contains(&agent),
            (TaskState::Unreachable, _) => unreachable.contains_key(&agent),
            (_, Reason::AgentRemoved) => !admitted.contains_key(&agent),
            (_, Reason::AgentReregistered) => admitted.contains_key(&agent),
            _ => true,
        };
        if is_registered {
            return Ok(());
        }
        Err(format!(
            "task {} is reported as {:?} ({:?}) but the registry has no such change of agent {agent}",
            status.task_id.value,
            status.state(),
            status.reason()
        ))
    }

    /// Checks that the master's state agrees with the registry.
    pub fn check_state(&self, state: &State) -> Result<(), String> {
        let RegistryState { admitted, unreachable, gone, .. } = &self.contents;
        let shown = state.agents.len() + state.agents.recovered().len();
        let known = |agent: &AgentId| admitted.contains_key(agent);
        let members = state.agents.keys().chain(state.agents.recovered().keys());
        if let Some(agent) = members.into_iter().find(|agent| !known(agent)) {
            return Err(format!("agent {agent} is shown but the registry hasn't it"));
        }
        if shown != admitted.len()
            || !state.agents.unreachable().iter().eq(unreachable)
            || gone != state.agents.gone()
        {
            return Err("the master's lists of agents are not the registry's".to_owned());
        }
        let (shown, stored) = (&state.maintenance, &self.contents.maintenance);
        if shown.schedule != stored.schedule || !shown.deactivated.iter().eq(&stored.deactivated) {
            return Err("the master's maintenance is not the registry's".to_owned());
        }
        if *state.networks.table != self.contents.networks {
            return Err("the master's networks are not the registry's".to_owned());
        }
        if *state.vips.addresses != self.contents.virtual_addresses {
            return Err("the master's virtual addresses are not the registry's".to_owned());
        }
        Ok(())
    }
}

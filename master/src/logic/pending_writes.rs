//! Pending registry writes, each with the work that continues once it is stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{AgentId, Timestamp};
use security::access::AccessRecord;

use super::effect::Effect;
use super::ids::{CallId, LinkId, WriteId};
use super::maintenance::MaintenanceChange;
use super::networks::NetworkRound;
use super::registry::RegistryOperation;
use super::report::{AgentRegistration, AgentReport};
use super::roles::RoleWrite;
use super::secrets::SecretChange;
use super::state::State;
use super::tables::LostAgent;
use super::vips::VipChange;

/// Continuation of a registry write. The change takes effect only when the write is stored.
#[derive(Clone, Debug)]
pub enum PendingWrite {
    /// Change the membership of an agent.
    Agent(AgentWrite),
    /// Forget old unreachable and gone agents.
    Prune {
        /// Agents to remove from the unreachable list.
        unreachable: Vec<AgentId>,
        /// Agents to remove from the gone list.
        gone: Vec<AgentId>,
    },
    /// Replace the grants, and answer the call.
    Grants {
        grants: Arc<AccessRecord>,
        call: Option<CallId>,
    },
    /// Change the maintenance schedule, or the deactivation of an agent.
    Maintenance {
        change: MaintenanceChange,
        /// The call of the operator; none if a drain goes on to its next phase.
        call: Option<CallId>,
    },
    Roles(RoleWrite),
    /// Set or delete a secret, and answer the call.
    Secret {
        change: SecretChange,
        call: Option<CallId>,
    },
    /// Change claims, and answer a call if one waits.
    Claims(Option<Effect>),
    /// Change named volumes, and answer a call if one waits.
    Volumes(Option<CallId>),
    /// Change the records of replicas, and release the roots that they no longer name.
    Replicas,
    /// Change the record of a stack, and answer a call if one waits.
    Stack(Option<CallId>),
    Networks(Box<NetworkRound>),
    Vips(Vec<VipChange>),
}

impl PendingWrite {
    /// Names the change for an error message.
    pub(super) fn description(&self) -> String {
        match self {
            PendingWrite::Agent(AgentWrite { agent, change, .. }) => match change {
                AgentChange::Register(_) => format!("the new agent {agent}"),
                AgentChange::Reregister(_) => format!("the returning agent {agent}"),
                AgentChange::Remove { .. } => format!("the removal of agent {agent}"),
                AgentChange::Unreachable(_) => format!("that agent {agent} is unreachable"),
                AgentChange::Gone { .. } => format!("that agent {agent} is gone"),
            },
            PendingWrite::Roles(_) => "a change of quota or weights".to_owned(),
            PendingWrite::Prune { .. } => "the removal of old entries".to_owned(),
            PendingWrite::Grants { .. } => "a change of permissions".to_owned(),
            PendingWrite::Maintenance { .. } => "a change of maintenance".to_owned(),
            PendingWrite::Secret { change, .. } => format!("a change of the secret {}", change.path),
            PendingWrite::Claims(_) => "a change of claims".to_owned(),
            PendingWrite::Stack(_) => "a change of a stack".to_owned(),
            PendingWrite::Volumes(_) => "a change of named volumes".to_owned(),
            PendingWrite::Replicas => "a change of replicas".to_owned(),
            PendingWrite::Networks(_) => "a change of overlay networks".to_owned(),
            PendingWrite::Vips(_) => "a change of VIPs".to_owned(),
        }
    }
}

/// A write that changes an agent. Each agent has at most one at a time.
#[derive(Clone, Debug)]
pub struct AgentWrite {
    pub agent: AgentId,
    pub change: AgentChange,
    /// The link whose registration waits for this write, unless it was lost.
    pub link: Option<LinkId>,
    /// The address of a new agent that waits for this write.
    pub address: Option<String>,
    /// Whether the agent has unregistered meanwhile. Its removal follows this write.
    pub is_leaving: bool,
}

#[derive(Clone, Debug)]
pub enum AgentChange {
    /// Admit a new agent.
    Register(Box<AgentRegistration>),
    /// Admit an agent that has an id, or update its info.
    Reregister(Box<AgentReport>),
    /// Remove an agent. `successor` is a new agent at the same address, which registers afterwards.
    Remove {
        cause: RemovalReason,
        successor: Option<Box<AgentRegistration>>,
    },
    Unreachable(Arc<LostAgent>),
    /// Mark an agent gone, and answer the call. There is no call when a drain has finished.
    Gone {
        at: Timestamp,
        call: Option<CallId>,
    },
}

impl AgentWrite {
    pub(super) fn new(agent: &AgentId, change: AgentChange) -> AgentWrite {
        AgentWrite { agent: agent.clone(), change, link: None, address: None, is_leaving: false }
    }
}

/// The writes that the registry has not confirmed yet, with indexes of those that change agents.
#[derive(Debug, Default)]
pub struct PendingWrites {
    last_id: u64,
    rows: BTreeMap<WriteId, PendingWrite>,
    by_agent: BTreeMap<AgentId, WriteId>,
    by_link: BTreeMap<LinkId, AgentId>,
    by_address: BTreeMap<String, AgentId>,
}

impl PendingWrites {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &PendingWrite> {
        self.rows.values()
    }

    /// Whether a change of an agent is being written.
    pub(super) fn is_changing(&self, agent: &AgentId) -> bool {
        self.by_agent.contains_key(agent)
    }

    /// The agent whose write a link waits for.
    pub(super) fn on_link(&self, link: LinkId) -> Option<&AgentId> {
        self.by_link.get(&link)
    }

    /// The agent whose write a new agent at an address waits for.
    pub(super) fn at_address(&self, address: &str) -> Option<&AgentId> {
        self.by_address.get(address)
    }

    pub(super) fn is_marking_gone(&self, agent: &AgentId) -> bool {
        let write = self.by_agent.get(agent).and_then(|id| self.rows.get(id));
        matches!(write, Some(PendingWrite::Agent(AgentWrite { change: AgentChange::Gone { .. }, .. })))
    }

    pub(super) fn change_mut(&mut self, agent: &AgentId) -> Option<&mut AgentChange> {
        Some(&mut self.of_agent(agent)?.change)
    }

    /// Schedules an agent's removal after its pending write. Returns whether there is one.
    pub(super) fn mark_leaving(&mut self, agent: &AgentId) -> bool {
        self.of_agent(agent).map(|write| write.is_leaving = true).is_some()
    }

    /// Attaches a link to an agent's write. Returns the link that it replaces, if that is another one.
    pub(super) fn attach(&mut self, agent: &AgentId, link: LinkId) -> Option<LinkId> {
        let previous = self.of_agent(agent)?.link.replace(link).filter(|previous| *previous != link);
        self.by_link.insert(link, agent.clone());
        previous.inspect(|previous| drop(self.by_link.remove(previous)))
    }

    /// Forgets a lost link. The write that it was waiting for continues without one.
    pub(super) fn detach(&mut self, link: LinkId) {
        if let Some(agent) = self.by_link.remove(&link)
            && let Some(write) = self.of_agent(&agent)
        {
            write.link = None;
        }
    }

    pub(super) fn remove(&mut self, id: WriteId) -> Option<PendingWrite> {
        let pending = self.rows.remove(&id)?;
        if let PendingWrite::Agent(write) = &pending {
            self.by_agent.remove(&write.agent);
            if let Some(link) = &write.link {
                self.by_link.remove(link);
            }
            if let Some(address) = &write.address {
                self.by_address.remove(address);
            }
        }
        Some(pending)
    }

    /// Checks that each waiting link belongs to a pending write of its agent.
    pub(super) fn check(&self) -> Result<(), String> {
        for (link, agent) in &self.by_link {
            let pending = self.by_agent.get(agent).and_then(|id| self.rows.get(id));
            if !matches!(pending, Some(PendingWrite::Agent(write)) if write.link == Some(*link)) {
                return Err(format!(
                    "{link:?} waits for a change of agent {agent}, which is not being written"
                ));
            }
        }
        Ok(())
    }

    fn insert(&mut self, pending: PendingWrite) -> WriteId {
        self.last_id += 1;
        let id = WriteId(self.last_id);
        if let PendingWrite::Agent(write) = &pending {
            self.by_agent.insert(write.agent.clone(), id);
            self.by_link.extend(write.link.map(|link| (link, write.agent.clone())));
            self.by_address.extend(write.address.clone().map(|address| (address, write.agent.clone())));
        }
        self.rows.insert(id, pending);
        id
    }

    fn of_agent(&mut self, agent: &AgentId) -> Option<&mut AgentWrite> {
        match self.rows.get_mut(self.by_agent.get(agent)?)? {
            PendingWrite::Agent(write) => Some(write),
            _ => None,
        }
    }
}

impl State {
    /// Requests a registry write. `pending` continues when it is stored.
    pub(super) fn persist(&mut self, change: RegistryOperation, pending: PendingWrite) {
        let write_id = self.writes.insert(pending);
        self.effects.push(Effect::Persist { write_id, change });
    }

    /// Requests a write that changes an agent, which is not offered meanwhile.
    pub(super) fn persist_agent(&mut self, change: RegistryOperation, write: AgentWrite) {
        self.changed_agents.insert(write.agent.clone());
        self.persist(change, PendingWrite::Agent(write));
    }
}

/// Why an agent is removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovalReason {
    /// A new agent registered at its address.
    Replaced,
    /// The agent unregistered.
    Unregistered,
    /// An operator brought its machine down.
    MachineDown,
}

impl RemovalReason {
    /// Explanation for the statuses of the agent's tasks.
    pub fn text(self) -> &'static str {
        match self {
            RemovalReason::Replaced => "a new agent registered at the same address",
            RemovalReason::Unregistered => "the agent unregistered",
            // Mesos: same message.
            RemovalReason::MachineDown => "Operator initiated 'Machine DOWN'",
        }
    }
}

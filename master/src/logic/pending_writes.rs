//! Pending registry writes, each with the work that continues once it is stored.

use std::sync::Arc;

use model::{AgentId, Timestamp};
use security::access::Grants;

use super::event::{CallId, LinkId};
use super::maintenance::MaintenanceChange;
use super::networks::NetworkRound;
use super::report::{AgentRegistration, AgentReport};
use super::roles::RoleWrite;
use super::secrets::SecretChange;
use super::state::LostAgent;
use super::virtual_addresses::VirtualAddressChange;

/// Continuation of a registry write. The change takes effect only when the write is stored.
#[derive(Clone, Debug)]
pub enum PendingWrite {
    /// Admit a new agent.
    Register {
        agent: AgentId,
        /// Link of the agent; none if it was lost meanwhile.
        link: Option<LinkId>,
        registration: Box<AgentRegistration>,
    },
    /// Admit a known, recovered, unreachable or unknown agent that has an id, or update its info.
    Reregister {
        agent: AgentId,
        /// Link of the agent; none if it was lost meanwhile.
        link: Option<LinkId>,
        report: Box<AgentReport>,
    },
    /// Remove an agent that left.
    Remove {
        agent: AgentId,
        cause: RemovalReason,
        /// The registration that waits for this removal: a new agent at the same address.
        then: Option<Box<(LinkId, AgentRegistration)>>,
    },
    /// Mark an agent unreachable.
    Unreachable {
        agent: AgentId,
        /// Time and address of the loss.
        lost: Arc<LostAgent>,
    },
    /// Mark an agent gone.
    Gone {
        agent: AgentId,
        at: Timestamp,
        /// The call of the operator, which is answered then; none at the end of a drain.
        call: Option<CallId>,
    },
    /// Forget old unreachable and gone agents.
    Prune {
        /// Agents to remove from the unreachable list.
        unreachable: Vec<AgentId>,
        /// Agents to remove from the gone list.
        gone: Vec<AgentId>,
    },
    /// Replace the grants, and answer the call.
    Grants { grants: Arc<Grants>, call: Option<CallId> },
    /// Change the maintenance schedule, or the deactivation of an agent.
    Maintenance {
        change: MaintenanceChange,
        /// The call of the operator; none if a drain goes on to its next phase.
        call: Option<CallId>,
    },
    /// Change quota and weights.
    Roles(RoleWrite),
    /// Set or delete a secret, and answer the call.
    Secret { change: SecretChange, call: CallId },
    /// Change claims, and answer a call if one waits.
    Claims(Option<super::claims::ClaimAnswer>),
    /// Change named networks.
    Networks(Box<NetworkRound>),
    /// Change virtual addresses.
    VirtualAddresses(Vec<VirtualAddressChange>),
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
            // Mesos: this text.
            RemovalReason::MachineDown => "Operator initiated 'Machine DOWN'",
        }
    }
}

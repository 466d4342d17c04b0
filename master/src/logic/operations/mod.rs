//! Operations on reservations and persistent volumes, from their start to the acknowledgement of their status.
//!
//! The master converts an agent's total at once and sends the operation down the agent's link, where everything that
//! depends on it follows in order. It stores nothing: the agent's checkpoint is the only record. So the report of a
//! returning agent replaces what the master had, and an operation that is missing there has never happened.

mod feedback;
mod permissions;
mod requests;
#[cfg(test)]
mod tests;
mod validate;

use std::sync::Arc;
use std::time::Duration;

use model::{AgentId, FrameworkId, Resources, Timestamp};
use wire::v1::OperationState;
use wire::{link, v1};

use super::event::CallId;
use super::state::State;

pub(super) use feedback::{
    acknowledge, on_agent_removed, on_done, on_framework_removed, on_report, on_subscribed, on_timer,
    reconcile,
};
pub(super) use requests::{of_framework, of_operator, refuse};
pub(super) use validate::disk_info;
pub(crate) use validate::valid_resource;

/// Key of an operation in the table: its agent and its uuid.
pub type OperationKey = (AgentId, [u8; 16]);

/// An operation that is pending, or whose status is not acknowledged yet.
#[derive(Clone, Debug)]
pub struct Operation {
    /// As GET_OPERATIONS shows it. Its resources have the format of RESERVATION_REFINEMENT.
    pub message: v1::Operation,
    /// Disk that a framework's SHRINK_VOLUME frees. It counts as used by the framework while the operation is pending.
    pub(super) held: Resources,
    /// The operator's call that waits for the agent.
    call: Option<CallId>,
    /// Time of the next timer, and the interval before it.
    timer: Option<(Timestamp, Duration)>,
}

impl Operation {
    fn new(message: v1::Operation) -> Operation {
        Operation { message, held: Resources::none(), call: None, timer: None }
    }

    /// Whether the agent has not reported the end yet.
    pub fn is_pending(&self) -> bool {
        self.message.latest_status.state() == OperationState::OperationPending
    }

    /// The framework that requested it; none for an operator.
    pub fn framework(&self) -> Option<FrameworkId> {
        self.message.framework_id.as_ref().map(FrameworkId::from)
    }

    /// The framework that gets its statuses. Mesos: only operations with an id have feedback.
    fn receiver(&self) -> Option<FrameworkId> {
        self.framework().filter(|_| self.message.info.id.is_some())
    }

    fn is_of(&self, framework: &FrameworkId) -> bool {
        self.message.framework_id.as_ref().is_some_and(|id| id.value == framework.as_str())
    }

    /// A status that the master makes. It has no uuid, and needs no acknowledgement.
    fn status(&self, state: OperationState, message: Option<&str>) -> v1::OperationStatus {
        v1::OperationStatus {
            operation_id: self.message.info.id.clone(),
            state: state.into(),
            message: message.map(str::to_owned),
            agent_id: self.message.agent_id.clone(),
            ..Default::default()
        }
    }
}

/// The operations of one agent in a table.
pub fn operations_on<'a>(
    table: &'a model::CowMap<OperationKey, Operation>,
    agent: &AgentId,
) -> impl Iterator<Item = (&'a OperationKey, &'a Arc<Operation>)> + use<'a> {
    table.range((agent.clone(), [0; 16])..=(agent.clone(), [0xff; 16]))
}

/// Gives an agent the total that results from a valid operation, and sends the operation to it.
fn start(
    state: &mut State,
    agent: &AgentId,
    framework: Option<&FrameworkId>,
    (info, total): (v1::offer::Operation, Resources),
) -> OperationKey {
    let key = (agent.clone(), state.launch_id_random.uuid());
    let mut row = Operation::new(v1::Operation {
        framework_id: framework.map(Into::into),
        agent_id: Some(agent.into()),
        info,
        uuid: v1::Uuid { value: key.1.to_vec().into() },
        ..Default::default()
    });
    row.message.latest_status = row.status(OperationState::OperationPending, None);
    if let Some(agent) = state.agents.get_mut(agent) {
        agent.total = total;
    }
    state.changed_agents.insert(agent.clone());
    state.send_to_agent(agent, link::ApplyOperation { operation: Some(row.message.clone()) });
    state.operations.insert(key.clone(), row);
    key
}

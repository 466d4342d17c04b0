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

use model::{AgentId, FrameworkId, Resources};
use wire::v1::OperationState;
use wire::{link, v1};

use super::state::State;
use super::tables::{Operation, OperationKey};

pub(super) use feedback::{
    acknowledge, on_agent_removed, on_done, on_framework_removed, on_report, on_subscribed, on_timer,
    reconcile,
};
pub(super) use requests::{of_framework, of_operator, refuse};
pub(super) use validate::MAX_CHECKPOINTED;
pub(super) use validate::disk_info;
pub(crate) use validate::valid_resource;

/// Gives an agent the total that results from a valid operation, and sends the operation to it.
fn start(
    state: &mut State,
    agent: &AgentId,
    framework: Option<&FrameworkId>,
    info: v1::offer::Operation,
    total: Resources,
) -> OperationKey {
    let key = OperationKey { agent: agent.clone(), uuid: state.generators.uuids.uuid() };
    let mut row = Operation::new(v1::Operation {
        framework_id: framework.map(Into::into),
        agent_id: Some(agent.into()),
        info,
        uuid: v1::Uuid { value: key.uuid.to_vec().into() },
        ..Default::default()
    });
    row.message.latest_status = row.status(OperationState::OperationPending, None);
    state.agents.update(agent, |row| row.total = total);
    state.changed_agents.insert(agent.clone());
    state.send_to_agent(agent, link::ApplyOperation { operation: Some(row.message.clone()) });
    state.operations.insert(key.clone(), row);
    key
}

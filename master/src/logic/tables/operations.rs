//! The table of operations on reservations and persistent volumes.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use model::{AgentId, CowMap, FrameworkId, Instant, Resources};
use wire::v1;
use wire::v1::OperationState;

use crate::logic::ids::CallId;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationKey {
    pub agent: AgentId,
    pub uuid: [u8; 16],
}

/// An operation that is pending, or whose status is not acknowledged yet.
#[derive(Clone, Debug)]
pub struct Operation {
    /// As GET_OPERATIONS shows it. Its resources have the format of RESERVATION_REFINEMENT.
    pub message: v1::Operation,
    /// The part of the disk that a framework's SHRINK_VOLUME frees, and that the next offer lacks. It counts as used by the framework while the operation is pending.
    pub(in crate::logic) held: Resources,
    /// The operator's call that waits for the agent.
    pub(in crate::logic) call: Option<CallId>,
    /// Time of the next timer, and the interval before it.
    pub(in crate::logic) timer: Option<(Instant, Duration)>,
}

impl Operation {
    pub fn new(message: v1::Operation) -> Operation {
        Operation { message, held: Resources::none(), call: None, timer: None }
    }

    /// Whether the agent has not reported the result yet.
    pub fn is_pending(&self) -> bool {
        self.message.latest_status.state() == OperationState::OperationPending
    }

    /// The framework that requested it; none for an operator.
    pub fn framework(&self) -> Option<FrameworkId> {
        self.message.framework_id.as_ref().map(FrameworkId::from)
    }

    /// The framework that gets its statuses. Mesos: only operations with an id have feedback.
    pub fn receiver(&self) -> Option<FrameworkId> {
        if self.message.info.id.is_some() { self.framework() } else { None }
    }

    pub fn is_of(&self, framework: &FrameworkId) -> bool {
        self.message.framework_id.as_ref().is_some_and(|id| id.value == framework.as_str())
    }

    /// A status that the master makes. It has no uuid, and needs no acknowledgement.
    pub fn status(&self, state: OperationState, message: Option<&str>) -> v1::OperationStatus {
        v1::OperationStatus {
            operation_id: self.message.info.id.clone(),
            state: state.into(),
            message: message.map(str::to_owned),
            agent_id: self.message.agent_id.clone(),
            ..Default::default()
        }
    }
}

/// The operations of one agent in a table or its snapshot.
pub fn operations_on<'a>(
    table: &'a CowMap<OperationKey, Operation>,
    agent: &AgentId,
) -> impl Iterator<Item = (&'a OperationKey, &'a Arc<Operation>)> + use<'a> {
    let key = |uuid| OperationKey { agent: agent.clone(), uuid };
    table.range(key([0; 16])..=key([0xff; 16]))
}

/// Operations that are pending, or whose status is not acknowledged yet. The key order is their index by agent.
#[derive(Debug, Default)]
pub struct Operations {
    rows: CowMap<OperationKey, Operation>,
}

impl Deref for Operations {
    type Target = CowMap<OperationKey, Operation>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl Operations {
    /// The operations on an agent, copied out for loops that change the table.
    pub fn on(&self, agent: &AgentId) -> Vec<(OperationKey, Arc<Operation>)> {
        operations_on(self, agent).map(|(key, row)| (key.clone(), row.clone())).collect()
    }

    /// The operations of a framework, copied out for loops that change the table.
    pub fn of(&self, framework: &FrameworkId) -> Vec<(OperationKey, Arc<Operation>)> {
        let rows = self.iter().filter(|(_, row)| row.is_of(framework));
        rows.map(|(key, row)| (key.clone(), row.clone())).collect()
    }

    pub fn insert(&mut self, key: OperationKey, operation: Operation) {
        self.rows.insert(key, operation);
    }

    pub fn get_mut(&mut self, key: &OperationKey) -> Option<&mut Operation> {
        self.rows.get_mut(key)
    }

    pub fn remove(&mut self, key: &OperationKey) {
        self.rows.remove(key);
    }
}

//! Statuses of operations: from agents to frameworks, their acknowledgement, and RECONCILE_OPERATIONS.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use model::{AgentId, FrameworkId};
use wire::v1::OperationState;
use wire::v1::scheduler::call::reconcile_operations;
use wire::{link, v1};

use crate::logic::call_error::CallError;
use crate::logic::counters::CounterName;
use crate::logic::effect::{Effect, SchedulerEvent};
use crate::logic::ids::LinkId;
use crate::logic::state::State;
use crate::logic::tables::{Operation, OperationKey, operations_on};
use crate::logic::timers::Timer;

/// First interval after which a status is sent again; it doubles. Mesos: 10 s.
const FIRST_RETRY: Duration = Duration::from_secs(10);
/// Maximum retry interval. Mesos: 10 min, after which the master also acknowledges for frameworks that it doesn't know.
const MAX_RETRY: Duration = Duration::from_secs(600);

/// Handles the result of an operation that an agent reports.
pub(in crate::logic) fn on_done(
    state: &mut State,
    link: LinkId,
    uuid: [u8; 16],
    status: v1::OperationStatus,
) {
    state.counters.increment(CounterName::OperationStatusUpdate);
    let key = state.agents.on_link(link).map(|agent| OperationKey { agent: agent.clone(), uuid });
    match key.filter(|key| state.operations.get(key).is_some_and(|row| row.is_pending())) {
        Some(key) => {
            state.counters.increment(CounterName::ValidOperationUpdates);
            finish(state, &key, status);
            deliver(state, &key, FIRST_RETRY);
        }
        None => state.counters.increment(CounterName::InvalidOperationUpdates),
    }
}

/// Replaces the operations of an agent with those that it reports when it registers again.
pub(in crate::logic) fn on_report(state: &mut State, agent: &AgentId, reported: Vec<v1::Operation>) {
    let with_key = |message: v1::Operation| {
        let uuid = <[u8; 16]>::try_from(&*message.uuid.value).ok()?;
        Some((OperationKey { agent: agent.clone(), uuid }, message))
    };
    let reported: BTreeMap<OperationKey, v1::Operation> = reported.into_iter().filter_map(with_key).collect();

    for (key, row) in state.operations.on(agent).into_iter().filter(|(key, _)| !reported.contains_key(key)) {
        if row.is_pending() {
            let why = "The agent reregistered without the operation, so it was not applied";
            let status = row.status(OperationState::OperationDropped, Some(why));
            finish(state, &key, status.clone());
            send(state, &row, status);
        }
        remove(state, &key);
    }

    for (key, message) in reported {
        // A pending operation finishes with the reported status. One that this master doesn't know is added.
        match state.operations.get(&key).map(|row| row.is_pending()) {
            Some(true) => finish(state, &key, message.latest_status),
            Some(false) => {}
            None => state.operations.insert(key.clone(), Operation::new(message)),
        }
        deliver(state, &key, FIRST_RETRY);
    }
}

/// Stores the last status of a pending operation, and answers the operator who waits for it.
fn finish(state: &mut State, key: &OperationKey, status: v1::OperationStatus) {
    let Some(row) = state.operations.get_mut(key) else { return };
    let kind = row.message.info.r#type();
    let result = status.state();
    let has_failed = result != OperationState::OperationFinished;
    let failure = has_failed
        .then(|| format!("{} failed on agent {}: {}", kind.as_str_name(), key.agent, status.message()));
    row.message.statuses = vec![status.clone()];
    row.message.latest_status = status;
    state.counters.operation(kind, result);
    failure.iter().for_each(|why| tracing::warn!("{why}"));
    answer(state, key, failure.map_or(Ok(()), |why| Err(CallError::Conflict(why))));
    release(state, key);
}

/// Answers the operator who waits for an operation, if there is one.
fn answer(state: &mut State, key: &OperationKey, outcome: Result<(), CallError>) {
    if let Some(call) = state.operations.get_mut(key).and_then(|row| row.call.take()) {
        state.effects.push(Effect::Answer { call, outcome });
    }
}

/// Frees the resources that an operation holds.
fn release(state: &mut State, key: &OperationKey) {
    let Some(row) = state.operations.get_mut(key).filter(|row| !row.held.is_empty()) else { return };
    if let (held, Some(framework)) = (std::mem::take(&mut row.held), row.framework()) {
        state.free_resources(&key.agent, &framework, &held);
    }
}

/// Removes an operation and frees what it holds. An operator who still waits for it gets a success.
fn remove(state: &mut State, key: &OperationKey) {
    answer(state, key, Ok(()));
    release(state, key);
    state.operations.remove(key);
}

/// Sends the status of a finished operation to its framework, and again after `retry`. If there is no framework to
/// acknowledge it, the master does.
fn deliver(state: &mut State, key: &OperationKey, retry: Duration) {
    let Some(row) = state.operations.get(key).cloned() else { return };
    if row.receiver().is_none_or(|framework| state.frameworks.is_completed(&framework)) {
        return forget(state, key);
    }
    send(state, &row, row.message.latest_status.clone());
    set_timer(state, key, retry);
}

fn send(state: &mut State, row: &Operation, status: v1::OperationStatus) {
    if let Some(framework) = row.receiver() {
        state.send_to_framework(&framework, SchedulerEvent::UpdateOperation(Box::new(status)));
    }
}

/// Removes a finished operation here and on its agent. An agent that is disconnected reports it again.
fn forget(state: &mut State, key: &OperationKey) {
    state.send_to_agent(&key.agent, link::AcknowledgeOperation { operation_uuid: key.uuid.to_vec().into() });
    remove(state, key);
}

/// Sets the timer of an operation. The row keeps the interval, from which the next retry's is computed.
pub(super) fn set_timer(state: &mut State, key: &OperationKey, interval: Duration) {
    let due = state.now + interval;
    if let Some(row) = state.operations.get_mut(key) {
        row.timer = Some((due, interval));
        state.timers.set(due, Timer::Operation(key.clone()));
    }
}

/// Answers an operator whose agent is slow, or repeats a status that is not acknowledged.
pub(in crate::logic) fn on_timer(state: &mut State, key: &OperationKey) {
    let Some(row) = state.operations.get(key) else { return };
    let Some((_, interval)) = row.timer.filter(|(due, _)| *due <= state.now) else { return };
    if row.is_pending() {
        answer(state, key, Ok(()));
    } else if interval >= MAX_RETRY && row.receiver().is_none_or(|id| !state.frameworks.contains(&id)) {
        forget(state, key);
    } else {
        deliver(state, key, Backoff::new(FIRST_RETRY, MAX_RETRY).after(interval));
    }
}

/// Executes ACKNOWLEDGE_OPERATION_STATUS. `uuid` identifies the status. Mesos: ignored while the agent is disconnected.
pub(in crate::logic) fn acknowledge(
    state: &mut State,
    framework: &FrameworkId,
    agent: &AgentId,
    id: &v1::OperationId,
    uuid: &[u8],
) {
    let is_acknowledged = |row: &Operation| {
        let status = &row.message.latest_status;
        row.is_of(framework)
            && row.message.info.id.as_ref() == Some(id)
            && status.uuid.as_ref().is_some_and(|status_uuid| status_uuid.value == uuid)
    };
    let acknowledged = operations_on(&state.operations, agent).find(|(_, row)| is_acknowledged(row));
    let is_connected = state.agents.is_connected(agent);
    match acknowledged.map(|(key, _)| key.clone()) {
        Some(key) if is_connected => {
            state.counters.increment(CounterName::ValidOperationAcknowledgements);
            forget(state, &key);
        }
        _ => state.counters.increment(CounterName::InvalidOperationAcknowledgements),
    }
}

/// Sends a framework that has subscribed the statuses that it has not acknowledged.
pub(in crate::logic) fn on_subscribed(state: &mut State, framework: &FrameworkId) {
    for (_, row) in state.operations.of(framework).into_iter().filter(|(_, row)| !row.is_pending()) {
        send(state, &row, row.message.latest_status.clone());
    }
}

/// Forgets the finished operations of a removed framework. Its reservations and volumes stay.
pub(in crate::logic) fn on_framework_removed(state: &mut State, framework: &FrameworkId) {
    for (key, row) in state.operations.of(framework) {
        if row.is_pending() { release(state, &key) } else { forget(state, &key) }
    }
}

/// Removes the operations of an agent that is unreachable or gone. Mesos: each gets a status and counts in
/// the metrics, also a finished one.
pub(in crate::logic) fn on_agent_removed(state: &mut State, agent: &AgentId) {
    let (result, why) = if state.agents.gone().contains_key(agent) {
        (OperationState::OperationGoneByOperator, "Agent has been marked gone")
    } else if state.agents.unreachable().contains(agent) {
        (OperationState::OperationUnreachable, "Agent was marked unreachable")
    } else {
        (OperationState::OperationUnreachable, "Agent was removed")
    };
    for (key, row) in state.operations.on(agent) {
        state.counters.operation(row.message.info.r#type(), result);
        send(state, &row, row.status(result, Some(why)));
        remove(state, &key);
    }
}

/// Executes RECONCILE_OPERATIONS: sends the status of each requested operation or, for an empty list, of all.
pub(in crate::logic) fn reconcile(
    state: &mut State,
    framework: &FrameworkId,
    requested: Vec<reconcile_operations::Operation>,
) {
    let rows = state.operations.of(framework);
    // Without a UUID, the status needs no acknowledgement.
    let latest = |row: &Operation| v1::OperationStatus { uuid: None, ..row.message.latest_status.clone() };
    if requested.is_empty() {
        return rows.iter().for_each(|(_, row)| send(state, row, latest(row)));
    }
    // Mesos: an operation is found by its id alone.
    let by_id: BTreeMap<&str, &Arc<Operation>> =
        rows.iter().filter_map(|(_, row)| Some((&*row.message.info.id.as_ref()?.value, row))).collect();
    for request in requested {
        let status = match by_id.get(&*request.operation_id.value) {
            Some(row) => latest(row),
            None => unknown_status(state, request),
        };
        state.send_to_framework(framework, SchedulerEvent::UpdateOperation(Box::new(status)));
    }
}

/// Status of an operation that this master doesn't have, by the state of its agent. Mesos: same messages.
fn unknown_status(state: &State, request: reconcile_operations::Operation) -> v1::OperationStatus {
    use OperationState::{
        OperationGoneByOperator, OperationRecovering, OperationUnknown, OperationUnreachable,
    };

    let (operation_state, why) = match request.agent_id.as_ref().map(AgentId::from) {
        None => (OperationUnknown, "Operation is unknown and no 'agent_id' was provided"),
        Some(agent) if state.agents.recovered().contains(&agent) => {
            (OperationRecovering, "Agent is recovered but has not re-registered")
        }
        Some(agent) if state.agents.contains(&agent) => (OperationUnknown, "Operation is unknown"),
        Some(agent) if state.agents.unreachable().contains(&agent) => {
            (OperationUnreachable, "Agent is unreachable")
        }
        Some(agent) if state.agents.gone().contains_key(&agent) => {
            (OperationGoneByOperator, "Agent marked gone by operator")
        }
        Some(_) => (OperationUnknown, "Both operation and agent are unknown"),
    };

    v1::OperationStatus {
        operation_id: Some(request.operation_id),
        state: operation_state.into(),
        message: Some(format!("Reconciliation: {why}")),
        agent_id: request.agent_id,
        resource_provider_id: request.resource_provider_id,
        ..Default::default()
    }
}

//! Removal of agents that are unreachable, unregistered or marked gone. Each removal takes effect only when the
//! registry has stored it.

use std::sync::Arc;

use model::{AgentId, TaskState, Timestamp};
use security::Caller;
use wire::link;
use wire::v1::task_status::Reason;

use super::call_error::CallError;
use super::counters::CounterName;
use super::effect::{Effect, SchedulerEvent};
use super::event::{CallId, LinkId};
use super::pending_writes::{PendingWrite, RemovalReason};
use super::registry::RegistryOperation;
use super::report::AgentRegistration;
use super::state::{LostAgent, State, Task};
use super::status::StatusUpdate;
use super::watch::OperatorEvent;
use super::{agents, executors, networks, offers, operations};

/// Kind of a removal.
#[derive(Clone, Copy, Debug)]
enum AgentRemoval {
    /// The agent doesn't answer, but may come back.
    Unreachable(Timestamp),
    /// The agent left for good.
    Removed(RemovalReason),
    /// An operator marked the agent gone.
    Gone,
}

/// Has the registry mark an agent unreachable, unless another change of the agent is being written.
pub(super) fn mark_unreachable(state: &mut State, agent: &AgentId) {
    if state.transitions.contains_key(agent) {
        return;
    }
    let facts = state.agents.get(agent).map(|row| &row.facts);
    let info = facts.map(|facts| &facts.info).or_else(|| state.recovered.get(agent).map(|info| &**info));
    let lost = Arc::new(LostAgent::new(state.now, info, facts.map(|facts| &*facts.address)));
    tracing::warn!(
        agent_id = %agent, address = %lost.address, hostname = %lost.hostname,
        "agent does not answer; marking it unreachable"
    );
    offers::rescind_of_agent(state, agent);
    let pending = PendingWrite::Unreachable { agent: agent.clone(), lost: lost.clone() };
    state.persist(agent, RegistryOperation::MarkUnreachable(agent.clone(), lost), pending);
}

/// Handles the message of an agent that ended its tasks and leaves for good.
pub(super) fn unregister(state: &mut State, link: LinkId) {
    state.counters.increment(CounterName::UnregisterAgent);
    let registering = || state.pending_writes.get(state.registering_links.get(&link)?)?.agent();
    let Some(agent) = state.links.get(&link).or_else(registering).cloned() else { return };
    if state.transitions.contains_key(&agent) {
        // Another change of the agent is being written. The removal follows after it.
        state.leaving.insert(agent);
    } else {
        remove_unregistered(state, &agent);
    }
}

/// Removes an agent that unregistered while another change of it was being written.
pub(super) fn resume_unregistration(state: &mut State, agent: &AgentId) {
    let member = state.agents.contains(agent) || state.unreachable.contains(agent);
    if member && !state.transitions.contains_key(agent) {
        remove_unregistered(state, agent);
    }
}

fn remove_unregistered(state: &mut State, agent: &AgentId) {
    offers::rescind_of_agent(state, agent);
    let pending =
        PendingWrite::Remove { agent: agent.clone(), cause: RemovalReason::Unregistered, then: None };
    state.persist(agent, RegistryOperation::Remove(agent.clone()), pending);
}

/// Executes MARK_AGENT_GONE.
pub(super) fn mark_gone(state: &mut State, (call, caller): (CallId, &Caller), agent: AgentId) {
    let known = state.agents.contains(&agent)
        || state.recovered.contains(&agent)
        || state.unreachable.contains(&agent);
    let outcome = if state.gone.contains_key(&agent) {
        Ok(())
    } else if state.transitions.contains_key(&agent) {
        Err(CallError::InTransition(agent))
    } else if !known {
        Err(CallError::UnknownAgent(agent))
    } else {
        tracing::warn!(agent_id = %agent, "agent marked gone by {}", caller.name);
        offers::rescind_of_agent(state, &agent);
        let pending = PendingWrite::Gone { agent: agent.clone(), at: state.now, call };
        state.persist(&agent, RegistryOperation::MarkGone(agent.clone(), state.now), pending);
        return;
    };
    state.effects.push(Effect::Answer { call, outcome });
}

/// Continues when the registry has stored that an agent is unreachable.
pub(super) fn finish_unreachable(state: &mut State, agent: &AgentId, lost: Arc<LostAgent>) {
    state.counters.increment(CounterName::UnreachableCompleted);
    if state.agents.contains(agent) {
        state.counters.increment(CounterName::Removals);
        state.counters.increment(CounterName::RemovalsUnhealthy);
    } else if state.recovered.contains(agent) {
        state.counters.increment(CounterName::RecoveryRemovals);
    }
    let since = lost.since;
    state.unreachable.insert_arc(agent.clone(), lost);
    remove_agent(state, agent, AgentRemoval::Unreachable(since));
    networks::on_agent_lost(state, agent);
}

/// Continues when the registry has stored that an agent was removed. `then` is the registration of a new agent at the
/// same address, which waited for that.
pub(super) fn finish_removal(
    state: &mut State,
    agent: &AgentId,
    cause: RemovalReason,
    then: Option<(LinkId, AgentRegistration)>,
) {
    if let Some(row) = state.agents.get(agent) {
        tracing::info!(agent_id = %agent, address = %row.facts.address, "agent removed: {}", cause.text());
        state.counters.increment(CounterName::Removals);
        state.counters.increment(match cause {
            RemovalReason::Replaced => CounterName::RemovalsRegistered,
            RemovalReason::Unregistered => CounterName::RemovalsUnregistered,
        });
    }
    if state.unreachable.remove(agent).is_some() {
        let end = (TaskState::Gone, Reason::AgentRemoved, format!("Agent removed: {}", cause.text()));
        end_unreachable_tasks(state, agent, end);
    }
    state.owners.remove(agent);
    let address = state.agents.get(agent).map(|row| row.facts.address.clone());
    remove_agent(state, agent, AgentRemoval::Removed(cause));
    networks::on_agents_removed(state, std::slice::from_ref(agent));
    if let Some(address) = address {
        state.registering_addresses.remove(&address);
    }
    if let Some((link, registration)) = then {
        state.registering_links.remove(&link);
        agents::register(state, link, registration);
    }
}

/// Continues when the registry has stored that an agent was marked gone.
pub(super) fn finish_gone(state: &mut State, agent: &AgentId, (at, call): (Timestamp, CallId)) {
    state.gone.insert(agent.clone(), at);
    state.unreachable.remove(agent);
    state.owners.remove(agent);
    state.effects.push(Effect::Answer { call, outcome: Ok(()) });
    let message = format!("Agent '{agent}' was marked gone by an operator");
    state.send_to_agent(agent, link::Shutdown { message, keeps_id: false });
    let end = "The agent was marked gone by an operator".to_owned();
    let end = (TaskState::GoneByOperator, Reason::AgentRemovedByOperator, end);
    end_unreachable_tasks(state, agent, end);
    if state.agents.contains(agent) {
        state.counters.increment(CounterName::Removals);
    }
    remove_agent(state, agent, AgentRemoval::Gone);
    networks::on_agents_removed(state, std::slice::from_ref(agent));
}

fn remove_agent(state: &mut State, agent: &AgentId, removal: AgentRemoval) {
    state.unreachable_queue.remove(agent);
    let was_member = state.recovered.remove(agent).is_some() | state.agents.contains(agent);
    offers::rescind_of_agent(state, agent);
    state.drop_stale_tasks(agent);
    if let AgentRemoval::Unreachable(_) = removal {
        executors::keep_shutdowns(state, agent);
    }
    state.drop_executors_on(agent);
    operations::on_agent_removed(state, agent);
    let hostname = state.agents.get(agent).map(|row| row.facts.info.hostname.clone()).unwrap_or_default();
    for key in state.tasks_on(agent) {
        if let Some(task) = state.drop_task(&key) {
            update_lost_task(state, task, removal, &hostname);
        }
    }
    state.network_needs.remove(agent);
    if let Some(row) = state.drop_agent(agent) {
        state.publish(|_| Some(OperatorEvent::AgentRemoved(agent.clone())));
        state.effects.extend(row.link.map(|link| Effect::CloseLink { link }));
    }
    if was_member {
        announce_failure(state, agent);
    }
}

/// Gives a task of a removed agent its new state, and sends that to its framework.
fn update_lost_task(state: &mut State, mut task: Task, removal: AgentRemoval, hostname: &str) {
    if task.latest_state.is_terminal() && task.sent_state.is_terminal() {
        // The framework has received the end; only its acknowledgement is missing.
        return state.complete(task);
    }
    let ended = task.latest_state.is_terminal().then_some(task.latest_state);
    let removed = Reason::AgentRemoved;
    let (end, since) = match removal {
        AgentRemoval::Unreachable(since) => {
            let message = format!("Agent {hostname} is unreachable");
            ((TaskState::Unreachable, removed, message), Some(since))
        }
        AgentRemoval::Removed(cause) => {
            let message = format!("Agent {hostname} removed: {}", cause.text());
            ((ended.unwrap_or(TaskState::Gone), removed, message), None)
        }
        AgentRemoval::Gone => {
            let message = format!("Agent {hostname} was marked gone by an operator");
            let state = ended.unwrap_or(TaskState::GoneByOperator);
            ((state, Reason::AgentRemovedByOperator, message), None)
        }
    };
    task.unreachable_since = since;
    state.update_task_state(&mut task, end);
    match since {
        Some(since) => state.add_unreachable_task(task, since),
        None => state.complete(task),
    }
}

fn end_unreachable_tasks(state: &mut State, agent: &AgentId, end: StatusUpdate) {
    let keys = state.unreachable_of_agent.get(agent).cloned().unwrap_or_default();
    for key in keys {
        let Some(mut task) = state.drop_unreachable_task(&key) else { continue };
        // Frameworks without PARTITION_AWARE have received LOST already.
        if !task.sent_state.is_terminal() {
            task.unreachable_since = None;
            state.update_task_state(&mut task, end.clone());
        }
        state.complete(task);
    }
}

/// Mesos: every framework gets a FAILURE event for a lost agent.
fn announce_failure(state: &mut State, agent: &AgentId) {
    for stream in state.streams.keys() {
        let event = SchedulerEvent::Failure { agent: agent.clone(), executor: None };
        state.effects.push(Effect::ToFramework { stream: *stream, event });
    }
}

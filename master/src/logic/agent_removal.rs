//! Removal of agents that are unreachable, unregistered or marked gone. Each removal takes effect only when the
//! registry has stored it.

use core::net::IpAddr;
use std::sync::Arc;

use model::{AgentId, TaskState, Timestamp};
use security::tls::HOST_URI;
use wire::link;
use wire::v1::task_status::Reason;

use super::call_error::CallError;
use super::calls::OperatorCall;
use super::counters::CounterName;
use super::effect::{Effect, SchedulerEvent};
use super::ids::{CallId, LinkId};
use super::pending_writes::{AgentChange, AgentWrite, RemovalReason};
use super::registry::RegistryOperation;
use super::report::AgentRegistration;
use super::state::State;
use super::status::StatusUpdate;
use super::tables::{LostAgent, Task};
use super::watch::OperatorEvent;
use super::{agents, maintenance, networks, offers, operations};

/// Message for the tasks of an agent that was marked gone. Mesos: same message.
const MARKED_GONE: &str = "Agent has been marked gone";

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

/// Starts the write that marks an agent unreachable, unless another change of the agent is being written.
pub(super) fn mark_unreachable(state: &mut State, agent: &AgentId) {
    if state.writes.is_changing(agent) {
        return;
    }
    let facts = state.agents.get(agent).map(|row| &row.facts);
    let info =
        facts.map(|facts| &facts.info).or_else(|| state.agents.recovered().get(agent).map(|info| &**info));
    let lost = Arc::new(LostAgent::new(state.now.wall, info, facts.map(|facts| &*facts.address)));
    tracing::warn!(
        agent_id = %agent, address = %lost.address, hostname = %lost.hostname,
        "agent does not answer; marking it unreachable"
    );
    offers::rescind_of_agent(state, agent);
    let write = AgentWrite::new(agent, AgentChange::Unreachable(lost.clone()));
    state.persist_agent(RegistryOperation::MarkUnreachable(agent.clone(), lost), write);
}

/// Handles the message of an agent that has killed its tasks and leaves for good.
pub(super) fn unregister(state: &mut State, link: LinkId) {
    state.counters.increment(CounterName::UnregisterAgent);
    let Some(agent) = state.agents.on_link(link).or_else(|| state.writes.on_link(link)).cloned() else {
        return;
    };
    // If another change of the agent is being written, `resume_unregistration` removes the agent afterwards.
    if !state.writes.mark_leaving(&agent) {
        persist_removal(state, &agent, RemovalReason::Unregistered);
    }
}

/// Removes an agent that unregistered while another change of it was being written.
pub(super) fn resume_unregistration(state: &mut State, agent: &AgentId) {
    let is_known = state.agents.contains(agent) || state.agents.unreachable().contains(agent);
    if is_known && !state.writes.is_changing(agent) {
        persist_removal(state, agent, RemovalReason::Unregistered);
    }
}

/// Removes an agent whose machine is down, unless another change of it is being written.
pub(super) fn remove_from_down_machine(state: &mut State, agent: &AgentId) {
    if state.agents.is_member(agent) && !state.writes.is_changing(agent) {
        persist_removal(state, agent, RemovalReason::MachineDown);
    }
}

/// Removes the entries that a restored registry has for the host of an agent that it doesn't know. That agent has taken
/// their place after the backup, so they never return, and workloads would wait for their volumes.
pub(super) fn remove_predecessors(state: &mut State, agent: &AgentId, registration: &AgentRegistration) {
    if state.restored_at() == 0 {
        return;
    }
    let silent =
        state.volumes.unlisted.keys().filter(|other| *other != agent && !state.writes.is_changing(other));
    let predecessors: Vec<AgentId> =
        silent.filter(|other| is_in_place_of(state, registration, other)).cloned().collect();
    for predecessor in predecessors {
        tracing::info!(agent_id = %predecessor, successor = %agent, "removing an agent that was replaced after the backup");
        persist_removal(state, &predecessor, RemovalReason::Replaced);
    }
}

/// Whether a registration has the hostname and port of an absent agent, and its verified address or host id. Hostnames
/// alone are not unique.
fn is_in_place_of(state: &State, registration: &AgentRegistration, absent: &AgentId) -> bool {
    let Some(owner) = state.agents.owners().get(absent) else { return false };
    let names_host = |name: &String| name.starts_with(HOST_URI) || name.parse::<IpAddr>().is_ok();
    if !registration.proof.identity.names.iter().any(|name| names_host(name) && owner.names.contains(name)) {
        return false;
    }
    let info = &registration.info;
    match (state.agents.recovered().get(absent), state.agents.unreachable().get(absent)) {
        (Some(known), _) => known.hostname == info.hostname && known.port() == info.port(),
        (None, Some(lost)) => {
            lost.hostname == info.hostname && lost.address.ends_with(&format!(":{}", info.port()))
        }
        (None, None) => false,
    }
}

fn persist_removal(state: &mut State, agent: &AgentId, cause: RemovalReason) {
    offers::rescind_of_agent(state, agent);
    let write = AgentWrite::new(agent, AgentChange::Remove { cause, successor: None });
    state.persist_agent(RegistryOperation::Remove(agent.clone()), write);
}

/// Executes MARK_AGENT_GONE.
pub(super) fn mark_gone(state: &mut State, call: OperatorCall<'_>, agent: AgentId) {
    let outcome = if state.agents.gone().contains_key(&agent) {
        Ok(())
    } else if state.writes.is_changing(&agent) {
        Err(CallError::InTransition(agent))
    } else if !state.agents.is_member(&agent) {
        Err(CallError::UnknownAgent(agent))
    } else {
        tracing::warn!(agent_id = %agent, "agent marked gone by {}", call.caller.name);
        return persist_gone(state, &agent, Some(call.id));
    };
    state.answer(call.id, outcome);
}

/// Starts the write that marks an agent gone. No other change of the agent may be under way.
pub(super) fn persist_gone(state: &mut State, agent: &AgentId, call: Option<CallId>) {
    offers::rescind_of_agent(state, agent);
    super::volumes::before_removal(state, agent);
    let write = AgentWrite::new(agent, AgentChange::Gone { at: state.now.wall, call });
    state.persist_agent(RegistryOperation::MarkGone(agent.clone(), state.now.wall), write);
}

/// Continues when the registry has stored that an agent is unreachable.
pub(super) fn finish_unreachable(state: &mut State, agent: &AgentId, lost: Arc<LostAgent>) {
    state.counters.increment(CounterName::UnreachableCompleted);
    state.counters.increment(CounterName::Removals);
    state.counters.increment(CounterName::RemovalsUnhealthy);
    // Mesos: an agent that hasn't returned after a failover counts here as well.
    if state.agents.recovered().contains(agent) {
        state.counters.increment(CounterName::RecoveryRemovals);
    }
    let since = lost.since;
    state.agents.mark_unreachable(agent, lost);
    remove_agent(state, agent, AgentRemoval::Unreachable(since));
    networks::on_agent_lost(state, agent);
}

/// Continues when the registry has stored that an agent was removed.
pub(super) fn finish_removal(state: &mut State, agent: &AgentId, cause: RemovalReason) {
    if let Some(row) = state.agents.get(agent) {
        tracing::info!(agent_id = %agent, address = %row.facts.address, "agent removed: {}", cause.text());
        state.counters.increment(CounterName::Removals);
        match cause {
            RemovalReason::Replaced => state.counters.increment(CounterName::RemovalsRegistered),
            RemovalReason::Unregistered => state.counters.increment(CounterName::RemovalsUnregistered),
            RemovalReason::MachineDown => {
                state.send_to_agent(agent, agents::machine_down());
            }
        }
    }
    // Only an agent that was unreachable has unreachable tasks.
    if state.agents.forget(agent) {
        let message = format!("Agent removed: {}", cause.text());
        let update = StatusUpdate::new(TaskState::Gone, Reason::AgentRemoved, message);
        complete_unreachable_tasks(state, agent, &update);
    }
    remove_agent(state, agent, AgentRemoval::Removed(cause));
    networks::on_agents_removed(state, std::slice::from_ref(agent));
}

/// Continues when the registry has stored that an agent was marked gone.
pub(super) fn finish_gone(state: &mut State, agent: &AgentId, at: Timestamp, call: Option<CallId>) {
    state.agents.mark_gone(agent, at);
    state.effects.extend(call.map(|call| Effect::Answer { call, outcome: Ok(()) }));
    let message = format!("Agent '{agent}' was marked gone by an operator: {}", agents::GONE_HINT);
    state.send_to_agent(agent, link::Shutdown { message, keeps_id: true, is_gone: Some(true) });
    let update = StatusUpdate::new(TaskState::GoneByOperator, Reason::AgentRemovedByOperator, MARKED_GONE);
    complete_unreachable_tasks(state, agent, &update);
    if state.agents.contains(agent) {
        state.counters.increment(CounterName::Removals);
    }
    remove_agent(state, agent, AgentRemoval::Gone);
    networks::on_agents_removed(state, std::slice::from_ref(agent));
}

/// Removes an agent with its offers, executors and tasks from the tables, and notifies frameworks and subscribers.
fn remove_agent(state: &mut State, agent: &AgentId, removal: AgentRemoval) {
    state.liveness.unreachable_queue.remove(agent);
    let was_member = state.agents.recovered().contains(agent) || state.agents.contains(agent);

    offers::rescind_of_agent(state, agent);
    state.drop_stale_tasks(agent);
    if let AgentRemoval::Unreachable(_) = removal {
        state.executors.suspend_shutdowns(agent, |other| state.agents.unreachable().contains(other));
    }
    for key in state.executors.keys_on(agent) {
        state.drop_executor(&key);
    }
    operations::on_agent_removed(state, agent);

    let hostname = state.agents.get(agent).map(|row| row.facts.info.hostname.clone()).unwrap_or_default();
    for key in state.tasks.keys_on(agent) {
        if let Some(task) = state.drop_task(&key) {
            update_lost_task(state, task, removal, &hostname);
        }
    }

    state.networks.needs.remove(agent);
    maintenance::on_agent_removed(state, agent);
    super::dead_hosts::forget(state, agent);
    if let Some(row) = state.agents.remove(agent) {
        state.allocator.remove_agent(agent);
        state.liveness.forget(agent);
        state.history_requests.forget(agent);
        let has_left = matches!(removal, AgentRemoval::Removed(_));
        let event = if has_left { OperatorEvent::AgentRemoved } else { OperatorEvent::AgentLost };
        state.publish(|_| Some(event(agent.clone())));
        state.effects.extend(row.link.map(|link| Effect::CloseLink { link }));
    }

    super::volumes::on_agent_removed(state, agent);
    if was_member {
        announce_failure(state, agent);
    }
}

/// Gives a task of a removed agent its new state, and sends that to its framework.
fn update_lost_task(state: &mut State, mut task: Task, removal: AgentRemoval, hostname: &str) {
    if task.is_end_sent() {
        // The framework has received the terminal update; only its acknowledgement is missing.
        return state.complete(task);
    }

    let terminal_state = task.latest_state.is_terminal().then_some(task.latest_state);
    let default_reason = Reason::AgentRemoved;
    let update = match removal {
        AgentRemoval::Unreachable(since) => {
            let message = format!("Agent {hostname} is unreachable: health check timed out");
            task.unreachable_since = Some(since);
            StatusUpdate::new(TaskState::Unreachable, default_reason, message)
        }
        AgentRemoval::Removed(cause) => {
            let message = format!("Agent {hostname} removed: {}", cause.text());
            // Mesos: LOST unless the agent was replaced, even for frameworks with PARTITION_AWARE.
            let lost_state = if cause == RemovalReason::Replaced { TaskState::Gone } else { TaskState::Lost };
            StatusUpdate::new(terminal_state.unwrap_or(lost_state), default_reason, message)
        }
        AgentRemoval::Gone => {
            // Mesos: this reason only for frameworks with PARTITION_AWARE.
            let is_aware = state.frameworks.get(&task.framework).is_some_and(|row| row.partition_aware());
            let reason = if is_aware { Reason::AgentRemovedByOperator } else { default_reason };
            StatusUpdate::new(terminal_state.unwrap_or(TaskState::GoneByOperator), reason, MARKED_GONE)
        }
    };

    task.withhold_unless_running();
    state.update_task_state(&mut task, update);
    if task.unreachable_since.is_some() { state.add_unreachable_task(task) } else { state.complete(task) }
}

/// Moves an agent's unreachable tasks to the completed ones, and sends `update` for those that are not terminal.
fn complete_unreachable_tasks(state: &mut State, agent: &AgentId, update: &StatusUpdate) {
    for key in state.tasks.unreachable_keys_on(agent) {
        let Some(mut task) = state.drop_unreachable_task(&key) else { continue };
        // Frameworks without PARTITION_AWARE have received LOST already.
        if !task.sent_state.is_terminal() {
            task.unreachable_since = None;
            state.update_task_state(&mut task, update.clone());
        }
        state.complete(task);
    }
}

/// Mesos: every framework gets a FAILURE event for a lost agent.
fn announce_failure(state: &mut State, agent: &AgentId) {
    for stream in state.frameworks.by_stream().keys() {
        let event = SchedulerEvent::Failure { agent: agent.clone(), executor: None };
        state.effects.push(Effect::ToFramework { stream: *stream, event });
    }
}

#[cfg(test)]
mod tests {
    use model::Moment;

    use super::*;
    use crate::logic::identity::Identity;
    use crate::logic::registry::RegistryState;
    use crate::logic::report::AgentReport;
    use crate::logic::{Event, fixture};

    /// Whether the agent `old` stays a member when another one, with a certificate for this address, returns.
    fn is_kept(is_restored: bool, address: &str, port: i32) -> bool {
        let old = AgentId::new("old");
        let identity = |address: &str| Identity { principal: None, names: vec![address.to_owned()] };
        let mut registration = fixture::registration(1);
        registration.info.port = Some(5051);
        let mut contents = RegistryState::default();
        contents.admitted.insert(old.clone(), registration.info.clone().into());
        contents.owners.insert(old.clone(), identity("10.9.0.1").into());
        if is_restored {
            contents.prepare_restore(Timestamp::from_micros(1_000_000));
        }
        let mut state = State::new(fixture::settings(), 1, Moment::ZERO);
        registration.info.port = Some(port);
        registration.proof.identity = identity(address);
        registration.proof.has_agent_credentials = true;
        let report = Box::new(AgentReport::new(registration));
        let mut events = vec![
            Event::AgentReregisters { link: LinkId(1), agent: AgentId::new("new"), report },
            Event::Elected(Box::new(contents)),
        ];
        while let Some(event) = events.pop() {
            let mut effects = Vec::new();
            state.step(Moment::ZERO, event, &mut effects);
            for effect in effects {
                if let Effect::Persist { write_id, .. } = effect {
                    events.insert(0, Event::Persisted { write_id, done: true });
                }
            }
        }
        assert!(state.agents.contains(&AgentId::new("new")));
        state.agents.is_member(&old) || state.volumes.unlisted.contains(&old)
    }

    #[test]
    fn a_restored_entry_goes_when_its_host_returns_with_a_later_id() {
        assert!(!is_kept(true, "10.9.0.1", 5051));
        assert!(is_kept(true, "10.9.0.2", 5051));
        assert!(is_kept(true, "10.9.0.1", 5052));
        assert!(is_kept(false, "10.9.0.1", 5051));
    }
}

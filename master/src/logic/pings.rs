//! Liveness of agents: pings, lost links, and the time that a disconnected agent has to come back.

use model::{AgentId, TaskState, Timestamp};
use wire::link;
use wire::v1::task_status::Reason;

use super::event::LinkId;
use super::pending_writes::PendingWrite;
use super::state::{Pings, State, Task};
use super::timers::Timer;
use super::{endpoints, offers, problems, unreachable_queue};

/// Starts pinging an agent. Mesos: the first ping goes out at once.
pub(super) fn start_pings(state: &mut State, agent: &AgentId) {
    state.id_counters.pings += 1;
    let generation = state.id_counters.pings;
    state.pings.insert(agent.clone(), Pings { generation, ..Pings::default() });
    send_ping(state, agent);
}

fn send_ping(state: &mut State, agent: &AgentId) {
    let Some(pings) = state.pings.get_mut(agent) else { return };
    pings.sequence += 1;
    pings.unanswered = true;
    let (sequence, generation) = (pings.sequence, pings.generation);
    let due = state.now + state.settings.agent_ping_timeout;
    state.timers.set(due, Timer::Ping(agent.clone(), generation));
    state.send_to_agent(agent, link::Ping { sequence, connected: true });
}

/// Handles the end of a ping's timeout: sends the next ping, or starts to mark the agent unreachable.
pub(super) fn on_ping_timeout(state: &mut State, agent: &AgentId, generation: u64) {
    let Some(pings) = state.pings.get(agent).filter(|pings| pings.generation == generation) else {
        return;
    };
    let missed = pings.unanswered;
    let Some(row) = state.agents.get(agent) else { return };
    let count = if missed { row.pings_missed + 1 } else { 0 };
    if row.pings_missed != count
        && let Some(row) = state.agents.get_mut(agent)
    {
        row.pings_missed = count;
    }
    if missed && state.agents.get(agent).is_some_and(|row| row.link.is_some()) {
        // Agents of earlier versions send no heartbeats, so a missed ping is the first sign of a problem.
        problems::set_silent_since(state, agent, Some(state.now - state.settings.agent_ping_timeout * count));
    }
    // Mesos: pings continue while the agent is disconnected, so that it is marked unreachable before its
    // re-registration timeout ends.
    if count >= state.settings.max_agent_ping_timeouts {
        unreachable_queue::schedule(state, agent);
    }
    send_ping(state, agent);
}

/// Handles the response to a ping, which may report a changed problem of the agent.
pub(super) fn on_pong(state: &mut State, link: LinkId, problem: Option<String>) {
    let Some(agent) = state.links.get(&link).cloned() else { return };
    mark_responding(state, &agent);
    problems::report(state, &agent, problem);
}

/// Marks an agent as responding: clears its missed pings and removes it from the queue of unreachable agents.
pub(super) fn mark_responding(state: &mut State, agent: &AgentId) {
    unreachable_queue::cancel(state, agent);
    if let Some(pings) = state.pings.get_mut(agent) {
        pings.unanswered = false;
    }
    if state.agents.get(agent).is_some_and(|row| row.pings_missed > 0)
        && let Some(row) = state.agents.get_mut(agent)
    {
        row.pings_missed = 0;
    }
    problems::set_silent_since(state, agent, None);
}

/// Handles the end of a link.
pub(super) fn on_link_lost(state: &mut State, link: LinkId) {
    if let Some(write_id) = state.registering_links.remove(&link) {
        match state.pending_writes.get_mut(&write_id) {
            Some(
                PendingWrite::Register { link: waits, .. } | PendingWrite::Reregister { link: waits, .. },
            ) => {
                *waits = None;
            }
            Some(PendingWrite::Remove { then, .. }) => *then = None,
            _ => {}
        }
    }
    let Some(agent) = state.links.remove(&link) else { return };
    let address = state.agents.get(&agent).map_or("", |row| &row.facts.address);
    tracing::info!(agent_id = %agent, %address, "agent disconnected");
    mark_disconnected(state, &agent);
    offers::rescind_of_agent(state, &agent);
    end_unrecoverable_tasks(state, &agent);
}

/// Marks an agent as disconnected.
pub(super) fn mark_disconnected(state: &mut State, agent: &AgentId) {
    let due = state.now + state.settings.agent_reregister_timeout;
    let Some(row) = state.agents.get_mut(agent) else { return };
    row.link = None;
    row.active = false;
    row.silent_since = None;
    row.disconnected = Some(state.now);
    state.timers.set(due, Timer::Reregister(agent.clone(), state.now));
    state
        .timers
        .set(state.now + endpoints::DISCONNECT_GRACE, Timer::DisconnectGrace(agent.clone(), state.now));
    state.changed_agents.insert(agent.clone());
}

/// Marks an agent unreachable if it is disconnected since `lost` without interruption.
pub(super) fn on_reregister_timeout(state: &mut State, agent: &AgentId, lost: Timestamp) {
    if state.agents.get(agent).is_some_and(|row| row.disconnected == Some(lost)) {
        unreachable_queue::schedule(state, agent);
    }
}

/// Ends the tasks of frameworks without checkpointing when the link is lost. Mesos: they are LOST, also to frameworks
/// with PARTITION_AWARE.
fn end_unrecoverable_tasks(state: &mut State, agent: &AgentId) {
    let Some(hostname) = state.agents.get(agent).map(|row| row.facts.info.hostname.clone()) else { return };
    for key in state.tasks_on(agent) {
        let checkpoints = state.frameworks.get(&key.0).is_some_and(|framework| framework.info.checkpoint());
        // The framework has received the end already, and the agent resends it until it is acknowledged.
        let sent = |task: &Task| task.latest_state.is_terminal() && task.sent_state.is_terminal();
        if checkpoints || state.tasks.get(&key).is_some_and(|task| sent(task)) {
            continue;
        }
        let Some(mut task) = state.drop_task(&key) else { continue };
        let end = if task.latest_state.is_terminal() { task.latest_state } else { TaskState::Lost };
        let message = format!("Agent {hostname} disconnected");
        state.update_task_state(&mut task, (end, Reason::AgentDisconnected, message));
        state.complete(task);
    }
}

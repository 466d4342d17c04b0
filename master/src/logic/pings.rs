//! Liveness of agents: pings, lost links, and the time that a disconnected agent has to come back.

use std::collections::BTreeMap;

use model::problems::Unreadiness;
use model::{AgentId, Moment, TaskState};
use wire::link;
use wire::v1::task_status::Reason;

use super::ids::LinkId;
use super::state::State;
use super::status::StatusUpdate;
use super::timers::Timer;
use super::unreachable_queue::{self, UnreachableQueue};
use super::{dead_hosts, endpoints, offers, problems};

/// Failure detection of agents.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    pings: BTreeMap<AgentId, Pings>,
    last_generation: u64,
    pub(super) unreachable_queue: UnreachableQueue,
    /// Number of agents in the registry when this master became leader.
    pub(super) recovered_at_election: usize,
    /// Number of ping intervals that count against those of them that aren't back.
    pub(super) missed_since_election: u32,
}

impl Liveness {
    pub(super) fn forget(&mut self, agent: &AgentId) {
        self.pings.remove(agent);
    }
}

/// Pings of one registered agent.
#[derive(Debug, Default)]
struct Pings {
    /// Distinguishes the timers of this registration from those of older ones.
    generation: u64,
    /// Number of the last ping.
    sequence: u64,
    /// Whether the last ping is still unanswered.
    unanswered: bool,
    /// Number of successive pings without a response.
    missed: u32,
}

/// Starts pinging an agent. Mesos: the first ping goes out at once.
pub(super) fn start_pings(state: &mut State, agent: &AgentId) {
    dead_hosts::clear(state, agent);
    state.liveness.last_generation += 1;
    let generation = state.liveness.last_generation;
    state.liveness.pings.insert(agent.clone(), Pings { generation, ..Pings::default() });
    send_ping(state, agent);
}

/// Sends the next ping, and sets the timer for its timeout. That happens even if the agent has no link.
fn send_ping(state: &mut State, agent: &AgentId) {
    let Some(pings) = state.liveness.pings.get_mut(agent) else { return };
    pings.sequence += 1;
    pings.unanswered = true;
    let sequence = pings.sequence;
    let due = state.now + state.settings.agent_ping_timeout;
    state.timers.set(due, Timer::Ping(agent.clone(), pings.generation));
    let unix_secs = Some(super::tokens::unix_secs(state));
    state.send_to_agent(agent, link::Ping { sequence, connected: true, unix_secs });
    dead_hosts::on_ping(state, agent);
}

/// Handles a ping timeout: sends the next ping, or starts to mark the agent unreachable.
pub(super) fn on_ping_timeout(state: &mut State, agent: &AgentId, generation: u64) {
    let Some(pings) = state.liveness.pings.get_mut(agent).filter(|pings| pings.generation == generation)
    else {
        return;
    };
    pings.missed = if pings.unanswered { pings.missed + 1 } else { 0 };
    let missed = pings.missed;
    if missed > 0 && state.agents.is_connected(agent) {
        // Missing heartbeats usually reveal this earlier.
        problems::set_silent_since(
            state,
            agent,
            Some(state.now.wall - state.settings.agent_ping_timeout * missed),
        );
    }
    // Mesos: pings continue while the agent is disconnected, so that it is marked unreachable before its
    // re-registration timeout expires.
    if missed >= state.settings.max_agent_ping_timeouts {
        unreachable_queue::schedule(state, agent);
    }
    send_ping(state, agent);
}

/// Handles the response to a ping, which may report a changed problem of the agent.
pub(super) fn on_pong(state: &mut State, link: LinkId, problem: Option<Unreadiness>) {
    let Some(agent) = state.agents.on_link(link).cloned() else { return };
    mark_responding(state, &agent);
    problems::report(state, &agent, problem);
}

/// Marks an agent as responding: clears its missed pings and removes it from the queue of unreachable agents.
pub(super) fn mark_responding(state: &mut State, agent: &AgentId) {
    unreachable_queue::cancel(state, agent);
    dead_hosts::clear(state, agent);
    if let Some(pings) = state.liveness.pings.get_mut(agent) {
        pings.unanswered = false;
        pings.missed = 0;
    }
    problems::set_silent_since(state, agent, None);
}

/// Handles a closed link.
pub(super) fn on_link_lost(state: &mut State, link: LinkId) {
    state.writes.detach(link);
    let Some(agent) = state.agents.on_link(link).cloned() else { return };
    let address = state.agents.get(&agent).map_or("", |row| &row.facts.address);
    tracing::info!(agent_id = %agent, %address, "agent disconnected");
    mark_disconnected(state, &agent);
    dead_hosts::on_link_lost(state, &agent);
    offers::rescind_of_agent(state, &agent);
    complete_unrecoverable_tasks(state, &agent);
}

/// Removes an agent's link, and sets the timers that take its tasks out of rotation and mark it unreachable.
pub(super) fn mark_disconnected(state: &mut State, agent: &AgentId) {
    let due = state.now + state.settings.agent_reregister_timeout;
    state.agents.disconnect(agent, state.now);
    state.timers.set(due, Timer::Reregister(agent.clone(), state.now));
    let grace_over = state.now + endpoints::DISCONNECT_GRACE;
    state.timers.set(grace_over, Timer::DisconnectGrace(agent.clone(), state.now));
    state.changed_agents.insert(agent.clone());
}

/// Marks an agent unreachable if it has been disconnected since `disconnected_at` without interruption.
pub(super) fn on_reregister_timeout(state: &mut State, agent: &AgentId, disconnected_at: Moment) {
    if state.agents.get(agent).is_some_and(|row| row.disconnected == Some(disconnected_at)) {
        unreachable_queue::schedule(state, agent);
    }
}

/// Completes the tasks of frameworks without checkpointing when the link is lost. Mesos: they are LOST, also to
/// frameworks with PARTITION_AWARE.
fn complete_unrecoverable_tasks(state: &mut State, agent: &AgentId) {
    let Some(hostname) = state.agents.get(agent).map(|row| row.facts.info.hostname.clone()) else { return };
    for key in state.tasks.keys_on(agent) {
        let checkpoints =
            state.frameworks.get(&key.framework).is_some_and(|framework| framework.info.checkpoint());
        // The framework has received the terminal update already, and the agent resends it until it is acknowledged.
        if checkpoints || state.tasks.get(&key).is_some_and(|task| task.is_end_sent()) {
            continue;
        }
        let Some(mut task) = state.drop_task(&key) else { continue };
        let final_state = if task.latest_state.is_terminal() { task.latest_state } else { TaskState::Lost };
        let message = format!("Agent {hostname} disconnected");
        state
            .update_task_state(&mut task, StatusUpdate::new(final_state, Reason::AgentDisconnected, message));
        state.complete(task);
    }
}

//! Rate limit for marking agents unreachable (`--agent_removal_rate_limit`), so that a network failure between the
//! master and many agents doesn't fail all of their tasks at once.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{AgentId, Instant};

use super::agent_removal;
use super::counters::CounterName;
use super::state::State;
use super::timers::Timer;

/// Rate-limited queue of agents to mark unreachable.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreachableQueue {
    number: u64,
    queue: BTreeMap<u64, AgentId>,
    scheduled: BTreeMap<AgentId, u64>,
    next: Option<Instant>,
    timer: bool,
}

impl UnreachableQueue {
    fn push(&mut self, agent: &AgentId) {
        self.number += 1;
        self.queue.insert(self.number, agent.clone());
        self.scheduled.insert(agent.clone(), self.number);
    }

    /// Removes an agent. Returns whether it was in the queue.
    pub(super) fn remove(&mut self, agent: &AgentId) -> bool {
        self.scheduled.remove(agent).is_some_and(|number| self.queue.remove(&number).is_some())
    }
}

/// Queues an agent that doesn't respond. Without a rate limit it is marked unreachable at once.
pub(super) fn schedule(state: &mut State, agent: &AgentId) {
    if state.writes.is_changing(agent) || state.liveness.unreachable_queue.scheduled.contains_key(agent) {
        return;
    }
    state.counters.increment(CounterName::UnreachableScheduled);
    let Some(interval) = state.settings.agent_removal_interval else {
        return agent_removal::mark_unreachable(state, agent);
    };
    state.liveness.unreachable_queue.push(agent);
    mark_next(state, interval);
}

/// Marks the next agent of the queue unreachable.
pub(super) fn on_timer(state: &mut State) {
    state.liveness.unreachable_queue.timer = false;
    if let Some(interval) = state.settings.agent_removal_interval {
        mark_next(state, interval);
    }
}

/// Marks the first queued agent unreachable if the rate limit allows it, and sets a timer for the remaining ones.
fn mark_next(state: &mut State, interval: Duration) {
    let waiting = &mut state.liveness.unreachable_queue;
    if waiting.next.is_none_or(|due| due <= state.now)
        && let Some((_, agent)) = waiting.queue.pop_first()
    {
        waiting.scheduled.remove(&agent);
        waiting.next = Some(state.now + interval);
        agent_removal::mark_unreachable(state, &agent);
    }
    let waiting = &mut state.liveness.unreachable_queue;
    if !waiting.queue.is_empty()
        && !waiting.timer
        && let Some(due) = waiting.next
    {
        waiting.timer = true;
        state.timers.set(due, Timer::Removal);
    }
}

/// Removes an agent from the queue that responds again. Mesos: it is not marked unreachable then.
pub(super) fn cancel(state: &mut State, agent: &AgentId) {
    if state.liveness.unreachable_queue.remove(agent) {
        tracing::info!(agent_id = %agent, "agent is responding again; it is not marked unreachable");
        state.counters.increment(CounterName::UnreachableCanceled);
    }
}

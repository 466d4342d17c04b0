//! Decides what an agent allows its replicas: whether it takes tasks, and whether they may return although it is closed.
//!
//! Deactivation keeps new work off an agent, and a drain first waits for instances to move. Neither may keep a database down
//! that has crashed there. So until a drain kills, a replica may return to its hold, and the drain waits for it as it would
//! for its task. The scheduler decides whether it does return, or gives up its room.

use model::AgentId;
use model::replicas::{AgentStanding, Slot};

use super::holds::may_hold;
use crate::logic::state::State;
use crate::logic::tables::{Agent, DrainPhase, ReplicaId};

/// Whether an operator, or its protocol level, keeps new work off an agent.
fn is_closed(agent: &Agent) -> bool {
    agent.deactivation.is_some() || agent.unlisted_since.is_some() || !agent.facts.is_compatible()
}

/// Whether only an operator could keep tasks off a registered agent.
fn is_working(state: &State, agent: &Agent) -> bool {
    let id = &agent.facts.id;
    // A full disk still has the files of its replicas, so it is no reason to leave.
    let has_problem = agent.reported_problem.is_some() && !state.has_full_disk(id);

    agent.link.is_some() && agent.silent_since.is_none() && !has_problem && !state.writes.is_changing(id)
}

pub(super) fn standing_of(state: &State, id: &AgentId) -> AgentStanding {
    match state.agents.get(id) {
        None if state.agents.recovered().contains(id) => AgentStanding::Away,
        None => AgentStanding::Unreachable,
        Some(agent) if is_closed(agent) => AgentStanding::Closed,
        Some(agent) if is_working(state, agent) => AgentStanding::Open,
        Some(_) => AgentStanding::Away,
    }
}

/// Whether a replica moves in a drain. That of an app on all agents only stops.
fn is_movable(replica: &ReplicaId) -> bool {
    matches!(replica.key.slot, Slot::Number(_))
}

/// Whether an agent is closed, but lets a replica return. An incompatible one launches nothing, since it may enforce no policy.
pub(super) fn may_return(state: &State, id: &AgentId, replica: &ReplicaId) -> bool {
    let Some(agent) = state.agents.get(id).filter(|agent| is_closed(agent)) else { return false };

    is_working(state, agent)
        && agent.facts.is_compatible()
        && agent.drain().is_none_or(|drain| drain.phase == DrainPhase::Moving && is_movable(replica))
}

/// The replicas that keep their room on an agent, with or without a task. A drain waits until they have moved.
pub(in crate::logic) fn staying_on<'a>(
    state: &'a State,
    agent: &AgentId,
) -> impl Iterator<Item = &'a ReplicaId> + use<'a> {
    let with_room = state.replicas.on(agent).filter(|(_, row)| row.state.record.need.is_some());
    with_room.map(|(id, _)| id).filter(|id| is_movable(id) && may_hold(state, &id.framework))
}

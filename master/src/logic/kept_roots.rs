//! Tells agents which roots their replicas keep. The agents decide when to delete the others.

use model::AgentId;
use wire::link::KeptRoots;

use super::State;

/// The list for an agent. It has to be sent, since a release is listed only once.
pub(super) fn take_list(state: &mut State, agent: &AgentId) -> KeptRoots {
    let recorded = state.replicas.roots_on(agent).map(str::to_owned).collect();
    KeptRoots { recorded, released: state.replicas.take_released(agent).into_iter().collect() }
}

/// Sends the lists that this step has changed. A disconnected agent gets its list when it registers again.
pub(super) fn send_changes(state: &mut State) {
    for agent in state.replicas.take_root_changes() {
        if state.agents.link_of(&agent).is_some() {
            let list = take_list(state, &agent);
            state.send_to_agent(&agent, list);
        }
    }
}

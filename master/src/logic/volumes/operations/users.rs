//! The tasks that use the volumes of an operation.

use std::sync::Arc;

use model::AgentId;
use model::volumes::operations::Operation;

use crate::logic::MOVES_TASKS_LABEL;
use crate::logic::state::State;
use crate::logic::tables::Task;
use crate::logic::volumes::demand_of;

/// A task that has not terminated.
pub(in crate::logic::volumes) struct User {
    pub task: Arc<Task>,
    /// The path of its app, or else its name.
    pub name: String,
    /// Whether its scheduler replaces it after a kill. Jobs and one-off tasks are never killed.
    pub is_replaceable: bool,
}

/// The tasks on an agent that mount the volume with this path or persistence id.
pub(in crate::logic::volumes) fn users_of(state: &State, agent: &str, volume: &str) -> Vec<User> {
    let agent = AgentId::from(agent);
    let user = |task: &Arc<Task>| {
        let framework = state.frameworks.get(&task.framework)?;
        let demand = demand_of(&state.volumes.map, task, framework);
        let is_user = demand.is_some_and(|demand| demand.mounts.contains_key(volume))
            || super::super::persistent_volumes(state, task).any(|id| id.name == volume);
        let mut labels = framework.info.labels.iter().flat_map(|labels| &labels.labels);
        let is_replaceable = labels.any(|label| label.key == MOVES_TASKS_LABEL && label.value() == "true");
        let name = if is_replaceable {
            task.object(&framework.info).path.to_string()
        } else {
            task.info.name.clone()
        };
        is_user.then(|| User { task: task.clone(), name, is_replaceable })
    };
    state.tasks.on(&agent).filter(|task| !task.latest_state.is_terminal()).filter_map(user).collect()
}

/// The tasks on the copies that are replaced.
pub(super) fn of_old_copies(state: &State, operation: &Operation) -> Vec<User> {
    let parts = operation.plan.parts.iter();
    let users =
        parts.filter_map(|part| Some(users_of(state, &part.old.as_ref()?.agent_id, &part.volume.name)));
    users.flatten().collect()
}

/// Whether a task uses any of the new copies.
pub(super) fn has_new_user(state: &State, operation: &Operation) -> bool {
    operation.plan.parts.iter().any(|part| {
        let volume = part.successor.as_ref().unwrap_or(&part.volume);
        !users_of(state, &operation.plan.agent_id, &volume.name).is_empty()
    })
}

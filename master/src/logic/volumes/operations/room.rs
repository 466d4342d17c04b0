//! Makes sure that the users of an operation's volumes can run on its destination.
//!
//! Room is held for replicas from the first phase until the switch. The holds are derived from the records of operations and
//! replicas, so they outlast a failover, and end with an undo. Pods and apps with persistent volumes can't use a hold: their
//! room is only checked before they are stopped.

use std::collections::{BTreeMap, BTreeSet};

use model::volumes::operations::{Operation, Phase};
use model::{AgentId, Resources};

use super::users::{self, User};
use crate::logic::replicas;
use crate::logic::state::State;
use crate::logic::tables::{Agent, ExecutorKey, ReplicaId, Task};

fn destination(operation: &Operation) -> AgentId {
    AgentId::from(operation.plan.agent_id.as_str())
}

/// The replicas that have yet to follow an operation's volumes to another agent.
fn followers(state: &State, operation: &Operation) -> BTreeSet<ReplicaId> {
    let mut followers = BTreeSet::new();
    for part in &operation.plan.parts {
        let Some(old) = part.old.as_ref().filter(|old| old.agent_id != operation.plan.agent_id) else {
            continue;
        };
        let source = AgentId::from(old.agent_id.as_str());

        let copies = state.volumes.map.copies(&part.volume.name).iter();
        for copy in copies.filter(|copy| copy.id == old.id || copy.replaces.contains(&old.id)) {
            followers.extend(replicas::find_followers(state, copy, &source));
        }
    }
    followers
}

/// The followers that an undo would leave able to run. One that is down anyway never holds up its data.
pub(super) fn dependents(state: &State, operation: &Operation) -> BTreeSet<ReplicaId> {
    let mut parts = operation.plan.parts.iter().zip(&operation.states);
    if parts.any(|(part, part_state)| part.old.is_some() && !part_state.needs_seal) {
        return BTreeSet::new();
    }

    let mut dependents = followers(state, operation);
    dependents.retain(|id| replicas::has_own_room(state, id));
    dependents
}

/// Brings the holds of all operations up to date.
pub(super) fn hold(state: &mut State) {
    let mut wanted: BTreeMap<AgentId, BTreeSet<ReplicaId>> = BTreeMap::new();
    let open = state.volume_work.operations.keys().filter_map(|id| state.volumes.operation(id));
    for operation in open.filter(|operation| operation.phase <= Phase::Switch) {
        for id in followers(state, operation) {
            wanted.entry(destination(operation)).or_default().insert(id);
        }
    }

    replicas::set_followers(state, &wanted);
}

/// Takes the followers to the destination.
pub(super) fn hand_over(state: &mut State, operation: &Operation) {
    let followers = followers(state, operation);
    replicas::move_followers(state, &followers, &destination(operation));
}

/// Fails if a user couldn't start on the destination. One that isn't registered is awaited by each phase.
pub(super) fn check(state: &State, operation: &Operation) -> Result<(), String> {
    let destination = destination(operation);
    let Some(agent) = state.agents.get(&destination) else { return Ok(()) };
    let dependents = dependents(state, operation);
    let unrecorded = unrecorded_users(state, operation);

    let host = &operation.host;
    if agent.deactivation.is_some() && !(dependents.is_empty() && unrecorded.is_empty()) {
        return Err(format!("{host} is drained or deactivated; reactivate it, or choose another agent"));
    }

    let roomless = dependents.iter().find(|id| !replicas::has_room_on(state, id, &destination));
    match roomless.map(|id| &id.key.app).or_else(|| find_misfit(state, agent, &unrecorded)) {
        Some(app) => Err(format!("{host} has no room for {app}; make room there, or choose another agent")),
        None => Ok(()),
    }
}

/// The users without a replica that are about to be stopped for a change of their agent.
fn unrecorded_users(state: &State, operation: &Operation) -> Vec<User> {
    if operation.phase != Phase::Stop {
        return Vec::new();
    }

    let mut users = users::of_old_copies(state, operation);
    users.retain(|User { task, is_replaceable, .. }| {
        *is_replaceable
            && task.kill.is_none()
            && task.agent.as_str() != operation.plan.agent_id
            && !replicas::is_recorded(state, task)
    });
    users
}

/// The name of the first user that doesn't fit beside the agent's tasks and holds, and the users before it.
fn find_misfit<'a>(state: &State, agent: &Agent, users: &'a [User]) -> Option<&'a String> {
    let mut free = agent.unused();
    free.subtract_up_to(&agent.held().allocated_to(None));

    let mut instances = BTreeSet::new();
    for User { task, name, .. } in users {
        // An instance is listed for each of its volumes, and a pod for each of its tasks.
        let instance = task.info.executor_id.as_ref().map_or(task.id.as_str(), |id| id.value.as_str());
        if !instances.insert(instance) {
            continue;
        }

        let Some(room) = replicas::equivalent_room(&instance_resources(state, task), &free) else {
            return Some(name);
        };
        free.subtract_up_to(&room);
    }
    None
}

/// The resources of a task, its executor and that executor's other tasks, without volumes.
fn instance_resources(state: &State, task: &Task) -> Resources {
    let mut resources = task.resources.clone();
    if let Some(id) = &task.info.executor_id {
        let executor = state.executors.get(&ExecutorKey::new(&task.framework, &task.agent, id));
        executor.iter().for_each(|executor| resources.add(&executor.resources));

        for other in state.tasks.on(&task.agent).filter(|other| other.framework == task.framework) {
            if other.info.executor_id == task.info.executor_id && other.id != task.id {
                resources.add(&other.resources);
            }
        }
    }
    resources.filter(|resource| resource.kind.disk.is_none())
}

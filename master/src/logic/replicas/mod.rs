//! Replicas outlive their tasks: a record keeps each one's agent, its room there, and the id of its root filesystem.
//!
//! A labelled launch creates the record (`launch`), and its scheduler releases it. A change counts at once, and no launch
//! waits for its write: the task's labels restore a record that was lost. Only the deletion of a root waits. Holds are
//! never stored, but derived from the records before each offer (`holds`).
//!
//! For example, replica 1 of `/shop/db` runs with 2 CPUs on an agent that has 8, and no other task does. Offers have 6
//! CPUs. When the task crashes they still have 6, because the record holds the other 2. If another app takes those 6, the
//! replica's next launch gets its 2 from the hold. If Marathon releases the replica instead, they are offered again.

mod growth;
mod holds;
mod launch;
mod moves;
mod standing;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use model::replicas::{
    Declaration, MAX_PER_MESSAGE, ROOT_LABEL, ReplicaRecord, ReplicaUpdate, WATCH_LABEL, Want,
};
use model::services::label;
use model::{AgentId, FrameworkId};

use super::effect::SchedulerEvent;
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;
use super::tables::{Framework, ReplicaId, Task, TaskKey, tasks_of};

pub(super) use holds::{add_empty_grants, on_timer};
pub(super) use launch::{ReplicaLaunch, on_plain_launch, on_tasks_reported, remove_root_labels};
pub(super) use moves::{
    equivalent_room, find_followers, has_own_room, has_room_on, move_followers, set_followers,
};
pub(super) use standing::staying_on;
pub use table::{ReplicaChanges, Replicas, StoredReplica};

/// Whether a framework has asked for records. A team's own can't have any, since a hold comes before all offers.
fn keeps_replicas(state: &State, framework: &Framework) -> bool {
    label(framework.info.labels.as_ref(), WATCH_LABEL).is_some()
        && !framework.recovered
        && !state.is_team_framework(framework)
}

fn is_watching(state: &State, framework: &FrameworkId) -> bool {
    state.frameworks.get(framework).is_some_and(|row| keeps_replicas(state, row))
}

fn has_live_task(state: &State, framework: &FrameworkId, record: &ReplicaRecord) -> bool {
    let task = state.tasks.get(&TaskKey::new(framework, record.task.clone()));
    task.is_some_and(|task| task.agent == record.agent && !task.latest_state.is_terminal())
}

/// Whether a task is the last one of a replica.
pub(super) fn is_recorded(state: &State, task: &Task) -> bool {
    state
        .replicas
        .on(&task.agent)
        .any(|(id, row)| id.framework == task.framework && row.state.record.task == task.id)
}

/// The root of a task that is not terminal.
fn used_root(task: &Task) -> Option<&str> {
    if task.latest_state.is_terminal() { None } else { label(task.info.labels.as_ref(), ROOT_LABEL) }
}

/// Loads the records of the registry.
pub(super) fn on_elected(state: &mut State, stored: BTreeMap<u64, Arc<StoredReplica>>) {
    for (number, replica) in stored {
        let StoredReplica { framework, record } = Arc::unwrap_or_clone(replica);
        let id = ReplicaId { framework, key: record.key.clone() };
        // An edited export may have a replica twice.
        if state.replicas.get(&id).is_none() {
            state.replicas.insert(id, number, record);
        }
    }
    review_all(state);
}

/// Has all holds derived again at the end of the step.
pub(super) fn review_all(state: &mut State) {
    state.changed_agents.extend(state.replicas.by_agent.keys().cloned());
}

/// Sends a framework its records, if it has asked for them.
pub(super) fn on_subscribed(state: &mut State, framework: &FrameworkId) {
    let ids = state.replicas.ids_of(framework, None);
    // Its holds depend on its label, which another program under the same framework id may lack.
    state.changed_agents.extend(ids.iter().map(|id| state.replicas.rows[id].state.record.agent.clone()));
    if !is_watching(state, framework) {
        return;
    }

    let tasks: Vec<Arc<Task>> = tasks_of(&state.tasks, framework).cloned().collect();
    launch::recover_records(state, &tasks);
    state.replicas.unpublished.extend(ids);
    if !state.replicas.unpublished.iter().any(|id| id.framework == *framework) {
        // The scheduler learns from this that its master keeps records.
        send_update(state, framework, &[]);
    }
}

pub(super) fn on_framework_removed(state: &mut State, framework: &FrameworkId) {
    for id in state.replicas.ids_of(framework, None) {
        table::remove(state, &id);
    }
}

/// Reviews the records of frameworks that haven't returned since the election. Nobody can tear those down, so they go
/// at the same age as lost agents.
pub(super) fn prune(state: &mut State) {
    let is_overdue = state.now.since(state.elected) > state.settings.registry_max_agent_age;
    let abandoned = state.replicas.rows.keys().filter(|id| !state.frameworks.contains(&id.framework));

    for id in abandoned.cloned().collect::<Vec<_>>() {
        state.changed_agents.insert(state.replicas.rows[&id].state.record.agent.clone());
        if is_overdue {
            table::remove(state, &id);
        }
    }
}

/// Executes a scheduler's declarations.
pub(super) fn on_declarations(state: &mut State, framework: &FrameworkId, data: &[u8]) {
    if !is_watching(state, framework) {
        return;
    }

    match Declaration::decode(data) {
        Ok(declarations) => {
            declarations.into_iter().for_each(|declaration| declare(state, framework, declaration));
        }
        Err(error) => {
            tracing::warn!(framework_id = %framework, %error, "invalid declaration of replicas ignored");
        }
    }
}

fn declare(state: &mut State, framework: &FrameworkId, declaration: Declaration) {
    let id = ReplicaId { framework: framework.clone(), key: declaration.key.clone() };
    let record = state.replicas.get(&id).map(|replica| replica.record.clone());
    if declaration.is_met(record.as_ref()) {
        return;
    }

    let need = match declaration.want {
        Want::Adopted => return launch::adopt(state, &id, &TaskKey::new(framework, declaration.task)),
        Want::Released => return table::remove(state, &id),
        Want::Room(need) => Some(need),
        Want::Files => None,
    };
    if let Some(record) = record {
        table::put(state, &id, ReplicaRecord { need, ..record });
    }
}

/// Derives the holds of the agents that have changed, then writes and publishes the changes of this step.
pub(super) fn finish_step(state: &mut State) {
    if state.has_stepped_down() {
        return;
    }

    for agent in state.changed_agents.clone() {
        if !state.agents.is_member(&agent) {
            forget_agent(state, &agent);
        }
        holds::settle(state, &agent);
        release_roots(state, &agent);
    }
    holds::retry_before_round(state);

    write(state);
    publish(state);
}

fn forget_agent(state: &mut State, agent: &AgentId) {
    for id in state.replicas.by_agent.remove(agent).unwrap_or_default().values() {
        table::remove(state, id);
    }
    state.replicas.retired.remove(agent);
    state.replicas.released.remove(agent);
}

/// Releases the retired roots of a connected agent that neither a later leader nor an adopted task can bring back.
fn release_roots(state: &mut State, agent: &AgentId) {
    if !state.agents.is_connected(agent) {
        return;
    }
    let replicas = &mut state.replicas;
    let Some(retired) = replicas.retired.remove(agent) else { return };

    let used: BTreeSet<&str> = state.tasks.on(agent).filter_map(|task| used_root(task)).collect();
    for (root, write) in retired {
        if write > replicas.finished_writes || used.contains(root.as_str()) {
            replicas.retired.entry(agent.clone()).or_default().insert(root, write);
        } else {
            replicas.released.entry(agent.clone()).or_default().insert(root);
            replicas.root_changes.insert(agent.clone());
        }
    }
}

/// Starts a write unless one is under way, so that a burst of launches takes few.
fn write(state: &mut State) {
    let replicas = &mut state.replicas;
    if replicas.unwritten.is_empty() || replicas.requested_writes > replicas.finished_writes {
        return;
    }

    replicas.requested_writes += 1;
    let change = RegistryOperation::ChangeReplicas(take(&mut replicas.unwritten));
    state.persist(change, PendingWrite::Replicas);
}

pub(super) fn on_written(state: &mut State) {
    state.replicas.finished_writes += 1;
    for agent in Vec::from_iter(state.replicas.retired.keys().cloned()) {
        release_roots(state, &agent);
    }
}

fn publish(state: &mut State) {
    let changed = Vec::from_iter(take(&mut state.replicas.unpublished));
    for ids in changed.chunk_by(|a, b| a.framework == b.framework) {
        let framework = &ids[0].framework;
        if is_watching(state, framework) {
            ids.chunks(MAX_PER_MESSAGE).for_each(|part| send_update(state, framework, part));
        }
    }

    if take(&mut state.dead_hosts.is_unpublished) {
        let watching = state.frameworks.keys().filter(|framework| is_watching(state, framework));
        for framework in Vec::from_iter(watching.cloned()) {
            send_update(state, &framework, &[]);
        }
    }
}

fn send_update(state: &mut State, framework: &FrameworkId, ids: &[ReplicaId]) {
    let mut update = ReplicaUpdate { dead_hosts: state.dead_hosts.dead.clone(), ..ReplicaUpdate::default() };
    for id in ids {
        match state.replicas.get(id) {
            Some(replica) => update.changed.push(replica.clone()),
            None => update.removed.push(id.key.clone()),
        }
    }
    state.send_to_framework(framework, SchedulerEvent::Message(Box::new(update.to_message())));
}

/// Checks that each agent has the holds of its replicas and room for them, and that no root has two live tasks.
pub(super) fn check(state: &State) -> Result<(), String> {
    for (id, agent) in state.agents.iter() {
        if agent.holds != holds::holds_on(state, id) {
            return Err(format!("agent {id} disagrees with its replicas about the holds {:?}", agent.holds));
        }
        if !agent.holds.is_empty() {
            let mut room = agent.unused();
            agent.offers.values().for_each(|offered| room.subtract_up_to(&offered.allocated_to(None)));
            if !agent.holds.values().all(|held| room.try_subtract(&held.allocated_to(None))) {
                return Err(format!("agent {id} has no room for the holds {:?}", agent.holds));
            }
        }

        let mut roots = BTreeSet::new();
        if let Some(root) =
            state.tasks.on(id).filter_map(|task| used_root(task)).find(|root| !roots.insert(*root))
        {
            return Err(format!("two tasks on agent {id} have the root {root}"));
        }
    }

    match state.replicas.by_agent.keys().find(|agent| !state.agents.is_member(agent)) {
        Some(agent) => Err(format!("replicas are on agent {agent}, which is removed")),
        None => Ok(()),
    }
}

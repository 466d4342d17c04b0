//! Finds the volumes that other workloads have taken over between a backup and its restore. Only the master sees the
//! tasks of all frameworks; each scheduler then holds its own restored workloads.

use std::collections::{BTreeMap, BTreeSet};

use model::AgentId;
use model::volumes::{Terms, WATCH_LABEL, named_among};
use wire::v1::volume::Mode;

use super::demand_of;
use crate::logic::state::State;

/// Whether an agent has not reported its volumes since a restore.
pub(super) fn is_returning(state: &State, agent: &AgentId) -> bool {
    let is_newer = state.volume_work.is_adopting && !state.volumes.inventories.contains(agent);
    state.is_known_only_from_backup(agent) || (is_newer && state.is_recently_restored())
}

/// Marks takeovers before the agent is offered, which may be before its report of volumes.
pub(in crate::logic) fn on_tasks_reported(state: &mut State, agent: &AgentId) {
    if is_returning(state, agent) {
        mark(state, agent);
    }
}

/// Records the writers of each copy on an agent that none of its recorded workloads mounts any more.
pub(super) fn mark(state: &mut State, agent: &AgentId) {
    let map = &state.volumes.map;
    let mut writers: BTreeMap<(String, usize), BTreeSet<String>> = BTreeMap::new();
    let mut still_mounted = BTreeSet::new();
    for task in state.tasks.on(agent).filter(|task| task.is_reported) {
        let Some(framework) = state.frameworks.get(&task.framework) else { continue };
        let Some(demand) = demand_of(map, task, framework) else { continue };

        // All of a user's `tepui run` tasks have one path, so a record of it says nothing about this one.
        let mut labels = framework.info.labels.iter().flat_map(|list| &list.labels);
        let is_one_off = labels.any(|label| label.key == WATCH_LABEL && label.value() != "*");
        let mounts = task.info.container.iter().flat_map(|container| &container.volumes);
        let read_only = named_among(mounts.filter(|volume| volume.mode() == Mode::Ro));
        let role = task.role().map_or("*", model::Role::as_str);
        let read_only = map.demand(&demand.workload, role, &read_only, Terms::default()).mounts;

        for path in demand.mounts.keys() {
            let copies = map.copies(path);
            let Some(index) = copies.iter().rposition(|copy| copy.agent_id == agent.as_str()) else {
                continue;
            };
            if demand.has_used(&copies[index]) && !is_one_off {
                still_mounted.insert(path.clone());
            } else if !read_only.contains_key(path) {
                writers.entry((path.clone(), index)).or_default().insert(demand.workload.clone());
            }
        }
    }

    for ((path, index), writers) in writers.into_iter().filter(|((path, _), _)| !still_mounted.contains(path))
    {
        state.change_volume(&path, |copies| copies[index].taken_over_by.extend(writers));
    }
}

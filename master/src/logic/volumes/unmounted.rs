//! Notices that an app or job no longer mounts a volume, which then isn't frozen or moved with its other ones.
//!
//! Only a launch shows a whole definition: a container of a pod may finish early. The volume stays tied until the last task
//! of the earlier version has stopped. If a failover loses that wait, the tie lasts until the next launch.

use std::collections::BTreeSet;
use std::mem::take;

use model::AgentId;
use model::replicas::without_replica;
use model::volumes::{Demand, VolumeRecord};
use security::access::Path;
use wire::v1;

use super::{demands_on, is_up, plan_review, watched_paths};
use crate::logic::state::State;
use crate::logic::tables::{Framework, Offer};

/// A volume that the last launch of a workload on an agent has not mounted.
#[derive(Debug)]
pub(super) struct Departure {
    agent: AgentId,
    path: String,
    workload: String,
}

impl Departure {
    /// Whether this is the copy, and the workload still counts as mounting it.
    fn concerns(&self, copy: &VolumeRecord) -> bool {
        copy.agent_id == self.agent.as_str()
            && copy.workloads.contains(&self.workload)
            && !copy.former_workloads.contains(&self.workload)
    }
}

/// Compares the volumes of a task or a task group with those that its workload has mounted on the agent before.
pub(in crate::logic) fn on_launched(
    state: &mut State,
    framework: &Framework,
    offer: &Offer,
    tasks: &[v1::TaskInfo],
    demands: &[Demand],
) {
    // Other frameworks give one path to unrelated tasks.
    if watched_paths(framework) != Some("*") {
        return;
    }
    let Some(paths) = state.volume_work.paths_on(&offer.agent) else { return };

    let labels = tasks.first().and_then(|task| task.labels.as_ref());
    let workload =
        Path::of_task(labels, offer.role.as_str(), framework.info.principal.as_deref()).to_string();
    // The launch of one replica also stands for the volumes of the others.
    let mounted: BTreeSet<&str> =
        demands.iter().flat_map(|demand| demand.mounts.keys()).map(|path| without_replica(path)).collect();
    let was_mounted =
        |path: &&String| state.volumes.map.copies(path).iter().any(|copy| copy.workloads.contains(&workload));
    let departures: Vec<Departure> = paths
        .iter()
        .filter(was_mounted)
        .filter(|path| !mounted.contains(without_replica(path)))
        .map(|path| Departure { agent: offer.agent.clone(), path: path.clone(), workload: workload.clone() })
        .collect();

    state
        .volume_work
        .departures
        .retain(|earlier| earlier.agent != offer.agent || earlier.workload != workload);
    for departure in departures {
        complete(state, departure);
    }
}

/// Completes the departures whose tasks have stopped meanwhile.
pub(super) fn on_timer(state: &mut State) {
    for departure in take(&mut state.volume_work.departures) {
        complete(state, departure);
    }
}

/// Records a departure, or leaves it for the next review while a task of the workload still mounts the volume.
fn complete(state: &mut State, departure: Departure) {
    let Departure { agent, path, workload } = &departure;
    let index = state.volumes.map.copies(path).iter().position(|copy| departure.concerns(copy));
    let Some(index) = index else { return };
    if !is_up(state, agent.as_str()) {
        return;
    }
    let is_user = |demand: &Demand| demand.workload == *workload && demand.mounts.contains_key(path);
    if demands_on(state, agent).iter().any(is_user) {
        state.volume_work.departures.push(departure);
        plan_review(state);
    } else {
        state.change_volume(path, |copies| _ = copies[index].former_workloads.insert(workload.clone()));
    }
}

/// Ties a volume to the workload of a running task again. An older leader, or a restored registry, may have missed its launch.
pub(super) fn on_mounted(state: &mut State, agent: &AgentId, workload: &str, path: &str) {
    let is_left =
        |copy: &VolumeRecord| copy.agent_id == agent.as_str() && copy.former_workloads.contains(workload);
    if let Some(index) = state.volumes.map.copies(path).iter().position(is_left) {
        state.change_volume(path, |copies| _ = copies[index].former_workloads.remove(workload));
    }
}

//! Numbers the instances of a Compose service. The number selects an instance's [own volumes](model::replicas) and its
//! host name, and passes to its replacement.

use std::collections::BTreeSet;

use api::{InstanceId, PathId};
use model::replicas::replica_of;
use model::services::STACK_LABEL;
use model::{CowMap, Moment};
use scheduling::Agent;

use super::Effect;
use super::spec::Spec;
use super::state::{AppState, Goal, InstanceState, State, instances_of};

/// Maximum number of an app's replicas whose volumes are compared with the offers of one round.
const MAX_WAITING: usize = 64;

impl Spec {
    /// Whether each instance has volumes of its own.
    pub fn has_replica_volumes(&self) -> bool {
        self.is_numbered() && self.external_volumes().any(|volume| replica_of(&volume.name) == Some(1))
    }

    /// Whether instances get replica numbers: those of a stack's apps do.
    fn is_numbered(&self) -> bool {
        self.labels.contains_key(STACK_LABEL) && !self.is_pod()
    }
}

/// The unfinished replicas whose volumes no instance uses, not even a stopping or unreachable one. `None` if the app has
/// no such volumes, or one copy on each agent.
pub(super) fn free_replicas(
    apps: &CowMap<PathId, AppState>,
    instances: &CowMap<InstanceId, InstanceState>,
    id: &PathId,
    goal: &Goal,
) -> Option<Vec<u32>> {
    if !goal.spec.has_replica_volumes() {
        return None;
    }
    let count = goal.count.number()?;
    let mut taken: BTreeSet<u32> =
        instances_of(instances, id).map(|(_, instance)| instance.record.replica.unwrap_or(1)).collect();
    taken.extend(apps.get(id).iter().flat_map(|app| &app.record.exits.replicas));
    Some((1..=count).filter(|number| !taken.contains(number)).take(MAX_WAITING).collect())
}

impl State {
    /// The number of the instance that is launched on an agent.
    pub(super) fn next_replica(&self, id: &PathId, goal: &Goal, agent: &Agent) -> Option<u32> {
        if !goal.spec.is_numbered() {
            return None;
        }
        let count = goal.count.number()?;
        if goal.spec.has_replica_volumes() {
            return self
                .volumes
                .places(&self.settings, &self.apps, &self.instances, id, goal)
                .replica_on(agent);
        }
        // A single instance keeps its host name, even if it starts beside its predecessor.
        let others = instances_of(&self.instances, id)
            .filter(|(_, instance)| count > 1 && !instance.record.is_stopping());
        let taken: BTreeSet<u32> = others.map(|(_, instance)| instance.record.replica.unwrap_or(1)).collect();
        (1..=u32::MAX).find(|number| !taken.contains(number))
    }

    /// Limits a number of launches to the replicas whose volumes are free.
    pub(super) fn limit_to_replicas(&self, id: &PathId, goal: Option<&Goal>, launches: u32) -> u32 {
        let free = goal.and_then(|goal| free_replicas(&self.apps, &self.instances, id, goal));
        free.map_or(launches, |free| launches.min(u32::try_from(free.len()).unwrap_or(u32::MAX)))
    }

    /// Scales down by stopping the highest numbers, as Docker does. Otherwise a later restart would change the data.
    pub(super) fn stop_surplus_replicas(&mut self, now: Moment, id: &PathId, out: &mut Vec<Effect>) {
        let goal = self.apps.get(id).and_then(|app| app.record.active.as_ref());
        let goal = goal.filter(|goal| goal.spec.has_replica_volumes());
        let Some(count) = goal.and_then(|goal| goal.count.number()) else { return };
        // The count of a restored backup may be outdated.
        let is_restored = self.is_as_restored(id);
        let surplus = instances_of(&self.instances, id).filter(|(_, instance)| {
            let stays = instance.record.is_stopping() || (instance.record.adopted && is_restored);
            instance.record.replica > Some(count) && instance.spec.has_replica_volumes() && !stays
        });
        for instance in surplus.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.stop(now, &instance, out);
        }
    }
}

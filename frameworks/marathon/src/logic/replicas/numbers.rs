//! Numbers the instances of a Compose service. The number selects an instance's [own volumes](model::replicas) and its
//! host name, and passes to its replacement. Other apps with records are numbered only to tell those apart.

use std::collections::{BTreeMap, BTreeSet};

use api::{InstanceId, PathId};
use model::replicas::{Slot, is_per_replica, replica_of};
use model::services::STACK_LABEL;
use model::{CowMap, Moment};
use scheduling::Agent;

use super::{Vacancy, number_in};
use crate::logic::Effect;
use crate::logic::spec::Spec;
use crate::logic::state::{AppState, Goal, InstanceState, State, instances_of};

/// Maximum number of an app's replicas whose volumes are compared with the offers of one round.
const MAX_WAITING: usize = 64;

impl Spec {
    /// Whether each instance has volumes of its own.
    pub fn has_replica_volumes(&self, id: &PathId) -> bool {
        let is_of_first = |name: &str| replica_of(name) == Some(1) && is_per_replica(name, id.as_str());
        self.is_numbered() && self.external_volumes().any(|volume| is_of_first(&volume.name))
    }

    /// Whether replica numbers show in host names and volumes: those of a stack's apps do.
    pub(crate) fn is_numbered(&self) -> bool {
        self.labels.contains_key(STACK_LABEL) && !self.is_pod()
    }
}

/// The unfinished replicas whose volumes no instance uses, not even a stopping or unreachable one. `None` if the app has
/// no such volumes, or one copy on each agent.
pub(in crate::logic) fn free_replicas(
    apps: &CowMap<PathId, AppState>,
    instances: &CowMap<InstanceId, InstanceState>,
    id: &PathId,
    goal: &Goal,
) -> Option<Vec<u32>> {
    if !goal.spec.has_replica_volumes(id) {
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
    pub(in crate::logic) fn next_replica(&self, id: &PathId, goal: &Goal, agent: &Agent) -> Option<u32> {
        if !goal.spec.is_numbered() && !goal.spec.is_recorded() {
            return None;
        }
        let count = goal.count.number()?;
        if goal.spec.has_replica_volumes(id) {
            return self
                .volumes
                .places(&self.settings, &self.apps, &self.instances, id, goal)
                .replica_on(agent);
        }

        let vacancies = self.replicas.vacancies_of(id);
        let movable = vacancies.iter().filter(|vacancy| !vacancy.is_awaited());
        if let Some(vacancy) = movable.min_by_key(|vacancy| vacancy.agent != agent.id) {
            return vacancy.number();
        }

        // A single instance keeps its host name, even if it starts beside its predecessor.
        // Otherwise an outdated one has its number, and so its address, until it has drained.
        let others = instances_of(&self.instances, id).filter(|(other, instance)| {
            let record = &instance.record;
            let is_overlapped = record.config != goal.config && self.overlaps_drains(id);
            count > 1 && (!record.is_stopping() || is_overlapped || self.passes_root_on(other, instance))
        });
        let mut taken: BTreeSet<u32> =
            others.map(|(_, instance)| instance.record.replica.unwrap_or(1)).collect();
        taken.extend(vacancies.iter().filter_map(Vacancy::number));
        taken.extend(self.apps.get(id).iter().flat_map(|app| &app.record.exits.replicas));

        // Docker: an added replica gets the highest number. In a gap it would outlast older files at the next scale-down.
        let previous = self.rollout(id).and_then(|rollout| rollout.previous.as_ref());
        let is_added = goal.spec.keeps_roots()
            && previous
                .is_some_and(|previous| previous.config == goal.config && previous.count != goal.count);
        let first = if is_added { taken.last().copied().unwrap_or(1) } else { 1 };
        (first..=u32::MAX).find(|number| !taken.contains(number))
    }

    fn overlaps_drains(&self, id: &PathId) -> bool {
        self.apps.get(id).is_some_and(|app| app.overlap() > 0)
    }

    /// Numbers the running instances that an earlier version has launched, or that have survived a restore.
    pub(super) fn number_instances(
        &mut self,
        app: &PathId,
        goal: &Goal,
        ids: &[InstanceId],
        out: &mut Vec<Effect>,
    ) {
        let mut unnumbered = Vec::new();
        let mut taken = BTreeSet::new();
        for (id, instance) in ids.iter().filter_map(|id| Some((id, self.instances.get(id)?))) {
            let is_confirmed = instance.is_confirmed(self.session);
            match instance.record.replica {
                None if is_confirmed => unnumbered.push(id),
                // A survivor has probably replaced an unconfirmed instance of the backup.
                Some(number) if is_confirmed || !self.precedes_restore(id) => drop(taken.insert(number)),
                _ => {}
            }
        }
        if unnumbered.is_empty() || !self.replicas.is_tracked || goal.count.number().unwrap_or_default() == 0
        {
            return;
        }

        let mut recorded: BTreeMap<InstanceId, Slot> = BTreeMap::new();
        for known in self.replicas.records_of(app) {
            let slot = &known.state.record.key.slot;
            if let Some(id) = &known.instance
                && self.instances.get(id).is_some_and(|instance| instance.record.replica.is_none())
            {
                taken.extend(number_in(slot));
                recorded.insert(id.clone(), slot.clone());
            }
        }

        let mut free = (1..=u32::MAX).filter(|number| !taken.contains(number));
        for id in unnumbered {
            if let Some(number) = recorded.get(id).map_or_else(|| free.next(), number_in)
                && let Some(instance) = self.instances.get_mut(id)
            {
                instance.record.replica = Some(number);
                instance.save(id, out);
            }
        }
    }

    /// Limits a number of launches to the replicas whose volumes are free.
    pub(in crate::logic) fn limit_to_replicas(&self, id: &PathId, goal: Option<&Goal>, launches: u32) -> u32 {
        let free = goal.and_then(|goal| free_replicas(&self.apps, &self.instances, id, goal));
        free.map_or(launches, |free| launches.min(u32::try_from(free.len()).unwrap_or(u32::MAX)))
    }

    /// Scales down by stopping the highest numbers, as Docker does. Otherwise a later restart would change the data.
    pub(in crate::logic) fn stop_surplus_replicas(
        &mut self,
        now: Moment,
        id: &PathId,
        out: &mut Vec<Effect>,
    ) {
        let goal = self.apps.get(id).and_then(|app| app.record.active.as_ref());
        let goal = goal.filter(|goal| goal.spec.has_replica_volumes(id));
        let Some(count) = goal.and_then(|goal| goal.count.number()) else { return };
        // The count of a restored backup may be outdated.
        let is_restored = self.has_restored_count(id);
        let surplus = instances_of(&self.instances, id).filter(|(_, instance)| {
            let stays = instance.record.is_stopping() || (instance.record.adopted && is_restored);
            instance.record.replica > Some(count) && instance.spec.has_replica_volumes(id) && !stays
        });
        for instance in surplus.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.stop(now, &instance, out);
        }
    }
}

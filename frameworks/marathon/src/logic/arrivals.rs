//! Follows the volumes that the master has moved or restored: host pins go where the data is, and new persistent volumes
//! take the place of an instance's old ones. The master repeats what it wants for a while, so each step can be repeated.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::constraints::is_host_pin;
use api::{InstanceId, PathId, ReservationId};
use model::replicas::mounted_volume;
use model::volumes::operations::{Arrival, Handover};
use model::volumes::transfers::VolumeRef;
use model::{AgentId, CowMap, Moment};
use scheduling::Agent;

use super::reservations::{ReservationState, Stage, reservations_of};
use super::restore::{Adoption, Creation};
use super::spec::{Constraint, Spec};
use super::standing::ReservationUse;
use super::state::{InstanceState, State};
use super::{Effect, RequestError};

/// The persistent volumes of an app that are gone and have backups, one for each instance that has to wait for them.
pub(super) fn awaited_backups(
    backed_up: &BTreeMap<String, bool>,
    reservations: &CowMap<ReservationId, ReservationState>,
    app: &PathId,
) -> Vec<String> {
    let mut awaited = Vec::new();
    let mut known_uuids = Vec::new();
    for (id, reservation) in reservations_of(reservations, app) {
        known_uuids.push(id.uuid.to_string());
        if reservation.standing == ReservationUse::Lost {
            let mut ids = reservation.volumes.keys().map(|name| reservation.label(id).volume_id(name));
            awaited.extend(ids.find(|volume| backed_up.contains_key(volume)));
        }
    }

    // Volume ids are `APP#NAME#UUID`. Adds one foreign volume for each UUID that has no reservation here.
    let prefix = format!("{}#", app.flat());
    let app_volumes = backed_up.range(prefix.clone()..).take_while(|(volume, _)| volume.starts_with(&prefix));
    for (volume, _) in app_volumes.filter(|(_, is_foreign)| **is_foreign) {
        let uuid = volume.rsplit('#').next().unwrap_or_default().to_owned();
        if !known_uuids.contains(&uuid) {
            known_uuids.push(uuid);
            awaited.push(volume.clone());
        }
    }
    awaited
}

/// The definition's constraints, with each host pin changed to `host`.
fn repin(spec: &Spec, host: &str) -> Vec<Constraint> {
    let follow = |constraint: &Constraint| match Vec::from_iter(constraint.items())[..] {
        [field, operator, value] if is_host_pin(field, operator, value) => {
            Constraint::new(field, operator, Some(host)).ok()
        }
        _ => None,
    };
    spec.constraints
        .iter()
        .map(|constraint| follow(constraint).unwrap_or_else(|| constraint.clone()))
        .collect()
}

impl State {
    /// Whether the master stops an instance to move or restore one of its volumes.
    pub(super) fn uses_held_volume(&self, id: &InstanceId, instance: &InstanceState) -> bool {
        let map = &self.volumes.known.map;
        if map.context.held.is_empty() {
            return false;
        }
        let reservation_id = instance.record.reservation_id(id);
        let find_hold = |id: &ReservationId| self.reservations.get(id)?.record.find_hold(id, &map.context);
        let mounts = self.volumes.resolve(&self.settings, &id.app, &instance.spec).mounts;
        let mut copies = mounts.keys().flat_map(|path| {
            map.copies(&mounted_volume(path, id.app.as_str(), instance.record.replica.unwrap_or(1)))
        });
        reservation_id.as_ref().and_then(find_hold).is_some()
            || copies.any(|copy| map.context.held.contains_key(&copy.id))
    }

    /// Carries out the handovers that the master announces, and moves host pins to where the volumes have arrived.
    pub(super) fn follow_arrivals(&mut self, now: Moment, out: &mut Vec<Effect>) {
        let context = self.volumes.known.map.context.clone();
        for arrival in &context.arrivals {
            if let Some(handover) = &arrival.handover
                && let Err(error) = self.take_over(now, arrival, handover, out)
            {
                tracing::warn!(app = handover.app, "can't take the new persistent volumes: {error:?}");
            }
        }
        if context.arrivals.iter().all(|arrival| arrival.paths.is_empty()) {
            return;
        }
        for (id, app) in self.apps.clone().iter() {
            let Some(goal) = &app.record.desired else { continue };
            let demand = self.volumes.demand(&self.settings, id, goal, 1);
            if let Some(host) = self.volumes.known.map.destination(&demand).map(str::to_owned) {
                for app in self.apps_in_network_of(id, &goal.spec) {
                    self.move_pins(&app, &host, out);
                }
            }
        }
    }

    /// An app, and those without volumes that share a network namespace with it.
    fn apps_in_network_of(&self, id: &PathId, spec: &Spec) -> Vec<PathId> {
        let owner_of =
            |id: &PathId, spec: &Spec| spec.network_owner().map_or_else(|| id.to_string(), |owner| owner.app);
        let owner = owner_of(id, spec);
        let followers = self.apps.iter().filter(|(other, app)| {
            app.record.desired.as_ref().is_some_and(|goal| {
                goal.spec.external_volumes().next().is_none() && owner_of(other, &goal.spec) == owner
            })
        });
        followers.map(|(other, _)| other).chain([id]).cloned().collect()
    }

    /// Points an app's host pins at `host`. No version is created, so a running deployment continues.
    fn move_pins(&mut self, id: &PathId, host: &str, out: &mut Vec<Effect>) {
        for (config, spec) in self.apps.get(id).map(|app| app.specs.clone()).unwrap_or_default() {
            let constraints = repin(&spec, host);
            if constraints != spec.constraints {
                tracing::info!(app = %id, host, "the app's host pin follows its volumes");
                self.edit_in_place(id, config, out, |spec| spec.constraints = constraints);
            }
        }
    }

    /// Carries out a handover of persistent volumes in two phases: creates the new volumes before the arrival is final, and
    /// then adopts them in place of the old ones.
    fn take_over(
        &mut self,
        now: Moment,
        arrival: &Arrival,
        handover: &Handover,
        out: &mut Vec<Effect>,
    ) -> Result<(), RequestError> {
        let id = ReservationId::of_name(&handover.reservation).filter(|id| id.app.as_str() == handover.app);
        // Ignore unknown apps, which may belong to another Marathon.
        let Some(id) = id.filter(|id| self.desired(&id.app).is_some()) else { return Ok(()) };
        let Some(new_record) = self.reservations.get(&id).map(|state| state.record.clone()) else {
            if !arrival.is_final {
                let agent =
                    Arc::new(Agent::new(AgentId::from(arrival.agent_id.as_str()), arrival.host.clone()));
                self.create_volumes(now, Creation { id, agent, roots: BTreeMap::new() }, out)?;
            }
            return Ok(());
        };

        // Adopt only once, since a user may have switched back to other volumes afterwards.
        let is_adopted = new_record.stage == Stage::Used;
        if !arrival.is_final || is_adopted {
            return Ok(());
        }

        let is_replaced = |old: &ReservationId| {
            let uuid = old.uuid.to_string();
            handover.replaces.iter().filter_map(VolumeRef::instance).any(|(_, replaced)| replaced == uuid)
        };
        let replaces =
            reservations_of(&self.reservations, &id.app).map(|(old, _)| old.clone()).find(is_replaced);

        let sizes = new_record.volumes.iter().map(|(name, volume)| (name.clone(), volume.size)).collect();
        let app = id.app.clone();
        let adoption = Adoption {
            app: app.clone(),
            label: id,
            agent: new_record.agent,
            role: new_record.role,
            sizes,
            replaces,
        };
        self.adopt_volumes(now, adoption, out)?;
        self.move_pins(&app, &arrival.host, out);
        Ok(())
    }
}

//! Gives existing volumes to an app: orphans, replaced ones, and those in an agent's trash.
//!
//! Data from the trash first needs a volume. That is created as a replaced one, which no instance gets, and is then
//! adopted like any other. So a restore that fails halfway neither stops an instance nor loses data.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{InstanceId, PathId, Version};
use model::{Moment, Resources};

use super::event::Agent;
use super::place::Candidate;
use super::reservations::{Reservation, ReservationId, Stage, reservations_of};
use super::reserved_offers::pick_disks_at;
use super::standing::{ReservationUse, Transition};
use super::state::{Goal, State, View};
use super::{Accepted, Effect, RequestError};

/// The directories of `path` and `mount` disks, by the name of the volume that has to be there.
pub type DiskRoots = BTreeMap<String, String>;

/// A request to create an app's volumes on one agent.
#[derive(Clone, Debug)]
pub struct Creation {
    pub id: ReservationId,
    pub agent: Arc<Agent>,
    pub roots: DiskRoots,
}

/// A request to give the volumes of a reservation to an app.
#[derive(Clone, Debug)]
pub struct Adoption {
    pub app: PathId,
    /// The id in the reservation's labels.
    pub label: ReservationId,
    pub agent: Arc<Agent>,
    pub role: String,
    /// The sizes of its volumes in MB, by name.
    pub sizes: BTreeMap<String, u32>,
    /// The reservation whose place it takes. That one keeps its volumes.
    pub replaces: Option<ReservationId>,
}

fn refusal(rule: String) -> RequestError {
    RequestError::Resident { path: "/".to_owned(), rule }
}

impl View {
    /// The reservation that restored volumes replace: the one of `instance`, or else the only one. `None` if the app is
    /// short of an instance anyway, or is suspended.
    pub fn displaced_reservation(
        &self,
        app: &PathId,
        instance: Option<&InstanceId>,
    ) -> Result<Option<ReservationId>, RequestError> {
        let Some((_, goal)) = self.run_spec(app) else { return Ok(None) };
        let mut reservations = self.reservations_of(app);
        if let Some(instance) = instance {
            let matching = reservations.find(|(id, reservation)| reservation.instance_id(id) == *instance);
            let missing =
                || refusal(format!("{app} has no instance {} with volumes", self.shown_id(instance)));
            return matching.map(|(id, _)| Some(id.clone())).ok_or_else(missing);
        }

        let active: Vec<_> =
            reservations.filter(|(_, reservation)| reservation.has_place(&goal.spec)).collect();
        match active[..] {
            _ if active.len() < goal.count.number().unwrap_or(0) as usize => Ok(None),
            [] => Ok(None),
            [(id, _)] => Ok(Some(id.clone())),
            _ => Err(refusal(format!(
                "{app} has several instances; specify the one to restore the volumes to"
            ))),
        }
    }
}

impl State {
    fn resident_goal(&self, app: &PathId) -> Result<Goal, RequestError> {
        let goal = self.desired(app).filter(|goal| goal.spec.is_resident()).cloned();
        goal.ok_or_else(|| refusal(format!("{app} is not an app or a pod with persistent volumes")))
    }

    /// Records a reservation whose volumes are created with the agent's next offer. It is marked replaced, so
    /// that no instance gets it before it is adopted.
    pub(super) fn create_volumes(
        &mut self,
        now: Moment,
        creation: Creation,
        out: &mut Vec<Effect>,
    ) -> Result<Accepted, RequestError> {
        let Creation { id, agent, roots } = creation;
        let goal = self.resident_goal(&id.app)?;
        if self.reservations.contains(&self.reservation_with_label(id.clone())) {
            return Err(refusal(format!("the reservation {} exists already", id.name())));
        }
        let record =
            Reservation::requested(now, &id, &goal, agent, self.settings.role_of(&goal.spec).clone());
        self.creations.insert(id.clone(), Some(roots));
        self.insert_reservation(now, id, Reservation { standing: ReservationUse::Replaced, ..record }, out);
        self.offer_demand.requests.increase();
        Ok(Accepted { deployment: None, version: self.last_version })
    }

    /// Sends the operations for the creations that wait for this offer.
    pub(super) fn create_awaited_volumes(&mut self, now: Moment, offer: &mut Candidate) {
        for (id, roots) in self.creations.clone() {
            let Some(roots) = roots else { continue };
            let is_here = self.reservations.get(&id).is_some_and(|state| {
                state.record.agent.id == offer.offer.agent.id && state.record.role == offer.offer.role
            });
            if !is_here {
                continue;
            }
            let Some(spec) = self.desired(&id.app).map(|goal| goal.spec.clone()) else { continue };
            let disks = pick_disks_at(&offer.offer.resources.unreserved(), &spec, &roots);
            if disks.and_then(|disks| self.send_reserve(&id, Resources::none(), disks, offer)).is_some() {
                self.creations.insert(id.clone(), None);
                self.expect_in_offers(now, &id);
            }
        }
    }

    /// Forgets the creations that need no further offer.
    pub(super) fn forget_finished_creations(&mut self) {
        let is_requested = |id: &ReservationId| {
            self.reservations.get(id).is_some_and(|state| state.record.stage == Stage::Requested)
        };
        self.creations.retain(|id, _| is_requested(id));
    }

    /// Makes existing volumes a usable reservation of the app, in place of the one that they replace. Fails if they don't
    /// match the app's volumes, are in use, or are being destroyed.
    pub(super) fn adopt_volumes(
        &mut self,
        now: Moment,
        adoption: Adoption,
        out: &mut Vec<Effect>,
    ) -> Result<Accepted, RequestError> {
        let Adoption { app, label, agent, role, sizes, replaces } = adoption;
        let goal = self.resident_goal(&app)?;
        let id = ReservationId { app, uuid: label.uuid };
        let mut record = Reservation::requested(now, &id, &goal, agent, role);
        if !record.volumes.keys().eq(sizes.keys()) {
            let defined: Vec<_> = record.volumes.keys().collect();
            let reserved: Vec<_> = sizes.keys().collect();
            return Err(refusal(format!(
                "{} has the volumes {defined:?}, but the reservation has {reserved:?}",
                id.app
            )));
        }

        let previous = self.reservation_with_label(label.clone());
        self.vacate_reservation(&previous, &id, out)?;
        if let Some(replaces) = replaces.filter(|replaces| *replaces != id) {
            self.transition(&replaces, Transition::Replace, out);
        }

        // When the app is scaled up, its oldest reservation is used first.
        let oldest =
            reservations_of(&self.reservations, &id.app).map(|(_, reservation)| reservation.created).min();
        record.created = oldest.map_or(record.created, |oldest| Version::from_millis(oldest.millis() - 1));
        record.stage = Stage::Used;
        record.origin = Some(label.app).filter(|origin| *origin != id.app);
        record.set_sizes(&sizes);

        tracing::info!(app = %id.app, reservation = %id.uuid, host = record.agent.host, "restoring persistent volumes");
        self.use_role(&record.role, out);
        self.insert_reservation(now, id, record, out);
        Ok(Accepted { deployment: None, version: self.last_version })
    }

    /// Checks that the volumes of the reservation `previous` are free to become `new`, and removes the former's record.
    fn vacate_reservation(
        &mut self,
        previous: &ReservationId,
        new: &ReservationId,
        out: &mut Vec<Effect>,
    ) -> Result<(), RequestError> {
        if let Some(stored) = self.reservations.get(previous) {
            let record = &stored.record;
            if record.standing.is_released() {
                return Err(refusal(
                    "the volumes are being destroyed; restore them from the trash".to_owned(),
                ));
            }
            if self.is_in_use(previous) || record.standing.has_place() {
                return Err(refusal(format!("{} uses the volumes", previous.app)));
            }
        }

        if previous == new {
            return Ok(());
        }
        if self.reservations.contains(new) {
            return Err(refusal(format!("the reservation {} exists already", new.name())));
        }

        // The old record is removed first, so that no crash leaves two records of one reservation.
        if self.reservations.contains(previous) {
            self.forget_reservation(previous, out);
        }
        Ok(())
    }
}

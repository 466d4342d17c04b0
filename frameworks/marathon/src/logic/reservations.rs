//! Reservations of resident apps: the resources and persistent volumes of one instance on one agent.
//!
//! A reservation outlives its instances: each launch on it is another instance, which begins only after the one before
//! has terminated. Its record is written before the RESERVE. An instance is launched only once an offer has shown the
//! volumes, and after that is on disk. So a reservation that is still [`Stage::Requested`] has no data, and can be
//! given up whatever became of its operations. Any other is released only by a wipe or with its app.
//!
//! `reserved_offers` makes the operations and launches, `resize` adapts a reservation to a changed definition, and
//! `restore` gives existing volumes to an app. `standing` has the states of a reservation and their transitions.
//!
//! No operation needs a response, because offers show what exists. Volumes without a record are kept as orphans, since
//! the records may come from a backup.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use api::ReservationId;
use api::{InstanceId, PathId, Uuid, Version};
use model::volumes::{MapContext, VolumeBlock};
use model::{AgentId, CowMap, Instant, Moment, TaskId, TaskState};
use serde::{Deserialize, Serialize};

use super::arrivals::awaited_backups;
use super::event::{Agent, Status};
use super::records::RecordChange;
use super::resize::Growth;
use super::spec::{PersistentVolumes, Spec};
use super::standing::{ReservationUse, Transition};
use super::state::{ConfigId, Goal, Instance, InstanceState, State, Timer};
use super::{Accepted, Effect};

/// A released reservation is forgotten after this time if its agent sends no offer. If its volumes are offered
/// later, they are orphans.
const FORGET_RELEASED_AFTER: Duration = Duration::from_secs(86_400);

/// The lifecycle stage of a reservation. It never goes back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// RESERVE and CREATE were sent, or are about to be.
    Requested,
    /// An offer had its volumes. The master may have been ahead of the agent.
    Created,
    /// A task has run with its volumes.
    Used,
}

/// Stored record of a reservation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reservation {
    #[serde(with = "super::records::shared")]
    pub agent: Arc<Agent>,
    pub role: String,
    pub volumes: PersistentVolumes,
    /// The host ports of its instances, as in [`Instance::ports`].
    pub ports: Vec<u16>,
    pub created: Version,
    pub stage: Stage,
    /// Its instance, or the last one that it had. Before the first launch this is its own id.
    pub instance: Uuid,
    /// The config of that instance.
    pub config: ConfigId,
    #[serde(flatten)]
    pub standing: ReservationUse,
    /// The app that its labels and persistence ids name, if it was restored to another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<PathId>,
}

impl Reservation {
    /// The record of a reservation whose operations are about to be sent.
    pub(super) fn requested(
        now: Moment,
        id: &ReservationId,
        goal: &Goal,
        agent: Arc<Agent>,
        role: String,
    ) -> Reservation {
        Reservation {
            agent,
            role,
            volumes: goal
                .spec
                .persistent_volumes()
                .map(|(name, volume)| (name.clone(), volume.clone()))
                .collect(),
            ports: Vec::new(),
            created: Version::default().next(now.wall),
            stage: Stage::Requested,
            instance: id.uuid,
            config: goal.config,
            standing: ReservationUse::Active,
            origin: None,
        }
    }

    /// Whether it was out of reach when another one took its place, so that it may have the only trace of later writes.
    pub fn is_diverged(&self) -> bool {
        self.stage == Stage::Used
            && matches!(self.standing, ReservationUse::ReplacedAndLost | ReservationUse::Diverged)
    }

    pub(super) fn apply(&mut self, transition: Transition) {
        self.standing = self.standing.after(transition);
    }

    /// The id in its labels.
    pub fn label(&self, id: &ReservationId) -> ReservationId {
        ReservationId { app: self.origin.as_ref().unwrap_or(&id.app).clone(), uuid: id.uuid }
    }

    /// The operation of the master that keeps instances from starting on it.
    pub(super) fn find_hold<'a>(
        &self,
        id: &ReservationId,
        context: &'a MapContext,
    ) -> Option<&'a VolumeBlock> {
        self.volumes.keys().find_map(|name| context.held.get(&self.label(id).volume_id(name)))
    }

    /// Whether instances of this definition can be launched on it, now or after scaling up.
    pub fn is_usable(&self, spec: &Spec) -> bool {
        (self.standing.has_place() || self.standing.is_kept()) && spec.has_volumes(&self.volumes)
    }

    /// Whether it counts towards the number of instances of this definition.
    pub fn has_place(&self, spec: &Spec) -> bool {
        self.standing.has_place() && spec.has_volumes(&self.volumes)
    }

    /// The id of its instance, or of the last one that it had.
    pub fn instance_id(&self, id: &ReservationId) -> InstanceId {
        InstanceId { app: id.app.clone(), uuid: self.instance }
    }
}

impl Instance {
    pub fn reservation_id(&self, id: &InstanceId) -> Option<ReservationId> {
        Some(ReservationId { app: id.app.clone(), uuid: self.reservation? })
    }
}

/// A reservation in memory.
#[derive(Clone, Debug)]
pub struct ReservationState {
    pub record: Reservation,
    /// Since when it is expected in offers: since its last operation, the end of its instance, or the session's start.
    pub(super) since: Instant,
    /// The time of its release on the monotonic clock.
    released_at: Option<Instant>,
    /// The record is from an earlier leader. It may be from a backup, so its stage may be outdated.
    pub(super) is_inherited: bool,
    /// The last offer of its volumes lacked other resources that the next instance needs.
    pub(super) lacks_room: bool,
    /// When an offer of its agent to its role last lacked its overdue volumes.
    pub(super) missed: Option<Instant>,
    pub(super) growth: Option<Growth>,
}

impl ReservationState {
    pub(super) fn new(record: Reservation, now: Moment, is_inherited: bool) -> ReservationState {
        let released_at =
            record.standing.release_time().map(|released| super::tasks::instant_of(now, released));
        ReservationState {
            record,
            since: now.instant,
            released_at,
            is_inherited,
            lacks_room: false,
            missed: None,
            growth: None,
        }
    }
}

pub type Reservations = CowMap<ReservationId, ReservationState>;

pub(super) fn reservations_of<'a>(
    reservations: &'a Reservations,
    app: &PathId,
) -> impl Iterator<Item = (&'a ReservationId, &'a Reservation)> + use<'a> {
    let bound = |uuid| ReservationId { app: app.clone(), uuid };
    reservations.range(bound(Uuid::MIN)..=bound(Uuid::MAX)).map(|(id, reservation)| (id, &reservation.record))
}

/// Whether an app has volumes that an instance may have written to.
pub(super) fn has_data(reservations: &Reservations, app: &PathId) -> bool {
    reservations_of(reservations, app)
        .any(|(_, reservation)| !reservation.standing.is_released() && reservation.stage > Stage::Requested)
}

/// Launches of an app that wait for the offers of its reservations.
#[derive(Clone, Debug)]
pub(super) struct ReservedLaunches {
    pub goal: Goal,
    pub reservations: BTreeSet<ReservationId>,
    /// How many of them may get an instance.
    pub count: u32,
    /// The number of all instances of the app.
    pub instances: u32,
}

impl State {
    pub(super) fn instance_on(
        &self,
        id: &ReservationId,
        reservation: &Reservation,
    ) -> Option<&Arc<InstanceState>> {
        self.instances.get(&reservation.instance_id(id))
    }

    pub(super) fn is_in_use(&self, id: &ReservationId) -> bool {
        self.reservations
            .get(id)
            .is_some_and(|reservation| self.instance_on(id, &reservation.record).is_some())
    }

    /// Whether an instance's volumes are marked for destruction, or were replaced by restored ones.
    pub(super) fn is_wiped(&self, id: &InstanceId, instance: &Instance) -> bool {
        let is_replaced = |id: &ReservationId| {
            self.reservations.get(id).is_some_and(|reservation| reservation.record.standing.is_replaced())
        };
        instance.reservation_id(id).is_some_and(|id| self.released.contains(&id) || is_replaced(&id))
    }

    /// Changes a reservation, and stores it if that makes a difference.
    pub(super) fn update_reservation(
        &mut self,
        id: &ReservationId,
        out: &mut Vec<Effect>,
        change: impl FnOnce(&mut Reservation),
    ) {
        let Some(current) = self.reservations.get(id) else { return };
        let mut changed = ReservationState::clone(current);
        change(&mut changed.record);
        if changed.record != current.record {
            out.push(Effect::Store(RecordChange::Reservation(
                id.clone(),
                Some(changed.record.clone().into()),
            )));
            self.reservations.insert(id.clone(), changed);
            self.dirty.insert(id.app.clone());
        }
    }

    pub(super) fn transition(&mut self, id: &ReservationId, transition: Transition, out: &mut Vec<Effect>) {
        self.update_reservation(id, out, |record| record.apply(transition));
    }

    pub(super) fn insert_reservation(
        &mut self,
        now: Moment,
        id: ReservationId,
        record: Reservation,
        out: &mut Vec<Effect>,
    ) {
        out.push(Effect::Store(RecordChange::Reservation(id.clone(), Some(record.clone().into()))));
        self.dirty.insert(id.app.clone());
        self.reservations.insert(id, ReservationState::new(record, now, false));
    }

    /// Restarts the time within which an offer must show the reservation, see [`State::reservation_deadline`].
    pub(super) fn expect_in_offers(&mut self, now: Moment, id: &ReservationId) {
        if let Some(reservation) = self.reservations.get_mut(id) {
            reservation.since = now.instant;
        }
    }

    /// Marks a reservation to be destroyed with its data.
    pub(super) fn release_reservation(&mut self, now: Moment, id: &ReservationId, out: &mut Vec<Effect>) {
        self.creations.remove(id);
        if self.reservations.contains(id) && self.released.insert(id.clone()) {
            self.transition(id, Transition::Release(Version::default().next(now.wall)), out);
            if let Some(reservation) = self.reservations.get_mut(id) {
                reservation.released_at = Some(now.instant);
            }
            self.offer_demand.requests.increase();
        }
    }

    pub(super) fn release_reservations(&mut self, now: Moment, app: &PathId, out: &mut Vec<Effect>) {
        let ids: Vec<_> = reservations_of(&self.reservations, app).map(|(id, _)| id.clone()).collect();
        ids.iter().for_each(|id| self.release_reservation(now, id, out));
    }

    /// Deletes a reservation's record, without any operation on its resources.
    pub(super) fn forget_reservation(&mut self, id: &ReservationId, out: &mut Vec<Effect>) {
        self.released.remove(id);
        self.reservations.remove(id);
        out.push(Effect::Store(RecordChange::Reservation(id.clone(), None)));
    }

    /// The reservation that an instance has, or had last.
    pub(super) fn reservation_of(&self, instance: &InstanceId) -> Option<ReservationId> {
        let mut reservations = reservations_of(&self.reservations, &instance.app);
        reservations.find(|(_, reservation)| reservation.instance == instance.uuid).map(|(id, _)| id.clone())
    }

    /// Kills instances and destroys their volumes, on a user's request. They may have terminated already.
    pub(super) fn wipe(
        &mut self,
        now: Moment,
        instances: Vec<InstanceId>,
        out: &mut Vec<Effect>,
    ) -> Accepted {
        let reservations: Vec<_> = instances.iter().filter_map(|id| self.reservation_of(id)).collect();
        reservations.iter().for_each(|id| self.release_reservation(now, id, out));
        for id in instances {
            if self.instances.get(&id).is_some_and(|instance| !instance.record.is_stopping()) {
                self.stop(now, &id, out);
            }
            self.dirty.insert(id.app);
        }
        Accepted { deployment: None, version: self.last_version }
    }

    /// Gives up reservations that no offer has shown in time, and stops instances whose volumes are released or
    /// replaced.
    pub(super) fn check_reservations(&mut self, now: Moment, app: &PathId, out: &mut Vec<Effect>) {
        self.mark_replaced(app, out);

        let snapshot = self.reservations.clone();
        for (id, reservation) in reservations_of(&snapshot, app) {
            if (reservation.standing.is_released() || reservation.standing.is_replaced())
                && self.instance_on(id, reservation).is_some_and(|instance| !instance.record.is_stopping())
            {
                self.stop(now, &reservation.instance_id(id), out);
            }

            if !reservation.standing.is_released() && reservation.stage == Stage::Requested {
                let deadline = self.reservation_deadline(id);
                if now < deadline {
                    self.timers.insert((deadline, Timer::ReconcileApp(app.clone())));
                    continue;
                }

                // An inherited record may come from a backup and have data after all, so it is marked lost and not released.
                if snapshot.get(id).is_some_and(|state| state.is_inherited) {
                    self.update_reservation(id, out, |record| {
                        record.stage = Stage::Created;
                        record.apply(Transition::Lose);
                    });
                    continue;
                }

                self.release_reservation(now, id, out);
                if let Some(app) = self.apps.get_mut(app) {
                    app.failed_reservation = Some(reservation.agent.clone());
                }
            }
        }
    }

    /// Marks the lost reservations whose places other instances have taken. Without the mark, the app would return to
    /// stale data when their host rejoins.
    pub(super) fn mark_replaced(&mut self, app: &PathId, out: &mut Vec<Effect>) {
        let snapshot = self.reservations.clone();
        let active = reservations_of(&snapshot, app).filter(|(_, reservation)| {
            reservation.standing.has_place() || reservation.standing == ReservationUse::Lost
        });
        let (mut lost, present): (Vec<_>, Vec<_>) =
            active.partition(|(_, reservation)| reservation.standing.is_lost());
        if lost.is_empty() {
            return;
        }
        let count = self.apps.get(app).and_then(|app| app.record.active.as_ref()?.count.number());
        let Some(count) = count else { return };
        // Before its first launch a reservation has its own id as `instance`.
        let launched = present.iter().filter(|(id, reservation)| reservation.instance != id.uuid).count();
        let surplus = if launched == 0 { 0 } else { (launched + lost.len()).saturating_sub(count as usize) };
        lost.sort_by_key(|(_, reservation)| (reservation.stage, reservation.created));
        for (id, _) in lost.into_iter().take(surplus) {
            self.transition(id, Transition::Replace, out);
        }
    }

    /// When a reservation without an instance must be in the offers of its agent.
    pub(super) fn reservation_deadline(&self, id: &ReservationId) -> Instant {
        let since = self.reservations.get(id).map_or(Instant::ZERO, |reservation| reservation.since);
        since.max(self.offer_demand.session_began) + self.settings.reservation_timeout
    }

    /// Sets which reservations of a resident app get the next instances, if `launches` of its `count` instances may be
    /// launched. Returns how many of these need a new reservation.
    pub(super) fn plan_reservations(
        &mut self,
        app: &PathId,
        goal: &Goal,
        count: u32,
        launches: u32,
        out: &mut Vec<Effect>,
    ) -> u32 {
        self.settle_contests(app, count as usize, out);
        self.follow_count(app, goal, count as usize, out);

        let active = reservations_of(&self.reservations, app);
        let active: Vec<_> = active.filter(|(_, reservation)| reservation.has_place(&goal.spec)).collect();
        let context = &self.volumes.known.map.context;
        let idle = active.iter().filter(|(id, reservation)| self.instance_on(id, reservation).is_none());
        let idle = idle.filter(|(id, reservation)| reservation.find_hold(id, context).is_none());
        let reservations: BTreeSet<ReservationId> = idle.map(|(id, _)| (*id).clone()).collect();

        // For an app on all agents, a lost agent no longer counts.
        let has_fixed_count = goal.count.number().is_some();
        let awaited = if has_fixed_count {
            awaited_backups(&context.backed_up, &self.reservations, app).len()
        } else {
            0
        };
        let to_u32 = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let unreserved_launches = launches.saturating_sub(to_u32(reservations.len()));
        let free_places = count.saturating_sub(to_u32(active.len() + awaited));
        // The scan may find backups of instances that this scheduler has no record of.
        let new_count =
            if context.awaits_scan && has_fixed_count { 0 } else { unreserved_launches.min(free_places) };

        let previous = self.reserved_launches.remove(app);
        if launches > 0 && !reservations.is_empty() {
            if previous.is_none_or(|previous| !previous.reservations.is_superset(&reservations)) {
                self.offer_demand.requests.increase();
            }
            let waiting =
                ReservedLaunches { goal: goal.clone(), reservations, count: launches, instances: count };
            self.reserved_launches.insert(app.clone(), waiting);
        }
        new_count
    }

    /// Scales reservations away and resumes them until `count` of them are active. Otherwise an instance could come back
    /// with the data of one that was scaled away. For the same reason the last one scaled away is the first one resumed,
    /// and none takes the place of a lost or contested one.
    fn follow_count(&mut self, app: &PathId, goal: &Goal, count: usize, out: &mut Vec<Effect>) {
        let snapshot = self.reservations.clone();
        let mut usable: Vec<_> = reservations_of(&snapshot, app)
            .filter(|(_, reservation)| {
                reservation.is_usable(&goal.spec) && reservation.standing != ReservationUse::Contested
            })
            .collect();

        let is_stopping =
            |id, reservation| self.instance_on(id, reservation).map(|instance| instance.record.is_stopping());
        // Best first: those with an instance that stays, active ones, idle ones, those with data, those scaled away
        // last, older ones.
        usable.sort_by_key(|(id, reservation)| {
            let stopping = is_stopping(id, reservation);
            (
                stopping != Some(false),
                reservation.standing.is_kept(),
                stopping.is_some(),
                Reverse(reservation.stage),
                Reverse(reservation.standing.scaled_away_by()),
                reservation.created,
            )
        });

        let staying =
            usable.iter().filter(|(id, reservation)| is_stopping(id, reservation) == Some(false)).count();
        let undecided = reservations_of(&snapshot, app).filter(|(_, reservation)| {
            matches!(reservation.standing, ReservationUse::Lost | ReservationUse::Contested)
        });
        // For an app on all agents, a lost agent no longer counts.
        let undecided = if goal.count.number().is_some() { undecided.count() } else { 0 };

        for (rank, (id, reservation)) in usable.into_iter().enumerate() {
            let is_kept = reservation.standing.is_kept();
            if is_kept && rank < count.saturating_sub(undecided).max(staying) {
                self.transition(id, Transition::Resume, out);
            } else if !is_kept && rank >= count.max(staying) {
                self.transition(id, Transition::ScaleAway(goal.version), out);
            }
        }
    }

    /// Updates a reservation from a task's status. Returns whether the status only answers a probe for the
    /// reservation's agent, see [`State::reserved_agents_to_reconcile`].
    pub(super) fn on_resident_status(&mut self, status: &Status, out: &mut Vec<Effect>) -> bool {
        let Some(task) = InstanceId::of_task(status.task.as_str()) else { return false };
        // A probe uses the reservation's own id as its task id.
        let is_probe = self.reservations.contains(&task);
        let instance_reservation = || self.instances.get(&task)?.record.reservation_id(&task);
        let Some(id) = is_probe.then(|| task.clone()).or_else(instance_reservation) else { return false };
        self.update_reservation(&id, out, |record| match status.state {
            TaskState::Running | TaskState::Finished if !is_probe => record.stage = Stage::Used,
            TaskState::GoneByOperator if status.agent.as_ref() == Some(&record.agent.id) => {
                record.apply(Transition::Lose);
            }
            _ => {}
        });
        is_probe
    }

    /// Frees the reservation of an instance that has terminated.
    pub(super) fn on_resident_end(&mut self, now: Moment, id: &InstanceId, instance: &Instance) {
        let Some(reservation) = instance.reservation_id(id) else { return };
        self.expect_in_offers(now, &reservation);
        self.offer_demand.requests.increase();
    }

    /// The agents that launches wait for, each with the id of a task that never existed. Mesos: the state of any task
    /// shows whether its agent was marked gone.
    pub(super) fn reserved_agents_to_reconcile(&self) -> impl Iterator<Item = (TaskId, AgentId)> + '_ {
        let awaited = self.reserved_launches.values().flat_map(|waiting| &waiting.reservations);
        awaited.filter_map(|id| Some((id.task_id(), self.reservations.get(id)?.record.agent.id.clone())))
    }

    /// Deletes the records of reservations that were released long ago, and expires the notes of sent releases.
    pub(super) fn forget_old_reservations(&mut self, now: Moment, out: &mut Vec<Effect>) {
        let is_old = |id: &&ReservationId| {
            let released = self.reservations.get(*id).and_then(|reservation| reservation.released_at);
            released.is_none_or(|when| now > when + FORGET_RELEASED_AFTER) && !self.is_in_use(id)
        };
        let old: Vec<ReservationId> = self.released.iter().filter(is_old).cloned().collect();
        old.iter().for_each(|id| self.forget_reservation(id, out));
        let timeout = self.settings.reservation_timeout;
        self.last_releases.retain(|_, (when, _)| now < *when + timeout);
    }
}

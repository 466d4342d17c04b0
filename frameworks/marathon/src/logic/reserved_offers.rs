//! Handles reservations in offers: creates new ones, launches instances on them, and releases wiped ones. Volumes
//! without a record are orphans and are kept, because the records may come from a backup.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::PathId;
use api::labels::{FRAMEWORK_LABEL, RESERVATION_LABEL};
use model::resources::Amount;
use model::{Instant, Milli, Moment, Resource, Resources, Role, TaskState};
use scheduling::reservation::{Operation, disk_source, label};
use sdk::operations::{reserved, volume};

use super::Effect;
use super::amounts::{Amounts, whole};
use super::event::{Offer, Status};
use super::place::{Allocation, Candidate, pick_resources};
use super::ports::{self, PortRequest};
use super::reservations::{Reservation, ReservationId, Stage};
use super::resize::volume_sizes;
use super::restore::DiskRoots;
use super::spec::{DiskType, PersistentVolume, Spec};
use super::standing::Transition;
use super::state::{Goal, InstanceState, State};

/// The resources of reservations in an offer.
pub(super) type Reserved = BTreeMap<ReservationId, Resources>;

/// Picks a disk for each persistent volume from unreserved resources, with the volume's name. Of the disks that are
/// large enough, each gets the smallest.
pub(super) fn pick_disks<'a>(available: &Resources, spec: &'a Spec) -> Option<Vec<(&'a str, Resource)>> {
    pick_disks_at(available, spec, &DiskRoots::new())
}

/// Like [`pick_disks`], but `roots` pins some volumes to specific disks.
pub(super) fn pick_disks_at<'a>(
    available: &Resources,
    spec: &'a Spec,
    roots: &DiskRoots,
) -> Option<Vec<(&'a str, Resource)>> {
    let mut volumes: Vec<_> = spec.persistent_volumes().collect();
    volumes.sort_by_key(|(_, volume)| std::cmp::Reverse(volume.size));
    let mut rest = available.filter(|resource| &*resource.name == "disk");
    let mut pick = |(name, volume): (&'a String, &PersistentVolume)| {
        let has_root = |disk: &&Resource| {
            roots.get(name).is_none_or(|root| disk_source(disk).is_some_and(|source| source.root == root))
        };
        let fitting =
            rest.iter().filter(has_root).filter_map(|disk| Some((fitting_size(disk, volume)?, disk)));
        let (size, disk) = fitting.min_by_key(|(size, _)| *size)?;
        let size = if volume.r#type == DiskType::Mount { size } else { whole(volume.size) };
        let disk = Resource { amount: Amount::Scalar(size), ..disk.clone() };
        rest.subtract_up_to(&std::iter::once(disk.clone()).collect());
        Some((name.as_str(), disk))
    };
    volumes.into_iter().map(&mut pick).collect()
}

/// The size of a disk, if it can hold a volume.
fn fitting_size(disk: &Resource, volume: &PersistentVolume) -> Option<Milli> {
    let (Amount::Scalar(size), kind) = (&disk.amount, &disk.kind) else { return None };
    let source = disk_source(disk);
    let disk_type = match source {
        Some(source) if source.is_mount => DiskType::Mount,
        Some(_) => DiskType::Path,
        None if kind.disk.is_none() => DiskType::Root,
        None => return None,
    };
    let root = source.map_or("", |source| source.root);
    let meets_constraints = volume.constraints.iter().all(|constraint| constraint.rule.allows(Some(root)));
    let is_free = kind.reservations.is_empty() && !kind.revocable;
    let has_profile = source.and_then(|source| source.profile) == volume.profile_name.as_deref();
    let has_size =
        *size >= whole(volume.size) && volume.max_size.is_none_or(|max_size| *size <= whole(max_size));
    (disk_type == volume.r#type && is_free && has_profile && has_size && meets_constraints).then_some(*size)
}

/// Whether all volumes of the reservation are among the offered resources.
fn has_volumes(id: &ReservationId, reservation: &Reservation, offered: &Resources) -> bool {
    let is_offered =
        |volume_id: String| offered.iter().any(|resource| resource.volume_id() == Some(volume_id.as_str()));
    let label = reservation.label(id);
    reservation.volumes.keys().map(|name| label.volume_id(name)).all(is_offered)
}

/// Whether the ports of an earlier instance are still those that a definition requests.
fn are_requested(spec: &Spec, ports: &[u16]) -> bool {
    let is_requested = |(request, port): (PortRequest, &u16)| match request {
        PortRequest::None => *port == 0,
        PortRequest::Any => *port > 0,
        PortRequest::Fixed(fixed) => *port == fixed,
    };
    spec.host_ports().count() == ports.len() && spec.host_ports().zip(ports).all(is_requested)
}

impl State {
    /// Takes the resources of Marathons' reservations out of an offer, so that no other instance gets them. Returns
    /// those of this scheduler.
    pub(super) fn take_reserved(&self, offer: &mut Offer) -> Reserved {
        let mut reserved = Reserved::new();
        let is_labelled = |resource: &Resource| label(resource, RESERVATION_LABEL).is_some();
        if !offer.resources.iter().any(is_labelled) {
            return reserved;
        }
        let framework = self.framework.as_ref().map(|id| id.as_str());
        for resource in &offer.resources {
            let Some(id) = label(resource, RESERVATION_LABEL).and_then(ReservationId::of_name) else {
                continue;
            };
            let id = self.reservation_with_label(id);
            // The records also have reservations from before the master removed the framework.
            if self.reservations.contains(&id) || label(resource, FRAMEWORK_LABEL) == framework {
                reserved.entry(id).or_default().add_one(resource);
            }
        }
        offer.resources = offer.resources.filter(|resource| !is_labelled(resource));
        reserved
    }

    /// The id of the record for a reservation's label. They differ if it was restored to another app.
    pub(super) fn reservation_with_label(&self, label: ReservationId) -> ReservationId {
        if self.reservations.contains(&label) {
            return label;
        }
        let restored = self
            .reservations
            .iter()
            .find(|(id, reservation)| id.uuid == label.uuid && reservation.record.label(id) == label);
        restored.map_or(label, |(id, _)| id.clone())
    }

    /// Compares the records with the reservations that are present in offers or missing from them.
    pub(super) fn observe_reservations(&mut self, now: Moment, offers: &[Candidate], out: &mut Vec<Effect>) {
        for Candidate { offer, reserved, .. } in offers {
            for (id, offered) in reserved {
                self.on_offered(now, id, offered, offer, out);
            }
        }

        let awaited = self.reserved_launches.values().flat_map(|waiting| &waiting.reservations);
        let is_due = |id: &&ReservationId| !self.is_in_use(id) && now >= self.reservation_deadline(id);
        let due: Vec<ReservationId> = awaited.chain(&self.released).filter(is_due).cloned().collect();
        if due.is_empty() {
            return;
        }

        let by_place: BTreeMap<_, _> = offers
            .iter()
            .map(|candidate| ((&candidate.offer.agent.id, &candidate.offer.role), &candidate.reserved))
            .collect();
        for id in due {
            let Some(snapshot) = self.reservations.get(&id).cloned() else { continue };
            let record = &snapshot.record;
            // The reservation's host may have rejoined as a new agent.
            let elsewhere =
                || offers.iter().map(|candidate| &candidate.reserved).find(|held| held.contains_key(&id));
            let on_agent = by_place.get(&(&record.agent.id, &record.role)).copied();
            let Some(offered) = on_agent.or_else(elsewhere) else { continue };
            self.compare_reservation(now, &id, record, offered.get(&id), out);
        }
    }

    /// Compares a record with what an offer of its agent has of the reservation: forgets a released one that is gone, and
    /// marks one as lost that won't return.
    fn compare_reservation(
        &mut self,
        now: Moment,
        id: &ReservationId,
        record: &Reservation,
        offered: Option<&Resources>,
        out: &mut Vec<Effect>,
    ) {
        let is_missing = offered.is_none();
        if let Some(state) = self.reservations.get_mut(id) {
            state.missed = is_missing.then_some(now.instant);
        }

        if record.standing.is_released() {
            if is_missing {
                self.forget_reservation(id, out);
            }
            return;
        }

        // The master failed before the agent had the operations.
        let was_never_made =
            record.stage == Stage::Created && !offered.is_some_and(|held| has_volumes(id, record, held));
        if was_never_made {
            self.transition(id, Transition::Lose, out);
        }
    }

    /// Updates a reservation whose resources appear in an offer.
    fn on_offered(
        &mut self,
        now: Moment,
        id: &ReservationId,
        offered: &Resources,
        offer: &Offer,
        out: &mut Vec<Effect>,
    ) {
        let Some(previous) = self.reservations.get(id).cloned() else { return };
        let instance_id = previous.record.instance_id(id);
        // While the instance's own agent is there, volumes on another one are a copy.
        let is_reachable = |instance: &Arc<InstanceState>| !instance.is_unreachable();
        if !has_volumes(id, &previous.record, offered)
            || self.instances.get(&instance_id).is_some_and(is_reachable)
        {
            return;
        }

        if previous.record.standing.is_lost() {
            self.mark_replaced(&id.app, out);
        }
        self.update_reservation(id, out, |record| {
            record.apply(Transition::Find);
            record.stage = record.stage.max(Stage::Created);
            record.agent = offer.agent.clone();
        });
        if previous.record.stage == Stage::Requested
            && let Some(app) = self.apps.get_mut(&id.app)
        {
            app.failed_reservation = None;
        }

        // The host has rejoined as a new agent, which killed the old agent's tasks.
        let is_elsewhere = |agent: &super::Agent| agent.id != offer.agent.id;
        let Some(instance) =
            self.instances.get(&instance_id).filter(|instance| is_elsewhere(&instance.record.agent))
        else {
            return;
        };

        for task in instance.open_tasks(&instance_id).map(|(task, _)| task).collect::<Vec<_>>() {
            let status = Status {
                task,
                agent: None,
                state: TaskState::Gone,
                is_agent_gone: true,
                is_interrupted: false,
                is_oom_kill: false,
                is_refused: false,
                post_start: None,
                facts: None,
                healthy: None,
                message: "Its host has registered as another agent".to_owned(),
                networks: Vec::new(),
                acknowledge: Vec::new(),
            };
            self.on_status(now, status, out);
        }
    }

    /// Launches instances on the reservations in an offer, and releases those that no instance will use.
    pub(super) fn use_reservations(&mut self, now: Moment, offer: &mut Candidate, out: &mut Vec<Effect>) {
        self.create_awaited_volumes(now, offer);

        for (id, offered) in std::mem::take(&mut offer.reserved) {
            let state = self.reservations.get(&id).cloned();
            if self.is_in_use(&id) {
                continue;
            }
            if state.is_none() && offered.volumes().next().is_some() {
                self.log_orphan(id, &offered, &offer.offer);
                continue;
            }

            match state.as_ref().map(|state| &state.record).filter(|record| !record.standing.is_released()) {
                // Replaced volumes keep only their disk.
                Some(record) if record.standing.is_replaced() && record.stage > Stage::Requested => {
                    let rest = offered.filter(|resource| resource.volume_id().is_none());
                    if !rest.is_empty() {
                        self.send_release(now, id, rest, offer);
                    }
                }
                Some(record) if has_volumes(&id, record, &offered) => {
                    self.launch_on(now, &id, record, offered, offer, out);
                }
                Some(record)
                    if record.standing.is_lost()
                        && offered.iter().all(|resource| resource.volume_id().is_none()) =>
                {
                    self.send_release(now, id, offered, offer);
                }
                Some(_) => {}
                // The reservation was released, or has neither a record nor volumes.
                None => self.send_release(now, id, offered, offer),
            }
        }
    }

    /// Warns about volumes without a record, once for each reservation.
    fn log_orphan(&mut self, id: ReservationId, offered: &Resources, offer: &Offer) {
        if !self.logged_orphans.insert(id) {
            return;
        }
        for volume in offered.iter().filter_map(Resource::volume_id) {
            tracing::warn!(
                volume,
                host = offer.agent.host,
                "keeping an orphaned volume that has no record; see `tepui volume list`"
            );
        }
    }

    /// Destroys and unreserves resources. The master may refuse that, so it isn't repeated at once.
    fn send_release(&mut self, now: Moment, id: ReservationId, offered: Resources, offer: &mut Candidate) {
        let is_recent = |(when, sent): &(Instant, Resources)| {
            *sent == offered && now < *when + self.settings.reservation_timeout
        };
        if !self.last_releases.get(&id).is_some_and(is_recent) {
            offer.operations.extend(Operation::release(&offered));
            self.expect_in_offers(now, &id);
            self.last_releases.insert(id, (now.instant, offered));
        }
    }

    /// Launches an instance on a reservation if one waits for it. If the definition has changed, the reservation
    /// first takes what it lacks from the rest of the offer, and gives up what it no longer needs.
    /// `None` if nothing was launched.
    fn launch_on(
        &mut self,
        now: Moment,
        id: &ReservationId,
        record: &Reservation,
        mut offered: Resources,
        offer: &mut Candidate,
        out: &mut Vec<Effect>,
    ) -> Option<()> {
        let waiting = self.reserved_launches.get(&id.app)?;
        if waiting.count == 0 || !waiting.reservations.contains(id) || offer.is_full(&waiting.goal.spec) {
            return None;
        }

        if self.awaits_writer(&id.app, &waiting.goal.spec, &offer.offer.agent.id) {
            return None;
        }

        let goal = waiting.goal.clone();
        let addresses = self.next_addresses(&waiting.goal.spec, waiting.instances)?;
        if self.grow_volumes(now, id, &goal.spec, &offered, offer) {
            return None;
        }

        let volumes = offered.filter(|resource| resource.volume_id().is_some());
        let mut surplus = offered.filter(|resource| resource.volume_id().is_none());
        offered.add(&offer.offer.resources.unreserved());
        let picked = self.pick_for_relaunch(&offered, &goal.spec, &record.ports);
        self.reservations.get_mut(id)?.lacks_room = picked.is_none();
        let (mut resources, ports) = picked?;

        // The picked resources that the reservation doesn't hold yet are reserved; those it holds beyond them are unreserved.
        let lacking = resources.unreserved();
        let added = self.with_labels(&lacking, &record.label(id), &offer.offer)?;
        offer.take(&lacking)?;
        surplus.subtract_up_to(&resources);
        resources.subtract_up_to(&lacking);
        resources.add(&added);

        if !added.is_empty() {
            offer.operations.push(Operation::Reserve(added));
        }
        if !surplus.is_empty() {
            offer.operations.push(Operation::Unreserve(surplus));
        }

        self.reservations.get_mut(id)?.growth = None;
        resources.add(&volumes);
        let instance = self.new_instance_id(&id.app, None);
        // The reservation is stored before the instance, so that it names every instance that has a record.
        self.update_reservation(id, out, |record| {
            record.instance = instance.uuid;
            record.config = goal.config;
            record.ports.clone_from(&ports);
            record.set_sizes(&volume_sizes(&volumes));
        });

        let replica = self.next_replica(&id.app, &goal, &offer.offer.agent);
        let allocation =
            Allocation { resources, ports, addresses, reservation: Some(id.uuid), replica, stand_in: None };
        let launch = self.launch(now, instance, &goal, &offer.offer, allocation, out);
        offer.launches.push(launch);
        self.reserved_launches.get_mut(&id.app)?.count -= 1;
        Some(())
    }

    /// Picks the resources and ports of an instance on a reservation. It keeps the `old_ports` if they still suit.
    fn pick_for_relaunch(
        &mut self,
        available: &Resources,
        spec: &Spec,
        old_ports: &[u16],
    ) -> Option<(Resources, Vec<u16>)> {
        if are_requested(spec, old_ports)
            && let Some(resources) = pick_resources(available, spec, old_ports)
        {
            return Some((resources, old_ports.to_vec()));
        }
        let free = Amounts::of(available).ports;
        let new_ports = ports::choose(spec, &free, self.settings.random_ports.as_ref(), &mut self.random)?;
        Some((pick_resources(available, spec, &new_ports)?, new_ports))
    }

    /// Reserves the resources of an instance and creates its volumes; `None` if the offer lacks something.
    pub(super) fn reserve(
        &mut self,
        now: Moment,
        app: &PathId,
        goal: &Goal,
        offer: &mut Candidate,
        out: &mut Vec<Effect>,
    ) -> Option<()> {
        let spec = &*goal.spec;
        let mut free = offer.offer.resources.unreserved();
        let preferred = self.settings.random_ports.as_ref();
        let ports = ports::choose(
            spec,
            &self.published_ports.avoid(spec, Amounts::of(&free).ports),
            preferred,
            &mut self.random,
        )?;
        let resources = pick_resources(&free, spec, &ports)?;
        free.subtract_up_to(&resources);
        let disks = pick_disks(&free, spec)?;

        let id = self.new_instance_id(app, None);
        self.send_reserve(&id, resources, disks, offer)?;
        let record =
            Reservation::requested(now, &id, goal, offer.offer.agent.clone(), offer.offer.role.clone());
        self.insert_reservation(now, id, Reservation { ports, ..record }, out);
        Some(())
    }

    /// Reserves resources and disks of an offer, and creates a volume on each of the disks.
    pub(super) fn send_reserve(
        &self,
        id: &ReservationId,
        mut resources: Resources,
        disks: Vec<(&str, Resource)>,
        offer: &mut Candidate,
    ) -> Option<()> {
        let principal = self.settings.principal.as_deref();
        let mut volumes = Resources::none();
        for (name, disk) in disks {
            resources.add_one(&disk);
            let disk = self.with_labels(&std::iter::once(disk).collect(), id, &offer.offer)?;
            disk.iter().for_each(|disk| volumes.add_one(&volume(disk, &id.volume_id(name), name, principal)));
        }
        let labelled = self.with_labels(&resources, id, &offer.offer)?;
        offer.take(&resources)?;
        offer.operations.extend([Operation::Reserve(labelled), Operation::Create(volumes)]);
        Some(())
    }

    /// Unreserved resources of an offer, as a reservation with this label has them.
    fn with_labels(&self, resources: &Resources, label: &ReservationId, offer: &Offer) -> Option<Resources> {
        let name = label.name();
        let labels =
            [(FRAMEWORK_LABEL, self.framework.as_ref()?.as_str()), (RESERVATION_LABEL, name.as_str())];
        Some(reserved(resources, &Role::new(&offer.role).ok()?, self.settings.principal.as_deref(), &labels))
    }
}

//! The part of offers that concerns reservations: makes new ones, launches instances on them, and releases those that
//! are wiped or left over.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::resources::Amount;
use model::{Milli, Resource, Resources, Role, TaskState, Timestamp};
use scheduling::reservation::{Operation, disk_source, label};
use sdk::operations::{reserved, volume};

use super::Effect;
use super::amounts::{Amounts, whole};
use super::event::{Offer, Status};
use super::ids::{PathId, Version};
use super::place::{Allocation, Candidate, pick_resources};
use super::ports::{self, PortRequest};
use super::records::RecordChange;
use super::reservations::{Reservation, ReservationId, ReservationState, Stage};
use super::spec::{DiskType, Operator, PersistentVolume, Spec};
use super::state::{Goal, InstanceState, Phase, State};

/// Marathon's labels of reservations.
const FRAMEWORK_LABEL: &str = "marathon_framework_id";
const RESERVATION_LABEL: &str = "marathon_task_id";

/// The resources of reservations in an offer.
pub(super) type Reserved = BTreeMap<ReservationId, Resources>;

/// Picks a disk for each persistent volume from unreserved resources, with the volume's name. Of the disks that are
/// large enough, each gets the smallest.
pub(super) fn pick_disks<'a>(from: &Resources, spec: &'a Spec) -> Option<Vec<(&'a str, Resource)>> {
    let mut volumes: Vec<_> = spec.persistent_volumes().collect();
    volumes.sort_by_key(|(_, volume)| std::cmp::Reverse(volume.size));
    let mut rest = from.filter(|resource| &*resource.name == "disk");
    let mut pick = |(name, volume): (&'a String, &PersistentVolume)| {
        let fitting = rest.iter().filter_map(|disk| Some((fitting_size(disk, volume)?, disk)));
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
    let of_type = match source {
        Some(source) if source.is_mount => DiskType::Mount,
        Some(_) => DiskType::Path,
        None if kind.disk.is_none() => DiskType::Root,
        None => return None,
    };
    let root = source.map_or("", |source| source.root);
    let meets_constraints = volume.constraints.iter().all(|constraint| match &constraint.operator {
        Operator::Like(expression) => expression.is_match(root),
        Operator::Unlike(expression) => !expression.is_match(root),
        _ => false,
    });
    let is_free = kind.reservations.is_empty() && !kind.revocable;
    let has_profile = source.and_then(|source| source.profile) == volume.profile_name.as_deref();
    let has_size = *size >= whole(volume.size) && volume.max_size.is_none_or(|most| *size <= whole(most));
    (of_type == volume.r#type && is_free && has_profile && has_size && meets_constraints).then_some(*size)
}

fn has_volumes(id: &ReservationId, reservation: &Reservation, offered: &Resources) -> bool {
    let is_offered = |wanted: String| offered.iter().any(|one| one.volume_id() == Some(wanted.as_str()));
    reservation.volumes.keys().map(|name| id.volume_id(name)).all(is_offered)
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
        let mut own = Reserved::new();
        let is_labelled = |resource: &Resource| label(resource, RESERVATION_LABEL).is_some();
        if !offer.resources.iter().any(is_labelled) {
            return own;
        }
        let framework = self.framework.as_ref().map(|id| id.as_str());
        for resource in &offer.resources {
            let Some(id) = label(resource, RESERVATION_LABEL).and_then(ReservationId::of_name) else {
                continue;
            };
            // The records also have reservations from before the master removed the framework.
            if self.reservations.contains(&id) || label(resource, FRAMEWORK_LABEL) == framework {
                own.entry(id).or_default().add_one(resource);
            }
        }
        offer.resources = offer.resources.filter(|resource| !is_labelled(resource));
        own
    }

    /// Compares the records with the reservations that offers have, and with those that they lack.
    pub(super) fn observe_reservations(
        &mut self,
        now: Timestamp,
        offers: &[Candidate],
        out: &mut Vec<Effect>,
    ) {
        for Candidate { offer, reserved, .. } in offers {
            reserved.iter().for_each(|(id, offered)| self.on_offered(now, id, offered, offer, out));
        }
        let awaited = self.reserved_launches.values().flat_map(|waiting| &waiting.reservations);
        let is_due = |id: &&ReservationId| !self.is_in_use(id) && now >= self.reservation_deadline(id);
        let due: Vec<ReservationId> = awaited.chain(&self.released).filter(is_due).cloned().collect();
        if due.is_empty() {
            return;
        }
        let by_place: BTreeMap<_, _> =
            offers.iter().map(|one| ((&one.offer.agent.id.0, &one.offer.role), &one.reserved)).collect();
        for id in due {
            let Some(known) = self.reservations.get(&id).cloned() else { continue };
            let record = &known.record;
            let Some(offered) = by_place.get(&(&record.agent.id.0, &record.role)) else { continue };
            let offered = offered.get(&id);
            if record.released.is_some() {
                if offered.is_none() {
                    self.forget_reservation(&id, out);
                }
            } else if record.stage == Stage::Created
                && !offered.is_some_and(|all| has_volumes(&id, record, all))
            {
                // The master failed before the agent had the operations.
                self.update_reservation(&id, out, |record| record.lost = true);
            }
        }
    }

    /// An offer has resources of a reservation.
    fn on_offered(
        &mut self,
        now: Timestamp,
        id: &ReservationId,
        offered: &Resources,
        offer: &Offer,
        out: &mut Vec<Effect>,
    ) {
        let Some(known) = self.reservations.get(id).cloned() else { return };
        let instance_id = known.record.instance_id(id);
        // While the instance's own agent is there, volumes on another one are a copy.
        let is_reachable = |instance: &Arc<InstanceState>| !matches!(instance.phase, Phase::Unreachable(_));
        if !has_volumes(id, &known.record, offered)
            || self.instances.get(&instance_id).is_some_and(is_reachable)
        {
            return;
        }
        self.update_reservation(id, out, |record| {
            (record.stage, record.lost) = (record.stage.max(Stage::Created), false);
            record.agent = offer.agent.clone();
        });
        if known.record.stage == Stage::Requested
            && let Some(app) = self.apps.get_mut(&id.app)
        {
            app.failed_reservation = None;
        }
        // The host is back as another agent, which has ended the tasks of the one before.
        let is_elsewhere = |agent: &super::Agent| agent.id != offer.agent.id;
        let Some(instance) = self.instances.get(&instance_id).filter(|one| is_elsewhere(&one.record.agent))
        else {
            return;
        };
        for task in instance.open_tasks(&instance_id).map(|(task, _)| task).collect::<Vec<_>>() {
            let status = Status {
                task,
                agent: None,
                state: TaskState::Gone,
                is_agent_gone: true,
                healthy: None,
                message: "Its host has registered as another agent".to_owned(),
                networks: Vec::new(),
                acknowledge: Vec::new(),
            };
            self.on_status(now, status, out);
        }
    }

    /// Launches instances on the reservations in an offer, and releases those that no instance will use.
    pub(super) fn use_reservations(&mut self, now: Timestamp, offer: &mut Candidate, out: &mut Vec<Effect>) {
        for (id, offered) in std::mem::take(&mut offer.reserved) {
            let known = self.reservations.get(&id).cloned();
            if self.is_in_use(&id) {
                continue;
            }
            match known.as_ref().map(|known| &known.record).filter(|record| record.released.is_none()) {
                Some(record) if has_volumes(&id, record, &offered) => {
                    self.launch_on(now, (&id, record), offered, offer, out);
                }
                Some(record) if record.lost && offered.iter().all(|one| one.volume_id().is_none()) => {
                    self.send_release(now, id, offered, offer);
                }
                Some(_) => {}
                None => self.send_release(now, id, offered, offer),
            }
        }
    }

    /// Destroys and unreserves resources. The master may refuse that, so it isn't repeated at once.
    fn send_release(&mut self, now: Timestamp, id: ReservationId, offered: Resources, offer: &mut Candidate) {
        let is_recent = |(when, sent): &(Timestamp, Resources)| {
            *sent == offered && now < *when + self.settings.reservation_timeout
        };
        if !self.last_releases.get(&id).is_some_and(is_recent) {
            offer.operations.extend(Operation::release(&offered));
            self.expect_in_offers(now, &id);
            self.last_releases.insert(id, (now, offered));
        }
    }

    /// Launches an instance on a reservation if one waits for it. Ports that the definition has got since the
    /// reservation was made come from the rest of the offer.
    fn launch_on(
        &mut self,
        now: Timestamp,
        (id, record): (&ReservationId, &Reservation),
        mut offered: Resources,
        offer: &mut Candidate,
        out: &mut Vec<Effect>,
    ) -> Option<()> {
        let waiting = self.reserved_launches.get(&id.app)?;
        if waiting.count == 0 || !waiting.reservations.contains(id) || offer.is_full(&waiting.goal.spec) {
            return None;
        }
        let (goal, addresses) =
            (waiting.goal.clone(), self.next_addresses(&waiting.goal.spec, waiting.instances)?);
        let volumes = offered.filter(|resource| resource.volume_id().is_some());
        offered.add(&offer.offer.resources.unreserved());
        let with = |ports: Vec<u16>| Some((pick_resources(&offered, &goal.spec, &ports)?, ports));
        let same = are_requested(&goal.spec, &record.ports).then(|| record.ports.clone()).and_then(with);
        let (free, preferred) = (Amounts::of(&offered).ports, self.settings.random_ports.as_ref());
        let others = || with(ports::choose(&goal.spec, &free, preferred, &mut self.random)?);
        let (mut resources, ports) = same.or_else(others)?;
        offer.take(&resources.unreserved())?;
        resources.add(&volumes);
        let instance = self.new_instance_id(&id.app);
        // Stored first: an instance must not have a record that its reservation doesn't name.
        self.update_reservation(id, out, |record| {
            (record.instance, record.config, record.ports) = (instance.uuid, goal.config, ports.clone());
        });
        let given = Allocation { resources, ports, addresses, reservation: Some(id.uuid) };
        let launch = self.launch(now, instance, &goal, &offer.offer, given, out);
        offer.launches.push(launch);
        self.reserved_launches.get_mut(&id.app)?.count -= 1;
        Some(())
    }

    /// Reserves the resources of an instance and creates its volumes; `None` if the offer lacks something.
    pub(super) fn reserve(
        &mut self,
        now: Timestamp,
        app: &PathId,
        goal: &Goal,
        offer: &mut Candidate,
        out: &mut Vec<Effect>,
    ) -> Option<()> {
        let (spec, settings, role) = (&*goal.spec, self.settings.clone(), Role::new(&offer.offer.role).ok()?);
        let mut free = offer.offer.resources.unreserved();
        let preferred = settings.random_ports.as_ref();
        let ports = ports::choose(spec, &Amounts::of(&free).ports, preferred, &mut self.random)?;
        let mut resources = pick_resources(&free, spec, &ports)?;
        free.subtract_up_to(&resources);
        let disks = pick_disks(&free, spec)?;
        disks.iter().for_each(|(_, disk)| resources.add_one(disk));
        let (id, framework) = (self.new_instance_id(app), self.framework.clone()?);
        offer.take(&resources)?;
        let (name, principal) = (id.name(), settings.principal.as_deref());
        let labels = [(FRAMEWORK_LABEL, framework.as_str()), (RESERVATION_LABEL, name.as_str())];
        let mut volumes = Resources::none();
        for (name, disk) in disks {
            let disk = reserved(&std::iter::once(disk).collect(), &role, principal, &labels);
            disk.iter().for_each(|disk| volumes.add_one(&volume(disk, &id.volume_id(name), name, principal)));
        }
        offer.operations.push(Operation::Reserve(reserved(&resources, &role, principal, &labels)));
        offer.operations.push(Operation::Create(volumes));
        let record = Reservation {
            agent: offer.offer.agent.clone(),
            role: offer.offer.role.clone(),
            volumes: spec.persistent_volumes().map(|(name, one)| (name.clone(), one.clone())).collect(),
            ports,
            created: Version::default().next(now),
            stage: Stage::Requested,
            instance: id.uuid,
            config: goal.config,
            suspended: false,
            lost: false,
            released: None,
        };
        out.push(Effect::Store(RecordChange::Reservation(id.clone(), Some(record.clone().into()))));
        self.reservations.insert(id, ReservationState { record, since: now });
        self.dirty.insert(app.clone());
        Some(())
    }
}

//! Apps and pods with persistent volumes, and agents that are drained. Only some simulations have them.
//!
//! The invariants: a volume never has two instances, is destroyed only after a wipe or with its app, and isn't replaced
//! by an empty one, nor by one with older data. In the end the agents have the reservations of the records, and orphans.

use std::collections::BTreeSet;
use std::time::Duration;

use ::marathon::logic::spec::{
    Container, ContainerType, PersistentVolume, PodVolume, Share, UnreachableStrategy, Volume, VolumeMode,
    VolumeMount,
};
use ::marathon::logic::{
    Event, InstanceId, InverseOffer, PathId, Request, Reservation, ReservationId, Spec, Stage,
};
use model::{Instant, OfferId, Resource};
use scheduling::reservation::{Operation, label};

use super::logic::count;
use super::{MarathonEvent, Simulation};
use crate::clocks::Process;
use crate::framework::simulation::Simulation as _;

/// Time that Marathon may need to act on the end of a drain.
const DRAIN_DETECTION: Duration = Duration::from_secs(150);

#[derive(Default)]
pub(super) struct Residents {
    /// Instances whose volumes a user has wiped.
    wiped: BTreeSet<InstanceId>,
    /// Reservations that a task was launched on.
    launched: BTreeSet<ReservationId>,
    /// Reservations whose release was on disk.
    released: BTreeSet<ReservationId>,
    /// Reservations that their app has gone on without. Unlike the records, this survives a restore.
    pub abandoned: BTreeSet<ReservationId>,
    /// The host that is being drained.
    pub drained: Option<usize>,
    /// Until when apps may have extra instances because of a drain.
    pub moving_until: Instant,
}

/// Whether the app or the pod with this path is resident in simulations with volumes.
pub(super) fn is_resident(app: &PathId) -> bool {
    ["/back/1", "/5"].map(PathId::new).contains(app)
}

/// The same definition with a persistent volume.
pub(super) fn with_volume(mut spec: Spec, size: u32) -> Spec {
    let (name, persistent) = ("data".to_owned(), Some(PersistentVolume { size, ..Default::default() }));
    if let Some(pod) = &mut spec.pod {
        let mount = VolumeMount { name: name.clone(), mount_path: "db".to_owned(), read_only: false };
        pod.containers[0].volume_mounts.push(mount);
        pod.volumes.push(PodVolume { name, host: None, persistent, external: None, secret: None });
    } else {
        let volumes = vec![Volume {
            container_path: name,
            host_path: None,
            mode: VolumeMode::Rw,
            persistent,
            external: None,
            image: None,
            secret: None,
            file_mode: None,
        }];
        spec.container = Some(Container { r#type: ContainerType::Mesos, volumes, ..Container::default() });
    }
    spec.upgrade_strategy.maximum_over_capacity = Share::NONE;
    Spec { unreachable_strategy: UnreachableStrategy::Disabled, ..spec }
}

fn reservation_of(resource: &Resource) -> Option<ReservationId> {
    label(resource, "marathon_task_id").and_then(ReservationId::of_name)
}

impl Simulation {
    /// A user wipes some instances, also such that have ended.
    pub(super) fn wipe_some(&mut self) -> Request {
        let known: Vec<InstanceId> =
            self.store.reservations.iter().map(|(id, reservation)| reservation.instance_id(id)).collect();
        let mut instances = Vec::new();
        for instance in known {
            if self.below(3) == 0 {
                instances.push(instance);
            }
        }
        self.wipe(instances)
    }

    /// A user wipes the instances whose volumes are lost with an agent that the master has forgotten. Such an agent
    /// can't be marked gone any more.
    pub(super) fn wipe_forgotten(&mut self) -> Option<Request> {
        let master = &self.world.leader()?.state;
        let resources = master.agents.values().flat_map(|agent| &agent.total);
        let present: BTreeSet<ReservationId> = resources.filter_map(reservation_of).collect();
        let is_forgotten = |(id, reservation): &(&ReservationId, &Reservation)| {
            let agent = &reservation.agent.id;
            let is_known = master.agents.contains(agent)
                || master.agents.recovered().contains(agent)
                || master.agents.unreachable().contains(agent);
            !reservation.standing.is_released()
                && !reservation.standing.is_lost()
                && !is_known
                && !present.contains(id)
        };
        let forgotten = self.store.reservations.iter().filter(is_forgotten);
        let instances: Vec<InstanceId> =
            forgotten.map(|(id, reservation)| reservation.instance_id(id)).collect();
        (!instances.is_empty()).then(|| self.wipe(instances))
    }

    fn wipe(&mut self, instances: Vec<InstanceId>) -> Request {
        self.excuse(&instances);
        self.residents.wiped.extend(instances.iter().cloned());
        Request::Wipe(instances)
    }

    /// Ends a drain, or begins one.
    pub(super) fn toggle_drain(&mut self) {
        if self.residents.drained.take().is_some() {
            self.residents.moving_until = self.world.now + DRAIN_DETECTION;
            self.deliver(self.store.epoch, Event::InverseOfferRescinded(OfferId::new("drain")));
        } else if self.is_chaotic() {
            self.residents.drained = Some(self.world.pick(self.hosts.len()));
            self.send_inverse_offer(self.store.epoch);
        }
        if self.is_chaotic() {
            self.schedule_within(200_000, MarathonEvent::ToggleDrain);
        }
    }

    /// Requests that a process leaves the host that is being drained.
    pub(super) fn send_inverse_offer(&mut self, process: u64) {
        let Some(agent) = self.residents.drained.and_then(|host| self.hosts[host].agent.clone()) else {
            return;
        };
        let start = self.world.clocks(Process::Scheduler(process)).wall;
        let offer = InverseOffer { id: OfferId::new("drain"), agent, start };
        self.deliver(process, Event::InverseOffers(vec![offer]));
    }

    /// Whether instances may be replaced because of a drain.
    pub(super) fn may_move(&self) -> bool {
        self.residents.drained.is_some() || self.world.now < self.residents.moving_until
    }

    pub(super) fn check_reservation_write(&mut self, id: &ReservationId, new: Option<&Reservation>) {
        let app = self.store.apps.get(&id.app);
        let is_adoption = new.is_some_and(|new| self.is_survivor(&new.instance_id(id)));
        let why = match (self.store.reservations.get(id), new) {
            (None, Some(_)) if is_adoption => None,
            (None, Some(_)) => {
                let goal = app.and_then(|app| app.active.as_ref());
                let others = self.store.reservations.iter().filter(|(other, _)| other.app == id.app);
                let usable = others
                    .filter(|(_, reservation)| {
                        reservation.standing.has_place() || reservation.standing.is_kept()
                    })
                    .count();
                goal.is_none_or(|goal| usable >= count(goal) as usize)
                    .then_some("is made, but its app has enough")
            }
            (Some(old), Some(new)) if !old.standing.is_released() && new.standing.is_released() => {
                let is_wanted = app.is_none_or(|app| app.desired.is_none())
                    || self.residents.wiped.contains(&old.instance_id(id));
                let has_data = old.stage > Stage::Requested || self.residents.launched.contains(id);
                (has_data && !is_wanted).then_some("is released without a request")
            }
            (Some(old), Some(new))
                if old.standing.is_replaced() && old.instance != new.instance && !is_adoption =>
            {
                Some("has stale data, but is used")
            }
            (Some(old), Some(new)) => {
                (old.standing.is_released() && !new.standing.is_released()).then_some("is used again")
            }
            (old, None) => old
                .is_some_and(|old| !old.standing.is_released())
                .then_some("is forgotten before its release"),
        };
        if let Some(why) = why {
            self.fail(format!("the reservation {id:?} {why}"));
        }
        if new.is_some_and(|new| new.standing.is_released()) {
            self.residents.released.insert(id.clone());
        }
    }

    /// Checks that only volumes are destroyed whose release is on disk.
    pub(super) fn check_operations(&mut self, operations: &[Operation]) {
        for operation in operations {
            let Operation::Destroy(volumes) = operation else { continue };
            for id in volumes.iter().filter_map(reservation_of) {
                // The record may have been forgotten while the operation was on its way.
                if !self.residents.released.contains(&id) {
                    self.fail(format!("the volume of {id:?} is destroyed, but isn't stored as released"));
                }
            }
        }
    }

    /// Checks that an instance whose program starts has a current volume for itself.
    pub(super) fn check_volume(&mut self, id: &InstanceId) {
        let Some(reservation) = self.tasks.get(id).and_then(|task| task.reservation.clone()) else { return };
        let mut others = self.tasks.iter().filter(|(other, _)| *other != id);
        let other =
            others.find(|(_, task)| task.reservation.as_ref() == Some(&reservation) && self.runs(task));
        if let Some((other, _)) = other {
            self.fail(format!("{id:?} starts on the volume that {other:?} runs on"));
        }
        if self.residents.abandoned.contains(&reservation) {
            self.fail(format!("{id:?} starts on the abandoned volume of {reservation:?}"));
        }
        self.residents.launched.insert(reservation);
    }

    /// Compares the reservations of the agents with the records.
    pub(super) fn check_final_reservations(&self, errors: &mut Vec<String>) {
        let Some(master) = self.world.leader() else { return };
        let resources = || master.state.agents.values().flat_map(|agent| &agent.total);
        let is_kept = |id: &ReservationId| {
            self.store.reservations.get(id).is_some_and(|reservation| !reservation.standing.is_released())
        };
        let volumes: BTreeSet<&str> = resources().filter_map(Resource::volume_id).collect();
        let is_orphan = |id: &ReservationId| {
            !self.store.reservations.contains_key(id) && volumes.contains(id.volume_id("data").as_str())
        };
        if let Some(id) = resources().filter_map(reservation_of).find(|id| !is_kept(id) && !is_orphan(id)) {
            errors.push(format!("the reservation {id:?} is left over"));
        }
        let running =
            self.tasks.values().filter(|task| self.runs(task)).filter_map(|task| task.reservation.as_ref());
        for id in running.filter(|id| !is_kept(id) || !volumes.contains(id.volume_id("data").as_str())) {
            errors.push(format!("an instance runs on {id:?}, which lacks its record or its volume"));
        }
    }
}

//! Rebuilds the instance record of a survivor from what the master knows about its tasks. From then on updates, drains
//! and the API treat it like any other instance.
//!
//! The survivor's definition is lost, so the app's stands in for it. The app's health checks may not fit, so each counts
//! only once it has passed, or the agent has reported on it. A survivor is *recognized* if its label names a stored config
//! with the app's definition, as after a crash or a restart. The others may run anything, so `tepui apply` replaces them.

use std::collections::BTreeMap;

use api::labels::RESERVATION_LABEL;
use api::{InstanceId, Version};
use model::Moment;
use scheduling::TaskFacts;
use scheduling::reservation::label;

use super::ports::PortRequest;
use super::reservations::{Reservation, ReservationId, Stage};
use super::resize::volume_sizes;
use super::spec::{SharedSpec, Spec};
use super::state::{AppState, ConfigId, Goal, Instance, InstanceState, State, instances_of};
use super::survivors::Survivor;
use super::tasks::tasks_and_agent;
use super::{Effect, RecordChange};

impl AppState {
    /// The oldest stored config with the definition of a goal. A backup from before a restart has it too.
    pub(super) fn first_config_like(&self, goal: &Goal) -> ConfigId {
        let mut earlier = self.specs.range(..goal.config);
        let first = earlier.find(|(_, spec)| is_same_definition(spec, &goal.spec));
        first.map_or(goal.config, |(config, _)| *config)
    }

    /// Whether a survivor is known to have been launched with this definition.
    fn recognizes(&self, facts: &TaskFacts, spec: &Spec) -> bool {
        let Some(name) = &facts.definition else { return false };
        self.specs
            .iter()
            .any(|(config, stored)| config.to_string() == *name && is_same_definition(stored, spec))
    }
}

/// Whether two definitions differ at most by the labels of stops and restarts.
fn is_same_definition(first: &Spec, second: &Spec) -> bool {
    // Each launch compares all stored definitions, so the usual differences are found without copies.
    first.container == second.container
        && first.env == second.env
        && first.without_marks() == second.without_marks()
}

impl State {
    /// Creates a survivor's instance. `None` if the app has no active goal, or one with other containers or persistent volumes.
    pub(super) fn adopt(
        &mut self,
        now: Moment,
        id: &InstanceId,
        survivor: &Survivor,
        out: &mut Vec<Effect>,
    ) -> Option<()> {
        let facts = survivor.facts.as_ref()?;
        self.follow_survivor(&id.app, facts, out);
        let goal = self.apps.get(&id.app)?.record.active.clone()?;
        // A definition from after the restore replaces the instance.
        let config = goal.config.min(ConfigId::from_millis(self.restore_point?.backup_millis));
        let spec = self.apps.get(&id.app)?.specs.get(&config).unwrap_or(&goal.spec).clone();

        let containers = spec.tasks().map(|container| container.map(|container| container.name.as_str()));
        let (running, absent): (Vec<_>, Vec<_>) =
            containers.partition(|name| facts.group.contains(&id.task_id_of(*name)));
        if running.is_empty() {
            return None;
        }

        let since = Version::default().next(facts.since.map_or(now.wall, |since| since.min(now.wall)));
        let ports = host_ports(&spec, facts);
        // Its task may have a readiness gate, for which the master needs a report.
        let has_port_gate = !spec.routed_ports(&ports).is_empty();
        let is_recognized = self.apps.get(&id.app)?.recognizes(facts, &spec);
        let mut record = Instance {
            config,
            agent: facts.agent.clone(),
            ports,
            launched: since,
            started: facts.since.map(|_| since),
            healthy: None,
            awaits_readiness: false,
            has_port_gate,
            awaited_ports: Vec::new(),
            stopping: None,
            finished: absent.into_iter().flatten().map(str::to_owned).collect(),
            chosen_addresses: chosen_addresses(&spec, survivor),
            delegated_check: if is_recognized { spec.delegated_check() } else { None },
            reservation: None,
            adopted: true,
            is_recognized,
            replica: facts
                .volumes
                .iter()
                .filter(|volume| model::replicas::is_per_replica(volume, id.app.as_str()))
                .find_map(|volume| model::replicas::replica_of(volume)),
            loss: None,
            stand_in: None,
            peers: Default::default(),
        };

        if goal.spec.is_resident() {
            let (reservation, mut stored) = self.reservation_among(now, id, &goal, facts)?;
            stored.ports.clone_from(&record.ports);
            record.reservation = Some(reservation.uuid);
            stored.standing = self.claim_place(&reservation, &goal, out);
            self.insert_reservation(now, reservation, stored, out);
            self.displace_skipped(&id.app, goal.count.number().unwrap_or(u32::MAX) as usize, out);
        }

        if self.apps.get_mut(&id.app)?.specs.insert(config, spec.clone()).is_none() {
            out.push(Effect::Store(RecordChange::Spec(id.app.clone(), config, Some(spec.clone()))));
        }
        self.hold_addresses(id, &record);
        let mut instance = InstanceState::new(now, record, spec, 0, true);
        instance.is_leaving = self.moves.is_leaving(&survivor.agent);
        instance.save(id, out);
        self.add_writer(id, &instance);
        self.instances.insert(id.clone(), instance);

        // The survivor may have replaced an instance from the backup, probably on the same agent: request those statuses.
        let on_same_agent = instances_of(&self.instances, &id.app)
            .filter(|(_, instance)| instance.record.agent.id == survivor.agent);
        let unconfirmed = on_same_agent.filter(|(_, instance)| !instance.is_confirmed(self.session));
        out.extend(Effect::reconcile(&unconfirmed.flat_map(tasks_and_agent).collect::<Vec<_>>()));
        Some(())
    }

    /// The reservation that a survivor runs on, which may be newer than the backup as well. `None` if its volumes aren't those
    /// of the goal, or if it is recorded under another id or as released.
    fn reservation_among(
        &self,
        now: Moment,
        id: &InstanceId,
        goal: &Goal,
        facts: &TaskFacts,
    ) -> Option<(ReservationId, Reservation)> {
        let volume = facts.resources.volumes().next()?;
        let labelled = ReservationId::of_name(label(volume, RESERVATION_LABEL)?)?;
        let reservation_id = ReservationId { app: id.app.clone(), uuid: labelled.uuid };
        let recorded = self.reservation_with_label(labelled.clone());
        let role = volume.reserved_for().to_string();
        let mut record = Reservation::requested(now, &reservation_id, goal, facts.agent.clone(), role);

        let sizes = volume_sizes(&facts.resources);
        let stored = self.reservations.get(&recorded).map(|stored| &stored.record);
        if !record.volumes.keys().eq(sizes.keys())
            || stored.is_some_and(|stored| recorded != reservation_id || stored.standing.is_released())
        {
            return None;
        }

        record.created = stored.map_or(record.created, |stored| stored.created);
        record.stage = Stage::Used;
        record.instance = id.uuid;
        record.origin = Some(labelled.app).filter(|origin| *origin != id.app);
        record.set_sizes(&sizes);
        Some((reservation_id, record))
    }
}

/// The definition that stands in for that of an adopted instance.
pub(super) fn without_readiness_checks(spec: &Spec) -> SharedSpec {
    SharedSpec::new(Spec { readiness_checks: Vec::new(), ..spec.clone() })
}

/// A survivor's host ports in the order of a definition. They are listed once for each protocol.
fn host_ports(spec: &Spec, facts: &TaskFacts) -> Vec<u16> {
    let mut listed: Vec<_> = facts.ports.iter().collect();
    listed.retain(|port| {
        let mut labels = port.labels.iter().flat_map(|list| &list.labels);
        labels.any(|label| label.key == "network-scope" && label.value() == "host")
    });
    // The tasks of a pod come in the order of their ids.
    let endpoints =
        || spec.pod.iter().flat_map(|pod| &pod.containers).flat_map(|container| &container.endpoints);
    listed.sort_by_key(|port| endpoints().position(|endpoint| endpoint.name == port.name()));
    listed.dedup_by_key(|port| (port.number, port.name.clone()));
    let mut numbers = listed.into_iter().filter_map(|port| u16::try_from(port.number).ok());
    let port = |request| match request {
        PortRequest::None => 0,
        PortRequest::Any | PortRequest::Fixed(_) => numbers.next().unwrap_or(0),
    };
    spec.host_ports().map(port).collect()
}

/// The address that a survivor reports in each network where the definition chooses addresses.
fn chosen_addresses(spec: &Spec, survivor: &Survivor) -> BTreeMap<String, core::net::Ipv4Addr> {
    let addresses = spec.chosen_addresses().filter_map(|(name, _)| {
        let network = survivor.networks.iter().find(|reported| reported.network.as_deref() == Some(name))?;
        Some((name.to_owned(), network.addresses.first()?.parse().ok()?))
    });
    addresses.collect()
}

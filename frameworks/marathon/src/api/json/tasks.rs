//! The JSON of tasks.

use api::responses::{HealthResult, Instance, IpAddress};
use model::{Moment, TaskState};
use scheduling::time;
use serde_json::{Value, json};

use crate::logic::spec::PodContainer;
use crate::logic::{
    CheckState, InstanceId, InstanceState, InstanceTask, PathId, Reservation, ReservationId, View,
};

impl View {
    pub fn tasks_json(&self, now: Moment, app: &PathId) -> Vec<Value> {
        let mut tasks = self.live_tasks_json(now, app);
        tasks.extend(self.ended_tasks_json(app));
        tasks
    }

    /// The tasks without the entries of idle reservations.
    pub fn live_tasks_json(&self, now: Moment, app: &PathId) -> Vec<Value> {
        let shown = self.instances_of(app).filter(|(_, instance)| instance.is_shown(now));
        shown.map(|(id, instance)| self.task_json(id, instance)).collect()
    }

    /// Marathon: a resident instance is listed after its task has terminated, so that clients can wipe it.
    pub fn ended_tasks_json<'a>(&'a self, app: &PathId) -> impl Iterator<Item = Value> + use<'a> {
        self.idle_reservations(app).map(|(id, reservation)| self.ended_task_json(id, reservation))
    }

    /// The last task of an idle reservation.
    pub fn ended_task_json(&self, id: &ReservationId, reservation: &Reservation) -> Value {
        let state = if reservation.standing.is_lost() { TaskState::Gone } else { TaskState::Killed };
        json!(Instance {
            id: self.shown_id(&reservation.instance_id(id)),
            app_id: id.app.to_string(),
            host: reservation.agent.host.clone(),
            slave_id: reservation.agent.id.to_string(),
            state: state.name().to_owned(),
            version: reservation.config.to_string(),
            local_volumes: local_volumes(id, reservation),
            role: reservation.role.clone(),
            ..Instance::default()
        })
    }

    pub(super) fn volumes_json(&self, id: &InstanceId, instance: &InstanceState) -> Vec<Value> {
        self.reservation(id, instance)
            .map(|(id, reservation)| local_volumes(&id, reservation))
            .unwrap_or_default()
    }

    /// An app's task, or an instance of a pod in the form of a task, with its containers.
    pub fn task_json(&self, id: &InstanceId, instance: &InstanceState) -> Value {
        let (record, spec) = (&instance.record, &instance.spec);
        let container = |(definition, task): (&PodContainer, &InstanceTask)| Instance {
            name: definition.name.clone(),
            id: id.task_id_of(Some(&definition.name)).as_str().to_owned(),
            state: instance.shown(task.state).name().to_owned(),
            ..Instance::default()
        };
        let definitions = spec.pod.iter().flat_map(|pod| &pod.containers);

        json!(Instance {
            id: if spec.is_pod() { id.name() } else { id.to_string() },
            name: String::new(),
            app_id: id.app.to_string(),
            host: record.agent.host.clone(),
            slave_id: record.agent.id.to_string(),
            ip_addresses: addresses(instance.addresses()),
            ports: host_ports(&record.ports).into_iter().map(u64::from).collect(),
            service_ports: spec.service_ports().map(u64::from).collect(),
            state: instance.shown_state().name().to_owned(),
            staged_at: record.launched.to_string(),
            started_at: record.started.map(|time| time.to_string()).unwrap_or_default(),
            version: record.config.to_string(),
            local_volumes: self.volumes_json(id, instance),
            role: self.instance_role(id, instance).clone(),
            health_check_results: known_health(id, instance),
            region: record.agent.region.clone(),
            zone: record.agent.zone.clone(),
            containers: definitions.zip(&instance.tasks).map(container).collect(),
        })
    }
}

pub(super) fn local_volumes(id: &ReservationId, reservation: &Reservation) -> Vec<Value> {
    let volume = |name: &String| json!({"runSpecId": id.app, "containerPath": name, "uuid": id.uuid, "persistenceId": reservation.label(id).volume_id(name)});
    reservation.volumes.keys().map(volume).collect()
}

/// Shows the results that the last leader stored until this process has its own: without them load balancers would drop
/// every instance.
fn known_health(id: &InstanceId, instance: &InstanceState) -> Vec<HealthResult> {
    let checks = instance.checks.iter().filter(|check| check.has_result());
    let results: Vec<HealthResult> = checks.map(|check| health_result(id, check)).collect();
    if results.is_empty()
        && let Some(alive) = instance.record.healthy
    {
        return vec![HealthResult {
            alive: Some(alive),
            consecutive_failures: u64::from(!alive),
            instance_id: id.name(),
            ..HealthResult::default()
        }];
    }
    results
}

/// The host ports of an instance, without the placeholders for ports that have none.
pub(super) fn host_ports(ports: &[u16]) -> Vec<u16> {
    ports.iter().copied().filter(|port| *port > 0).collect()
}

pub(super) fn addresses<'a>(ips: impl Iterator<Item = &'a String>) -> Vec<IpAddress> {
    let protocol = |address: &String| if address.contains(':') { "IPv6" } else { "IPv4" };
    ips.map(|address| IpAddress { ip_address: address.clone(), protocol: protocol(address).to_owned() })
        .collect()
}

fn health_result(id: &InstanceId, check: &CheckState) -> HealthResult {
    HealthResult {
        alive: Some(check.is_alive()),
        consecutive_failures: check.failures.into(),
        instance_id: id.name(),
        first_success: check.first_success.map(time::format),
        last_success: check.last_success.map(time::format),
        last_failure: check.last_failure.map(time::format),
        last_failure_cause: check.last_failure_cause.clone(),
    }
}

/// Adds fields to an object, without those that are null.
pub(super) fn with_given<const N: usize>(mut object: Value, fields: [(&str, Value); N]) -> Value {
    for (key, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
        object[key] = value;
    }
    object
}

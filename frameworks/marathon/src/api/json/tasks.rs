//! The JSON of tasks.

use model::{Moment, TaskState};
use scheduling::time;
use serde_json::{Value, json};

use crate::logic::spec::{Pod, PodContainer};
use crate::logic::{
    CheckState, InstanceId, InstanceState, InstanceTask, PathId, Reservation, ReservationId, View,
};

impl View {
    pub fn tasks_json(&self, now: Moment, app: &PathId) -> Vec<Value> {
        let shown = self.instances_of(app).filter(|(_, instance)| instance.is_shown(now));
        shown.map(|(id, instance)| self.task_json(id, instance)).chain(self.ended_tasks_json(app)).collect()
    }

    /// Marathon: a resident instance is listed after its task has terminated, so that clients can wipe it.
    pub fn ended_tasks_json<'a>(&'a self, app: &PathId) -> impl Iterator<Item = Value> + use<'a> {
        self.idle_reservations(app).map(|(id, reservation)| self.ended_task_json(id, reservation))
    }

    /// The last task of an idle reservation.
    pub fn ended_task_json(&self, id: &ReservationId, reservation: &Reservation) -> Value {
        let state = if reservation.standing.is_lost() { TaskState::Gone } else { TaskState::Killed };
        json!({
            "id": self.shown_id(&reservation.instance_id(id)),
            "appId": id.app,
            "host": reservation.agent.host,
            "slaveId": reservation.agent.id,
            "ipAddresses": [],
            "ports": [],
            "servicePorts": [],
            "healthCheckResults": [],
            "state": state.name(),
            "version": reservation.config,
            "localVolumes": local_volumes(id, reservation),
            "role": reservation.role,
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
        let container = |(definition, task): (&PodContainer, &InstanceTask)| {
            let (id, state) = (id.task_id_of(Some(&definition.name)), instance.shown(task.state));
            json!({"name": definition.name, "id": id.as_str(), "state": state.name()})
        };
        let containers =
            |pod: &Pod| pod.containers.iter().zip(&instance.tasks).map(container).collect::<Value>();
        let checks = instance.checks.iter().filter(|check| check.has_result());
        let checks: Vec<Value> = checks.map(|check| health_result(id, check)).collect();

        let task = json!({
            "id": if spec.is_pod() { id.name() } else { id.to_string() },
            "appId": id.app,
            "host": record.agent.host,
            "slaveId": record.agent.id,
            "ipAddresses": addresses(instance.addresses()),
            "ports": host_ports(&record.ports),
            "servicePorts": spec.service_ports().collect::<Vec<_>>(),
            "state": instance.shown_state().name(),
            "stagedAt": record.launched,
            "version": record.config,
            "localVolumes": self.volumes_json(id, instance),
            "role": self.instance_role(id, instance),
        });
        with_given(
            task,
            [
                ("healthCheckResults", known_health(id, instance, checks)),
                ("startedAt", json!(record.started)),
                ("region", json!(record.agent.region)),
                ("zone", json!(record.agent.zone)),
                ("containers", json!(spec.pod.as_ref().map(containers))),
            ],
        )
    }
}

pub(super) fn local_volumes(id: &ReservationId, reservation: &Reservation) -> Vec<Value> {
    let volume = |name: &String| json!({"runSpecId": id.app, "containerPath": name, "uuid": id.uuid, "persistenceId": reservation.label(id).volume_id(name)});
    reservation.volumes.keys().map(volume).collect()
}

/// Shows the results that the last leader stored until this process has its own: without them load balancers would drop
/// every instance.
fn known_health(id: &InstanceId, instance: &InstanceState, results: Vec<Value>) -> Value {
    if results.is_empty()
        && let Some(alive) = instance.record.healthy
    {
        let failures = u32::from(!alive);
        json!([{"alive": alive, "consecutiveFailures": failures, "instanceId": id.name()}])
    } else {
        results.into()
    }
}

/// The host ports of an instance, without the placeholders for ports that have none.
pub(super) fn host_ports(ports: &[u16]) -> Vec<u16> {
    ports.iter().copied().filter(|port| *port > 0).collect()
}

pub(super) fn addresses<'a>(ips: impl Iterator<Item = &'a String>) -> Value {
    let protocol = |address: &String| if address.contains(':') { "IPv6" } else { "IPv4" };
    ips.map(|address| json!({"ipAddress": address, "protocol": protocol(address)})).collect()
}

fn health_result(id: &InstanceId, check: &CheckState) -> Value {
    let result = json!({
        "alive": check.is_alive(),
        "consecutiveFailures": check.failures,
        "instanceId": id.name(),
    });
    with_given(
        result,
        [
            ("firstSuccess", json!(check.first_success.map(time::format))),
            ("lastSuccess", json!(check.last_success.map(time::format))),
            ("lastFailure", json!(check.last_failure.map(time::format))),
            ("lastFailureCause", json!(check.last_failure_cause)),
        ],
    )
}

/// Adds fields to an object, without those that are null.
pub(super) fn with_given<const N: usize>(mut object: Value, fields: [(&str, Value); N]) -> Value {
    for (key, value) in fields.into_iter().filter(|(_, value)| !value.is_null()) {
        object[key] = value;
    }
    object
}

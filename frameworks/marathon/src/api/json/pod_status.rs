//! The JSON of the state of pods, their instances and containers.

use model::{Moment, TaskState};
use scheduling::time;
use serde_json::{Value, json};

use super::events::condition;
use super::tasks::{local_volumes, with_given};
use crate::logic::spec::{Endpoint, Pod, PodContainer};
use crate::logic::{
    AppState, CheckState, Failure, Goal, InstanceId, InstanceState, PathId, Reservation, ReservationId, View,
};

const STABLE: &str = "STABLE";
const DEGRADED: &str = "DEGRADED";

impl View {
    pub fn pod_status(&self, now: Moment, id: &PathId) -> Option<Value> {
        let (app, goal) = self.pod(id)?;
        Some(self.pod_status_of(now, id, app, goal))
    }

    pub(super) fn pod_status_of(&self, now: Moment, id: &PathId, app: &AppState, goal: &Goal) -> Value {
        let shown = self.instances_of(id).filter(|(_, instance)| instance.is_shown(now));
        let ended = self.idle_reservations(id).map(|(id, reservation)| ended_instance(id, reservation));
        let instances: Vec<Value> =
            shown.map(|(id, instance)| self.pod_instance(id, instance)).chain(ended).collect();
        let desired = goal.count.number().unwrap_or(app.agents) as usize;
        let stable = instances.iter().filter(|instance| instance["status"] == STABLE).count();
        let now = time::format(now.wall);
        // The timestamps have a fixed width, so they sort as strings.
        let newest = instances.iter().filter_map(|instance| instance["statusSince"].as_str()).max();
        let since = newest.unwrap_or(&now).to_owned();
        json!({
            "id": id,
            "spec": self.pod_json(id, goal),
            "status": if stable >= desired { STABLE } else { DEGRADED },
            "statusSince": since,
            "instances": instances,
            "terminationHistory": app.last_failure.iter().map(termination).collect::<Vec<_>>(),
            "lastUpdated": now,
            "lastChanged": since,
        })
    }

    fn pod_instance(&self, id: &InstanceId, instance: &InstanceState) -> Value {
        let (record, spec) = (&instance.record, &instance.spec);
        let no_parts = Pod::default();
        let pod = spec.pod.as_ref().unwrap_or(&no_parts);
        let containers = pod.containers.iter().enumerate();
        let containers: Vec<Value> =
            containers.map(|(i, definition)| container(id, instance, pod, i, definition)).collect();
        let (status, message) = instance_status(instance, &containers);
        let since = since(instance);
        let networks = instance.addresses_by_network();
        let networks = networks
            .map(|(name, addresses)| with_given(json!({"addresses": addresses}), [("name", json!(name))]));

        let status = json!({
            "id": id.name(),
            "status": status,
            "statusSince": since,
            "agentId": record.agent.id,
            "agentHostname": record.agent.host,
            "resources": pod.total(),
            "networks": networks.collect::<Vec<Value>>(),
            "containers": containers,
            "localVolumes": self.volumes_json(id, instance),
            "specReference": format!("/v2/pods{}::versions/{}", id.app, record.config),
            "lastUpdated": since,
            "lastChanged": since,
            "role": self.instance_role(id, instance),
        });
        with_given(
            status,
            [
                ("agentRegion", json!(record.agent.region)),
                ("agentZone", json!(record.agent.zone)),
                ("message", json!(message)),
            ],
        )
    }

    /// An instance of a pod that a request kills.
    pub fn killed_instance(&self, id: &InstanceId, instance: &InstanceState) -> Value {
        let (record, strategy) = (&instance.record, instance.spec.unreachable_strategy);
        let agent = json!({"host": record.agent.host, "agentId": record.agent.id, "attributes": []});
        let state = json!({
            "condition": condition(instance.shown_state()),
            "since": since(instance),
            "goal": "Running",
        });
        json!({
            "instanceId": id.name(),
            "state": with_given(
                state,
                [("activeSince", json!(record.started)), ("healthy", json!(instance.is_alive()))],
            ),
            "agentInfo": with_given(
                agent,
                [("region", json!(record.agent.region)), ("zone", json!(record.agent.zone))],
            ),
            "runSpecVersion": record.config,
            "unreachableStrategy": strategy,
        })
    }
}

/// The last instance of an idle reservation.
fn ended_instance(id: &ReservationId, reservation: &Reservation) -> Value {
    json!({
        "id": reservation.instance_id(id).name(),
        "status": "TERMINAL",
        "statusSince": reservation.created,
        "agentId": reservation.agent.id,
        "agentHostname": reservation.agent.host,
        "networks": [],
        "containers": [],
        "localVolumes": local_volumes(id, reservation),
        "specReference": format!("/v2/pods{}::versions/{}", id.app, reservation.config),
        "lastUpdated": reservation.created,
        "lastChanged": reservation.created,
        "role": reservation.role,
    })
}

/// When the instance started, or was launched.
fn since(instance: &InstanceState) -> String {
    instance.record.started.unwrap_or(instance.record.launched).to_string()
}

/// The status of an instance, with Marathon's explanation.
fn instance_status(instance: &InstanceState, containers: &[Value]) -> (&'static str, Option<&'static str>) {
    let is_unhealthy = |container: &Value| {
        container["conditions"].as_array().into_iter().flatten().any(|c| c["value"] == "false")
    };
    match instance.shown_state() {
        TaskState::Staging | TaskState::Starting => ("STAGING", None),
        TaskState::Unreachable => (DEGRADED, Some("pod instance has become unreachable")),
        TaskState::Running if containers.iter().any(is_unhealthy) => {
            (DEGRADED, Some("at least one container is not healthy"))
        }
        TaskState::Running => (STABLE, None),
        _ => ("TERMINAL", None),
    }
}

/// The status of the pod's container at `index` in one instance.
fn container(
    id: &InstanceId,
    instance: &InstanceState,
    pod: &Pod,
    index: usize,
    definition: &PodContainer,
) -> Value {
    let state = instance.tasks.get(index).map_or(TaskState::Staging, |task| instance.shown(task.state));
    let has_ended = state.is_terminal();
    let (since, check) = (since(instance), instance.spec.check_of(&definition.name));
    // The result that the last leader stored counts until this process has its own.
    let is_alive = |index: usize| {
        let check = instance.checks.get(index).filter(|check| check.has_result());
        check.map(CheckState::is_alive).or(instance.record.healthy)
    };
    let healthy = check.and_then(|(index, _)| is_alive(index));

    let checked_port = check.and_then(|(_, check)| check.port_index).map(|port| port as usize);
    let mut endpoints = Vec::new();
    if !has_ended {
        for (port, endpoint) in pod.endpoints_of(index).zip(&definition.endpoints) {
            let healthy = if checked_port == Some(port) { healthy } else { None };
            endpoints.push(endpoint_status(instance, port, endpoint, healthy));
        }
    }

    let is_checked =
        check.is_some() && !has_ended && !matches!(state, TaskState::Staging | TaskState::Starting);
    let health = json!({
        "name": "healthy",
        "value": healthy.unwrap_or(false).to_string(),
        "reason": if healthy.is_some() { "health-reported-by-mesos" } else { "health-unreported-by-mesos" },
        "lastChanged": since,
        "lastUpdated": since,
    });

    let status = json!({
        "name": definition.name,
        "status": state.name(),
        "statusSince": since,
        "containerId": id.task_id_of(Some(&definition.name)).as_str(),
        "endpoints": endpoints,
        "conditions": is_checked.then_some(health).into_iter().collect::<Vec<_>>(),
        "lastUpdated": since,
        "lastChanged": since,
    });
    with_given(status, [("resources", json!((!has_ended).then_some(definition.resources)))])
}

fn endpoint_status(
    instance: &InstanceState,
    port: usize,
    endpoint: &Endpoint,
    healthy: Option<bool>,
) -> Value {
    // Port 0 is the placeholder for an endpoint without a host port.
    let host_port = instance.record.ports.get(port).filter(|port| **port > 0);
    with_given(
        json!({"name": endpoint.name}),
        [("allocatedHostPort", json!(host_port)), ("healthy", json!(healthy))],
    )
}

/// An entry of a pod's `terminationHistory`.
fn termination(failure: &Failure) -> Value {
    let container = json!({
        "containerId": failure.task_id(),
        "lastKnownState": failure.state.name(),
    });
    json!({
        "instanceID": failure.instance.as_ref().map(|instance| instance.name()).unwrap_or_default(),
        "startedAt": failure.started,
        "terminatedAt": time::format(failure.at.wall),
        "message": failure.message,
        "containers": [container],
    })
}

//! The JSON of pods: their definitions in the form of Marathon 1.11.

use scheduling::milli;
use serde_json::{Map, Value, json};

use super::tasks::with_given;
use crate::logic::spec::{
    Constraint, HealthCheck, HealthProtocol, INSTANCES_LABEL, Pod, PodCommand, PodContainer,
};
use crate::logic::{Count, Goal, PathId, Spec, Version, View};

impl View {
    /// A pod's definition. An update with it changes nothing.
    pub fn pod_json(&self, id: &PathId, goal: &Goal) -> Value {
        self.pod_definition(id, &goal.spec, goal.version, goal.count)
    }

    pub fn past_pod_json(&self, id: &PathId, version: Version) -> Option<Value> {
        self.pod(id)?;
        let (spec, count) = self.past_app(id, version)?;
        Some(self.pod_definition(id, &spec, version, count))
    }

    fn pod_definition(&self, id: &PathId, spec: &Spec, version: Version, count: Count) -> Value {
        let agents = self.apps.get(id).map_or(0, |app| app.agents);
        let mut definition = pod_fields(spec, Count::Number(count.number().unwrap_or(agents)));
        if count == Count::All {
            definition["labels"][INSTANCES_LABEL] = json!(count);
        }
        definition["id"] = json!(id);
        definition["version"] = json!(version);
        definition["role"] = json!(spec.role.as_ref().unwrap_or(&self.settings.role));
        definition
    }
}

/// The part of a definition that depends only on the spec and the number of instances.
pub(super) fn pod_fields(spec: &Spec, instances: Count) -> Value {
    let no_parts = Pod::default();
    let pod = spec.pod.as_ref().unwrap_or(&no_parts);
    let containers = pod.containers.iter().map(|definition| container(spec, pod, definition));
    let fields = json!({
        "containers": containers.collect::<Vec<_>>(),
        "scaling": {"kind": "fixed", "instances": instances},
        "scheduling": scheduling(spec),
        "executorResources": pod.executor_resources,
    });
    let optional_fields = [
        ("user", json!(spec.user)),
        ("environment", json!(spec.env)),
        ("secrets", json!(spec.secrets)),
        ("labels", json!(spec.labels)),
        ("networks", json!(spec.networks)),
        ("volumes", json!(pod.volumes)),
        ("linuxInfo", json!(pod.linux_info)),
        ("legacySharedCgroups", json!(pod.legacy_shared_cgroups.then_some(true))),
    ];
    with_given(fields, optional_fields.map(|(name, value)| (name, filled(value))))
}

/// Turns an empty list or object into null, which [`with_given`] omits. Marathon leaves out most fields that are empty.
fn filled(value: Value) -> Value {
    let is_empty =
        value.as_array().is_some_and(Vec::is_empty) || value.as_object().is_some_and(Map::is_empty);
    if is_empty { Value::Null } else { value }
}

fn container(spec: &Spec, pod: &Pod, container: &PodContainer) -> Value {
    let check = spec.check_of(&container.name).map(|(_, check)| health_check(pod, check));
    with_given(json!(container), [("healthCheck", json!(check))])
}

fn health_check(pod: &Pod, check: &HealthCheck) -> Value {
    let index = check.port_index.unwrap_or_default() as usize;
    let endpoint = pod.endpoints().nth(index).map(|endpoint| &endpoint.name);
    let (kind, target) = match check.protocol {
        HealthProtocol::Command => {
            let command = check.command.clone().map(PodCommand::from);
            ("exec", json!({"command": command}))
        }
        HealthProtocol::Tcp | HealthProtocol::MesosTcp => ("tcp", json!({"endpoint": endpoint})),
        protocol => {
            let scheme = if protocol == HealthProtocol::MesosHttps { "HTTPS" } else { "HTTP" };
            let http = json!({"endpoint": endpoint, "scheme": scheme});
            ("http", with_given(http, [("path", json!(check.path))]))
        }
    };
    json!({
        kind: target,
        "gracePeriodSeconds": check.grace_period_seconds,
        "intervalSeconds": check.interval_seconds,
        "maxConsecutiveFailures": check.max_consecutive_failures,
        "timeoutSeconds": check.timeout_seconds,
        "delaySeconds": check.delay_seconds,
    })
}

fn scheduling(spec: &Spec) -> Value {
    let constraints: Vec<Value> = spec.constraints.iter().map(constraint).collect();
    let placement = with_given(
        json!({}),
        [
            ("constraints", filled(json!(constraints))),
            ("acceptedResourceRoles", json!(spec.accepted_resource_roles)),
        ],
    );
    let scheduling = json!({
        "backoff": {
            "backoff": milli::to_json(spec.backoff_seconds),
            "backoffFactor": milli::to_json(spec.backoff_factor),
            "maxLaunchDelay": milli::to_json(spec.max_launch_delay_seconds),
        },
        "upgrade": spec.upgrade_strategy,
        "killSelection": spec.kill_selection,
        "unreachableStrategy": spec.unreachable_strategy,
    });
    with_given(scheduling, [("placement", filled(placement))])
}

fn constraint(constraint: &Constraint) -> Value {
    let mut items = constraint.items();
    let (field, operator) = (items.next(), items.next());
    with_given(json!({"fieldName": field, "operator": operator}), [("value", json!(items.next()))])
}

//! Reads a pod's definition, in the format of Marathon 1.4 to 1.11.

use std::collections::{BTreeMap, BTreeSet};

use model::Milli;
use scheduling::json::{self, Field};
use serde_json::Value;

use super::app::{
    Cluster, Definition, amount, env, factor, id, instances, kill_selection, unreachable_strategy,
    upgrade_strategy,
};
use super::group::version;
use super::pod_container::{self, PodContext, name};
use super::{constraints, network, rules, volumes};
use crate::api::Refusal;
use crate::logic::spec::{Count, HealthCheck, Pod, PodContainer, PodResources, PodVolume, Spec};
use crate::logic::{InstanceId, PathId, Uuid, Version};

const MAX_TASK_ID_LENGTH: usize = 255;

/// Reads a pod. The error names each invalid part.
pub fn read_pod(pod: &Value, cluster: &Cluster) -> Result<Definition, Refusal> {
    Ok(json::validate(pod, |pod| definition(pod, cluster))?)
}

/// The values of a pod that are accepted but have no effect here, each with its path and the reason.
pub fn ignored_pod_values(pod: &Value, cluster: &Cluster) -> Vec<String> {
    json::ignored_values(pod, |pod| definition(pod, cluster))
}

/// The settings of a pod that can be changed through the apps API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Adjustment {
    /// The version to return to.
    pub version: Option<Version>,
    pub instances: Option<Count>,
}

/// Reads an [`Adjustment`] from fields that apps have, too.
pub fn read_adjustment(body: &Value) -> Result<Adjustment, Refusal> {
    Ok(json::validate(body, adjustment)?)
}

fn adjustment(field: &Field<'_>) -> Adjustment {
    let is_known = |name: &str| ["id", "instances", "version"].contains(&name);
    for (_, unsupported) in field.entries().iter().filter(|(name, value)| !is_known(name) && !value.is_null())
    {
        unsupported.refuse("this is a pod, whose definition is changed at /v2/pods");
    }
    let count = field.get("instances");
    let instances = count.is_given().then(|| instances(field, &count, &mut BTreeMap::new()));
    Adjustment { version: version(&field.get("version")), instances }
}

fn definition(pod: &Field<'_>, cluster: &Cluster) -> Definition {
    pod.expect_object();
    let (scheduling, scaling) = (object(pod, "scheduling"), object(pod, "scaling"));
    let (backoff, placement) = (object(&scheduling, "backoff"), object(&scheduling, "placement"));
    let id = id(pod, &PathId::root());

    let mut networks = network::of_pod(pod, &cluster.seen_by(&id));
    let implied = if networks.is_empty() { network::implied(&id, cluster) } else { None };
    let is_network_implied = implied.is_some();
    networks.extend(implied);

    let (parts, health_checks) = parts(pod, &PodContext { networks: &networks, is_network_implied });
    let (total, default) = (parts.total(), Spec::default());
    let mut spec = Spec {
        user: pod.get("user").loose_text().filter(|user| !user.is_empty()),
        env: env(&pod.get("environment")),
        secrets: super::secrets::read(pod, &id),
        cpus: total.cpus,
        mem: total.mem,
        disk: total.disk,
        gpus: total.gpus.unwrap_or_default(),
        constraints: constraints::read_objects(&placement.get("constraints")),
        networks,
        pod: Some(parts),
        backoff_seconds: amount(&backoff.get("backoff"), default.backoff_seconds),
        backoff_factor: factor(&backoff.get("backoffFactor"), default.backoff_factor),
        max_launch_delay_seconds: amount(&backoff.get("maxLaunchDelay"), default.max_launch_delay_seconds),
        health_checks,
        labels: pod.get("labels").map(),
        accepted_resource_roles: placement
            .get("acceptedResourceRoles")
            .texts()
            .filter(|roles| !roles.is_empty()),
        role: pod.get("role").filled_text(),
        kill_selection: kill_selection(&scheduling.get("killSelection")),
        ..default
    };
    super::pins::read(pod, &mut spec);
    spec.upgrade_strategy = upgrade_strategy(&scheduling.get("upgrade"), &spec);
    spec.unreachable_strategy = unreachable_strategy(&scheduling.get("unreachableStrategy"), &spec);

    // Read only to refuse other kinds.
    scaling.get("kind").word(&[("fixed", ())]);
    let count = scaling.get("instances");
    let instances = instances(pod, &count, &mut spec.labels);

    check_length(&pod.get("id"), &id, &spec);
    let is_total_too_large =
        [spec.cpus, spec.mem, spec.disk].iter().any(|sum| Milli::from_f64(sum.as_f64()).is_none());
    if is_total_too_large {
        pod.get("containers").invalid("error.max", "the containers' total resources are too large");
    }
    rules::check_labels(pod, &spec);
    rules::check_roles(pod, &placement.get("acceptedResourceRoles"), &id, &spec, cluster);

    let fields = volumes::Fields {
        volumes: pod.below("/volumes"),
        upgrade: scheduling.below("/upgrade"),
        accepted_roles: placement.below("/acceptedResourceRoles"),
        instances: count.clone(),
    };
    volumes::check_resident(pod, &fields, id.as_str().len(), &spec, instances);
    scheduling::ExternalVolume::check_paths(pod, id.as_str());

    let definition = Definition { id, spec, instances };
    network::check_known(pod, &count, &definition, cluster);
    definition
}

/// Refuses a pod whose task ids would be too long. Mesos: task ids are names of directories, too.
fn check_length(field: &Field<'_>, id: &PathId, spec: &Spec) {
    let instance = InstanceId { app: id.clone(), uuid: Uuid::MIN };
    let length = |container: Option<&PodContainer>| {
        instance.task_id_of(container.map(|container| container.name.as_str())).as_str().len()
    };
    if spec.tasks().map(length).any(|length| length > MAX_TASK_ID_LENGTH) {
        field.invalid("error.maxLength", "is too long, together with the name of a container");
    }
}

/// A child field, with an error if it is given but is not an object.
fn object<'a>(parent: &Field<'a>, name: &str) -> Field<'a> {
    let field = parent.get(name);
    field.expect_object();
    field
}

/// Reads a pod's containers, volumes and executor resources, and the containers' health checks.
fn parts(field: &Field<'_>, context: &PodContext<'_>) -> (Pod, Vec<HealthCheck>) {
    let items = field.get("containers").required("a list of containers is needed");
    let mut pod = Pod {
        volumes: field.get("volumes").objects().iter().filter_map(read_volume).collect(),
        executor_resources: executor_resources(&object(field, "executorResources")),
        linux_info: super::linux_info::read_of_pod(field),
        legacy_shared_cgroups: field.get("legacySharedCgroups").boolean().unwrap_or(false),
        ..Pod::default()
    };
    let (mut checks, mut endpoint_count) = (Vec::new(), 0);
    for item in items.objects() {
        let container = pod_container::read(&item, context);
        checks.extend(pod_container::read_check(&item, &container, endpoint_count));
        endpoint_count += u32::try_from(container.endpoints.len()).unwrap_or(u32::MAX);
        pod.containers.push(container);
    }
    if items.is_given() && items.items().is_empty() {
        items.invalid("error.minLength", "a pod needs a container");
    }
    check_volumes(field, &pod);
    check_unique(field, &pod);
    (pod, checks)
}

/// Marathon: no part may be smaller than its default.
fn executor_resources(field: &Field<'_>) -> PodResources {
    let part = |name, minimum| {
        let field = field.get(name);
        let requested = amount(&field, minimum);
        if requested < minimum {
            field.invalid("error.min", &format!("must be at least {minimum}"));
        }
        requested
    };
    let PodResources { cpus, mem, disk, gpus } = Pod::EXECUTOR;
    PodResources { cpus: part("cpus", cpus), mem: part("mem", mem), disk: part("disk", disk), gpus }
}

fn read_volume(field: &Field<'_>) -> Option<PodVolume> {
    let secret = field.get("secret").filled_text();
    if secret.is_some() {
        field.refuse_given(&["host", "persistent"], "a secret volume can have only name and secret");
    }
    let persistent = volumes::read(&field.get("persistent"));
    if persistent.is_some() {
        field.refuse_given(&["host"], "a persistent volume can't have a host path");
    }
    Some(PodVolume {
        name: name(&field.get("name")),
        host: field.get("host").filled_text(),
        persistent,
        external: scheduling::ExternalVolume::read(field),
        secret,
    })
}

/// Checks that volumes and their mounts belong together.
fn check_volumes(field: &Field<'_>, pod: &Pod) {
    let (volumes, containers) = (field.get("volumes"), field.get("containers").objects());
    let mounts = pod.containers.iter().flat_map(|container| &container.volume_mounts);
    let mounted: BTreeSet<&str> = mounts.map(|mount| mount.name.as_str()).collect();
    let declared: BTreeSet<&str> = pod.volumes.iter().map(|volume| volume.name.as_str()).collect();
    if declared.len() < pod.volumes.len() {
        volumes.refuse("volume names must be unique");
    }
    let items = volumes.objects();
    if items.len() > pod.volumes.len() {
        // The invalid volumes have been reported already.
        return;
    }
    for (item, _) in items.iter().zip(&pod.volumes).filter(|(_, volume)| !mounted.contains(&*volume.name)) {
        item.refuse("volume must be referenced by at least one container");
    }
    for (item, container) in containers.iter().zip(&pod.containers) {
        let mounts = item.get("volumeMounts").objects();
        let mounts = mounts.iter().zip(&container.volume_mounts);
        for (item, _) in mounts.filter(|(_, mount)| !declared.contains(&*mount.name)) {
            item.refuse_at("/name", "Referenced Volume in VolumeMount should exist");
        }
    }
}

fn check_unique(field: &Field<'_>, pod: &Pod) {
    let has_duplicates = |values: Vec<String>| {
        let mut seen = BTreeSet::new();
        values.into_iter().any(|value| !seen.insert(value))
    };
    if has_duplicates(pod.containers.iter().map(|container| container.name.clone()).collect()) {
        field.get("containers").refuse("container names must be unique");
    }
    if has_duplicates(pod.endpoints().map(|endpoint| endpoint.name.clone()).collect()) {
        field.refuse("endpoint names must be unique across all containers");
    }
    let fixed_port = |port: Option<u16>| port.filter(|port| *port > 0).map(|port| port.to_string());
    if has_duplicates(pod.endpoints().filter_map(|endpoint| fixed_port(endpoint.container_port)).collect()) {
        field.refuse("container ports must be unique across all containers");
    }
    if has_duplicates(pod.endpoints().filter_map(|endpoint| fixed_port(endpoint.host_port)).collect()) {
        field.refuse("host ports must be unique across all containers");
    }
}

//! The stored content of a release.
//!
//! Apps and pods are stored as Marathon shows them after the apply, not as the files define them. So a release has the
//! digests that Marathon has resolved, and also describes the services that the apply has skipped or not pruned.
//!
//! Every later version must read format 1. It may only gain fields, with defaults.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use api::Count;
use api::constraints::is_host_pin;
use api::definition::{APP_STATUS_KEYS, Definition, Field, JOB_STATUS_KEYS};
use api::labels::{INSTANCES_LABEL, STOPPED_FOR_VOLUME_LABEL, STOPPED_LABEL};
use client::masking::Passwords;
use compose::stack::{Kind, Object, PlacementSet, Stack};
use model::image_pull::{ImageInfo, RESOLVED_FIELD, is_tag};
use model::stack_inputs::StackInputs;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::order::{self, StoredNeed};
use crate::logic::definitions::native::typed;
use crate::logic::definitions::restarts::COUNTER_LABELS;
use crate::logic::files::secrets::hash;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::{Deployed, Key, Snapshot};

const FORMAT: u64 = 1;

/// The labels that belong to the number of instances.
pub(super) const COUNT_LABELS: [&str; 3] = [INSTANCES_LABEL, STOPPED_LABEL, STOPPED_FOR_VOLUME_LABEL];

/// What a stack ran after an apply.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Release {
    pub format: u64,
    pub is_compose: bool,
    /// See [`model::stacks::Origin::services`].
    pub services: BTreeSet<String>,
    pub objects: Vec<StoredObject>,
    pub placement_sets: Vec<StoredSet>,
    /// The paths of the secrets that the stack uses, but doesn't define.
    pub external_secrets: BTreeSet<String>,
    pub needs_dns: bool,
    /// The passwords that the project has interpolated into the definitions. A rollback doesn't print them.
    #[serde(skip_serializing_if = "Passwords::is_empty")]
    pub passwords: Passwords,
    /// The ids of the services that were broken before its deploy. The release is good if all others work.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub excused: BTreeSet<String>,
    /// What it was deployed with. A rollback gives that back to the stack's record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inputs: Option<Box<StackInputs>>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Kind", rename_all = "snake_case")]
enum StoredKind {
    Network,
    App,
    Pod,
    Job,
}

/// An [`Object`], with what [`Stack`] knows about it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StoredObject {
    #[serde(with = "StoredKind")]
    pub kind: Kind,
    pub id: String,
    /// A one-shot job has only its name: a rollback leaves it alone, and needs only its place in the order.
    pub definition: Value,
    #[serde(flatten)]
    pub traits: Traits,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Traits {
    /// What it waits for. Without that, `phase` and `awaited_health` give its [order](super::order).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub needs: Option<Vec<StoredNeed>>,
    /// The CLI of 74e92c32f deploys by ascending phases: first the apps of each, then its one-shot jobs.
    pub phase: usize,
    pub one_shot: bool,
    /// Whether it has persistent volumes.
    pub is_resident: bool,
    /// See [`Stack::host_users`].
    pub uses_host: bool,
    /// See [`Stack::overlapping`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overlaps_drains: bool,
    pub awaited_health: Vec<String>,
    pub fixed_host_ports: Vec<u16>,
    /// The names of its images, with their digests if those are known.
    pub images: BTreeSet<String>,
}

/// A [`PlacementSet`].
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredSet {
    /// The ids of its workloads.
    pub members: Vec<String>,
    pub volumes: Vec<StoredVolume>,
    pub cpus: f64,
    pub mem: f64,
    pub gpus: f64,
    pub ports: Vec<u16>,
    pub constraints: Vec<Vec<String>>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredVolume {
    pub path: String,
    pub external: bool,
}

impl StoredObject {
    pub fn key(&self) -> Key {
        Key::new(self.kind, &self.id)
    }

    pub fn typed(&self) -> Definition {
        typed(self.kind, &self.definition)
    }
}

impl Release {
    /// Reads stored content.
    pub fn parse(content: &Value) -> anyhow::Result<Release> {
        let is_known = content["format"].as_u64() == Some(FORMAT);
        ensure!(is_known, "it was recorded by a newer version of tepui; upgrade this command");
        Release::deserialize(content).context("its content is invalid")
    }

    /// Describes what the stack runs after `plan`. `shown` has Marathon's definitions of its apps and pods, by id.
    pub fn capture(plan: &Plan, snapshot: &Snapshot, shown: &BTreeMap<String, Value>) -> Release {
        let stack = &plan.stack;
        let mut objects: Vec<StoredObject> = snapshot
            .owned_by(&stack.name)
            .filter_map(|key| capture_object(stack, key, &snapshot.objects[key], shown))
            .collect();
        order::store(stack, &mut objects);
        let sets = stack.placement_sets.iter().filter_map(|set| capture_set(stack, set, &objects));
        let placement_sets = sets.collect();

        let definitions: Value = objects.iter().map(|object| object.definition.clone()).collect();
        let text = if stack.external_secrets.is_empty() { String::new() } else { definitions.to_string() };
        let secrets = stack.external_secrets.iter().map(|secret| secret.path.clone());
        Release {
            format: FORMAT,
            is_compose: plan.is_compose,
            services: plan.origin.services.clone(),
            external_secrets: secrets.filter(|path| text.contains(&json!(path).to_string())).collect(),
            passwords: plan.passwords.found_in(&definitions),
            excused: plan.broken.excused.clone(),
            inputs: plan.inputs.clone(),
            objects,
            placement_sets,
            needs_dns: stack.needs_dns,
        }
    }

    /// Identifies what a rollback would restore. It ignores one-shot jobs, counts, restarts, and pins that follow data.
    pub fn digest(&self) -> String {
        let restored = self.objects.iter().filter(|object| !object.traits.one_shot);
        let parts: Value = restored.map(|object| vec![json!(object.id), self.essence(object)]).collect();
        hash(parts.to_string().as_bytes())
    }

    /// Whether an object is deployed as this release has recorded it, apart from what the digest ignores.
    pub fn is_deployed_as(&self, key: &Key, snapshot: &Snapshot) -> bool {
        let Some(stored) = self.objects.iter().find(|object| object.key() == *key) else { return false };
        let shown = match key.kind {
            // Only Marathon's list has the resolved images.
            Kind::App => snapshot.apps.iter().find(|app| app["id"] == key.id).cloned(),
            _ => snapshot.objects.get(key).map(|deployed| deployed.definition.to_json()),
        };
        let Some(shown) = shown else { return false };

        let shown = without_assigned_ports(without_status(shown), stored.definition.clone());
        self.essence(&StoredObject { definition: shown, ..stored.clone() }) == self.essence(stored)
    }

    /// The part of a definition that counts for the digest.
    fn essence(&self, object: &StoredObject) -> Value {
        let mut definition = object.typed();
        let is_global = is_global(&definition);
        let is_tied_to_host = self.is_tied_to_host(object, &definition);
        let is_scheduled = definition.is_scheduled_service();
        match &mut definition {
            Definition::Network(_) => return Value::Null,
            Definition::Job(job) if is_scheduled => job.disabled.clear(),
            // This is Chronos' copy of a job that is no longer in the files. Its schedule advances with each run.
            Definition::Job(job) if !self.services.contains(&object.id) => job.schedule.clear(),
            _ => {}
        }
        set_instances(&mut definition, Field::Absent);
        definition.labels_mut().retain(|key, _| {
            !COUNTER_LABELS.contains(&key.as_str()) && !COUNT_LABELS.contains(&key.as_str())
        });
        if is_tied_to_host {
            set_pin(&mut definition, None);
        }
        Value::Array(vec![definition.to_json(), is_global.into()])
    }

    pub fn is_placed(&self, object: &StoredObject) -> bool {
        self.placement_sets.iter().any(|set| set.members.contains(&object.id))
    }

    /// Whether a workload has data on its host, or relies on it. The host pin of any other is an ordinary constraint.
    pub fn is_tied_to_host(&self, object: &StoredObject, definition: &Definition) -> bool {
        self.is_placed(object)
            || object.traits.is_resident
            || definition.writes_to_host()
            || !definition.named_volumes().is_empty()
    }
}

/// Whether a job runs at most once by itself, as a migration does. Sending its definition could run it again.
pub(super) fn is_one_shot(definition: &Definition) -> bool {
    let schedule = definition.job().map_or("", |job| job.schedule.as_str()).trim().to_ascii_uppercase();
    schedule.starts_with("R0/") || schedule.starts_with("R1/")
}

/// The number of instances. For a stopped app, that from before.
pub(super) fn count_when_started(definition: &Definition) -> Count {
    Deployed { definition: definition.clone(), volumes: None }.count()
}

pub(super) fn is_global(definition: &Definition) -> bool {
    count_when_started(definition) == Count::All
}

pub(super) fn set_instances(definition: &mut Definition, instances: Field<Count>) {
    match definition {
        Definition::App(app) => app.instances = instances,
        Definition::Pod(pod) => pod.scaling.edit().instances = instances,
        Definition::Job(_) | Definition::Network(_) => {}
    }
}

pub(super) fn is_pin(constraint: &[String]) -> bool {
    matches!(constraint, [field, operator, value] if is_host_pin(field, operator, value))
}

/// Moves the host pins of an app or a job to `host`, or removes them. They keep their positions and operators, since any
/// difference replaces the instances.
pub(super) fn set_pin(definition: &mut Definition, host: Option<&str>) {
    let constraints = match definition {
        Definition::App(app) => &mut app.constraints,
        Definition::Job(job) => &mut job.constraints,
        Definition::Pod(_) | Definition::Network(_) => return,
    };
    // An edit would drop constraints in another notation.
    if constraints.is_set() && constraints.get().is_none() {
        return;
    }
    let constraints = constraints.edit();
    let Some(host) = host else {
        return constraints.retain(|constraint| !is_pin(constraint));
    };
    for pin in constraints.iter_mut().filter(|constraint| is_pin(constraint)) {
        host.clone_into(&mut pin[2]);
    }
    if definition.pinned_host().is_none() {
        definition.pin(host);
    }
}

/// `None` for an object that has no part in the release.
fn capture_object(
    stack: &Stack,
    key: &Key,
    deployed: &Deployed,
    shown: &BTreeMap<String, Value>,
) -> Option<StoredObject> {
    let index = stack.objects.iter().position(|object| object.id == key.id && object.kind == key.kind);
    let planned = index.map(|index| &stack.objects[index]);
    if planned.is_none() && (is_retired(deployed) || is_one_shot(&deployed.definition)) {
        return None;
    }

    let one_shot = planned.is_some_and(|job| job.one_shot || is_one_shot(&job.definition));
    let definition = match (key.kind, planned) {
        _ if one_shot => json!({"name": key.id}),
        (Kind::App, Some(app)) => {
            without_assigned_ports(without_status(shown.get(&key.id)?.clone()), app.definition.to_json())
        }
        (Kind::App | Kind::Pod, _) => without_status(shown.get(&key.id)?.clone()),
        // Chronos shows an interval from its next run on. A service has a cron line, and may have been skipped.
        (Kind::Job, Some(job)) if !deployed.definition.is_scheduled_service() => job.definition.to_json(),
        (Kind::Job, _) => without_status(deployed.definition.to_json()),
        (Kind::Network, _) => capture_network(deployed, planned)?,
    };

    let ports = stack.fixed_host_ports.iter().filter(|fixed| Some(fixed.object) == index);
    let traits = Traits {
        one_shot,
        is_resident: deployed.volumes.is_some(),
        uses_host: index.is_some_and(|index| stack.host_users.contains(&index)),
        overlaps_drains: stack.overlapping.contains(&key.id),
        fixed_host_ports: ports.map(|fixed| fixed.port).collect(),
        images: match key.kind {
            Kind::App => images(&deployed.definition, &definition),
            kind => images(&typed(kind, &definition), &definition),
        },
        ..Traits::default()
    };
    Some(StoredObject { kind: key.kind, id: key.id.clone(), definition, traits })
}

/// Whether this is what `--prune` leaves of an app or a pod with persistent volumes.
pub(super) fn is_retired(deployed: &Deployed) -> bool {
    deployed.volumes.is_some() && deployed.is_stopped()
}

/// A definition from a response, as the body of a request.
pub(super) fn without_status(mut definition: Value) -> Value {
    let Some(fields) = definition.as_object_mut() else { return definition };
    for key in APP_STATUS_KEYS.into_iter().chain(JOB_STATUS_KEYS).chain(["progress"]) {
        fields.remove(key);
    }
    // Marathon may learn the digest of a tag later, and an entry without one would undo that.
    if let Some(Value::Object(images)) = fields.get_mut(RESOLVED_FIELD) {
        images.retain(|name, image| {
            !is_tag(name) || image["digest"].as_str().is_some_and(|text| !text.is_empty())
        });
    }
    definition
}

/// Omits the service ports that Marathon has assigned. They change after each `down`, and must not change the digest.
fn without_assigned_ports(mut shown: Value, mut planned: Value) -> Value {
    let mut names_port = false;
    visit_service_ports(&mut planned, |port| names_port |= !port.is_null() && port.as_u64() != Some(0));
    if !names_port && shown["requirePorts"].as_bool() != Some(true) {
        visit_service_ports(&mut shown, |port| *port = 0.into());
    }
    shown
}

fn visit_service_ports(app: &mut Value, mut visit: impl FnMut(&mut Value)) {
    for (list, field) in [
        ("/ports", ""),
        ("/portDefinitions", "/port"),
        ("/container/portMappings", "/servicePort"),
        ("/container/docker/portMappings", "/servicePort"),
    ] {
        let items = app.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        items.filter_map(|item| item.pointer_mut(field)).for_each(&mut visit);
    }
}

/// A network with its addresses, on which the definitions of its users may rely.
fn capture_network(deployed: &Deployed, planned: Option<&Object>) -> Option<Value> {
    let mut network = deployed.definition.network()?.clone();
    network.unknown = None;
    if planned.and_then(|object| object.definition.network()).is_none_or(|network| !network.vni.is_set()) {
        network.vni.clear();
    }
    Some(network.to_json())
}

/// The images of a workload's containers and volumes.
pub fn images(definition: &Definition, json: &Value) -> BTreeSet<String> {
    let mut names = vec![definition.image()];
    names.extend(definition.volumes().iter().map(|volume| volume.image.as_str()));
    if let Definition::Pod(pod) = definition {
        let images = pod.containers.items().iter().filter_map(|container| container.image.get());
        names.extend(images.map(|image| image.id.as_str()));
    }
    let pin = |name: &str| ImageInfo::deserialize(&json[RESOLVED_FIELD][name]).unwrap_or_default().pin(name);
    names.into_iter().filter(|name| !name.is_empty()).map(pin).collect()
}

/// The part of a set that the stack runs: a skipped service may be absent, or have other volumes than in the files.
fn capture_set(stack: &Stack, set: &PlacementSet, objects: &[StoredObject]) -> Option<StoredSet> {
    let mut members = Vec::new();
    let mut mounted = BTreeSet::new();
    for planned in set.members.iter().map(|index| &stack.objects[*index]) {
        let Some(stored) =
            objects.iter().find(|stored| stored.id == planned.id && stored.kind == planned.kind)
        else {
            continue;
        };
        let volumes = BTreeSet::from_iter(stored.typed().named_volumes());
        if !stored.traits.one_shot && volumes == BTreeSet::from_iter(planned.definition.named_volumes()) {
            members.push(stored.id.clone());
            mounted.extend(volumes);
        }
    }
    if members.is_empty() {
        return None;
    }

    let volumes = set.volumes.iter().filter(|volume| mounted.contains(&volume.path));
    Some(StoredSet {
        members,
        volumes: volumes
            .map(|volume| StoredVolume { path: volume.path.clone(), external: volume.external })
            .collect(),
        cpus: set.cpus,
        mem: set.mem,
        gpus: set.gpus,
        ports: set.ports.clone(),
        constraints: set.constraints.clone(),
    })
}

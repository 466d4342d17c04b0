//! Refuses a release whose volumes, images or file copies are gone.

use std::collections::{BTreeMap, BTreeSet};

use api::Count;
use compose::stack::Kind;
use compose::{Location, Problem};
use model::cluster_images::split;
use model::image_pull::PullRequest;
use model::replicas::mounted_volume;
use model::secrets::copies::without_digest;

use super::format::count_when_started;
use super::restore::{Current, Restored};
use crate::logic::images::pull_secret;
use crate::logic::planner::findings::invalid;
use crate::logic::planner::plan::{Action, Plan};
use crate::logic::planner::snapshot::Key;

const REDEPLOY: &str = "deploy that release's sources again with `tepui apply`";

fn refuse(restored: &Restored, reasons: BTreeSet<String>) -> anyhow::Result<()> {
    if reasons.is_empty() {
        return Ok(());
    }
    let location = Location::file(&format!("release {}", restored.summary.number));
    let problems: Vec<Problem> = reasons.into_iter().map(|why| location.problem(why)).collect();
    Err(invalid(problems))
}

fn describe_volume(path: &str) -> String {
    format!(
        "its volume {path} no longer exists, and a rollback starts nothing on an empty one; get it back with `tepui \
         volume restore`, or {REDEPLOY}"
    )
}

/// Fails if a workload would get a new volume in place of a deleted one.
pub fn check_volumes(restored: &Restored, current: &Current) -> anyhow::Result<()> {
    let mut reasons = BTreeSet::new();
    for object in &restored.release.objects {
        let definition = object.typed();
        // It has never started, so it may never have had its volumes.
        if count_when_started(&definition) == Count::Number(0) {
            continue;
        }

        let deployed = current.snapshot.objects.get(&object.key());
        if object.traits.is_resident && deployed.is_none() {
            reasons.insert(format!("{} was deleted with its persistent volumes; {REDEPLOY}", object.key()));
        }

        let mounted = deployed.map(|deployed| deployed.definition.named_volumes()).unwrap_or_default();
        let provisional = definition.provisional_volumes();
        // The replicas that the release had, and that start again.
        let recorded = count_when_started(&definition).number().unwrap_or(1);
        let live = deployed.and_then(|deployed| deployed.count().number()).unwrap_or(recorded);
        let replicas = recorded.min(live).max(1);
        for first in definition.named_volumes() {
            if mounted.contains(&first) || provisional.contains(&first) {
                continue;
            }
            let paths = (1..=replicas).map(|replica| mounted_volume(&first, definition.id(), replica));
            let missing = paths.filter(|path| !current.volume_hosts.contains_key(path));
            reasons.extend(missing.map(|path| describe_volume(&path)));
        }
    }
    refuse(restored, reasons)
}

/// Images and file copies.
pub struct Artifacts {
    pub images: BTreeSet<String>,
    pub copies: BTreeSet<String>,
}

/// What the workloads need that a plan replaces.
pub fn needed(restored: &Restored, plan: &Plan) -> Artifacts {
    let replaced: BTreeSet<Key> =
        plan.steps().filter(|(_, action)| action.replaces()).map(|(object, _)| Key::of(object)).collect();
    let mut images = BTreeSet::<String>::new();
    let mut copies = BTreeSet::<String>::new();
    for object in restored.release.objects.iter().filter(|object| replaced.contains(&object.key())) {
        images.extend(object.traits.images.iter().cloned());
        copies.extend(object.typed().secret_files().into_values().map(|file| file.source));
    }

    copies.retain(|path| without_digest(path).is_some());
    Artifacts { images, copies }
}

/// Fails if a plan would create a volume, or needs what is `gone` from the servers or `unavailable` elsewhere.
pub fn check_plan(
    restored: &Restored,
    plan: &Plan,
    gone: &Artifacts,
    unavailable: Vec<String>,
) -> anyhow::Result<()> {
    let mut reasons = BTreeSet::from_iter(unavailable);
    reasons.extend(plan.volumes.iter().map(|volume| describe_volume(&volume.path)));
    reasons
        .extend(gone.copies.iter().map(|path| format!("its file {path} was pruned or deleted; {REDEPLOY}")));
    for image in &gone.images {
        reasons.insert(format!(
            "its image {image} is not on the servers: either it was pruned or deleted, or a restore has not brought \
             back its layers; {REDEPLOY}"
        ));
    }
    refuse(restored, reasons)
}

/// A lookup for each image that a service changes to, unless it is in the servers' registry.
pub fn outside_lookups(plan: &Plan) -> Vec<PullRequest> {
    let mut requests = BTreeMap::new();
    for (object, action) in plan.steps() {
        let definition = &object.definition;
        let name = definition.image();
        let is_new = match action {
            Action::Update(changes) => changes.iter().any(|change| {
                change.field.starts_with("digest of ") || change.field.rsplit('.').next() == Some("image")
            }),
            other => other.is_change(),
        };
        if !is_new || name.is_empty() || split(name).is_some() {
            continue;
        }

        let image = definition.app().and_then(|app| app.resolved_image(name)).unwrap_or_default().pin(name);
        let request = PullRequest {
            image: image.clone(),
            force: false,
            secret: pull_secret::find(definition).cloned(),
            path: if object.kind == Kind::Job { format!("/{}", plan.stack.name) } else { object.id.clone() },
            agents: Vec::new(),
            resolve_only: true,
            prefer_stored: false,
        };
        requests.insert(image, request);
    }
    requests.into_values().collect()
}

//! Refuses a release whose volumes, images or file copies are gone.

use std::collections::{BTreeMap, BTreeSet};

use api::Count;
use client::{AgentList, Master, SecretList};
use compose::stack::Kind;
use compose::{Location, Problem};
use model::cluster_images::{Repository, split};
use model::image_pull::{PullRequest, Resolution};
use model::replicas::for_replica;
use model::secrets::copies::without_digest;

use super::format::count_when_started;
use super::restore::{Current, Restored};
use crate::stack::logic::plan::{Action, Plan};
use crate::stack::logic::pull_secret;
use crate::stack::logic::snapshot::Key;
use crate::stack::read::image_lookup::{insist, resolve_all};
use crate::stack::{Clients, invalid};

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
pub(crate) fn check_volumes(restored: &Restored, current: &Current) -> anyhow::Result<()> {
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
            let paths = (1..=replicas).map(|replica| for_replica(&first, replica));
            let missing = paths.filter(|path| !current.volume_hosts.contains_key(path));
            reasons.extend(missing.map(|path| describe_volume(&path)));
        }
    }
    refuse(restored, reasons)
}

/// Fails if a plan would create a volume, or deploy an image or a file copy that is gone.
pub(crate) async fn check_plan(clients: &Clients, restored: &Restored, plan: &Plan) -> anyhow::Result<()> {
    let mut reasons: BTreeSet<String> =
        plan.volumes.iter().map(|volume| describe_volume(&volume.path)).collect();

    let replaced: BTreeSet<Key> =
        plan.steps().filter(|(_, action)| action.replaces()).map(|(object, _)| Key::of(object)).collect();
    let mut images = BTreeSet::<String>::new();
    let mut copies = BTreeSet::<String>::new();
    for object in restored.release.objects.iter().filter(|object| replaced.contains(&object.key())) {
        images.extend(object.traits.images.iter().cloned());
        copies.extend(object.typed().secret_files().into_values().map(|file| file.source));
    }

    copies.retain(|path| without_digest(path).is_some());
    if !copies.is_empty() {
        let stored = clients.master.get::<SecretList>("/secrets").await?.secrets;
        copies.retain(|path| !stored.iter().any(|secret| secret.path == *path && secret.problem.is_none()));
    }
    reasons.extend(copies.iter().map(|path| format!("its file {path} was pruned or deleted; {REDEPLOY}")));

    for image in images {
        if Box::pin(is_missing(clients, &image)).await {
            reasons.insert(format!(
                "its image {image} is not on the servers: either it was pruned or deleted, or a restore has not brought \
                 back its layers; {REDEPLOY}"
            ));
        }
    }
    if plan.is_compose {
        reasons.extend(Box::pin(find_unavailable(&clients.master, &outside_lookups(plan))).await?);
    }
    refuse(restored, reasons)
}

/// A lookup for each image that a service changes to, unless it is in the servers' registry.
pub(super) fn outside_lookups(plan: &Plan) -> Vec<PullRequest> {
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

/// Describes the images that neither their registry nor an agent has.
async fn find_unavailable(master: &Master, requests: &[PullRequest]) -> anyhow::Result<Vec<String>> {
    let has_failed = |found: &Resolution| found.image.is_none() && !found.message.is_empty();
    let mut reasons = Vec::new();
    for (request, found) in requests.iter().zip(resolve_all(master, requests).await) {
        if !has_failed(&found) {
            continue;
        }
        let agents = master.get::<AgentList>("/slaves").await?.slaves;
        let ids: Vec<String> =
            agents.into_iter().filter(|agent| agent.active).map(|agent| agent.id).collect();
        let found = Box::pin(insist(master, request, &ids, found)).await;
        if has_failed(&found) {
            reasons.push(format!("its image {} is not available: {}", request.image, found.message));
        }
    }
    Ok(reasons)
}

/// Whether the servers' registry says that it lacks one of its images. An outage must not prevent a rollback.
async fn is_missing(clients: &Clients, image: &str) -> bool {
    let Some(registry) = &clients.registry else { return false };
    let Some((repository, target)) = split(image) else { return false };
    let Ok(repository) = repository.parse::<Repository>() else { return false };
    matches!(registry.has(&repository, format!("manifests/{target}")).await, Ok(false))
}

//! Refuses a release whose volumes, images or file copies are gone.

use std::collections::BTreeSet;

use api::Count;
use client::SecretList;
use compose::{Location, Problem};
use model::cluster_images::{Repository, split};
use model::secrets::copies::without_digest;

use super::format::count_when_started;
use super::restore::{Current, Restored};
use crate::stack::plan::Plan;
use crate::stack::snapshot::Key;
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
pub(in crate::stack) fn check_volumes(restored: &Restored, current: &Current) -> anyhow::Result<()> {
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
        for path in definition.named_volumes() {
            if !mounted.contains(&path)
                && !provisional.contains(&path)
                && !current.volume_hosts.contains_key(&path)
            {
                reasons.insert(describe_volume(&path));
            }
        }
    }
    refuse(restored, reasons)
}

/// Fails if a plan would create a volume, or deploy an image or a file copy that the servers no longer have.
pub(in crate::stack) async fn check_plan(
    clients: &Clients,
    restored: &Restored,
    plan: &Plan,
) -> anyhow::Result<()> {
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
            reasons.insert(format!("its image {image} was pruned or deleted; {REDEPLOY}"));
        }
    }
    refuse(restored, reasons)
}

/// Whether the servers' registry says that it lacks one of its images. An outage must not prevent a rollback.
async fn is_missing(clients: &Clients, image: &str) -> bool {
    let Some(registry) = &clients.registry else { return false };
    let Some((repository, target)) = split(image) else { return false };
    let Ok(repository) = repository.parse::<Repository>() else { return false };
    matches!(registry.has(&repository, format!("manifests/{target}")).await, Ok(false))
}

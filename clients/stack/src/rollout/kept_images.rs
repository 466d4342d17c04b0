//! Records the [images](crate::logic::images::kept_images) of a stack for its next `apply`.

use client::text::visible;
use model::cluster_images::{HOST, Repository};
use model::image_pull::unpinned;
use model::stacks::StackChange;

use super::record::Lease;
use crate::Clients;
use crate::logic::images::image_removal::ImageRemoval;
use crate::logic::images::kept_images::merge;
use crate::logic::planner::snapshot::Snapshot;
use crate::progress::{self, warn};
use crate::read::images::running;

/// Records what a stack runs, before any of it is deleted.
pub async fn remember(clients: &Clients, lease: &Lease<'_>, stack: &str) -> anyhow::Result<()> {
    let (records, snapshot) =
        tokio::join!(clients.master.find_stacks(stack), Box::pin(Snapshot::fetch(clients)));
    let Some(record) = records?.pop() else { return Ok(()) };
    let snapshot = snapshot?;

    let mut current = running(clients, stack, &snapshot, record.settings.pull_secret.as_ref()).await?;
    // Builds are deployed by their digest alone, and a scheduled service has its digest in its image's name.
    for (key, deployed) in snapshot.objects.iter().filter(|(_, deployed)| deployed.owner() == Some(stack)) {
        let image = deployed.definition.image();
        let is_built =
            unpinned(image).rsplit_once(&format!("/{stack}/")).is_some_and(|(_, name)| !name.contains(':'));
        if image.contains('@') && (is_built || deployed.definition.is_scheduled_service()) {
            current.insert(key.id.clone(), image.to_owned());
        }
    }
    if !current.is_empty() {
        lease.update(StackChange::KeepImages(merge(record.settings.images, current))).await?;
    }
    Ok(())
}

/// Carries out `--rmi`, once the services are gone.
pub async fn remove(
    clients: &Clients,
    lease: &Lease<'_>,
    stack: &str,
    removal: &ImageRemoval,
) -> anyhow::Result<()> {
    if removal.forgotten.is_empty() {
        return Ok(());
    }

    for (name, digest) in &removal.builds {
        let repository: Repository = name.parse()?;
        if let Some(registry) = &clients.registry
            && registry.has(&repository, format!("manifests/{digest}")).await?
        {
            match registry.delete(&repository, digest).await {
                Ok(()) => progress::note(visible(&format!("{stack}: deleted the image {HOST}/{name}"))),
                // Compose: an image that is still in use doesn't fail the command.
                Err(error) => warn(format_args!("the image {HOST}/{name} stays: {error:#}")),
            }
        }
    }

    if let Some(record) = clients.master.find_stacks(stack).await?.pop() {
        let mut images = record.settings.images;
        images.retain(|id, _| !removal.forgotten.contains(id));
        lease.update(StackChange::KeepImages(images)).await?;
    }
    Ok(())
}

//! Records the [images](crate::stack::logic::kept_images) of a stack for its next `apply`.

use model::image_pull::unpinned;
use model::stacks::StackChange;

use super::record::Lease;
use crate::stack::Clients;
use crate::stack::logic::kept_images::merge;
use crate::stack::logic::snapshot::Snapshot;
use crate::stack::read::images::running;

/// Records what a stack runs, before any of it is deleted.
pub(crate) async fn remember(clients: &Clients, lease: &Lease<'_>, stack: &str) -> anyhow::Result<()> {
    let (records, snapshot) =
        tokio::join!(clients.master.find_stacks(stack), Box::pin(Snapshot::fetch(clients)));
    let Some(record) = records?.unwrap_or_default().pop() else { return Ok(()) };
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

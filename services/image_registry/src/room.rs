//! Makes room for a push within the limits of its top-level path and of the disk, by evicting that path's history.

use std::sync::Arc;
use std::time::Duration;

use locking::lock;

use crate::blobs::Blobs;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::eviction::{Inventory, Room};
use crate::manifests::MAX_IMAGES;
use crate::{Registry, Scope, Uses, now};

/// How often one request makes room. Parallel uploads may take it first.
const MAX_ATTEMPTS: usize = 4;
const USES_TIMEOUT: Duration = Duration::from_secs(20);

impl Registry {
    pub(crate) fn inventory(&self, catalog: &Catalog, path: &str) -> Inventory {
        let names = catalog.repositories.keys().filter(|repository| repository.top_level() == path);
        Inventory {
            repositories: names
                .map(|name| (name.clone(), self.visible(catalog, name).into_owned()))
                .collect(),
            uptime: self.uptime(),
            is_paused: catalog.is_paused(now()),
        }
    }

    /// The size of the blobs that the catalog lists for a top-level path, whether or not this server has them.
    pub(crate) fn listed_bytes(&self, path: &str) -> u64 {
        let since = self.owned_since(path);
        self.catalog().bytes(|repository, entry| repository.top_level() == path && entry.stamp >= since)
    }

    pub(crate) async fn stored_uses(&self) -> Option<Uses> {
        tokio::time::timeout(USES_TIMEOUT, self.cluster.uses(Scope::Stored)).await.ok()?
    }

    /// What must be freed before `needed` fits the path's quota, the disk and the limit of images. Blocks.
    fn shortage(&self, path: &str, needed: Room, image_count: usize) -> Result<Room> {
        let quota = self.quota(path)?;
        let used = quota.used.saturating_add(needed.bytes).max(self.listed_bytes(path));
        Ok(Room {
            bytes: used.saturating_sub(quota.limit).max(self.blobs.space()?.shortage(needed.bytes)),
            images: (image_count + needed.images).saturating_sub(MAX_IMAGES),
        })
    }

    /// Deletes the blobs of a top-level path that no image has and no push awaits. Blocks.
    fn delete_leftovers(&self, path: &str) -> Result<()> {
        // Block catalog writes: the blobs of an image listed during the sweep would be neither in `listed` nor awaited.
        let _writing = lock(&self.writing);
        let catalog = self.catalog();
        if !catalog.is_paused(now()) {
            let listed = self.listed_files(&catalog);
            self.blobs.sweep(&listed, |file, state| !state.is_awaited && Blobs::top_level(file) == path)?;
        }
        Ok(())
    }

    /// Frees the room `needed` at a top-level path, and returns whether there is room now. Evicts images only if
    /// that covers the whole shortage.
    pub(crate) async fn make_room(self: &Arc<Self>, path: &str, needed: Room) -> Result<bool> {
        let _evicting = self.evicting.lock().await;
        self.refresh().await?;

        // The images are read before their uses, so those that are pushed and deployed meanwhile are no candidates.
        let inventory = self.inventory(&self.catalog(), path);
        let image_count = inventory.count();
        let top_level = path.to_owned();
        let measure = move |registry: &Registry| {
            registry.delete_leftovers(&top_level)?;
            registry.shortage(&top_level, needed, image_count)
        };
        let shortage = self.blocking(measure).await?;
        if shortage == Room::default() {
            return Ok(true);
        }

        let plan_eviction = |uses: &Uses| {
            inventory.evict(uses, shortage, |repository, blob| self.blobs.is_awaited(repository, blob), now())
        };
        // Skip reading the schedulers' stores if evicting can't free enough even with no image in use.
        if plan_eviction(&Uses::default()).is_none() {
            return Ok(false);
        }

        let Some(uses) = self.stored_uses().await else {
            return Err(Error::Unavailable(format!(
                "{path} has no room for more images, and none is evicted while it is unknown which are in use"
            )));
        };
        let Some(change) = plan_eviction(&uses) else { return Ok(false) };

        for (repository, records) in &change.repositories {
            for digest in records.images.keys() {
                tracing::info!("evicting the image {repository}@{digest} to make room");
            }
        }
        self.commit(change).await?;
        self.discard(None).await?;
        Ok(true)
    }

    /// Makes room after a quota or disk error. Succeeds if the failed request may be retried. Attempts count from 0.
    pub(crate) async fn recover(
        self: &Arc<Self>,
        error: Error,
        path: &str,
        bytes: u64,
        attempt: usize,
    ) -> Result<()> {
        let lacks_room = matches!(error, Error::Quota { .. } | Error::DiskLow);
        if lacks_room
            && attempt < MAX_ATTEMPTS
            && Box::pin(self.make_room(path, Room { bytes, images: 0 })).await?
        {
            return Ok(());
        }
        Err(error)
    }
}

//! Removes unused images.

use images::{ImageName, PrunePolicy};

use super::RuntimeContainerizer;
use crate::config::ImageCollection;

impl RuntimeContainerizer {
    /// Removes unused images. `policy` gets the names of images to keep.
    pub(super) async fn prune(
        &self,
        excluded: Vec<String>,
        policy: impl FnOnce(Vec<ImageName>) -> PrunePolicy + Send,
    ) -> Result<(), String> {
        let collection = self.0.config.images.collection.iter();
        let names = excluded.iter().chain(collection.flat_map(|collection| &collection.excluded));
        let keep: Result<Vec<ImageName>, _> = names.map(|name| self.0.images.name(name)).collect();
        let keep = keep.map_err(|error| model::error_chain(&error))?;
        let report = self.0.images.prune(policy(keep)).await.map_err(|error| model::error_chain(&error))?;
        if !report.names.is_empty() || report.layers > 0 {
            tracing::info!(
                images = report.names.len(),
                layers = report.layers,
                bytes = report.bytes,
                "removed images"
            );
        }
        Ok(())
    }

    /// Removes unused images when the disk is too full, until the agent ends. Mesos: `--image_gc_config`.
    pub(crate) async fn collect_images(self, collection: ImageCollection) {
        loop {
            tokio::time::sleep(collection.interval).await;
            let policy =
                |keep| PrunePolicy { headroom: Some(collection.headroom), keep, ..PrunePolicy::default() };
            if let Err(why) = self.prune(Vec::new(), policy).await {
                tracing::warn!("can't remove unused images: {why}");
            }
        }
    }
}

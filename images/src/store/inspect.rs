//! Details of an image for `image inspect`.

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::StoreState;
use super::error::StoreError;
use super::image::Layer;
use super::layers::LayerRecord;
use crate::digest::Digest;
use crate::manifest::{ConfigMetadata, HistoryEntry, ImageConfig};
use crate::reference::ImageName;

/// One image in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    /// Canonical name.
    pub name: String,
    /// Digest of the document that the name refers to: an index, or the manifest itself.
    pub top_digest: Digest,
    /// Digest of the manifest for this platform.
    pub manifest_digest: Digest,
    /// Media type of the manifest, if the source provided it.
    pub media_type: Option<String>,
    /// Digest of the image configuration.
    pub config_digest: Digest,
    /// `os/architecture`, as the configuration has it.
    pub platform: String,
    /// Time of the build, as text from the configuration.
    pub created: Option<String>,
    pub author: Option<String>,
    pub config: ImageConfig,
    /// Lowest first.
    pub layers: Vec<LayerInspection>,
    /// Build steps, oldest first.
    pub history: Vec<HistoryEntry>,
    /// When the name was last looked up at its source.
    pub pulled_at: SystemTime,
    /// When it was last pulled or used.
    pub used_at: SystemTime,
    /// Whether it is protected from pruning.
    pub pinned: bool,
    /// Whether the store provides it only to pulls with certain credentials.
    pub is_private: bool,
    /// Directories of root file systems that use all of its layers.
    pub used_by: Vec<PathBuf>,
}

/// A layer and its size in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayerInspection {
    pub layer: Layer,
    /// Bytes of its files; `None` when it is not in the store.
    pub unpacked: Option<u64>,
}

impl StoreState {
    pub(super) fn inspect(&self, name: &ImageName) -> Result<Inspection, StoreError> {
        let not_found = || StoreError::NotFound { name: name.to_string() };
        let record = self.find_image_record(name)?.ok_or_else(not_found)?;
        let parts = self.parts(&record)?.ok_or_else(not_found)?;
        let metadata = ConfigMetadata::parse(&self.document("configs", &record.config)?.unwrap_or_default());

        let time = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let uses_all_layers = |snapshot: &super::remove::SnapshotRecord| {
            !parts.layers.is_empty()
                && parts.layers.iter().all(|layer| snapshot.layers.contains(&layer.diff_id))
        };
        let used_by = {
            let _locked = self.root.lock()?;
            self.snapshots()?.into_iter().filter(uses_all_layers).map(|snapshot| snapshot.dir).collect()
        };

        let layers = parts.layers.iter().map(|layer| self.inspect_layer(layer)).collect::<Result<_, _>>()?;
        Ok(Inspection {
            platform: format!("{}/{}", metadata.os, metadata.architecture),
            used_at: time(self.used_at(&record)),
            pulled_at: time(record.pulled_at),
            is_private: record.grants.is_some(),
            name: record.name,
            top_digest: record.top,
            manifest_digest: record.manifest,
            media_type: record.media_type,
            config_digest: record.config,
            created: metadata.created,
            author: metadata.author.filter(|author| !author.is_empty()),
            config: parts.config,
            layers,
            history: metadata.history,
            pinned: record.pinned,
            used_by,
        })
    }

    fn inspect_layer(&self, layer: &Layer) -> Result<LayerInspection, StoreError> {
        let dir = self.root.by_digest("layers", &layer.diff_id);
        let record = LayerRecord::read(&dir)?;
        Ok(LayerInspection { layer: layer.clone(), unpacked: record.map(|record| record.unpacked.bytes) })
    }
}

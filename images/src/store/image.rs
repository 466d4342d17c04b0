//! Complete images: their configuration, their layers, and the leases that protect them from removal.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use locking::lock;

use super::error::StoreError;
use super::layers::LayerLease;
use super::names::{CredentialFingerprint, ImageRecord};
use super::{AppGrant, StoreState};
use crate::digest::Digest;
use crate::manifest::{ConfigFile, Document, ImageConfig};
use crate::reference::ImageName;
use crate::signature::Signature;
use crate::snapshot::{Inheritance, LayerDir, Snapshot, Snapshotter};

/// Maximum number of cached results of [`StoreState::inheritance`].
const MAX_INHERITANCES: usize = 256;

/// One layer of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layer {
    /// Digest of the compressed blob.
    pub digest: Digest,
    /// Digest of the uncompressed tar; identifies the layer in the store.
    pub diff_id: Digest,
    /// Compressed bytes.
    pub size: u64,
}

/// An image in the store. It can't be removed as long as this handle exists.
#[derive(Debug, Clone)]
pub struct Image {
    /// The name by which it was requested.
    pub name: ImageName,
    /// Digest of the manifest for this platform.
    pub manifest_digest: Digest,
    pub config: ImageConfig,
    /// Lowest first.
    pub layers: Vec<Layer>,
    pub(crate) leases: Arc<[Arc<LayerLease>]>,
    /// Digest of the document that the name refers to: an index, or the manifest itself.
    pub(crate) top: Digest,
    pub(crate) signature: Option<Signature>,
}

impl Image {
    /// Bytes of the files in all layers.
    pub fn unpacked_bytes(&self) -> u64 {
        self.leases.iter().map(|lease| lease.record.unpacked.bytes).sum()
    }
}

/// An entry of `image list`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageSummary {
    /// Canonical name.
    pub name: String,
    /// Digest of the manifest for this platform.
    pub manifest_digest: Digest,
    pub layers: usize,
    /// Compressed bytes of its layers.
    pub size: u64,
    /// When the name was last looked up at its source.
    pub pulled_at: SystemTime,
    /// When it was last pulled or used.
    pub used_at: SystemTime,
    /// Whether it is protected from pruning.
    pub pinned: bool,
}

/// The space that a removal has freed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Removed {
    pub names: usize,
    pub layers: usize,
    /// Bytes of files in them.
    pub bytes: u64,
}

/// The content of a manifest and its configuration, which agree with each other.
pub(super) struct Parts {
    pub(super) config: ImageConfig,
    pub(super) layers: Vec<Layer>,
}

impl StoreState {
    /// Loads the image if every part of it is in the store and a pull with these credentials, or this app, may use it.
    pub(crate) fn load(
        &self,
        name: &ImageName,
        grant: Option<&CredentialFingerprint>,
        app_grant: Option<&AppGrant>,
    ) -> Result<Option<Image>, StoreError> {
        let Some(record) = self.find_image_record(name)? else { return Ok(None) };
        if !record.is_open_to(grant) && !self.has_app_grant(name, app_grant)? {
            return Ok(None);
        }
        let Some(parts) = self.parts(&record)? else { return Ok(None) };

        let mut leases = Vec::new();
        for layer in &parts.layers {
            let Some(lease) = self.lease(&layer.diff_id)? else { return Ok(None) };
            leases.push(lease);
        }

        // A record that was found by digest under another name is saved under the requested name too.
        if record.name != name.to_string() {
            let _locked = self.root.lock()?;
            let name = name.to_string();
            // A concurrent pull may have saved it, and added its grant.
            if self.read_image_record(&name)?.is_none() {
                self.write_image_record(&ImageRecord { name, pinned: false, ..record.clone() })?;
            }
        } else {
            self.touch(&record.name);
        }

        Ok(Some(Image {
            name: name.clone(),
            manifest_digest: record.manifest,
            config: parts.config,
            layers: parts.layers,
            leases: leases.into(),
            top: record.top,
            signature: record.signature,
        }))
    }

    /// Records a verified image whose layers are already leased.
    pub(crate) fn save_image(
        &self,
        mut record: ImageRecord,
        grant: Option<CredentialFingerprint>,
        index: Option<&[u8]>,
        manifest: &[u8],
        config: &[u8],
    ) -> Result<(), StoreError> {
        let _locked = self.root.lock()?;
        let previous = self.read_image_record(&record.name)?;
        record.inherit(previous.clone(), grant);
        index.map_or(Ok(()), |index| self.save_document("manifests", &record.top, index))?;
        self.save_document("manifests", &record.manifest, manifest)?;
        self.save_document("configs", &record.config, config)?;
        match previous {
            Some(previous) if record.repeats(&previous) => self.touch(&record.name),
            _ => self.write_image_record(&record)?,
        }
        self.sync_in_background();
        Ok(())
    }

    /// Reads the stored manifest and configuration; `None` if one is missing or damaged.
    pub(super) fn parts(&self, record: &ImageRecord) -> Result<Option<Parts>, StoreError> {
        let manifest = self.document("manifests", &record.manifest)?;
        let config = self.document("configs", &record.config)?;
        let (Some(manifest), Some(config)) = (manifest, config) else { return Ok(None) };
        let document = Document::parse(&manifest, record.media_type.as_deref(), &self.limits);
        let (Ok(Document::Manifest(manifest)), Ok(config)) = (document, ConfigFile::parse(&config)) else {
            return Ok(None);
        };
        if manifest.layers.len() != config.diff_ids().len() {
            return Ok(None);
        }
        let Ok(image_config) = config.image_config() else { return Ok(None) };
        let layers = manifest.layers.into_iter().zip(config.diff_ids()).map(|(layer, diff_id)| Layer {
            digest: layer.digest,
            diff_id: diff_id.clone(),
            size: layer.size,
        });
        Ok(Some(Parts { config: image_config, layers: layers.collect() }))
    }

    /// The layers of an image; none if its manifest or configuration is missing or damaged.
    pub(super) fn diff_ids(&self, record: &ImageRecord) -> Result<BTreeSet<Digest>, StoreError> {
        let layers = self.parts(record)?.map(|parts| parts.layers).unwrap_or_default();
        Ok(layers.into_iter().map(|layer| layer.diff_id).collect())
    }

    pub(super) fn list(&self) -> Result<Vec<ImageSummary>, StoreError> {
        let mut summaries = Vec::new();
        for record in self.image_records()? {
            let Some(parts) = self.parts(&record)? else { continue };
            let used_at = self.used_at(&record);
            summaries.push(ImageSummary {
                manifest_digest: record.manifest,
                layers: parts.layers.len(),
                size: parts.layers.iter().map(|layer| layer.size).sum(),
                pulled_at: UNIX_EPOCH + Duration::from_secs(record.pulled_at),
                used_at: UNIX_EPOCH + Duration::from_secs(used_at),
                pinned: record.pinned,
                name: record.name,
            });
        }
        Ok(summaries)
    }

    /// Records that `dir` uses the image's layers, then builds the root file system there. A failure removes the record.
    pub(super) fn snapshot(
        &self,
        snapshotter: &dyn Snapshotter,
        image: &Image,
        dir: &Path,
    ) -> Result<Snapshot, StoreError> {
        let record = self.reserve_snapshot(image, dir)?;
        let layers: Vec<LayerDir> =
            image.leases.iter().map(|lease| self.layer_dir(lease)).collect::<Result<_, _>>()?;
        let prepared = self.inheritance(&layers).and_then(|inheritance| {
            let snapshot = snapshotter.prepare(&layers, dir)?;
            Ok(snapshot.build(|snapshot| snapshot.inherit(&inheritance))?)
        });
        match prepared {
            Ok(snapshot) => Ok(Snapshot { record: Some(record), ..snapshot }),
            Err(error) => {
                let _ = super::files::remove_file(&record);
                Err(error)
            }
        }
    }

    /// Checks that the layers fit together, so that a pull fails rather than each start of a container.
    pub(crate) fn check_layers(&self, leases: &[Arc<LayerLease>]) -> Result<(), StoreError> {
        let layers: Vec<LayerDir> = leases.iter().map(|lease| lease.dir(lease.fs())).collect();
        self.inheritance(&layers).map(drop)
    }

    /// Computes the extra top layer for these layers, cached because it is the same for every container of an image.
    fn inheritance(&self, layers: &[LayerDir]) -> Result<Arc<Inheritance>, StoreError> {
        if layers.iter().all(|layer| layer.inherited.is_none()) {
            return Ok(Arc::default());
        }
        let key: Vec<PathBuf> = layers.iter().map(|layer| layer.fs.clone()).collect();
        if let Some(inheritance) = lock(&self.inheritances).get(&key) {
            return Ok(inheritance.clone());
        }
        let inheritance = Arc::new(Inheritance::of(layers)?);
        let mut cache = lock(&self.inheritances);
        if cache.len() >= MAX_INHERITANCES {
            cache.clear();
        }
        cache.insert(key, inheritance.clone());
        Ok(inheritance)
    }

    fn layer_dir(&self, lease: &LayerLease) -> Result<LayerDir, StoreError> {
        Ok(lease.dir(self.short_link(&lease.record.diff_id, &lease.fs())?))
    }
}

//! Removes layers and documents that no name, lease or snapshot needs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::error::StoreError;
use super::files;
use super::image::{Image, Removed};
use super::layers::{self, LayerRecord};
use super::{ImageRecord, StoreState, blobs};
use crate::digest::Digest;
use crate::reference::ImageName;
use crate::snapshot::Snapshot;

/// A file in `snapshots/`: the layers are in use as long as the directory exists.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotRecord {
    pub(super) dir: PathBuf,
    pub(super) layers: Vec<Digest>,
}

/// Digests that names need.
#[derive(Default)]
pub(super) struct Needed {
    layers: BTreeSet<Digest>,
    manifests: BTreeSet<Digest>,
    configs: BTreeSet<Digest>,
}

impl StoreState {
    pub(super) fn remove(&self, name: &ImageName) -> Result<Removed, StoreError> {
        let full_name = name.to_string();
        let locked = self.root.lock()?;
        let (matching, others): (Vec<_>, Vec<_>) =
            self.image_records()?.into_iter().partition(|record| record.name == full_name);
        let Some(record) = matching.first() else { return Err(StoreError::NotFound { name: full_name }) };
        let needed = self.needed(&others)?;
        // Only layers that no other name needs would be removed, so only those must be unused.
        self.check_unused(&full_name, &(&self.diff_ids(record)? - &needed.layers))?;
        files::remove_file(&self.root.by_name("names", full_name.as_bytes()))?;
        let (removed, moved) = self.sweep(&needed)?;
        drop(locked);
        moved.iter().try_for_each(|layer| layers::remove(layer))?;
        Ok(Removed { names: 1, ..removed })
    }

    /// The layers, manifests and configurations that these records refer to.
    pub(super) fn needed(&self, records: &[ImageRecord]) -> Result<Needed, StoreError> {
        let mut needed = Needed::default();
        for record in records {
            needed.manifests.extend([record.top.clone(), record.manifest.clone()]);
            needed.configs.insert(record.config.clone());
            needed.layers.append(&mut self.diff_ids(record)?);
        }
        Ok(needed)
    }

    /// Refuses the removal of an image whose layers are in use.
    fn check_unused(&self, name: &str, layers: &BTreeSet<Digest>) -> Result<(), StoreError> {
        let refuse = |by: String| StoreError::InUse { name: name.into(), by };
        if let Some(record) = self.snapshots()?.iter().find(|s| s.layers.iter().any(|l| layers.contains(l))) {
            return Err(refuse(format!("the root file system in {}", record.dir.display())));
        }
        for diff_id in layers {
            let dir = self.root.by_digest("layers", diff_id);
            if dir.exists() && layers::try_lock_unused(&dir)?.is_none() {
                return Err(refuse("a container that is being started, or a pull".into()));
            }
        }
        Ok(())
    }

    /// Moves layers that are neither needed nor in use to the staging area, and removes documents. Returns the moved
    /// directories, which can be deleted without the lock.
    pub(super) fn sweep(&self, needed: &Needed) -> Result<(Removed, Vec<PathBuf>), StoreError> {
        let (mut removed, mut moved) = (Removed::default(), Vec::new());
        let used: BTreeSet<Digest> = self.snapshots()?.into_iter().flat_map(|record| record.layers).collect();
        for diff_id in self.root.digests("layers")? {
            if needed.layers.contains(&diff_id) || used.contains(&diff_id) {
                continue;
            }
            let dir = self.root.by_digest("layers", &diff_id);
            let Some(lock) = layers::try_lock_unused(&dir)? else { continue };
            let record = LayerRecord::read(&dir)?;
            removed.bytes += blobs::bytes_in(&dir);
            self.remove_link(&diff_id)?;
            moved.extend(self.move_to_staging(&dir)?);
            drop(lock);
            removed.layers += 1;
            removed.bytes += record.map_or(0, |record| record.unpacked.bytes);
        }
        self.sweep_documents("manifests", &needed.manifests)?;
        self.sweep_documents("configs", &needed.configs)?;
        Ok((removed, moved))
    }

    fn sweep_documents(&self, kind: &'static str, needed: &BTreeSet<Digest>) -> Result<(), StoreError> {
        for digest in self.root.digests(kind)?.iter().filter(|digest| !needed.contains(digest)) {
            files::remove_file(&self.root.by_digest(kind, digest))?;
        }
        Ok(())
    }

    /// Snapshots whose directory exists; records of others are removed.
    pub(super) fn snapshots(&self) -> Result<Vec<SnapshotRecord>, StoreError> {
        let dir = self.root.dir("snapshots");
        let mut records = Vec::new();
        for file in files::names_in(&dir)? {
            let path = dir.join(file);
            match files::read_record::<SnapshotRecord>(&path)? {
                Some(record) if record.dir.exists() => records.push(record),
                _ => {
                    files::remove_file(&path)?;
                }
            }
        }
        Ok(records)
    }

    /// Records that `dir` uses the image's layers, before the snapshot is created in it. Returns the path of the record.
    pub(super) fn reserve_snapshot(&self, image: &Image, dir: &Path) -> Result<PathBuf, StoreError> {
        files::make_dir(dir)?;
        let dir = std::fs::canonicalize(dir).map_err(|e| StoreError::io("open", dir, e))?;
        let _locked = self.root.lock()?;
        if Snapshot::is_in(&dir) {
            return Err(StoreError::SnapshotExists { dir });
        }
        self.record_use(image, dir)
    }

    pub(super) fn keep_layers(&self, image: &Image, dir: &Path) -> Result<(), StoreError> {
        let dir = std::fs::canonicalize(dir).map_err(|e| StoreError::io("open", dir, e))?;
        let _locked = self.root.lock()?;
        self.record_use(image, dir).map(drop)
    }

    /// Writes the record for a canonical path. The store must be locked.
    fn record_use(&self, image: &Image, dir: PathBuf) -> Result<PathBuf, StoreError> {
        let path = self.root.by_name("snapshots", dir.as_os_str().as_encoded_bytes());
        let layers = image.layers.iter().map(|layer| layer.diff_id.clone()).collect();
        // The record protects layers that are mounted. After a reboot nothing is mounted, so it needs no sync; the
        // directory itself shows that there is a snapshot to remove.
        self.root.write_unsynced_record(&path, &SnapshotRecord { dir, layers })?;
        Ok(path)
    }

    pub(super) fn find_snapshot(&self, dir: &Path) -> Result<Option<Snapshot>, StoreError> {
        let Ok(dir) = std::fs::canonicalize(dir) else { return Ok(None) };
        let record = self.root.by_name("snapshots", dir.as_os_str().as_encoded_bytes());
        if !record.exists() && !Snapshot::is_in(&dir) {
            return Ok(None);
        }
        Ok(Some(Snapshot::found(&dir, record)))
    }

    /// Creates a link to a layer, short enough to fit many of them into one page of mount options.
    pub(super) fn short_link(&self, diff_id: &Digest, fs: &Path) -> Result<PathBuf, StoreError> {
        let link = self.link_path(diff_id);
        let relative =
            Path::new("../layers").join(diff_id.algorithm().as_str()).join(diff_id.hex()).join("fs");
        match std::os::unix::fs::symlink(&relative, &link) {
            Ok(()) => Ok(link),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                // Link names are shortened digests. If another layer has this one, the full path is used instead.
                let is_same_layer = std::fs::read_link(&link).is_ok_and(|target| target == relative);
                Ok(if is_same_layer { link } else { fs.to_path_buf() })
            }
            Err(error) => Err(StoreError::io("make the link", &link, error)),
        }
    }

    /// Removes the layer's short link, unless it belongs to another layer whose digest begins the same way.
    fn remove_link(&self, diff_id: &Digest) -> Result<(), StoreError> {
        let link = self.link_path(diff_id);
        let is_link_to_layer =
            std::fs::read_link(&link).is_ok_and(|target| target.to_string_lossy().contains(diff_id.hex()));
        if is_link_to_layer {
            files::remove_file(&link)?;
        }
        Ok(())
    }

    fn link_path(&self, diff_id: &Digest) -> PathBuf {
        self.root.dir("l").join(&diff_id.hex()[..16])
    }
}

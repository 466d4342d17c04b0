//! The blob cache: compressed layers that are kept for other agents.
//!
//! A blob lies in the directory of the layer that it was verified as. It is therefore removed with that layer, and found
//! only by those who have access to the layer. Blobs are not synced to the disk, because their receivers verify them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use tokio::sync::watch;

use super::error::StoreError;
use super::layers::is_same;
use super::{StoreState, files};
use crate::BUFFER_SIZE;
use crate::digest::{Digest, Hasher};

/// Start of a blob's file name.
const PREFIX: &str = "blob-";
/// The cache takes at most the file system's size divided by this.
const DISK_DIVISOR: u64 = 10;

/// An open blob, which may still be growing. It stays readable after it is evicted or renamed.
#[derive(Clone)]
pub(crate) struct BlobFile {
    pub(super) file: Arc<File>,
    /// Bytes in the file. The channel closes when no more are added.
    pub(super) written: watch::Receiver<u64>,
    /// Bytes of the whole blob.
    pub(crate) size: u64,
}

impl BlobFile {
    /// Waits until the file has a byte at this offset; false if it never will.
    pub(crate) async fn wait_for_bytes(&mut self, offset: u64) -> bool {
        self.written.wait_for(|written| *written > offset).await.is_ok()
    }

    /// Reads a piece of what is written.
    pub(crate) async fn read(&self, offset: u64) -> io::Result<Bytes> {
        let available = self.written.borrow().saturating_sub(offset);
        let length = usize::try_from(available).unwrap_or(BUFFER_SIZE).min(BUFFER_SIZE);
        let file = self.file.clone();
        crate::pull::blocking(move || {
            let mut piece = vec![0; length];
            file.read_exact_at(&mut piece, offset).map(|()| piece.into())
        })
        .await
    }
}

/// A file of the cache.
struct CachedBlob {
    used_at: SystemTime,
    bytes: u64,
    path: PathBuf,
}

fn blobs_in(layer: &Path) -> Vec<CachedBlob> {
    let entries = fs::read_dir(layer).into_iter().flatten().flatten();
    let blobs = entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()));
    let describe = |entry: fs::DirEntry| {
        let meta = entry.metadata().ok()?;
        Some(CachedBlob { used_at: meta.modified().ok()?, bytes: meta.len(), path: entry.path() })
    };
    blobs.filter_map(describe).collect()
}

/// Bytes of the blobs in a layer's directory.
pub(super) fn bytes_in(layer: &Path) -> u64 {
    blobs_in(layer).iter().map(|blob| blob.bytes).sum()
}

impl StoreState {
    pub(super) fn blob_path(&self, diff_id: &Digest, blob: &Digest) -> PathBuf {
        self.root.by_digest("layers", diff_id).join(format!("{PREFIX}{}", blob.hex()))
    }

    /// Moves the partial blob `saved_as` into the cache, if it is still the file of this verified download.
    pub(crate) fn keep_blob(&self, file: &BlobFile, saved_as: &Digest, diff_id: &Digest, blob: &Digest) {
        let partial = self.root.by_digest("partial", saved_as);
        if is_same(&file.file, &partial)
            && let Err(error) = fs::rename(&partial, self.blob_path(diff_id, blob))
        {
            tracing::warn!(%blob, %error, "failed to keep the blob for other agents");
        }
    }

    /// Opens a cached blob and marks it as used; none if it is missing or has another size.
    pub(crate) fn open_blob(&self, diff_id: &Digest, blob: &Digest, size: u64) -> Option<BlobFile> {
        let file = File::open(self.blob_path(diff_id, blob)).ok()?;
        file.metadata().ok().filter(|meta| meta.len() == size)?;
        // Best effort: with a stale modification time, the blob is merely evicted earlier.
        let _ = file.set_modified(SystemTime::now());
        // The sender is dropped at once: a closed channel means that the file is complete.
        Some(BlobFile { file: Arc::new(file), written: watch::channel(size).1, size })
    }

    /// Removes a cached blob if its content has another digest.
    pub(crate) fn verify_blob(&self, diff_id: &Digest, blob: &Digest) {
        let path = self.blob_path(diff_id, blob);
        let Ok(mut file) = File::open(&path) else { return };
        let mut hasher = Hasher::new(blob.algorithm());
        let mut buffer = vec![0; BUFFER_SIZE];
        while let Ok(length @ 1..) = file.read(&mut buffer) {
            hasher.update(&buffer[..length]);
        }
        if hasher.finish() != *blob && fs::remove_file(&path).is_ok() {
            tracing::warn!(path = %path.display(), "removed a damaged blob from the cache");
        }
    }

    /// Evicts the least recently used blobs until the cache fits the limit and its share of the disk. Returns its size.
    pub(super) fn trim_blobs(&self, limit: u64) -> Result<u64, StoreError> {
        let space = self.space()?;
        let limit = limit.min(space.f_blocks.saturating_mul(space.f_frsize) / DISK_DIVISOR);
        let blobs = self.cached_blobs(&BTreeSet::new())?;
        let total: u64 = blobs.iter().map(|blob| blob.bytes).sum();
        Ok(total - evict(&blobs, total.saturating_sub(limit), false)?)
    }

    /// Evicts the least recently used blobs until this many bytes are freed, except those of the `spared` layers.
    /// Returns the number of bytes freed.
    pub(crate) fn evict_blobs(
        &self,
        bytes: u64,
        spared: &BTreeSet<Digest>,
        dry_run: bool,
    ) -> Result<u64, StoreError> {
        evict(&self.cached_blobs(spared)?, bytes, dry_run)
    }

    /// The blobs of all layers but the `spared` ones, least recently used first.
    fn cached_blobs(&self, spared: &BTreeSet<Digest>) -> Result<Vec<CachedBlob>, StoreError> {
        let mut layers = self.root.digests("layers")?;
        layers.retain(|diff_id| !spared.contains(diff_id));
        let mut blobs: Vec<CachedBlob> =
            layers.iter().flat_map(|diff_id| blobs_in(&self.root.by_digest("layers", diff_id))).collect();
        blobs.sort_by_key(|blob| blob.used_at);
        Ok(blobs)
    }
}

/// Removes blobs in the given order until at least `bytes` are freed. Returns the number of bytes freed.
fn evict(blobs: &[CachedBlob], bytes: u64, dry_run: bool) -> Result<u64, StoreError> {
    let mut freed = 0;
    for blob in blobs {
        if freed >= bytes {
            break;
        }
        if !dry_run {
            files::remove_file(&blob.path)?;
        }
        freed += blob.bytes;
    }
    Ok(freed)
}

//! Blobs that did not arrive completely: saved by their digest, so that a later pull requests only the rest.
//!
//! The content of such a file is trusted no more than a registry's response: it is hashed again, together with the
//! rest. Only one download at a time uses a file, across all processes.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustix::fs::FlockOperation;
use tokio::sync::watch;

use super::StoreState;
use super::blobs::BlobFile;
use super::error::StoreError;
use super::files;
use super::layers::is_same;
use crate::digest::Digest;

/// Age at which a partial blob is removed when the store is opened.
pub(super) const MAX_PARTIAL_AGE: Duration = Duration::from_secs(7 * 86_400);

/// The first bytes of a blob. The file stays when this is dropped.
pub(crate) struct Partial {
    path: PathBuf,
    /// None after a failed write.
    file: Option<File>,
    /// Bytes from earlier downloads that have not been read yet.
    unread: u64,
    /// Bytes in the file, for its readers.
    written: watch::Sender<u64>,
    /// Bytes of the whole blob.
    size: u64,
}

impl StoreState {
    /// Opens the partial blob; `None` if another download uses it.
    pub(crate) fn partial(&self, digest: &Digest, size: u64) -> Option<Partial> {
        let path = self.root.by_digest("partial", digest);
        open(&path, size).unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "failed to save the partial blob for resuming");
            None
        })
    }

    /// Removes the partial blob, because it is complete or wrong.
    pub(crate) fn forget_partial(&self, digest: &Digest) {
        if let Err(error) = files::remove_file(&self.root.by_digest("partial", digest)) {
            tracing::warn!(%error, "failed to remove a partial blob; pruning removes it");
        }
    }
}

/// Removes partial blobs of at least this age that no download uses. Returns the number of bytes freed.
pub(super) fn sweep(root: &files::Root, min_age: Duration, dry_run: bool) -> Result<u64, StoreError> {
    let mut freed = 0;
    for digest in root.digests("partial")? {
        let path = root.by_digest("partial", &digest);
        let Ok(file) = File::open(&path) else { continue };
        let Ok(meta) = file.metadata() else { continue };
        let age = meta.modified().ok().and_then(|time| SystemTime::now().duration_since(time).ok());
        if age.unwrap_or_default() < min_age
            || files::flock(&file, FlockOperation::NonBlockingLockExclusive).is_err()
        {
            continue;
        }
        freed += meta.len();
        if !dry_run {
            files::remove_file(&path)?;
        }
    }
    Ok(freed)
}

/// Opens or creates the file and locks it; `None` if another download has it. Content longer than the blob is discarded.
fn open(path: &Path, size: u64) -> io::Result<Option<Partial>> {
    let flags = rustix::fs::OFlags::NOFOLLOW.bits().cast_signed();
    let mut options = OpenOptions::new();
    options.create(true).read(true).append(true).mode(0o600).custom_flags(flags);
    let file = options.open(path)?;

    match files::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
        other => other?,
    }
    // The previous user may have removed the file before it was locked.
    if !is_same(&file, path) {
        return Ok(None);
    }

    let mut unread = file.metadata()?.len();
    if unread > size {
        file.set_len(0)?;
        unread = 0;
    }
    Ok(Some(Partial {
        path: path.into(),
        file: Some(file),
        unread,
        written: watch::Sender::new(unread),
        size,
    }))
}

impl Partial {
    /// Bytes that need not be requested.
    pub(crate) fn len(&self) -> u64 {
        self.unread
    }

    /// A reader that follows the file while it grows. It has its own descriptor, since a duplicate would hold the lock.
    pub(crate) fn reader(&self) -> Option<BlobFile> {
        let file = Arc::new(File::open(&self.path).ok()?);
        Some(BlobFile { file, written: self.written.subscribe(), size: self.size })
    }

    /// The next bytes from earlier downloads; empty at their end.
    pub(crate) fn read(&mut self, limit: usize) -> io::Result<Vec<u8>> {
        if self.unread == 0 {
            return Ok(Vec::new());
        }
        let Some(file) = &mut self.file else { return Ok(Vec::new()) };
        let mut bytes = vec![0; usize::try_from(self.unread).unwrap_or(limit).min(limit)];
        file.read_exact(&mut bytes)?;
        self.unread -= bytes.len() as u64;
        Ok(bytes)
    }

    /// Saves received bytes. If writing fails, the pull continues without saving.
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        let Some(file) = &mut self.file else { return };
        if let Err(error) = file.write_all(bytes) {
            tracing::debug!(path = %self.path.display(), %error, "failed to save the partial blob for resuming");
            self.file = None;
            let _ = fs::remove_file(&self.path);
        } else {
            self.written.send_modify(|written| *written += bytes.len() as u64);
        }
    }
}

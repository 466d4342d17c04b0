//! Unpacked layers: added to the store by a rename, leased while in use, and synced to the disk in the background.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use atomic_file::{AtomicFile, Durability};
use locking::lock;
use rustix::fs::{CWD, FlockOperation, Mode, OFlags, RenameFlags};
use serde::{Deserialize, Serialize};

use super::StoreState;
use super::error::StoreError;
use super::files::{self, Root};
use super::staging::StagedLayer;
use crate::digest::Digest;
use crate::snapshot::LayerDir;
use crate::unpack::{Inherited, Unpacked};

/// The file beside a layer's `fs` with the digest of its content.
pub(super) const SEAL: &str = "seal";
/// The file beside a layer's `fs` that lists which parts depend on the layers below.
const INHERITED: &str = "inherited";
/// Maximum number of layers that are sealed in parallel.
const MAX_SEAL_THREADS: usize = 4;

/// The content of `layer.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LayerRecord {
    pub(crate) diff_id: Digest,
    #[serde(flatten)]
    pub(crate) unpacked: Unpacked,
    /// Id of the boot during which it was written.
    boot: String,
}

impl LayerRecord {
    pub(crate) fn new(diff_id: Digest, unpacked: Unpacked) -> Self {
        Self { diff_id, unpacked, boot: boot_id() }
    }

    /// Reads the record of the layer in this directory; `None` if it is missing or malformed.
    pub(super) fn read(dir: &Path) -> Result<Option<Self>, StoreError> {
        files::read_record(&dir.join("layer.json"))
    }
}

/// Protects a layer from removal while it exists, by a shared lock that works across processes.
#[derive(Debug)]
pub(crate) struct LayerLease {
    pub(crate) record: LayerRecord,
    dir: PathBuf,
    _lock: File,
}

impl LayerLease {
    /// The unpacked files.
    pub(crate) fn fs(&self) -> PathBuf {
        self.dir.join("fs")
    }

    /// The layer for building root file systems; `short` is a shorter path to its files.
    pub(super) fn dir(&self, short: PathBuf) -> LayerDir {
        let unpacked = &self.record.unpacked;
        let inherited = unpacked.inherits.then(|| self.dir.join(INHERITED));
        LayerDir { fs: self.fs(), short, root: unpacked.root, opaque: unpacked.opaque_root, inherited }
    }
}

impl StoreState {
    /// Leases a layer; `None` if it is not in the store.
    pub(crate) fn lease(&self, diff_id: &Digest) -> Result<Option<Arc<LayerLease>>, StoreError> {
        let mut leases = lock(&self.leases);
        if let Some(lease) = leases.get(diff_id).and_then(Weak::upgrade) {
            return Ok(Some(lease));
        }
        leases.retain(|_, lease| lease.strong_count() > 0);
        let lease = lock_layer(&self.root, diff_id)?.map(Arc::new);
        if let Some(lease) = &lease {
            leases.insert(diff_id.clone(), Arc::downgrade(lease));
        }
        Ok(lease)
    }

    /// Adds a verified layer to the store. If another process has added it meanwhile, its copy is used.
    pub(crate) fn commit(
        &self,
        staged: StagedLayer,
        record: &LayerRecord,
    ) -> Result<Arc<LayerLease>, StoreError> {
        let file = staged.dir.join("layer.json");
        let failed = |e: std::io::Error| StoreError::io("write", &file, e);
        let bytes = serde_json::to_vec(record).map_err(|e| failed(e.into()))?;
        write_new(&staged.handle, "layer.json", &bytes).map_err(failed)?;
        // Locked before it becomes visible, so that no other process removes it before it is used.
        files::flock(&staged.handle, FlockOperation::LockShared).map_err(failed)?;

        let target = self.root.by_digest("layers", &record.diff_id);
        // The second attempt follows the removal of an incomplete layer that was in the way.
        for _ in 0..2 {
            match rustix::fs::renameat_with(CWD, &staged.dir, CWD, &target, RenameFlags::NOREPLACE) {
                Ok(()) | Err(rustix::io::Errno::EXIST) => {}
                Err(error) => return Err(StoreError::io("commit the layer", &target, error)),
            }
            if let Some(lease) = self.lease(&record.diff_id)? {
                return Ok(lease);
            }
            // The existing directory is not a complete layer, so it is removed.
            self.move_to_staging(&target)?.iter().try_for_each(|moved| remove(moved))?;
        }
        Err(StoreError::io("commit the layer", &target, rustix::io::Errno::BUSY))
    }

    /// Moves a layer to the staging area, so that it can be removed later without the lock. Returns its new path.
    pub(super) fn move_to_staging(&self, layer: &Path) -> Result<Option<PathBuf>, StoreError> {
        let moved = self.staging.unused_path();
        match fs::rename(layer, &moved) {
            Ok(()) => Ok(Some(moved)),
            Err(error) if files::is_absent(&error) => Ok(None),
            Err(error) => Err(StoreError::io("remove", layer, error)),
        }
    }

    /// Seals all unsealed layers; waits if another thread is doing so.
    pub(super) fn seal(&self) -> Result<(), StoreError> {
        seal_all(&self.root, &self.sync_locks)
    }

    pub(super) fn defer_sync(&self) {
        self.sync_locks.is_deferred.store(true, Ordering::Relaxed);
    }

    /// Seals new layers and syncs them to the disk on a thread in the background. If the process exits first, the next
    /// one that opens the store continues; until then a power failure would lose the layers.
    pub(crate) fn sync_in_background(&self) {
        if self.sync_locks.is_deferred.load(Ordering::Relaxed) {
            return;
        }
        let (root, locks) = (self.root.clone(), self.sync_locks.clone());
        let spawned = std::thread::Builder::new().name("images-sync".into()).spawn(move || {
            if let Err(error) = seal_all(&root, &locks).and_then(|()| sync_layers(&root, &locks)) {
                tracing::warn!(%error, "failed to sync layers to disk");
            }
        });
        if let Err(error) = spawned {
            tracing::warn!(%error, "failed to start the thread that syncs layers to disk");
        }
    }
}

impl StagedLayer {
    /// Records which parts of the layer depend on those below.
    pub(crate) fn keep_inherited(&self, inherited: &Inherited) -> Result<(), StoreError> {
        let path = self.dir.join(INHERITED);
        write_new(&self.handle, INHERITED, &inherited.encode()).map_err(|e| StoreError::io("write", &path, e))
    }
}

/// Creates a file in `dir`; fails if it exists.
pub(super) fn write_new(dir: &File, name: &str, bytes: &[u8]) -> std::io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::openat(dir, name, flags, Mode::from_raw_mode(0o644))?;
    File::from(file).write_all(bytes)
}

pub(super) fn remove(layer: &Path) -> Result<(), StoreError> {
    crate::tree::remove_tree(layer).map_err(|e| StoreError::io("remove", layer, e))
}

/// Takes the shared lock of a layer; `None` if the layer is missing or incomplete.
fn lock_layer(root: &Root, diff_id: &Digest) -> Result<Option<LayerLease>, StoreError> {
    let dir = root.by_digest("layers", diff_id);
    let failed = |e| StoreError::io("open the layer", &dir, e);
    let lock = match files::open_dir(&dir) {
        Err(error) if files::is_absent(&error) => return Ok(None),
        other => other.map_err(failed)?,
    };
    // Processes that remove layers hold the exclusive lock only during a rename.
    files::flock(&lock, FlockOperation::LockShared).map_err(failed)?;
    if !is_same(&lock, &dir) {
        return Ok(None);
    }
    let record = LayerRecord::read(&dir)?;
    let record = record.filter(|record| record.diff_id == *diff_id && dir.join("fs").is_dir());
    Ok(record.map(|record| LayerLease { record, dir, _lock: lock }))
}

/// Whether the path still refers to the opened directory.
pub(super) fn is_same(open: &File, path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    match (open.metadata(), fs::symlink_metadata(path)) {
        (Ok(a), Ok(b)) => (a.dev(), a.ino()) == (b.dev(), b.ino()),
        _ => false,
    }
}

/// Takes the exclusive lock of a layer; `None` if the layer is in use or missing.
pub(super) fn try_lock_unused(dir: &Path) -> Result<Option<File>, StoreError> {
    let lock = match files::open_dir(dir) {
        Err(error) if files::is_absent(&error) => return Ok(None),
        other => other.map_err(|e| StoreError::io("open the layer", dir, e))?,
    };
    match files::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(lock)),
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Ok(None),
        Err(error) => Err(StoreError::io("lock the layer", dir, error)),
    }
}

/// Removes layers whose content may not have been synced before the host went down.
pub(super) fn remove_unsynced(root: &Root) -> Result<(), StoreError> {
    let boot = boot_id();
    for diff_id in root.digests("layers")? {
        let dir = root.by_digest("layers", &diff_id);
        let is_complete = LayerRecord::read(&dir)?.is_some_and(|record| {
            let is_from_this_boot = record.boot == boot && !boot.is_empty();
            record.diff_id == diff_id && (is_from_this_boot || dir.join("settled").exists())
        });
        if !is_complete && let Some(_lock) = try_lock_unused(&dir)? {
            tracing::warn!(layer = %diff_id, "removed an image layer that was not fully on disk when the host went down; it is pulled again when needed");
            remove(&dir)?;
        }
    }
    Ok(())
}

/// Lets only one thread at a time seal layers, and one sync them.
#[derive(Default)]
pub(super) struct SyncLocks {
    sealing: Mutex<()>,
    syncing: Mutex<()>,
    /// Whether syncing is left to the next process.
    is_deferred: AtomicBool,
}

/// Directories of the layers that don't have this file.
fn layers_without(root: &Root, file: &str) -> Result<Vec<PathBuf>, StoreError> {
    let dirs = root.digests("layers")?.into_iter().map(|diff_id| root.by_digest("layers", &diff_id));
    Ok(dirs.filter(|dir| !dir.join(file).exists()).collect())
}

fn seal_all(root: &Root, locks: &SyncLocks) -> Result<(), StoreError> {
    let _locked = lock(&locks.sealing);
    let unsealed = layers_without(root, SEAL)?;
    unsealed.chunks(MAX_SEAL_THREADS).try_for_each(seal_in_parallel)
}

fn seal_in_parallel(dirs: &[PathBuf]) -> Result<(), StoreError> {
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for dir in dirs {
            let spawned = std::thread::Builder::new().spawn_scoped(scope, move || seal(dir));
            threads.push(spawned.map_err(|error| StoreError::io("seal the layer", dir, error))?);
        }
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Syncs the store's file system, then marks the layers that existed before the sync with the file `settled`.
fn sync_layers(root: &Root, locks: &SyncLocks) -> Result<(), StoreError> {
    let _locked = lock(&locks.syncing);
    let unsynced = layers_without(root, "settled")?;
    if unsynced.is_empty() {
        return Ok(());
    }
    let failed = |e| StoreError::io("sync", root.path(), e);
    let handle = files::open_dir(root.path()).map_err(failed)?;
    rustix::fs::syncfs(&handle).map_err(|e| failed(e.into()))?;
    for dir in unsynced {
        match File::create(dir.join("settled")) {
            Err(error) if !files::is_absent(&error) => return Err(StoreError::io("settle", &dir, error)),
            _ => {}
        }
    }
    Ok(())
}

/// Writes the seal of a layer. No error if the layer is removed meanwhile.
fn seal(dir: &Path) -> Result<(), StoreError> {
    let seal = super::seal::new_seal(&dir.join("fs")).map_err(std::io::Error::from);
    let sealed = seal.and_then(|seal| {
        // Needs no sync of its own: the layer is synced later, and until then a power failure loses the layer anyway.
        AtomicFile::new(&dir.join(SEAL)).durability(Durability::None).write(seal.as_ref())
    });
    match sealed {
        Err(error) if dir.join("fs").exists() => Err(StoreError::io("seal the layer", dir, error)),
        _ => Ok(()),
    }
}

/// The kernel's ID of the current boot; empty if it can't be read.
fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").map(|id| id.trim().to_owned()).unwrap_or_default()
}

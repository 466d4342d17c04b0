//! The file layout of the store, and functions to read and write its files.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use atomic_file::{AtomicFile, Durability};
use rustix::fs::FlockOperation;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::StoreError;
use crate::digest::{Algorithm, Digest};

/// Maximum size of a record; larger files were not written by tepui.
const MAX_RECORD_SIZE: u64 = 1 << 20;
/// Numbers temporary files.
static COUNTER: AtomicU64 = AtomicU64::new(0);

/// The store's directory.
#[derive(Debug, Clone)]
pub(crate) struct Root {
    path: PathBuf,
}

impl Root {
    /// Whether the directory is a store, rather than some other directory. If it can't be read, the answer is yes, and
    /// opening it reports the error.
    pub(super) fn is_at(path: &Path) -> bool {
        ["staging", "layers", "names", "snapshots"].iter().all(|name| match fs::metadata(path.join(name)) {
            Ok(meta) => meta.is_dir(),
            Err(error) => !is_absent(&error),
        })
    }

    /// Opens the store and creates missing directories. Layers hold setuid files, so no other user may access them.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        make_dir(path)?;
        let path = fs::canonicalize(path).map_err(|e| StoreError::io("open", path, e))?;
        let root = Self { path };
        for name in ["staging", "layers", "manifests", "configs", "partial", "names", "snapshots", "l"] {
            make_dir(&root.path.join(name))?;
        }
        for kind in ["layers", "manifests", "configs", "partial"] {
            for algorithm in Algorithm::ALL {
                make_dir(&root.path.join(kind).join(algorithm.as_str()))?;
            }
        }
        Ok(root)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn dir(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// `kind` is `layers`, `manifests`, `configs` or `partial`.
    pub(super) fn by_digest(&self, kind: &str, digest: &Digest) -> PathBuf {
        self.path.join(kind).join(digest.algorithm().as_str()).join(digest.hex())
    }

    /// Every digest of one kind.
    pub(super) fn digests(&self, kind: &str) -> Result<Vec<Digest>, StoreError> {
        let mut digests = Vec::new();
        for algorithm in Algorithm::ALL {
            let names = names_in(&self.path.join(kind).join(algorithm.as_str()))?;
            digests
                .extend(names.iter().filter_map(|hex| format!("{}:{hex}", algorithm.as_str()).parse().ok()));
        }
        Ok(digests)
    }

    /// The path of a record whose name may be any text.
    pub(super) fn by_name(&self, kind: &str, name: &[u8]) -> PathBuf {
        let hash = Digest::of(Algorithm::Sha256, name);
        self.path.join(kind).join(format!("{}.json", hash.hex()))
    }

    /// Takes the store's lock, which protects names and the set of layers; closing the returned file releases it. Waits
    /// for other processes and threads that hold it.
    pub(crate) fn lock(&self) -> Result<File, StoreError> {
        let path = self.path.join("lock");
        let failed = |e: io::Error| StoreError::io("lock", &path, e);
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).write(true).mode(0o600);
        let file = options.open(&path).map_err(failed)?;
        flock(&file, FlockOperation::LockExclusive).map_err(failed)?;
        Ok(file)
    }

    /// Replaces a file durably.
    pub(super) fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), StoreError> {
        self.replace(path, bytes, Durability::Full)
    }

    fn replace(&self, path: &Path, bytes: &[u8], durability: Durability) -> Result<(), StoreError> {
        // The staging area is swept, so a crash leaves nothing behind.
        let count = COUNTER.fetch_add(1, Ordering::Relaxed);
        let temporary = self.path.join("staging").join(format!("w{}-{count}", std::process::id()));
        let file = AtomicFile::new(path).via(temporary).durability(durability);
        file.write(bytes).map_err(|error| StoreError::io("write", path, error))
    }

    pub(super) fn write_record<T: Serialize>(&self, path: &Path, record: &T) -> Result<(), StoreError> {
        self.write(path, &encode(path, record)?)
    }

    /// As [`Root::write_record`], without syncing: for records that need not survive a reboot.
    pub(super) fn write_unsynced_record<T: Serialize>(
        &self,
        path: &Path,
        record: &T,
    ) -> Result<(), StoreError> {
        self.replace(path, &encode(path, record)?, Durability::None)
    }
}

fn encode<T: Serialize>(path: &Path, record: &T) -> Result<Vec<u8>, StoreError> {
    serde_json::to_vec(record).map_err(|e| StoreError::io("write", path, io::Error::from(e)))
}

/// Reads a record; `None` if it is missing or malformed (a crash may leave an empty file).
pub(super) fn read_record<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, StoreError> {
    Ok(read_small(path, MAX_RECORD_SIZE)?.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
}

/// A file's content, or `None` when it is missing or larger than `limit`.
pub(super) fn read_small(path: &Path, limit: u64) -> Result<Option<Vec<u8>>, StoreError> {
    // Most of these files fit, and then take one read.
    let mut bytes = Vec::with_capacity(8 << 10);
    let outcome = File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes));
    match outcome {
        Ok(_) => Ok((bytes.len() as u64 <= limit).then_some(bytes)),
        Err(error) if is_absent(&error) => Ok(None),
        Err(error) => Err(StoreError::io("read", path, error)),
    }
}

/// Removes a file; `false` when there was none.
pub(super) fn remove_file(path: &Path) -> Result<bool, StoreError> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if is_absent(&error) => Ok(false),
        Err(error) => Err(StoreError::io("remove", path, error)),
    }
}

/// Names in a directory, in order; none when the directory is missing.
pub(super) fn names_in(dir: &Path) -> Result<Vec<String>, StoreError> {
    let failed = |e| StoreError::io("list", dir, e);
    let entries = match fs::read_dir(dir) {
        Err(error) if is_absent(&error) => return Ok(Vec::new()),
        other => other.map_err(failed)?,
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry.map_err(failed)?.file_name().into_string().ok());
    }
    names.sort();
    Ok(names)
}

pub(super) fn make_dir(path: &Path) -> Result<(), StoreError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|e| StoreError::io("make", path, e))
}

pub(super) fn open_dir(path: &Path) -> io::Result<File> {
    Ok(crate::tree::open_dir(rustix::fs::CWD, path)?.into())
}

/// Locks a file; repeats the call if a signal interrupts it.
pub(super) fn flock(file: &File, operation: FlockOperation) -> io::Result<()> {
    Ok(rustix::io::retry_on_intr(|| rustix::fs::flock(file, operation))?)
}

pub(super) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

//! Unfinished layers, each in a directory of its own that is removed with its owner.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use locking::lock;
use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::error::StoreError;
use super::files::{self, Root};

/// Numbers the staging areas of this process.
static SESSIONS: AtomicU64 = AtomicU64::new(0);

/// The staging area of one opened store; locked, so that other processes don't remove it.
pub(crate) struct StagingArea {
    dir: PathBuf,
    next: AtomicU64,
    /// The opened directory, which holds the lock.
    handle: Mutex<Arc<File>>,
}

impl StagingArea {
    /// Removes staging areas of dead processes and creates a new one. The caller holds the store's lock.
    pub(super) fn create(root: &Root) -> Result<Self, StoreError> {
        let staging = root.dir("staging");
        for name in files::names_in(&staging)? {
            sweep(&staging.join(name))?;
        }
        let number = SESSIONS.fetch_add(1, Ordering::Relaxed);
        let dir = staging.join(format!("s{}-{number}", std::process::id()));
        let handle = Mutex::new(create_session(&dir)?);
        Ok(Self { dir, next: AtomicU64::new(0), handle })
    }

    /// Creates a directory for one layer, and `fs` in it for the layer's files. Both are created and opened relative to
    /// the session's own handle, so that another process with write access can't replace them with a link.
    pub(crate) fn stage(&self) -> Result<(StagedLayer, OwnedFd), StoreError> {
        let name = self.unused_name();
        let dir = self.dir.join(&name);
        let failed = |errno: Errno| StoreError::io("make", &dir, errno);
        let session_dir = self.handle();
        let handle = match create_dir(&session_dir, &name) {
            // The staging area was deleted, for example to free space.
            Err(Errno::NOENT) => create_dir(&*self.recreate(&session_dir)?, &name),
            other => other,
        };
        let handle = handle.map_err(failed)?;
        let staged = StagedLayer { dir: dir.clone(), handle: handle.into() };
        let fs = create_dir(&staged.handle, "fs").map_err(failed)?;
        Ok((staged, fs))
    }

    /// Creates an unnamed file, which is deleted when it is closed.
    pub(crate) fn scratch(&self) -> io::Result<File> {
        let (name, session_dir) = (self.unused_name(), self.handle());
        let file = match new_file(&session_dir, &name) {
            Err(Errno::NOENT) => {
                let recreated = self.recreate(&session_dir).map_err(io::Error::other)?;
                new_file(&recreated, &name)
            }
            other => other,
        };
        Ok(file?.into())
    }

    fn handle(&self) -> Arc<File> {
        lock(&self.handle).clone()
    }

    /// Creates the deleted directory again, unless another thread has done so.
    fn recreate(&self, removed: &Arc<File>) -> Result<Arc<File>, StoreError> {
        let mut handle = lock(&self.handle);
        if Arc::ptr_eq(&handle, removed) {
            *handle = create_session(&self.dir)?;
        }
        Ok(handle.clone())
    }

    /// An unused name in the staging area.
    fn unused_name(&self) -> String {
        self.next.fetch_add(1, Ordering::Relaxed).to_string()
    }

    /// An unused path in the staging area.
    pub(super) fn unused_path(&self) -> PathBuf {
        self.dir.join(self.unused_name())
    }
}

impl Drop for StagingArea {
    fn drop(&mut self) {
        if let Err(error) = crate::tree::remove_tree(&self.dir) {
            tracing::warn!(dir = %self.dir.display(), %error, "failed to remove the staging area; the next start removes it");
        }
    }
}

/// Removes what no living process owns: a session that can be locked, or a temporary file.
fn sweep(path: &Path) -> Result<(), StoreError> {
    // Files are written under the store's lock, which the caller holds, so any that is left was abandoned.
    let is_locked = |dir| files::flock(&dir, FlockOperation::NonBlockingLockExclusive).is_err();
    if files::open_dir(path).is_ok_and(is_locked) {
        return Ok(());
    }
    crate::tree::remove_tree(path).map_err(|e| StoreError::io("clear", path, e))
}

/// Creates a session's directory and locks it.
fn create_session(dir: &Path) -> Result<Arc<File>, StoreError> {
    files::make_dir(dir)?;
    let failed = |e| StoreError::io("lock", dir, e);
    let handle = files::open_dir(dir).map_err(failed)?;
    files::flock(&handle, FlockOperation::NonBlockingLockExclusive).map_err(failed)?;
    Ok(handle.into())
}

/// Creates a directory with mode 0700 and opens it, without following links.
fn create_dir(parent: &File, name: &str) -> Result<OwnedFd, Errno> {
    rustix::fs::mkdirat(parent, name, Mode::RWXU)?;
    crate::tree::open_dir(parent, name)
}

/// Creates a file and unlinks it at once, so that only the descriptor keeps it.
fn new_file(dir: &File, name: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::openat(dir, name, flags, Mode::RUSR | Mode::WUSR)?;
    rustix::fs::unlinkat(dir, name, AtFlags::empty())?;
    Ok(file)
}

/// A layer that is being unpacked; deleted if it is dropped before it is committed.
pub(crate) struct StagedLayer {
    pub(super) dir: PathBuf,
    /// The opened directory, even if its path has been replaced.
    pub(super) handle: File,
}

impl StagedLayer {
    /// The path of the layer's files, for messages.
    pub(crate) fn fs(&self) -> PathBuf {
        self.dir.join("fs")
    }
}

impl Drop for StagedLayer {
    fn drop(&mut self) {
        if let Err(error) = crate::tree::remove_tree(&self.dir) {
            tracing::warn!(dir = %self.dir.display(), %error, "failed to remove an incomplete layer; the next start removes it");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_staging_area_is_recreated() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(dir.path()).unwrap();
        let session = StagingArea::create(&root).unwrap();
        let (before, _) = session.stage().unwrap();
        std::fs::remove_dir_all(&session.dir).unwrap();
        let staged: Vec<_> = (0..2).map(|_| session.stage().unwrap()).collect();
        assert!(staged.iter().all(|(layer, _)| layer.fs().is_dir()) && !before.fs().exists());
        // The new directory is locked, so that other processes don't remove it.
        sweep(&session.dir).unwrap();
        assert!(staged.iter().all(|(layer, _)| layer.fs().is_dir()));
    }
}

//! A nested cgroup for each command that joins a container. It is within the container's limits, and allows killing the
//! command with all its descendants, even daemonized ones, without the rest of the container.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::time::Instant;

use super::{Cgroups, Error, kill, make_own, remove};

/// The cgroup of a command that joined a container. Dropping this value doesn't remove it; it is removed with the
/// container's cgroup at the latest.
#[derive(Debug)]
pub(crate) struct NestedCgroup(PathBuf);

impl Cgroups {
    /// Creates a cgroup for a joining command beside that of the container's own processes, with the same limits and devices.
    pub(crate) fn make_nested(&self, name: &str) -> Result<NestedCgroup, Error> {
        let path = self.v2_path().join(name);
        make_own(&path)?;
        Ok(NestedCgroup(path))
    }
}

impl NestedCgroup {
    /// Opens it for `CLONE_INTO_CGROUP`.
    pub(crate) fn open_for_clone(&self) -> Result<OwnedFd, Error> {
        File::open(&self.0).map(OwnedFd::from).map_err(|source| Error::Read { path: self.0.clone(), source })
    }

    /// Sends SIGKILL to every process in it, without waiting for them to exit.
    pub(crate) fn kill(&self) -> Result<(), Error> {
        kill::kill_tree(&self.0)
    }

    /// Removes it. False while processes in it are still exiting.
    pub(crate) fn remove(&self) -> Result<bool, Error> {
        match remove::remove_tree(&self.0, Instant::now()) {
            Err(Error::Busy { source, .. }) if source.raw_os_error() == Some(libc::EBUSY) => Ok(false),
            removed => removed.map(|()| true),
        }
    }
}

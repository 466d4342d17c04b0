//! Places a container's first process in its cgroups.
//!
//! In the v2 tree a process is created in its cgroup (`CLONE_INTO_CGROUP`). The v1 hierarchies of a hybrid host only
//! allow moving a process, and for that the kernel waits for a grace period of RCU, some 10 ms; only a thread that
//! moves itself through the file `tasks` avoids that wait. So the first process moves itself.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::Path;

use super::keeper::{SELF_PID, V1_THREADS};
use super::{Cgroups, Error, LEAF, files};

/// Files of a new cpuset that must be filled before a process may join it.
const CPUSET: [&str; 2] = ["cpuset.cpus", "cpuset.mems"];

impl Cgroups {
    /// Opens the cgroup of the v2 tree in which the container's first process is created.
    pub fn open_for_clone(&self) -> Result<OwnedFd, Error> {
        let v2_path = self.v2_path();
        let path = if self.layout.is_hybrid() { v2_path } else { v2_path.join(LEAF) };
        File::open(&path).map(OwnedFd::from).map_err(|source| Error::Read { path, source })
    }

    /// On a hybrid host, moves the calling process into the container's cgroup of every v1 hierarchy, and creates
    /// missing ones. The process was created in [`Cgroups::open_for_clone`] and must have one thread. On pure v2 this
    /// does nothing.
    pub fn join(&self) -> Result<(), Error> {
        for mount in &self.layout.v1 {
            // Fast path: usually the cgroup or at least its parent exists, and a new cpuset inherits its settings.
            let cgroup = mount.path.join(&self.root).join(&self.id);
            let enter = || files::write(&cgroup.join(V1_THREADS), SELF_PID);
            if enter().or_else(|_| files::make(&cgroup).and_then(|_| enter())).is_ok() {
                continue;
            }
            // Slow path: create each level, and give a new cpuset its parent's settings.
            let mut path = mount.path.clone();
            for part in self.root.iter().chain([self.id.as_ref()]) {
                path.push(part);
                files::make(&path)?;
                inherit_cpuset(&path, mount.controllers.iter().any(|name| name == "cpuset"))?;
            }
            enter()?;
        }
        Ok(())
    }
}

/// Copies the settings of a new cpuset from its parent. Concurrent callers write the same values.
pub(super) fn inherit_cpuset(path: &Path, is_cpuset: bool) -> Result<(), Error> {
    if !is_cpuset {
        return Ok(());
    }
    let Some(parent) = path.parent() else { return Ok(()) };
    for name in CPUSET {
        if files::read(&path.join(name))?.trim().is_empty() {
            files::write(&path.join(name), files::read(&parent.join(name))?.trim())?;
        }
    }
    // This flag makes the kernel fill new child cpusets. If the write fails, this function fills them instead.
    let _ = files::write(&path.join("cgroup.clone_children"), "1");
    Ok(())
}

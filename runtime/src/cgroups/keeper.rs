//! The root cgroup of all containers, and the keepers' own cgroup below it.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::{Error, KEEPERS, Layout, files, relative};
use crate::launch::Runtime;

/// v1 controllers whose cgroup a keeper leaves, so that the agent's limits don't apply to it.
const V1_OF_KEEPERS: [&str; 5] = ["cpu", "cpuacct", "memory", "pids", "freezer"];

/// The pid that stands for the calling process in `cgroup.procs` and `tasks`.
pub(super) const SELF_PID: &str = "0";

/// The v1 file that moves a single thread; a thread that moves itself doesn't wait for RCU.
pub(super) const V1_THREADS: &str = "tasks";

impl Layout {
    /// Moves the calling process, which has one thread, to `<root>/keepers`, in the v2 tree and, on a hybrid host, in
    /// the v1 hierarchies that have limits. Outside of the agent's cgroup, neither the agent's limits nor its exit
    /// affect a keeper.
    ///
    /// # Errors
    /// The error of the first hierarchy that failed; the others are still tried.
    pub fn join_keepers_cgroup(&self, root: &str) -> Result<(), Error> {
        let root = relative(root)?;
        let mut result = enter_keepers(&self.unified, &root, "cgroup.procs");
        for mount in self.v1_mounts(V1_OF_KEEPERS) {
            result = result.and(enter_keepers(mount, &root, V1_THREADS));
        }
        result
    }

    /// Whether `<root>/keepers` exists in any hierarchy.
    #[must_use]
    pub fn has_keepers_cgroup(&self, root: &str) -> bool {
        relative(root).is_ok_and(|root| self.mounts().any(|mount| mount.join(&root).join(KEEPERS).exists()))
    }

    /// Removes `<root>/keepers` and `<root>` from every hierarchy, as far as they have no processes: for an agent that
    /// stops using this root for good. Cgroups with containers or keepers in them stay.
    pub fn remove_root(&self, root: &str) -> Result<(), Error> {
        let root = relative(root)?;
        for mount in self.mounts() {
            let _ = std::fs::remove_dir(mount.join(&root).join(KEEPERS));
            for part in root.ancestors().filter(|part| !part.as_os_str().is_empty()) {
                let _ = std::fs::remove_dir(mount.join(part));
            }
        }
        Ok(())
    }
}

impl Runtime {
    /// The kernel's id of the v2 cgroup below which all containers and keepers run. Creates that cgroup if it is missing.
    pub fn root_cgroup_id(&self) -> Result<u64, Error> {
        let path = self.host.layout.unified.join(relative(&self.config.cgroups_root)?);
        let metadata = std::fs::create_dir_all(&path).and_then(|()| path.metadata());
        // The id of a cgroup is the inode number of its directory.
        Ok(metadata.map_err(|source| Error::Create { path, source })?.ino())
    }
}

/// Creates `<root>/keepers` in one hierarchy, and moves the caller there by writing to `file` (`cgroup.procs` or `tasks`).
fn enter_keepers(mount: &Path, root: &Path, file: &str) -> Result<(), Error> {
    let mut path = mount.to_owned();
    for part in root.iter().chain([KEEPERS.as_ref()]) {
        path.push(part);
        files::make(&path)?;
    }
    files::write(&path.join(file), SELF_PID)
}

//! The limits that all containers share: those of their root cgroup, and of the cgroups above it.

use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::limits::V1_UNLIMITED;
use super::{Cgroups, Error, Layout, files, relative};

/// Something of the host that containers can use up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supply {
    /// In bytes.
    Memory,
    /// Processes and threads.
    Processes,
}

/// One limit of the containers' root cgroup.
#[derive(Debug)]
pub struct CommonLimit {
    supply: Supply,
    is_hybrid: bool,
    mount: PathBuf,
    cgroup: PathBuf,
}

impl Layout {
    /// `None` if `root` is invalid, or a hybrid host lacks the controller.
    #[must_use]
    pub fn common_limit(&self, root: &str, supply: Supply) -> Option<CommonLimit> {
        let is_hybrid = self.is_hybrid();
        let controller = if supply == Supply::Memory { "memory" } else { "pids" };
        let mount = if is_hybrid { self.v1_mount(controller)? } else { self.unified.as_path() };
        let cgroup = mount.join(relative(root).ok()?);
        Some(CommonLimit { supply, is_hybrid, mount: mount.to_owned(), cgroup })
    }
}

impl CommonLimit {
    /// The lowest limit of the cgroups above the root, such as that of a container in which the agent runs.
    pub fn inherited(&self) -> Result<Option<u64>, Error> {
        let mut limits = Vec::new();
        for ancestor in self.cgroup.ancestors().skip(1).take_while(|path| path.starts_with(&self.mount)) {
            limits.extend(self.read(ancestor)?);
        }
        Ok(limits.into_iter().min())
    }

    /// The limit in force, if any.
    pub fn current(&self) -> Result<Option<u64>, Error> {
        self.read(&self.cgroup)
    }

    /// What containers and keepers use, without the caches that the kernel can drop. `None` before the first container.
    pub fn used(&self) -> Result<Option<u64>, Error> {
        match self.supply {
            Supply::Processes => files::read_number(&self.cgroup.join("pids.current")),
            Supply::Memory => memory_used(&self.cgroup, self.is_hybrid),
        }
    }

    /// Sets the limit, unless the host's admin has set a lower one.
    pub fn set(&self, limit: u64) -> Result<(), Error> {
        // An attribute of the cgroup repeats the limit that an agent has set.
        let attribute = format!("trusted.tepui.{}", self.file());
        let mut bytes = [0; 8];
        let recorded = getxattr(&self.cgroup, &attribute, &mut bytes[..]).ok();
        let recorded = recorded.map(|_| u64::from_le_bytes(bytes));
        if self.current()?.is_some_and(|current| current <= limit && recorded != Some(current)) {
            return Ok(());
        }

        files::write_if_there(&self.cgroup.join(self.file()), &limit.to_string())?;
        // The kernel rounds to pages. Without the attribute, the limit holds but is never raised.
        let written = self.current()?.unwrap_or(limit);
        let _ = setxattr(&self.cgroup, &attribute, &written.to_le_bytes(), XattrFlags::empty());
        Ok(())
    }

    fn file(&self) -> &'static str {
        match self.supply {
            Supply::Processes => "pids.max",
            Supply::Memory if self.is_hybrid => "memory.limit_in_bytes",
            Supply::Memory => "memory.max",
        }
    }

    fn read(&self, cgroup: &Path) -> Result<Option<u64>, Error> {
        Ok(files::read_number(&cgroup.join(self.file()))?.filter(|limit| *limit < V1_UNLIMITED))
    }
}

impl Cgroups {
    /// The container's part of the memory that [`CommonLimit::used`] counts.
    pub(crate) fn memory_used(&self) -> Result<Option<u64>, Error> {
        let Some(cgroup) = self.controller_path("memory") else { return Ok(None) };
        memory_used(&cgroup, self.layout.is_hybrid())
    }
}

fn memory_used(cgroup: &Path, is_hybrid: bool) -> Result<Option<u64>, Error> {
    let (file, caches): (&str, &[&str]) = if is_hybrid {
        ("memory.usage_in_bytes", &["total_active_file", "total_inactive_file"])
    } else {
        ("memory.current", &["active_file", "inactive_file", "slab_reclaimable"])
    };

    let table = files::read_table(&cgroup.join("memory.stat"))?;
    let cached: u64 = caches.iter().filter_map(|key| table.get(*key)).sum();
    Ok(files::read_number(&cgroup.join(file))?.map(|total| total.saturating_sub(cached)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn v2_limit_is_inherited_from_any_ancestor_and_usage_excludes_caches() {
        let dir = tempfile::tempdir().unwrap();
        let mounts = format!("30 23 0:26 / {} rw - cgroup2 cgroup2 rw\n", dir.path().display());
        let limit =
            Layout::detect(dir.path(), &mounts).unwrap().common_limit("a/b/c", Supply::Memory).unwrap();
        assert_eq!((limit.inherited().unwrap(), limit.used().unwrap()), (None, None));

        fs::create_dir_all(dir.path().join("a/b/c")).unwrap();
        for (file, text) in [
            ("memory.max", "800"),
            ("a/memory.max", "900"),
            ("a/b/memory.max", "max"),
            ("a/b/c/memory.max", "700"),
            ("a/b/c/memory.current", "600"),
            ("a/b/c/memory.stat", "shmem 200\nactive_file 100\ninactive_file 50\n"),
        ] {
            fs::write(dir.path().join(file), text).unwrap();
        }
        assert_eq!((limit.inherited().unwrap(), limit.used().unwrap()), (Some(800), Some(450)));
    }
}

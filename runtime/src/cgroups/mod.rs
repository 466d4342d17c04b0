//! The cgroups of a container. Only this module writes cgroup files.
//!
//! | | pure v2 | hybrid |
//! |---|---|---|
//! | limits | `<root>/<id>` | `<controller>/<root>/<id>` for each v1 controller |
//! | processes | `<root>/<id>/leaf` | the same, and `unified/<root>/<id>` |
//! | devices | a BPF program on `<root>/<id>` | `devices.deny`, `devices.allow` |
//! | tracking, kill | `<root>/<id>` | `unified/<root>/<id>` |
//! | commands that join | `<root>/<id>/joined-<n>` | `unified/<root>/<id>/joined-<n>`, and the container's in each v1 controller |
//! | containers that share the limits | `<root>/<id>/nested/<other>` | the same in each hierarchy |
//! | keepers | `<root>/keepers` | `unified/<root>/keepers` and in each v1 controller used |
//!
//! On v2 the processes are one level below the limits, so that the container's own cgroup namespace starts below them
//! and none of its processes can be in the cgroup that has the limits (Mesos has the same leaf).
//!
//! Cgroups are created before any process: a container's first process is created in its cgroup
//! ([`Cgroups::open_for_clone`], [`Cgroups::join`]).
//!
//! The controllers of cgroups-rs write the limits ([`limits`]), each on a directory that [`Layout`] provides. The rest
//! is done here:
//!
//! * creating, joining, killing and removing cgroups, because the hierarchies of cgroups-rs and the managers of
//!   libcgroups ignore a hybrid host's unified tree, which tracks the container;
//! * the device filter, `memory.oom.group` and the I/O weight, which cgroups-rs covers in part or not at all;
//! * notifications, for which cgroups-rs starts threads, while a keeper must stay single-threaded;
//! * statistics, where cgroups-rs reports a missing file as 0.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use crate::isolators::devices;
use crate::kernel::bpf;
use crate::spec::{ContainerId, Controller, Device, Isolation, Limits};

mod common_limit;
mod error;
mod files;
mod join;
mod keeper;
mod kill;
mod layout;
mod limits;
mod nested;
mod program;
mod protect;
mod remove;
mod statistics;
mod unit;
mod watch;

#[cfg(test)]
mod tests;

pub use common_limit::{CommonLimit, Supply};
pub use error::Error;
pub use layout::Layout;
pub(crate) use nested::NestedCgroup;
pub(crate) use statistics::Counters;
pub use statistics::{DeviceIo, IoCounts, Pressure, PressureLine, Statistics};
pub use unit::own_cgroup;

/// Name of the v2 cgroup that holds a container's processes, below the one with its limits.
const LEAF: &str = "leaf";

/// Name of the cgroup with those of other containers for which the limits hold as well.
const NESTED: &str = "nested";

/// Names of other cgroups beside the containers', which no container may have (Mesos puts the agent itself in `agent`).
const RESERVED: [&str; 2] = [KEEPERS, "agent"];
const KEEPERS: &str = "keepers";

/// Controllers that must exist when they are isolated. Others must exist only when a limit needs them.
const REQUIRED_CONTROLLERS: [Controller; 4] =
    [Controller::Cpu, Controller::Memory, Controller::Pids, Controller::Devices];

/// v1 controllers from which programs read how many resources they may use.
const VISIBLE_CONTROLLERS: [&str; 5] = ["cpu", "cpuacct", "cpuset", "memory", "pids"];

/// The cgroups of one container. Dropping this value doesn't remove them.
#[derive(Clone, Debug)]
pub struct Cgroups {
    layout: Layout,
    /// Path of the agent's cgroup, relative to each hierarchy's root, such as `mesos`.
    root: PathBuf,
    id: String,
}

impl Cgroups {
    /// Creates the cgroups of a container, without processes, and applies its limits and device allowlist. They are
    /// removed again when a later step fails.
    ///
    /// # Errors
    /// [`Error::Missing`] when the host lacks a controller that `isolation` names, [`Error::Exists`] when an earlier
    /// container's cgroup is still there, [`Error::Name`] for a reserved id or a bad `root`; otherwise the kernel's
    /// error, with the file.
    pub fn create(
        layout: &Layout,
        root: &str,
        id: &ContainerId,
        limits: &Limits,
        isolation: &Isolation,
        added_devices: &[Device],
    ) -> Result<Self, Error> {
        let cgroups = Self::open(layout, root, id)?;
        let needed = needed(limits, &isolation.controllers);
        if let Some(controller) = layout.lacking(&needed)?.first() {
            return Err(Error::Missing { controller: *controller, hybrid: layout.is_hybrid() });
        }

        let prepared = if layout.is_hybrid() {
            cgroups.make_hybrid(&needed)
        } else {
            cgroups.make_v2(&isolation.controllers)
        };
        let created = prepared.and_then(|()| cgroups.restrict(limits, &isolation.controllers, added_devices));
        if let Err(error) = created {
            // The cgroup of an earlier container must not be removed here.
            if !matches!(error, Error::Exists { .. }) {
                let _ = cgroups.remove(std::time::Duration::ZERO);
            }
            return Err(error);
        }
        Ok(cgroups)
    }

    /// Refers to cgroups that [`Cgroups::create`] created earlier, in this process or another. Doesn't check that they
    /// exist.
    ///
    /// # Errors
    /// [`Error::Name`] for a reserved id or a bad `root`.
    pub fn open(layout: &Layout, root: &str, id: &ContainerId) -> Result<Self, Error> {
        let id = id.as_str().to_owned();
        if RESERVED.contains(&id.as_str()) {
            return Err(Error::Name { name: id });
        }
        Ok(Self { layout: layout.clone(), root: relative(root)?, id })
    }

    /// The cgroups to mount in the container so that programs can read their limits, each with its name below
    /// `/sys/fs/cgroup` (empty on v2). On v2, a container that may change the host (`exposes_host`) gets its leaf cgroup
    /// instead, in which it can create others.
    pub(crate) fn shown_dirs(&self, exposes_host: bool) -> Vec<(&'static str, PathBuf)> {
        if !self.layout.is_hybrid() {
            let v2_path = self.v2_path();
            return vec![("", if exposes_host { v2_path.join(LEAF) } else { v2_path })];
        }
        VISIBLE_CONTROLLERS.into_iter().filter_map(|name| Some((name, self.v1(name)?))).collect()
    }

    /// The root for the cgroups of containers that share the limits of this one.
    pub(crate) fn inner_root(&self) -> String {
        self.root.join(&self.id).join(NESTED).to_string_lossy().into_owned()
    }

    /// The cgroups of the container whose limits this one shares.
    fn outer(&self) -> Option<Self> {
        if !self.root.ends_with(NESTED) {
            return None;
        }

        let outer = self.root.parent()?;
        let id = outer.file_name()?.to_string_lossy().into_owned();
        Some(Self { layout: self.layout.clone(), root: outer.parent()?.to_owned(), id })
    }

    /// Whether any cgroup of the container exists.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.paths().iter().any(|path| path.exists())
    }

    /// The container's cgroup in the v2 tree: limits on a pure v2 host, tracking on both.
    fn v2_path(&self) -> PathBuf {
        self.layout.unified.join(&self.root).join(&self.id)
    }

    /// The container's cgroup in a v1 hierarchy.
    fn v1(&self, controller: &str) -> Option<PathBuf> {
        self.layout.v1_mount(controller).map(|mount| mount.join(&self.root).join(&self.id))
    }

    /// The container's cgroup that has the files of a controller.
    fn controller_path(&self, controller: &str) -> Option<PathBuf> {
        if self.layout.is_hybrid() { self.v1(controller) } else { Some(self.v2_path()) }
    }

    /// The container's cgroup in every hierarchy, the tracking one first.
    fn paths(&self) -> Vec<PathBuf> {
        self.layout.mounts().map(|mount| mount.join(&self.root).join(&self.id)).collect()
    }

    /// Creates the container's cgroup and its leaf, and enables the available ones of `controllers` in all its ancestors.
    fn make_v2(&self, controllers: &BTreeSet<Controller>) -> Result<(), Error> {
        let offered = self.layout.v2_controllers()?;
        let names = controllers.iter().map(|controller| controller.as_str());
        let wanted: Vec<&str> =
            names.filter(|name| offered.iter().any(|available| available == name)).collect();
        let mut path = self.layout.unified.clone();
        enable(&path, &wanted)?;
        for part in &self.root {
            path.push(part);
            files::make(&path)?;
            enable(&path, &wanted)?;
        }
        make_own(&self.v2_path())?;
        files::make(&self.v2_path().join(LEAF)).map(|_| ())
    }

    /// Creates the container's cgroup in the tracking tree, and in the v1 hierarchies that its limits need.
    fn make_hybrid(&self, needed: &BTreeSet<Controller>) -> Result<(), Error> {
        // `join` creates the others. The freezer lists the container's processes in case tracking fails.
        let names =
            needed.iter().flat_map(|controller| layout::v1_names(*controller)).copied().chain(["freezer"]);
        let v1 = self.layout.v1_mounts(names);
        for mount in std::iter::once(self.layout.unified.as_path()).chain(v1) {
            let is_cpuset = self.layout.v1_mount("cpuset") == Some(mount);
            let mut path = mount.to_owned();
            for part in &self.root {
                path.push(part);
                files::make(&path)?;
                join::inherit_cpuset(&path, is_cpuset)?;
            }
            let cgroup = path.join(&self.id);
            make_own(&cgroup)?;
            join::inherit_cpuset(&cgroup, is_cpuset)?;
        }
        Ok(())
    }

    fn restrict(
        &self,
        limits: &Limits,
        controllers: &BTreeSet<Controller>,
        added_devices: &[Device],
    ) -> Result<(), Error> {
        self.write_limits(limits, controllers, limits::Mode::Create)?;
        if controllers.contains(&Controller::Devices) { self.restrict_devices(added_devices) } else { Ok(()) }
    }

    /// Allows only the default devices and `added`: through the v1 controller if there is one, else with a BPF program.
    /// The rules apply as long as the cgroup exists, even after this process has exited (threats K18).
    fn restrict_devices(&self, added: &[Device]) -> Result<(), Error> {
        let rules = devices::allowlist(added);
        if let Some(dir) = self.v1("devices") {
            // `a` stands for all devices.
            files::write(&dir.join("devices.deny"), "a")?;
            let lines: Vec<String> = rules.iter().map(ToString::to_string).collect();
            return files::write_each(&dir.join("devices.allow"), &lines);
        }
        let path = self.v2_path();
        let attach = || {
            let directory = std::fs::File::open(&path)?;
            let program = bpf::load_device_program(&devices::compile(&rules))?;
            bpf::attach_device_program(directory.as_fd(), program.as_fd())
        };
        attach().map_err(|source| Error::Devices { path: path.clone(), source })
    }
}

/// The controllers without which a container with these limits must not run.
fn needed(limits: &Limits, controllers: &BTreeSet<Controller>) -> BTreeSet<Controller> {
    let wanted = REQUIRED_CONTROLLERS.into_iter().chain(limits.needed_controllers());
    wanted.filter(|controller| controllers.contains(controller)).collect()
}

/// Checks the cgroups root: a relative path of plain names.
fn relative(root: &str) -> Result<PathBuf, Error> {
    let trimmed = root.trim_matches('/');
    let plain = |part: &str| !part.is_empty() && part != "." && part != ".." && !part.contains('\0');
    if trimmed.is_empty() || !trimmed.split('/').all(plain) {
        return Err(Error::Name { name: root.to_owned() });
    }
    Ok(PathBuf::from(trimmed))
}

/// Creates a cgroup that must not exist yet.
fn make_own(path: &Path) -> Result<(), Error> {
    if files::make(path)? { Ok(()) } else { Err(Error::Exists { path: path.to_owned() }) }
}

/// Enables controllers for the children of a v2 cgroup.
fn enable(path: &Path, wanted: &[&str]) -> Result<(), Error> {
    let control = path.join("cgroup.subtree_control");
    let enabled = files::read(&control)?;
    for name in
        wanted.iter().filter(|name| !enabled.split_whitespace().any(|controller| controller == **name))
    {
        files::write(&control, &format!("+{name}")).map_err(|error| match error {
            Error::Write { source, .. } => {
                Error::Enable { controller: (*name).to_owned(), path: path.to_owned(), source }
            }
            other => other,
        })?;
    }
    Ok(())
}

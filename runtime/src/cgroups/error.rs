//! Errors of cgroup operations.

use std::io;
use std::path::PathBuf;

use crate::spec::Controller;

/// A container's cgroups could not be created, read, emptied or removed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The host has no cgroups mounted.
    #[error("no cgroup hierarchy is mounted at {root}; mount cgroup v2 there: mount -t cgroup2 none {root}", root = root.display())]
    NotMounted { root: PathBuf },
    /// The host has v1 hierarchies only.
    #[error(
        "only cgroup v1 is mounted at {root}; tepui needs a cgroup2 tree to track and kill containers: \
         mkdir {root}/unified && mount -t cgroup2 none {root}/unified, or boot with cgroup_no_v1=all",
        root = root.display()
    )]
    OnlyV1 { root: PathBuf },
    /// A requested controller doesn't exist on this host.
    #[error(
        "the cgroup controller {name} is not available {place}; {remedy}add cgroup_enable={name} to the kernel's \
         command line (on Raspberry Pi OS in /boot/firmware/cmdline.txt) and reboot, or leave it out of --isolation",
        name = controller.as_str(),
        place = if *hybrid { "among the mounted v1 hierarchies" } else { "in cgroup.controllers of the v2 root" },
        remedy = if *hybrid { "mount it, " } else { "" }
    )]
    Missing {
        controller: Controller,
        /// Whether v1 hierarchies were searched as well.
        hybrid: bool,
    },
    /// A v2 controller could not be enabled for a cgroup's children.
    #[error(
        "cannot enable the cgroup controller {controller} below {path}{hint}",
        path = path.display(),
        hint = if source.raw_os_error() == Some(libc::EBUSY) {
            ": the cgroup holds processes itself; move them to a child, or choose another --cgroups_root"
        } else {
            ""
        }
    )]
    Enable {
        controller: String,
        /// The parent cgroup.
        path: PathBuf,
        source: io::Error,
    },
    /// An invalid container id or cgroups root.
    #[error("{name:?} is not a valid cgroup name")]
    Name { name: String },
    /// The cgroup of an earlier container is still there.
    #[error("the cgroup {} exists already; a container of that name runs or was not cleaned up", path.display())]
    Exists { path: PathBuf },
    #[error("cannot create the cgroup {}", path.display())]
    Create { path: PathBuf, source: io::Error },
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {value:?} to {}", path.display())]
    Write { path: PathBuf, value: String, source: io::Error },
    /// The kernel lacks the file of a limit.
    #[error("this kernel does not support the limit: there is no {}", path.display())]
    Unsupported { path: PathBuf },
    /// The device filter could not be loaded or attached.
    #[error("cannot restrict devices of the cgroup {} by a BPF program", path.display())]
    Devices { path: PathBuf, source: io::Error },
    /// A notification about a cgroup could not be set up.
    #[error("cannot watch {}", path.display())]
    Watch { path: PathBuf, source: io::Error },
    #[error("cannot remove the cgroup {}: it still has processes {processes:?}", path.display())]
    Busy {
        path: PathBuf,
        /// The processes in it, at most ten.
        processes: Vec<i32>,
        source: io::Error,
    },
}

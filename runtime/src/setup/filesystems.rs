//! Prepares the bind mounts that complete a container's standard filesystems: a shared `/dev/shm`, and the files with
//! its limits in `/sys/fs/cgroup`, to which Java, Node.js and others adapt.
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{Mode, mkdirat};

use super::bundle::DetachedMount;
use super::rootfs::CGROUPS;
use crate::cgroups::Cgroups;
use crate::kernel::linux::Linux;
use crate::kernel::{Mounts, NODEV, NODEV_NOSUID_NOEXEC, NOSUID, RDONLY};
use crate::spec::ContainerSpec;

const SHM: &str = "/dev/shm";

/// The `/dev/shm` of a parent or of the host, unless the container has its own.
pub(super) fn shared_memory(
    spec: &ContainerSpec,
    of_parent: Option<OwnedFd>,
) -> io::Result<Option<DetachedMount>> {
    if !spec.shares_shm() {
        return Ok(None);
    }

    let mount = of_parent.map_or_else(|| Linux.clone_tree(Path::new(SHM)), Ok)?;
    Linux.restrict(mount.as_fd(), NODEV_NOSUID_NOEXEC)?;
    Ok(Some(DetachedMount { target: SHM.into(), mount }))
}

/// The container's cgroups, while the host's are still visible: the only one on v2, and on v1 a directory with one for
/// each controller.
pub(super) fn limits(spec: &ContainerSpec, cgroups: &Cgroups) -> io::Result<Vec<DetachedMount>> {
    // Mesos shows a container with an image its cgroups.
    if !spec.isolation.cgroup && !spec.rootfs.is_image() {
        return Ok(Vec::new());
    }

    let mut shown = cgroups.shown_dirs(spec.exposes_host);
    // Directories of unused controllers don't exist.
    shown.retain(|(_, path)| path.exists());

    let mut mounts = Vec::new();
    if !matches!(shown[..], [] | [("", _)]) {
        let directory = Linux.tmpfs(0o755)?;
        for (name, _) in &shown {
            mkdirat(&directory, *name, Mode::from_raw_mode(0o755))?;
        }
        mounts.push(DetachedMount { target: CGROUPS.into(), mount: directory });
    }
    for (name, path) in shown {
        mounts
            .push(DetachedMount { target: Path::new(CGROUPS).join(name), mount: Linux.clone_mount(&path)? });
    }

    if !spec.exposes_host {
        for detached in &mounts {
            Linux.restrict(detached.mount.as_fd(), RDONLY | NODEV | NOSUID)?;
        }
    }
    Ok(mounts)
}

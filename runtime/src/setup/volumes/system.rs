//! Volumes at and below `/dev`, `/proc` and `/sys`, which don't exist yet when the other volumes are mounted.
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, PROC_SUPER_MAGIC, fstatfs, mkdirat};
use rustix::mount::{UnmountFlags, unmount};

use super::{VOLUME, failed, mount_point};
use crate::isolators::filesystem::{is_link, is_system};
use crate::kernel::linux::Linux;
use crate::kernel::{Mounts, file_type, open_dir};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::setup::bundle::DetachedMount;
use crate::setup::devices::{self, DeviceNode};
use crate::setup::directories::Top;
use crate::spec::{Volume, VolumeSource};

#[derive(Default)]
pub(in crate::setup) struct SystemVolumes {
    /// Those that replace default devices, which libcontainer creates as nodes.
    pub devices: Vec<DeviceNode>,
    /// Those in `/proc` and `/sys`. libcontainer binds them, so that its masks apply to them, as runc's do.
    pub binds: Vec<DetachedMount>,
    /// For [`attach_in_dev`].
    pub in_dev: Vec<DetachedMount>,
}

impl SystemVolumes {
    pub(super) fn sort(volumes: impl Iterator<Item = DetachedMount>) -> Result<Self, Failure> {
        let mut sorted = Self::default();
        for volume in volumes {
            if devices::is_default(&volume.target) {
                sorted.devices.push(as_device(volume)?);
            } else if volume.target.starts_with("/dev") {
                sorted.in_dev.push(volume);
            } else {
                check_proc(&volume)?;
                sorted.binds.push(volume);
            }
        }
        Ok(sorted)
    }
}

/// Whether the standard filesystems give what the volume asks for.
pub(super) fn is_redundant(volume: &Volume) -> bool {
    match volume.source {
        VolumeSource::Rootfs => is_system(&volume.target),
        VolumeSource::Memory(_) => volume.target == Path::new("/dev"),
        _ => false,
    }
}

/// Runs `mount` with a stand-in for the `/dev` of `rootfs`, in which an image's links to `/dev/stdout` and `/dev/shm` end.
/// A shared `memory` is part of it and keeps what is mounted there, since it may hold the sandboxes of the host.
pub(in crate::setup) fn with_empty_dev<T>(
    rootfs: &Path,
    memory: Option<&mut OwnedFd>,
    mount: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    const FAILED: &str = "can't mount the container's /dev";

    let path = rootfs.join("dev");
    let shm = path.join("shm");
    let covered = Linux.tmpfs(0o755).and_then(|dev| {
        mkdirat(&dev, "shm", Mode::from_raw_mode(0o755))?;
        Linux.attach(dev.as_fd(), open_dir(&path)?.as_fd())?;
        memory.as_ref().map_or(Ok(()), |memory| Linux.attach(memory.as_fd(), open_dir(&shm)?.as_fd()))
    });
    covered.or_failure(Stage::Rootfs, FAILED)?;

    let mounted = mount()?;
    if let Some(memory) = memory {
        *memory = Linux.clone_tree(&shm).or_failure(Stage::Rootfs, FAILED)?;
    }
    unmount(&path, UnmountFlags::DETACH).or_failure(Stage::Rootfs, FAILED)?;
    Ok(mounted)
}

/// The path of a mount point in the container, if links have led into its `/dev`.
pub(super) fn path_in_dev(root: BorrowedFd<'_>, mount_point: &OwnedFd) -> io::Result<Option<PathBuf>> {
    let path_of = |file: BorrowedFd<'_>| fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()));
    let dev = path_of(root)?.join("dev");
    Ok(path_of(mount_point.as_fd())?.strip_prefix(dev).ok().map(|inside| Path::new("/dev").join(inside)))
}

/// Must be called inside the container.
pub(in crate::setup) fn attach_in_dev(mut volumes: Vec<DetachedMount>) -> Result<(), Failure> {
    // Links are replaced first, while `/dev` can't be the host's.
    volumes.sort_by_key(|volume| (!is_link(&volume.target), volume.target.components().count()));

    for DetachedMount { target, mount } in volumes {
        let failed = |error: io::Error| failed(&target, &error);
        if is_link(&target) && target.is_symlink() {
            fs::remove_file(&target).map_err(failed)?;
        }

        let dev = open_dir(Path::new("/dev")).map_err(failed)?;
        let is_dir = file_type(&mount).map_err(|errno| failed(errno.into()))?.is_dir();
        let mount_point = match target.strip_prefix("/dev") {
            Ok(inside) if inside != "" => mount_point(Top::directory(dev.as_fd()), inside, is_dir)?,
            _ => dev,
        };
        Linux.attach(mount.as_fd(), mount_point.as_fd()).map_err(failed)?;
    }
    Ok(())
}

/// runc: only a procfs may replace `/proc` (CVE-2019-16884).
fn check_proc(volume: &DetachedMount) -> Result<(), Failure> {
    let is_procfs = fstatfs(&volume.mount).is_ok_and(|found| found.f_type == PROC_SUPER_MAGIC);
    if is_procfs || volume.target != Path::new("/proc") {
        return Ok(());
    }
    let message = format!("{VOLUME} can't be mounted at /proc: only the host's /proc can replace it");
    Err(Failure::refused(Stage::Rootfs, message))
}

/// The device node for a volume that shows a device of the host.
fn as_device(volume: DetachedMount) -> Result<DeviceNode, Failure> {
    let DetachedMount { target, mount } = volume;
    let found = File::from(mount).metadata().map_err(|error| failed(&target, &error))?;
    DeviceNode::found(&found, target.clone()).ok_or_else(|| {
        let message = format!(
            "{VOLUME} can't be mounted at {}: every container has a device there, so only another device can replace it",
            target.display()
        );
        Failure::refused(Stage::Rootfs, message)
    })
}

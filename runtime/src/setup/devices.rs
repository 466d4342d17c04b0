//! Creates the device nodes and links in a container's `/dev`.
//!
//! libcontainer creates the nodes. It creates links only together with its mounts, before a volume could take the place
//! of one, so those are created here.
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use libcontainer::rootfs::Device as DeviceCreator;
use libcontainer::rootfs::utils::default_devices;
use oci_spec::runtime::{LinuxDevice, LinuxDeviceType};
use rustix::fs::{
    Access, AtFlags, FileType, Mode, ResolveFlags, accessat, fstat, major, minor, statat, symlinkat,
};
use rustix::io::Errno;
use rustix::process::{chroot, fchdir};

use super::directories::{self, Top};
use crate::isolators::filesystem::{CONTAINER_ENTRIES, LINKS};
use crate::kernel::{O_DIRECTORY, O_PATH, chown, open_dir, openat2};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::spec::Device;

/// Major and minor number of `/dev/null`.
const NULL: (u32, u32) = (1, 3);

const INSIDE: ResolveFlags = ResolveFlags::IN_ROOT.union(ResolveFlags::NO_SYMLINKS);

/// A device node to be created in a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeviceNode {
    pub path: PathBuf,
    /// Type and permissions, as in stat(2).
    mode: u32,
    number: u64,
    owner: (u32, u32),
}

impl From<&Device> for DeviceNode {
    fn from(device: &Device) -> Self {
        Self { path: device.path.clone(), mode: device.mode, number: device.number, owner: (0, 0) }
    }
}

impl DeviceNode {
    /// A node at `path` like the one that was found, if that is a device.
    pub(super) fn found(metadata: &fs::Metadata, path: PathBuf) -> Option<Self> {
        let is_device = metadata.file_type().is_block_device() || metadata.file_type().is_char_device();
        let owner = (metadata.uid(), metadata.gid());
        is_device.then(|| Self { path, mode: metadata.mode(), number: metadata.rdev(), owner })
    }

    /// The node in libcontainer's format. `root_user` is the host's id of the container's root.
    fn to_oci(&self, root_user: u32) -> LinuxDevice {
        let kind = match FileType::from_raw_mode(self.mode) {
            FileType::BlockDevice => LinuxDeviceType::B,
            FileType::Fifo => LinuxDeviceType::P,
            _ => LinuxDeviceType::C,
        };
        let on_host = |id| if id == 0 { root_user } else { id };
        let mut device = LinuxDevice::default();
        device
            .set_path(self.path.clone())
            .set_typ(kind)
            .set_major(major(self.number).into())
            .set_minor(minor(self.number).into())
            .set_file_mode(Some(Mode::from_raw_mode(self.mode).bits()))
            .set_uid(Some(on_host(self.owner.0)))
            .set_gid(Some(on_host(self.owner.1)));
        device
    }
}

/// Whether every container has a device at this path.
pub(super) fn is_default(path: &Path) -> bool {
    default_devices().iter().any(|device| device.path() == path)
}

/// All device nodes in a directory of the host and below it; the directory is `/dev` except in tests.
pub(super) fn list(dev: &Path) -> Result<Vec<DeviceNode>, Failure> {
    let mut devices = Vec::new();
    let context = format_args!("can't list the devices in {}", dev.display());
    collect(dev, Path::new("/dev"), &mut devices).or_failure(Stage::Rootfs, context)?;
    Ok(devices)
}

/// Adds the device nodes in a host directory and below it, except those that each container has itself.
fn collect(directory: &Path, container_path: &Path, devices: &mut Vec<DeviceNode>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, container_path) = (entry.path(), container_path.join(entry.file_name()));
        if CONTAINER_ENTRIES.iter().any(|name| container_path == Path::new("/dev").join(name)) {
            continue;
        }
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => collect(&path, &container_path, devices)?,
            Ok(metadata) => devices.extend(DeviceNode::found(&metadata, container_path)),
            // The device was removed meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Creates these nodes, the missing default ones, and the links in the `/dev` below `root`, which has nothing but
/// mounts yet. Nodes of root belong to `root_user`, the host's id of root in the container.
pub(super) fn make(root: BorrowedFd<'_>, nodes: &[DeviceNode], root_user: u32) -> Result<(), Failure> {
    let mut devices: Vec<_> = nodes.iter().map(|node| node.to_oci(root_user)).collect();
    for mut device in default_devices() {
        if !nodes.iter().any(|node| node.path == *device.path()) {
            device.set_uid(Some(root_user)).set_gid(Some(root_user));
            devices.push(device);
        }
    }
    let dev = openat2(root, "dev", O_DIRECTORY, Mode::empty(), INSIDE);
    let dev = dev.map_err(|errno| not_created(Path::new("/dev"), &errno.into()))?;
    for device in &devices {
        make_node(dev.as_fd(), device).map_err(|error| not_created(device.path(), &error))?;
    }
    make_links(root, &dev, root_user)
}

/// Creates a node and its parent directories below `dev`.
///
/// libcontainer works with paths, which another container could redirect, so it is confined to the node's directory.
/// For a path with a directory it would also mount a procfs of its own, which slows the start.
fn make_node(dev: BorrowedFd<'_>, device: &LinuxDevice) -> io::Result<()> {
    let inside = device.path().strip_prefix("/dev").map_err(io::Error::other)?;
    let (Some(above), Some(name)) = (inside.parent(), inside.file_name()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let parent = directories::make(Top::directory(dev), above, None)
        .map_err(|_| io::Error::other("a volume has a conflicting file at that path"))?;
    // libcontainer would follow a link of that name.
    if statat(&parent.directory, name, AtFlags::SYMLINK_NOFOLLOW).is_ok() {
        return Err(Errno::EXIST.into());
    }
    let root = Path::new("/");
    let mut device = device.clone();
    device.set_path(root.join(name));
    let original_root = open_dir(root)?;
    chroot_to(&parent.directory)?;
    let created = DeviceCreator::new().create_devices(root, [&device], false);
    chroot_to(&original_root)?;
    created.map_err(io::Error::other)
}

fn chroot_to(directory: &OwnedFd) -> io::Result<()> {
    fchdir(directory)?;
    Ok(chroot(".")?)
}

fn make_links(root: BorrowedFd<'_>, dev: &OwnedFd, root_user: u32) -> Result<(), Failure> {
    for (name, target) in LINKS {
        // Some kernels lack this file.
        if name == "kcore" && accessat(root, "proc/kcore", Access::EXISTS, AtFlags::empty()).is_err() {
            continue;
        }
        let made = match symlinkat(target, dev, name) {
            // A volume is mounted there: images have links to `/dev/stdout` where they write their logs.
            Err(Errno::EXIST) => Ok(()),
            made => made.map_err(io::Error::from).and_then(|()| chown(dev, name, (root_user, root_user))),
        };
        made.map_err(|error| not_created(&Path::new("/dev").join(name), &error))?;
    }
    Ok(())
}

fn not_created(path: &Path, error: &io::Error) -> Failure {
    Failure::host(Stage::Rootfs, format_args!("can't create the container's {}", path.display()), error)
}

/// Opens the container's `/dev/null`, and refuses any other device there.
pub(super) fn find_null(root: BorrowedFd<'_>) -> Result<OwnedFd, Failure> {
    let null = openat2(root, "dev/null", O_PATH, Mode::empty(), INSIDE);
    let found = null.and_then(|null| fstat(&null).map(|stat| (null, stat)));
    let (null, stat) = found.or_failure(Stage::Rootfs, "can't find the container's /dev/null")?;
    let kind = FileType::from_raw_mode(stat.st_mode);
    if (kind, major(stat.st_rdev), minor(stat.st_rdev)) == (FileType::CharacterDevice, NULL.0, NULL.1) {
        return Ok(null);
    }
    let message = "no other device can replace /dev/null; mount the volume elsewhere";
    Err(Failure::refused(Stage::Rootfs, message))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::symlink;

    use nix::sched::{CloneFlags, unshare};
    use rustix::fs::makedev;

    use super::*;
    use crate::outcome::FailureKind;

    #[test]
    fn host_devices_are_listed_except_per_container_ones() {
        let all = list(Path::new("/dev")).unwrap();
        let null = all.iter().find(|device| device.path == Path::new("/dev/null")).unwrap();
        assert_eq!((null.number, null.mode & 0o777), (makedev(1, 3), 0o666));
        assert!(!all.iter().any(|device| device.path.starts_with("/dev/pts")));
    }

    #[test]
    fn files_and_symlinks_are_not_listed_as_devices() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("disk")).unwrap();
        fs::write(dir.path().join("disk/file"), "").unwrap();
        symlink("/dev/null", dir.path().join("null")).unwrap();
        assert_eq!(list(dir.path()), Ok(Vec::new()));
    }

    #[test]
    #[ignore = "needs root"]
    fn devices_of_volumes_replace_default_ones() {
        testkit::require_root();
        // Other tests must keep their root directory.
        unshare(CloneFlags::CLONE_FS).unwrap();
        let dir = tempfile::tempdir().unwrap();
        for name in ["dev", "proc"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        fs::write(dir.path().join("proc/kcore"), "").unwrap();
        // A file of a volume.
        fs::write(dir.path().join("dev/stdout"), "").unwrap();
        let node = |path: &str, minor, owner| DeviceNode {
            path: path.into(),
            mode: FileType::CharacterDevice.as_raw_mode() | 0o660,
            number: makedev(1, minor),
            owner,
        };
        let root = File::open(dir.path()).unwrap();
        make(root.as_fd(), &[node("/dev/null", 5, (0, 0)), node("/dev/more/deep", 7, (1, 2))], 9).unwrap();
        let found = |name: &str| {
            let found = fs::symlink_metadata(dir.path().join("dev").join(name)).unwrap();
            (found.mode() & 0o777, minor(found.rdev()), found.uid(), found.gid())
        };
        assert_eq!(found("null"), (0o660, 5, 9, 9));
        assert_eq!(found("zero"), (0o666, 5, 9, 9));
        assert_eq!(found("fd").2, 9);
        assert_eq!(found("more/deep"), (0o660, 7, 1, 2));
        assert_eq!(fs::read_link(dir.path().join("dev/kcore")).unwrap(), Path::new("/proc/kcore"));
        assert!(dir.path().join("dev/stdout").is_file());
        let mut names: Vec<_> =
            fs::read_dir(dir.path().join("dev")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names.len(), default_devices().len() + LINKS.len() + 1, "{names:?}");
        let failure = find_null(root.as_fd()).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Refused, "{failure}");
        let failure = make(root.as_fd(), &[node("/dev/stdin", 5, (0, 0))], 9).unwrap_err();
        assert!(failure.message.contains("/dev/stdin: File exists"), "{failure}");
    }
}

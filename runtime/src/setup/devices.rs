//! Lists the device nodes that libcontainer creates in a container's `/dev`.
use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use libcontainer::rootfs::utils::default_devices;
use oci_spec::runtime::{LinuxDevice, LinuxDeviceType};
use rustix::fs::{FileType, Mode, major, minor};

use crate::isolators::filesystem::CONTAINER_ENTRIES;
use crate::isolators::lies_in;
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan::misplaced_node;
use crate::spec::{ContainerSpec, Device};

/// Major and minor number of `/dev/null`.
const NULL: (u32, u32) = (1, 3);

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

    fn is_null(&self) -> bool {
        FileType::from_raw_mode(self.mode).is_char_device()
            && (major(self.number), minor(self.number)) == NULL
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
fn list(dev: &Path) -> Result<Vec<DeviceNode>, Failure> {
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

/// All nodes of a container: those that replace default ones, the requested ones, the common ones, the host's if it may
/// see them, and the default ones.
pub(super) fn all(spec: &ContainerSpec, of_volumes: Vec<DeviceNode>) -> Result<Vec<LinuxDevice>, Failure> {
    let mut nodes = of_volumes;
    nodes.extend(spec.device_edits.nodes.iter().map(DeviceNode::from));
    if nodes.iter().any(|node| node.path == Path::new("/dev/null") && !node.is_null()) {
        let message = "no other device can replace /dev/null; mount the volume elsewhere";
        return Err(Failure::refused(Stage::Rootfs, message));
    }

    for device in &spec.common_devices {
        let is_taken = is_default(&device.path) || nodes.iter().any(|node| node.path == device.path);
        if !is_taken && misplaced_node(spec, &device.path).is_none() {
            nodes.push(device.into());
        }
    }

    if spec.exposes_host {
        let volumes = spec.volumes.iter().map(|volume| spec.volume_path(volume));
        let taken: Vec<PathBuf> = volumes.chain(nodes.iter().map(|node| node.path.clone())).collect();
        let mut host_nodes = list(Path::new("/dev"))?;
        host_nodes.retain(|node| !taken.iter().any(|path| lies_in(&node.path, path)));
        nodes.extend(host_nodes);
    }

    let root_user = spec.user_namespace.map_or(0, |ids| ids.base);
    let mut devices: Vec<_> = nodes.iter().map(|node| node.to_oci(root_user)).collect();
    for mut device in default_devices() {
        if !nodes.iter().any(|node| node.path == *device.path()) {
            device.set_uid(Some(root_user)).set_gid(Some(root_user));
            devices.push(device);
        }
    }
    Ok(devices)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use rustix::fs::makedev;

    use super::*;
    use crate::outcome::FailureKind;
    use crate::spec::{ContainerId, IdRange};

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
    fn devices_of_volumes_replace_default_ones() {
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".into()]);
        spec.user_namespace = Some(IdRange { base: 9, length: 5 });
        let node = |path: &str, minor, owner| DeviceNode {
            path: path.into(),
            mode: FileType::CharacterDevice.as_raw_mode() | 0o660,
            number: makedev(1, minor),
            owner,
        };

        let devices = all(&spec, vec![node("/dev/random", 9, (0, 0)), node("/dev/full", 5, (1, 2))]).unwrap();
        let found = |path: &str| {
            let found = devices.iter().find(|device| device.path() == Path::new(path)).unwrap();
            (found.file_mode().unwrap(), found.minor(), found.uid().unwrap(), found.gid().unwrap())
        };
        assert_eq!(found("/dev/random"), (0o660, 9, 9, 9));
        assert_eq!(found("/dev/zero"), (0o666, 5, 9, 9));
        assert_eq!(found("/dev/full"), (0o660, 5, 1, 2));
        assert_eq!(devices.len(), default_devices().len());

        let failure = all(&spec, vec![node("/dev/null", 5, (0, 0))]).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Refused, "{failure}");
    }
}

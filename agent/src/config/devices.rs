//! Flags for GPUs and other devices.

use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use model::docker::DeviceOption;
use model::flags::BadFlag;
use runtime::{Device, DeviceAccess};
use rustix::fs::FileType;
use wire::v1;

use crate::Flags;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Devices {
    /// `--isolation` has `gpu/cdi`.
    pub offers_gpus: bool,
    /// Directories with CDI specs; a later one takes precedence.
    pub spec_dirs: Vec<PathBuf>,
    /// Names of the GPUs to offer, if not all.
    pub chosen_gpus: Option<Vec<String>>,
    /// Paths and CDI names of the devices that tasks may request.
    pub allowed: Vec<String>,
    /// The devices of `--allowed_devices`, which containers get without a request.
    pub common: Vec<Device>,
}

impl Devices {
    /// Whether a device has an allowed CDI name or path, or lies below an allowed directory.
    pub(crate) fn allows(&self, device: &DeviceOption) -> bool {
        self.allowed.iter().any(|allowed| Path::new(device.source()).starts_with(allowed))
    }
}

pub(super) fn devices(flags: &Flags, offers_gpus: bool) -> Result<Devices, BadFlag> {
    let spec_dirs: Vec<PathBuf> = list(flags.cdi_spec_dirs.text()).into_iter().map(PathBuf::from).collect();
    if spec_dirs.is_empty() || !spec_dirs.iter().all(|dir| dir.is_absolute()) {
        return Err(flags.cdi_spec_dirs.invalid("expected absolute paths separated by commas"));
    }
    let chosen_gpus = flags.nvidia_gpu_devices.text().map(list).filter(|names| !names.is_empty());
    if chosen_gpus.is_some() && !offers_gpus {
        return Err(flags.nvidia_gpu_devices.invalid("it needs gpu/cdi in --isolation"));
    }
    let allowed = list(flags.task_devices.text().unwrap_or_default());
    // Each entry must be a bare source, without a container path or permissions.
    if !allowed.iter().all(|text| DeviceOption::parse(text).is_some_and(|device| device.source() == text)) {
        let why = "expected devices such as /dev/fuse or vendor.com/fpga=0, separated by commas";
        return Err(flags.task_devices.invalid(why));
    }

    let common = common_devices(flags.allowed_devices.trimmed().unwrap_or("{}"));
    let common = common.map_err(|why| flags.allowed_devices.invalid(why))?;
    Ok(Devices { offers_gpus, spec_dirs, chosen_gpus, allowed, common })
}

/// Mesos: the devices are looked up at the agent's start, which fails without them.
fn common_devices(json: &str) -> Result<Vec<Device>, String> {
    let list: v1::DeviceWhitelist = wire::json::from_slice(json.as_bytes()).map_err(|why| why.to_string())?;
    list.allowed_devices.iter().map(common_device).collect()
}

fn common_device(entry: &v1::DeviceAccess) -> Result<Device, String> {
    let path = entry.device.path.as_deref().ok_or("a device has no path")?;
    let metadata =
        std::fs::metadata(path).map_err(|error| format!("can't find the device {path}: {error}"))?;
    if !metadata.file_type().is_block_device() && !metadata.file_type().is_char_device() {
        return Err(format!("'{path}' is not a block or character device"));
    }

    // Mesos: every user in a container has the listed access, and root owns the node.
    let (access, permissions) = match (entry.access.read(), entry.access.write()) {
        (true, true) => (DeviceAccess::All, 0o666),
        (true, false) => (DeviceAccess::Read, 0o644),
        (false, true) => (DeviceAccess::Write, 0o622),
        (false, false) => (DeviceAccess::Mknod, 0o600),
    };
    let mode = FileType::from_raw_mode(metadata.mode()).as_raw_mode() | permissions;
    Ok(Device { path: path.into(), mode, number: metadata.rdev(), access })
}

fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use model::flags::FlagGroup as _;

    use super::*;

    fn read(name: &str, value: &str) -> Result<Devices, BadFlag> {
        let mut values = Flags::defaults();
        values.set(name, value);
        devices(&Flags::from(&values), false)
    }

    #[test]
    fn only_listed_devices_are_allowed() {
        let devices = read("task_devices", " /dev/fuse, /dev/dri/,a.com/fpga=1,").unwrap();
        let allows = |text| devices.allows(&DeviceOption::parse(text).unwrap());
        assert_eq!(["/dev/fuse:/dev/a", "/dev/dri", "/dev/dri/card0", "a.com/fpga=1"].map(allows), [true; 4]);
        assert_eq!(["/dev/fuse1", "/dev", "/dev/mem:/dev/fuse", "a.com/fpga=10"].map(allows), [false; 4]);
        for (name, value) in [
            ("task_devices", "fuse"),
            ("task_devices", "/dev/sda:r"),
            ("cdi_spec_dirs", "cdi"),
            ("nvidia_gpu_devices", "0"),
        ] {
            assert_eq!(read(name, value).unwrap_err().flag, name, "{value}");
        }
    }
}

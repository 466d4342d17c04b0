//! Devices of the host that a container gets, with the files of their drivers.
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The changes that devices make to a container. One without an image gets only those in `/dev`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceEdits {
    pub nodes: Vec<Device>,
    pub mounts: Vec<DriverMount>,
    pub links: Vec<DriverLink>,
    /// If set, the loader's cache is rebuilt, with these directories in addition to the image's.
    pub library_dirs: Option<Vec<PathBuf>>,
}

impl DeviceEdits {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A device node that the container may open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Path in the container, below `/dev`.
    pub path: PathBuf,
    /// Type and permissions, as in stat(2).
    pub mode: u32,
    /// The device number, as in stat(2).
    pub number: u64,
    pub access: DeviceAccess,
}

/// The operations that the cgroup allows on a device. All include mknod(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeviceAccess {
    Mknod,
    Read,
    Write,
    All,
}

impl DeviceAccess {
    /// Reads the letters of a cgroup rule, such as `rwm`.
    #[must_use]
    pub fn from_letters(letters: &str) -> Self {
        match (letters.contains('r'), letters.contains('w')) {
            (true, true) => Self::All,
            (true, false) => Self::Read,
            (false, true) => Self::Write,
            (false, false) => Self::Mknod,
        }
    }
}

/// A bind mount of a driver's file, directory or socket. Unlike in a volume, its owners are not mapped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriverMount {
    /// Path on the host; links are followed.
    pub source: PathBuf,
    pub target: PathBuf,
    pub read_only: bool,
}

/// A symbolic link, which replaces the image's file at its path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriverLink {
    pub path: PathBuf,
    pub target: PathBuf,
}

//! Volumes: mounts in a container beside its root filesystem and its sandbox.
use std::char::TryFromCharError;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{ContainerSpec, Rootfs};

/// A file or directory that is mounted in a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// Path in the container: absolute, or relative to the sandbox. Missing directories are created, but never in the
    /// host's own filesystem, which a container without an image uses.
    pub target: PathBuf,
    pub source: VolumeSource,
    pub read_only: bool,
}

/// Source of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeSource {
    /// A file or directory of the host, with all mounts below it. No component of the path may be a link.
    Host(PathBuf),
    /// A file or directory of the sandbox, by its path there. A missing one is created as a directory of the command's user.
    Sandbox(PathBuf),
    /// A new directory in memory.
    Memory(MemoryDir),
    /// A new file in memory with this content.
    Secret(Secret),
    /// The files of an image, mounted like a root filesystem.
    Image(Rootfs),
    /// One file of an image, by its path there.
    ImageFile(Rootfs, PathBuf),
    /// What the root filesystem has at the target. It stays writable if that is read-only, and visible in another volume.
    Rootfs,
}

/// A directory in memory, which counts towards the container's memory limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryDir {
    /// Maximum size in bytes; `None`: half of the host's memory.
    pub max_bytes: Option<u64>,
    /// Permission bits.
    pub mode: u32,
    /// Whether programs in it can be executed.
    pub executable: bool,
    /// Its owner, by the ids in the container.
    #[serde(default)]
    pub uid: u32,
    #[serde(default)]
    pub gid: u32,
}

/// The owner of a secret file, by the ids in the container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretOwner {
    pub uid: u32,
    pub gid: u32,
    /// Whether it also applies if the command's user is not root. Otherwise that user gets the file.
    pub is_fixed: bool,
}

/// Secret bytes, which must never appear in logs or on disk.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Secret(Vec<u8>);

impl Secret {
    #[must_use]
    pub fn new(content: impl Into<Vec<u8>>) -> Self {
        Self(content.into())
    }

    #[must_use]
    pub fn content(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({} bytes)", self.0.len())
    }
}

/// Encodes each byte as one character.
impl From<Secret> for String {
    fn from(secret: Secret) -> Self {
        secret.0.into_iter().map(char::from).collect()
    }
}

impl TryFrom<String> for Secret {
    type Error = TryFromCharError;

    fn try_from(text: String) -> Result<Self, TryFromCharError> {
        text.chars().map(u8::try_from).collect::<Result<_, _>>().map(Self)
    }
}

impl ContainerSpec {
    /// Path of the sandbox in the container.
    pub(crate) fn sandbox_path(&self) -> Option<&Path> {
        let sandbox = self.sandbox.as_ref()?;
        let path = if self.rootfs.is_image() { &sandbox.target } else { &sandbox.source };
        Some(path.as_path())
    }

    /// Absolute path of a volume in the container.
    pub(crate) fn volume_path(&self, volume: &Volume) -> PathBuf {
        // `join` keeps an absolute target as it is. Collecting the components drops `.` and redundant slashes.
        let path = match self.sandbox_path() {
            Some(sandbox) => sandbox.join(&volume.target),
            None => volume.target.clone(),
        };
        path.components().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_serialized_but_not_printed() {
        let secret = Secret::new((0..=255).collect::<Vec<u8>>());
        let text = serde_json::to_string(&secret).unwrap();
        assert_eq!(serde_json::from_str::<Secret>(&text).unwrap(), secret);
        assert_eq!(format!("{secret:?}"), "Secret(256 bytes)");
        assert!(serde_json::from_str::<Secret>("\"€\"").is_err());
    }
}

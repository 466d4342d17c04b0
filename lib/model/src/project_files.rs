//! The writable directories of a Compose project. Each is a named volume. Its files travel as secrets of the task, and
//! the agent copies them into the volume instead of mounting them. So a rollback brings the earlier files back.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Label of a task with its [`CopiedDirectories`] as JSON.
pub const COPIED_LABEL: &str = "tepui.copied-files";
/// An image volume at this prefix plus the mount point of a named volume is not mounted. It has the files of a directory
/// that is too large for secrets.
pub const SOURCE_PREFIX: &str = "/.tepui-files";
/// Maximum size of such a directory in bytes.
pub const MAX_LARGE_BYTES: u64 = 2 << 30;
/// Maximum number of its files and subdirectories.
pub const MAX_LARGE_ENTRIES: usize = 100_000;
/// Of an image volume with this file at its top, only that file is mounted.
pub const SINGLE_FILE: &str = ".tepui-file";

/// The volumes that get files, by their mount points.
pub type CopiedDirectories = BTreeMap<String, CopiedDirectory>;

/// What a task's secret files don't tell about a directory. Paths are relative to it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CopiedDirectory {
    /// Other mounts in it, including real secrets. Nothing is copied or removed there.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub except: BTreeSet<String>,
    /// Its empty subdirectories.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub empty: BTreeSet<String>,
}

impl CopiedDirectory {
    /// Whether another mount covers a relative path.
    pub fn is_covered(&self, path: &str) -> bool {
        self.except.iter().any(|other| Path::new(path).starts_with(other))
    }

    /// The relative path of a secret file, if it is copied into this directory at `target`.
    pub fn path_of<'a>(&self, target: &str, file: &'a Path) -> Option<&'a str> {
        file.strip_prefix(target).ok()?.to_str().filter(|path| !path.is_empty() && !self.is_covered(path))
    }
}

/// The body of an agent's `POST /api/volumes?action=compare`. The response lists the files that both sides have changed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Listing {
    /// The rest of the directory.
    pub directory: CopiedDirectory,
    /// The SHA-256 of each file in hexadecimal, by its relative path.
    pub files: BTreeMap<String, String>,
    /// Whether the directory travels as an image. `files` is then any part of it.
    pub is_large: bool,
}

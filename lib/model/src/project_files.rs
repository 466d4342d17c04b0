//! The writable directories and files of a Compose project. Each is a named volume. Its files travel as secrets of the task,
//! and the agent copies them into the volume instead of mounting them. So a rollback brings the earlier files back.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Label of a task with its [`CopiedDirectories`] as JSON.
pub const COPIED_LABEL: &str = "tepui.copied-files";
/// Label of a task with its [`Owners`] as JSON.
pub const OWNERS_LABEL: &str = "tepui.file-owners";
/// An image volume at this prefix plus the mount point of a named volume is not mounted. It has the files of a directory
/// that is too large for secrets.
pub const SOURCE_PREFIX: &str = "/.tepui-files";
/// Maximum size of such a directory in bytes.
pub const MAX_LARGE_BYTES: u64 = 2 << 30;
/// Maximum number of its files and subdirectories.
pub const MAX_LARGE_ENTRIES: usize = 100_000;
/// The name of a single mounted file in its image or its volume.
pub const SINGLE_FILE: &str = ".tepui-file";

/// The bits of a directory's mode that are kept: permissions, sticky and set-group-ID.
pub const DIRECTORY_BITS: u32 = 0o3777;

/// In place of a hash, it precedes the target of a symlink.
pub const LINK: &str = "link:";
/// The files that keep a directory in git while its content is ignored.
const PLACEHOLDERS: [&str; 6] = [".gitkeep", ".keep", ".gitignore", ".placeholder", ".empty", ".DS_Store"];
/// The SHA-256 of no bytes.
const EMPTY_HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Enough of a hash to tell a file from its earlier version.
pub fn short_hash(hash: &str) -> &str {
    if hash.starts_with(LINK) { hash } else { hash.get(..16).unwrap_or(hash) }
}

/// Whether the volume with this path stands for a writable directory or file of a project.
pub fn is_project_volume(volume: &str) -> bool {
    volume.rsplit('/').next().and_then(|name| name.split('.').next()) == Some("bind")
}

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
    /// For the mount of a subpath, that path. The rest of the volume is left to other mounts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
}

impl CopiedDirectory {
    /// Whether another mount covers a relative path.
    pub fn is_covered(&self, path: &str) -> bool {
        let path = Path::new(path);
        self.except.iter().any(|other| path.starts_with(other))
            || self.only.as_ref().is_some_and(|only| !path.starts_with(only))
    }

    /// Where a container that mounts this directory at `target` sees the file with this relative path.
    pub fn container_path(&self, target: &str, file: &str) -> String {
        let inner = self.only.as_ref().and_then(|only| file.strip_prefix(only.as_str()));
        match inner {
            Some(inner) => format!("{target}{inner}"),
            None if file == SINGLE_FILE => target.to_owned(),
            None => format!("{target}/{file}"),
        }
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
    /// With `action=overwrite`: the SHA-256 of the [text](Dropped::text) of files that may be removed although they are data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removal: Option<String>,
}

/// An image that the master has just had an agent pull, by the name and the path in that request.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PulledImage {
    /// See [`crate::image_pull::PullRequest::image`].
    pub name: String,
    /// See [`crate::image_pull::PullRequest::path`].
    pub path: String,
}

/// A directory of an image. The body of an agent's `POST /api/volumes?action=fill` is a list of them, which are offered to
/// the volume in turn. The response tells whether it still takes an image's files.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageDirectory {
    /// The image.
    pub image: PulledImage,
    /// The volume's mount point in it.
    pub target: String,
}

/// The body of an agent's `POST /api/volumes?action=copy`: what a launch would copy into the volume.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivery {
    /// The rest of the directory.
    pub directory: CopiedDirectory,
    /// The files of a small directory, by their relative paths.
    pub files: BTreeMap<String, DeliveredFile>,
    /// By relative paths.
    pub owners: Owners,
    /// The files of a large directory.
    pub image: Option<PulledImage>,
}

/// A file of a [`Delivery`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliveredFile {
    /// Its content in base64.
    pub content: String,
    /// Its permission bits.
    pub mode: u32,
}

impl CopiedFiles {
    /// Sorts the copied files that a project no longer has into kept and removed ones. All are kept as data if a container
    /// has written to the directory, or if the project has only placeholders such as `.gitkeep`, as in a fresh clone.
    pub fn compare(&self, project_files: &BTreeSet<&str>, directory: &CopiedDirectory) -> Dropped {
        let is_placeholder = |path: &&str| PLACEHOLDERS.iter().any(|name| Path::new(path).ends_with(name));
        let is_data = self.is_written || project_files.iter().all(is_placeholder);
        let mut dropped = Dropped::default();
        for (path, is_kept) in &self.files {
            if !project_files.contains(path.as_str()) && !directory.is_covered(path) {
                let list = if is_data || *is_kept { &mut dropped.kept } else { &mut dropped.removed };
                list.insert(path.clone());
            }
        }
        dropped
    }
}

/// The response to an agent's `POST /api/volumes?action=list` or `action=inspect`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CopiedFiles {
    /// The files that came from the project, each with whether it has been kept as data.
    pub files: BTreeMap<String, bool>,
    /// The [`short_hash`] with which each of them was copied, in their order. An agent of 74e92c32f tells none.
    pub hashes: Vec<String>,
    /// Whether a container has added, changed or deleted a file. Only `inspect` tells.
    pub is_written: bool,
}

/// The response to an agent's `POST /api/volumes?action=writes`: what containers have done to a directory.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Writes {
    /// The copied files that they have changed, with the hashes that were copied.
    pub changed: BTreeMap<String, String>,
    /// The same for those that they have deleted.
    pub deleted: BTreeMap<String, String>,
    /// The other files, except empty ones.
    pub added: BTreeSet<String>,
    /// Whether `added` may lack some.
    pub is_partial: bool,
    /// Those of the request's files that are binary in the volume.
    pub binary: BTreeSet<String>,
}

/// The copied files that a project no longer has.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Dropped {
    /// Those that go to the trash.
    pub removed: BTreeSet<String>,
    /// Those that stay as data.
    pub kept: BTreeSet<String>,
}

impl Dropped {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.kept.is_empty()
    }

    /// All of them, as the text whose hash is [`Listing::removal`].
    pub fn text(&self) -> String {
        self.removed.union(&self.kept).flat_map(|path| [path, "\0"]).collect()
    }
}

/// What happens to a file of a project in its volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The volume's version stays.
    Keep,
    /// The volume has none.
    Create,
    /// No container has changed the volume's version.
    Replace,
    /// Both sides have changed it.
    Conflict,
}

/// Decides by a three-way comparison of hashes what happens to a file. `last` is the hash as it was last copied, `current`
/// the one in the volume, and `new` the one in the project.
pub fn judge(last: Option<&str>, current: Option<&str>, new: &str) -> Verdict {
    match current {
        _ if last == Some(new) || current == Some(new) => Verdict::Keep,
        None => Verdict::Create,
        // An empty file is the mount point that a secret file has left.
        Some(current) if current == last.unwrap_or(EMPTY_HASH) => Verdict::Replace,
        Some(_) => Verdict::Conflict,
    }
}

/// Whether a file or directory keeps its mode and owner, because someone has chosen them: not everyone may read it,
/// everyone may write to it, or it belongs to neither root nor the owner of the project. Others get the same in every
/// checkout.
pub fn keeps_access(mode: u32, uid: u32, project_uid: u32) -> bool {
    let is_read_only_for_others = mode & 0o006 == 0o004;
    let has_default_owner = [0, project_uid].contains(&uid);
    !is_read_only_for_others || !has_default_owner
}

/// The owners of the files and writable directories of a task that [keep theirs](keeps_access), by their paths in the
/// container.
pub type Owners = BTreeMap<String, Owner>;

/// The owner of a file in a container whose user is root. In other containers it belongs to their user.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Owner {
    /// Its user.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// Whether it applies in those other containers too, as the `uid` of a secret does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_fixed: bool,
    /// Set for a directory. A file's mode is that of its secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory_mode: Option<u32>,
}

impl Owner {
    /// The owner that a file has in the project.
    pub fn new(uid: u32, gid: u32) -> Owner {
        Owner { uid, gid, ..Owner::default() }
    }

    /// The owner that a directory has in the project, with its mode.
    pub fn of_directory(uid: u32, gid: u32, mode: u32) -> Owner {
        Owner { directory_mode: Some(mode & DIRECTORY_BITS), ..Owner::new(uid, gid) }
    }
}

//! Directories of persistent volumes, in Mesos' layout. All calls are blocking.
//!
//! ```text
//! <root>/volumes/roles/<role>/<id>   a volume; a `/` in the role becomes a space
//! <root>/volumes/destroyed/<name>    a volume that has left the trash, until its files are deleted
//! ```
//!
//! The root is the work directory, or that of a PATH disk. A volume on a MOUNT disk is the whole filesystem. Only root can
//! enter `volumes`. A volume leaves its directory only after a DESTROY, for the [trash](super::trash).

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use model::Resource;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use super::checkpoint::{CheckpointError, Directories, failed, remove_tree};
use super::paths::Paths;

/// Mode of a new volume. Mesos: 0755.
pub(super) const VOLUME_MODE: u32 = 0o755;
pub(super) const ROLES: &str = "volumes/roles";
pub(super) const DESTROYED: &str = "volumes/destroyed";

/// The place of a persistent volume on the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeDir {
    pub(crate) path: PathBuf,
    /// The directory that contains `volumes`; none on a MOUNT disk.
    pub(super) root: Option<PathBuf>,
}

impl VolumeDir {
    /// Finds the place of a volume; it may not exist.
    pub(crate) fn of(paths: &Paths, volume: &Resource) -> Result<VolumeDir, CheckpointError> {
        let root = disk_root(paths, volume);
        let refuse = |why: String| Err(failed("store a volume in", &root, io::Error::other(why)));
        let id = volume.volume_id().unwrap_or_default();
        if let Err(error) = model::ids::check(id) {
            return refuse(error.to_string());
        }
        if !volume.is_on_mount_disk() {
            let role = volume.reserved_for().as_str().replace('/', " ");
            return Ok(VolumeDir { path: root.join(ROLES).join(role).join(id), root: Some(root) });
        }
        let real = |path: &Path| fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        if real(paths.work_dir()).starts_with(real(&root)) {
            return refuse("this MOUNT disk contains --work_dir, and DESTROY would delete that".to_owned());
        }
        Ok(VolumeDir { path: root, root: None })
    }

    /// The path without links, if the volume is there.
    pub(crate) fn find(&self) -> Result<PathBuf, CheckpointError> {
        let path = fs::canonicalize(&self.path).map_err(|error| failed("find", &self.path, error))?;
        if self.root.is_none() && !is_mount_point(&path) {
            let why =
                io::Error::other("no filesystem is mounted there, but --resources lists it as a MOUNT disk");
            return Err(failed("use", &self.path, why));
        }
        Ok(path)
    }

    /// Creates the directory. Mesos: files that are there stay, for example those of a lost checkpoint.
    pub(crate) fn create(&self) -> Result<(), CheckpointError> {
        if self.root.is_none() || self.path.is_dir() {
            return self.find().map(drop);
        }
        let mut directories = Directories::default();
        directories.make(&self.path)?;
        let mode_set = fs::set_permissions(&self.path, Permissions::from_mode(VOLUME_MODE));
        mode_set.map_err(|error| failed("set the mode of", &self.path, error))?;
        directories.sync()
    }

    /// Removes an empty directory at this path, so that another volume can move here. Fails if it has files.
    pub(crate) fn make_room(&self) -> Result<(), CheckpointError> {
        match fs::remove_dir(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(failed("move a volume to", &self.path, error))
            }
            _ => Ok(()),
        }
    }

    /// Moves the volume, unless that was done before.
    pub(crate) fn move_to(&self, target: &VolumeDir) -> Result<(), CheckpointError> {
        if target.path.exists() { Ok(()) } else { rename(&self.path, &target.path) }
    }

    /// Deletes the volume without the trash.
    pub(super) fn delete_files(&self) -> Result<(), CheckpointError> {
        match self.root {
            Some(_) => remove_tree(&self.path),
            None => empty_filesystem(&self.find()?),
        }
    }
}

/// Deletes what an earlier process has left of destroyed volumes, in the work directory and on the disks of `resources`.
pub(crate) fn delete_destroyed<'a>(paths: &Paths, resources: impl Iterator<Item = &'a Resource>) {
    let disks = resources.filter(|disk| !disk.is_on_mount_disk()).map(|disk| disk_root(paths, disk));
    let roots: std::collections::BTreeSet<PathBuf> = disks.chain([paths.work_dir().to_owned()]).collect();
    let entries = roots.iter().filter_map(|root| fs::read_dir(root.join(DESTROYED)).ok()).flatten();
    delete_in_background(entries.filter_map(|entry| Some(entry.ok()?.path())).collect());
}

/// The root of a PATH or MOUNT disk, as the resource names it.
pub(super) fn source_root(disk: &Resource) -> Option<&str> {
    let source = disk.disk_source()?;
    if disk.is_on_mount_disk() {
        source.mount.as_ref()?.root.as_deref()
    } else {
        source.path.as_ref()?.root.as_deref()
    }
}

/// The root of a resource's disk, by default the work directory. Mesos: a relative root is in the work directory.
pub(super) fn disk_root(paths: &Paths, disk: &Resource) -> PathBuf {
    source_root(disk).map_or_else(|| paths.work_dir().to_owned(), |root| paths.work_dir().join(root))
}

/// Whether a file system is mounted at a path: then opening it from its parent with `RESOLVE_NO_XDEV` fails.
pub(super) fn is_mount_point(path: &Path) -> bool {
    let (Some(Ok(parent)), Some(name)) = (path.parent().map(File::open), path.file_name()) else {
        return false;
    };
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    matches!(rustix::fs::openat2(parent, name, flags, Mode::empty(), ResolveFlags::NO_XDEV), Err(Errno::XDEV))
}

/// Renames a directory durably, if it exists.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), CheckpointError> {
    if !from.exists() {
        return Ok(());
    }
    let (Some(old_parent), Some(new_parent)) = (from.parent(), to.parent()) else { return Ok(()) };
    let mut directories = Directories::default();
    directories.make(new_parent)?;
    fs::rename(from, to).map_err(|error| failed("move", from, error))?;
    directories.changed.extend([old_parent.to_owned(), new_parent.to_owned()]);
    directories.sync()
}

/// Deletes everything in the top directory of a MOUNT disk, and syncs the disk.
fn empty_filesystem(root: &Path) -> Result<(), CheckpointError> {
    let empty = || {
        for entry in fs::read_dir(root)? {
            images::remove_tree(&entry?.path())?;
        }
        Ok(rustix::fs::syncfs(File::open(root)?)?)
    };
    empty().map_err(|error| failed("delete the files in", root, error))
}

fn delete_in_background(directories: Vec<PathBuf>) {
    if directories.is_empty() {
        return;
    }
    let delete = move || {
        for directory in directories {
            if let Err(error) = images::remove_tree(&directory) {
                let directory = directory.display();
                tracing::warn!(
                    "can't delete the destroyed volume {directory}: {error}; the next start tries again"
                );
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name("volumes".to_owned()).spawn(delete) {
        tracing::warn!("can't start to delete destroyed volumes: {error}; the next start tries again");
    }
}

//! The agent's store of named volumes. All calls are blocking.
//!
//! ```text
//! <work_dir>/volumes/named/<path>        a volume, by its percent-encoded path
//! <work_dir>/volumes/named/<path>/data   what tasks mount; missing until the first use
//! <work_dir>/volumes/users/<container>   the paths of a container's volumes, one on each line
//! ```
//!
//! The directories are the only record, so volumes outlive the agent's id and checkpoints. The first content is built
//! elsewhere and renamed into place: no task sees a part of it, even after a crash.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use images::SnapshotError;
use model::ContainerId;
use model::file_names::{decode, encode};
use model::named_volumes::VolumePath;
use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;

use super::checkpoint::{CheckpointError, Directories, failed, remove_tree};
use super::paths::Paths;
use super::random::random;
use super::trash::Trash;
use super::volume_dirs::{DESTROYED, VOLUME_MODE};
use crate::sync::lock;

/// Maximum number of volumes of one top-level path on an agent.
const MAX_VOLUMES: usize = 1000;

/// Keeps a volume from being deleted while a container claims it.
static LOCK: Mutex<()> = Mutex::new(());

#[derive(Debug, thiserror::Error)]
pub(crate) enum NamedVolumeError {
    #[error("This agent has no volume {0}")]
    Missing(VolumePath),
    #[error("The volume {0} exists on this agent; delete it first")]
    Exists(VolumePath),
    #[error("The volume {0} is in use; stop its tasks first")]
    InUse(VolumePath),
    #[error(
        "The volume {0} can't be created: this agent has the maximum of {MAX_VOLUMES} named volumes for its top-level \
         path; delete some with `tepui volume delete`"
    )]
    TooMany(VolumePath),
    #[error("Failed to copy the image's files into the volume {0}")]
    Seed(VolumePath, #[source] SnapshotError),
    #[error(transparent)]
    Disk(#[from] CheckpointError),
}

/// A volume that a container needs.
pub(crate) struct Claim {
    pub(crate) path: VolumePath,
    /// Whether it is created if it is missing.
    pub(crate) creates: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct NamedVolumes {
    paths: Paths,
}

impl NamedVolumes {
    pub(crate) fn new(paths: &Paths) -> NamedVolumes {
        NamedVolumes { paths: paths.clone() }
    }

    fn root(&self) -> PathBuf {
        self.paths.work_dir().join("volumes/named")
    }

    pub(crate) fn directory(&self, path: &VolumePath) -> PathBuf {
        self.root().join(encode(path.relative()))
    }

    /// The directory with a file for each container that has volumes.
    pub(crate) fn users(&self) -> PathBuf {
        self.paths.work_dir().join("volumes/users")
    }

    pub(crate) fn all(&self) -> Result<Vec<VolumePath>, CheckpointError> {
        let files = entries(&self.root())?;
        Ok(files.iter().filter_map(|file| decode(file.file_name()?.to_str()?)?.parse().ok()).collect())
    }

    /// All volumes, each with the number of containers that use it.
    pub(crate) fn list(&self) -> Result<BTreeMap<VolumePath, usize>, NamedVolumeError> {
        let mut volumes: BTreeMap<_, _> = self.all()?.into_iter().map(|path| (path, 0)).collect();
        for file in entries(&self.users())? {
            let lines = match fs::read(&file) {
                // The container has just been removed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                read => read.map_err(|error| failed("read", &file, error))?,
            };
            for path in String::from_utf8_lossy(&lines).lines().filter_map(|line| line.parse().ok()) {
                volumes.entry(path).and_modify(|users| *users += 1);
            }
        }
        Ok(volumes)
    }

    /// Creates a volume unless it exists.
    pub(crate) fn create(&self, path: &VolumePath) -> Result<(), NamedVolumeError> {
        let _guard = lock(&LOCK);
        self.create_locked(path)
    }

    fn create_locked(&self, path: &VolumePath) -> Result<(), NamedVolumeError> {
        let directory = self.directory(path);
        if directory.is_dir() {
            return Ok(());
        }
        let is_sibling =
            |other: &&VolumePath| other.role().split('/').next() == path.role().split('/').next();
        if self.all()?.iter().filter(is_sibling).count() >= MAX_VOLUMES {
            return Err(NamedVolumeError::TooMany(path.clone()));
        }
        let mut directories = Directories::default();
        directories.make(&directory)?;
        tracing::info!(volume = %path, "created a named volume");
        Ok(directories.sync()?)
    }

    /// Creates the missing volumes of a container, and protects all of them from deletion until [`Self::release`].
    pub(crate) fn claim(&self, container: &ContainerId, claims: &[Claim]) -> Result<(), NamedVolumeError> {
        let _guard = lock(&LOCK);
        if let Some(claim) =
            claims.iter().find(|claim| !claim.creates && !self.directory(&claim.path).is_dir())
        {
            return Err(NamedVolumeError::Missing(claim.path.clone()));
        }
        claims.iter().try_for_each(|claim| self.create_locked(&claim.path))?;
        let mut lines: Vec<&str> = claims.iter().map(|claim| claim.path.relative()).collect();
        lines.sort_unstable();
        lines.dedup();
        // Not synced: no container survives a crash of the host.
        Directories::default().make(&self.users())?;
        let file = self.users().join(encode(container.as_str()));
        Ok(fs::write(&file, lines.join("\n")).map_err(|error| failed("write", &file, error))?)
    }

    /// The volumes that a container has claimed.
    pub(crate) fn claimed_by(&self, container: &ContainerId) -> Vec<VolumePath> {
        let lines = fs::read_to_string(self.users().join(encode(container.as_str()))).unwrap_or_default();
        lines.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Removes the claims of a container, if it has any.
    pub(crate) fn release(&self, container: &ContainerId) -> Result<(), CheckpointError> {
        remove_tree(&self.users().join(encode(container.as_str())))
    }

    /// The real path of a claimed volume's data. On the first use, `seed` fills an empty directory and returns whether
    /// it has written anything. Of several containers that start at once, the first to finish provides the content.
    pub(crate) fn open(
        &self,
        path: &VolumePath,
        seed: impl FnOnce(&Path) -> Result<bool, SnapshotError>,
    ) -> Result<PathBuf, NamedVolumeError> {
        let data = self.directory(path).join("data");
        if !data.exists() {
            // After a crash, the agent's next start deletes what is in this directory.
            let staging = self.paths.work_dir().join(DESTROYED).join(hex::encode(random::<8>()));
            let filled = fill(path, &staging, &data, seed);
            let removed = remove_tree(&staging);
            filled?;
            removed?;
        }
        Ok(fs::canonicalize(&data).map_err(|error| failed("find", &data, error))?)
    }

    /// Moves an unused volume to the trash.
    pub(crate) fn delete(&self, path: &VolumePath) -> Result<(), NamedVolumeError> {
        let _guard = lock(&LOCK);
        match self.list()?.get(path) {
            None => Err(NamedVolumeError::Missing(path.clone())),
            Some(0) => Ok(Trash::new(&self.paths).add_named(path, &self.directory(path))?),
            Some(_) => Err(NamedVolumeError::InUse(path.clone())),
        }
    }

    /// Moves an entry of the trash back. Returns false if there is no such entry.
    pub(crate) fn restore(&self, id: &str, path: &VolumePath) -> Result<bool, NamedVolumeError> {
        let _guard = lock(&LOCK);
        let directory = self.directory(path);
        if directory.exists() {
            return Err(NamedVolumeError::Exists(path.clone()));
        }
        Ok(Trash::new(&self.paths).move_out(id, &directory)?)
    }
}

/// Builds the first content of a volume in `staging`, and renames it to `data` unless that exists by then.
fn fill(
    path: &VolumePath,
    staging: &Path,
    data: &Path,
    seed: impl FnOnce(&Path) -> Result<bool, SnapshotError>,
) -> Result<(), NamedVolumeError> {
    Directories::default().make(staging)?;
    fs::set_permissions(staging, Permissions::from_mode(VOLUME_MODE))
        .map_err(|error| failed("set the mode of", staging, error))?;
    if seed(staging).map_err(|error| NamedVolumeError::Seed(path.clone(), error))? {
        let synced = File::open(staging).and_then(|directory| Ok(rustix::fs::syncfs(directory)?));
        synced.map_err(|error| failed("write", staging, error))?;
    }
    let rename = || match rustix::fs::renameat_with(CWD, staging, CWD, data, RenameFlags::NOREPLACE) {
        Ok(()) | Err(Errno::EXIST) => Ok(()),
        Err(errno) => Err(failed("create", data, errno.into())),
    };
    Ok(Directories::write_in(data.parent().unwrap_or(data), rename)?)
}

/// The files in a directory; none if it doesn't exist.
fn entries(directory: &Path) -> Result<Vec<PathBuf>, CheckpointError> {
    let listed = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    match listed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(|error| failed("list", directory, error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(text: &str) -> impl FnOnce(&Path) -> Result<bool, SnapshotError> {
        move |into| {
            fs::write(into.join("file"), text).unwrap();
            Ok(false)
        }
    }

    #[test]
    fn first_of_concurrent_volume_seeds_wins() {
        let work = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        let path: VolumePath = "/shop/data".parse().unwrap();
        volumes.create(&path).unwrap();
        let overtaken = |into: &Path| {
            volumes.open(&path, write("fast")).unwrap();
            write("slow")(into)
        };
        let data = volumes.open(&path, overtaken).unwrap();
        assert_eq!(volumes.open(&path, write("late")).unwrap(), data);
        assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "fast");
        assert!(entries(&work.path().join(DESTROYED)).unwrap().is_empty());
    }

    #[test]
    fn only_unused_volumes_can_be_trashed_and_restored() {
        let work = tempfile::tempdir().unwrap();
        let paths = Paths::new(work.path());
        let volumes = NamedVolumes::new(&paths);
        let path: VolumePath = "/data".parse().unwrap();
        let claim = |container: &str, creates| {
            volumes.claim(&ContainerId::new(container), &[Claim { path: path.clone(), creates }])
        };
        assert!(matches!(claim("a", false), Err(NamedVolumeError::Missing(_))));
        claim("a", true).unwrap();
        claim("b", false).unwrap();
        let data = volumes.open(&path, write("kept")).unwrap();
        for container in ["a", "b"] {
            assert!(matches!(volumes.delete(&path), Err(NamedVolumeError::InUse(_))));
            volumes.release(&ContainerId::new(container)).unwrap();
        }
        volumes.delete(&path).unwrap();
        assert!(volumes.list().unwrap().is_empty());
        let entry = Trash::new(&paths).list().remove(0);
        volumes.create(&path).unwrap();
        assert!(matches!(volumes.restore(&entry.id, &path), Err(NamedVolumeError::Exists(_))));
        volumes.delete(&path).unwrap();
        assert!(volumes.restore(&entry.id, &path).unwrap());
        assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "kept");
    }

    #[test]
    fn volume_limit_applies_per_top_level_path() {
        let work = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        for number in 0..MAX_VOLUMES {
            fs::create_dir_all(volumes.directory(&format!("/shop/eu/{number}").parse().unwrap())).unwrap();
        }
        let create = |path: &str| volumes.create(&path.parse().unwrap());
        assert!(matches!(create("/shop/more"), Err(NamedVolumeError::TooMany(_))));
        assert!(["/shop/eu/0", "/blog/a", "/shop"].into_iter().all(|path| create(path).is_ok()));
    }
}

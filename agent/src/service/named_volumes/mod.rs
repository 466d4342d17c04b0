//! The agent's store of named volumes. All calls are blocking.
//!
//! ```text
//! <work_dir>/volumes/named/<path>        a volume, by its percent-encoded path
//! <work_dir>/volumes/named/<path>/data   what tasks mount; missing until the first use
//! <work_dir>/volumes/named/<path>/id     the id by which the master knows this copy
//! <work_dir>/volumes/named/<path>/used   marks that `data` has existed, so that its absence is a loss
//! <work_dir>/volumes/named/<path>/filling an image's files on their way into a `data` that was empty
//! <work_dir>/volumes/named/<path>/copied the files that came from a Compose project
//! <work_dir>/volumes/named/<path>/forced those that may replace what containers have written
//! <work_dir>/volumes/named/<path>/provisional marks the copy of a single file that no container has changed
//! <work_dir>/volumes/named/<path>/sealed refuses launches while it moves to another agent
//! <work_dir>/volumes/named/<path>/replaces the ids of the copies that restores and moves have replaced by this one
//! <work_dir>/volumes/named/<path>/installed the receipt of the last restore, import or move to this agent
//! <work_dir>/volumes/named/<path>/mark   rises with each backup and import
//! <work_dir>/volumes/deleted/<id>        tells the master that a volume was deleted, not lost
//! <work_dir>/volumes/tmpfs/<path>        what tasks mount instead of `data`, if the volume is a tmpfs
//! <work_dir>/volumes/users/<container>   the paths of a container's volumes, one on each line
//! ```
//!
//! The id stays with the data, so a volume outlives the agent's id and checkpoints. The first content is built
//! elsewhere and renamed into place: no task sees a part of it, even after a crash.

mod late_fill;
mod project;
mod project_records;
mod project_source;
#[cfg(test)]
mod project_tests;
mod provisional;
mod receipt;
mod replace;
mod reports;
mod staged;
mod subpath;
mod tmpfs;
mod tree;

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, MutexGuard};

use images::SnapshotError;
use locking::lock;
use model::ContainerId;
use model::file_names::{decode, encode};
use model::named_volumes::{MAX_VOLUMES_PER_AGENT, VolumePath, is_volume_id};
use model::volumes::ExpectedVolume;
use model::volumes::marks::{Marking, Reverted};
use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;
use security::access::TeamId;
use tokio::sync::watch;
use wire::link::{HeldVolume, HeldVolumes};

use super::checkpoint::{CheckpointError, Directories, failed, remove_tree, replace_bytes};
use super::paths::Paths;
use super::random::random;
use super::trash::{Trash, TrashEntry};
use super::volume_dirs::{DESTROYED, VOLUME_MODE};
use super::volume_mark::VolumeMark;

pub(crate) use project::ProjectCopy;
pub(crate) use project_records::{PROJECT_RECORDS, project_records};
pub(crate) use project_source::{ProjectFile, ProjectSource};
pub(crate) use reports::{VolumeReports, request_marks};

/// Maximum number of deleted volumes whose ids are remembered.
const MAX_DELETED: usize = 2000;
const ID_FILE: &str = "id";
const USED_FILE: &str = "used";

/// Keeps a volume from being deleted while a container claims it.
static LOCK: Mutex<()> = Mutex::new(());
/// Signals each change that the master should learn of.
static CHANGES: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

#[derive(Debug, thiserror::Error)]
pub(crate) enum NamedVolumeError {
    #[error(
        "This agent has no volume {0}; if another command has just moved it, `tepui volume list` shows where"
    )]
    Missing(VolumePath),
    #[error(
        "The volume {0} is missing on this agent, or another directory has taken its place; mount its disk, or if \
         the data is gone, start over with `tepui volume forget {0}`"
    )]
    Lost(VolumePath),
    #[error(
        "The volume {0} exists on this agent, and may have newer data; to replace it, export and delete it first"
    )]
    Exists(VolumePath),
    #[error("The volume {0} is in use; stop its tasks first")]
    InUse(VolumePath),
    #[error("The volume {0} is sealed for a move")]
    Sealed(VolumePath),
    #[error(transparent)]
    Reverted(#[from] Reverted),
    #[error(
        "The volume {0} can't be created: this agent has the maximum of {MAX_VOLUMES_PER_AGENT} named volumes for its \
         top-level path; delete some with `tepui volume delete`"
    )]
    TooMany(VolumePath),
    #[error(
        "The disk is too full to move the volume {0} to the trash; free some space, or erase it permanently with \
         `tepui volume delete {0} --force`"
    )]
    NoRoom(VolumePath),
    #[error("Failed to copy the image's files into the volume {0}")]
    Seed(VolumePath, #[source] SnapshotError),
    #[error(
        "Can't mount '{subpath}' of the volume {volume}: {obstacle}; replace that by a directory, or mount another path"
    )]
    Subpath { volume: VolumePath, subpath: String, obstacle: &'static str },
    #[error(transparent)]
    Disk(#[from] CheckpointError),
}

/// A volume that a container needs.
pub(crate) struct Claim {
    pub(crate) path: VolumePath,
    /// Whether it is created if it is missing.
    pub(crate) creates: bool,
    /// The volume as the launch names it. Custom executors name none.
    pub(crate) expected: Option<ExpectedVolume>,
    /// The mark that it must have reached.
    pub(crate) mark: Option<u64>,
    /// Whether it is refused while another container has it.
    pub(crate) is_exclusive: bool,
    /// The path of the workload, if a missing volume is created as a [provisional] one.
    pub(crate) provisional_for: Option<String>,
}

impl Claim {
    pub(crate) fn new(path: VolumePath, creates: bool) -> Claim {
        Claim { path, creates, expected: None, mark: None, is_exclusive: false, provisional_for: None }
    }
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
        Ok(self.count_users()?)
    }

    fn count_users(&self) -> Result<BTreeMap<VolumePath, usize>, CheckpointError> {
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

    /// Starts a scan, which finds volumes that were copied here by hand.
    pub(crate) fn request_scan() {
        CHANGES.send_replace(());
    }

    fn deleted(&self) -> PathBuf {
        self.paths.work_dir().join("volumes/deleted")
    }

    /// `None` if the volume doesn't exist, or has no id yet.
    fn read_id(&self, path: &VolumePath) -> Result<Option<String>, CheckpointError> {
        let file = self.directory(path).join(ID_FILE);
        match fs::read(&file) {
            Ok(bytes) => {
                Ok(Some(String::from_utf8_lossy(&bytes).trim().to_owned()).filter(|id| is_volume_id(id)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("read", &file, error)),
        }
    }

    /// Gives a volume this id, or a random one.
    fn write_id(&self, path: &VolumePath, id: Option<&str>) -> Result<String, CheckpointError> {
        let id = id.map_or_else(|| hex::encode(random::<6>()), str::to_owned);
        let directory = self.directory(path);
        Directories::write_in(&directory, || {
            replace_bytes(&directory.join(ID_FILE), format!("{id}\n").as_bytes())
        })?;
        Ok(id)
    }

    pub(crate) fn mark(&self, path: &VolumePath) -> VolumeMark {
        VolumeMark::named(path.to_string(), &self.directory(path), ID_FILE)
    }

    /// Gives an existing volume its next mark, and returns that.
    pub(crate) fn raise_mark(&self, path: &VolumePath, marking: &Marking) -> Result<u64, NamedVolumeError> {
        let _guard = lock_for_change();
        if !self.verify(path) {
            return Err(NamedVolumeError::Missing(path.clone()));
        }
        Ok(self.mark(path).raise(marking)?)
    }

    /// Whether a volume exists and hasn't lost its data. Writes the `used` marker once the volume has data.
    fn verify(&self, path: &VolumePath) -> bool {
        let directory = self.directory(path);
        let marker = directory.join(USED_FILE);
        match (directory.join("data").exists(), marker.exists()) {
            (true, false) => {
                // The next scan tries again.
                let _ = fs::write(marker, "");
                true
            }
            (has_data, true) => has_data,
            (false, false) => directory.is_dir(),
        }
    }

    /// The list for the master, without sizes. Volumes of earlier versions get their ids here.
    fn scan(&self) -> Result<HeldVolumes, NamedVolumeError> {
        let _guard = lock(&LOCK);
        let mut listed = self.list()?;
        listed.retain(|path, containers| self.settle(path, *containers));
        self.report_seals(listed.keys());

        let mut volumes = Vec::new();
        for (path, containers) in listed {
            if self.verify(&path)
                && let Some(volume) = self.describe_volume(&path, containers)
            {
                volumes.push(volume);
            }
        }

        let trash = Trash::new(&self.paths).list();
        serving::problems::set("diverged volumes", trash.iter().filter_map(TrashEntry::divergence));

        // Deleted volumes are reported by their ids, and those in the trash also by their paths.
        let ids = entries(&self.deleted())?
            .into_iter()
            .filter_map(|file| Some(file.file_name()?.to_str()?.to_owned()));
        let paths = trash.iter().filter(|entry| entry.is_named).map(|entry| entry.volume.clone());
        let has_trash = !trash.is_empty() || super::orphans::are_present();
        Ok(HeldVolumes { volumes, deleted: ids.chain(paths).collect(), has_trash, ..HeldVolumes::default() })
    }

    /// A volume's entry in the list for the master; `None` if its id can't be read. Writes an id if it has none.
    fn describe_volume(&self, path: &VolumePath, containers: usize) -> Option<HeldVolume> {
        let id = match self.read_id(path).ok()? {
            Some(id) => id,
            None => self.write_id(path, None).unwrap_or_default(),
        };
        Some(HeldVolume {
            path: path.to_string(),
            id,
            bytes: None,
            containers: u32::try_from(containers).unwrap_or(u32::MAX),
            replaces: self.read_replaced(path),
            is_sealed: self.is_sealed(path),
            mark: self.mark(path).read_synced(),
            workloads: self.read_workloads(path).into_iter().collect(),
        })
    }

    /// Records a deleted volume's id as an empty file. At [`MAX_DELETED`] records, the oldest tenth is dropped first.
    fn note_deletion(&self, id: &str) -> Result<(), CheckpointError> {
        let mut records = entries(&self.deleted())?;
        if records.len() >= MAX_DELETED {
            records.sort_by_cached_key(|file| file.metadata().and_then(|metadata| metadata.modified()).ok());
            records[..MAX_DELETED / 10].iter().try_for_each(|file| remove_tree(file))?;
        }
        let file = self.deleted().join(id);
        Directories::write_in(&self.deleted(), || {
            fs::write(&file, "").map_err(|error| failed("write", &file, error))
        })
    }

    /// Requires that a volume is the one that its launch names, or may be created.
    fn check(&self, claim: &Claim) -> Result<(), NamedVolumeError> {
        let exists = self.verify(&claim.path);
        if self.is_sealed(&claim.path) {
            return Err(NamedVolumeError::Sealed(claim.path.clone()));
        }
        match &claim.expected {
            // The launch expects an existing copy, which is missing or has another id.
            Some(ExpectedVolume { id, is_new: false, .. })
                if !exists || (id.is_some() && *id != self.read_id(&claim.path)?) =>
            {
                Err(NamedVolumeError::Lost(claim.path.clone()))
            }
            // A copy that was deleted must not be created again.
            Some(ExpectedVolume { id: Some(id), .. }) if !exists && self.deleted().join(id).exists() => {
                Err(NamedVolumeError::Lost(claim.path.clone()))
            }
            // The directory is left, but its data is gone.
            None if !exists && self.directory(&claim.path).is_dir() => {
                Err(NamedVolumeError::Lost(claim.path.clone()))
            }
            None if !exists && !claim.creates => Err(NamedVolumeError::Missing(claim.path.clone())),
            _ => Ok(self.mark(&claim.path).check(claim.mark)?),
        }
    }

    /// Creates a volume unless it exists.
    pub(crate) fn create(&self, path: &VolumePath) -> Result<(), NamedVolumeError> {
        let _guard = lock_for_change();
        self.create_locked(path, None)
    }

    /// Fails if the volume's top-level path already has [`MAX_VOLUMES_PER_AGENT`] volumes here.
    fn check_count(&self, path: &VolumePath) -> Result<(), NamedVolumeError> {
        let is_sibling =
            |existing: &&VolumePath| existing.role().split('/').next() == path.role().split('/').next();
        if self.all()?.iter().filter(is_sibling).count() >= MAX_VOLUMES_PER_AGENT {
            return Err(NamedVolumeError::TooMany(path.clone()));
        }
        Ok(())
    }

    /// Creates an empty volume with this id or a random one. An existing volume is only confirmed. The caller holds `LOCK`.
    fn create_locked(&self, path: &VolumePath, id: Option<&str>) -> Result<(), NamedVolumeError> {
        let directory = self.directory(path);
        if self.verify(path) {
            return self.confirm(path);
        }
        self.check_count(path)?;
        let mut directories = Directories::default();
        directories.make(&directory)?;
        self.write_id(path, id)?;
        remove_tree(&directory.join(USED_FILE))?;
        tracing::info!(volume = %path, "created a named volume");
        Ok(directories.sync()?)
    }

    /// Creates the missing volumes of a container, and protects all of them from deletion until [`Self::release`].
    pub(crate) fn claim(&self, container: &ContainerId, claims: &[Claim]) -> Result<(), NamedVolumeError> {
        let _guard = lock_for_change();
        claims.iter().try_for_each(|claim| self.check(claim))?;
        for claim in claims.iter().filter(|claim| claim.is_exclusive) {
            if self.list()?.get(&claim.path).is_some_and(|users| *users > 0) {
                return Err(NamedVolumeError::InUse(claim.path.clone()));
            }
        }

        for claim in claims {
            // A volume is provisional only if the launch names no copy of it.
            if let (Some(workload), None) = (&claim.provisional_for, &claim.expected) {
                self.provide(&claim.path, workload)?;
                continue;
            }

            self.create_locked(
                &claim.path,
                claim.expected.as_ref().and_then(|expected| expected.id.as_deref()),
            )?;
            if let Some(expected) = &claim.expected {
                self.write_replaced(&claim.path, &expected.replaces)?;
            }
        }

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
        let file = self.users().join(encode(container.as_str()));
        // Most containers have no volumes, and need neither the lock nor a new scan.
        let _guard = file.exists().then(lock_for_change);
        self.close_tmpfs(&self.claimed_by(container))?;
        remove_tree(&file)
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

    /// Removes the directory of a volume that has no data.
    fn discard(&self, directory: &Path) -> Result<(), CheckpointError> {
        let destroyed = self.paths.work_dir().join(DESTROYED);
        let staging = destroyed.join(hex::encode(random::<8>()));
        Directories::default().make(&destroyed)?;
        fs::rename(directory, &staging).map_err(|error| failed("remove", directory, error))?;
        remove_tree(&staging)
    }

    /// Creates a directory in an [opened](Self::open) volume unless something is there. Returns whether it is new.
    pub(crate) fn add_directory(&self, path: &VolumePath, subpath: &Path) -> Result<bool, NamedVolumeError> {
        let data = self.directory(path).join("data");
        let added = tree::Tree::open(&data).and_then(|tree| match tree.directory(subpath, false) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                tree.directory(subpath, true).map(|_| true)
            }
            _ => Ok(false),
        });
        Ok(added.map_err(|error| failed("create", &data.join(subpath), error))?)
    }

    /// Moves an unused volume to the trash, where it stays with its team. With `may_erase`, a full disk erases it.
    pub(crate) fn delete(
        &self,
        path: &VolumePath,
        team: Option<TeamId>,
        may_erase: bool,
    ) -> Result<(), NamedVolumeError> {
        let _guard = lock_for_change();
        match self.list()?.get(path) {
            None => Err(NamedVolumeError::Missing(path.clone())),
            Some(0) => {
                let id = self.read_id(path)?;
                match Trash::new(&self.paths).add_named(path, &self.directory(path), team, may_erase) {
                    Err(CheckpointError::Io { source, .. })
                        if source.kind() == io::ErrorKind::StorageFull =>
                    {
                        return Err(NamedVolumeError::NoRoom(path.clone()));
                    }
                    moved => moved?,
                }

                if let Some(Err(error)) = id.map(|id| self.note_deletion(&id)) {
                    tracing::warn!(volume = %path, "the master will list a deleted volume as missing: {}", error.chain());
                }
                Ok(())
            }
            Some(_) => Err(NamedVolumeError::InUse(path.clone())),
        }
    }

    /// Moves an entry of the trash back. Returns false if there is no such entry.
    pub(crate) fn restore(&self, id: &str, path: &VolumePath) -> Result<bool, NamedVolumeError> {
        let _guard = lock_for_change();
        let directory = self.directory(path);
        if directory.exists() {
            return Err(NamedVolumeError::Exists(path.clone()));
        }
        let is_restored = Trash::new(&self.paths).move_out(id, &directory)?;
        self.unseal(path)?;
        if let Some(volume_id) = self.read_id(path)? {
            remove_tree(&self.deleted().join(volume_id))?;
        }
        Ok(is_restored)
    }
}

/// Locks the store and requests a scan. The scan waits for the lock, so it sees the result of the change.
fn lock_for_change() -> MutexGuard<'static, ()> {
    let guard = lock(&LOCK);
    CHANGES.send_replace(());
    guard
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
            volumes.claim(&ContainerId::new(container), &[Claim::new(path.clone(), creates)])
        };
        assert!(matches!(claim("a", false), Err(NamedVolumeError::Missing(_))));
        claim("a", true).unwrap();
        claim("b", false).unwrap();
        let exclusive = Claim { is_exclusive: true, ..Claim::new(path.clone(), false) };
        assert!(matches!(
            volumes.claim(&ContainerId::new("c"), &[exclusive]),
            Err(NamedVolumeError::InUse(_))
        ));
        let data = volumes.open(&path, write("kept")).unwrap();
        for container in ["a", "b"] {
            assert!(matches!(volumes.delete(&path, None, false), Err(NamedVolumeError::InUse(_))));
            volumes.release(&ContainerId::new(container)).unwrap();
        }
        volumes.delete(&path, None, false).unwrap();
        assert!(volumes.list().unwrap().is_empty());
        let entry = Trash::new(&paths).list().remove(0);
        volumes.create(&path).unwrap();
        assert!(matches!(volumes.restore(&entry.id, &path), Err(NamedVolumeError::Exists(_))));
        volumes.delete(&path, None, false).unwrap();
        assert!(volumes.restore(&entry.id, &path).unwrap());
        assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "kept");
    }

    #[test]
    fn a_launch_fails_unless_it_finds_the_volume_with_its_id() {
        let work = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        let path: VolumePath = "/data".parse().unwrap();
        let container = ContainerId::new("a");
        let claim = |is_new| {
            let expected =
                Some(ExpectedVolume { id: Some("0123456789ab".to_owned()), is_new, replaces: Vec::new() });
            volumes.claim(&container, &[Claim { expected, ..Claim::new(path.clone(), true) }])
        };
        assert!(matches!(claim(false), Err(NamedVolumeError::Lost(_))));
        claim(true).unwrap();
        let data = volumes.open(&path, write("kept")).unwrap();
        claim(false).unwrap();
        fs::remove_dir_all(data).unwrap();
        assert!(claim(false).is_err() && volumes.scan().unwrap().volumes.is_empty());
        // The master has forgotten it.
        claim(true).unwrap();
        claim(false).unwrap();
        volumes.release(&container).unwrap();
        volumes.delete(&path, None, false).unwrap();
        // An empty mount point, or the volume of an earlier version.
        fs::create_dir(volumes.directory(&path)).unwrap();
        assert!(matches!(claim(false), Err(NamedVolumeError::Lost(_))));
        let report = volumes.scan().unwrap();
        assert_eq!(report.deleted, ["0123456789ab", "/data"]);
        assert!(is_volume_id(&report.volumes[0].id) && volumes.scan().unwrap() == report);
        assert!(matches!(claim(false), Err(NamedVolumeError::Lost(_))));
    }

    #[test]
    fn a_launch_needs_the_mark_that_follows_its_volume_through_the_trash() {
        let work = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        let path: VolumePath = "/data".parse().unwrap();
        let claims = [Claim { mark: Some(1), ..Claim::new(path.clone(), false) }];
        let container = ContainerId::new("a");
        volumes.create(&path).unwrap();
        assert!(matches!(volumes.claim(&container, &claims), Err(NamedVolumeError::Reverted(_))));

        volumes.raise_mark(&path, &Marking::default()).unwrap();
        volumes.delete(&path, None, false).unwrap();
        assert!(volumes.raise_mark(&path, &Marking::default()).is_err());
        assert!(volumes.restore(&Trash::new(&volumes.paths).list()[0].id, &path).unwrap());
        assert_eq!(volumes.scan().unwrap().volumes[0].mark, Some(1));
        volumes.claim(&container, &claims).unwrap();
    }

    #[test]
    fn volume_limit_applies_per_top_level_path() {
        let work = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        for number in 0..MAX_VOLUMES_PER_AGENT {
            fs::create_dir_all(volumes.directory(&format!("/shop/eu/{number}").parse().unwrap())).unwrap();
        }
        let create = |path: &str| volumes.create(&path.parse().unwrap());
        assert!(matches!(create("/shop/more"), Err(NamedVolumeError::TooMany(_))));
        assert!(["/shop/eu/0", "/blog/a", "/shop"].into_iter().all(|path| create(path).is_ok()));
    }
}

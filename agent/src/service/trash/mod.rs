//! The trash: the data of destroyed volumes, kept for `--volume_trash_retention`. All calls are blocking.
//!
//! ```text
//! <work_dir>/volumes/trash/<id>.json   the record of an entry, written before its data moves
//! <root>/volumes/trash/<id>            its data, on the disk that had the volume
//! <mount>/.tepui-trash-<id>            the same on a MOUNT disk, until that gets another volume
//! ```
//!
//! Only root can enter these directories. A persistent volume is restored in two steps: an operator assigns it to a volume that
//! doesn't exist yet, and the CREATE of that volume takes the data. So no task ever sees the volume empty.

mod expiry;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use locking::lock;
use model::named_volumes::VolumePath;
use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::transfers::VolumeRef;
use model::{Resource, Timestamp};
use security::access::{self, AccessRecord, TeamId};
use serde::{Deserialize, Serialize};

use super::checkpoint::{CheckpointError, Directories, failed, remove_tree, replace_bytes};
use super::orphans::Orphan;
use super::paths::Paths;
use super::random::random;
use super::volume_dirs::{DESTROYED, VolumeDir, rename};

const TRASH: &str = "volumes/trash";

/// Serializes the changes of the checkpoint thread, the API and the sweeper.
static LOCK: Mutex<()> = Mutex::new(());

/// The stored record of a destroyed volume. Later versions may only add fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TrashEntry {
    pub(crate) id: String,
    /// The persistence id, or the path of a named volume.
    pub(crate) volume: String,
    pub(crate) is_named: bool,
    pub(crate) role: String,
    pub(crate) principal: Option<String>,
    /// The team that owned a named volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    team: Option<TeamId>,
    /// Size of the volume in MB.
    size: f64,
    /// Root of its PATH or MOUNT disk, as the agent's resources name it.
    disk: Option<String>,
    is_mount: bool,
    /// In seconds since the epoch.
    destroyed: f64,
    /// Its age in seconds when it was last stored. Earlier versions stored none, and went by `destroyed`.
    age: Option<f64>,
    /// Directory with the data.
    pub(crate) path: PathBuf,
    /// The volume whose CREATE takes the data.
    assigned: Option<Assignment>,
    /// When it was assigned, in seconds since the epoch.
    assigned_at: f64,
    /// The seconds since the assignment when it was last stored.
    assigned_age: Option<f64>,
    /// That CREATE has happened. The record stays until it expires, as a receipt.
    is_restored: bool,
    /// A restore, move or import has put it here, and only a purge deletes it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_kept: bool,
    /// It was out of reach when a restore replaced it, so it may have the only trace of later writes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_diverged: bool,
}

impl TrashEntry {
    /// The problem that a diverged copy is until a user restores or purges it.
    pub(super) fn divergence(&self) -> Option<Problem> {
        if !self.is_diverged {
            return None;
        }
        let id = &self.id;
        let cause =
            "a copy has returned after it was replaced, and may have writes that the current one lacks";
        let remedy = format!(
            "`tepui volume restore {id}` puts it beside the current one, to export it or go back to it; `tepui volume \
             purge {id}` erases it"
        );
        let subject = Subject::new("volume", &self.volume);
        let directory = self.volume.rsplit_once('/').unwrap_or_default().0;
        Some(Problem::warning(ProblemKind::VolumeDiverged, subject, cause, remedy).owned_by(directory))
    }

    /// Whether its team was deleted. A later team of the same name has no right to it.
    pub(crate) fn is_of_deleted_team(&self, grants: &AccessRecord) -> bool {
        let destroyed = Timestamp::ZERO + Duration::try_from_secs_f64(self.destroyed).unwrap_or_default();
        match &self.team {
            Some(team) => !grants.has_team(team),
            None => grants.is_of_deleted_team(&access::Path::of_role(&self.role, None), destroyed),
        }
    }
}

/// The volume into which an entry is restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) role: String,
    pub(crate) volume: String,
}

#[derive(Clone, Debug)]
pub(crate) struct Trash {
    /// Directory with the records.
    records: PathBuf,
}

fn read_record(file: &Path) -> Option<TrashEntry> {
    serde_json::from_slice(&fs::read(file).ok()?).ok()
}

fn now_secs() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

impl Trash {
    pub(crate) fn new(paths: &Paths) -> Trash {
        Trash { records: paths.work_dir().join(TRASH) }
    }

    /// The entries that have data or were restored, oldest first.
    pub(crate) fn list(&self) -> Vec<TrashEntry> {
        let _guard = lock(&LOCK);
        self.read_records().into_iter().filter(|entry| entry.is_restored || entry.path.exists()).collect()
    }

    fn read_records(&self) -> Vec<TrashEntry> {
        let files =
            fs::read_dir(&self.records).into_iter().flatten().filter_map(|file| Some(file.ok()?.path()));
        let files = files.filter(|file| file.extension().is_some_and(|extension| extension == "json"));
        let mut entries: Vec<TrashEntry> = files.filter_map(|file| read_record(&file)).collect();
        entries.sort_by(|a, b| a.destroyed.total_cmp(&b.destroyed));
        entries
    }

    /// The newest entry with data for which a condition holds.
    fn find(&self, is_wanted: impl Fn(&TrashEntry) -> bool) -> Option<TrashEntry> {
        let mut newest_first = self.read_records().into_iter().rev();
        newest_first.find(|entry| !entry.is_restored && is_wanted(entry) && entry.path.exists())
    }

    fn record_file(&self, entry: &TrashEntry) -> PathBuf {
        self.records.join(format!("{}.json", entry.id))
    }

    fn store(&self, entry: &TrashEntry) -> Result<(), CheckpointError> {
        let file = self.record_file(entry);
        let json = serde_json::to_vec(entry).map_err(|error| failed("write", &file, error.into()))?;
        Directories::write_in(&self.records, || replace_bytes(&file, &json))
    }

    /// Moves the data of a destroyed volume here, unless that was done before. A full disk has no room for that, and
    /// the data is deleted.
    pub(super) fn add(&self, volume: &Resource, directory: &VolumeDir) -> Result<(), CheckpointError> {
        let _guard = lock(&LOCK);
        let name = volume.volume_id().unwrap_or_default();
        or_delete(self.move_in(volume, directory), name, || directory.delete_files())
    }

    /// Like [`Trash::add`], for a named volume. Unless `may_erase` is set, a full disk is an error.
    pub(super) fn add_named(
        &self,
        volume: &VolumePath,
        directory: &Path,
        team: Option<TeamId>,
        may_erase: bool,
    ) -> Result<(), CheckpointError> {
        let _guard = lock(&LOCK);
        let id = hex::encode(random::<6>());
        let entry = TrashEntry {
            path: self.records.join(&id),
            id,
            volume: volume.to_string(),
            is_named: true,
            team,
            role: volume.role().to_owned(),
            destroyed: now_secs(),
            age: Some(0.0),
            ..TrashEntry::default()
        };
        tracing::info!(%volume, id = entry.id, "moving a named volume to the trash");
        let moved = self.store(&entry).and_then(|()| rename(directory, &entry.path));
        if may_erase { or_delete(moved, &entry.volume, || remove_tree(directory)) } else { moved }
    }

    /// Moves a directory to the trash, as an entry that never expires.
    pub(super) fn keep(
        &self,
        volume: &VolumeRef,
        directory: &Path,
        team: Option<TeamId>,
    ) -> Result<TrashEntry, CheckpointError> {
        self.keep_replaced(volume, directory, team, false)
    }

    /// Like [`Trash::keep`], for a copy that may have [diverged](TrashEntry::divergence) from its successor.
    pub(super) fn keep_replaced(
        &self,
        volume: &VolumeRef,
        directory: &Path,
        team: Option<TeamId>,
        is_diverged: bool,
    ) -> Result<TrashEntry, CheckpointError> {
        let _guard = lock(&LOCK);
        let id = hex::encode(random::<6>());
        let entry = TrashEntry {
            path: self.records.join(&id),
            id,
            volume: volume.name.clone(),
            is_named: volume.path().is_some(),
            team,
            role: volume.role.clone(),
            destroyed: now_secs(),
            age: Some(0.0),
            is_kept: true,
            is_diverged,
            ..TrashEntry::default()
        };

        self.store(&entry)?;
        rename(directory, &entry.path)?;
        Ok(entry)
    }

    /// Lets `fill` give a replaced copy other data, which no purge can interrupt. Returns false if there is no such entry.
    pub(super) fn refill<E: From<CheckpointError>>(
        &self,
        is_wanted: impl Fn(&TrashEntry) -> bool,
        fill: impl FnOnce(&TrashEntry) -> Result<(), E>,
    ) -> Result<bool, E> {
        let _guard = lock(&LOCK);
        let Some(entry) = self.find(|entry| entry.is_kept && is_wanted(entry)) else { return Ok(false) };

        let entry = TrashEntry { destroyed: now_secs(), age: Some(0.0), ..entry };
        self.store(&entry)?;
        fill(&entry).map(|()| true)
    }

    /// Adds the copy of an orphaned directory, which is about to be assigned. Returns its id.
    pub(super) fn add_copy(
        &self,
        orphan: &Orphan,
        role: &str,
        copy: &Path,
    ) -> Result<String, CheckpointError> {
        let _guard = lock(&LOCK);
        let id = hex::encode(random::<6>());
        let entry = TrashEntry {
            path: orphan.root.join(TRASH).join(&id),
            id,
            volume: format!("copy-of-{}", orphan.volume),
            role: role.to_owned(),
            disk: orphan.disk.clone(),
            destroyed: now_secs(),
            age: Some(0.0),
            assigned_at: now_secs(),
            assigned_age: Some(0.0),
            ..TrashEntry::default()
        };
        self.store(&entry)?;
        rename(copy, &entry.path).map(|()| entry.id)
    }

    /// Moves the data of an entry to a directory that doesn't exist. Returns false if there is no such entry.
    pub(super) fn move_out(&self, id: &str, to: &Path) -> Result<bool, CheckpointError> {
        let _guard = lock(&LOCK);
        let Some(entry) = self.find(|entry| entry.id == id) else { return Ok(false) };
        rename(&entry.path, to)?;
        tracing::info!(volume = entry.volume, "restored a volume from the trash");
        remove_tree(&self.record_file(&entry)).map(|()| true)
    }

    /// Writes the record of a destroyed persistent volume, and then moves its data to the trash of the same disk.
    fn move_in(&self, volume: &Resource, directory: &VolumeDir) -> Result<(), CheckpointError> {
        let id = hex::encode(random::<6>());
        // Only a MOUNT disk has no `root`. On other disks, a missing directory was moved already.
        let path = match &directory.root {
            Some(_) if !directory.path.exists() => return Ok(()),
            Some(root) => root.join(TRASH).join(&id),
            None => directory.find()?.join(format!(".tepui-trash-{id}")),
        };

        let is_mount = directory.root.is_none();
        // A crash may have interrupted the move of a MOUNT disk's files.
        let interrupted = if is_mount {
            self.find(|entry| entry.is_mount && entry.path.parent() == path.parent())
        } else {
            None
        };

        let persistence = volume.kind.disk.as_ref().and_then(|disk| disk.persistence.as_ref());
        let entry = interrupted.unwrap_or_else(|| TrashEntry {
            id,
            volume: volume.volume_id().unwrap_or_default().to_owned(),
            role: volume.reserved_for().to_string(),
            principal: persistence.and_then(|persistence| persistence.principal.clone()),
            size: volume.size().as_f64(),
            disk: super::volume_dirs::source_root(volume).map(str::to_owned),
            is_mount,
            destroyed: now_secs(),
            age: Some(0.0),
            path,
            ..TrashEntry::default()
        });

        self.store(&entry)?;
        if is_mount {
            Directories::default().make(&entry.path)?;
            move_children(&directory.find()?, &entry.path)?;
        } else {
            rename(&directory.path, &entry.path)?;
        }
        tracing::info!(volume = entry.volume, id = entry.id, path = %entry.path.display(), "moved a destroyed volume to the trash");
        Ok(())
    }

    /// Assigns an entry to a future volume. Returns false if there is no such entry.
    pub(crate) fn assign(&self, id: &str, assignment: Assignment) -> Result<bool, CheckpointError> {
        let _guard = lock(&LOCK);
        let Some(entry) = self.find(|entry| entry.id == id) else { return Ok(false) };
        self.store(&TrashEntry {
            assigned: Some(assignment),
            assigned_at: now_secs(),
            assigned_age: Some(0.0),
            ..entry
        })
        .map(|()| true)
    }

    /// Prepares the directory of a new volume: moves the entry that is assigned to it there. A MOUNT disk belongs to the
    /// new volume as a whole, so any other entry on it is deleted.
    pub(super) fn prepare(&self, volume: &Resource, directory: &VolumeDir) -> Result<(), CheckpointError> {
        let _guard = lock(&LOCK);
        let role = volume.reserved_for().to_string();
        let assigned = Some(Assignment { role, volume: volume.volume_id().unwrap_or_default().to_owned() });

        // Where an entry on this disk would be. A MOUNT disk has no `root`, and keeps it in its top directory.
        let parent = match &directory.root {
            Some(_) if directory.path.exists() => return Ok(()),
            Some(root) => root.join(TRASH),
            None => directory.find()?,
        };
        let is_here = |entry: &TrashEntry| entry.path.parent() == Some(&parent);
        let Some(entry) = self.find(|entry| is_here(entry) && (entry.is_mount || entry.assigned == assigned))
        else {
            return Ok(());
        };

        if entry.assigned != assigned {
            return self.remove(&entry, "its MOUNT disk gets a new volume").map(drop);
        }

        if entry.is_mount {
            move_children(&entry.path, &parent)?;
            fs::remove_dir(&entry.path).map_err(|error| failed("remove", &entry.path, error))?;
        } else {
            rename(&entry.path, &directory.path)?;
        }

        tracing::info!(volume = entry.volume, to = volume.volume_id(), "restored a volume from the trash");
        self.store(&TrashEntry { is_restored: true, ..entry })
    }

    /// Deletes an entry with its data. Returns false if there is no such entry.
    pub(crate) fn purge(&self, id: &str, why: &str) -> Result<bool, CheckpointError> {
        self.purge_matching(|entry| entry.id == id, why)
    }

    /// Deletes the first entry that matches; false if there is none. Data that was moved aside is deleted outside the lock.
    fn purge_matching(
        &self,
        matches: impl Fn(&TrashEntry) -> bool,
        why: &str,
    ) -> Result<bool, CheckpointError> {
        let guard = lock(&LOCK);
        let Some(entry) = self.read_records().into_iter().find(matches) else {
            return Ok(false);
        };
        let leftover = self.remove(&entry, why)?;
        drop(guard);
        leftover.map_or(Ok(()), |leftover| remove_tree(&leftover)).map(|()| true)
    }

    /// Removes an entry. Returns a directory that the caller has to delete, which may take long.
    fn remove(&self, entry: &TrashEntry, why: &str) -> Result<Option<PathBuf>, CheckpointError> {
        if entry.path.exists() {
            tracing::info!(volume = entry.volume, id = entry.id, "deleting a volume in the trash: {why}");
        }
        // The data is at `<root>/volumes/trash/<id>`.
        let root = if entry.is_mount { None } else { entry.path.ancestors().nth(3) };
        // A full disk may have no room for the `destroyed` directory; then the data is deleted in place.
        let leftover = root
            .map(|root| root.join(DESTROYED).join(&entry.id))
            .filter(|to| rename(&entry.path, to).is_ok());
        if leftover.is_none() {
            remove_tree(&entry.path)?;
        }
        remove_tree(&self.record_file(entry))?;
        Ok(leftover)
    }
}

/// Deletes a volume if its move to the trash has failed because the disk is full.
fn or_delete(
    moved: Result<(), CheckpointError>,
    volume: &str,
    delete: impl FnOnce() -> Result<(), CheckpointError>,
) -> Result<(), CheckpointError> {
    match moved {
        Err(CheckpointError::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull => {
            tracing::warn!(volume, "deleting a destroyed volume at once: the disk is full");
            delete()
        }
        moved => moved,
    }
}

/// Moves everything in a directory into another one on the same filesystem, durably. One may contain the other.
fn move_children(from: &Path, to: &Path) -> Result<(), CheckpointError> {
    let move_all = || -> io::Result<()> {
        let children = fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()?;
        for child in children.iter().filter(|child| child.path() != to) {
            fs::rename(child.path(), to.join(child.file_name()))?;
        }
        Ok(rustix::fs::syncfs(File::open(to)?)?)
    };
    move_all().map_err(|error| failed("move the files in", from, error))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::os::unix::fs::MetadataExt as _;

    use serving::clock;

    use super::expiry::MIN_RETENTION;
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn volume(paths: &Paths, role: &str, id: &str) -> (Resource, VolumeDir) {
        let json = serde_json::json!({
            "name": "disk", "type": "SCALAR", "scalar": {"value": 1},
            "reservations": [{"type": "DYNAMIC", "role": role}], "disk": {"persistence": {"id": id}},
        });
        let volume =
            Resource::from_wire(&wire::json::from_slice(json.to_string().as_bytes()).unwrap()).unwrap();
        let directory = VolumeDir::of(paths, &volume).unwrap();
        (volume, directory)
    }

    /// A trash with these volumes, each with its id in the file `data`.
    fn with_entries(ids: &[&str]) -> (tempfile::TempDir, Paths, Trash) {
        let work = tempfile::tempdir().unwrap();
        let paths = Paths::new(work.path());
        let trash = Trash::new(&paths);
        for id in ids {
            let (volume, directory) = volume(&paths, "db", id);
            directory.create().unwrap();
            fs::write(directory.path.join("data"), id).unwrap();
            // The second call is that of a restarted agent.
            (0..2).for_each(|_| trash.add(&volume, &directory).unwrap());
            assert!(!directory.path.exists());
        }
        (work, paths, trash)
    }

    #[test]
    fn trashed_data_is_restored_only_to_the_assigned_volume() {
        let (_work, paths, trash) = with_entries(&["old"]);
        assert_eq!(fs::metadata(&trash.records).unwrap().mode() & 0o777, 0o700);
        let assignment = Assignment { role: "db".to_owned(), volume: "new".to_owned() };
        assert!(trash.assign(&trash.list()[0].id, assignment).unwrap());
        // Neither expiry nor a full disk takes the data away from a restore.
        trash.sweep(clock::now(), &mut BTreeMap::new(), Duration::ZERO, |_| true);
        for (role, id, is_restored) in [("db", "old", false), ("web", "new", false), ("db", "new", true)] {
            let (volume, directory) = volume(&paths, role, id);
            trash.prepare(&volume, &directory).unwrap();
            assert_eq!(directory.path.join("data").exists(), is_restored, "{role} {id}");
            assert_eq!(trash.list()[0].is_restored, is_restored);
        }
        trash.store(&TrashEntry { assigned_at: 0.0, assigned_age: None, ..trash.list().remove(0) }).unwrap();
        trash.sweep(clock::now(), &mut BTreeMap::new(), Duration::ZERO, |_| true);
        assert!(trash.list().is_empty() && volume(&paths, "db", "new").1.path.join("data").exists());
    }

    #[test]
    fn named_volume_is_not_evicted_right_after_its_deletion() {
        let (work, _, trash) = with_entries(&[]);
        let directory = work.path().join("data");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("large"), vec![1; 2 << 20]).unwrap();
        trash.add_named(&"/data".parse().unwrap(), &directory, None, false).unwrap();
        trash.sweep(clock::now(), &mut BTreeMap::new(), DAY, |_| true);
        let entry = trash.list().remove(0);
        trash.store(&TrashEntry { age: Some(MIN_RETENTION.as_secs_f64()), ..entry }).unwrap();
        trash.sweep(clock::now(), &mut BTreeMap::new(), DAY, |_| true);
        assert!(trash.list().is_empty());
    }

    #[test]
    fn a_diverged_copy_is_a_problem_until_it_is_purged() {
        let (work, paths, trash) = with_entries(&[]);
        for (name, is_diverged) in [("moved", false), ("returned", true)] {
            let directory = work.path().join(name);
            fs::create_dir(&directory).unwrap();
            fs::write(directory.join("large"), vec![1; 2 << 20]).unwrap();
            let volume = VolumeRef::named(&format!("/shop/{name}").parse().unwrap());
            trash.keep_replaced(&volume, &directory, None, is_diverged).unwrap();
        }
        let mut ages = BTreeMap::new();
        for now in [clock::now(), clock::now().after(400 * DAY)] {
            trash.sweep(now, &mut ages, Duration::ZERO, |_| true);
        }
        let problems = || Vec::from_iter(Trash::new(&paths).list().iter().filter_map(TrashEntry::divergence));
        let [problem] = &problems()[..] else { panic!("{:?}", problems()) };
        assert_eq!(
            (problem.subject.name.as_str(), problem.path.as_deref()),
            ("/shop/returned", Some("/shop"))
        );
        let entry = trash.list().into_iter().find(|entry| problem.remedy.contains(&entry.id)).unwrap();
        assert!(trash.purge(&entry.id, "a test").unwrap() && problems().is_empty());
    }

    #[test]
    fn entries_expire_by_measured_time_which_outlasts_a_restart() {
        let (_work, _, trash) = with_entries(&["a"]);
        let mut now = clock::now();
        // Each process starts with a clock that is months ahead of the last, and then sees it jump.
        for (hours, is_kept) in [(10, true), (10, true), (5, false)] {
            let mut ages = BTreeMap::new();
            for passed in [0, 0, hours] {
                now = now.after(Duration::from_secs(passed * 3600));
                now.wall = now.wall + 90 * DAY;
                trash.sweep(now, &mut ages, DAY, |_| false);
            }
            assert_eq!(trash.list().len(), usize::from(is_kept));
        }
    }

    #[test]
    fn trash_entries_expire_and_the_oldest_are_evicted() {
        let (work, _, trash) = with_entries(&["a", "b", "c"]);
        let volumes = || trash.list().into_iter().map(|entry| entry.volume).collect::<Vec<_>>();
        trash.sweep(clock::now(), &mut BTreeMap::new(), DAY, |_| true);
        for entry in trash.list() {
            fs::write(entry.path.join("large"), vec![1; 2 << 20]).unwrap();
        }
        trash.sweep(clock::now(), &mut BTreeMap::new(), DAY, |_| false);
        assert_eq!(volumes(), ["a", "b", "c"]);
        trash.sweep(clock::now(), &mut BTreeMap::new(), DAY, |_| volumes().len() > 2);
        assert_eq!(volumes(), ["b", "c"]);
        trash.sweep(clock::now(), &mut BTreeMap::new(), Duration::ZERO, |_| false);
        for directory in [TRASH, DESTROYED] {
            assert_eq!(fs::read_dir(work.path().join(directory)).unwrap().count(), 0);
        }
    }
}

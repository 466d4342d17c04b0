//! Orphaned directories: those in `volumes/roles` of which the agent has no record. Mesos leaves them in a reused work
//! directory or on a PATH disk, and operators copy them there. All calls are blocking.
//!
//! The agent never changes or deletes one, since Mesos may return to it. An app gets a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use model::Resources;
use model::volumes::transfers::VolumeRef;
use serde::Serialize;

use super::paths::Paths;
use super::volume_dirs::{ROLES, VolumeDir, disk_root, source_root};

/// Maximum number of directories that are listed.
const MAX_ORPHANS: usize = 1000;

static ARE_PRESENT: AtomicBool = AtomicBool::new(false);

#[derive(Debug, Serialize)]
pub(crate) struct Orphan {
    /// The persistence id.
    pub(super) volume: String,
    pub(super) role: String,
    pub(super) path: PathBuf,
    /// Root of its PATH disk, as the agent's resources name it.
    pub(super) disk: Option<String>,
    /// The directory that contains `volumes`.
    #[serde(skip)]
    pub(super) root: PathBuf,
    /// Only on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<Content>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Content {
    /// Without the directory itself.
    entries: u64,
    bytes: u64,
    /// The newest ctime in nanoseconds. Unlike mtime, no copy can preserve it.
    changed: i64,
    /// Whether a copy that preserves times has not finished. Such a program sets the mtime of an entry last, so until then
    /// it equals the ctime.
    is_unfinished: bool,
}

impl Orphan {
    /// Fills in the content, if this is the directory with that persistence id.
    pub(crate) fn measure(&mut self, id: &str) {
        if self.volume != id {
            return;
        }

        let mut content = Content::default();
        // The trailing `.` follows a symlink at the top, which `symlink_metadata` otherwise wouldn't.
        let mut pending = vec![self.path.join(".")];
        let mut has_preserved_time = false;
        let mut has_fresh_time = false;
        while let Some(path) = pending.pop() {
            let Ok(metadata) = path.symlink_metadata() else { continue };
            let changed =
                metadata.ctime().saturating_mul(1_000_000_000).saturating_add(metadata.ctime_nsec());
            content.changed = content.changed.max(changed);

            if let Ok(modified) = metadata.modified()
                && let Ok(created) = metadata.created()
            {
                has_preserved_time |= modified < created;
            }
            has_fresh_time |=
                metadata.mtime() == metadata.ctime() && metadata.mtime_nsec() == metadata.ctime_nsec();

            if metadata.is_dir() {
                let count_before = pending.len();
                pending.extend(fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
                content.entries += (pending.len() - count_before) as u64;
            } else {
                content.bytes += metadata.len();
            }
        }

        content.is_unfinished = has_preserved_time && has_fresh_time;
        self.content = Some(content);
    }
}

/// The orphaned directories of an agent with these resources.
pub(crate) fn list(paths: &Paths, total: &Resources) -> Vec<Orphan> {
    let volume_dirs: BTreeSet<PathBuf> =
        total.volumes().filter_map(|volume| Some(VolumeDir::of(paths, volume).ok()?.path)).collect();
    let disks = total.iter().filter(|disk| !disk.is_on_mount_disk());
    let roots: BTreeMap<PathBuf, Option<&str>> =
        disks.map(|disk| (disk_root(paths, disk), source_root(disk))).collect();

    let mut orphans = Vec::new();
    for (root, disk) in roots {
        for (role, directory) in subdirectories(&root.join(ROLES)) {
            // Mesos: a `/` in the role becomes a space.
            let role = role.replace(' ', "/");
            for (name, path) in subdirectories(&directory).filter(|(_, path)| !volume_dirs.contains(path)) {
                let volume = VolumeRef { role: role.clone(), name };
                if volume.is_valid() {
                    let disk = disk.map(str::to_owned);
                    orphans.push(Orphan {
                        volume: volume.name,
                        role: volume.role,
                        path,
                        disk,
                        root: root.clone(),
                        content: None,
                    });
                }
                if orphans.len() == MAX_ORPHANS {
                    return orphans;
                }
            }
        }
    }

    orphans
}

fn subdirectories(directory: &Path) -> impl Iterator<Item = (String, PathBuf)> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let paths_by_name =
        entries.filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())));
    paths_by_name.filter(|(_, path)| path.is_dir())
}

/// Updates [`are_present`].
pub(super) fn note_presence(paths: &Paths, total: &Resources) {
    ARE_PRESENT.store(!list(paths, total).is_empty(), Ordering::Relaxed);
}

/// Whether the last check found orphaned directories. In a large cluster, clients ask only the agents that report some.
pub(super) fn are_present() -> bool {
    ARE_PRESENT.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_copy_is_unfinished_until_all_its_times_are_set() {
        let work = tempfile::tempdir().unwrap();
        let directory = work.path().join(ROLES).join("db/data");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("rows"), "42").unwrap();
        let is_unfinished = || {
            let mut orphan = list(
                &Paths::new(work.path()),
                &Resources::from_iter([model::Resource::scalar(
                    "disk",
                    model::Milli::from_f64(1.0).unwrap(),
                )]),
            )
            .remove(0);
            orphan.measure("data");
            orphan.content.unwrap().is_unfinished
        };
        let set_time =
            |path: PathBuf| fs::File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert!(!is_unfinished(), "an original");
        set_time(directory.join("rows"));
        assert!(is_unfinished());
        set_time(directory);
        assert!(!is_unfinished());
    }

    #[test]
    fn only_directories_without_a_record_are_orphans() {
        let work = tempfile::tempdir().unwrap();
        for directory in ["db/known", "db/a#data#1", "shop eu/known", "-no-role/b"] {
            fs::create_dir_all(work.path().join(ROLES).join(directory)).unwrap();
        }
        fs::write(work.path().join(ROLES).join("db/file"), "").unwrap();
        fs::create_dir_all(work.path().join("ssd").join(ROLES).join("db/known")).unwrap();
        let disks = [
            json!({"persistence": {"id": "known"}}),
            json!({"source": {"type": "PATH", "path": {"root": "ssd"}}}),
        ];
        let resources = disks.map(|disk| {
            let json = json!({
                "name": "disk", "type": "SCALAR", "scalar": {"value": 1},
                "reservations": [{"type": "DYNAMIC", "role": "db"}], "disk": disk,
            });
            wire::json::from_slice(json.to_string().as_bytes()).unwrap()
        });
        let found = list(&Paths::new(work.path()), &Resources::from_wire(&resources).unwrap());
        let mut found = Vec::from_iter(
            found.iter().map(|orphan| (&*orphan.role, &*orphan.volume, orphan.disk.as_deref())),
        );
        found.sort_unstable();
        assert_eq!(
            found,
            [("db", "a#data#1", None), ("db", "known", Some("ssd")), ("shop/eu", "known", None)]
        );
    }
}

//! The files with the [marks](model::volumes::marks) of volumes. All calls are blocking.
//!
//! ```text
//! <work_dir>/volumes/named/<path>/mark   of a named volume
//! <root>/volumes/marks/<role>/<id>/mark  of a persistent one
//! ```
//!
//! A volume on a MOUNT disk is the whole file system, so its mark is in the work directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use locking::lock;
use model::Resource;
use model::volumes::marks::{Marking, Reverted, is_reverted};

use super::checkpoint::{CheckpointError, Directories, replace_bytes};
use super::paths::Paths;
use super::volume_dirs::VolumeDir;

const MARK_FILE: &str = "mark";
/// Bounds [`SYNCED`], which outlives deleted volumes.
const MAX_SYNCED: usize = 10_000;

/// The marks that are known to be on disk, by directory.
static SYNCED: Mutex<BTreeMap<PathBuf, u64>> = Mutex::new(BTreeMap::new());

pub(crate) struct VolumeMark {
    /// The volume's path or persistence id.
    name: String,
    directory: PathBuf,
    /// Exists as long as the volume's disk is mounted.
    witness: PathBuf,
}

impl VolumeMark {
    pub(crate) fn named(name: String, directory: &Path, id_file: &str) -> VolumeMark {
        VolumeMark { name, directory: directory.to_owned(), witness: directory.join(id_file) }
    }

    pub(crate) fn persistent(paths: &Paths, volume: &Resource) -> Result<VolumeMark, CheckpointError> {
        let place = VolumeDir::of(paths, volume)?;
        let name = volume.volume_id().unwrap_or_default().to_owned();
        let role = volume.reserved_for().as_str().replace('/', " ");
        let root = place.root.as_deref().unwrap_or(paths.work_dir());
        let directory = root.join("volumes/marks").join(role).join(&name);
        Ok(VolumeMark { name, directory, witness: place.find()? })
    }

    /// 0 if the volume has no mark, and `None` if that can't be told.
    fn read(&self) -> Option<u64> {
        match fs::read_to_string(self.directory.join(MARK_FILE)) {
            Ok(text) => text.trim().parse().ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.witness.exists() => Some(0),
            Err(_) => None,
        }
    }

    /// The mark for the master, which no power cut may take back. Its writer may have been killed before its own sync.
    pub(crate) fn read_synced(&self) -> Option<u64> {
        let mark = self.read()?;
        if mark == 0 || lock(&SYNCED).get(&self.directory) == Some(&mark) {
            return Some(mark);
        }

        File::open(&self.directory).and_then(|directory| directory.sync_all()).ok()?;
        let mut synced = lock(&SYNCED);
        if synced.len() >= MAX_SYNCED {
            synced.clear();
        }
        synced.insert(self.directory.clone(), mark);
        Some(mark)
    }

    /// Fails if the volume has a lower mark than the master expects.
    pub(crate) fn check(&self, expected: Option<u64>) -> Result<(), Reverted> {
        if is_reverted(expected, self.read()) { Err(Reverted(self.name.clone())) } else { Ok(()) }
    }

    /// Writes the next mark, and returns it. The caller keeps other writers away.
    pub(crate) fn raise(&self, marking: &Marking) -> Result<u64, CheckpointError> {
        let mark = marking.next(&self.name, self.read());
        // A new directory must be durable before a reader can find a mark in it.
        let mut directories = Directories::default();
        directories.make(&self.directory)?;
        directories.sync()?;

        let write = || replace_bytes(&self.directory.join(MARK_FILE), format!("{mark}\n").as_bytes());
        Directories::write_in(&self.directory, write)?;
        Ok(mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_counts_only_if_it_was_written_and_can_be_read() {
        let volume = tempfile::tempdir().unwrap();
        let mark = VolumeMark::named("/data".to_owned(), volume.path(), "id");
        let marking = Marking { time_ms: 7, ..Marking::default() };
        assert_eq!(mark.read_synced(), None, "an empty mount point");

        fs::write(volume.path().join("id"), "").unwrap();
        assert!(mark.check(None).is_ok() && mark.check(Some(7)).is_err());
        assert_eq!(mark.raise(&marking).unwrap(), 7);
        assert!(mark.check(Some(7)).is_ok() && mark.check(Some(8)).is_err());

        fs::create_dir(volume.path().join("mark.tmp")).unwrap();
        assert!(mark.raise(&marking).is_err());
        assert_eq!(mark.read_synced(), Some(7));

        fs::write(volume.path().join(MARK_FILE), "").unwrap();
        assert!(mark.read_synced().is_none() && mark.check(Some(8)).is_ok());
    }
}

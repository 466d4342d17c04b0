//! The receipt of a volume's last install, by which a restarted agent knows whether that has happened.
//!
//! A file can't be written together with the rename that puts the data in place. So the receipt is written first, and
//! names the directory that is about to become `data`. It counts only once `data` is that directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

use model::named_volumes::VolumePath;
use model::stack_restores::VolumeData;
use serde::{Deserialize, Serialize};

use super::project_records::{load, store};
use super::{NamedVolumeError, NamedVolumes, lock_for_change};
use crate::service::checkpoint::{CheckpointError, failed};

pub(super) const RECEIPT_FILE: &str = "installed";

/// It is stored, so later versions may only add fields.
#[derive(Serialize, Deserialize)]
struct Receipt {
    /// The run of the job that has staged the data.
    run: String,
    /// `None` for a new volume, whose receipt arrives in the same rename as its data.
    data: Option<Inode>,
    /// The entry of the trash that gets the volume's former data.
    #[serde(default)]
    displaced: Option<String>,
}

/// What identifies a directory across renames and reboots.
#[derive(PartialEq, Serialize, Deserialize)]
struct Inode {
    number: u64,
    /// Tells a reused number apart. Not every file system has it.
    created: Option<SystemTime>,
}

impl Inode {
    /// `None` if nothing is at this path.
    fn at(path: &Path) -> Result<Option<Inode>, CheckpointError> {
        match fs::symlink_metadata(path) {
            Ok(metadata) => Ok(Some(Inode { number: metadata.ino(), created: metadata.created().ok() })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed("find", path, error)),
        }
    }
}

/// Writes the receipt of a new volume into its staged directory.
pub(super) fn announce_volume(staged: &Path, run: &str) -> Result<(), NamedVolumeError> {
    store(staged, RECEIPT_FILE, &Receipt { run: run.to_owned(), data: None, displaced: None })
}

/// Writes the receipt for `new_data`, which is about to become the data of the volume in `directory`.
pub(super) fn announce_data(
    directory: &Path,
    new_data: &Path,
    run: &str,
    displaced: Option<&str>,
) -> Result<(), NamedVolumeError> {
    let inode =
        Inode::at(new_data)?.ok_or_else(|| failed("find", new_data, io::ErrorKind::NotFound.into()))?;
    store(
        directory,
        RECEIPT_FILE,
        &Receipt { run: run.to_owned(), data: Some(inode), displaced: displaced.map(str::to_owned) },
    )
}

impl NamedVolumes {
    /// The id of a volume, if its last install has put the data of this run in place. Fails if that can't be told.
    pub(crate) fn find_installed(
        &self,
        path: &VolumePath,
        run: &str,
    ) -> Result<Option<String>, NamedVolumeError> {
        let _guard = lock_for_change();
        if self.find_receipt(path, run)?.is_none() {
            return Ok(None);
        }
        Ok(Some(self.read_id(path)?.map_or_else(|| self.write_id(path, None), Ok)?))
    }

    /// Like [`Self::find_installed`], but returns where the volume's former data is.
    pub(crate) fn find_displaced(
        &self,
        path: &VolumePath,
        run: &str,
    ) -> Result<Option<VolumeData>, NamedVolumeError> {
        let _guard = lock_for_change();
        Ok(self.find_receipt(path, run)?.map(|receipt| match receipt {
            Receipt { displaced: Some(id), .. } => VolumeData::Replaced(id),
            Receipt { data: Some(_), .. } => VolumeData::Unused,
            Receipt { data: None, .. } => VolumeData::Lost,
        }))
    }

    fn find_receipt(&self, path: &VolumePath, run: &str) -> Result<Option<Receipt>, NamedVolumeError> {
        let directory = self.directory(path);
        let receipt: Option<Receipt> =
            load(&directory, RECEIPT_FILE).map_err(|error| failed("read", &directory, error))?;
        let Some(receipt) = receipt.filter(|receipt| receipt.run == run) else { return Ok(None) };
        if !self.verify(path) {
            return Err(NamedVolumeError::Lost(path.clone()));
        }
        if receipt.data.is_some() && receipt.data != Inode::at(&directory.join("data"))? {
            return Ok(None);
        }
        // The last process may have exited between the rename and its sync.
        let synced = File::open(&directory).and_then(|handle| Ok(rustix::fs::syncfs(handle)?));
        synced.map_err(|error| failed("write", &directory, error))?;
        Ok(Some(receipt))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::paths::Paths;

    #[test]
    fn a_restarted_agent_knows_exactly_what_it_has_installed() {
        for is_created_first in [false, true] {
            let work = tempfile::tempdir().unwrap();
            // The store has no state in memory, so each call is like one of a new process.
            let volumes = NamedVolumes::new(&Paths::new(work.path()));
            let path: VolumePath = "/shop/data".parse().unwrap();
            let directory = volumes.directory(&path);
            let stage = |run: &str| {
                let staged = work.path().join(run);
                fs::create_dir_all(staged.join("data")).unwrap();
                fs::write(staged.join("data/file"), run).unwrap();
                staged
            };
            let installed = |run: &str| volumes.find_installed(&path, run).unwrap();
            if is_created_first {
                volumes.create(&path).unwrap();
            }
            for run in ["first", "second"] {
                assert_eq!(installed(run), None);
                let id = volumes.install(&path, &stage(run), run, true, None).unwrap();
                fs::write(directory.join("data/later"), "").unwrap();
                assert_eq!(installed(run), Some(id));
            }
            assert!(volumes.install(&path, &stage("refused"), "refused", false, None).is_err());
            assert_eq!(installed("refused"), None);
            assert!(installed("second").is_some());

            // The agent is killed between the receipt and the rename, and then just after the rename.
            let new_data = stage("third").join("data");
            announce_data(&directory, &new_data, "third", None).unwrap();
            assert_eq!(installed("third"), None);
            fs::rename(directory.join("data"), work.path().join("old")).unwrap();
            fs::rename(new_data, directory.join("data")).unwrap();
            assert!(installed("third").is_some());

            // Without its data, the volume doesn't say.
            fs::remove_dir_all(directory.join("data")).unwrap();
            assert!(volumes.find_installed(&path, "third").is_err());
        }
    }
}

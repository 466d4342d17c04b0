//! The records of which files came from a Compose project. They describe one state of a volume's data, so they follow
//! it through backups, archives and moves.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::NamedVolumeError;
use crate::service::checkpoint::{Directories, failed, remove_tree, replace_bytes};
use crate::service::volume_dirs::rename;

/// The record of files that travelled as secrets.
const RECORD_FILE: &str = "copied";
/// The record of files from an image. It takes precedence.
const STATE_FILE: &str = "copied-image";
/// Their names, beside `data`.
pub(crate) const PROJECT_RECORDS: [&str; 2] = [RECORD_FILE, STATE_FILE];

/// A file as it was copied last. It is stored, so later versions may only add fields.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Copied {
    pub hash: String,
    pub is_executable: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_access: Option<OwnAccess>,
    /// The project no longer has it, and it stays as data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kept: bool,
}

/// The mode and owner of a file that [keeps them](model::project_files::keeps_access).
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OwnAccess {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

/// The last copy. It is stored, so later versions may only add fields.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The directories of the image's layers, which are named by their content; empty for secrets.
    pub layers: Vec<PathBuf>,
    pub files: BTreeMap<String, Copied>,
    /// The files of the layers that weren't copied, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<BTreeSet<String>>,
}

impl Record {
    /// Loads the record of files from an image, or else that of files from secrets. It is empty if neither exists.
    pub fn load(volume: &Path) -> io::Result<Record> {
        if volume.join(STATE_FILE).exists() {
            load(volume, STATE_FILE)
        } else {
            Ok(Record { files: load(volume, RECORD_FILE)?, ..Record::default() })
        }
    }

    /// The hash of a file in one of the recorded layers, if it was copied from there.
    pub fn hash_in_layers(&self, path: &str) -> Option<&str> {
        if self.skipped.as_ref()?.contains(path) {
            return None;
        }
        Some(&self.files.get(path)?.hash)
    }

    /// Stores the record in the file for its source. For secrets, removes the image's record, which would take precedence.
    pub fn store(&self, volume: &Path) -> Result<(), NamedVolumeError> {
        if !self.layers.is_empty() {
            return store(volume, STATE_FILE, self);
        }
        store(volume, RECORD_FILE, &self.files)?;
        Ok(remove_tree(&volume.join(STATE_FILE))?)
    }
}

pub(super) fn store(volume: &Path, file: &str, value: &impl Serialize) -> Result<(), NamedVolumeError> {
    let file = volume.join(file);
    let json = serde_json::to_vec(value).map_err(|error| failed("write", &file, io::Error::from(error)))?;
    Ok(Directories::write_in(volume, || replace_bytes(&file, &json))?)
}

/// Reads a JSON file beside a volume's data. A missing or invalid file yields the default value.
pub(super) fn load<T: DeserializeOwned + Default>(volume: &Path, file: &str) -> io::Result<T> {
    match fs::read(volume.join(file)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        // Without the record, all files count as written by containers.
        read => Ok(serde_json::from_slice(&read?).unwrap_or_default()),
    }
}

/// The names of the record files that exist in a directory.
pub(crate) fn project_records(directory: &Path) -> Vec<&'static str> {
    PROJECT_RECORDS.into_iter().filter(|name| directory.join(name).is_file()).collect()
}

/// Swaps the records of a volume and of its new data. If the new data has none, the old records stay, so that
/// it is treated like a container's writes.
pub(super) fn exchange(volume: &Path, incoming: &Path) -> Result<(), NamedVolumeError> {
    let new_records = project_records(incoming);
    if new_records.is_empty() {
        return Ok(());
    }
    let aside = |name: &str| incoming.join(name).with_extension("new");
    for name in &new_records {
        rename(&incoming.join(name), &aside(name))?;
    }
    for name in project_records(volume) {
        rename(&volume.join(name), &incoming.join(name))?;
    }
    for name in new_records {
        rename(&aside(name), &volume.join(name))?;
    }
    Ok(())
}

//! The file in a work directory that says which store the process has seen.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::sighting::Sighting;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marker {
    pub sighting: Option<Sighting>,
    /// Set once a store was seen under `--accept_empty_store`, until a start without that flag.
    pub is_flag_spent: bool,
}

impl Marker {
    pub fn read(path: &Path) -> io::Result<Marker> {
        // A damaged file still shows that there was a store.
        let damaged = |_| Marker { sighting: Some(Sighting::default()), is_flag_spent: false };
        match fs::read(path) {
            Ok(content) => Ok(serde_json::from_slice(&content).unwrap_or_else(damaged)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Marker::default()),
            Err(error) => Err(error),
        }
    }

    /// Replaces the file atomically. Blocks.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        fs::create_dir_all(directory)?;
        let temporary = path.with_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        File::open(directory)?.sync_all()
    }
}

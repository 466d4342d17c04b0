//! Records in the runtime directory. They last until a reboot, like the networks themselves.

use std::fs;
use std::io;
use std::path::PathBuf;

use atomic_file::{AtomicFile, Durability};
use model::file_names::{decode, encode};

use crate::error::{Context as _, Error};

/// A directory with small files, which is created with the first one.
pub(crate) struct RecordDir(PathBuf);

impl RecordDir {
    pub(crate) fn new(directory: PathBuf) -> RecordDir {
        RecordDir(directory)
    }

    /// All files, by name.
    pub(crate) fn read_all(&self) -> Vec<(String, Vec<u8>)> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| Some((decode(entry.file_name().to_str()?)?, entry)));
        files.filter_map(|(name, entry)| Some((name, fs::read(entry.path()).ok()?))).collect()
    }

    /// Writes a file atomically.
    pub(crate) fn write(&self, name: &str, content: &[u8]) -> Result<(), Error> {
        let path = self.0.join(encode(name));
        // The temporary name is not that of any record.
        let temporary = self.0.join(format!("%%{}", encode(name)));
        let write =
            || AtomicFile::new(&path).via(temporary.clone()).durability(Durability::None).write(content);
        let written = match write() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::create_dir_all(&self.0).and_then(|()| write())
            }
            written => written,
        };
        written.context(format_args!("can't write {}", path.display()))
    }

    pub(crate) fn write_json(&self, name: &str, record: &impl serde::Serialize) -> Result<(), Error> {
        self.write(name, &serde_json::to_vec(record).context("can't encode a record")?)
    }

    /// Removes a file, if it exists.
    pub(crate) fn remove(&self, name: &str) -> Result<(), Error> {
        let path = self.0.join(encode(name));
        match fs::remove_file(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.context(format_args!("can't remove {}", path.display())),
        }
    }

    /// Removes the directory, if it is empty.
    pub(crate) fn remove_empty(&self) {
        // Fails as long as there are files.
        let _ = fs::remove_dir(&self.0);
    }
}

//! Records of connected interfaces, which contain all that DEL needs.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use atomic_file::AtomicFile;
use locking::lock;
use model::ContainerId;
use model::file_names::{decode, encode};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::CniConnection;

/// Directory with one directory for each container.
const DIRECTORY: &str = "cni";
const FILE: &str = "interfaces.json";
const TEMPORARY_FILE: &str = "interfaces.json.tmp";

/// An interface for which ADD was begun.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Attachment {
    /// Without addresses until ADD has succeeded.
    pub(super) connection: CniConnection,
    /// The configuration of each plugin, as ADD got it.
    pub(super) requests: Vec<Value>,
    /// The result of the last plugin.
    pub(super) result: Option<Value>,
}

/// The records of all containers, in one or more directories with the same content.
pub(super) struct Records {
    directories: Vec<PathBuf>,
    /// Locked during changes, since directories are removed when they are empty.
    change: Mutex<()>,
}

impl Records {
    pub(super) fn new(directories: &[&Path]) -> Records {
        Records {
            directories: directories.iter().map(|directory| directory.join(DIRECTORY)).collect(),
            change: Mutex::default(),
        }
    }

    pub(super) fn containers(&self) -> Vec<ContainerId> {
        let entries =
            self.directories.iter().filter_map(|directory| fs::read_dir(directory).ok()).flatten().flatten();
        let names: BTreeSet<String> =
            entries.filter_map(|entry| decode(entry.file_name().to_str()?)).collect();
        names.into_iter().map(ContainerId::new).collect()
    }

    /// The interfaces of a container in the order of their ADDs, from the first readable copy. Empty if there is none.
    pub(super) fn read(&self, container: &ContainerId) -> Vec<Attachment> {
        let name = encode(container.as_str());
        let mut contents =
            self.directories.iter().filter_map(|directory| fs::read(directory.join(&name).join(FILE)).ok());
        contents.find_map(|content| serde_json::from_slice(&content).ok()).unwrap_or_default()
    }

    /// Replaces the record of a container. Removes it if there are no interfaces.
    pub(super) fn write(&self, container: &ContainerId, attachments: &[Attachment]) -> Result<(), String> {
        let _change = lock(&self.change);
        let content = serde_json::to_vec(attachments).map_err(|error| error.to_string())?;
        for directory in &self.directories {
            let path = directory.join(encode(container.as_str()));
            let changed = if attachments.is_empty() { remove(&path) } else { replace(&path, &content) };
            changed.map_err(|error| format!("can't change the record {}: {error}", path.display()))?;
            // Fails as long as there are other containers.
            let _ = fs::remove_dir(directory);
        }
        Ok(())
    }
}

/// Replaces the file atomically. Configurations may contain passwords, so only the agent's user can read it.
fn replace(directory: &Path, content: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    AtomicFile::new(&directory.join(FILE)).via(directory.join(TEMPORARY_FILE)).write(content)
}

fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

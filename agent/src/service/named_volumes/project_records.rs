//! The records of which files came from a Compose project. They describe one state of a volume's data, so they follow
//! it through backups, archives and moves.

use std::path::Path;

use super::NamedVolumeError;
use super::large_project::STATE_FILE;
use super::project::RECORD_FILE;
use crate::service::volume_dirs::rename;

/// Their names, beside `data`.
pub(crate) const PROJECT_RECORDS: [&str; 2] = [RECORD_FILE, STATE_FILE];

/// Those that a directory has.
pub(crate) fn project_records(directory: &Path) -> Vec<&'static str> {
    PROJECT_RECORDS.into_iter().filter(|name| directory.join(name).is_file()).collect()
}

/// Swaps the records of a volume and of its new data. Data without any is treated like a container's writes.
pub(super) fn exchange(volume: &Path, incoming: &Path) -> Result<(), NamedVolumeError> {
    let new = project_records(incoming);
    if new.is_empty() {
        return Ok(());
    }
    let aside = |name: &str| incoming.join(name).with_extension("new");
    for name in &new {
        rename(&incoming.join(name), &aside(name))?;
    }
    for name in project_records(volume) {
        rename(&volume.join(name), &incoming.join(name))?;
    }
    for name in new {
        rename(&aside(name), &volume.join(name))?;
    }
    Ok(())
}

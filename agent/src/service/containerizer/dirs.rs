//! The per-container directories that steps create in the work directory.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use model::ContainerId;
use model::file_names::decode;

/// Creates a directory and its parents, accessible only to the agent.
pub(super) fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// The containers that have an entry in a directory.
pub(super) fn containers_in(directory: &Path) -> Vec<ContainerId> {
    let Ok(entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let names = entries.flatten().filter_map(|entry| decode(entry.file_name().to_str()?));
    names.map(ContainerId::new).collect()
}

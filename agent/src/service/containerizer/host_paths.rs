//! Resolves host paths that tasks name, within the directories that the operator allows.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use images::host_files::{is_below, open_path};

/// Why a path can't be used.
#[derive(Debug)]
pub(super) enum HostPathError {
    /// The path is outside the allowed directories. The task must not learn whether it exists.
    Forbidden,
    /// The path doesn't exist, or the agent has no access.
    Failed(io::Error),
}

/// Finds a file or directory without opening it, and follows links.
pub(super) fn find(path: &Path, dirs: &[PathBuf]) -> Result<OwnedFd, HostPathError> {
    let climbs = path.components().any(|part| part == Component::ParentDir);
    let is_named_below = !climbs && dirs.iter().any(|dir| path.starts_with(dir));
    let found = open_path(path).map_err(|error| match is_named_below {
        true => HostPathError::Failed(error),
        false => HostPathError::Forbidden,
    })?;
    match is_below(&found, Some(dirs)) {
        Ok(true) => Ok(found),
        Ok(false) => Err(HostPathError::Forbidden),
        Err(error) => Err(HostPathError::Failed(error)),
    }
}

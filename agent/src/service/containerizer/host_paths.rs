//! Resolves host paths that tasks name, within the directories that the operator allows.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use ::api::directory_id::{BOOT_ID, NETWORK_NAMESPACE, directory_id};
use images::host_files::{is_below, open_path};
use model::stacks::HostPath;
use security::access::{Restrictions, Rule};

use crate::config::Config;

/// Why a path can't be used.
#[derive(Debug)]
pub(super) enum HostPathError {
    /// The path is outside the allowed directories. The task must not learn whether it exists.
    Forbidden,
    /// The path doesn't exist, or the agent has no access.
    Failed(io::Error),
}

/// Resolves a path, following links, to an `O_PATH` descriptor. The result must be below one of `allowed_dirs`.
pub(super) fn find(path: &Path, allowed_dirs: &[PathBuf]) -> Result<OwnedFd, HostPathError> {
    // An error would reveal whether a path exists, so it is passed on only for a path that is literally in an allowed directory.
    let has_parent_dir = path.components().any(|part| part == Component::ParentDir);
    let is_named_below = !has_parent_dir && allowed_dirs.iter().any(|dir| path.starts_with(dir));
    let path_fd = open_path(path).map_err(|error| {
        if is_named_below { HostPathError::Failed(error) } else { HostPathError::Forbidden }
    })?;
    match is_below(&path_fd, Some(allowed_dirs)) {
        Ok(true) => Ok(path_fd),
        Ok(false) => Err(HostPathError::Forbidden),
        Err(error) => Err(HostPathError::Failed(error)),
    }
}

/// The directories of the host that tasks under this policy may mount.
pub(crate) fn allowed(config: &Config, policy: Option<Restrictions<'_>>) -> Vec<PathBuf> {
    let mut config = config.clone();
    // `--host_access` applies only without a workload policy and without a user namespace.
    match policy {
        None if config.user_namespace.is_none() => {
            config.host_access.clone().iter().for_each(|access| access.allow(&mut config));
        }
        Some(policy) if !policy.allows(Rule::HostPaths) => return Vec::new(),
        _ => {}
    }
    config.host_volumes.dirs
}

/// Whether a directory holds anything but up to `allowance` empty directories, at any depth. A file counts as content.
fn has_content(directory: PathBuf, mut allowance: usize) -> bool {
    let mut pending = vec![directory];
    while let Some(path) = pending.pop() {
        let Ok(entries) = std::fs::read_dir(path) else { return true };
        for entry in entries.flatten() {
            if allowance == 0 || !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                return true;
            }
            allowance -= 1;
            pending.push(entry.path());
        }
    }
    false
}

/// What is at a path; `None` if tasks may not mount it. With `counts_only_files`, a few empty directories such as
/// `lost+found` are no content.
pub(crate) fn describe(path: &Path, allowed_dirs: &[PathBuf], counts_only_files: bool) -> Option<HostPath> {
    const MAX_EMPTY_DIRECTORIES: usize = 100;
    match find(path, allowed_dirs) {
        Ok(path_fd) => {
            let resolved = format!("/proc/self/fd/{}", path_fd.as_raw_fd()).into();
            let allowance = if counts_only_files { MAX_EMPTY_DIRECTORIES } else { 0 };
            Some(if has_content(resolved, allowance) { HostPath::Present } else { HostPath::Empty })
        }
        Err(HostPathError::Failed(_)) => Some(HostPath::Missing),
        Err(HostPathError::Forbidden) => None,
    }
}

/// The id by which a client on this host recognizes a directory.
pub(crate) fn identify(path: &Path) -> io::Result<String> {
    let boot_id = std::fs::read_to_string(BOOT_ID)?;
    let network = std::fs::metadata(NETWORK_NAMESPACE)?.ino();
    let metadata = std::fs::metadata(path)?;
    Ok(directory_id(&boot_id, network, metadata.dev(), metadata.ino()))
}

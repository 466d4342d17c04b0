//! File operations for checkpoints: atomic replacement of files, links, syncing of directories, removal of runs.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use atomic_file::{AtomicFile, Durability};
use model::Timestamp;
use prost::Message;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::CheckpointError;
use super::record::{self, MAX_RECORD};

/// Bytes reserved for a task's updates: several times what one update takes.
const UPDATES_RESERVE: u64 = 16 << 10;

/// Name of the link to the newest agent or run.
pub(super) const LATEST: &str = "latest";
pub(super) const FRAMEWORK_INFO: &str = "framework.info";
pub(super) const EXECUTOR_INFO: &str = "executor.info";

/// Directories whose entries changed and are not synced yet.
#[derive(Default)]
pub(crate) struct Directories {
    pub(crate) changed: BTreeSet<PathBuf>,
}

impl Directories {
    /// Creates a directory and its parents, accessible only to the agent's user.
    pub(crate) fn make(&mut self, directory: &Path) -> Result<(), CheckpointError> {
        if directory.is_dir() {
            return Ok(());
        }
        let parent = directory.parent().unwrap_or(Path::new("/"));
        self.make(parent)?;
        match DirBuilder::new().mode(0o700).create(directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                Err(failed("create", directory, error))
            }
            _ => {
                self.changed.insert(parent.to_owned());
                Ok(())
            }
        }
    }

    /// Creates a directory if it is missing, calls `write` to change its entries, and syncs it.
    pub(crate) fn write_in(
        directory: &Path,
        write: impl FnOnce() -> Result<(), CheckpointError>,
    ) -> Result<(), CheckpointError> {
        let mut directories = Directories { changed: [directory.to_owned()].into() };
        directories.make(directory)?;
        write()?;
        directories.sync()
    }

    /// Syncs the changed directories, the innermost first.
    pub(crate) fn sync(self) -> Result<(), CheckpointError> {
        self.changed.iter().rev().try_for_each(|directory| {
            File::open(directory)
                .and_then(|handle| handle.sync_all())
                .map_err(|e| failed("write", directory, e))
        })
    }
}

pub(crate) fn remove_tree(path: &Path) -> Result<(), CheckpointError> {
    images::remove_tree(path).map_err(|error| failed("remove", path, error))
}

pub(crate) fn remove_if_present(file: &Path) -> io::Result<()> {
    fs::remove_file(file)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Removes the directory of a run, the `latest` link to it, and then empty parents up to the framework's.
pub(crate) fn remove_run(directory: &Path) -> Result<(), CheckpointError> {
    remove_tree(directory)?;
    let (Some(runs), Some(name)) = (directory.parent(), directory.file_name()) else { return Ok(()) };
    let latest = runs.join(LATEST);
    if fs::read_link(&latest).is_ok_and(|target| target.file_name() == Some(name)) {
        let _ = fs::remove_file(&latest);
    }
    // `remove_dir` succeeds only on an empty directory, so each level goes, with its info file, only after its last child.
    if let Some(executor) = runs.parent()
        && fs::remove_dir(runs).is_ok()
    {
        let _ = fs::remove_file(executor.join(EXECUTOR_INFO));
        if let Some(executors) = executor.parent()
            && fs::remove_dir(executor).is_ok()
            && let Some(framework) = executors.parent()
            && fs::remove_dir(framework.join("executors")).is_ok()
        {
            let _ = fs::remove_file(framework.join(FRAMEWORK_INFO));
            let _ = fs::remove_dir(framework);
        }
    }
    Ok(())
}

/// File names in a directory, sorted; none if it doesn't exist.
pub(super) fn file_names(directory: &Path) -> Result<Vec<String>, CheckpointError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        result => result.map_err(|e| failed("list", directory, e))?,
    };
    let mut file_names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|e| failed("list", directory, e))?;
        file_names.extend(entry.file_name().into_string().ok());
    }
    file_names.sort();
    Ok(file_names)
}

/// The modification time of a path, without following a symbolic link.
pub(super) fn touched(path: &Path) -> Option<Timestamp> {
    let modified = fs::symlink_metadata(path).ok()?.modified().ok()?;
    let since_epoch = modified.duration_since(std::time::UNIX_EPOCH).ok()?;
    Some(Timestamp::ZERO + since_epoch)
}

/// Reads a file, but no more than [`MAX_RECORD`] bytes of it.
pub(super) fn read_bytes(file: &Path) -> Result<Vec<u8>, CheckpointError> {
    let handle = File::open(file).map_err(|e| failed("open", file, e))?;
    let mut bytes = Vec::new();
    let limit = u64::try_from(MAX_RECORD).unwrap_or(u64::MAX);
    handle.take(limit).read_to_end(&mut bytes).map_err(|e| failed("read", file, e))?;
    Ok(bytes)
}

/// Reads a file that holds one framed protobuf message.
pub(super) fn read_file<M: Message + Default>(file: &Path) -> Result<M, CheckpointError> {
    record::read_one(&read_bytes(file)?).map_err(|why| damaged(file, &why))
}

/// Like [`replace_bytes`], with one framed protobuf message as the content.
pub(super) fn replace(file: &Path, message: &impl Message) -> Result<(), CheckpointError> {
    replace_bytes(file, &record::frame(message))
}

/// Replaces a file atomically: after a crash it has either the old or the new content. The caller has to sync its
/// directory.
pub(crate) fn replace_bytes(file: &Path, bytes: &[u8]) -> Result<(), CheckpointError> {
    let atomic = AtomicFile::new(file).via(file.with_added_extension("tmp"));
    atomic.durability(Durability::Content).write(bytes).map_err(|error| failed("write", file, error))
}

/// Creates or atomically replaces a symbolic link.
pub(super) fn replace_link(link: &Path, target: &str) -> Result<(), CheckpointError> {
    let temporary = link.with_extension("tmp");
    let _ = fs::remove_file(&temporary);
    std::os::unix::fs::symlink(target, &temporary)
        .and_then(|()| fs::rename(&temporary, link))
        .map_err(|e| failed("create the link", link, e))
}

/// Creates an empty file, and reserves disk space for the updates that will be appended.
pub(super) fn reserve(file: &Path) -> Result<(), CheckpointError> {
    let handle = OpenOptions::new().append(true).create(true).mode(0o600).open(file);
    let handle = handle.map_err(|e| failed("create", file, e))?;
    match rustix::fs::fallocate(&handle, FallocateFlags::KEEP_SIZE, 0, UPDATES_RESERVE) {
        // Not every filesystem supports it.
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        Err(error) => Err(failed("reserve space in", file, error.into())),
    }
}

pub(crate) fn failed(operation: &'static str, path: &Path, source: io::Error) -> CheckpointError {
    CheckpointError::Io { operation, path: path.to_owned(), source }
}

pub(super) fn damaged(path: &Path, why: &str) -> CheckpointError {
    CheckpointError::Damaged { path: path.to_owned(), why: why.to_owned() }
}

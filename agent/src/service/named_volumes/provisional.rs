//! The copies of single project files. Such a volume is provisional until a container changes its file: the master doesn't
//! learn of it, so it ties no workload to this agent, and it is removed with its last container.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use model::ContainerId;
use model::named_volumes::VolumePath;
use model::project_files::SINGLE_FILE;
use rustix::fs::inotify::WatchFlags;

use super::project::current;
use super::project_records::{Record, load, store};
use super::tree::{Found, Tree};
use super::{NamedVolumeError, NamedVolumes};
use crate::service::checkpoint::{Directories, failed, remove_tree};
use crate::service::file_watcher::FileWatcher;

/// Marks such a volume. It has the time and size with which a large file was last found unchanged.
pub(super) const MARKER_FILE: &str = "provisional";
/// The paths of the workloads that have mounted it meanwhile.
const WORKLOADS_FILE: &str = "workloads";
/// A file up to this size is read in each scan.
const MAX_REREAD_BYTES: u64 = 256 << 10;
/// Maximum number of workloads in a report.
const MAX_WORKLOADS: usize = 64;

/// Whether the file of a provisional volume differs from the copied one; `None` while a launch copies it.
fn is_changed(directory: &Path) -> io::Result<Option<bool>> {
    let lock = File::open(directory)?;
    if lock.try_lock().is_err() {
        return Ok(None);
    }
    // No container starts before the record is stored.
    let Some(copied) = Record::load(directory)?.files.remove(SINGLE_FILE) else { return Ok(Some(false)) };
    let data = directory.join("data");
    let metadata = fs::symlink_metadata(data.join(SINGLE_FILE))?;
    // A large file is hashed again only if its ctime or size differs from the stamp in the marker.
    let stamp = format!("{} {} {}", metadata.ctime(), metadata.ctime_nsec(), metadata.len());
    let is_large = metadata.len() > MAX_REREAD_BYTES;
    if is_large && fs::read_to_string(directory.join(MARKER_FILE))? == stamp {
        return Ok(Some(false));
    }
    let is_same =
        matches!(current(&Tree::open(&data)?, SINGLE_FILE)?, Found::File(hash) if hash == copied.hash);
    if is_large && is_same {
        fs::write(directory.join(MARKER_FILE), stamp)?;
    }
    Ok(Some(!is_same))
}

impl NamedVolumes {
    pub(crate) fn is_provisional(&self, path: &VolumePath) -> bool {
        self.directory(path).join(MARKER_FILE).exists()
    }

    /// Watches the file of each provisional volume until it is closed after a write. Only scans notice one that stays open.
    pub(super) fn watch_provisional(&self, watcher: &FileWatcher) {
        for path in self.all().unwrap_or_default().iter().filter(|path| self.is_provisional(path)) {
            let file = self.directory(path).join("data").join(SINGLE_FILE);
            watcher.watch(&file, WatchFlags::CLOSE_WRITE | WatchFlags::ONESHOT);
        }
    }

    /// Creates a provisional volume unless a volume exists at this path, and records the workload that mounts it.
    pub(super) fn provide(&self, path: &VolumePath, workload: &str) -> Result<(), NamedVolumeError> {
        let directory = self.directory(path);
        if !self.verify(path) {
            self.create_locked(path, None)?;
            let marker = directory.join(MARKER_FILE);
            fs::write(&marker, "").map_err(|error| failed("write", &marker, error))?;
        }
        let mut workloads = self.read_workloads(path);
        if self.is_provisional(path)
            && workloads.len() < MAX_WORKLOADS
            && workloads.insert(workload.to_owned())
        {
            store(&directory, WORKLOADS_FILE, &workloads)?;
        }
        Ok(())
    }

    pub(super) fn read_workloads(&self, path: &VolumePath) -> BTreeSet<String> {
        load(&self.directory(path), WORKLOADS_FILE).unwrap_or_default()
    }

    /// Makes a volume an ordinary one.
    pub(super) fn confirm(&self, path: &VolumePath) -> Result<(), NamedVolumeError> {
        let directory = self.directory(path);
        if self.is_provisional(path) {
            Directories::write_in(&directory, || remove_tree(&directory.join(MARKER_FILE)))?;
        }
        Ok(())
    }

    /// Confirms a provisional volume whose file has changed, and removes an unused one. Returns whether the path has an
    /// ordinary volume. The caller holds the store's lock.
    pub(super) fn settle(&self, path: &VolumePath, containers: usize) -> bool {
        if !self.is_provisional(path) {
            return true;
        }
        let directory = self.directory(path);
        // A file that can't be read may have changed.
        match is_changed(&directory).unwrap_or(Some(true)) {
            Some(true) => {
                tracing::info!(volume = %path, "a container has changed this project file, which is data from now on");
                // If this fails, the next scan decides the same.
                let _ = self.confirm(path);
                return true;
            }
            Some(false) if containers == 0 => {
                // Renamed first, so that no part of it stays behind as an ordinary volume.
                let _ = self.discard(&directory);
            }
            _ => {}
        }
        false
    }

    /// The provisional volumes of a container whose files have changed since the last scan.
    pub(super) fn changed_by(&self, container: &ContainerId) -> Vec<VolumePath> {
        let mut paths = self.claimed_by(container);
        paths.retain(|path| {
            self.is_provisional(path) && !matches!(is_changed(&self.directory(path)), Ok(Some(false)))
        });
        paths
    }
}

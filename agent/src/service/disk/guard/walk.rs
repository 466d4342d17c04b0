//! Measures an item for both rules in one walk. All calls are blocking.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use runtime::Runtime;

use super::super::measure::{Content, INODE_BYTES, MeasureError, tally};
use super::budget::SCARCE;
use super::deleted::find_deleted;
use super::items::Item;
use crate::logic::disk_guard::Purpose;
use crate::service::paths::Paths;
use crate::service::volume_dirs::is_mount_point;

#[derive(Clone, Default)]
pub(super) struct Size {
    /// The bytes that count against a team's limit.
    pub(super) charged: u64,
    pub(super) by_device: BTreeMap<u64, Content>,
    /// None if the agent has changed the directory during the walk.
    pub(super) edition: Option<u64>,
}

pub(super) struct Walker<'a> {
    pub(super) paths: &'a Paths,
    pub(super) runtime: &'a Runtime,
    /// The only file systems to walk, if not all.
    pub(super) devices: Option<&'a BTreeSet<u64>>,
}

impl Walker<'_> {
    /// `None` if the item can't be read.
    pub(super) fn measure(&self, item: &Item) -> Option<Size> {
        if let Some(size) = item.finished.as_ref().and_then(|finished| finished.size.get()) {
            return Some(size.clone());
        }

        let edition = read_edition(&item.directory, &item.purpose);
        let mut size = Size::default();
        // First, so that a file that is deleted during the walk doesn't count twice.
        self.add_deleted(&mut size, item);
        if item.purpose == Purpose::ProjectPath {
            self.add_project_path(&mut size, &item.directory)?;
        } else {
            self.add_tree(&mut size, &item.directory)?;
        }
        if let Some(data) = find_relocated_data(item) {
            // The host's admin has put it there, outside the team's limit.
            let charged = size.charged;
            self.add_tree(&mut size, &data)?;
            size.charged = charged;
        }
        for layer in item.containers.iter().flat_map(|container| self.paths.writable_layers(container)) {
            self.add_tree(&mut size, &layer)?;
        }
        if edition == read_edition(&item.directory, &item.purpose) {
            size.edition = edition;
        }

        if let Some(finished) = &item.finished
            && !size.by_device.is_empty()
        {
            finished.size.get_or_init(|| size.clone());
        }
        Some(size)
    }

    /// Unlike the agent's directories, it may be a symlink or a single file.
    fn add_project_path(&self, size: &mut Size, path: &Path) -> Option<()> {
        let path = path.canonicalize().ok()?;
        // Otherwise the growth of all other workloads would count for this one.
        if self.paths.work_dir().starts_with(&path) {
            return None;
        }

        let metadata = path.metadata().ok()?;
        if metadata.is_dir() {
            return self.add_tree(size, &path);
        }
        size.by_device
            .insert(metadata.dev(), Content::file(metadata.blocks().saturating_mul(512), metadata.len()));
        Some(())
    }

    fn add_tree(&self, size: &mut Size, directory: &Path) -> Option<()> {
        if let Some(devices) = self.devices
            && fs::metadata(directory).is_ok_and(|metadata| !devices.contains(&metadata.dev()))
        {
            return Some(());
        }

        let tree = match tally(directory) {
            Err(MeasureError::Gone) => return Some(()),
            result => result.ok()?,
        };
        // Nesting must not hide files from a quota.
        size.charged += if tree.is_too_deep { tree.allocated.max(SCARCE) } else { tree.allocated };
        size.by_device.entry(tree.device).or_default().add(tree.content);
        Some(())
    }

    fn add_deleted(&self, size: &mut Size, item: &Item) {
        let ids =
            item.containers.iter().filter_map(|container| runtime::ContainerId::new(container.as_str()).ok());
        let processes: BTreeSet<i32> =
            ids.flat_map(|id| self.runtime.processes(&id).unwrap_or_default()).collect();

        for file in find_deleted(processes, &item.directory) {
            size.charged += file.allocated.max(INODE_BYTES);

            // A reader hasn't written the file, and one in a host path wasn't counted before its deletion.
            if file.is_writable && !item.host_mounts.iter().any(|mount| file.path.starts_with(mount)) {
                let layers = || Some(fs::metadata(self.paths.provisioner()).ok()?.dev());
                if let Some(device) = file.device.or_else(layers) {
                    size.by_device.entry(device).or_default().add(Content::file(file.allocated, file.length));
                }
            }
        }
    }
}

/// The real path of a named volume's data, if that is a link or a mount point, which a walk of the volume skips.
fn find_relocated_data(item: &Item) -> Option<PathBuf> {
    let data = item.directory.join("data");
    let is_relocated =
        matches!(item.purpose, Purpose::NamedVolume(_)) && (data.is_symlink() || is_mount_point(&data));
    if is_relocated { data.canonicalize().ok() } else { None }
}

/// A number that changes when the agent replaces or fills a directory; `None` if that is missing.
fn read_edition(directory: &Path, purpose: &Purpose) -> Option<u64> {
    if *purpose == Purpose::Sandbox {
        return Some(0);
    }

    let metadata = fs::metadata(directory).ok()?;
    // Containers see only a named volume's `data`. Whenever the agent writes there, it also renames something beside it.
    let time =
        if matches!(purpose, Purpose::NamedVolume(_)) { metadata.modified() } else { metadata.created() };
    let mut hasher = DefaultHasher::new();
    (metadata.dev(), metadata.ino(), time.ok()).hash(&mut hasher);
    Some(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_edition_changes_with_a_restore_but_not_with_writes() {
        let volume = tempfile::tempdir().unwrap();
        let data = volume.path().join("data");
        fs::create_dir(&data).unwrap();
        fs::File::open(volume.path()).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        let named = || read_edition(volume.path(), &Purpose::NamedVolume(String::new())).unwrap();
        let persistent = || read_edition(&data, &Purpose::PersistentVolume).unwrap();
        let before = [named(), persistent()];

        fs::write(data.join("file"), "x").unwrap();
        assert_eq!([named(), persistent()], before);

        fs::rename(&data, volume.path().join("old")).unwrap();
        fs::create_dir(&data).unwrap();
        assert!(named() != before[0] && persistent() != before[1]);
    }
}

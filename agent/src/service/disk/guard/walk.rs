//! Measures an item for both rules in one walk. All calls are blocking.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use runtime::Runtime;

use super::super::free_space::disk_id;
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
        size.by_device.insert(
            disk_id(&path).ok()?,
            Content::file(metadata.blocks().saturating_mul(512), metadata.len()),
        );
        Some(())
    }

    fn add_tree(&self, size: &mut Size, directory: &Path) -> Option<()> {
        let device = disk_id(directory).ok();
        if self.devices.zip(device).is_some_and(|(devices, device)| !devices.contains(&device)) {
            return Some(());
        }

        let tree = match tally(directory) {
            Err(MeasureError::Gone) => return Some(()),
            result => result.ok()?,
        };
        // Nesting must not hide files from a quota.
        size.charged += if tree.is_too_deep { tree.allocated.max(SCARCE) } else { tree.allocated };
        size.by_device.entry(device?).or_default().add(tree.content);
        Some(())
    }

    fn add_deleted(&self, size: &mut Size, item: &Item) {
        let ids =
            item.containers.iter().filter_map(|container| runtime::ContainerId::new(container.as_str()).ok());
        let processes: BTreeSet<i32> =
            ids.flat_map(|id| self.runtime.processes(&id).unwrap_or_default()).collect();

        for file in find_deleted(processes, &item.directory) {
            size.charged += file.allocated.max(INODE_BYTES);

            // A reader hasn't written the file.
            if file.is_writable {
                let layers = || disk_id(&self.paths.provisioner()).ok();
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

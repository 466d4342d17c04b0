//! Builds an extra top layer that corrects what overlayfs shows wrongly when a layer depends on the layers below it.
//!
//! overlayfs takes the owner and mode of a directory from the topmost layer that has it, also when that layer's tar has
//! no entry for it; it shows whiteouts in directories that no other layer has; and it has no hard links across layers.
//! Each is corrected by a directory or file in one more layer on top of them. Most images need none.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode};
use rustix::io::Errno;

use super::copy::{self, Copy};
use super::union::Union;
use super::{LayerDir, SnapshotError, visible};
use crate::tree;
use crate::unpack::{open_plain, split_path};

/// The content of the extra top layer for one list of layers.
#[derive(Debug, Default)]
pub(crate) struct Inheritance {
    /// Directories, parents first, each with the layer's directory whose owner, mode and attributes it gets; 0755 of
    /// root without one.
    pub(super) directories: Vec<(Vec<u8>, Option<PathBuf>)>,
    /// Files of layers, and the names that each gets in the extra layer.
    pub(super) files: BTreeMap<PathBuf, BTreeSet<Vec<u8>>>,
}

impl Inheritance {
    /// Computes the extra layer for these layers (lowest first).
    pub(crate) fn of(layers: &[LayerDir]) -> Result<Self, SnapshotError> {
        let topmost_first = visible(layers);
        if topmost_first.iter().all(|layer| layer.inherited.is_none()) {
            return Ok(Self::default());
        }
        let mut union = Union::open(&topmost_first)?;
        union.find_directories()?;
        union.find_links()?;
        Ok(union.found)
    }

    /// Checks both lists, because files in the root directory have no entry in `directories`.
    pub(super) fn is_empty(&self) -> bool {
        self.directories.is_empty() && self.files.is_empty()
    }

    /// Creates the directories and files in `top`: an extra layer, or a copy of all layers.
    pub(super) fn apply(&self, top: &Path) -> Result<(), SnapshotError> {
        let failed = |e: Errno| SnapshotError::new("put directories of lower layers into", top, e);
        let root = tree::open_dir(rustix::fs::CWD, top).map_err(failed)?;

        for (path, _) in &self.directories {
            let (parent, base_name) = split_path(path);
            match open_plain(&root, parent).and_then(|dir| rustix::fs::mkdirat(dir, base_name, Mode::RWXU)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(failed(error)),
            }
        }

        for (source, names) in &self.files {
            copy_file(&root, source, names).map_err(failed)?;
        }

        // Creating files in a directory changes its time, so attributes are set last.
        for (path, source) in self.directories.iter().rev() {
            let target = open_plain(&root, path).map_err(failed)?;
            match source {
                Some(source) => tree::open_dir(rustix::fs::CWD, source)
                    .and_then(|from| copy::copy_directory_metadata(&from, &target)),
                None => rustix::fs::fchmod(&target, Mode::from_raw_mode(0o755)),
            }
            .map_err(failed)?;
        }
        Ok(())
    }
}

/// Copies a file once and links its other names to it.
fn copy_file(root: &OwnedFd, source: &Path, names: &BTreeSet<Vec<u8>>) -> Result<(), Errno> {
    let (Some(dir), Some(name)) = (source.parent(), source.file_name()) else { return Err(Errno::INVAL) };
    let source_dir = tree::open_dir(rustix::fs::CWD, dir)?;
    let mut first_copy: Option<(OwnedFd, &[u8])> = None;
    for path in names {
        let (parent, base_name) = split_path(path);
        let dir = open_plain(root, parent)?;
        tree::remove_at(&dir, base_name)?;
        match &first_copy {
            Some((first_dir, first_name)) => {
                rustix::fs::linkat(first_dir, *first_name, &dir, base_name, AtFlags::empty())?;
            }
            None => {
                Copy::new(root.as_fd()).entry(
                    (source_dir.as_fd(), name.as_encoded_bytes()),
                    (dir.as_fd(), base_name),
                    path,
                )?;
                first_copy = Some((dir, base_name));
            }
        }
    }
    Ok(())
}

pub(super) fn as_path(path: &[u8]) -> &Path {
    Path::new(std::ffi::OsStr::from_bytes(path))
}

//! Examines the layers of an image as overlayfs merges them, to find what it would show wrongly.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::{AtFlags, FileType};
use rustix::io::Errno;

use super::inherit::{Inheritance, as_path};
use super::{LayerDir, SnapshotError, copy};
use crate::tree;
use crate::unpack::{Inherited, from_sort_key, is_opaque, is_whiteout, open_plain, sort_key, split_path};

/// Maximum size of the `inherited` files of all layers of an image, in bytes.
const MAX_INHERITED_BYTES: u64 = 64 << 20;
/// Maximum number of file system lookups; they take some seconds.
const MAX_LOOKUPS: u64 = 10_000_000;

/// An opened layer.
struct OpenLayer {
    root: OwnedFd,
    fs: PathBuf,
    inherited: Inherited,
}

/// A directory of the image, and the layers that contribute to it.
struct MergedDirectory {
    path: Vec<u8>,
    /// Layers whose directories are merged, topmost first.
    merged: Vec<usize>,
    /// The layer from which the directory gets its owner, mode and attributes.
    source: Option<usize>,
    /// The image has something other than a directory at this path.
    is_blocked: bool,
    /// Whether the directory is already in the result.
    is_listed: bool,
}

/// Type of a layer's entry at a path.
enum Entry {
    Missing,
    /// The layer hides the entries of the layers below.
    Hidden,
    Directory,
    File,
}

/// All layers that contribute files, topmost first.
pub(super) struct Union {
    layers: Vec<OpenLayer>,
    /// The directory examined last and its parents, beginning with the root.
    stack: Vec<MergedDirectory>,
    /// Names of hard links and their targets: the layer from which on the name refers to the file, unless a layer above
    /// replaces it.
    linked_files: BTreeMap<Vec<u8>, (usize, PathBuf)>,
    lookups: u64,
    pub(super) found: Inheritance,
}

impl Union {
    pub(super) fn open(topmost_first: &[&LayerDir]) -> Result<Self, SnapshotError> {
        let (mut layers, mut bytes) = (Vec::new(), 0);
        for layer in topmost_first {
            let root = tree::open_dir(rustix::fs::CWD, &layer.fs);
            let root = root.map_err(|e| SnapshotError::new("open the layer", &layer.fs, e))?;

            let mut inherited = Inherited::default();
            if let Some(path) = &layer.inherited {
                let failed = |e: io::Error| SnapshotError::new("read", path, e);
                bytes += path.metadata().map_err(failed)?.len();
                if bytes > MAX_INHERITED_BYTES {
                    return Err(failed(io::Error::other(
                        "the layers have too many directories without a tar entry",
                    )));
                }
                let decoded = Inherited::decode(&std::fs::read(path).map_err(failed)?);
                inherited = decoded.ok_or_else(|| failed(io::ErrorKind::InvalidData.into()))?;
            }
            layers.push(OpenLayer { root, fs: layer.fs.clone(), inherited });
        }

        // The lowest layer has none below from which its directories could get attributes.
        if let Some(lowest) = layers.last_mut() {
            lowest.inherited.directories.clear();
        }

        let merged = (0..layers.len()).collect();
        let root =
            MergedDirectory { path: Vec::new(), merged, source: None, is_blocked: false, is_listed: true };
        let (linked_files, found) = Default::default();
        Ok(Self { layers, stack: vec![root], linked_files, lookups: 0, found })
    }

    /// Finds directories whose attributes come from a lower layer, and those whose whiteouts would be visible.
    pub(super) fn find_directories(&mut self) -> Result<(), SnapshotError> {
        let inherited = self.layers.iter().map(|layer| &layer.inherited);
        let paths = inherited.flat_map(|inherited| inherited.directories.iter().chain(&inherited.whiteouts));
        // The paths are visited in sorted order, so that `enter` can reuse the parents on its stack.
        let keys: BTreeSet<Vec<u8>> = paths.map(|path| sort_key(path)).collect();
        for key in keys {
            let path = from_sort_key(&key);
            self.enter(&path)?;
            let directory = &self.stack[self.stack.len() - 1];
            let Some(&top) = directory.merged.first() else { continue };
            let (is_in_one_layer, source) = (directory.merged.len() == 1, directory.source);
            let shows_whiteouts = is_in_one_layer && self.layers[top].inherited.whiteouts.contains(&path);
            if shows_whiteouts
                || source.is_some_and(|source| source != top && self.has_other_metadata(&path, top, source))
            {
                self.add_current();
            }
        }
        Ok(())
    }

    /// Whether two layers have different owners, modes or attributes for a directory.
    fn has_other_metadata(&self, path: &[u8], layer: usize, other: usize) -> bool {
        let open = |index: usize| open_plain(&self.layers[index].root, path);
        let same = open(layer).and_then(|directory| copy::has_same_metadata(&directory, &open(other)?));
        !same.unwrap_or(false)
    }

    /// Adds the current directory to the result, after its parents.
    fn add_current(&mut self) {
        for directory in self.stack.iter_mut().filter(|directory| !directory.is_listed) {
            directory.is_listed = true;
            let source = directory.source.map(|source| self.layers[source].fs.join(as_path(&directory.path)));
            self.found.directories.push((directory.path.clone(), source));
        }
    }

    /// Makes `path` the current directory, keeping the parents that are already on the stack.
    fn enter(&mut self, path: &[u8]) -> Result<(), SnapshotError> {
        let is_ancestor_or_self = |directory: &MergedDirectory| {
            let rest = path.strip_prefix(directory.path.as_slice());
            rest.is_some_and(|rest| directory.path.is_empty() || rest.is_empty() || rest[0] == b'/')
        };
        while !is_ancestor_or_self(&self.stack[self.stack.len() - 1]) {
            self.stack.pop();
        }
        loop {
            let current_length = self.stack[self.stack.len() - 1].path.len();
            if current_length == path.len() {
                return Ok(());
            }
            let start = if current_length == 0 { 0 } else { current_length + 1 };
            let end = path[start..].iter().position(|b| *b == b'/').map_or(path.len(), |slash| start + slash);
            let directory = self.merge_directory(&path[..end])?;
            self.stack.push(directory);
        }
    }

    /// Finds the layers that contribute to a subdirectory of the current directory.
    fn merge_directory(&mut self, path: &[u8]) -> Result<MergedDirectory, SnapshotError> {
        self.check_lookups(path)?;
        let mut directory = MergedDirectory {
            path: path.to_vec(),
            merged: Vec::new(),
            source: None,
            is_blocked: false,
            is_listed: false,
        };

        // Layers below an opaque directory contribute no files, but may still provide the directory's metadata.
        let mut is_covered = false;
        for &index in &self.stack[self.stack.len() - 1].merged {
            self.lookups += 1;
            let layer = &self.layers[index];
            let dir = match open_plain(&layer.root, path) {
                Ok(dir) => dir,
                Err(Errno::NOENT) => continue,
                Err(_) => {
                    directory.is_blocked = directory.merged.is_empty();
                    break;
                }
            };

            if !is_covered {
                directory.merged.push(index);
            }
            if directory.source.is_none() && !layer.inherited.directories.contains(path) {
                directory.source = Some(index);
            }
            is_covered |= is_opaque(&dir);
            if is_covered && directory.source.is_some() {
                break;
            }
        }
        Ok(directory)
    }

    /// Fails once more than `MAX_LOOKUPS` lookups were made; `path` is only for the message.
    fn check_lookups(&self, path: &[u8]) -> Result<(), SnapshotError> {
        if self.lookups <= MAX_LOOKUPS {
            return Ok(());
        }
        let cause = io::Error::other("the image's layers have too many directories without a tar entry");
        Err(SnapshotError::new("find the owner of", as_path(path), cause))
    }

    /// Finds the files in lower layers that hard links of upper layers refer to.
    pub(super) fn find_links(&mut self) -> Result<(), SnapshotError> {
        // Index 0 is the topmost layer, so this begins with the lowest.
        for index in (0..self.layers.len()).rev() {
            for (target, name) in std::mem::take(&mut self.layers[index].inherited.links) {
                // A link may refer to another link, unless a layer between them has replaced that one.
                let source = match self.linked_files.get(&target).cloned() {
                    Some((link_layer, source)) if self.is_free(index + 1..link_layer, &target)? => source,
                    _ => self.find_file_below(index, &target, &name)?,
                };
                self.link_name(index, source, name)?;
            }
        }
        Ok(())
    }

    /// Finds the file at `path` in the layers below `index`. If its old name is still visible, both names are linked to one copy.
    /// `name` is the hard link, for the error message.
    fn find_file_below(&mut self, index: usize, path: &[u8], name: &[u8]) -> Result<PathBuf, SnapshotError> {
        for below in index + 1..self.layers.len() {
            match self.entry(below, path)? {
                Entry::Missing => {}
                Entry::Hidden | Entry::Directory => break,
                Entry::File => {
                    let source = self.layers[below].fs.join(as_path(path));
                    self.link_name(below, source.clone(), path.to_vec())?;
                    return Ok(source);
                }
            }
        }
        let cause = io::Error::other(
            "it is a hard link to a file that is missing from this layer and all lower layers",
        );
        Err(SnapshotError::new("make", as_path(name), cause))
    }

    /// Whether none of the layers has, or hides, an entry at the path.
    fn is_free(&mut self, layers: Range<usize>, path: &[u8]) -> Result<bool, SnapshotError> {
        for index in layers {
            if !matches!(self.entry(index, path)?, Entry::Missing) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Makes a name refer to a file from this layer on, and adds the name to the result if it is visible.
    fn link_name(&mut self, index: usize, source: PathBuf, name: Vec<u8>) -> Result<(), SnapshotError> {
        // The name no longer belongs to the file that it referred to so far.
        if let Some((_, previous_source)) = self.linked_files.insert(name.clone(), (index, source.clone()))
            && let Some(names) = self.found.files.get_mut(&previous_source)
        {
            names.remove(&name);
        }
        // `0..index` are the layers above, which may replace or hide the name.
        if !self.is_free(0..index, &name)? {
            return Ok(());
        }
        self.enter(split_path(&name).0)?;
        if self.stack.iter().any(|directory| directory.is_blocked) {
            let cause =
                io::Error::other("it is a hard link whose parent is not a directory in another layer");
            return Err(SnapshotError::new("make", as_path(&name), cause));
        }
        self.add_current();
        self.found.files.entry(source).or_default().insert(name);
        Ok(())
    }

    /// The type of a layer's entry at a path.
    fn entry(&mut self, index: usize, path: &[u8]) -> Result<Entry, SnapshotError> {
        self.check_lookups(path)?;
        let failed = |e: Errno| SnapshotError::new("look at", as_path(path), e);
        let (parent, base_name) = split_path(path);
        let (mut dir, mut is_covered) = (None, false);
        let root = &self.layers[index].root;
        let absent = |is_covered| Ok(if is_covered { Entry::Hidden } else { Entry::Missing });

        for component in parent.split(|b| *b == b'/').filter(|component| !component.is_empty()) {
            self.lookups += 1;
            match tree::open_dir(dir.as_ref().unwrap_or(root), component) {
                Ok(next) => {
                    is_covered |= is_opaque(&next);
                    dir = Some(next);
                }
                Err(Errno::NOENT) => return absent(is_covered),
                Err(_) => return Ok(Entry::Hidden),
            }
        }

        match rustix::fs::statat(dir.as_ref().unwrap_or(root), base_name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => absent(is_covered),
            Err(error) => Err(failed(error)),
            Ok(stat) if is_whiteout(&stat) => Ok(Entry::Hidden),
            Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Directory => Ok(Entry::Directory),
            Ok(_) => Ok(Entry::File),
        }
    }
}

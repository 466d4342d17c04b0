//! Copies all layers into one plain directory and applies their whiteouts: for file systems that overlayfs can't write
//! to, and for images with more layers than an overlay can have.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, Timestamps, XattrFlags};
use rustix::io::Errno;

use super::{LayerDir, Snapshot, SnapshotError, Snapshotter, make_dir, set_root_metadata, visible};
use crate::tree;
use crate::unpack::{self, is_opaque, is_whiteout, kept_attributes, owner};

/// Copies every layer; the result needs no mount.
#[derive(Debug, Clone, Copy, Default)]
pub struct CopySnapshotter;

impl Snapshotter for CopySnapshotter {
    fn prepare(&self, layers: &[LayerDir], dir: &Path) -> Result<Snapshot, SnapshotError> {
        let topmost_first = visible(layers);
        Snapshot::new(dir, Vec::new()).build(|snapshot| {
            make_dir(&snapshot.upper)?;
            make_dir(&snapshot.work)?;
            flatten(&topmost_first, &snapshot.upper)?;
            set_root_metadata(&snapshot.upper, &topmost_first)
        })
    }
}

/// Copies layers over one another into an empty directory.
pub(super) fn flatten(topmost_first: &[&LayerDir], into: &Path) -> Result<(), SnapshotError> {
    for layer in topmost_first.iter().rev() {
        let failed = |e: Errno| SnapshotError::new("copy a layer into", into, e);
        let from = tree::open_dir(rustix::fs::CWD, &layer.fs).map_err(failed)?;
        let target = tree::open_dir(rustix::fs::CWD, into).map_err(failed)?;
        let mut copy = Copy::new(target.as_fd());
        copy.directory(from, target.as_fd(), b"").map_err(failed)?;
    }
    Ok(())
}

/// Copies one layer.
pub(super) struct Copy<'a> {
    root: BorrowedFd<'a>,
    /// First copy of each file with several names, by inode.
    linked: BTreeMap<u64, Vec<u8>>,
}

/// A name in a directory.
type At<'a> = (BorrowedFd<'a>, &'a [u8]);

impl<'a> Copy<'a> {
    pub(super) fn new(root: BorrowedFd<'a>) -> Self {
        Self { root, linked: BTreeMap::new() }
    }

    /// Copies all entries of `from` into `to`; `path` is the path of `to` below the root.
    pub(super) fn directory(&mut self, from: OwnedFd, to: BorrowedFd<'_>, path: &[u8]) -> Result<(), Errno> {
        let mut entries = Dir::new(from)?;
        while let Some(entry) = entries.read() {
            let entry = entry?;
            if tree::is_dot(entry.file_name()) {
                continue;
            }
            let name = entry.file_name().to_bytes();
            let path = if path.is_empty() { name.to_vec() } else { [path, b"/", name].concat() };
            self.entry((entries.fd()?, name), (to, name), &path)?;
        }
        Ok(())
    }

    /// Copies a file or directory; `path` is its new path below the root.
    pub(super) fn entry(&mut self, (from, name): At<'_>, to: At<'_>, path: &[u8]) -> Result<(), Errno> {
        let stat = rustix::fs::statat(from, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let (dir, new_name) = to;
        if is_whiteout(&stat) {
            return tree::remove_at(dir, new_name);
        }

        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => self.subdirectory((from, name), to, path, &stat),
            FileType::RegularFile => self.file((from, name), to, path, &stat),
            FileType::Symlink => {
                tree::remove_at(dir, new_name)?;
                let target = rustix::fs::readlinkat(from, name, Vec::new())?;
                rustix::fs::symlinkat(&*target, dir, new_name)?;
                copy_metadata_at(dir, new_name, &stat)
            }
            FileType::Fifo => {
                tree::remove_at(dir, new_name)?;
                rustix::fs::mknodat(dir, new_name, FileType::Fifo, Mode::empty(), 0)?;
                rustix::fs::chmodat(
                    dir,
                    new_name,
                    Mode::from_raw_mode(stat.st_mode & 0o7777),
                    AtFlags::empty(),
                )?;
                copy_metadata_at(dir, new_name, &stat)
            }
            _ => Ok(()),
        }
    }

    /// Merges a directory into the one of the lower layers. An opaque directory empties it first; another file type is replaced.
    fn subdirectory(
        &mut self,
        (from, name): At<'_>,
        (to, new_name): At<'_>,
        path: &[u8],
        stat: &Stat,
    ) -> Result<(), Errno> {
        let source = tree::open_dir(from, name)?;
        match tree::open_dir(to, new_name) {
            Ok(existing) if is_opaque(&source) => tree::empty(existing)?,
            Ok(_) => {}
            Err(Errno::NOENT) => rustix::fs::mkdirat(to, new_name, Mode::RWXU)?,
            Err(_) => {
                tree::remove_at(to, new_name)?;
                rustix::fs::mkdirat(to, new_name, Mode::RWXU)?;
            }
        }
        let target = tree::open_dir(to, new_name)?;
        copy_attributes(&source, &target)?;
        self.directory(source, target.as_fd(), path)?;
        copy_metadata(&target, stat)
    }

    /// Copies a regular file over any existing entry. Further names of the same inode become hard links to the first copy.
    fn file(
        &mut self,
        (from, name): At<'_>,
        (to, new_name): At<'_>,
        path: &[u8],
        stat: &Stat,
    ) -> Result<(), Errno> {
        tree::remove_at(to, new_name)?;
        if let Some(first_path) = self.linked.get(&stat.st_ino)
            && rustix::fs::linkat(self.root, first_path.as_slice(), to, new_name, AtFlags::empty()).is_ok()
        {
            return Ok(());
        }

        let read_flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let source = rustix::fs::openat(from, name, read_flags, Mode::empty())?;
        let write_flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let target = rustix::fs::openat(to, new_name, write_flags, Mode::RUSR)?;
        let (mut source, mut target) = (File::from(source), File::from(target));
        std::io::copy(&mut source, &mut target).map_err(|e| Errno::from_io_error(&e).unwrap_or(Errno::IO))?;

        // Owner before attributes: changing it drops setuid bits and capabilities.
        copy_metadata(&target, stat)?;
        copy_attributes(&source, &target)?;
        if stat.st_nlink > 1 {
            self.linked.insert(stat.st_ino, path.to_vec());
        }
        Ok(())
    }
}

fn times(stat: &Stat) -> Timestamps {
    unpack::times((stat.st_mtime, i64::try_from(stat.st_mtime_nsec).unwrap_or(0)))
}

fn copy_metadata(file: impl AsFd, stat: &Stat) -> Result<(), Errno> {
    let (uid, gid) = owner(stat.st_uid, stat.st_gid);
    rustix::fs::fchown(&file, uid, gid)?;
    rustix::fs::fchmod(&file, Mode::from_raw_mode(stat.st_mode & 0o7777))?;
    rustix::fs::futimens(&file, &times(stat))
}

fn copy_metadata_at(dir: BorrowedFd<'_>, name: &[u8], stat: &Stat) -> Result<(), Errno> {
    let (uid, gid) = owner(stat.st_uid, stat.st_gid);
    rustix::fs::chownat(dir, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?;
    rustix::fs::utimensat(dir, name, &times(stat), AtFlags::SYMLINK_NOFOLLOW)
}

/// Copies owner, mode, time and attributes from one directory to another.
pub(super) fn copy_directory_metadata(from: impl AsFd, to: impl AsFd) -> Result<(), Errno> {
    copy_attributes(&from, &to)?;
    copy_metadata(&to, &rustix::fs::fstat(&from)?)
}

/// Whether two directories have the same owner, mode and attributes.
pub(super) fn has_same_metadata(directory: impl AsFd, other: impl AsFd) -> Result<bool, Errno> {
    let (a, b) = (rustix::fs::fstat(&directory)?, rustix::fs::fstat(&other)?);
    let same = (a.st_mode, a.st_uid, a.st_gid) == (b.st_mode, b.st_uid, b.st_gid);
    Ok(same && kept_attributes(&directory)? == kept_attributes(&other)?)
}

/// Makes the extended attributes of `to` equal those of `from`, as far as `kept_attributes` covers them.
fn copy_attributes(from: impl AsFd, to: impl AsFd) -> Result<(), Errno> {
    let attributes = kept_attributes(from)?;
    for name in kept_attributes(&to)?.into_keys().filter(|name| !attributes.contains_key(name)) {
        rustix::fs::fremovexattr(&to, name.as_slice())?;
    }
    for (name, value) in attributes {
        rustix::fs::fsetxattr(&to, name.as_slice(), &value, XattrFlags::empty())?;
    }
    Ok(())
}

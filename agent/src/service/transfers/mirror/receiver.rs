//! Applies changes to a staging directory. Names are single components and no symlink is followed, so that even a faulty
//! stream stays inside.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, fchown};
use std::path::Path;

use rustix::fs::{
    AtFlags, FallocateFlags, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags, openat,
    unlinkat,
};
use rustix::io::Errno;

use super::sender::is_zero;
use super::{BLOCK, Block, Change, HardLink, Metadata, SpecialFile, attribute_names};

/// The smallest hole that is kept, and the least room that an entry takes.
pub(super) const PAGE: usize = 4096;
const NO_LINK: OFlags = OFlags::NOFOLLOW.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK);

pub(in super::super) struct Receiver {
    root: File,
    /// The directories from below the root to the current one.
    directories: Vec<File>,
    file: Option<File>,
    bytes: u64,
}

pub(super) fn out_of_order() -> io::Error {
    io::Error::other("the changes are invalid or out of order")
}

/// Checks that a name from the stream is a single path component, other than `.` and `..`.
fn component(name: &[u8]) -> io::Result<&OsStr> {
    let is_valid = !name.contains(&b'/') && ![&b""[..], b".", b".."].contains(&name);
    is_valid.then(|| OsStr::from_bytes(name)).ok_or_else(out_of_order)
}

fn open_directory(parent: &File, name: &[u8]) -> io::Result<File> {
    Ok(openat(parent, component(name)?, NO_LINK | OFlags::DIRECTORY, Mode::empty())?.into())
}

impl Receiver {
    pub(in super::super) fn new(staging: &Path) -> io::Result<Receiver> {
        Ok(Receiver { root: File::open(staging)?, directories: Vec::new(), file: None, bytes: 0 })
    }

    /// The approximate disk space that the received files have taken, including those that were removed again.
    pub(in super::super) fn bytes(&self) -> u64 {
        self.bytes
    }

    fn directory(&self) -> &File {
        self.directories.last().unwrap_or(&self.root)
    }

    fn file(&self) -> io::Result<&File> {
        self.file.as_ref().ok_or_else(out_of_order)
    }

    pub(in super::super) fn apply(&mut self, change: Change) -> io::Result<()> {
        match change {
            Change::Enter(name) => {
                match rustix::fs::mkdirat(self.directory(), component(&name)?, Mode::RWXU) {
                    Err(Errno::EXIST) => {}
                    created => self.bytes += created.map(|()| PAGE as u64)?,
                }
                self.directories.push(open_directory(self.directory(), &name)?);
            }
            Change::Leave(metadata) => restore(&self.directories.pop().ok_or_else(out_of_order)?, &metadata)?,
            Change::Remove(name) => self.remove(component(&name)?)?,
            Change::Open(name) => {
                let flags = NO_LINK | OFlags::WRONLY | OFlags::CREATE;
                let file =
                    File::from(openat(self.directory(), component(&name)?, flags, Mode::RUSR | Mode::WUSR)?);
                // Anything but a regular file leaves no current file, so that later writes fail.
                self.file = file.metadata()?.is_file().then_some(file);
            }
            Change::Write(block) => self.bytes += write(self.file()?, &block)?,
            Change::Clear(offset) => clear(self.file()?, offset)?,
            Change::Close(metadata) => {
                let file = self.file.take().ok_or_else(out_of_order)?;
                if file.metadata()?.len() != metadata.size {
                    file.set_len(metadata.size)?;
                }
                restore(&file, &metadata)?;
            }
            Change::Link(link) => self.link(&link)?,
            Change::Special(special) => self.create_special(&special)?,
            Change::Ahead(_) | Change::End(_) => {}
        }
        Ok(())
    }

    fn remove(&self, name: &OsStr) -> io::Result<()> {
        match unlinkat(self.directory(), name, AtFlags::empty()) {
            Err(Errno::ISDIR) => fs::remove_dir_all(
                Path::new(&format!("/proc/self/fd/{}", self.directory().as_raw_fd())).join(name),
            ),
            removed => Ok(removed?),
        }
    }

    /// Creates a hard link in the current directory to a file that was received earlier, by its path from the root.
    fn link(&self, HardLink { name, first }: &HardLink) -> io::Result<()> {
        let (first, directories) = first.split_last().ok_or_else(out_of_order)?;
        let parent = directories
            .iter()
            .try_fold(self.root.try_clone()?, |parent, name| open_directory(&parent, name))?;
        Ok(rustix::fs::linkat(
            parent,
            component(first)?,
            self.directory(),
            component(name)?,
            AtFlags::empty(),
        )?)
    }

    fn create_special(&self, SpecialFile { name, metadata, target, device }: &SpecialFile) -> io::Result<()> {
        let parent = self.directory();
        let name = component(name)?;
        let kind = FileType::from_raw_mode(metadata.mode);
        match kind {
            FileType::Symlink => rustix::fs::symlinkat(target.as_slice(), parent, name)?,
            _ => rustix::fs::mknodat(parent, name, kind, Mode::empty(), *device)?,
        }
        let owner = Some(Uid::from_raw(metadata.user));
        rustix::fs::chownat(
            parent,
            name,
            owner,
            Some(Gid::from_raw(metadata.group)),
            AtFlags::SYMLINK_NOFOLLOW,
        )?;
        if kind != FileType::Symlink {
            rustix::fs::chmodat(parent, name, Mode::from_raw_mode(metadata.mode), AtFlags::empty())?;
        }
        Ok(rustix::fs::utimensat(parent, name, &times_of(metadata), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// Writes a block. In a new one, pages of zeros stay holes. Returns the bytes of disk space that it has added.
pub(super) fn write(file: &File, Block { offset, data, is_new }: &Block) -> io::Result<u64> {
    if !is_new {
        return file.write_all_at(data, *offset).map(|()| 0);
    }
    let pages: Vec<&[u8]> = data.chunks(PAGE).collect();
    let mut start = 0;
    let mut added = 0;
    for run in pages.chunk_by(|a, b| is_zero(a) == is_zero(b)) {
        let end = data.len().min(start + run.len() * PAGE);
        if !is_zero(run[0]) {
            file.write_all_at(&data[start..end], offset + start as u64)?;
            added += run.len() * PAGE;
        }
        start = end;
    }
    Ok(added as u64)
}

/// Makes the block at an offset a hole, or writes zeros if the file system can't.
fn clear(file: &File, offset: u64) -> io::Result<()> {
    match rustix::fs::fallocate(
        file,
        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
        offset,
        BLOCK as u64,
    ) {
        Err(Errno::OPNOTSUPP) => file.write_all_at(&vec![0; BLOCK], offset),
        cleared => Ok(cleared?),
    }
}

fn times_of(metadata: &Metadata) -> Timestamps {
    Timestamps {
        last_access: Timespec { tv_sec: metadata.accessed_secs, tv_nsec: 0 },
        last_modification: Timespec { tv_sec: metadata.modified_secs, tv_nsec: metadata.modified_nanos },
    }
}

/// Sets a file's owner, extended attributes, mode and times. The owner comes first: changing it clears the setuid bit
/// and capabilities.
fn restore(file: &File, metadata: &Metadata) -> io::Result<()> {
    fchown(file, Some(metadata.user), Some(metadata.group))?;
    // A new file inherits the default ACL of its directory.
    for name in attribute_names(file)? {
        if metadata.attributes.iter().all(|attribute| attribute.name != name) {
            rustix::fs::fremovexattr(file, name.as_slice())?;
        }
    }
    for attribute in &metadata.attributes {
        rustix::fs::fsetxattr(file, attribute.name.as_slice(), &attribute.value, XattrFlags::empty())?;
    }
    rustix::fs::fchmod(file, Mode::from_raw_mode(metadata.mode))?;
    Ok(rustix::fs::futimens(file, &times_of(metadata))?)
}

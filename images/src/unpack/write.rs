//! Creates files, directories, links and pipes; a later entry replaces an earlier one with the same name.

use std::fs::File;
use std::io::{BufRead, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::Unpacker;
use super::error::UnpackError;
use super::meta;
use super::name::EntryPath;
use super::resolve::stat_entry;
use super::stream::{Entry, TarStream};

/// Mode of a file until it is complete, so that other users can't read it before.
const INCOMPLETE_MODE: Mode = Mode::from_raw_mode(0o600);

impl Unpacker {
    pub(super) fn root_directory(&mut self, entry: &Entry) -> Result<(), UnpackError> {
        let name = EntryPath::parse(b"")?;
        meta::set(self.dirs.root(), entry, &name)?;
        self.unpacked.root = Some((entry.mode, entry.uid, entry.gid));
        self.directory_times.push(&name, entry.mtime)
    }

    /// Creates a directory. An existing one keeps its content and gets the new attributes.
    pub(super) fn directory(&mut self, name: &EntryPath, entry: &Entry) -> Result<(), UnpackError> {
        let failed = |e: Errno| UnpackError::write("make the directory", &name.display(), e);
        let parent = self.dirs.open(name.parent())?;
        let existing = stat_entry(&*parent, name.last()).map_err(failed)?;
        let existing = existing.map(|existing| FileType::from_raw_mode(existing.st_mode));
        if existing != Some(FileType::Directory) {
            if existing.is_some() {
                self.remove_existing(&parent, name)?;
            }
            rustix::fs::mkdirat(&*parent, name.last(), Mode::RWXU).map_err(failed)?;
        }
        let dir = crate::tree::open_dir(&*parent, name.last()).map_err(failed)?;
        self.dirs.mark_entry(&dir).map_err(failed)?;
        meta::set(&dir, entry, name)?;
        self.directory_times.push(name, entry.mtime)
    }

    /// Writes a regular file and sets its metadata. Of a sparse file only the parts with data are written.
    pub(super) fn regular<R: BufRead>(
        &mut self,
        name: &EntryPath,
        entry: &Entry,
        tar: &mut TarStream<R>,
    ) -> Result<(), UnpackError> {
        let parent = self.dirs.open(name.parent())?;
        let file = self.create_replacing(&parent, name, "make the file", |parent, last| {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            rustix::fs::openat(parent, last, flags, INCOMPLETE_MODE)
        })?;

        let mut file = File::from(file);
        let failed = |e: std::io::Error| UnpackError::write("write", &name.display(), e);
        match &entry.parts {
            None => copy_content(tar, entry.size, |bytes, _| file.write_all(bytes).map_err(failed))?,
            Some(parts) => {
                file.set_len(entry.size).map_err(failed)?;
                for (offset, length) in parts {
                    copy_content(tar, *length, |bytes, at| {
                        file.write_all_at(bytes, offset + at).map_err(failed)
                    })?;
                }
            }
        }

        meta::set(&file, entry, name)?;
        rustix::fs::futimens(&file, &meta::times(entry.mtime)).map_err(|e| failed(e.into()))
    }

    pub(super) fn symlink(&mut self, name: &EntryPath, entry: &Entry) -> Result<(), UnpackError> {
        if entry.link.is_empty() || entry.link.len() > 4095 || entry.link.contains(&0) {
            return Err(UnpackError::refuse(name.path(), "its target is empty, too long or has a NUL byte"));
        }
        let parent = self.dirs.open(name.parent())?;
        self.create_replacing(&parent, name, "make the link", |parent, last| {
            rustix::fs::symlinkat(entry.link.as_slice(), parent, last)
        })?;
        meta::set_by_name(&*parent, name, entry)
    }

    pub(super) fn fifo(&mut self, name: &EntryPath, entry: &Entry) -> Result<(), UnpackError> {
        let failed = |e: Errno| UnpackError::write("set the owner of", &name.display(), e);
        let parent = self.dirs.open(name.parent())?;
        self.create_replacing(&parent, name, "make the pipe", |parent, last| {
            rustix::fs::mknodat(parent, last, FileType::Fifo, INCOMPLETE_MODE, 0)
        })?;
        meta::set_by_name(&*parent, name, entry)?;
        // Opening a pipe would wait for its other end, so the mode is set by name; the name is the pipe created above.
        rustix::fs::chmodat(&*parent, name.last(), Mode::from_raw_mode(entry.mode), AtFlags::empty())
            .map_err(failed)
    }

    /// Creates an entry; if the name is taken, removes what has it and tries again.
    fn create_replacing<T>(
        &mut self,
        parent: &OwnedFd,
        name: &EntryPath,
        operation: &'static str,
        make: impl Fn(&OwnedFd, &[u8]) -> Result<T, Errno>,
    ) -> Result<T, UnpackError> {
        let failed = |e: Errno| UnpackError::write(operation, &name.display(), e);
        match make(parent, name.last()) {
            Err(Errno::EXIST) => {
                self.remove_existing(parent, name)?;
                make(parent, name.last()).map_err(failed)
            }
            other => other.map_err(failed),
        }
    }

    /// Removes the entry that is replaced, and drops cached directory handles, which may be inside it.
    pub(super) fn remove_existing(&mut self, parent: &OwnedFd, name: &EntryPath) -> Result<(), UnpackError> {
        self.dirs.clear_cache();
        crate::tree::remove_at(parent, name.last())
            .map_err(|e| UnpackError::write("replace", &name.display(), e))
    }
}

/// Passes exactly `length` bytes of the member's content to `write`, each piece with its offset.
fn copy_content<R: BufRead>(
    tar: &mut TarStream<R>,
    length: u64,
    mut write: impl FnMut(&[u8], u64) -> Result<(), UnpackError>,
) -> Result<(), UnpackError> {
    let mut done = 0;
    while done < length {
        let bytes = tar.content()?;
        let count = bytes.len().min(usize::try_from(length - done).unwrap_or(usize::MAX));
        write(&bytes[..count], done)?;
        tar.consume(count);
        done += count as u64;
    }
    Ok(())
}

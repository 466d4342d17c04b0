//! Unpacks an archive that is not a layer into a directory that may have other files, as an unprivileged user would.
//!
//! All files belong to the user of this process. Set-uid bits and extended attributes are left out, and names of
//! whiteouts are ordinary names. Devices are refused, and so are entries that would be written outside of the
//! directory, by their name or through a link.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::error::{UnpackError, check_limit};
use super::name::EntryPath;
use super::resolve::Dirs;
use super::stream::{Entry, Kind, TarStream};
use super::{UnpackLimits, Unpacked, Unpacker, open_root, zip};
use crate::compression::Compression;

/// Size of the buffers for reading and writing.
pub(super) const BUFFER_SIZE: usize = 128 << 10;
/// Mode bits that are kept from an archive, as with a umask of 022.
const MODE_MASK: u32 = 0o755;
/// Mode bits that every directory gets, so that its owner can delete its content.
const OWNER_MODE: u32 = 0o700;

/// Unpacks a zip, or a tar in any supported compression, into an existing directory. No other process may write to the
/// directory meanwhile. `is_cancelled` is called before each read.
///
/// # Errors
/// A malformed, hostile or too large archive, a failed write, or a cancellation; files unpacked so far stay.
pub fn unpack_files(
    archive: &File,
    into: &Path,
    limits: UnpackLimits,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Unpacked, UnpackError> {
    let unpacked = || {
        let length = archive.metadata().map_err(UnpackError::Read)?.len();
        let content = FileSection { file: archive, at: 0, left: length, is_cancelled };
        let unpacker = Unpacker::new(Dirs::beneath(open_root(into)?)?, limits);
        if zip::is_zip(&content)? {
            return zip::unpack(&content, unpacker);
        }
        let tar = Compression::at(archive, 0)
            .and_then(|compression| compression.decoder(BufReader::with_capacity(BUFFER_SIZE, content)))
            .map_err(UnpackError::Read)?;
        unpacker.unpack_tar(TarStream::new(BufReader::with_capacity(BUFFER_SIZE, tar)))
    };
    unpacked().map_err(|error| error.unpacking_to(into))
}

/// Decompresses a gzip file into another file, up to `limit` bytes, and returns the size.
pub fn unpack_gzip(
    compressed: &File,
    into: &mut File,
    limit: u64,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<u64, UnpackError> {
    if Compression::at(compressed, 0).map_err(UnpackError::Read)? != Compression::Gzip {
        return Err(UnpackError::malformed("it is not a gzip file"));
    }

    let left = compressed.metadata().map_err(UnpackError::Read)?.len();
    let content = FileSection { file: compressed, at: 0, left, is_cancelled };
    let decoder = Compression::Gzip.decoder(BufReader::with_capacity(BUFFER_SIZE, content));
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, decoder.map_err(UnpackError::Read)?);

    let mut total = 0;
    loop {
        let bytes = reader.fill_buf().map_err(UnpackError::Read)?;
        let count = bytes.len();
        if count == 0 {
            return Ok(total);
        }

        total += count as u64;
        check_limit(total, limit, "bytes")?;
        into.write_all(bytes).map_err(|e| UnpackError::write("write", "", e))?;
        reader.consume(count);
    }
}

/// Opens a directory below another one and creates it if missing. Links on the way are followed as long as they stay
/// inside.
pub fn open_dir_below(root: &Path, path: &Path) -> Result<OwnedFd, UnpackError> {
    let opened = || {
        let path = EntryPath::parse(path.as_os_str().as_bytes())?;
        let dir = Dirs::beneath(open_root(root)?)?.open(path.path())?;
        dir.try_clone().map_err(|e| UnpackError::write("open the directory", &path.display(), e))
    };
    opened().map_err(|error| error.unpacking_to(root))
}

/// A section of a file, read until cancelled.
#[derive(Clone, Copy)]
pub(super) struct FileSection<'a> {
    pub(super) file: &'a File,
    pub(super) at: u64,
    pub(super) left: u64,
    pub(super) is_cancelled: &'a dyn Fn() -> bool,
}

impl Read for FileSection<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if (self.is_cancelled)() {
            return Err(io::Error::other("it was cancelled"));
        }
        let length = usize::try_from(self.left).unwrap_or(usize::MAX).min(buffer.len());
        let count = self.file.read_at(&mut buffer[..length], self.at)?;
        self.at += count as u64;
        self.left -= count as u64;
        Ok(count)
    }
}

impl Unpacker {
    fn unpack_tar<R: BufRead>(mut self, mut tar: TarStream<R>) -> Result<Unpacked, UnpackError> {
        while let Some(entry) = tar.next()? {
            self.unpack_member(entry, &mut tar)?;
        }
        self.finish()
    }

    /// Unpacks one member of an archive.
    pub(super) fn unpack_member<R: BufRead>(
        &mut self,
        mut entry: Entry,
        content: &mut TarStream<R>,
    ) -> Result<(), UnpackError> {
        self.count(1)?;
        self.count_bytes(entry.size)?;
        let name = EntryPath::parse(&entry.path)?;
        drop_privileges(&mut entry);

        match (&entry.kind, name.is_root()) {
            // The root directory exists already and keeps its attributes.
            (Kind::Directory, true) | (Kind::Label, _) => {}
            (_, true) => return Err(UnpackError::refuse(&entry.path, "only a directory can be the root")),
            (Kind::Directory, _) => self.directory(&name, &entry)?,
            (Kind::Regular, _) => self.regular(&name, &entry, content)?,
            (Kind::Symlink, _) => self.symlink(&name, &entry)?,
            (Kind::Hardlink, _) => self.hardlink(&name, &entry)?,
            (Kind::Fifo, _) => self.fifo(&name, &entry)?,
            (Kind::Character { .. } | Kind::Block, _) => {
                return Err(UnpackError::refuse(&entry.path, "it is a device"));
            }
        }

        let created = self.dirs.take_created();
        self.count(created)
    }

    /// Creates the deferred hard links and sets the times of directories. Refuses a link whose target never came.
    pub(super) fn finish(mut self) -> Result<Unpacked, UnpackError> {
        if let Some((_, name)) = self.link_deferred()?.first() {
            let why = "it is a hard link to a file that is missing from the archive";
            return Err(UnpackError::refuse(name.path(), why));
        }
        self.directory_times.apply(&self.dirs)?;
        Ok(self.unpacked)
    }
}

/// Reduces an entry's owner, mode and attributes to those that an unprivileged user can set.
fn drop_privileges(entry: &mut Entry) {
    entry.mode &= MODE_MASK;
    if entry.kind == Kind::Directory {
        entry.mode |= OWNER_MODE;
    }
    (entry.uid, entry.gid) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    entry.xattrs.clear();
}

//! Unpacks the untrusted archive of a volume as it is: with owners, modes, times, holes, extended attributes and ACLs.
//!
//! Unlike a layer, it has no digest, so it must have its end marker. Setuid bits stay, since volumes are mounted with
//! `nosuid`. Nothing is written through a symlink.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;

use flate2::bufread::GzDecoder;
use rustix::fs::{FileType, Mode, XattrFlags};
use rustix::io::Errno;

use super::error::UnpackError;
use super::name::EntryPath;
use super::resolve::Dirs;
use super::stream::{Entry, Kind, TarStream};
use super::{UnpackLimits, Unpacker, meta, open_root};
use crate::BUFFER_SIZE;
use crate::compression::{Compression, MAGIC_LENGTH};

/// The unit in which disk usage is estimated.
const BLOCK: u64 = 4096;
/// Maximum number of zeros after the end marker.
const MAX_PADDING: u64 = 16 << 20;
/// Maximum number of parts of a sparse file. It is high because a database that compresses its pages leaves a hole in each.
const MAX_SPARSE_PARTS: usize = 1 << 22;
const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";

/// Why the archive of a volume could not be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum VolumeArchiveError {
    #[error("the archive is empty; check the command that has made it")]
    Empty,
    #[error("the input is not a tar archive, or it is truncated at its start")]
    NotTar,
    #[error("the archive is truncated; export it again")]
    Truncated,
    #[error("the archive is damaged: {0}")]
    Damaged(String),
    #[error("the archive's entry {path:?} is refused: {reason}")]
    Refused { path: String, reason: &'static str },
    #[error("the archive has more than {limit} {what}")]
    TooMuch { what: &'static str, limit: u64 },
    /// [`VolumeRules::admits`] has refused this size.
    #[error("there is no room for {0} bytes")]
    NoRoom(u64),
    #[error("failed to {operation} {path:?}")]
    Write { operation: &'static str, path: String, source: io::Error },
}

impl From<UnpackError> for VolumeArchiveError {
    fn from(error: UnpackError) -> Self {
        match error {
            UnpackError::Malformed(why) => Self::Damaged(why),
            UnpackError::Read(why) => Self::Damaged(why.to_string()),
            UnpackError::Refused { path, reason } => Self::Refused { path, reason },
            UnpackError::TooMuch { what, limit } => Self::TooMuch { what, limit },
            UnpackError::Write { operation, path, source, .. } => Self::Write { operation, path, source },
        }
    }
}

/// What the archive of a volume may contain.
#[derive(Clone, Copy)]
pub struct VolumeRules<'a> {
    /// Whether it may set `trusted.*` attributes, which only privileged containers can see.
    pub is_privileged: bool,
    /// Gets the total disk usage before it is written, and again while a large file arrives.
    pub admits: &'a dyn Fn(u64) -> bool,
}

/// The state that reader and unpacker share.
struct Account<'a> {
    rules: VolumeRules<'a>,
    used: Cell<u64>,
    is_over: Cell<bool>,
    has_ended: Cell<bool>,
}

impl Account<'_> {
    /// Adds to the estimated disk usage; fails if the rules don't admit the total.
    fn charge(&self, bytes: u64) -> io::Result<()> {
        self.used.set(self.used.get().saturating_add(bytes));
        self.is_over.set(!(self.rules.admits)(self.used.get()));
        if self.is_over.get() { Err(io::ErrorKind::QuotaExceeded.into()) } else { Ok(()) }
    }
}

/// Notes the end of its input, which [`TarStream`] accepts between any two entries.
struct Watched<'a> {
    input: Box<dyn Read + 'a>,
    account: &'a Account<'a>,
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // Charging nothing asks again whether there is still room.
        self.account.charge(0)?;
        let read = self.input.read(buffer);
        let is_at_end = match &read {
            Ok(length) => *length == 0,
            Err(error) => error.kind() == io::ErrorKind::UnexpectedEof,
        };
        if is_at_end {
            self.account.has_ended.set(true);
        }
        read
    }
}

/// Decompresses gzip members, and skips the zeros with which bsdtar pads them in a pipe.
struct PaddedGzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for PaddedGzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let length = member.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            let has_more = skip_zeros(member.get_mut())?;
            self.0 = match self.0.take() {
                Some(done) if has_more => Some(GzDecoder::new(done.into_inner())),
                _ => None,
            };
        }
        Ok(0)
    }
}

/// Skips at most `MAX_PADDING` zero bytes. Returns whether anything follows.
fn skip_zeros(input: &mut impl BufRead) -> io::Result<bool> {
    let mut padding = input.by_ref().take(MAX_PADDING);
    loop {
        match padding.fill_buf()?.iter().take_while(|byte| **byte == 0).count() {
            0 => return Ok(!input.fill_buf()?.is_empty()),
            zeros => padding.consume(zeros),
        }
    }
}

/// Wraps the input in the decoder that its first bytes call for; `None` for an empty input.
fn decompress<'a>(input: &'a mut dyn Read) -> io::Result<Option<Box<dyn Read + 'a>>> {
    let mut magic = Vec::new();
    if Read::take(&mut *input, MAGIC_LENGTH as u64).read_to_end(&mut magic)? == 0 {
        return Ok(None);
    }
    let compression = Compression::of(&magic);
    let stream = BufReader::with_capacity(BUFFER_SIZE, io::Cursor::new(magic).chain(input));
    if compression == Compression::Gzip {
        return Ok(Some(Box::new(PaddedGzip(Some(GzDecoder::new(stream))))));
    }
    compression.decoder(stream).map(Some)
}

/// Unpacks a tar stream in any supported compression into an empty directory that no other process can write to.
///
/// # Errors
/// An incomplete, hostile or too large archive, or a failed write; files unpacked so far stay.
pub fn unpack_volume(
    input: &mut dyn Read,
    into: &Path,
    rules: VolumeRules<'_>,
) -> Result<(), VolumeArchiveError> {
    let account =
        Account { rules, used: Cell::new(0), is_over: Cell::new(false), has_ended: Cell::new(false) };
    let input = decompress(input).map_err(UnpackError::Read)?.ok_or(VolumeArchiveError::Empty)?;
    let mut input = BufReader::with_capacity(BUFFER_SIZE, Watched { input, account: &account });
    let limits = UnpackLimits { entries: u64::MAX, bytes: u64::MAX };
    let unpacker = Unpacker::new(Dirs::beneath(open_root(into)?)?, limits);
    let volume = VolumeUnpacker { unpacker, account: &account, has_default_acls: false };
    let unpacked = volume.unpack(TarStream::new(&mut input));
    // Reading to the end verifies the checksum of the compression.
    let has_rest = unpacked.and_then(|()| skip_zeros(&mut input).map_err(UnpackError::Read));
    Err(match has_rest {
        Ok(false) => return Ok(()),
        Ok(true) => VolumeArchiveError::Damaged("it has data after its end".to_owned()),
        Err(_) if account.is_over.get() => VolumeArchiveError::NoRoom(account.used.get()),
        Err(UnpackError::Malformed(_)) if account.used.get() == 0 => VolumeArchiveError::NotTar,
        Err(_) if account.has_ended.get() => VolumeArchiveError::Truncated,
        Err(error) => error.into(),
    })
}

/// The bytes that an entry takes on the disk: the blocks with data, at least one, plus its attributes.
fn estimate_usage(entry: &Entry) -> u64 {
    let blocks = |(offset, length): &(u64, u64)| (offset + length).div_ceil(BLOCK) - offset / BLOCK;
    let content: u64 = entry.parts.as_deref().unwrap_or(&[(0, entry.size)]).iter().map(blocks).sum();
    let attributes: usize = entry.xattrs.iter().map(|(key, value)| key.len() + value.len()).sum();
    content.max(1) * BLOCK + attributes as u64
}

/// Stricter than for a layer: absolute names and `..` are refused instead of normalized.
fn parse_name(raw: &[u8]) -> Result<EntryPath, UnpackError> {
    if raw.starts_with(b"/") || raw.split(|byte| *byte == b'/').any(|part| part == b"..") {
        return Err(UnpackError::refuse(
            raw,
            "it is outside of the volume; make the archive with `tar -C DIR -c .`",
        ));
    }
    EntryPath::parse(raw)
}

/// GNU tar escapes two characters in the names of attributes.
fn unescape(key: &[u8]) -> Vec<u8> {
    let text = std::str::from_utf8(key);
    text.map_or_else(|_| key.to_vec(), |text| text.replace("%3D", "=").replace("%25", "%").into_bytes())
}

struct VolumeUnpacker<'a> {
    unpacker: Unpacker,
    account: &'a Account<'a>,
    has_default_acls: bool,
}

impl VolumeUnpacker<'_> {
    fn unpack<R: BufRead>(mut self, mut tar: TarStream<R>) -> Result<(), UnpackError> {
        tar.max_parts = MAX_SPARSE_PARTS;
        while let Some(entry) = tar.next()? {
            if entry.kind != Kind::Label {
                self.add(entry, &mut tar)?;
            }
        }
        // The parser stops at the end marker, so it reaches the end of the input only if the marker is missing.
        if self.account.has_ended.get() {
            return Err(UnpackError::malformed("it has no end marker"));
        }
        self.unpacker.finish().map(drop)
    }

    fn add<R: BufRead>(&mut self, mut entry: Entry, tar: &mut TarStream<R>) -> Result<(), UnpackError> {
        let name = parse_name(&entry.path)?;
        let parent = self.unpacker.dirs.open_without_links(name.parent())?;
        let parent =
            parent.ok_or_else(|| UnpackError::refuse(name.path(), "it is below a symlink or a file"))?;
        let usage = estimate_usage(&entry) + self.unpacker.dirs.take_created() * BLOCK;
        self.account.charge(usage).map_err(UnpackError::Read)?;
        let failed = |operation| {
            let name = &name;
            move |why: Errno| UnpackError::write(operation, &name.display(), why)
        };
        // Restore the parent's mtime after each entry: deferring that would need a list that grows with the volume.
        let parent_stat = rustix::fs::fstat(&*parent).map_err(failed("look at the parent of"))?;
        let mtime = (parent_stat.st_mtime, i64::try_from(parent_stat.st_mtime_nsec).unwrap_or(0));
        let attributes = std::mem::take(&mut entry.xattrs);
        self.create(&parent, &name, &entry, tar)?;
        rustix::fs::futimens(&*parent, &meta::times(mtime)).map_err(failed("set the time above"))?;
        std::mem::take(&mut self.unpacker.directory_times).apply(&self.unpacker.dirs)?;
        if matches!(entry.kind, Kind::Hardlink | Kind::Symlink) {
            return Ok(());
        }
        self.set_attributes(&parent, &name, &attributes).map_err(failed("set an extended attribute of"))
    }

    fn create<R: BufRead>(
        &mut self,
        parent: &OwnedFd,
        name: &EntryPath,
        entry: &Entry,
        tar: &mut TarStream<R>,
    ) -> Result<(), UnpackError> {
        let unpacker = &mut self.unpacker;
        match entry.kind {
            Kind::Directory if name.is_root() => unpacker.root_directory(entry),
            _ if name.is_root() => Err(UnpackError::refuse(&entry.path, "only a directory can be the root")),
            Kind::Directory => unpacker.directory(name, entry),
            Kind::Regular => unpacker.regular(name, entry, tar),
            Kind::Symlink => unpacker.symlink(name, entry),
            Kind::Hardlink => parse_name(&entry.link).and_then(|_| unpacker.hardlink(name, entry)),
            Kind::Fifo => unpacker.fifo(name, entry),
            // A whiteout of overlayfs, which any user can create.
            Kind::Character { major: 0, minor: 0 } => {
                rustix::fs::mknodat(parent, name.last(), FileType::CharacterDevice, Mode::empty(), 0)
                    .map_err(|why| UnpackError::write("make the whiteout", &name.display(), why))?;
                meta::set_by_name(parent, name, entry)
            }
            _ => Err(UnpackError::refuse(&entry.path, "it is a device; leave it out")),
        }
    }

    /// Sets an entry's extended attributes and ACLs, except the labels of security modules, which belong to a host, and the
    /// attributes of other systems.
    fn set_attributes(
        &mut self,
        parent: &OwnedFd,
        name: &EntryPath,
        attributes: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<(), Errno> {
        // `lsetxattr` takes no directory handle, so the parent is reached through `/proc`.
        let path = [format!("/proc/self/fd/{}/./", parent.as_raw_fd()).as_bytes(), name.last()].concat();

        // The entry may have inherited ACLs from its directory; only those in the archive count.
        if self.has_default_acls {
            for inherited in [ACCESS_ACL, DEFAULT_ACL] {
                match rustix::fs::lremovexattr(path.as_slice(), inherited) {
                    Ok(()) | Err(Errno::NODATA) => {}
                    Err(error) => return Err(error),
                }
            }
        }

        for (key, value) in attributes {
            let is_kept = match key.as_slice() {
                ACCESS_ACL | DEFAULT_ACL | b"security.capability" => !value.is_empty(),
                key if key.starts_with(b"trusted.") => self.account.rules.is_privileged,
                key => key.starts_with(b"user."),
            };
            if is_kept {
                rustix::fs::lsetxattr(path.as_slice(), unescape(key).as_slice(), value, XattrFlags::empty())?;
                self.has_default_acls |= key.as_slice() == DEFAULT_ACL;
            }
        }
        Ok(())
    }
}

//! Parses the tar stream into entries, and refuses everything that tar dialects interpret differently.

use std::io::{BufRead, BufReader, ErrorKind, Read, Seek};

use tar::Header;

use super::error::UnpackError;
use super::pax::Pax;
use super::sparse::MAX_PARTS;

pub(super) const BLOCK_SIZE: u64 = 512;
/// Maximum size of an extended header; several attributes of the largest size fit.
const MAX_EXTENDED_HEADER: u64 = 1 << 20;
const MAX_LONG_NAME: u64 = 8 << 10;
/// Maximum size of a file; sums of such sizes can't overflow.
const MAX_FILE_SIZE: u64 = 1 << 60;

/// Seconds since 1970, and nanoseconds.
pub(crate) type Mtime = (i64, i64);

/// Type of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Regular,
    Directory,
    Symlink,
    Hardlink,
    Fifo,
    Character {
        major: u64,
        minor: u64,
    },
    Block,
    /// The label of a volume, not a file.
    Label,
}

/// A member of the archive; its content is still in the stream.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) kind: Kind,
    pub(crate) path: Vec<u8>,
    pub(crate) link: Vec<u8>,
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mtime: Mtime,
    /// Size of the unpacked file.
    pub(crate) size: u64,
    /// Offset and length of each part with data, if the file is sparse.
    pub(crate) parts: Option<Vec<(u64, u64)>>,
    pub(super) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Long names and PAX records for the next member.
#[derive(Default)]
struct ExtendedHeaders {
    name: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    pax: Option<Pax>,
}

/// Reads members one after another.
pub(crate) struct TarStream<R> {
    reader: R,
    /// Unread bytes of the current member, without padding.
    left: u64,
    padding: u64,
    /// Maximum number of parts of a sparse file.
    pub(super) max_parts: usize,
}

impl<R: BufRead> TarStream<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { reader, left: 0, padding: 0, max_parts: MAX_PARTS }
    }

    /// Wraps the content of a member of another archive format; `reader` provides only that content.
    pub(super) fn of_content(reader: R, size: u64) -> Self {
        Self { reader, left: size, padding: 0, max_parts: MAX_PARTS }
    }

    /// The next member; `None` at the end of the archive.
    pub(crate) fn next(&mut self) -> Result<Option<Entry>, UnpackError> {
        let mut extended = ExtendedHeaders::default();
        let mut has_extended_header = false;
        loop {
            self.skip_rest()?;
            let Some(header) = self.read_header()? else {
                return if has_extended_header {
                    Err(UnpackError::malformed("it ends after an extended header"))
                } else {
                    Ok(None)
                };
            };

            let size = number(&header.as_old().size)?;
            // `x` is a PAX header, `g` a global one; `L` and `K` are GNU's long name and long link target.
            match header.as_old().linkflag[0] {
                b'x' => {
                    let data = self.read_small(size, MAX_EXTENDED_HEADER, "an extended header")?;
                    set_once(&mut extended.pax, Pax::parse(&data)?)?;
                }
                b'L' => set_once(&mut extended.name, self.read_long_name(size)?)?,
                b'K' => set_once(&mut extended.link, self.read_long_name(size)?)?,
                b'g' if has_extended_header => {
                    return Err(UnpackError::malformed(
                        "a global header appears between a header and its member",
                    ));
                }
                b'g' => {
                    Pax::check_global(&self.read_small(size, MAX_EXTENDED_HEADER, "a global header")?)?;
                    continue;
                }
                other => return self.member(&header, other, size, extended).map(Some),
            }
            has_extended_header = true;
        }
    }

    /// Combines a member's header with the extended headers before it, and positions the stream at the member's content.
    fn member(
        &mut self,
        header: &Header,
        flag: u8,
        header_size: u64,
        extended: ExtendedHeaders,
    ) -> Result<Entry, UnpackError> {
        let ExtendedHeaders { name, link, pax } = extended;
        let mut pax = pax.unwrap_or_default();
        if (name.is_some() && pax.path.is_some()) || (link.is_some() && pax.linkpath.is_some()) {
            return Err(UnpackError::malformed("a member has a GNU and a PAX name"));
        }

        let sparse_name = pax.sparse.as_mut().and_then(|sparse| sparse.name.take());
        let path = sparse_name.or(pax.path).or(name).unwrap_or_else(|| header.path_bytes().into_owned());
        let link = pax.linkpath.or(link);
        let link = link.unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into_owned());
        let kind = kind_of(header, flag, &path)?;

        // Directories and links may state a size, but no content follows them; Go's reader does the same.
        let mut stored_size = if kind == Kind::Regular { member_size(header_size, pax.size)? } else { 0 };
        // The flag `S` marks GNU's old sparse format, whose map is in the header.
        let sparse = match pax.sparse {
            Some(_) if kind != Kind::Regular || flag == b'S' => {
                return Err(UnpackError::refuse(&path, "it has a sparse map but is not a regular file"));
            }
            Some(sparse) => Some(self.pax_sparse(sparse, &mut stored_size)?),
            None if flag == b'S' => Some(self.gnu_sparse(header, stored_size)?),
            None => None,
        };
        let (parts, size) = match sparse {
            Some((parts, real_size)) => (Some(parts), real_size),
            None => (None, stored_size),
        };

        self.left = stored_size;
        // The padding fills the last block.
        self.padding = stored_size.wrapping_neg() % BLOCK_SIZE;

        let fields = header.as_old();
        Ok(Entry {
            kind,
            link,
            mode: u32::try_from(number(&fields.mode)? & 0o7777).unwrap_or(0),
            uid: owner(&path, pax_or_header(pax.uid, &fields.uid)?)?,
            gid: owner(&path, pax_or_header(pax.gid, &fields.gid)?)?,
            mtime: match pax.mtime {
                Some(mtime) => mtime,
                None => (time(&fields.mtime)?, 0),
            },
            size,
            parts,
            xattrs: pax.xattrs,
            path,
        })
    }

    /// The next bytes of the current member's content; empty at its end. Call [`Self::consume`] afterwards.
    pub(super) fn content(&mut self) -> Result<&[u8], UnpackError> {
        let limit = usize::try_from(self.left).unwrap_or(usize::MAX);
        let bytes = fill(&mut self.reader)?;
        if bytes.is_empty() && limit > 0 {
            return Err(ends_inside_file());
        }
        Ok(&bytes[..bytes.len().min(limit)])
    }

    pub(super) fn consume(&mut self, count: usize) {
        self.reader.consume(count);
        self.left -= count as u64;
    }

    /// Skips the unread content of the current member, and its padding.
    fn skip_rest(&mut self) -> Result<(), UnpackError> {
        while self.left > 0 {
            let count = self.content()?.len();
            self.consume(count);
        }
        // umoci ends its tars directly after the last file, without padding.
        let mut padding = self.reader.by_ref().take(std::mem::take(&mut self.padding));
        std::io::copy(&mut padding, &mut std::io::sink()).map_err(UnpackError::Read)?;
        Ok(())
    }

    /// The next header; `None` after two blocks of zeros or at the end of the stream.
    fn read_header(&mut self) -> Result<Option<Header>, UnpackError> {
        let mut header = Header::new_old();
        if !self.try_read_block(header.as_mut_bytes())? {
            return Ok(None);
        }
        if header.as_bytes().iter().all(|b| *b == 0) {
            let has_second_block = self.try_read_block(header.as_mut_bytes())?;
            if has_second_block && header.as_bytes().iter().any(|b| *b != 0) {
                return Err(UnpackError::malformed("a single block of zeros appears between members"));
            }
            return Ok(None);
        }
        // The checksum covers the header with its own field, bytes 148..156, counted as eight spaces.
        let (before, after) = (&header.as_bytes()[..148], &header.as_bytes()[156..]);
        let sum = before.iter().chain(after).fold(8 * 32, |sum, b| sum + u32::from(*b));
        match number(&header.as_old().cksum) {
            Ok(stated) if stated == u64::from(sum) => Ok(Some(header)),
            _ => Err(UnpackError::malformed("a header's checksum is wrong")),
        }
    }

    /// Reads one block; `false` at the end of the stream.
    fn try_read_block(&mut self, block: &mut [u8; 512]) -> Result<bool, UnpackError> {
        if fill(&mut self.reader)?.is_empty() {
            return Ok(false);
        }
        self.reader.read_exact(block).map_err(read_error)?;
        Ok(true)
    }

    /// Reads a block; an error at the end of the stream.
    pub(super) fn read_block(&mut self, block: &mut [u8; 512]) -> Result<(), UnpackError> {
        self.reader.read_exact(block).map_err(read_error)
    }

    /// Reads a header's content of at most `limit` bytes. The padding up to the next block is left for `skip_rest`.
    fn read_small(&mut self, size: u64, limit: u64, what: &'static str) -> Result<Vec<u8>, UnpackError> {
        if size > limit {
            return Err(UnpackError::malformed(format!("{what} has more than {limit} bytes")));
        }
        let mut data = vec![0; usize::try_from(size).unwrap_or(0)];
        self.reader.read_exact(&mut data).map_err(read_error)?;
        (self.left, self.padding) = (0, size.wrapping_neg() % BLOCK_SIZE);
        Ok(data)
    }

    fn read_long_name(&mut self, size: u64) -> Result<Vec<u8>, UnpackError> {
        let mut name = self.read_small(size, MAX_LONG_NAME, "a GNU long name")?;
        let end = name.iter().position(|b| *b == 0).unwrap_or(name.len());
        name.truncate(end);
        Ok(name)
    }
}

impl<R: Read + Seek> TarStream<BufReader<R>> {
    /// Skips the current member's content without reading it, and returns its offset.
    pub(crate) fn skip_content(&mut self, archive_length: u64) -> Result<u64, UnpackError> {
        let offset = self.reader.stream_position().map_err(UnpackError::Read)?;
        let end = offset.saturating_add(std::mem::take(&mut self.left));
        if end > archive_length {
            return Err(ends_inside_file());
        }
        self.reader
            .seek_relative(i64::try_from(end - offset).unwrap_or(i64::MAX))
            .map_err(UnpackError::Read)?;
        Ok(offset)
    }
}

fn ends_inside_file() -> UnpackError {
    UnpackError::malformed("it ends inside a file")
}

fn fill<R: BufRead>(reader: &mut R) -> Result<&[u8], UnpackError> {
    // Calls `fill_buf` twice, because the borrow checker doesn't accept a borrow returned from one arm only (no
    // polonius yet).
    loop {
        match reader.fill_buf() {
            Ok(_) => break,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(UnpackError::Read(error)),
        }
    }
    reader.fill_buf().map_err(UnpackError::Read)
}

fn read_error(error: std::io::Error) -> UnpackError {
    match error.kind() {
        ErrorKind::UnexpectedEof => UnpackError::malformed("it ends inside a header"),
        _ => UnpackError::Read(error),
    }
}

fn set_once<T>(slot: &mut Option<T>, value: T) -> Result<(), UnpackError> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_) => Err(UnpackError::malformed("two headers of the same type describe the same member")),
    }
}

/// The size of a member. Different sizes in header and PAX records are refused, because two readers would see two
/// archives (CVE-2025-62518). A zero in the header means "see the extended header".
fn member_size(header_size: u64, pax_size: Option<u64>) -> Result<u64, UnpackError> {
    match pax_size {
        _ if header_size.max(pax_size.unwrap_or(0)) > MAX_FILE_SIZE => {
            Err(UnpackError::malformed("a member's size is out of range"))
        }
        None => Ok(header_size),
        Some(pax_size) if header_size == 0 || header_size == pax_size => Ok(pax_size),
        Some(_) => Err(UnpackError::malformed("a header and its extended header disagree about the size")),
    }
}

/// Parses a number field: octal digits between blanks, or a positive binary number. Blank counts as zero, as in other
/// readers.
pub(super) fn number(raw: &[u8]) -> Result<u64, UnpackError> {
    let bad = || UnpackError::malformed("a header has a malformed number");
    // The top bit marks GNU's base-256 encoding: big-endian, with the marker bit not part of the value.
    if raw[0] & 0x80 != 0 {
        let (high, low) = raw.split_at(raw.len().saturating_sub(8));
        let is_positive = high.iter().enumerate().all(|(i, b)| *b == if i == 0 { 0x80 } else { 0 });
        let value = low.iter().fold(0u64, |n, b| n << 8 | u64::from(*b));
        // In a field of eight bytes, the marker is in the top byte of the value itself.
        if high.is_empty() {
            return if raw[0] == 0x80 { Ok(value & !(0x80 << 56)) } else { Err(bad()) };
        }
        return if is_positive { Ok(value) } else { Err(bad()) };
    }
    let is_blank = |b: &u8| matches!(b, 0 | b' ');
    let start = raw.iter().position(|b| !is_blank(b)).unwrap_or(raw.len());
    let end = raw.iter().rposition(|b| !is_blank(b)).map_or(start, |last| last + 1);
    // Twelve octal digits can't overflow.
    raw[start..end].iter().try_fold(0u64, |n, b| match b {
        b'0'..=b'7' => Ok(n << 3 | u64::from(b - b'0')),
        _ => Err(bad()),
    })
}

/// Parses the modification time. A binary number with all leading bits set is a time before 1970; its exact value is
/// not needed.
fn time(raw: &[u8; 12]) -> Result<i64, UnpackError> {
    if raw[0] == 0xff {
        return Ok(0);
    }
    Ok(i64::try_from(number(raw)?).unwrap_or(0))
}

/// The number of a PAX record. The header's field is parsed only without one.
fn pax_or_header(record: Option<u64>, field: &[u8]) -> Result<u64, UnpackError> {
    match record {
        Some(value) => Ok(value),
        None => number(field),
    }
}

/// Checks a user or group ID. `u32::MAX` is refused, because `chown` takes it for "no change".
fn owner(path: &[u8], id: u64) -> Result<u32, UnpackError> {
    match u32::try_from(id) {
        Ok(id) if id != u32::MAX => Ok(id),
        _ => Err(UnpackError::refuse(path, "its owner is out of range")),
    }
}

fn kind_of(header: &Header, flag: u8, path: &[u8]) -> Result<Kind, UnpackError> {
    Ok(match flag {
        // The oldest tars have no type for directories.
        0 | b'0' if path.ends_with(b"/") => Kind::Directory,
        0 | b'0' | b'7' | b'S' => Kind::Regular,
        b'1' => Kind::Hardlink,
        b'2' => Kind::Symlink,
        // Both dialects have the device numbers in the same place.
        b'3' => Kind::Character {
            major: number(&header.as_bytes()[329..337])?,
            minor: number(&header.as_bytes()[337..345])?,
        },
        b'4' => Kind::Block,
        b'5' => Kind::Directory,
        b'6' => Kind::Fifo,
        b'V' => Kind::Label,
        _ => return Err(UnpackError::refuse(path, "its type is unknown")),
    })
}

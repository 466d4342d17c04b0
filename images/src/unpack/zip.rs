//! Unpacks zip archives. Members are found by the central directory at the end; from the headers before the members
//! only the length is used, so that no two readers can see two archives.

use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::FileExt as _;

use flate2::{CrcReader, bufread::DeflateDecoder};
use jiff::civil;

use super::error::UnpackError;
use super::files::{BUFFER_SIZE, FileSection};
use super::stream::{Entry, Kind, TarStream};
use super::{Unpacked, Unpacker};
use crate::compression::Compression;

/// Signatures of a member, of an empty archive, and of a part of a split one.
const SIGNATURES: [[u8; 4]; 3] = [*b"PK\x03\x04", *b"PK\x05\x06", *b"PK\x07\x08"];
/// Size of the end record, without its comment of at most 64 KB.
const END_SIZE: usize = 22;
/// Sizes of the Zip64 end record and of its locator.
const END_64_SIZE: usize = 56;
const LOCATOR_64_SIZE: usize = 20;
/// Size of an entry of the central directory, without its name and other variable fields.
const ENTRY_SIZE: usize = 46;
/// Size of the header before a member, without its variable fields.
const HEADER_SIZE: usize = 30;
/// Marks a size or offset whose value is in the Zip64 extra field.
const IN_ZIP64_FIELD: u64 = 0xffff_ffff;
/// Systems whose members have Unix attributes.
const UNIX_SYSTEMS: [u8; 2] = [3, 19];

/// Detects a zip by its first bytes or, if it has a prefix such as a `#!` line, by an end record that ends the file
/// exactly. A tar whose last member is a zip doesn't match, because padding follows that member.
pub(super) fn is_zip(archive: &FileSection<'_>) -> Result<bool, UnpackError> {
    if SIGNATURES.iter().any(|signature| has_signature(archive, 0, signature)) {
        return Ok(true);
    }
    Ok(EndRecord::find(archive)?.is_some_and(|end| end.ends_file))
}

pub(super) fn unpack(archive: &FileSection<'_>, mut unpacker: Unpacker) -> Result<Unpacked, UnpackError> {
    let directory = Directory::find(archive)?;
    let prefix = directory.prefix(archive);
    let part = FileSection { at: directory.at + prefix, left: directory.size, ..*archive };
    let mut listing = BufReader::new(part);
    for _ in 0..directory.members {
        let mut member = Member::read(&mut listing)?;
        member.header_at = member.header_at.saturating_add(prefix);
        member.unpack(archive, &mut unpacker)?;
    }
    unpacker.finish()
}

fn has_signature(archive: &FileSection<'_>, at: u64, signature: &[u8; 4]) -> bool {
    let mut actual = [0; 4];
    archive.file.read_exact_at(&mut actual, at).is_ok() && actual == *signature
}

fn read_error(error: io::Error) -> UnpackError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => UnpackError::malformed("it ends too early"),
        _ => UnpackError::Read(error),
    }
}

/// A little-endian number of `N` bytes; none if it exceeds the slice.
fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<u64> {
    let field = bytes.get(at..at.checked_add(N)?)?;
    Some(field.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// As [`number`], for a slice of known length.
fn field<const N: usize>(bytes: &[u8], at: usize) -> u64 {
    number::<N>(bytes, at).unwrap_or_default()
}

/// The last end record of a file.
struct EndRecord {
    at: u64,
    fields: Vec<u8>,
    /// Whether nothing follows its comment.
    ends_file: bool,
}

impl EndRecord {
    /// Searches backwards for the record's signature. A comment of up to 0xffff bytes follows, whose length is at offset 20.
    fn find(archive: &FileSection<'_>) -> Result<Option<Self>, UnpackError> {
        let size = archive.left.min((END_SIZE + 0xffff) as u64);
        let begin = archive.left - size;
        let mut tail = vec![0; usize::try_from(size).unwrap_or_default()];
        archive.file.read_exact_at(&mut tail, begin).map_err(read_error)?;
        let end_of = |at: usize| at + END_SIZE + field::<2>(&tail, at + 20) as usize;
        let is_record = |at: &usize| tail[*at..].starts_with(b"PK\x05\x06") && end_of(*at) <= tail.len();
        Ok((0..tail.len()).rev().find(is_record).map(|at| Self {
            at: begin + at as u64,
            fields: tail[at..at + END_SIZE].to_vec(),
            ends_file: end_of(at) == tail.len(),
        }))
    }
}

/// Location of the central directory.
struct Directory {
    /// The offset that the archive states.
    at: u64,
    size: u64,
    members: u64,
    /// The actual offset of the record that follows the directory.
    end: u64,
}

impl Directory {
    fn find(archive: &FileSection<'_>) -> Result<Self, UnpackError> {
        let record = EndRecord::find(archive)?;
        let EndRecord { at: end, fields, .. } =
            record.ok_or_else(|| UnpackError::malformed("its central directory is missing"))?;
        // 0xffff means that the number is in the Zip64 record.
        let disk_number = field::<2>(&fields, 4);
        if !matches!(disk_number, 0 | 0xffff) {
            return Err(UnpackError::malformed("split archives are not supported"));
        }
        Ok(Self::read_zip64(archive, end)?.unwrap_or(Self {
            at: field::<4>(&fields, 16),
            size: field::<4>(&fields, 12),
            members: field::<2>(&fields, 10),
            end,
        }))
    }

    /// Reads the Zip64 record, which precedes the usual end record if there is one.
    fn read_zip64(archive: &FileSection<'_>, end: u64) -> Result<Option<Self>, UnpackError> {
        let Some(at) = end.checked_sub(LOCATOR_64_SIZE as u64) else { return Ok(None) };
        let mut locator = [0; LOCATOR_64_SIZE];
        archive.file.read_exact_at(&mut locator, at).map_err(read_error)?;
        if !locator.starts_with(b"PK\x06\x07") {
            return Ok(None);
        }
        // A prefix invalidates the locator's offset; the record then directly precedes the locator.
        let candidates = [field::<8>(&locator, 8), at.saturating_sub(END_64_SIZE as u64)];
        let end = candidates.into_iter().find(|at| has_signature(archive, *at, b"PK\x06\x06"));
        let end = end.ok_or_else(|| UnpackError::malformed("its central directory is missing"))?;
        let mut record = [0; END_64_SIZE];
        archive.file.read_exact_at(&mut record, end).map_err(read_error)?;
        Ok(Some(Self {
            at: field::<8>(&record, 48),
            size: field::<8>(&record, 40),
            members: field::<8>(&record, 32),
            end,
        }))
    }

    /// Length of a prefix that the offsets don't include, as after `cat launcher app.zip`.
    fn prefix(&self, archive: &FileSection<'_>) -> u64 {
        let actual = self.end.checked_sub(self.size).filter(|at| has_signature(archive, *at, b"PK\x01\x02"));
        actual.map_or(0, |actual| actual.saturating_sub(self.at))
    }
}

/// An entry of the central directory.
struct Member {
    entry: Entry,
    method: u64,
    crc: u64,
    compressed: u64,
    header_at: u64,
}

impl Member {
    /// Reads the next entry of the central directory. The offsets are those of section 4.3.12 of the zip specification.
    fn read(listing: &mut impl Read) -> Result<Self, UnpackError> {
        let mut fixed = [0; ENTRY_SIZE];
        listing.read_exact(&mut fixed).map_err(read_error)?;
        if !fixed.starts_with(b"PK\x01\x02") {
            return Err(UnpackError::malformed("its central directory is corrupt"));
        }

        let system = fixed[5];
        let flags = field::<2>(&fixed, 8);
        let method = field::<2>(&fixed, 10);
        let dos_time = field::<2>(&fixed, 12);
        let dos_date = field::<2>(&fixed, 14);
        let crc = field::<4>(&fixed, 16);
        let attributes = field::<4>(&fixed, 38);

        // Three fields of variable length follow the entry.
        let name = read_bytes(listing, field::<2>(&fixed, 28))?;
        let extra = read_bytes(listing, field::<2>(&fixed, 30))?;
        let _comment = read_bytes(listing, field::<2>(&fixed, 32))?;
        let path = with_slashes(name, system);
        if flags & 1 != 0 {
            return Err(UnpackError::refuse(&path, "it is encrypted"));
        }

        // The Zip64 field has only the values that don't fit, in this order.
        let mut zip64 = extra_field(&extra, 1).unwrap_or_default();
        let size = size_or_offset(field::<4>(&fixed, 24), &mut zip64)?;
        let compressed = size_or_offset(field::<4>(&fixed, 20), &mut zip64)?;
        let header_at = size_or_offset(field::<4>(&fixed, 42), &mut zip64)?;

        let (kind, mode) = kind_and_mode(&path, system, attributes);
        let seconds = extended_mtime(&extra).unwrap_or_else(|| time(dos_date, dos_time));
        let has_content = kind == Kind::Regular || kind == Kind::Symlink;
        let entry = Entry {
            kind,
            path,
            link: Vec::new(),
            mode,
            uid: 0,
            gid: 0,
            mtime: (seconds, 0),
            size: if has_content { size } else { 0 },
            parts: None,
            xattrs: Vec::new(),
        };
        Ok(Self { entry, method, crc, compressed, header_at })
    }

    fn unpack(self, archive: &FileSection<'_>, unpacker: &mut Unpacker) -> Result<(), UnpackError> {
        let Self { mut entry, method, crc, compressed, header_at } = self;
        let path = entry.path.clone();
        let raw = Self::content(archive, header_at, compressed)?;
        // Method 0 stores the content uncompressed.
        let unpacked: Box<dyn Read + '_> = match method {
            0 => Box::new(raw),
            8 => Box::new(DeflateDecoder::new(raw)),
            12 => Compression::Bzip2.decoder(raw).map_err(UnpackError::Read)?,
            93 => Compression::Zstd.decoder(raw).map_err(UnpackError::Read)?,
            95 => Compression::Xz.decoder(raw).map_err(UnpackError::Read)?,
            _ => return Err(UnpackError::refuse(&path, "its compression method is not supported")),
        };

        let mut content = BufReader::with_capacity(BUFFER_SIZE, CrcReader::new(unpacked));
        if entry.kind == Kind::Symlink {
            // No system has longer targets; the unpacker refuses a truncated one.
            content.by_ref().take(4096).read_to_end(&mut entry.link).map_err(UnpackError::Read)?;
            entry.size = 0;
        }

        let has_content = matches!(entry.kind, Kind::Regular | Kind::Symlink);
        let size = entry.size;
        unpacker.unpack_member(entry, &mut TarStream::of_content(&mut content, size))?;
        if !has_content {
            return Ok(());
        }

        if !content.fill_buf().map_err(UnpackError::Read)?.is_empty() {
            return Err(UnpackError::refuse(&path, "it is longer than the archive says"));
        }
        if u64::from(content.get_ref().crc().sum()) != crc {
            return Err(UnpackError::refuse(&path, "its checksum is wrong"));
        }
        Ok(())
    }

    /// The compressed content after the member's own header.
    fn content<'a>(
        archive: &FileSection<'a>,
        at: u64,
        compressed: u64,
    ) -> Result<BufReader<FileSection<'a>>, UnpackError> {
        let mut header = [0; HEADER_SIZE];
        archive.file.read_exact_at(&mut header, at).map_err(read_error)?;
        if !header.starts_with(b"PK\x03\x04") {
            return Err(UnpackError::malformed("a member's offset does not match the central directory"));
        }
        // Offsets 26 and 28 have the lengths of the name and the extra field, which precede the content.
        let at = at + HEADER_SIZE as u64 + field::<2>(&header, 26) + field::<2>(&header, 28);
        Ok(BufReader::with_capacity(BUFFER_SIZE, FileSection { at, left: compressed, ..*archive }))
    }
}

/// Converts backslashes, which some programs on Windows write.
fn with_slashes(mut name: Vec<u8>, made_by: u8) -> Vec<u8> {
    if !UNIX_SYSTEMS.contains(&made_by) && !name.contains(&b'/') {
        name.iter_mut().filter(|byte| **byte == b'\\').for_each(|byte| *byte = b'/');
    }
    name
}

/// Type and mode of a member.
fn kind_and_mode(path: &[u8], made_by: u8, attributes: u64) -> (Kind, u32) {
    let mode = if UNIX_SYSTEMS.contains(&made_by) { attributes >> 16 } else { 0 };
    // The file type bits of `st_mode` (`S_IFMT`). Both types of devices count as `Block`.
    let kind = match mode & 0o170000 {
        _ if path.ends_with(b"/") => Kind::Directory,
        0o040000 => Kind::Directory,
        0o120000 => Kind::Symlink,
        0o010000 => Kind::Fifo,
        0o020000 | 0o060000 => Kind::Block,
        _ => Kind::Regular,
    };
    let default_mode = if kind == Kind::Directory { 0o755 } else { 0o644 };
    let mode = u32::try_from(mode & 0o7777).ok().filter(|mode| *mode != 0);
    (kind, mode.unwrap_or(default_mode))
}

fn read_bytes(listing: &mut impl Read, length: u64) -> Result<Vec<u8>, UnpackError> {
    let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
    listing.read_exact(&mut bytes).map_err(read_error)?;
    Ok(bytes)
}

/// Returns `short`, or takes the next value of the Zip64 field if `short` refers to that.
fn size_or_offset(short: u64, zip64: &mut &[u8]) -> Result<u64, UnpackError> {
    if short != IN_ZIP64_FIELD {
        return Ok(short);
    }
    let long =
        number::<8>(zip64, 0).ok_or_else(|| UnpackError::malformed("the size of a member is missing"))?;
    *zip64 = &zip64[8..];
    Ok(long)
}

/// The extra field with this id.
fn extra_field(mut extra: &[u8], field_id: u64) -> Option<&[u8]> {
    loop {
        let (id, length) = (number::<2>(extra, 0)?, number::<2>(extra, 2)?);
        let end = 4 + usize::try_from(length).ok()?;
        let content = extra.get(4..end)?;
        if id == field_id {
            return Some(content);
        }
        extra = &extra[end..];
    }
}

/// The modification time from the extra field, in seconds since 1970.
fn extended_mtime(extra: &[u8]) -> Option<i64> {
    // The "extended timestamp" field: one byte of flags, then the time.
    let stamp = extra_field(extra, 0x5455)?;
    let seconds = number::<4>(stamp, 1)?;
    let has_mtime = stamp[0] & 1 != 0;
    has_mtime.then(|| seconds.try_into().unwrap_or_default())
}

/// The modification time from DOS date and time, which have no time zone.
fn time(date: u64, time: u64) -> i64 {
    let bits = |packed: u64, at: u32, count: u32| {
        i8::try_from(packed >> at & ((1 << count) - 1)).unwrap_or_default()
    };
    // Fields that are out of range carry over, as in unzip, so only the month goes through the calendar.
    let month = civil::date(1980 + i16::from(bits(date, 9, 7)), bits(date, 5, 4).clamp(1, 12), 1);
    let days = i64::from(bits(date, 0, 5).max(1)) - 1;
    let [hours, minutes, seconds] =
        [bits(time, 11, 5), bits(time, 5, 6), bits(time, 0, 5) * 2].map(i64::from);
    month.duration_since(civil::date(1970, 1, 1)).as_secs()
        + days * 86_400
        + hours * 3600
        + minutes * 60
        + seconds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zip_times_modes_and_names_are_decoded() {
        // 2021-03-04 05:06:08
        assert_eq!(time(41 << 9 | 3 << 5 | 4, 5 << 11 | 6 << 5 | 4), 1_614_834_368);
        assert_eq!(time(0, 0), 315_532_800);
        assert_eq!(extended_mtime(b"\x01\x00\x01\x00xUT\x05\x00\x03\x01\x00\x00\x00"), Some(1));
        assert_eq!(extended_mtime(b"UT\x05\x00\x02\x01\x00\x00\x00"), None);
        assert_eq!(extended_mtime(b"UT\x05\x00\x03"), None);
        for (path, made_by, attributes, expected) in [
            (&b"a"[..], 3, 0o100755 << 16, (Kind::Regular, 0o755)),
            (b"a", 3, 0o600 << 16, (Kind::Regular, 0o600)),
            (b"a", 3, 0o120777 << 16, (Kind::Symlink, 0o777)),
            (b"a", 3, 0o020666 << 16, (Kind::Block, 0o666)),
            (b"a/", 3, 0o100644 << 16, (Kind::Directory, 0o644)),
            (b"a", 0, 0o120777 << 16, (Kind::Regular, 0o644)),
            (b"a/", 0, 0x10, (Kind::Directory, 0o755)),
        ] {
            assert_eq!(kind_and_mode(path, made_by, attributes), expected, "{path:?} {made_by}");
        }
        assert_eq!(with_slashes(b"a\\b".to_vec(), 0), b"a/b");
        assert_eq!(with_slashes(b"a\\b".to_vec(), 3), b"a\\b");
        assert_eq!(with_slashes(b"a/b\\c".to_vec(), 0), b"a/b\\c");
    }
}

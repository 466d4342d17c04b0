//! Parses the maps of sparse files, which list the parts that have data. GNU tar has had four formats for them; Go's
//! reader supports them all.

use std::io::BufRead;

use tar::{GnuExtSparseHeader, Header};

use super::error::UnpackError;
use super::pax::digits;
use super::stream::{BLOCK_SIZE, TarStream, number};

/// Maximum number of parts of one file.
pub(super) const MAX_PARTS: usize = 65_536;

/// Offset and length of each part with data.
pub(super) type Parts = Vec<(u64, u64)>;

/// The records of an extended header about a sparse file.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct PaxSparse {
    /// Major and minor version of the format; older ones may leave it out.
    major: Option<u64>,
    minor: Option<u64>,
    /// The file's real name; the member's own name is a generated one.
    pub(super) name: Option<Vec<u8>>,
    size: Option<u64>,
    /// Offsets and lengths, alternating.
    numbers: Vec<u64>,
}

impl PaxSparse {
    /// Stores the record `GNU.sparse.<key>`.
    pub(super) fn set(&mut self, key: &[u8], value: &[u8]) -> Result<(), UnpackError> {
        let parse_value = || digits(value).ok_or_else(|| invalid_map("has a bad number"));
        let lacks_length = !self.numbers.len().is_multiple_of(2);
        match key {
            b"major" => self.major = Some(parse_value()?),
            b"minor" => self.minor = Some(parse_value()?),
            b"name" => self.name = Some(value.to_vec()),
            b"size" | b"realsize" => {
                let size = parse_value()?;
                if self.size.replace(size).is_some_and(|previous| previous != size) {
                    return Err(invalid_map("has two sizes"));
                }
            }
            // Version 0.0 repeats these two; version 0.1 has them in one record.
            b"offset" if !lacks_length => self.numbers.push(parse_value()?),
            b"numbytes" if lacks_length => self.numbers.push(parse_value()?),
            b"map" if self.numbers.is_empty() => {
                let numbers = value.split(|b| *b == b',').map(digits).collect::<Option<Vec<u64>>>();
                self.numbers = numbers.ok_or_else(|| invalid_map("has a bad number"))?;
            }
            b"numblocks" => {}
            _ => return Err(invalid_map("is not in order")),
        }

        if self.numbers.len() > 2 * MAX_PARTS { Err(too_many(MAX_PARTS)) } else { Ok(()) }
    }
}

impl<R: BufRead> TarStream<R> {
    /// The parts of a file in PAX format, and its real size. Version 1.0 stores the map before the data, and `stored_size`
    /// includes it.
    pub(super) fn pax_sparse(
        &mut self,
        sparse: PaxSparse,
        stored_size: &mut u64,
    ) -> Result<(Parts, u64), UnpackError> {
        let real_size = sparse.size.ok_or_else(|| invalid_map("has no size"))?;
        let numbers = match (sparse.major, sparse.minor) {
            (Some(1), Some(0)) => self.map_before_data(stored_size)?,
            (Some(0) | None, Some(0 | 1) | None) => sparse.numbers,
            _ => return Err(invalid_map("is of an unknown version")),
        };
        let (pairs, rest) = numbers.as_chunks::<2>();
        if !rest.is_empty() {
            return Err(invalid_map("has an offset without a length"));
        }
        let parts = pairs.iter().map(|[offset, length]| (*offset, *length)).collect();
        Ok((check(parts, real_size, *stored_size)?, real_size))
    }

    /// Reads the map of version 1.0: lines with one number each, first the number of parts, then the offset and length
    /// of each, padded to whole blocks. Subtracts the size of the map from `stored_size`.
    fn map_before_data(&mut self, stored_size: &mut u64) -> Result<Vec<u64>, UnpackError> {
        let (mut numbers, mut digits_so_far) = (Vec::new(), Vec::new());
        let mut expected_count: Option<usize> = None;
        while expected_count.is_none_or(|expected_count| numbers.len() < expected_count) {
            *stored_size =
                stored_size.checked_sub(BLOCK_SIZE).ok_or_else(|| invalid_map("ends too early"))?;
            let mut block = [0; BLOCK_SIZE as usize];
            self.read_block(&mut block)?;

            for byte in block {
                if expected_count.is_some_and(|expected_count| numbers.len() == expected_count) {
                    break;
                }
                if byte != b'\n' {
                    digits_so_far.push(byte);
                    if digits_so_far.len() > 20 {
                        return Err(invalid_map("has a bad number"));
                    }
                    continue;
                }

                let number = digits(&digits_so_far).ok_or_else(|| invalid_map("has a bad number"))?;
                digits_so_far.clear();
                match expected_count {
                    Some(_) => numbers.push(number),
                    None => {
                        let parts = usize::try_from(number).ok().filter(|parts| *parts <= self.max_parts);
                        expected_count = Some(2 * parts.ok_or_else(|| too_many(self.max_parts))?);
                    }
                }
            }
        }
        Ok(numbers)
    }

    /// The parts of a file in the oldest format, and its real size.
    pub(super) fn gnu_sparse(
        &mut self,
        header: &Header,
        stored_size: u64,
    ) -> Result<(Parts, u64), UnpackError> {
        let gnu = header.as_gnu().ok_or_else(|| invalid_map("is not in GNU format"))?;
        let mut parts = Vec::new();
        let max_parts = self.max_parts;
        let mut add = |blocks: &[tar::GnuSparseHeader]| -> Result<(), UnpackError> {
            for block in blocks.iter().filter(|block| !block.is_empty()) {
                parts.push((number(&block.offset)?, number(&block.numbytes)?));
            }
            if parts.len() > max_parts { Err(too_many(max_parts)) } else { Ok(()) }
        };

        add(&gnu.sparse)?;
        let mut has_extension = gnu.is_extended();
        while has_extension {
            let mut extension = GnuExtSparseHeader::new();
            self.read_block(extension.as_mut_bytes())?;
            add(extension.sparse())?;
            has_extension = extension.is_extended();
        }

        let real_size = number(&gnu.realsize)?;
        Ok((check(parts, real_size, stored_size)?, real_size))
    }
}

/// Checks that the parts are in order, inside the file, and add up to the stored size.
fn check(parts: Parts, real_size: u64, stored_size: u64) -> Result<Parts, UnpackError> {
    let (mut previous_end, mut total) = (0u64, 0u64);
    for (offset, length) in &parts {
        let part_end = offset.checked_add(*length).ok_or_else(|| invalid_map("overflows"))?;
        if *offset < previous_end || part_end > real_size {
            return Err(invalid_map("overlaps or exceeds the file"));
        }
        (previous_end, total) = (part_end, total + length);
    }
    if total == stored_size { Ok(parts) } else { Err(invalid_map("does not match the stored size")) }
}

fn invalid_map(why: &str) -> UnpackError {
    UnpackError::malformed(format!("a sparse file's map {why}"))
}

fn too_many(limit: usize) -> UnpackError {
    invalid_map(&format!("has more than {limit} parts"))
}

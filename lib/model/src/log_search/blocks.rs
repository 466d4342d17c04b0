//! Visits the lines of a file from the last to the first, with one block in memory.

use std::io;
use std::ops::Range;

use super::{Limit, Stop};

/// Bytes that are read at a time. A longer line is visited in pieces.
pub const BLOCK_SIZE: usize = 256 << 10;
/// Bytes that two pieces of a line share: enough for the longest pattern with a colour code for each character.
const OVERLAP: usize = 16 << 10;

/// A file of which rotation may have removed parts.
pub trait StoredFile {
    /// The offset after the last byte.
    fn end(&self) -> u64;

    /// The last [`BLOCK_SIZE`] bytes that are stored of a range. There are fewer only if the range or the stored
    /// bytes begin there, and none if nothing of the range is stored.
    ///
    /// # Errors
    /// The file can't be read.
    fn last_block(&self, range: Range<u64>) -> io::Result<Block>;
}

/// Consecutive bytes of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Block {
    /// Position of the first byte.
    pub offset: u64,
    /// The bytes.
    pub data: Vec<u8>,
}

impl StoredFile for Block {
    fn end(&self) -> u64 {
        self.offset.saturating_add(self.data.len() as u64)
    }

    fn last_block(&self, range: Range<u64>) -> io::Result<Block> {
        let index = |offset: u64| {
            usize::try_from(offset.saturating_sub(self.offset)).unwrap_or(usize::MAX).min(self.data.len())
        };
        let end = index(range.end);
        let start = index(range.start).clamp(end.saturating_sub(BLOCK_SIZE), end);
        Ok(Block { offset: self.offset + start as u64, data: self.data[start..end].to_vec() })
    }
}

/// A line, or a part of a long one.
pub(super) struct Piece<'a> {
    pub offset: u64,
    pub data: &'a [u8],
    pub has_start: bool,
    /// False if the piece that was visited before belongs to the same line.
    pub has_end: bool,
}

/// Limits that are checked between blocks.
pub(super) struct Budget<'a> {
    pub bytes: u64,
    pub is_late: &'a dyn Fn() -> bool,
}

/// Visits the lines of a range from last to first, until the budget is used up or `visit` returns false. Returns where and
/// why it stopped early, or `None` if it has visited all stored lines.
pub(super) fn walk_back(
    file: &dyn StoredFile,
    range: Range<u64>,
    budget: &Budget<'_>,
    visit: &mut dyn FnMut(Piece<'_>) -> bool,
) -> io::Result<Option<Stop>> {
    let mut end = range.end;
    let mut scanned = 0;
    let mut has_end = true;
    while end > range.start {
        let block = file.last_block(range.start..end)?;
        if block.data.is_empty() {
            break;
        }

        // The budget applies only after some progress, so that repeated searches always advance.
        if scanned > 0 && scanned >= budget.bytes {
            return Ok(Some(Stop { offset: end, limit: Limit::Bytes }));
        }
        if scanned > 0 && (budget.is_late)() {
            return Ok(Some(Stop { offset: end, limit: Limit::Time }));
        }

        let is_first_block = block.data.len() < BLOCK_SIZE || block.offset == range.start;
        let mut rest = block.data.as_slice();
        // The last byte is skipped, since it may be the newline that ends the line itself.
        while let Some((_, before_last)) = rest.split_last() {
            let newline = before_last.iter().rposition(|byte| *byte == b'\n');
            let has_start = newline.is_some() || is_first_block;
            if !has_start && rest.len() < block.data.len() {
                // The next block ends with this line, and probably has all of it.
                break;
            }

            let start = newline.map_or(0, |at| at + 1);
            let offset = block.offset + start as u64;
            if !visit(Piece { offset, data: &rest[start..], has_start, has_end }) {
                return Ok(Some(Stop { offset: block.offset + rest.len() as u64, limit: Limit::Lines }));
            }

            has_end = has_start;
            if !has_start {
                // The line is longer than a block. Its next piece overlaps this one, so no match is split.
                rest = &rest[..OVERLAP];
                break;
            }
            rest = &rest[..start];
        }

        scanned += (block.data.len() - rest.len()) as u64;
        end = block.offset + rest.len() as u64;
    }
    Ok(None)
}

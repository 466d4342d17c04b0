//! Searches a log backwards from its end, within limits: the request, response and algorithm of an agent's
//! `/files/search`.
//!
//! A search that stops at a limit returns the offset at which the next one continues. Every line contains the empty
//! text, so clients also use searches to page through a log.

mod blocks;
mod pattern;

use std::io;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wire::InvalidInput;
use wire::query::{Query, encode};

use crate::sandbox::Mark;
use blocks::{Budget, walk_back};

pub use blocks::{BLOCK_SIZE, Block, StoredFile};
pub use pattern::{MAX_PATTERN_LENGTH, Pattern};

/// Maximum bytes of a file that a search reads. By default, rotation keeps 50 MB.
pub const MAX_SCANNED: u64 = 64 << 20;
/// A search of at most this many bytes costs about as much as a read of the file.
pub const SMALL_SCAN: u64 = 512 << 10;
/// Time after which an agent stops a search.
pub const TIME_LIMIT: Duration = Duration::from_secs(5);
/// Timeout of clients, which leaves time to look up the timestamps and send the result.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of lines in a result.
pub const MAX_LINES: usize = 10_000;
/// Maximum bytes of a line in a result, and of all lines.
const MAX_LINE_LENGTH: usize = 16 << 10;
const MAX_RESULT_SIZE: usize = 4 << 20;

/// A request. The default has the highest limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSearch {
    /// The text to find.
    pub pattern: Pattern,
    /// The offsets to search.
    pub range: Range<u64>,
    /// Maximum number of lines in the result.
    pub lines: usize,
    /// Length in bytes above which a line is cut.
    pub line_length: usize,
    /// Number of bytes after which the search reads no further block.
    pub bytes: u64,
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Matches {
    /// The newest matching lines, oldest first.
    pub lines: Vec<Match>,
    /// The offset at which the search began.
    pub end: u64,
    /// None if the search reached the oldest stored byte of its range.
    pub stop: Option<Stop>,
}

/// A matching line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Match {
    /// Position of the line in the file.
    pub offset: u64,
    /// The line without its end. Invalid UTF-8 is replaced.
    pub text: String,
    /// Whether the line was too long, so that the text is the part around the match, without escape codes.
    pub is_cut: bool,
    /// When it was written, in milliseconds since 1970.
    pub millis: Option<i64>,
    /// Offset of that time in the task's index, which orders the lines of stdout and stderr.
    pub order: Option<u64>,
}

/// Where and why a search stopped early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// Output before this offset was not searched.
    pub offset: u64,
    /// The limit that was reached.
    pub limit: Limit,
}

/// A limit of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    /// The number of matching lines, or their total size.
    Lines,
    /// [`LogSearch::bytes`]
    Bytes,
    /// [`TIME_LIMIT`]
    Time,
}

impl Default for LogSearch {
    fn default() -> LogSearch {
        LogSearch {
            pattern: Pattern::default(),
            range: 0..u64::MAX,
            lines: MAX_LINES,
            line_length: MAX_LINE_LENGTH,
            bytes: MAX_SCANNED,
        }
    }
}

impl LogSearch {
    /// Parses the parameters of a request. Limits above the maximum are lowered to it.
    ///
    /// # Errors
    /// A number or the text is invalid.
    pub fn parse(query: &Query) -> Result<LogSearch, InvalidInput> {
        let number = |name: &str| -> Result<Option<u64>, InvalidInput> {
            let parsed = query.get(name).map(str::parse).transpose();
            parsed.map_err(|_| format!("'{name}' must be a whole number from 0").into())
        };
        let limit = |name: &str, max: usize| -> Result<usize, InvalidInput> {
            Ok(number(name)?.and_then(|value| usize::try_from(value).ok()).unwrap_or(max).min(max))
        };
        Ok(LogSearch {
            pattern: Pattern::new(query.get("text").unwrap_or_default())?,
            range: number("start")?.unwrap_or(0)..number("end")?.unwrap_or(u64::MAX),
            lines: limit("lines", MAX_LINES)?,
            line_length: limit("line_length", MAX_LINE_LENGTH)?,
            bytes: number("bytes")?.unwrap_or(MAX_SCANNED).min(MAX_SCANNED),
        })
    }

    /// The parameters of the request, without `path`.
    pub fn query(&self) -> String {
        let LogSearch { pattern, range: Range { start, end }, lines, line_length, bytes } = self;
        let text = encode(pattern.as_str());
        format!("text={text}&start={start}&end={end}&lines={lines}&line_length={line_length}&bytes={bytes}")
    }

    /// Searches a file. The first block is searched even if it `is_late`, so that repeated searches make progress.
    ///
    /// # Errors
    /// The file can't be read.
    pub fn run(&self, file: &dyn StoredFile, is_late: &dyn Fn() -> bool) -> io::Result<Matches> {
        let end = self.range.end.min(file.end());
        let mut lines: Vec<Match> = Vec::new();
        let mut size = 0;
        let mut has_matched = false;
        let mut buffer = String::new();
        let budget = Budget { bytes: self.bytes, is_late };
        let stop = walk_back(file, self.range.start..end, &budget, &mut |piece| {
            // A long line counts once, however many of its pieces match.
            if has_matched
                && !piece.has_end
                && let Some(line) = lines.last_mut()
            {
                line.offset = piece.offset;
                return true;
            }
            if lines.len() >= self.lines || size >= MAX_RESULT_SIZE {
                return false;
            }
            let text = String::from_utf8_lossy(piece.data);
            let text = text.trim_end_matches(['\r', '\n']);
            has_matched = self.pattern.find(text, &mut buffer).is_some();
            if has_matched {
                let is_cut = text.len() > self.line_length || !piece.has_start || !piece.has_end;
                let text = if is_cut {
                    self.pattern.excerpt(text, self.line_length, piece.has_start, piece.has_end)
                } else {
                    text.to_owned()
                };
                size += text.len();
                lines.push(Match { offset: piece.offset, text, is_cut, millis: None, order: None });
            }
            true
        })?;
        lines.reverse();
        Ok(Matches { lines, end, stop })
    }

    /// Looks up when the lines of a result were written. `file_index` is their index in [`crate::sandbox::FILES`]. Lines
    /// whose marks are beyond the limits get no time.
    ///
    /// # Errors
    /// The index can't be read.
    pub fn add_times(
        &self,
        matches: &mut Matches,
        file_index: usize,
        times: &dyn StoredFile,
        is_late: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        if matches.lines.is_empty() {
            return Ok(());
        }
        let mut untimed = matches.lines.iter_mut().rev().peekable();
        walk_back(times, 0..times.end(), &Budget { bytes: self.bytes, is_late }, &mut |piece| {
            // The keeper may be in the middle of the last line.
            let line = piece.data.strip_suffix(b"\n").and_then(|line| std::str::from_utf8(line).ok());
            if let Some(mark) = line.and_then(Mark::parse).filter(|mark| mark.file == file_index) {
                while let Some(line) = untimed.next_if(|line| line.offset >= mark.offset) {
                    line.millis = Some(mark.millis);
                    line.order = Some(piece.offset);
                }
            }
            untimed.peek().is_some()
        })?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;

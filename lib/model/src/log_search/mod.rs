//! Searches a log backwards from its end, within limits: the request, response and algorithm of an agent's
//! `/files/search`.
//!
//! A search that stops at a limit returns the offset at which the next one continues. Every line contains the empty
//! text, so clients also use searches to page through a log.

mod blocks;
mod context;
mod pattern;

use std::io;
use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wire::InvalidInput;
use wire::query::{Query, encode};

use crate::sandbox::Mark;
use blocks::{Budget, Piece, walk_back};
use context::Collector;

pub use blocks::{BLOCK_SIZE, Block, StoredFile};
pub use context::{Context, MAX_CONTEXT};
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
    /// Leaves out what was written after this time, in milliseconds since 1970. See [`LogSearch::ending_at_until`].
    pub until: Option<i64>,
    /// The lines to add around each match.
    pub context: Context,
    /// Maximum number of matching lines in the result.
    pub lines: usize,
    /// Length in bytes above which a line is cut.
    pub line_length: usize,
    /// Number of bytes after which the search reads no further block.
    pub bytes: u64,
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Matches {
    /// The newest matching lines and their context, oldest first.
    pub lines: Vec<Match>,
    /// The offset at which the search began.
    pub end: u64,
    /// None if the search reached the oldest stored byte of its range.
    pub stop: Option<Stop>,
    /// Bytes at the start of the range that rotation has removed; 0 if the search stopped before it got there.
    #[serde(default)]
    pub removed: u64,
    /// Whether context was requested and added.
    #[serde(default)]
    pub has_context: bool,
    /// Whether [`LogSearch::until`] was applied. Some loggers record no times.
    #[serde(default)]
    pub has_until: bool,
}

impl Matches {
    /// The number of lines that are not context.
    pub fn match_count(&self) -> usize {
        self.lines.iter().filter(|line| !line.is_context).count()
    }
}

/// A matching line, or a line of its context.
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
    /// Whether the line doesn't match itself.
    #[serde(default)]
    pub is_context: bool,
    /// Whether it directly follows the previous line of the result. Only set in searches with context.
    #[serde(default)]
    pub is_adjacent: bool,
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
            until: None,
            context: Context::default(),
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
        let context = |name: &str| -> Result<usize, InvalidInput> {
            Ok(usize::try_from(number(name)?.unwrap_or(0)).unwrap_or(MAX_CONTEXT).min(MAX_CONTEXT))
        };
        Ok(LogSearch {
            until: number("until")?.map(|millis| i64::try_from(millis).unwrap_or(i64::MAX)),
            context: Context { before: context("before")?, after: context("after")? },
            pattern: Pattern::new(query.get("text").unwrap_or_default())?,
            range: number("start")?.unwrap_or(0)..number("end")?.unwrap_or(u64::MAX),
            lines: limit("lines", MAX_LINES)?,
            line_length: limit("line_length", MAX_LINE_LENGTH)?,
            bytes: number("bytes")?.unwrap_or(MAX_SCANNED).min(MAX_SCANNED),
        })
    }

    /// The parameters of the request, without `path`.
    pub fn query(&self) -> String {
        let LogSearch { pattern, range: Range { start, end }, until, context, lines, line_length, bytes } =
            self;
        let text = encode(pattern.as_str());
        let Context { before, after } = context;
        let until = until.map_or_else(String::new, |millis| format!("&until={}", millis.max(0)));
        format!(
            "text={text}&start={start}&end={end}&lines={lines}&line_length={line_length}&bytes={bytes}\
             &before={before}&after={after}{until}"
        )
    }

    /// This search with a range that ends at `until`, according to the index `times`. `file_index` is the file's index
    /// in [`crate::sandbox::FILES`]. None without `until`, or if the limits don't reach back to it.
    ///
    /// # Errors
    /// The index can't be read.
    pub fn ending_at_until(
        &self,
        file_index: usize,
        times: &dyn StoredFile,
        is_late: &dyn Fn() -> bool,
    ) -> io::Result<Option<LogSearch>> {
        let Some(until) = self.until else { return Ok(None) };
        let mut search = self.clone();
        let stop = walk_back(times, 0..times.end(), &Budget { bytes: self.bytes, is_late }, &mut |piece| {
            let Some(mark) = mark_of(&piece) else { return true };
            if mark.millis > until && mark.file == file_index {
                search.range.end = search.range.end.min(mark.offset);
            }
            mark.millis > until
        })?;
        // `Limit::Lines` means that the visitor has found an earlier mark.
        Ok(stop.is_none_or(|stop| stop.limit == Limit::Lines).then_some(search))
    }

    /// Searches a file. The first block is searched even if it `is_late`, so that repeated searches make progress.
    ///
    /// # Errors
    /// The file can't be read.
    pub fn run(&self, file: &dyn StoredFile, is_late: &dyn Fn() -> bool) -> io::Result<Matches> {
        let end = self.range.end.min(file.end());
        let mut collector = Collector::new(self.context);
        // Whether the line of the previous piece matches, and whether the collector has it.
        let mut has_matched = false;
        let mut is_collected = false;
        let mut oldest_offset = end;
        let mut buffer = String::new();

        let budget = Budget { bytes: self.bytes, is_late };
        let stop = walk_back(file, self.range.start..end, &budget, &mut |piece| {
            oldest_offset = piece.offset;
            let continues_line = is_collected && !piece.has_end;
            if continues_line && let Some(line) = collector.last_mut() {
                line.offset = piece.offset;
                // A long line counts once, however many of its pieces match.
                if has_matched {
                    return true;
                }
            }

            let is_full = collector.match_count >= self.lines
                || collector.line_count() >= MAX_LINES
                || collector.size >= MAX_RESULT_SIZE;
            if is_full && !collector.needs_context() && !continues_line {
                return false;
            }

            let text = String::from_utf8_lossy(piece.data);
            let text = text.trim_end_matches(['\r', '\n']);
            has_matched = self.pattern.find(text, &mut buffer).is_some();
            if has_matched {
                if is_full {
                    return false;
                }
                if continues_line {
                    collector.remove_last();
                }
                collector.add_match(self.line_of(&piece, text));
                is_collected = true;
            } else if !continues_line {
                is_collected =
                    collector.add_other(|| Match { is_context: true, ..self.line_of(&piece, text) });
            }
            true
        })?;

        let removed = if stop.is_none() { oldest_offset.saturating_sub(self.range.start) } else { 0 };
        let has_context = !self.context.is_empty();
        Ok(Matches { lines: collector.into_lines(), end, stop, removed, has_context, has_until: false })
    }

    /// The line of a result for a piece with this text.
    fn line_of(&self, piece: &Piece<'_>, text: &str) -> Match {
        let is_cut = text.len() > self.line_length || !piece.has_start || !piece.has_end;
        let text = if is_cut {
            self.pattern.excerpt(text, self.line_length, piece.has_start, piece.has_end)
        } else {
            text.to_owned()
        };
        Match { offset: piece.offset, text, is_cut, ..Match::default() }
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
            if let Some(mark) = mark_of(&piece).filter(|mark| mark.file == file_index) {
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

/// Parses a line of the index. The keeper may be in the middle of the last one.
fn mark_of(piece: &Piece<'_>) -> Option<Mark> {
    Mark::parse(std::str::from_utf8(piece.data.strip_suffix(b"\n")?).ok()?)
}

#[cfg(test)]
mod tests;

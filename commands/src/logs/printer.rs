//! Reads both output files of a task and their times, and prints them as one stream.

use std::ops::Range;

use anyhow::{Context as _, bail};
use client::{CHUNK, Sandbox};
use command_line::print;
use model::log_search::{Match, Pattern};
use model::time::format_millis;

use super::LogOptions;
use super::lines::LabelledLines;
use super::merge::{FILES, Mark, Merge, Part};
use super::search::OutputSearch;
use crate::run::output::{OutputCopy, WRITE_ERROR, note_removed};

/// Precision of a mark in milliseconds.
const MARK_PRECISION: i64 = 1000;

/// Prints the output of one task.
pub struct LogPrinter {
    sandbox: Sandbox,
    merge: Merge,
    /// Reads the times of the output. None if they aren't needed.
    times: Option<TimesReader>,
    /// Sizes of the files at the last read, and the sizes for which the times are known.
    sizes: [u64; 2],
    covered: [u64; 2],
    writer: Writer,
}

/// Reads [`model::sandbox::OUTPUT_TIMES`] as it grows.
#[derive(Default)]
struct TimesReader {
    offset: u64,
    /// The beginning of an incomplete line.
    rest: Vec<u8>,
}

impl LogPrinter {
    /// Finds the position at which to begin. With a pattern, it prints the stored matches and begins after them. Fails
    /// if the agent doesn't have the requested output or times.
    pub async fn start(
        options: &LogOptions,
        sandbox: Sandbox,
        label: Option<String>,
        has_ended: bool,
    ) -> anyhow::Result<LogPrinter> {
        let mut sizes = [None; 2];
        for (index, file) in FILES.into_iter().enumerate() {
            if options.shown[index] {
                sizes[index] = sandbox.size(file).await?;
            }
        }
        if has_ended && sizes == [None; 2] {
            bail!(
                "agent {} has no output of the task: it has not started yet, or its files were removed",
                sandbox.agent
            );
        }
        let needs_times = options.since.is_some() || options.has_times;
        // The times also give the order in which both files were written.
        let reads_times = needs_times || options.shown == [true; 2];
        let times_size = if reads_times { sandbox.size(model::sandbox::OUTPUT_TIMES).await? } else { None };
        let has_data = sizes.iter().flatten().any(|size| *size > 0);
        if needs_times && has_data && times_size.is_none() {
            bail!(
                "agent {} has no timestamps for this output, because it has --container_logger=logrotate \
                 or the task was started by an older version: leave out --since and --timestamps; --tail=N \
                 prints the last lines",
                sandbox.agent
            );
        }
        let mut printer = LogPrinter {
            sandbox,
            merge: Merge::default(),
            times: reads_times.then(TimesReader::default),
            sizes: [0; 2],
            covered: [0; 2],
            writer: Writer::new(options, label),
        };
        for (file, is_shown) in printer.merge.files.iter_mut().zip(options.shown) {
            file.is_shown = is_shown;
        }
        printer.skip(options, sizes, times_size.unwrap_or_default()).await?;
        Ok(printer)
    }

    /// Skips output before `--since` or `--tail`, and what the agent has searched for `--grep`.
    async fn skip(
        &mut self,
        options: &LogOptions,
        sizes: [Option<u64>; 2],
        times_size: u64,
    ) -> anyhow::Result<()> {
        let sizes = sizes.map(Option::unwrap_or_default);
        if let Some(since) = options.since {
            let since = since.saturating_sub(MARK_PRECISION);
            self.read_times_back(times_size, |marks| marks.iter().any(|mark| mark.millis <= since)).await?;
            for (file, size) in sizes.iter().enumerate() {
                let mut marks = self.merge.marks.iter();
                let first = marks.find(|mark| mark.file == file && mark.millis > since);
                self.merge.files[file].offset = first.map_or(*size, |mark| mark.offset);
            }
        }
        if let Some(pattern) = &options.pattern {
            let mut ranges = [0, 1].map(|file| self.merge.files[file].offset..sizes[file]);
            if options.follows {
                self.skip_complete_lines(&mut ranges).await?;
                self.read_times_of_offsets(options, sizes, times_size).await?;
            }
            return Box::pin(self.print_matches(options, pattern, ranges)).await;
        }
        let Some(tail) = options.tail else { return Ok(()) };
        let mut lines = 0;
        for (file, size) in sizes.iter().enumerate().filter(|(file, _)| options.shown[*file]) {
            let min_offset = self.merge.files[file].offset;
            let (offset, count) = last_lines(&self.sandbox, FILES[file], min_offset..*size, tail).await?;
            self.merge.files[file].offset = offset;
            lines += count;
        }
        self.read_times_of_offsets(options, sizes, times_size).await?;
        // Without times it is unknown which file has the newest lines, so the last ones of both are shown.
        if !self.merge.marks.is_empty() {
            // Each file contributes up to `tail` lines, so the oldest of the merged lines are dropped.
            self.writer.skip = lines.saturating_sub(tail);
        }
        Ok(())
    }

    /// Reads the times from the present offsets on, if they are needed and `--since` hasn't read them.
    async fn read_times_of_offsets(
        &mut self,
        options: &LogOptions,
        sizes: [u64; 2],
        times_size: u64,
    ) -> anyhow::Result<()> {
        if self.times.is_none() || options.since.is_some() {
            return Ok(());
        }
        let offsets = [0, 1].map(|file| self.merge.files[file].offset);
        let has_mark = |marks: &[Mark], file: usize| {
            sizes[file] == 0 || marks.iter().any(|mark| mark.file == file && mark.offset <= offsets[file])
        };
        self.read_times_back(times_size, |marks| has_mark(marks, 0) && has_mark(marks, 1)).await
    }

    /// Moves the offsets to the end of the ranges. An incomplete last line is taken out of its range, so that it is
    /// matched when the rest of it has arrived.
    async fn skip_complete_lines(&mut self, ranges: &mut [Range<u64>; 2]) -> anyhow::Result<()> {
        for (file, range) in ranges.iter_mut().enumerate() {
            let start = range.end.saturating_sub(CHUNK).max(range.start);
            let data = read_range(&self.sandbox, FILES[file], start..range.end).await?;
            range.end -= data.iter().rev().take_while(|byte| **byte != b'\n').count() as u64;
            self.merge.files[file].offset = range.end.max(range.start);
        }
        Ok(())
    }

    /// Prints the matching lines in a range of each file.
    async fn print_matches(
        &mut self,
        options: &LogOptions,
        pattern: &Pattern,
        ranges: [Range<u64>; 2],
    ) -> anyhow::Result<()> {
        let tail = options.tail.map(|tail| usize::try_from(tail).unwrap_or(usize::MAX));
        let search = OutputSearch { pattern, ranges, tail };
        let label = self.writer.label.clone().unwrap_or_default();
        for (file, Match { text, millis, .. }) in search.run(&self.sandbox, &label).await? {
            let line = format!("{}{text}\n", self.writer.prefix(millis));
            self.writer.put(file, line.into_bytes()).await?;
        }
        self.writer.flush().await
    }

    /// Loads the marks by reading the times file backwards from `size`, until `is_enough` accepts them or the file begins.
    async fn read_times_back(
        &mut self,
        size: u64,
        is_enough: impl Fn(&[Mark]) -> bool,
    ) -> anyhow::Result<()> {
        let (mut begin, mut text, mut step) = (size, Vec::new(), CHUNK);
        let mut marks = Vec::new();
        while begin > 0 && !is_enough(&marks) {
            let end = begin;
            begin = end.saturating_sub(step);
            // All of the text is parsed again in each round, so there must be few rounds.
            step *= 2;
            let mut part = read_range(&self.sandbox, model::sandbox::OUTPUT_TIMES, begin..end).await?;
            part.extend(text);
            text = part;
            // The text before the first line end may be a partial line.
            let first_line_start = if begin == 0 {
                0
            } else {
                text.iter().position(|byte| *byte == b'\n').map_or(text.len(), |at| at + 1)
            };
            marks = parse(&text[first_line_start..]);
        }
        self.times = Some(TimesReader { offset: size, rest: Vec::new() });
        self.merge.marks = marks.into();
        Ok(())
    }

    /// Reads the marks that were appended since the last call.
    async fn read_times(&mut self) -> anyhow::Result<()> {
        let Some(times) = &mut self.times else { return Ok(()) };
        loop {
            let chunk = self.sandbox.read(model::sandbox::OUTPUT_TIMES, times.offset).await?;
            if chunk.removed > 0 {
                *times = TimesReader { offset: times.offset + chunk.removed, rest: Vec::new() };
                continue;
            }
            if chunk.data.is_empty() {
                return Ok(());
            }
            times.offset += chunk.data.len() as u64;
            times.rest.extend(&chunk.data);
            let end = times.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            let rest = times.rest.split_off(end);
            self.merge.marks.extend(parse(&std::mem::replace(&mut times.rest, rest)));
            if chunk.size.is_some_and(|size| times.offset >= size) {
                return Ok(());
            }
        }
    }
}

fn parse(lines: &[u8]) -> Vec<Mark> {
    String::from_utf8_lossy(lines).lines().filter_map(Mark::parse).collect()
}

/// Reads a range of a file, without the parts that rotation has removed.
async fn read_range(sandbox: &Sandbox, file: &str, range: Range<u64>) -> anyhow::Result<Vec<u8>> {
    let (mut offset, mut data) = (range.start, Vec::new());
    while offset < range.end {
        let mut chunk = sandbox.read(file, offset).await?;
        if chunk.data.is_empty() && chunk.removed == 0 {
            break;
        }
        chunk.data.truncate(usize::try_from(range.end - offset)?);
        offset += chunk.removed + chunk.data.len() as u64;
        data.extend(chunk.data);
    }
    Ok(data)
}

/// Offset and number of the last lines in a range of a file, at most `limit`.
async fn last_lines(
    sandbox: &Sandbox,
    file: &str,
    range: Range<u64>,
    limit: u64,
) -> anyhow::Result<(u64, u64)> {
    let (mut begin, mut lines) = (range.end, 0);
    if limit == 0 || range.is_empty() {
        return Ok((range.end, 0));
    }
    while begin > range.start {
        let end = begin;
        begin = end.saturating_sub(CHUNK).max(range.start);
        let data = read_range(sandbox, file, begin..end).await?;
        let first_kept = end - data.len() as u64;
        for (index, _) in data.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
            let line_start = first_kept + index as u64 + 1;
            // The line end at the end of the file begins no further line.
            if line_start < range.end {
                lines += 1;
                if lines == limit {
                    return Ok((line_start, lines));
                }
            }
        }
        // Log rotation has removed everything before this chunk.
        if first_kept > begin {
            break;
        }
    }
    Ok((range.start, lines + 1))
}

impl OutputCopy for LogPrinter {
    const REPORTS_LOST_ACCESS: bool = true;

    /// Refills the empty buffers, and reads the marks for the new data. Returns whether there is more to print or to read.
    async fn read(&mut self) -> anyhow::Result<bool> {
        let first = self.merge.begin();
        let (mut has_new_data, mut needs_times) = (false, false);
        for file in [first, 1 - first] {
            let buffer = &mut self.merge.files[file];
            if !buffer.is_shown || !buffer.data.is_empty() {
                continue;
            }
            let chunk = self.sandbox.read(FILES[file], buffer.offset).await?;
            if chunk.removed > 0 {
                buffer.offset += chunk.removed;
                note_removed(self.writer.label.as_deref().unwrap_or_default(), FILES[file], chunk.removed);
                has_new_data = true;
                break;
            }
            let is_truncated = chunk.size.is_some_and(|size| size < buffer.offset);
            if is_truncated {
                // The file was truncated or replaced.
                (buffer.offset, self.covered[file]) = (0, 0);
            }
            let end = buffer.offset + chunk.data.len() as u64;
            buffer.is_at_end = !is_truncated && chunk.size.map_or(chunk.data.is_empty(), |size| end >= size);
            buffer.data = chunk.data;
            has_new_data |= is_truncated || !buffer.data.is_empty();
            self.sizes[file] = chunk.size.unwrap_or(end);
            needs_times |= end > self.covered[file];
            if !buffer.is_at_end {
                // The other file comes later, and is read when it is needed.
                break;
            }
        }
        if needs_times {
            self.read_times().await?;
            self.covered = self.sizes;
        }
        Ok(has_new_data || self.merge.is_pending())
    }

    async fn write(&mut self) -> anyhow::Result<()> {
        while let Some(part) = self.merge.next() {
            self.writer.add(part).await?;
        }
        self.writer.flush().await
    }

    async fn finish(&mut self) -> anyhow::Result<()> {
        self.writer.finish().await
    }

    fn position(&self) -> (&'static str, u64) {
        let file = self.merge.current();
        (FILES[file], self.merge.files[file].offset)
    }
}

/// Writes the output with labels and times.
struct Writer {
    label: Option<String>,
    has_times: bool,
    /// Whether the output is copied as it is, without waiting for line ends.
    is_verbatim: bool,
    /// Whether standard error goes to standard error. If it is shown alone, it goes to standard output.
    splits: bool,
    /// Number of lines still to skip, and for each file whether its current line is skipped.
    skip: u64,
    skips: [bool; 2],
    /// For each file the incomplete last line, and its label.
    lines: [(LabelledLines, String); 2],
    /// Buffered output, and whether it is for standard error.
    pending: (Vec<u8>, bool),
}

impl Writer {
    fn new(options: &LogOptions, label: Option<String>) -> Writer {
        Writer {
            is_verbatim: label.is_none() && !options.has_times && options.pattern.is_none(),
            label,
            has_times: options.has_times,
            splits: options.shown == [true; 2] && !options.is_merged,
            skip: 0,
            skips: [false; 2],
            lines: [0, 1].map(|_| (LabelledLines::matching(options.pattern.clone()), String::new())),
            pending: (Vec::new(), false),
        }
    }

    /// Buffers a part of the output. Unless it is copied verbatim, only complete lines pass, each with its prefix.
    async fn add(&mut self, part: Part) -> anyhow::Result<()> {
        let Part { file, millis, data } = part;
        let data = self.without_skipped(file, data);
        if self.is_verbatim {
            return self.put(file, data).await;
        }
        let prefix = self.prefix(millis);
        let (lines, line_prefix) = &mut self.lines[file];
        *line_prefix = prefix;
        let data = lines.add(line_prefix, &data);
        self.put(file, data).await
    }

    /// The text before a line that was written at this time.
    fn prefix(&self, millis: Option<i64>) -> String {
        let time = match millis {
            Some(millis) if self.has_times => time(millis),
            _ => String::new(),
        };
        format!("{}{time}", self.label.as_deref().unwrap_or_default())
    }

    /// Drops leading lines of `data` while lines remain to be skipped. A skipped line may continue in the next call.
    fn without_skipped(&mut self, file: usize, mut data: Vec<u8>) -> Vec<u8> {
        let mut begin = 0;
        while begin < data.len() && (self.skips[file] || self.skip > 0) {
            // A line is counted once, when it begins.
            if !std::mem::replace(&mut self.skips[file], true) {
                self.skip -= 1;
            }
            let end = data[begin..].iter().position(|byte| *byte == b'\n');
            self.skips[file] = end.is_none();
            begin = end.map_or(data.len(), |end| begin + end + 1);
        }
        data.split_off(begin)
    }

    /// Buffers data for the stream that `file` goes to. Flushes first if the buffer is for the other stream.
    async fn put(&mut self, file: usize, data: Vec<u8>) -> anyhow::Result<()> {
        let is_error = self.splits && file == 1;
        if self.pending.1 != is_error {
            self.flush().await?;
        }
        self.pending.0.extend(data);
        self.pending.1 = is_error;
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        let data = std::mem::take(&mut self.pending.0);
        if data.is_empty() {
            return Ok(());
        }
        print::output(data, self.pending.1).await.context(WRITE_ERROR)
    }

    async fn finish(&mut self) -> anyhow::Result<()> {
        for file in [0, 1] {
            let (lines, label) = &mut self.lines[file];
            let rest = lines.finish(label);
            self.put(file, rest).await?;
        }
        self.flush().await
    }
}

/// Formats a time as `2026-01-31T08:00:00Z `, without milliseconds because the marks are less precise.
fn time(millis: i64) -> String {
    format!("{}Z ", format_millis(millis).split('.').next().unwrap_or_default())
}

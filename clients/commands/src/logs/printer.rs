//! Reads both output files of a task and their times, and prints them as one stream.

use std::ops::Range;

use anyhow::bail;
use client::{CHUNK, Sandbox};
use model::log_search::{MAX_SCANNED, SMALL_SCAN};

use super::merge::{FILES, FileBuffer, Mark, Merge};
use super::read_ahead::ReadAhead;
use super::search::OutputSearch;
use super::writer::Writer;
use super::{LogOptions, has_passed};
use crate::run::output::{OutputCopy, note_removed};

/// Precision of a mark in milliseconds.
const MARK_PRECISION: i64 = 1000;

/// Prints the output of one task.
pub struct LogPrinter {
    sandbox: Sandbox,
    ahead: [ReadAhead; 2],
    merge: Merge,
    /// Reads the times of the output. None if they aren't needed.
    times: Option<TimesReader>,
    /// Sizes of the files at the last read, and the sizes for which the times are known.
    sizes: [u64; 2],
    covered: [u64; 2],
    /// The offsets at which reading stops.
    pub ends: [u64; 2],
    until: Option<i64>,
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
        writer: Writer,
        has_ended: bool,
    ) -> anyhow::Result<LogPrinter> {
        let needs_times = options.since.is_some() || options.until.is_some() || options.has_times;
        // The times also give the order in which both files, or several tasks, have written.
        let reads_times = needs_times || options.shown == [true; 2] || writer.is_merged();
        let (stdout_size, stderr_size, times_size) = tokio::try_join!(
            size_if(&sandbox, FILES[0], options.shown[0]),
            size_if(&sandbox, FILES[1], options.shown[1]),
            size_if(&sandbox, model::sandbox::OUTPUT_TIMES, reads_times),
        )?;

        let sizes = [stdout_size, stderr_size];
        if has_ended && sizes == [None; 2] {
            bail!(
                "agent {} has no output of the task: it has not started yet, or its files were removed",
                sandbox.agent
            );
        }

        let has_data = sizes.iter().flatten().any(|size| *size > 0);
        if needs_times && has_data && times_size.is_none() {
            bail!(
                "agent {} has no timestamps for this output, because it has --container_logger=logrotate \
                 or the task was started by an older version: leave out --since, --until and --timestamps; \
                 --tail=N prints the last lines",
                sandbox.agent
            );
        }

        let mut printer = LogPrinter {
            sandbox,
            ahead: Default::default(),
            merge: Merge::default(),
            times: reads_times.then(TimesReader::default),
            sizes: [0; 2],
            covered: [0; 2],
            ends: [u64::MAX; 2],
            until: options.until,
            writer,
        };
        for (file, is_shown) in printer.merge.files.iter_mut().zip(options.shown) {
            file.is_shown = is_shown;
        }
        printer.skip(options, sizes, times_size.unwrap_or_default()).await?;
        Ok(printer)
    }

    /// Skips output outside of the period, before `--tail`, and what the agent has searched for `--grep`.
    async fn skip(
        &mut self,
        options: &LogOptions,
        sizes: [Option<u64>; 2],
        times_size: u64,
    ) -> anyhow::Result<()> {
        let sizes = sizes.map(Option::unwrap_or_default);
        if let Some(offsets) = options.resume {
            self.move_to(offsets);
            return self.read_times_of_offsets(options, sizes, times_size).await;
        }

        self.find_period(options, sizes, times_size).await?;
        let mut sizes = [0, 1].map(|file| sizes[file].min(self.ends[file]));
        if options.follows && (options.pattern.is_some() || self.writer.is_merged()) {
            sizes = self.ends_of_complete_lines(sizes).await?;
        }
        if self.writer.is_merged() || (options.tail.is_some() && !options.follows) {
            // Otherwise tasks that keep writing could take turns forever, or add to the last lines.
            self.ends = sizes;
        }

        if let Some(pattern) = &options.pattern {
            let ranges = [0, 1].map(|file| self.merge.files[file].offset..sizes[file]);
            if options.follows && !self.writer.is_merged() {
                self.move_to(sizes);
                self.read_times_of_offsets(options, sizes, times_size).await?;
            }

            // Small searches don't count for a team member's rate limit, which the runs of a job could use up.
            let is_small = sizes[0].max(sizes[1]).max(times_size) < SMALL_SCAN / 2;
            let bytes = if is_small { SMALL_SCAN } else { MAX_SCANNED };
            let tail = options.tail.map(|tail| usize::try_from(tail).unwrap_or(usize::MAX));
            let search = OutputSearch { pattern, context: options.context, ranges, tail, bytes };
            return Box::pin(self.print_matches(&search)).await;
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

    fn move_to(&mut self, offsets: [u64; 2]) {
        for (buffer, offset) in self.merge.files.iter_mut().zip(offsets) {
            buffer.offset = offset;
        }
    }

    /// Moves the offsets to `--since`, and the ends to `--until` if there is later output.
    async fn find_period(
        &mut self,
        options: &LogOptions,
        sizes: [u64; 2],
        times_size: u64,
    ) -> anyhow::Result<()> {
        let since = options.since.map(|since| since.saturating_sub(MARK_PRECISION));
        let Some(earliest) = since.or(options.until) else { return Ok(()) };
        let reaches_back = |marks: &[Mark]| marks.iter().any(|mark| mark.millis <= earliest);
        self.read_times_back(times_size, reaches_back).await?;
        let has_earlier_output = reaches_back(self.merge.marks.make_contiguous());

        for (file, size) in sizes.into_iter().enumerate() {
            let marks = &self.merge.marks;
            let first_after = |time: i64| {
                marks.iter().find(|mark| mark.file == file && mark.millis > time).map(|mark| mark.offset)
            };
            if let Some(since) = since {
                let offset = first_after(since).unwrap_or(size);
                // Rotation removes the marks with the output, which may have been written in the period.
                if !has_earlier_output && options.shown[file] && offset > 0 && offset < size {
                    let removed = self.sandbox.read(FILES[file], 0).await?.removed;
                    if removed > 0 {
                        note_removed(self.writer.label(), FILES[file], removed.min(offset));
                    }
                }
                self.merge.files[file].offset = offset;
            }
            self.ends[file] = options.until.and_then(first_after).unwrap_or(u64::MAX);
        }

        if since.is_none() {
            // The marks of the output before `--until` are yet to be read.
            self.merge.marks.clear();
            self.times = Some(TimesReader::default());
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

    /// The sizes without an incomplete last line, which is left for when the rest of it has arrived.
    async fn ends_of_complete_lines(&self, mut sizes: [u64; 2]) -> anyhow::Result<[u64; 2]> {
        for (file, size) in sizes.iter_mut().enumerate() {
            let offset = self.merge.files[file].offset;
            let start = size.saturating_sub(CHUNK).max(offset);
            let data = read_range(&self.sandbox, FILES[file], start..*size).await?;
            let incomplete_bytes = data.iter().rev().take_while(|byte| **byte != b'\n').count() as u64;
            *size = (*size - incomplete_bytes).max(offset);
        }
        Ok(sizes)
    }

    /// Prints the matching lines.
    async fn print_matches(&mut self, search: &OutputSearch<'_>) -> anyhow::Result<()> {
        let groups = search.run(&self.sandbox, self.writer.label()).await?;
        for group in groups {
            self.writer.add_group(group).await?;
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

async fn size_if(sandbox: &Sandbox, file: &str, is_needed: bool) -> anyhow::Result<Option<u64>> {
    if is_needed { Ok(Box::pin(sandbox.size(file)).await?) } else { Ok(None) }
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
            let Some(wanted_bytes) = self.ends[file].checked_sub(buffer.offset).filter(|bytes| *bytes > 0)
            else {
                buffer.is_at_end = true;
                continue;
            };

            let known = buffer.offset..self.sizes[file].min(self.ends[file]);
            let mut chunk = self.ahead[file].read(&self.sandbox, FILES[file], known).await?;
            chunk.data.truncate(usize::try_from(wanted_bytes).unwrap_or(usize::MAX));
            if chunk.removed > 0 {
                buffer.offset += chunk.removed;
                note_removed(self.writer.label(), FILES[file], chunk.removed);
                has_new_data = true;
                break;
            }

            let is_truncated = chunk.size.is_some_and(|size| size < buffer.offset);
            if is_truncated {
                // The file was truncated or replaced.
                (buffer.offset, self.covered[file]) = (0, 0);
            }

            let end = buffer.offset + chunk.data.len() as u64;
            let size = chunk.size.map(|size| size.min(self.ends[file]));
            buffer.is_at_end = !is_truncated && size.map_or(chunk.data.is_empty(), |size| end >= size);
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
            if part.millis.zip(self.until).is_some_and(|(millis, until)| millis > until) {
                // All that follows is later as well.
                self.ends = [0; 2];
            } else {
                self.writer.add(part).await?;
            }
        }
        self.writer.flush_in_turn().await
    }

    async fn finish(&mut self) -> anyhow::Result<()> {
        self.writer.finish().await
    }

    fn position(&self) -> (&'static str, u64) {
        let file = self.merge.current();
        (FILES[file], self.merge.files[file].offset)
    }

    fn followed(&self) -> (&Sandbox, [Option<u64>; 2]) {
        (&self.sandbox, self.merge.files.each_ref().map(|file| file.is_shown.then_some(file.offset)))
    }

    fn is_at_end(&self) -> bool {
        let is_read = |file: &FileBuffer| !file.is_shown || (file.is_at_end && file.data.is_empty());
        !self.merge.is_pending() && self.merge.files.iter().all(is_read)
    }

    fn is_over(&self) -> bool {
        has_passed(self.until)
    }
}

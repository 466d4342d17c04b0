//! Writes the file [`OUTPUT_TIMES`] beside the command's output: when its parts were written, and in which order.
//! `tepui logs` uses it to merge standard output and error.
//!
//! A line `MILLISECONDS OFFSET FILE` means that the content of FILE from OFFSET on was written at that time, or less
//! than a second later. A line is added whenever the command switches to its other file, and otherwise at most once a
//! second.
//!
//! The index of rotated output is rotated too. A segment of it stays as long as any of the output that it describes,
//! so a rare line on standard error keeps its time while standard output rotates.
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::output::OutputFile;
use super::unix_ms;

pub const OUTPUT_TIMES: &str = ".output_times";
/// Minimum time between two lines for the same file.
const PRECISION: Duration = Duration::from_secs(1);

/// Writer of the file. The default writes nothing.
#[derive(Default)]
pub(crate) struct OutputTimes {
    file: Option<OutputFile>,
    last: Option<(String, Instant)>,
    /// For each segment of the index by its start: the files that it describes, and up to which offset.
    described: BTreeMap<u64, BTreeMap<String, u64>>,
}

impl OutputTimes {
    pub(crate) fn new(file: OutputFile) -> OutputTimes {
        OutputTimes { file: Some(file), ..OutputTimes::default() }
    }

    /// Adds an index line for the next write to `output`, unless the last line still covers it. Then removes the segments of
    /// the index that describe only deleted output.
    pub(crate) fn record(&mut self, output: &mut OutputFile) {
        let Some(file) = &mut self.file else { return };
        let is_covered =
            |(last, since): &(String, Instant)| last == output.name() && since.elapsed() < PRECISION;
        if self.last.as_ref().is_some_and(is_covered) {
            return;
        }

        let Ok(offset) = output.next_offset() else { return };
        let name = output.name();
        let segment = file.rotated().end;
        // Errors are ignored: the output matters more than its times, and a full disk is reported when the output is
        // written.
        let _ = file.write(format!("{} {offset} {name}\n", unix_ms()).as_bytes());
        self.last = Some((name.to_owned(), Instant::now()));

        // The file's previous line describes the output up to this one.
        if let Some(end) = self.described.values_mut().rev().find_map(|ends| ends.get_mut(name)) {
            *end = offset;
        }
        // `u64::MAX`: the new line describes all further output of this file, until its next line.
        self.described.entry(segment).or_default().insert(name.to_owned(), u64::MAX);

        let newest = self.described.range(..file.rotated().end).next_back().map(|(start, _)| *start);
        self.described.retain(|start, ends| {
            ends.retain(|described, end| described != name || *end > output.rotated().start);
            // The newest segment tells readers where the current file starts.
            let is_obsolete = ends.is_empty() && Some(*start) < newest;
            if is_obsolete {
                file.remove_segment(*start);
            }
            !is_obsolete && *start >= file.rotated().start
        });
    }
}

//! Writes the file [`OUTPUT_TIMES`] beside the command's output: when its parts were written, and in which order.
//! `tepui logs` uses it to merge standard output and error.
//!
//! A line `MILLISECONDS OFFSET FILE` means that the content of FILE from OFFSET on was written at that time, or less
//! than a second later. A line is added whenever the command switches to its other file, and otherwise at most once a
//! second.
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
}

impl OutputTimes {
    pub(crate) fn new(file: OutputFile) -> OutputTimes {
        OutputTimes { file: Some(file), last: None }
    }

    /// Called before something is written to `output`.
    pub(crate) fn record(&mut self, output: &mut OutputFile) {
        let Some(file) = &mut self.file else { return };
        let is_known =
            |(last, since): &(String, Instant)| last == output.name() && since.elapsed() < PRECISION;
        if self.last.as_ref().is_some_and(is_known) {
            return;
        }
        let Ok(size) = output.size() else { return };
        let name = output.name();
        // Errors are ignored: the output matters more than its times, and a full disk is reported when the output is
        // written.
        let _ = file.write(format!("{} {size} {name}\n", unix_ms()).as_bytes());
        self.last = Some((name.to_owned(), Instant::now()));
    }
}

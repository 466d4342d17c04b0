//! Prints results to standard output, as tables for people or JSON for programs, and notes to standard error.

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

use crate::terminal;

pub use client::text::{plain, visible};
pub use model::size::{rounded_bytes as bytes, rounded_megabytes as mebibytes};

/// A column is never cut below this width.
const MIN_COLUMN: usize = 8;
/// Spaces between two columns.
const GAP: usize = 2;

/// The reader of our output has closed it. Broken connections have errors of the same kind, but must not stop the
/// program quietly.
#[derive(Debug, thiserror::Error)]
#[error("the output pipe was closed")]
struct ClosedOutput;

/// Tags a broken pipe as [`ClosedOutput`], so that [`is_closed_pipe`] can tell it from a broken connection.
fn mark_closed(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::BrokenPipe => io::Error::new(io::ErrorKind::BrokenPipe, ClosedOutput),
        _ => error,
    }
}

static IS_DIVERTED: AtomicBool = AtomicBool::new(false);

/// Runs a preparatory step, whose results go to standard error.
pub fn as_notes<T>(step: impl FnOnce() -> T) -> T {
    IS_DIVERTED.store(true, Ordering::Relaxed);
    let result = step();
    IS_DIVERTED.store(false, Ordering::Relaxed);
    result
}

/// Writes to standard output. [`is_closed_pipe`] recognises its errors.
#[derive(Debug)]
pub struct Stdout;

impl Write for Stdout {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if IS_DIVERTED.load(Ordering::Relaxed) {
            return io::stderr().write(data);
        }
        io::stdout().write(data).map_err(mark_closed)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush().map_err(mark_closed)
    }
}

/// A table with aligned columns.
#[derive(Debug)]
pub struct TextTable {
    rows: Vec<Vec<String>>,
    /// Whether the last column is never cut; a terminal wraps it.
    whole_last_column: bool,
}

impl TextTable {
    pub fn new(heading: &[&str]) -> TextTable {
        let rows = vec![heading.iter().map(|cell| (*cell).to_owned()).collect()];
        TextTable { rows, whole_last_column: false }
    }

    /// A table with the properties of one thing, except empty ones.
    pub fn of_properties<const N: usize>(heading: [&str; 2], properties: [(&str, String); N]) -> TextTable {
        let mut table = TextTable::new(&heading);
        for (name, value) in properties.into_iter().filter(|(_, value)| !value.is_empty()) {
            table.row([name.to_owned(), value]);
        }
        table
    }

    /// The same table with a last column of sentences, which are never cut.
    pub fn with_whole_last_column(self) -> TextTable {
        TextTable { whole_last_column: true, ..self }
    }

    /// Adds a row. Control characters are escaped, because names come from untrusted sources.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.iter().map(|cell| visible(cell)).collect());
    }

    /// Writes the table to standard output. On a terminal long cells are cut to fit; other readers get the full text.
    pub fn print(&self) -> io::Result<()> {
        let size = if io::stdout().is_terminal() { terminal::size() } else { None };
        let room = size.and_then(|size| usize::try_from(size.columns).ok());
        text(&self.text(room.unwrap_or(usize::MAX)))
    }

    /// Formats the table with lines of at most `room` terminal columns, if possible.
    pub fn text(&self, room: usize) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width =
            |i: usize| self.rows.iter().filter_map(|r| r.get(i)).map(|c| c.width()).max().unwrap_or(0);
        let mut widths: Vec<usize> = (0..columns).map(width).collect();
        let cuttable_columns = columns - usize::from(self.whole_last_column);
        fit(&mut widths[..cuttable_columns], room);
        let mut text = String::new();
        for row in &self.rows {
            let mut line = String::new();
            for (cell, width) in row.iter().zip(&widths) {
                let cell = cut(cell, *width);
                line.push_str(&cell);
                line.push_str(&" ".repeat(width.saturating_sub(cell.width()) + GAP));
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Narrows columns until they fit, beginning with the last, because the first ones identify the row.
fn fit(widths: &mut [usize], room: usize) {
    let gaps = GAP * widths.len().saturating_sub(1);
    let mut excess = (widths.iter().sum::<usize>() + gaps).saturating_sub(room);
    for width in widths.iter_mut().rev() {
        let reduction = excess.min(width.saturating_sub(MIN_COLUMN));
        *width -= reduction;
        excess -= reduction;
    }
}

/// Truncates a text to `width` terminal columns, ending with an ellipsis.
pub fn cut(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut used = 0;
    let fits = |c: &char| {
        used += c.width().unwrap_or(0);
        // The last column is kept for the ellipsis.
        used < width
    };
    text.chars().take_while(fits).chain(['…']).collect()
}

/// Formats seconds since 1970 as a time in UTC.
pub fn utc(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.map(|time| time.to_string()).unwrap_or_default()
}

/// Writes a text to standard output.
pub fn text(text: &str) -> io::Result<()> {
    Stdout.write_all(text.as_bytes())
}

/// Writes a value as indented JSON.
pub fn json(value: &Value) -> io::Result<()> {
    // In one write, because piecewise each line would be a system call.
    text(&format!("{value:#}\n"))
}

pub fn line(text: &str) -> io::Result<()> {
    writeln!(Stdout, "{text}")
}

/// Writes a result as JSON for programs, or as one line for people.
pub fn result(as_json: bool, value: &Value, text: &str) -> io::Result<()> {
    if as_json { json(value) } else { line(text) }
}

/// Writes a line to standard error. A closed terminal is ignored, because there is still work to do; `eprintln!` would
/// panic.
pub fn note(text: impl Display) {
    let _ = io::stderr().write_all(format!("{text}\n").as_bytes());
}

/// Writes bytes unchanged, on a thread that may block until they are read.
pub async fn output(data: Vec<u8>, to_stderr: bool) -> io::Result<()> {
    let write = move || {
        if to_stderr {
            return io::stderr().write_all(&data).map_err(mark_closed);
        }
        Stdout.write_all(&data).and_then(|()| Stdout.flush())
    };
    background::spawn_blocking(write).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}

/// Whether an error means that standard output was closed, as in `tepui task list | head -1`.
pub fn is_closed_pipe(error: &anyhow::Error) -> bool {
    let is_closed_output =
        |cause: &io::Error| cause.get_ref().is_some_and(|inner| inner.is::<ClosedOutput>());
    error.chain().filter_map(|cause| cause.downcast_ref()).any(is_closed_output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_and_control_characters_are_neutralized() {
        let mut table = TextTable::new(&["ID", "NAME"]);
        table.row(["long-id".to_owned(), "a\x1b[2Jb".to_owned()]);
        assert_eq!(table.text(usize::MAX), "ID       NAME\nlong-id  a\\u{1b}[2Jb\n");
    }

    #[test]
    fn columns_are_measured_in_terminal_cells() {
        let mut table = TextTable::new(&["NAME", "ID"]);
        table.row(["日本語のアプリ".to_owned(), "1".to_owned()]);
        table.row(["cafe\u{301}".to_owned(), "2".to_owned()]);
        assert_eq!(
            table.text(usize::MAX),
            "NAME            ID\n日本語のアプリ  1\ncafe\u{301}            2\n"
        );
        assert_eq!(table.text(12), "NAME      ID\n日本語…   1\ncafe\u{301}      2\n");
    }

    #[test]
    fn tables_are_truncated_to_terminal_width() {
        for (widths, room, expected) in [
            ([20, 10, 30], 100, [20, 10, 30]),
            ([20, 10, 30], 64, [20, 10, 30]),
            ([20, 10, 30], 54, [20, 10, 20]),
            ([20, 10, 30], 41, [20, 9, 8]),
            ([20, 10, 30], 36, [16, 8, 8]),
            ([20, 4, 30], 10, [8, 4, 8]),
        ] {
            let mut fitted = widths;
            fit(&mut fitted, room);
            assert_eq!(fitted, expected, "{widths:?} in {room}");
        }
        let mut table = TextTable::new(&["ID", "COMMAND"]);
        table.row(["web-1".to_owned(), "httpd -f -p 8080".to_owned()]);
        assert_eq!(table.text(17), "ID     COMMAND\nweb-1  httpd -f …\n");
        assert_eq!(TextTable::new(&[]).text(10), "\n");
    }

    #[test]
    fn broken_connection_is_not_mistaken_for_closed_stdout() {
        let broken = || io::Error::from(io::ErrorKind::BrokenPipe);
        assert!(is_closed_pipe(&anyhow::Error::new(mark_closed(broken())).context("cannot write")));
        assert!(!is_closed_pipe(&anyhow::Error::new(broken()).context("no answer")));
    }
}

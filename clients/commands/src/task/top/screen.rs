//! Full-screen output that is refreshed in place.

use std::io::{self, Write as _, stdout};

use command_line::print::TextTable;
use command_line::terminal::{self, RawMode};

/// Switches to the terminal's alternate screen without a cursor, and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// The alternate screen. Dropping it restores the terminal.
pub(super) struct Screen {
    _raw: Option<RawMode>,
}

impl Screen {
    pub(super) fn enter() -> io::Result<Screen> {
        let raw = RawMode::enter();
        write(ENTER)?;
        Ok(Screen { _raw: raw })
    }

    /// Shows a line and as many rows of a table as fit.
    pub(super) fn show(&self, line: &str, table: &TextTable) -> io::Result<()> {
        let size = terminal::size();
        let side = |length: Option<u32>, default| {
            length.and_then(|length| usize::try_from(length).ok()).unwrap_or(default)
        };
        let columns = side(size.as_ref().map(|size| size.columns), 80);
        let rows = side(size.as_ref().map(|size| size.rows), 24);
        write(&frame(line, &table.text(columns), columns, rows))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // An error means that the terminal is closed.
        let _ = write(LEAVE);
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut out = stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// The text that overwrites the last frame line by line, which avoids flicker.
fn frame(line: &str, table: &str, columns: usize, rows: usize) -> String {
    let room = rows.saturating_sub(2);
    let (line_count, mut lines) = (table.lines().count(), vec![line.to_owned(), String::new()]);
    if line_count <= room {
        lines.extend(table.lines().map(str::to_owned));
    } else {
        let shown = room.saturating_sub(1);
        lines.extend(table.lines().take(shown).map(str::to_owned));
        lines.push(format!("and {} more", line_count - shown));
    }
    // ANSI: `K` erases the rest of a line, `H` moves to the top left, and `J` erases the rest of the screen.
    let lines = lines.iter().map(|line| line.chars().take(columns).collect::<String>() + "\x1b[K");
    format!("\x1b[H{}\x1b[J", lines.collect::<Vec<_>>().join("\r\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_fits_the_terminal() {
        let lines = |columns: usize, rows: usize| {
            let frame = frame("summary", "TASK\na\nb\nc\n", columns, rows);
            let frame = frame.strip_prefix("\x1b[H").unwrap().strip_suffix("\x1b[K\x1b[J").unwrap();
            frame.replace("\x1b[K\r\n", "|")
        };
        assert_eq!(lines(80, 6), "summary||TASK|a|b|c");
        assert_eq!(lines(80, 5), "summary||TASK|a|and 2 more");
        assert_eq!(lines(3, 24), "sum||TAS|a|b|c");
    }
}

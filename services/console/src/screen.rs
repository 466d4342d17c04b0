//! Terminal emulator: processes the output of programs, and creates frames of the changed rows for the page's script.
//!
//! It uses `avt`, which is small and does no I/O. `alacritty_terminal` adds a dozen crates, and `vt100` has no
//! line-drawing characters.

use std::collections::BTreeSet;

use avt::ansi::Function;
use avt::observer::DirtyRows;
use avt::{Cell, Color, Observation, Observer, Parser, Row, Terminal};
use serde::Serialize;

/// Maximum number of scrolled-out rows kept for the next frame.
const MAX_PAST: usize = 1000;
/// Largest part of a text that is drawn at once, in bytes.
const MAX_PART: usize = 256;
/// The colours 0 to 15, which suit the terminal's dark background in both themes.
const COLOURS: [&str; 16] = [
    "#4d6065", "#f2776b", "#58b982", "#eab354", "#6ea8fe", "#d291e4", "#66c4dd", "#d5dddf", "#7d9095",
    "#ffa79d", "#7fd6a3", "#f7cd7f", "#9cc4ff", "#e6b5f2", "#94dcee", "#ffffff",
];
/// Escape sequences by which programs query the terminal, each with its response if that is always the same. The others
/// get the position of the cursor.
const QUERIES: [(&str, Option<&str>); 5] = [
    ("\x1b[6n", None),
    ("\x1b[5n", Some("\x1b[0n")),
    ("\x1b[c", Some("\x1b[?1;2c")),
    ("\x1b[0c", Some("\x1b[?1;2c")),
    ("\x1b[>c", Some("\x1b[>0;0;0c")),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub rows: u16,
    pub columns: u16,
}

impl Size {
    /// The nearest supported terminal size.
    pub fn limited(self) -> Size {
        Size { rows: self.rows.clamp(2, 200), columns: self.columns.clamp(10, 500) }
    }
}

/// Text in one style: foreground, background, and a letter for each of bold, dim, italic, struck, underlined and wide.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
struct Run(String, String, String, String);

impl Run {
    fn has_style_of(&self, other: &Run) -> bool {
        let Run(_, foreground, background, letters) = self;
        let Run(_, other_foreground, other_background, other_letters) = other;
        foreground == other_foreground && background == other_background && letters == other_letters
    }

    fn append(&mut self, Run(text, ..): &Run) {
        self.0.push_str(text);
    }
}

/// Changes since the last frame.
#[derive(Debug, Serialize)]
pub struct Frame {
    /// Rows that were scrolled out at the top.
    past: Vec<Vec<Run>>,
    /// Changed rows with their numbers.
    rows: Vec<(usize, Vec<Run>)>,
    /// Column and row of the cursor, if it is shown.
    cursor: Option<(usize, usize)>,
    /// Whether programs have enabled application cursor keys.
    has_application_keys: bool,
    /// Whether programs have enabled bracketed paste.
    has_marked_pastes: bool,
}

/// Rows that were scrolled out at the top. Most are dropped before the next frame.
#[derive(Default)]
struct Past(Vec<Row>);

impl Observer for Past {
    type Output = ();

    fn evicted(&mut self, _: &mut Observation<'_>, row: &Row) {
        self.0.push(row.clone());
    }

    fn end(&mut self, _: &mut Observation<'_>) {
        self.0.drain(..self.0.len().saturating_sub(MAX_PAST));
    }
}

/// Screen and state of a terminal, without its connection.
pub struct Screen {
    parser: Parser,
    terminal: Terminal,
    /// The first bytes of an incomplete UTF-8 character.
    rest: Vec<u8>,
    dirty: DirtyRows,
    changed: BTreeSet<usize>,
    past: Past,
}

impl Screen {
    pub fn new(size: Size) -> Screen {
        let Size { rows, columns } = size.limited();
        let terminal = Terminal::new(columns.into(), rows.into()).expect("a limited size isn't 0");
        Screen {
            parser: Parser::new(),
            terminal,
            rest: Vec::new(),
            dirty: DirtyRows::default(),
            changed: BTreeSet::new(),
            past: Past::default(),
        }
    }

    /// Processes the output of programs. Returns the terminal's responses to their queries.
    pub fn write(&mut self, bytes: &[u8]) -> String {
        let text = self.decode(bytes);
        let mut text = text.as_str();
        let mut answers = String::new();
        // A response must report the state at the query's position in the output.
        while let Some((end, answer)) = first_query(text) {
            let (before, after) = text.split_at(end);
            self.draw(before);
            text = after;
            match answer {
                Some(answer) => answers.push_str(answer),
                None => {
                    let (column, row) = self.cursor();
                    answers.push_str(&format!("\x1b[{};{}R", row + 1, column + 1));
                }
            }
        }
        self.draw(text);
        answers
    }

    /// Converts output to text. An incomplete UTF-8 character at the end is held back for the next call.
    fn decode(&mut self, bytes: &[u8]) -> String {
        self.rest.extend_from_slice(bytes);
        let invalid_tail = self.rest.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
        let is_incomplete = str::from_utf8(invalid_tail).is_err_and(|error| error.error_len().is_none());
        let held_back = if is_incomplete { invalid_tail.len() } else { 0 };
        let text = String::from_utf8_lossy(&self.rest[..self.rest.len() - held_back]).into_owned();
        self.rest.drain(..self.rest.len() - held_back);
        text
    }

    /// Draws text in small chunks. The terminal keeps every row that a call scrolls out until the call
    /// returns, so a long run of newlines would take gigabytes.
    fn draw(&mut self, text: &str) {
        let columns = u16::try_from(self.terminal.size().0).unwrap_or(u16::MAX);
        let mut rest = text;
        loop {
            let (part, later) = rest.split_at(rest.floor_char_boundary(MAX_PART));
            let functions = self.parser.feed(part).map(|function| match function {
                // Programs repeat a character within a row. Longer repetitions would only take time.
                Function::Rep(count) => Function::Rep(count.min(columns)),
                other => other,
            });
            let (rows, ()) = self.terminal.execute_with(functions, (&mut self.dirty, &mut self.past));
            self.changed.extend(rows);
            if later.is_empty() {
                return;
            }
            rest = later;
        }
    }

    pub fn resize(&mut self, size: Size) {
        let Size { rows, columns } = size.limited();
        let observers = (&mut self.dirty, &mut self.past);
        self.terminal.resize_with(columns.into(), rows.into(), observers);
        self.changed.extend(0..rows.into());
    }

    /// Column and row. After text in the last column the cursor stays there.
    fn cursor(&self) -> (usize, usize) {
        let cursor = self.terminal.cursor();
        (cursor.col.min(self.terminal.size().0 - 1), cursor.row)
    }

    /// Returns the changes since the last frame.
    pub fn frame(&mut self) -> Frame {
        let changed = std::mem::take(&mut self.changed);
        let rows =
            self.terminal.screen().visible_rows().enumerate().filter(|(index, _)| changed.contains(index));
        Frame {
            rows: rows.map(|(index, row)| (index, runs(row.cells()))).collect(),
            past: std::mem::take(&mut self.past.0).iter().map(|row| runs(row.cells())).collect(),
            cursor: self.terminal.cursor().visible.then(|| self.cursor()),
            has_application_keys: self.terminal.cursor_key_app_mode(),
            has_marked_pastes: self.terminal.bracketed_paste_mode(),
        }
    }
}

/// Finds the first of the [`QUERIES`] in a text. Returns where it ends, and its fixed response.
fn first_query(text: &str) -> Option<(usize, Option<&'static str>)> {
    let found = QUERIES.iter().filter_map(|(query, answer)| Some((text.find(*query)?, query.len(), *answer)));
    let (start, length, answer) = found.min_by_key(|(start, ..)| *start)?;
    Some((start + length, answer))
}

/// Splits a row into runs of the same style. Wide characters are runs of their own, since their width depends on the
/// font.
fn runs(cells: &[Cell]) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    // A wide character has a second cell, whose width is 0.
    for cell in cells.iter().filter(|cell| cell.width() > 0) {
        let cell_run = run(cell);
        match runs.last_mut() {
            Some(last) if cell.width() == 1 && last.has_style_of(&cell_run) => last.append(&cell_run),
            _ => runs.push(cell_run),
        }
    }
    // Spaces at the end of a row are removed, unless they can be seen.
    if let Some(Run(text, _, background, letters)) = runs.last_mut()
        && background.is_empty()
        && letters.is_empty()
    {
        text.truncate(text.trim_end_matches(' ').len());
    }
    runs
}

/// A cell as a run of one character. An empty colour stands for the default.
fn run(cell: &Cell) -> Run {
    let pen = cell.pen();
    let [mut foreground, mut background] =
        [pen.foreground(), pen.background()].map(|pen_colour| pen_colour.map(colour).unwrap_or_default());
    if pen.is_inverse() {
        // Cells without a colour of their own have the default colours of the page.
        let or_default =
            |colour: String, default: &str| if colour.is_empty() { default.to_owned() } else { colour };
        (foreground, background) =
            (or_default(background, "var(--term)"), or_default(foreground, "var(--term-ink)"));
    }
    let letters = [
        (pen.is_bold(), 'b'),
        (pen.is_faint(), 'd'),
        (pen.is_italic(), 'i'),
        (pen.is_strikethrough(), 's'),
        (pen.is_underline(), 'u'),
        (cell.width() == 2, 'w'),
    ];
    let style = letters.iter().filter(|(is_set, _)| *is_set).map(|(_, letter)| letter);
    Run(cell.char().to_string(), foreground, background, style.collect())
}

/// Converts a colour to CSS. The 256-colour palette has 16 basic colours, a 6×6×6 cube, and a ramp of greys.
fn colour(colour: Color) -> String {
    let rgb = |r: u8, g: u8, b: u8| format!("#{r:02x}{g:02x}{b:02x}");
    match colour {
        Color::RGB(colour) => rgb(colour.r, colour.g, colour.b),
        Color::Indexed(number @ 0..16) => COLOURS[usize::from(number)].to_owned(),
        Color::Indexed(number @ 16..232) => {
            let level = |unit: u8| match (number - 16) / unit % 6 {
                0 => 0,
                level => 55 + 40 * level,
            };
            rgb(level(36), level(6), level(1))
        }
        Color::Indexed(number) => {
            let grey = 8 + 10 * (number - 232);
            rgb(grey, grey, grey)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A small screen after output that arrives byte by byte.
    fn screen(written: &str) -> Screen {
        let mut screen = Screen::new(Size { rows: 4, columns: 10 });
        // The first frame has all rows.
        screen.write(b"");
        screen.frame();
        written.as_bytes().iter().for_each(|byte| drop(screen.write(&[*byte])));
        screen
    }

    fn first_row(screen: &Screen) -> Vec<Run> {
        screen.terminal.screen().row(0).map(|row| runs(row.cells())).unwrap()
    }

    #[test]
    fn screen_emulates_xterm() {
        for (written, rows, cursor) in [
            ("hello\r\nworld", "hello|world||", (5, 1)),
            ("0123456789ab", "0123456789|ab||", (2, 1)),
            // A scrolling region, as vi uses it above its last line.
            ("top\x1b[2;3r\x1b[3;1Hx\r\ny\r\nz", "top|y|z|", (1, 2)),
            // The alternate screen has a saved cursor of its own.
            ("a\x1b7\x1b[?1049h\x1b[3;3H\x1b7\x1b[Hfull\x1b[?1049l\r\x1b8b", "ab|||", (2, 0)),
            ("\x1b(0lqk\x1b(Bq", "\u{250c}\u{2500}\u{2510}q|||", (4, 0)),
            ("a\x1b[5b", "aaaaaa|||", (6, 0)),
            // Tab stops: all are cleared, then one is set.
            ("\x1b[3g\x1b[4G\x1bH\r\tx", "   x|||", (4, 0)),
            // Origin mode: rows are relative to the scrolling region.
            ("\x1b[2;3r\x1b[?6h\x1b[1;1Hx\x1b[9;1Hy", "|x|y|", (1, 2)),
            ("\u{4e2d}x", "\u{4e2d}x|||", (3, 0)),
            ("\x1b]0;a title\x07ok\x1b[999999999L\x1b[999;999Hx", "|||         x", (9, 3)),
        ] {
            let mut screen = screen(written);
            let text = |row: &Row| row.text().trim_end().to_owned();
            let shown: Vec<String> = screen.terminal.screen().visible_rows().map(text).collect();
            assert_eq!(
                (shown.join("|").as_str(), screen.frame().cursor),
                (rows, Some(cursor)),
                "{written:?}"
            );
        }
    }

    #[test]
    fn requested_text_styles_are_applied() {
        let run = |text: &str, ink: &str, paper: &str, style: &str| {
            Run(text.to_owned(), ink.to_owned(), paper.to_owned(), style.to_owned())
        };
        let written = "\x1b[38:2::1:2:3ma\x1b[0;1;48;5;196mb\x1b[0;7mc\x1b[0;38;2;1;2;3md\u{4e2d}";
        let expected = [
            run("a", "#010203", "", ""),
            run("b", "", "#ff0000", "b"),
            run("c", "var(--term)", "var(--term-ink)", ""),
            run("d", "#010203", "", ""),
            run("\u{4e2d}", "#010203", "", "w"),
            run("", "", "", ""),
        ];
        assert_eq!(first_row(&screen(written)), expected);
    }

    #[test]
    fn frame_contains_only_changes() {
        let mut screen = screen("");
        assert_eq!(screen.write(b"\r\n\x1b[6nab\x1b[6n\x1b[c"), "\x1b[2;1R\x1b[2;3R\x1b[?1;2c");
        screen.write(b"\x1b[?1h\x1b[?2004h");
        let frame = screen.frame();
        assert_eq!(frame.rows.iter().map(|(row, _)| *row).collect::<Vec<_>>(), [1]);
        assert!(frame.has_application_keys && frame.has_marked_pastes && frame.past.is_empty());
        screen.write("\r\n".repeat(10).as_bytes());
        assert_eq!([screen.frame().past.len(), screen.frame().past.len()], [8, 0]);
        screen.write(b"\x1b[Hx\x1b[65535b");
        assert_eq!(screen.frame().past.len(), 0);
        screen.write(&[b'\n'; 100_000]);
        assert!(screen.past.0.capacity() < 4 * MAX_PAST);
        assert_eq!(screen.frame().past.len(), MAX_PAST);
        screen.resize(Size { rows: 4, columns: 20 });
        assert_eq!(screen.frame().rows.len(), 4);
    }
}

//! Converts the output of programs to styled text: SGR codes become CSS classes, other control codes are dropped.
//!
//! The content security policy forbids inline styles, and logs must be readable in both themes. So each colour maps to
//! the nearest of eight that the style sheet defines.

use avt::ansi::{Function, ParserState, SgrOp};
use avt::{Color, Parser};
use serde::Serialize;

/// Maximum number of characters kept of an unfinished escape sequence. Only those that are dropped anyway are longer.
const MAX_UNFINISHED: usize = 100;
/// Number of characters at the start of a line in which its log level is searched.
const LEVEL_LENGTH: usize = 80;
/// The SGR codes of text attributes, with their CSS classes.
const ATTRIBUTES: [(u8, &str); 6] =
    [(1, "bold"), (2, "faint"), (3, "italic"), (4, "underline"), (7, "inverse"), (9, "struck")];

/// A line of a log.
#[derive(Debug, Default, Serialize)]
pub struct Line {
    /// CSS class of its log level; empty for ordinary lines.
    pub level: &'static str,
    pub runs: Vec<Run>,
}

/// Text in one style.
#[derive(Debug, Serialize)]
pub struct Run {
    pub text: String,
    /// CSS classes; empty for plain text.
    pub class: String,
}

impl Line {
    pub fn text(&self) -> String {
        self.runs.iter().map(|run| run.text.as_str()).collect()
    }

    fn push(&mut self, text: &str, class: &str) {
        match self.runs.last_mut() {
            Some(last) if last.class == class => last.text.push_str(text),
            _ => self.runs.push(Run { text: text.to_owned(), class: class.to_owned() }),
        }
    }
}

#[derive(Default)]
struct Style {
    foreground: Option<u8>,
    background: Option<u8>,
    /// A bit for each code of [`ATTRIBUTES`].
    attributes: u16,
}

impl Style {
    /// Applies an SGR operation. An attribute's bit is at the position of its SGR code.
    fn apply(&mut self, operation: &SgrOp) {
        match operation {
            SgrOp::Reset => *self = Style::default(),
            SgrOp::SetBoldIntensity => self.attributes |= 1 << 1,
            SgrOp::SetFaintIntensity => self.attributes |= 1 << 2,
            SgrOp::SetItalic => self.attributes |= 1 << 3,
            SgrOp::SetUnderline => self.attributes |= 1 << 4,
            SgrOp::SetInverse => self.attributes |= 1 << 7,
            SgrOp::SetStrikethrough => self.attributes |= 1 << 9,
            SgrOp::ResetIntensity => self.attributes &= !(1 << 1 | 1 << 2),
            SgrOp::ResetItalic => self.attributes &= !(1 << 3),
            SgrOp::ResetUnderline => self.attributes &= !(1 << 4),
            SgrOp::ResetInverse => self.attributes &= !(1 << 7),
            SgrOp::ResetStrikethrough => self.attributes &= !(1 << 9),
            SgrOp::SetForegroundColor(colour) => self.foreground = Some(basic_colour(*colour)),
            SgrOp::SetBackgroundColor(colour) => self.background = Some(basic_colour(*colour)),
            SgrOp::ResetForegroundColor => self.foreground = None,
            SgrOp::ResetBackgroundColor => self.background = None,
            SgrOp::SetBlink | SgrOp::ResetBlink => {}
        }
    }

    /// The SGR code and the CSS class of each part of the style.
    fn parts(&self) -> Vec<(u8, String)> {
        let attributes = ATTRIBUTES.into_iter().filter(|(code, _)| self.attributes & (1 << code) != 0);
        let mut parts: Vec<_> = attributes.map(|(code, class)| (code, class.to_owned())).collect();
        parts.extend(self.foreground.map(|colour| (30 + colour, format!("fg{colour}"))));
        parts.extend(self.background.map(|colour| (40 + colour, format!("bg{colour}"))));
        parts
    }

    fn class(&self) -> String {
        self.parts().into_iter().map(|(_, class)| class).collect::<Vec<_>>().join(" ")
    }
}

/// The nearest of the colours 0 to 7, whose bits are red, green and blue.
fn basic_colour(colour: Color) -> u8 {
    // The 256-colour palette has 16 basic colours, a 6×6×6 cube, and a ramp of greys.
    let [red, green, blue] = match colour {
        Color::Indexed(number @ 0..16) => return number % 8,
        Color::Indexed(number @ 16..232) => [36, 6, 1].map(|unit| (number - 16) / unit % 6 * 51),
        Color::Indexed(number) => [8 + 10 * (number - 232); 3],
        Color::RGB(colour) => [colour.r, colour.g, colour.b],
    };
    let low = red.min(green).min(blue);
    let high = red.max(green).max(blue);
    let is_grey = high - low < 32;
    if is_grey {
        return if high < 176 { 0 } else { 7 };
    }
    let bit = |channel: u8| u8::from(channel > low.midpoint(high));
    bit(red) | bit(green) << 1 | bit(blue) << 2
}

/// The CSS class for the log level near the start of a line: `e` for errors, `w` for warnings, else empty.
fn level(text: &str) -> &'static str {
    let beginning: String = text.chars().take(LEVEL_LENGTH).collect();
    if ["ERROR", "FATAL", "PANIC"].iter().any(|word| beginning.contains(word)) {
        "e"
    } else if beginning.contains("WARN") {
        "w"
    } else {
        ""
    }
}

/// Reads the lines of one file in order. A style lasts until it is reset.
#[derive(Default)]
pub struct Reader {
    style: Style,
    /// The beginning of an escape sequence at the end of the output so far.
    unfinished: String,
}

impl Reader {
    /// Reads a line, with its line end if it has one yet. An escape sequence ends with its line, so that a broken one
    /// can't hide the rest of the log.
    pub fn line(&mut self, text: &str) -> Line {
        let mut parser = Parser::new();
        let mut line = Line::default();
        let mut class = self.style.class();
        for function in parser.feed(text.trim_end_matches(['\r', '\n'])) {
            match function {
                Function::Print(text) => line.push(&text, &class),
                Function::Ht => line.push("\t", &class),
                // Separates the steps of a progress bar.
                Function::Cr => line.push(" ", &class),
                Function::Sgr(operations) => {
                    operations.as_slice().iter().for_each(|operation| self.style.apply(operation));
                    class = self.style.class();
                }
                _ => {}
            }
        }
        let is_unfinished = parser.state != ParserState::Ground && !text.ends_with('\n');
        // An unfinished sequence begins at the last ESC or C1 control character.
        let escape_start =
            if is_unfinished { text.rfind(|c| matches!(c, '\x1b' | '\u{80}'..='\u{9f}')) } else { None };
        self.unfinished = text[escape_start.unwrap_or(text.len())..].chars().take(MAX_UNFINISHED).collect();
        Line { level: level(&line.text()), ..line }
    }

    /// Escape codes that bring a new reader into this one's state when they precede the next chunk.
    pub fn resume_codes(&self) -> String {
        let codes = self.style.parts().into_iter().map(|(code, _)| format!("\x1b[{code}m"));
        codes.collect::<String>() + &self.unfinished
    }
}

/// A message that may quote a program's output, without control codes.
pub fn plain(text: &str) -> String {
    text.lines().map(|line| Reader::default().line(line).text()).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The runs of chunks that are read as the page's script does, as `CLASS:TEXT` joined by `|`.
    fn runs(chunks: &[&str]) -> String {
        let mut all = Line::default();
        let mut codes = String::new();
        for chunk in chunks {
            let mut reader = Reader::default();
            for text in format!("{codes}{chunk}").split_inclusive('\n') {
                reader.line(text).runs.iter().for_each(|run| all.push(&run.text, &run.class));
            }
            codes = reader.resume_codes();
        }
        all.runs.iter().map(|run| format!("{}:{}", run.class, run.text)).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn styles_are_the_same_wherever_the_output_is_split() {
        for (output, expected) in [
            ("\x1b[32mup\x1b[0m on\t80\r\n", "fg2:up|: on\t80"),
            ("\x1b[1;91ma\nb\x1b[22;44mc\x1b[39md\x1b[me", "bold fg1:ab|fg1 bg4:c|bg4:d|:e"),
            ("\x1b[38;5;196ma\x1b[38;2;0;200;210mb\x1b[38;5;240mc\x1b[38:5:33md", "fg1:a|fg6:b|fg0:c|fg4:d"),
            ("a\x1b[2J\x1b[?25l\x1b[999999b\x07\0\x1b(Bü\u{9b}2K", ":aü"),
            ("\x1b]8;;javascript:x\x1b\\link\x1b]0;title\x07", ":link"),
            ("a\x1b]0;never ends\nb\x1b[3\nc", ":abc"),
        ] {
            for (at, _) in output.char_indices() {
                assert_eq!(runs(&[&output[..at], &output[at..]]), expected, "{output:?} at {at}");
            }
        }
    }

    #[test]
    fn state_between_chunks_is_bounded() {
        let mut reader = Reader::default();
        reader.line(&format!("\x1b]0;{}", "x".repeat(5000)));
        assert_eq!(reader.resume_codes().len(), MAX_UNFINISHED);
    }

    #[test]
    fn levels_and_messages_ignore_codes() {
        let line = Reader::default().line(&format!("{}ERRÖR\x1b[31m WARN\x1b[0m!", "\x1b[0m".repeat(50)));
        assert_eq!((line.level, line.text().as_str()), ("w", "ERRÖR WARN!"));
        assert_eq!(plain("\x1b[31mfailed\x1b[0m\ntwice"), "failed\ntwice");
    }
}

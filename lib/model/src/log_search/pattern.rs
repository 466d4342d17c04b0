//! Matches a text against a line as users see it: without escape codes, and regardless of case.

use wire::InvalidInput;

/// Maximum number of characters of a pattern.
pub const MAX_PATTERN_LENGTH: usize = 200;

/// A literal text to search for. The default is empty, and matches every line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pattern {
    lowercase: String,
    text: String,
}

impl Pattern {
    /// # Errors
    /// The text is too long, or can't occur in a line.
    pub fn new(text: &str) -> Result<Pattern, InvalidInput> {
        if text.chars().count() > MAX_PATTERN_LENGTH {
            return Err(format!("the search text has more than {MAX_PATTERN_LENGTH} characters").into());
        }
        if text.contains(|c: char| c.is_control() && c != '\t') {
            return Err("the search text contains a line break or control character".to_owned().into());
        }
        let mut lowercase = String::new();
        text.chars().for_each(|c| push_lowercase(&mut lowercase, c));
        Ok(Pattern { lowercase, text: text.to_owned() })
    }

    /// The text as it was given.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether a line, with or without its end, contains the text.
    pub fn matches(&self, line: &[u8]) -> bool {
        let line = String::from_utf8_lossy(line);
        self.find(line.trim_end_matches(['\r', '\n']), &mut String::new()).is_some()
    }

    /// Position of the first match in the line's visible text in lower case, which is written to `buffer`.
    pub(super) fn find(&self, line: &str, buffer: &mut String) -> Option<usize> {
        if self.lowercase.is_empty() {
            return Some(0);
        }
        buffer.clear();
        // Most lines are plain ASCII. Without an early exit, the compiler vectorises this check.
        if line.bytes().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~')) {
            buffer.push_str(line);
            buffer.make_ascii_lowercase();
        } else {
            for_each_visible(line, |c| push_lowercase(buffer, c));
        }
        // `contains` is several times as fast as `find`, and most lines don't match.
        if buffer.contains(&self.lowercase) { buffer.find(&self.lowercase) } else { None }
    }

    /// At most `length` bytes of a line's visible text around the first match, with `…` for what is missing. The line
    /// itself may lack its start or its end.
    pub(super) fn excerpt(&self, line: &str, length: usize, has_start: bool, has_end: bool) -> String {
        let mut visible = String::new();
        for_each_visible(line, |c| visible.push(c));
        let mut lowercase = String::new();
        let lowercase_offset = self.find(line, &mut lowercase).unwrap_or(0);
        // Map the offset in the lowercase text back to `visible`: a character may have another length in lower case.
        lowercase.clear();
        let reaches_match = |(_, c): &(usize, char)| {
            push_lowercase(&mut lowercase, *c);
            lowercase.len() > lowercase_offset
        };
        let at = visible.char_indices().find(reaches_match).map_or(0, |(at, _)| at);
        let boundary = |from: usize| (0..=from).rfind(|at| visible.is_char_boundary(*at)).unwrap_or(0);
        let is_near_start = at + self.text.len() <= length;
        // An excerpt from further in begins with a little context before the match.
        let start = if is_near_start { 0 } else { boundary(at.saturating_sub(length / 8)) };
        let end = boundary((start + length).min(visible.len()));
        let prefix = if start == 0 && has_start { "" } else { "…" };
        let suffix = if end == visible.len() && has_end { "" } else { "…" };
        format!("{prefix}{}{suffix}", &visible[start..end])
    }
}

fn push_lowercase(text: &mut String, c: char) {
    match c {
        _ if c.is_ascii() => text.push(c.to_ascii_lowercase()),
        // Sigma has a second lower case at the end of a word.
        'ς' => text.push('σ'),
        _ => text.extend(c.to_lowercase()),
    }
}

/// Calls `emit` for the characters that the console shows of a line. The syntax of escape codes is that of ECMA-48.
fn for_each_visible(line: &str, mut emit: impl FnMut(char)) {
    #[derive(Clone, Copy)]
    enum State {
        Text,
        Escape,
        /// After an intermediate byte, as in `ESC ( B`.
        Intermediate,
        /// In a control sequence, such as a colour.
        Sequence,
        /// In a control string, such as a window title or the address of a link.
        ControlString,
    }

    let mut state = State::Text;
    for c in line.chars() {
        state = match (state, c) {
            (_, '\x1b') => State::Escape,
            (_, '\u{9b}') | (State::Escape, '[') => State::Sequence,
            (State::Escape, ']' | 'P' | 'X' | '^' | '_') => State::ControlString,
            (State::Escape | State::Intermediate, ' '..='/') => State::Intermediate,
            (State::Escape | State::Intermediate, _)
            | (State::Sequence, '@'..)
            | (State::ControlString, '\x07' | '\u{9c}') => State::Text,
            (State::Sequence | State::ControlString, _) => state,
            (State::Text, _) => {
                match c {
                    // A carriage return separates the steps of a progress bar.
                    '\r' => emit(' '),
                    _ if c == '\t' || !c.is_control() => emit(c),
                    _ => {}
                }
                State::Text
            }
        };
    }
}

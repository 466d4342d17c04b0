//! Explains errors that come from text which looks right: no-break spaces from web pages, and comments in JSON.

use serde_saphyr::granit_parser::{Event, Parser};

use crate::{Location, Problem};

const NO_BREAK_SPACES: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];
const NO_BREAK_ADVICE: &str = "a no-break space is not a space in YAML; replace it with a plain one";
const COMMENT_ADVICE: &str = "JSON has no comments, and those of YAML start with #; remove the comment";

/// Corrects a line; `None` if it doesn't have the mistake.
type Correction = fn(&str) -> Option<String>;

const MISTAKES: [(Correction, &str); 2] =
    [(with_plain_spaces, NO_BREAK_ADVICE), (without_comment, COMMENT_ADVICE)];

/// The cause of a syntax error, which is often on an earlier line. A mistake counts only if its correction helps.
pub(crate) fn syntax_cause(text: &str, error: &Location) -> Option<Problem> {
    MISTAKES.into_iter().find_map(|(correct, advice)| {
        let mut corrected = String::new();
        let mut last_mistake = None;
        for (number, line) in (1..).zip(text.lines()) {
            let correction = correct(line);
            if correction.is_some() && number <= error.line {
                last_mistake = Some(number);
            }
            corrected.push_str(correction.as_deref().unwrap_or(line));
            corrected.push('\n');
        }
        let at = error.with_line(last_mistake?);
        let helps = error_line(&corrected).is_none_or(|line| line > error.line);
        helps.then(|| at.problem(format!("invalid syntax: {advice}")))
    })
}

/// Advice for an unknown key that has swallowed a no-break space or a comment.
pub(crate) fn key_advice(key: &str) -> Option<&'static str> {
    if key.contains(NO_BREAK_SPACES) {
        return Some(NO_BREAK_ADVICE);
    }
    (key.starts_with("//") || key.starts_with("/*")).then_some(COMMENT_ADVICE)
}

/// Advice for a value that isn't what was expected.
pub(crate) fn value_advice(text: &str) -> Option<&'static str> {
    text.contains(NO_BREAK_SPACES).then_some(NO_BREAK_ADVICE)
}

/// Replaces the no-break spaces of a line that has one in its indentation, or beside a colon or a dash.
fn with_plain_spaces(line: &str) -> Option<String> {
    let is_syntax = |(offset, space): (usize, &str)| {
        let before = line[..offset].trim_end_matches(' ');
        before.is_empty() || before.ends_with([':', '-']) || line[offset + space.len()..].starts_with(':')
    };
    let is_mistake =
        !line.trim_start_matches(' ').starts_with('#') && line.match_indices(NO_BREAK_SPACES).any(is_syntax);
    is_mistake.then(|| line.replace(NO_BREAK_SPACES, " "))
}

/// Cuts a line at a `//` or `/*` that is outside quotes and doesn't continue a word.
fn without_comment(line: &str) -> Option<String> {
    let mut open_quote = None;
    let mut previous = ' ';
    for (offset, character) in line.char_indices() {
        let rest = &line[offset..];
        let starts_comment = rest.starts_with("//") || rest.starts_with("/*");
        match open_quote {
            Some(quote) if character == quote && previous != '\\' => open_quote = None,
            None if matches!(character, '"' | '\'') => open_quote = Some(character),
            None if starts_comment && " \t,\"{}[]".contains(previous) => {
                return Some(line[..offset].to_owned());
            }
            _ => {}
        }
        previous = character;
    }
    None
}

/// The line of the first syntax error.
fn error_line(text: &str) -> Option<usize> {
    let mut parser = Parser::new_from_str(text);
    loop {
        match parser.next_event()? {
            Ok((Event::StreamEnd { .. }, _)) => return None,
            Ok(_) => {}
            Err(error) => return Some(error.marker().line()),
        }
    }
}

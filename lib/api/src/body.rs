//! Parses JSON bodies and files. Errors name a probable cause.

use serde_json::{Deserializer, Value};

/// Why a text is not JSON.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    #[error("the body is empty")]
    Empty,
    #[error(transparent)]
    Encoding(#[from] plain_text::NotText),
    #[error("line {line}, column {column}: {cause}")]
    At { line: usize, column: usize, cause: String },
}

/// Reads the first JSON value of a body, in UTF-8 or UTF-16. The error has the position and a probable cause.
pub fn read_body(bytes: &[u8]) -> Result<Value, SyntaxError> {
    let text = plain_text::decode(bytes)?;
    if text.trim().is_empty() {
        return Err(SyntaxError::Empty);
    }
    let mut values = Deserializer::from_str(&text).into_iter::<Value>();
    let first = match values.next() {
        Some(Ok(first)) => first,
        Some(Err(error)) => return Err(explain(&text, &error)),
        None => return Err(SyntaxError::Empty),
    };
    // A second object is ignored, but other text after the first is an error.
    match values.next() {
        Some(Err(error)) => Err(explain(&text, &error)),
        _ => Ok(first),
    }
}

/// Reads all JSON values of a file, one after another, in UTF-8 or UTF-16. Errors are those of [`read_body`].
pub fn read_values(bytes: &[u8]) -> Result<Vec<Value>, SyntaxError> {
    let text = plain_text::decode(bytes)?;
    let values = Deserializer::from_str(&text).into_iter::<Value>();
    values.collect::<Result<_, _>>().map_err(|error| explain(&text, &error))
}

/// The position of a syntax error, and its most likely cause.
fn explain(text: &str, error: &serde_json::Error) -> SyntaxError {
    let lines: Vec<&str> = text.lines().collect();
    let (line, column) = match (error.line(), error.column()) {
        // An unexpected line end is reported at the end of the line before.
        (line @ 2.., 0) => (line - 1, lines.get(line - 2).map_or(0, |line| line.len()) + 1),
        place => place,
    };
    let line_text = lines.get(line.saturating_sub(1)).copied().unwrap_or_default();
    let parser_message = error.to_string();
    let parser_message =
        parser_message.rsplit_once(" at line ").map_or(parser_message.as_str(), |(message, _)| message);
    let cause =
        cause(text.trim(), line_text, column, parser_message).unwrap_or_else(|| parser_message.to_owned());
    SyntaxError::At { line, column, cause }
}

/// Guesses the mistake behind a syntax error from the text at its position and from the parser's message.
fn cause(text: &str, line: &str, column: usize, parser_message: &str) -> Option<String> {
    if !text.starts_with(['{', '[', '"']) {
        return Some(no_json_at_all(text));
    }

    // The parser reports the column of the unexpected character, counted from 1.
    let at = column.saturating_sub(1);
    let rest = line.get(at.min(line.len())..).unwrap_or_default();
    let from_previous = line.get(at.saturating_sub(1).min(line.len())..).unwrap_or_default();
    let is_at_error = |mark: &str| rest.starts_with(mark) || from_previous.starts_with(mark);

    if ["//", "/*", "#"].iter().any(|mark| is_at_error(mark)) {
        return Some("JSON has no comments: remove them".to_owned());
    }
    if let Some(open) = ["{{", "${", "{%", "<%"].iter().find(|mark| is_at_error(mark)) {
        return Some(format!("'{open}' begins a placeholder that was never filled in"));
    }
    if ["None", "True", "False"].iter().any(|word| is_at_error(word)) {
        return Some("None, True and False are Python's; JSON has null, true and false".to_owned());
    }

    if parser_message.contains("control character") {
        let has_curly_quote = line.contains(['“', '”', '„', '‘', '’']);
        return Some(if has_curly_quote {
            "a curly quote doesn't end a string: use plain quotes (\")".to_owned()
        } else {
            "a string spans lines: write \\n for a line break".to_owned()
        });
    }
    if is_at_error("“") || is_at_error("”") {
        return Some("a curly quote doesn't begin a string: use plain quotes (\")".to_owned());
    }

    if parser_message.contains("invalid escape") {
        return Some("a backslash in a string must be doubled (\\\\)".to_owned());
    }
    if parser_message.contains("trailing comma") {
        return Some("there is a comma after the last item".to_owned());
    }
    if is_at_error("'") {
        let is_last = rest.trim() == "'";
        let why =
            if is_last { "maybe left over from the shell" } else { "but JSON requires double quotes (\")" };
        return Some(format!("a single quote, {why}"));
    }

    let causes = [
        ("expected `,`", "a comma is missing, or there is an unexpected character"),
        ("EOF", "the text ends too early: a bracket or a quote is missing"),
        ("recursion limit", "lists and objects are nested too deeply"),
        ("number out of range", "a number is too large"),
        ("key must be a string", "a name must be in double quotes"),
    ];
    causes.iter().find(|(start, _)| parser_message.starts_with(start)).map(|(_, cause)| (*cause).to_owned())
}

/// Guesses what a text is that doesn't even begin like JSON: a file name, or YAML.
fn no_json_at_all(text: &str) -> String {
    let first_line = text.lines().next().unwrap_or_default();
    let is_file = !text.contains(char::is_whitespace) && text.ends_with(".json");
    if is_file {
        return format!("this is the name of a file; to send its content, write '-d @{text}' with curl");
    }
    let is_yaml = first_line.starts_with("---")
        || first_line.split_once(": ").is_some_and(|(key, _)| !key.contains(' '));
    if is_yaml {
        return "this looks like YAML; only JSON is understood".to_owned();
    }
    "this is not JSON: it begins with neither { nor [".to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unambiguous_bodies_are_parsed() {
        let expected = json!({"id": "/é", "cmd": "a"});
        let text = "{\"id\": \"/é\",\r\n \"cmd\": \"a\"}\r\n";
        let units: Vec<u16> = text.encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for (name, bytes) in [
            ("UTF-8", text.as_bytes().to_vec()),
            ("a byte order mark", ["\u{feff}".as_bytes(), text.as_bytes()].concat()),
            ("UTF-16 with a mark", [&[0xFF, 0xFE][..], &little].concat()),
            ("UTF-16 with the other mark", [&[0xFE, 0xFF][..], &big].concat()),
            ("a second object", [text.as_bytes(), b"{\"id\": \"/other\"}"].concat()),
            ("a key given twice", text.replace("{", "{\"cmd\": \"b\", ").into_bytes()),
        ] {
            assert_eq!(read_body(&bytes), Ok(expected.clone()), "{name}");
        }
    }

    #[test]
    fn parse_errors_give_the_cause() {
        let check = |text: &[u8], expect: &str| {
            let why = read_body(text).unwrap_err().to_string();
            assert!(why.contains(expect), "{why:?} lacks {expect:?}");
        };
        check(b"", "empty");
        check(b" \n", "empty");
        check(b"{\n \"cmd\": \"caf\xe9\" }", "line 2: the text is not valid UTF-8; save the file as UTF-8");
        check(b"{\n  \"a\": 1,\n  // \"b\": 2\n}", "line 3, column 3: JSON has no comments");
        check(b"{ \"a\": 1, # b\n}", "no comments");
        check(b"{ \"a\": {{a}} }", "placeholder");
        check(b"{ \"a\": ${A} }", "placeholder");
        check(b"{ \"a\": None }", "Python");
        check("{ \"a\": \"b” }\n}".as_bytes(), "curly quote");
        check("{ “a”: 1 }".as_bytes(), "curly quote");
        check(b"{ \"a\": \"b\nc\" }", "a string spans lines");
        check(b"{ \"a\": \"\\d\" }", "must be doubled");
        check(b"{ \"a\": 1, }", "comma after the last item");
        check(b"{ \"a\": [1, ] }", "comma after the last item");
        check(b"{ \"a\": 1\n \"b\": 2 }", "line 2, column 2: a comma is missing");
        check(b"{ \"a\": 1 }'", "single quote");
        check(b"web.json", "-d @web.json");
        check(b"id: web\ncmd: a\n", "YAML");
        check(b"<html>", "begins with neither { nor [");
        check(b"{ \"a\": ", "ends too early");
        check(b"{ 'a': 1 }", "line 1, column 3: a single quote, but JSON requires double quotes");
        check(b"{ a: 1 }", "must be in double quotes");
        check(b"{ \"a\": 1e999 }", "a number is too large");
        check("[".repeat(1000).as_bytes(), "nested too deeply");
        check(b"{\0}\0", "line 1: the text is not valid UTF-8");
    }
}

//! Pull parser for JSON text, with limits of depth and size. It tracks the path of the current field for error
//! messages.

use super::{JsonError, number};
use std::borrow::Cow;

/// Maximum number of nested arrays and objects.
pub const MAX_DEPTH: u32 = 128;
/// Maximum number of missing fields in one error; then reading stops.
const MAX_MISSING: usize = 10;

/// Reads one body from its beginning to its end.
pub struct Reader<'a> {
    text: &'a str,
    at: usize,
    depth: u32,
    path: Vec<Segment>,
    missing: Vec<String>,
    /// Remaining memory budget in bytes for decoded elements.
    budget: usize,
}

enum Segment {
    Field(&'static str),
    Index(usize),
}

/// Memory budget in bytes for the decoded form of a body of `length` bytes, without strings. An empty message has two
/// or three bytes in the body and up to kilobytes in memory, so that a small body could fill the memory otherwise.
pub fn budget(length: usize) -> usize {
    (64 << 20) + 64 * length
}

impl<'a> Reader<'a> {
    pub fn new(body: &'a [u8]) -> Result<Self, JsonError> {
        let text = std::str::from_utf8(body)
            .map_err(|error| JsonError::Syntax { at: error.valid_up_to(), what: "invalid UTF-8" })?;
        let budget = budget(text.len());
        Ok(Reader { text, at: 0, depth: 0, path: Vec::new(), missing: Vec::new(), budget })
    }

    /// Checks that only white space follows the value, and that no required field was missing.
    pub fn finish(mut self) -> Result<(), JsonError> {
        if self.peek().is_some() {
            return self.syntax("text after the end of the value");
        }
        if self.missing.is_empty() { Ok(()) } else { Err(JsonError::Missing(self.missing)) }
    }

    /// The next byte that is not white space.
    pub fn peek(&mut self) -> Option<u8> {
        let rest = &self.text.as_bytes()[self.at..];
        let spaces = rest.iter().take_while(|byte| matches!(byte, b' ' | b'\n' | b'\r' | b'\t')).count();
        self.at += spaces;
        rest.get(spaces).copied()
    }

    pub fn syntax<T>(&self, what: &'static str) -> Result<T, JsonError> {
        Err(JsonError::Syntax { at: self.at, what })
    }

    pub fn field_error<T>(&self, what: impl Into<String>) -> Result<T, JsonError> {
        Err(JsonError::Field { path: self.path_to(None), what: what.into() })
    }

    /// Consumes `null` if it is next.
    pub fn null(&mut self) -> Result<bool, JsonError> {
        if self.peek() != Some(b'n') {
            return Ok(false);
        }
        self.literal("null")?;
        Ok(true)
    }

    pub fn literal(&mut self, word: &'static str) -> Result<(), JsonError> {
        if !self.text[self.at..].starts_with(word) {
            return self.syntax("expected a value");
        }
        self.at += word.len();
        Ok(())
    }

    /// The text of a number.
    pub fn number(&mut self) -> Result<&'a str, JsonError> {
        let rest = &self.text[self.at..];
        let Some(length) = number::token(rest.as_bytes()) else {
            return self.syntax("expected a value");
        };
        self.at += length;
        Ok(&rest[..length])
    }

    /// A string; the next byte is its quote.
    pub fn string(&mut self) -> Result<Cow<'a, str>, JsonError> {
        self.at += 1;
        let mut owned = String::new();
        loop {
            let rest = &self.text[self.at..];
            let Some(end) = rest.bytes().position(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1f)) else {
                self.at = self.text.len();
                return self.syntax("unterminated string");
            };

            self.at += end;
            match rest.as_bytes()[end] {
                b'"' => {
                    self.at += 1;
                    let part = &rest[..end];
                    // Without escapes the string is borrowed from the text.
                    return Ok(if owned.is_empty() { Cow::Borrowed(part) } else { Cow::Owned(owned + part) });
                }
                b'\\' => {
                    owned.push_str(&rest[..end]);
                    owned.push(self.escape()?);
                }
                _ => return self.syntax("control character in a string"),
            }
        }
    }

    /// Consumes the escape sequence that begins at the current backslash.
    fn escape(&mut self) -> Result<char, JsonError> {
        let plain = match self.text.as_bytes().get(self.at + 1) {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(*byte),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'u') => return self.unicode_escape(),
            _ => return self.syntax("unknown escape in a string"),
        };
        self.at += 2;
        Ok(plain)
    }

    /// Parses `\uXXXX`, or a surrogate pair of two of them.
    fn unicode_escape(&mut self) -> Result<char, JsonError> {
        let first = self.hex(self.at);
        let second = first.filter(|unit| matches!(unit, 0xd800..=0xdbff)).and_then(|_| self.hex(self.at + 6));
        let units = first.into_iter().chain(second);
        match char::decode_utf16(units).next() {
            Some(Ok(char)) => {
                self.at += 6 * char.len_utf16();
                Ok(char)
            }
            _ => self.syntax("bad \\u escape in a string"),
        }
    }

    /// The UTF-16 code unit of the `\uXXXX` at offset `at`.
    fn hex(&self, at: usize) -> Option<u16> {
        let digits = self.text.as_bytes().get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |unit, digit| {
            let value = char::from(*digit).to_digit(16)?;
            Some(unit << 4 | u16::try_from(value).ok()?)
        })
    }

    /// Parses an object; `read_value` reads the value of one key.
    pub fn object(
        &mut self,
        mut read_value: impl FnMut(&mut Self, Cow<'a, str>) -> Result<(), JsonError>,
    ) -> Result<(), JsonError> {
        self.open()?;
        let mut has_more = self.peek() != Some(b'}');
        while has_more {
            if self.peek() != Some(b'"') {
                return self.syntax("expected a key");
            }
            let key = self.string()?;
            if self.peek() != Some(b':') {
                return self.syntax("expected ':'");
            }
            self.at += 1;
            read_value(self, key)?;
            has_more = self.comma(b'}')?;
        }
        self.close();
        Ok(())
    }

    /// Parses an array; `read_element` reads one element.
    pub fn array(
        &mut self,
        mut read_element: impl FnMut(&mut Self) -> Result<(), JsonError>,
    ) -> Result<(), JsonError> {
        self.open()?;
        let mut has_more = self.peek() != Some(b']');
        let mut index = 0;
        while has_more {
            self.path.push(Segment::Index(index));
            read_element(self)?;
            self.path.pop();
            index += 1;
            has_more = self.comma(b']')?;
        }
        self.close();
        Ok(())
    }

    /// Consumes the opening bracket, and enforces the limit on nesting.
    fn open(&mut self) -> Result<(), JsonError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return self.syntax("nested too deeply");
        }
        self.at += 1;
        Ok(())
    }

    /// Consumes the closing bracket.
    fn close(&mut self) {
        self.depth -= 1;
        self.at += 1;
    }

    /// Consumes a comma and returns true, or returns false if `end` is next.
    fn comma(&mut self, end: u8) -> Result<bool, JsonError> {
        match self.peek() {
            Some(b',') => {
                self.at += 1;
                Ok(true)
            }
            Some(byte) if byte == end => Ok(false),
            _ => self.syntax(if end == b'}' { "expected ',' or '}'" } else { "expected ',' or ']'" }),
        }
    }

    /// Skips the value of an unknown key.
    pub fn skip(&mut self) -> Result<(), JsonError> {
        match self.peek() {
            Some(b'{') => self.object(|reader, _| reader.skip()),
            Some(b'[') => self.array(Self::skip),
            Some(b'"') => self.string().map(drop),
            Some(b't') => self.literal("true"),
            Some(b'f') => self.literal("false"),
            Some(b'n') => self.literal("null"),
            _ => self.number().map(drop),
        }
    }

    /// Runs `read` for a nested field.
    pub fn within<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&mut Self) -> Result<T, JsonError>,
    ) -> Result<T, JsonError> {
        self.path.push(Segment::Field(name));
        let value = read(self)?;
        self.path.pop();
        Ok(value)
    }

    /// Runs `read` for the map entry with this index.
    pub fn within_entry<T>(
        &mut self,
        index: usize,
        read: impl FnOnce(&mut Self) -> Result<T, JsonError>,
    ) -> Result<T, JsonError> {
        self.path.push(Segment::Index(index));
        let value = self.within("value", read)?;
        self.path.pop();
        Ok(value)
    }

    /// Charges the memory budget for an element of `bytes` bytes.
    pub fn charge(&mut self, bytes: usize) -> Result<(), JsonError> {
        self.budget = self.budget.checked_sub(bytes).ok_or(JsonError::TooLarge)?;
        Ok(())
    }

    /// Records the fields of `required` whose bit is not set in `seen` as missing.
    pub fn require(&mut self, required: &'static [&'static str], seen: u64) -> Result<(), JsonError> {
        for (bit, name) in required.iter().enumerate() {
            if seen & (1 << bit) == 0 {
                let path = self.path_to(Some(name));
                self.missing.push(path);
            }
        }
        if self.missing.len() >= MAX_MISSING {
            return Err(JsonError::Missing(std::mem::take(&mut self.missing)));
        }
        Ok(())
    }

    /// The path of the current field, or of a field `name` in it.
    pub fn path_to(&self, name: Option<&'static str>) -> String {
        let mut path = String::new();
        for segment in self.path.iter().chain(name.map(Segment::Field).as_ref()) {
            match segment {
                Segment::Field(name) if path.is_empty() => path.push_str(name),
                Segment::Field(name) => path.extend([".", name]),
                Segment::Index(index) => path.push_str(&format!("[{index}]")),
            }
        }
        path
    }
}

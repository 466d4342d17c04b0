//! Turns the bytes of a file into text.

use std::path::Path;
use std::{fs, io};

/// Error: the bytes are in an encoding that [`decode`] doesn't read. It never quotes them, since they may be secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {}", NotText::MESSAGE)]
pub struct NotText {
    /// The first line that can't be read, counted from 1.
    pub line: usize,
}

impl NotText {
    /// The message without the line, for callers that show positions themselves.
    pub const MESSAGE: &str = "the text is not valid UTF-8; save the file as UTF-8";
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark as PowerShell writes it. The text begins with no such mark.
///
/// # Errors
/// The bytes are invalid, or the text has a NUL, as UTF-16 without a mark does.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);

    let is_invalid =
        |character| character == '\0' || (has_errors && character == char::REPLACEMENT_CHARACTER);
    if let Some(offset) = text.find(is_invalid) {
        return Err(NotText { line: 1 + text[..offset].matches('\n').count() });
    }

    // A tool that converts a file may add a second mark.
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Reads a whole file with [`decode`].
///
/// # Errors
/// The file can't be read, or is [`NotText`], which has the kind [`io::ErrorKind::InvalidData`].
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(decode(&fs::read(path)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn marked_encodings_give_the_same_text() {
        let text = "grün 🚢\r\n\u{fffd}\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.into(),
            marked.clone().into_bytes(),
            format!("\u{feff}{marked}").into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        for (name, bytes, line) in [
            ("Latin-1", &b"a\n# gr\xfcn\n"[..], 2),
            ("UTF-16 without a mark", &utf16("a\nb", u16::to_le_bytes), 1),
            ("half a surrogate pair", b"\xff\xfea\0\n\0\x00\xd8a\0", 2),
            ("UTF-32", b"\xff\xfe\0\0a\0\0\0", 1),
        ] {
            assert_eq!(decode(bytes), Err(NotText { line }), "{name}");
        }
    }
}

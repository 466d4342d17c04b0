//! Repeats a user's text in a message.

/// Maximum number of characters of a user's text that a message repeats.
pub const MAX_QUOTED: usize = 200;

/// The beginning of a text, with its control characters and quotes escaped.
pub fn escaped(text: &str) -> String {
    text.escape_debug().take(MAX_QUOTED).collect()
}

/// Like [`escaped`], in single quotes.
pub fn quoted(text: &str) -> String {
    format!("'{}'", escaped(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_text_is_one_short_line() {
        assert_eq!(quoted("it's\n\u{1b}"), r"'it\'s\n\u{1b}'");
        assert_eq!(escaped(&"ü".repeat(1000)), "ü".repeat(MAX_QUOTED));
    }
}

//! Formats errors for users.

use std::error::Error;

/// Formats an error with all its sources on one line. A source that the text already ends with isn't repeated.
///
/// ```
/// let error: Result<u16, _> = "x".parse();
/// assert_eq!(model::error_chain(&error.unwrap_err()), "invalid digit found in string");
/// ```
pub fn error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let part = error.to_string();
        if !text.ends_with(&part) {
            text.push_str(": ");
            text.push_str(&part);
        }
        source = error.source();
    }
    text
}

//! Formats errors for users.

use std::error::Error;

/// Formats an error with all its sources on one line. A source that the text already ends with isn't repeated.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Failure(&'static str, #[source] Option<Box<Failure>>);

    #[test]
    fn each_cause_appears_once() {
        let cause = Failure("no disk: full", Some(Failure("full", None).into()));
        assert_eq!(error_chain(&Failure("not saved", Some(cause.into()))), "not saved: no disk: full");
    }
}

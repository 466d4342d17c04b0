//! The error of parsers and validators whose callers only report a refusal.

/// Input that was refused, with the reason for the user. The type is opaque, so that no caller depends on the wording.
/// Where callers must tell causes apart, a function returns an enum of its own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidInput(String);

impl From<String> for InvalidInput {
    fn from(reason: String) -> InvalidInput {
        InvalidInput(reason)
    }
}

impl From<&str> for InvalidInput {
    fn from(reason: &str) -> InvalidInput {
        InvalidInput(reason.to_owned())
    }
}

/// For callers that put the reason into a response or a status update.
impl From<InvalidInput> for String {
    fn from(error: InvalidInput) -> String {
        error.0
    }
}

//! Extracts the error message from a registry's response.

use serde::Deserialize;

use crate::printable;

/// The message in the specification's error document; empty or beginning with a colon.
pub(super) fn error_message(body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Document {
        errors: Vec<Entry>,
    }
    #[derive(Deserialize)]
    struct Entry {
        #[serde(default)]
        code: String,
        #[serde(default)]
        message: String,
    }
    let first_error =
        serde_json::from_slice::<Document>(body).ok().and_then(|body| body.errors.into_iter().next());
    first_error
        .map(|e| format!(": {} {}", printable(&e.code, 60), printable(&e.message, 200)))
        .unwrap_or_default()
}

/// Whether a message is only the specification's own text for 401 or 403.
pub(super) fn is_generic_denial(message: &str) -> bool {
    ["UNAUTHORIZED authentication required", "DENIED requested access to the resource is denied"]
        .contains(&message)
}

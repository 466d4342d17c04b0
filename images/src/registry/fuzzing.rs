//! Entry points for fuzz targets: responses of registries, token services and credential helpers.

use super::{blob, error_message, helper, http, token};
use crate::limits::Limits;

/// A token service's response. An accepted token is valid in a header, and lasts a day at most.
pub(crate) fn token(response: &[u8]) {
    if let Ok((token, seconds)) = token::parse_token(response) {
        assert!(reqwest::header::HeaderValue::from_str(&format!("Bearer {token}")).is_ok());
        assert!((1..=86_400).contains(&seconds));
    }
}

/// A registry's error response; the message is always one short line.
pub(crate) fn error_message(body: &[u8]) {
    let message = error_message::error_message(body);
    assert!(message.chars().count() <= 300 && !message.chars().any(char::is_control), "{message:?}");
}

/// Output of a credential helper; accepted credentials are valid in a header.
pub(crate) fn helper(output: &[u8]) {
    if let Ok(credentials) = helper::parse_credential(output)
        && let Some(header) = credentials.header()
    {
        assert!(header.starts_with("Basic ") && !header.contains(char::is_control));
    }
}

/// `Content-Range` of a response to a request for everything from a byte on.
pub(crate) fn range(value: &str, from: u64, size: u64) {
    let exact = format!("bytes {from}-{}/{size}", size.wrapping_sub(1));
    assert!(size == 0 || blob::is_rest(&exact, from, size));
    if blob::is_rest(value, from, size) {
        assert!(size > 0 && value.starts_with("bytes "), "{value:?}");
        assert!(!blob::is_rest(value, from.wrapping_add(1), size), "{value:?}");
    }
}

/// `Retry-After`: none, or a pause within the limit.
pub(crate) fn retry_after(value: &str) {
    let (limits, requested) =
        (Limits::default(), http::parse_retry_after(value, std::time::SystemTime::now()));
    if let Some(pause) = super::retries::Retries::new(&limits).pause(1, requested) {
        assert!(pause <= limits.max_retry_after + limits.first_pause, "{value:?}: {pause:?}");
    }
}

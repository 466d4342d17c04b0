//! JSONP (`?jsonp=NAME`): returns the JSON of the older endpoints as a script, which Mesos' web page depends on.

use http::{Response, StatusCode};
use wire::query::Query;

use crate::body::Body;
use crate::responses::with_type;

/// Content type of JSONP responses.
pub const SCRIPT: &str = "text/javascript";

/// Maximum length of the name of a callback function.
const MAX_NAME: usize = 128;

/// Error: the name of the callback function is invalid; 400.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("'jsonp' is not a valid function name")]
pub struct CallbackError;

/// The callback function that the client requests, if any.
///
/// # Errors
/// The text is not a valid name: any other text would be executed by the page that loads the script.
pub fn callback(query: &Query) -> Result<Option<String>, CallbackError> {
    let Some(name) = query.get("jsonp") else { return Ok(None) };
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$' | '.');
    if name.is_empty() || name.len() > MAX_NAME || !name.chars().all(is_allowed) {
        return Err(CallbackError);
    }
    Ok(Some(name.to_owned()))
}

/// Content type and body of a response: the JSON unchanged, or `NAME(...);`.
pub fn body(function: Option<&str>, json: Vec<u8>) -> (&'static str, Vec<u8>) {
    match function {
        None => (wire::media::JSON, json),
        Some(name) => (SCRIPT, [name.as_bytes(), b"(", &json, b");"].concat()),
    }
}

/// The response for a page.
pub fn response(function: Option<&str>, json: Vec<u8>) -> Response<Body> {
    let (content_type, bytes) = body(function, json);
    with_type(StatusCode::OK, content_type, bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jsonp_callback_must_be_an_identifier() {
        let of = |query: &str| callback(&Query::parse(query));
        assert_eq!(of("x=1"), Ok(None));
        assert_eq!(of("jsonp=angular.callbacks._0"), Ok(Some("angular.callbacks._0".to_owned())));
        for bad in ["jsonp=", "jsonp", "jsonp=alert(1)", "jsonp=a%20b", "jsonp=%3Cscript%3E"] {
            assert_eq!(of(bad), Err(CallbackError), "{bad}");
        }
        assert_eq!(of(&format!("jsonp={}", "a".repeat(129))), Err(CallbackError));
        assert_eq!(body(Some("f"), b"{}".to_vec()), ("text/javascript", b"f({});".to_vec()));
        assert_eq!(body(None, b"{}".to_vec()), ("application/json", b"{}".to_vec()));
    }
}

//! Decodes the calls of the v1 APIs. Errors have Mesos' texts, since users search for them.

use crate::InvalidInput;
use crate::json::{JsonError, V1Message};
use crate::media::{self, BodyError, ContentType};
use crate::proto::DecodeError;

/// Maximum number of characters of an invalid body that an error shows.
const MAX_SHOWN: usize = 200;

/// Decodes the call in a request body. The caller has to limit its size.
///
/// # Errors
/// 400 with this text: the body is invalid, or required fields are missing.
pub fn decode<T: V1Message>(media: ContentType, body: &[u8]) -> Result<T, InvalidInput> {
    Ok(media::decode_body(media, body).map_err(|error| match error {
        BodyError::Json(JsonError::Syntax { at, what }) => {
            format!("Failed to parse body into JSON: {}", describe_syntax_error(body, at, what))
        }
        BodyError::Json(error) => format!("Failed to convert JSON into Call protobuf: {}", describe(error)),
        // Mesos: this text for all errors.
        BodyError::Protobuf(DecodeError::Malformed | DecodeError::Field(_)) => {
            "Failed to parse body into Call protobuf".to_owned()
        }
        BodyError::Protobuf(DecodeError::TooDeep) => {
            "Failed to parse body into Call protobuf: nested too deeply".to_owned()
        }
        BodyError::Protobuf(error) => format!("Failed to parse body into Call protobuf: {error}"),
    })?)
}

/// Formats a JSON syntax error at the byte offset `at`. For an unexpected character it quotes the rest of that line.
pub fn describe_syntax_error(body: &[u8], at: usize, what: &str) -> String {
    if !what.starts_with("expected ") {
        return format!("{what} at byte {at}");
    }
    let line = body[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
    let rest = body[at..].split(|byte| *byte == b'\n').next().unwrap_or_default();
    let shown: String = String::from_utf8_lossy(rest).chars().take(MAX_SHOWN).collect();
    format!("syntax error at line {line} near: {}", shown.trim_end())
}

/// Words an error as Mesos does, which names only the last field of a path: `type` for `accept.operations[0].type`.
fn describe(error: JsonError) -> String {
    match error {
        JsonError::Type { path, .. } if path.is_empty() => "Expecting a JSON object".to_owned(),
        JsonError::Type { path, found, .. } => {
            let name = path.rsplit('.').next().unwrap_or_default();
            let name = name.split('[').next().unwrap_or_default();
            format!("Not expecting a JSON {found} for field '{name}'")
        }
        JsonError::EnumName { name, .. } => format!("Failed to find enum for '{name}'"),
        error => error.to_string(),
    }
}

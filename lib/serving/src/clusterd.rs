//! The operator calls that the Mesos fork clusterd adds. They are not in the schema, because the SDK exposes its enums,
//! which can't get new variants. So they are accepted only as JSON, which is what clusterd's clients send.

use http::{Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use wire::media::{self, ContentType};
use wire::v1::master::response::ReadFile;

use crate::body::Body;
use crate::files;
use crate::process_api::MesosProcess;
use crate::responses::{ErrorResponse, bad_request, blocking, with_type};

pub const READ_LOG: &str = "READ_LOG";
pub const UPDATE_MEMORY_LIMIT: &str = "UPDATE_CONTAINER_MEMORY_LIMIT";
/// Maximum size of such a call in bytes. Larger bodies are not parsed twice.
const MAX_CALL: usize = 4096;

/// The content of a call, if the body is a call of this type.
///
/// # Errors
/// 400 if its content is missing or invalid.
pub fn parse<T: DeserializeOwned>(
    kind: &'static str,
    content_type: ContentType,
    body: &[u8],
) -> Result<Option<T>, ErrorResponse> {
    if content_type != ContentType::Json || body.len() > MAX_CALL {
        return Ok(None);
    }
    let call: Value = serde_json::from_slice(body).unwrap_or_default();
    if call["type"] != kind {
        return Ok(None);
    }
    crate::audit::set_call(kind);
    let name = kind.to_ascii_lowercase();
    let content = call.get(&name).ok_or_else(|| bad_request(format!("Expecting '{name}' to be present")))?;
    T::deserialize(content).map(Some).map_err(|why| bad_request(format!("'{name}' is invalid: {why}")))
}

/// A part of a log file.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub struct LogRange {
    pub offset: u64,
    pub length: Option<u64>,
}

/// Reads a part of the file at a virtual path. Returns its size and the data, as JSON.
pub async fn read_log(
    process: &impl MesosProcess,
    path: String,
    range: LogRange,
) -> Result<Value, ErrorResponse> {
    let attached = process.attached_paths(Some(&path)).await?;
    let chunk =
        blocking(move || files::find(&attached, &path)?.chunk(Some(range.offset), range.length)).await??;
    // READ_FILE has the same fields.
    let message = ReadFile { size: chunk.size, data: chunk.data.into() };
    Ok(serde_json::from_slice(&wire::json::to_vec(&message)).unwrap_or_default())
}

/// The response to READ_LOG.
pub fn log_response(content: &Value) -> Response<Body> {
    with_type(StatusCode::OK, media::JSON, json!({"type": READ_LOG, "read_log": content}).to_string().into())
}

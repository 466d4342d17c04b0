//! Encodes and decodes v1 messages as protobuf, and checks their required fields.

use crate::{V1Message, maps, required};

/// Error of decoding a message from protobuf.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not a valid sequence of protobuf fields.
    #[error("Failed to parse body into protobuf: malformed or truncated field")]
    Malformed,
    /// Messages are nested more than 100 levels deep.
    #[error("Failed to parse body into protobuf: nested too deeply")]
    TooDeep,
    /// The decoded message would take far more memory than its bytes.
    #[error("The body holds too many messages for its size")]
    TooLarge,
    /// Required fields are missing.
    #[error("Missing required fields: {}", .0.join(", "))]
    Missing(
        /// Paths of the first missing fields, such as `accept.operations[0].launch.task_infos[0].name`.
        Vec<String>,
    ),
    /// A field has another type than in the schema, or its text is not UTF-8.
    #[error("Failed to parse body into protobuf")]
    Field(#[from] prost::DecodeError),
}

/// Decodes a message. Unknown fields are dropped.
///
/// # Errors
/// See [`DecodeError`]. The required fields of nested messages are checked, too.
pub fn decode<T: V1Message>(bytes: &[u8]) -> Result<T, DecodeError> {
    check::<T>(bytes)?;
    Ok(T::decode(bytes)?)
}

/// Runs the checks of [`decode`] without decoding: nesting, size in memory and required fields.
///
/// # Errors
/// All of [`DecodeError`] but [`DecodeError::Field`].
pub fn check<T: V1Message>(bytes: &[u8]) -> Result<(), DecodeError> {
    required::check(bytes, T::table())
}

/// Encodes a message, including the map values that prost leaves out though Mesos requires them.
pub fn encode<T: V1Message>(message: &T) -> Vec<u8> {
    let bytes = message.encode_to_vec();
    maps::complete(&bytes, T::table()).unwrap_or(bytes)
}

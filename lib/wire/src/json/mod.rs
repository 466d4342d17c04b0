//! The JSON form of the v1 messages, as Mesos writes and reads it.
//!
//! The writer includes set fields, and unset optional fields that declare a default and are not deprecated, in the
//! order of the schema. Keys are the names in the schema. Enums are written by name, bytes as base64, 64-bit integers
//! as numbers, doubles as numbers with a point (infinities as `"Infinity"` and `"-Infinity"`), and maps as objects. An
//! enum value without a name counts as unset, as in Mesos.
//!
//! The reader ignores unknown keys and treats `null` as unset. Numbers and booleans may be strings. An unknown enum
//! name is dropped; in a required field it is an error. A single value for a repeated field counts as a list of one. If
//! a key occurs twice, the last value counts.

pub(crate) mod fields;
pub(crate) mod number;
pub(crate) mod reader;
pub(crate) mod writer;

use crate::required::MessageSchema;
use reader::Reader;
use writer::Object;
pub use writer::{list as write_array, message as write, string as write_string};

/// Any message of the v1 schema, in JSON and in protobuf. The required fields of both forms can be checked.
///
/// Generated for every message of `mesos.v1` and its subpackages; not meant to be implemented by hand.
pub trait V1Message: prost::Message + Default {
    /// Full proto name, such as `mesos.v1.scheduler.Call`.
    const NAME: &'static str;

    /// The required fields, in the order of their bits in `seen`.
    #[doc(hidden)]
    const REQUIRED: &'static [&'static str];

    #[doc(hidden)]
    fn table() -> &'static MessageSchema;

    #[doc(hidden)]
    fn write_fields(&self, object: &mut Object<'_>);

    #[doc(hidden)]
    fn read_field(&mut self, key: &str, reader: &mut Reader<'_>, seen: &mut u64) -> Result<(), JsonError>;
}

/// prost boxes a message that contains itself.
impl<M: V1Message> V1Message for Box<M> {
    const NAME: &'static str = M::NAME;
    const REQUIRED: &'static [&'static str] = M::REQUIRED;

    fn table() -> &'static MessageSchema {
        M::table()
    }

    fn write_fields(&self, object: &mut Object<'_>) {
        M::write_fields(self, object);
    }

    fn read_field(&mut self, key: &str, reader: &mut Reader<'_>, seen: &mut u64) -> Result<(), JsonError> {
        M::read_field(self, key, reader, seen)
    }
}

/// Error of parsing a message from JSON.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The body is not JSON.
    #[error("Failed to parse body into JSON: {what} at byte {at}")]
    Syntax {
        /// Offset in the body.
        at: usize,
        /// The syntax error.
        what: &'static str,
    },
    /// A value does not fit its field.
    #[error("Failed to parse field '{path}': {what}")]
    Field {
        /// Path of the field, such as `accept.operations[0].type`; empty for the body itself.
        path: String,
        /// The problem with the value.
        what: String,
    },
    /// A value has another type than its field.
    #[error("Failed to parse field '{path}': expected {expected}")]
    Type {
        /// Path of the field; empty for the body itself.
        path: String,
        /// The type that the field expects.
        expected: &'static str,
        /// JSON's name for the type of the value, such as `number`.
        found: &'static str,
    },
    /// A required enum field has an unknown name as its value.
    #[error("Failed to parse field '{path}': not a name of the enum")]
    EnumName {
        /// Path of the field.
        path: String,
        /// The unknown name.
        name: String,
    },
    /// Required fields are missing.
    #[error("Missing required fields: {}", .0.join(", "))]
    Missing(
        /// Paths of the first missing fields.
        Vec<String>,
    ),
    /// The decoded message would take far more memory than its text.
    #[error("The body holds too many messages for its size")]
    TooLarge,
}

/// Converts a message to JSON.
pub fn to_vec<T: V1Message>(message: &T) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    write(message, &mut out);
    out
}

/// Converts a message to JSON as a `String`.
pub fn to_string<T: V1Message>(message: &T) -> String {
    String::from_utf8(to_vec(message)).expect("strings and names are UTF-8 and the rest is ASCII")
}

/// Appends a JSON array of messages to `out`.
pub fn write_list<'a, T: V1Message + 'a>(messages: impl IntoIterator<Item = &'a T>, out: &mut Vec<u8>) {
    writer::list(messages, out, |message, out| writer::message(message, out));
}

/// Reads one message.
///
/// # Errors
/// See [`JsonError`]; the required fields of the message and of all it holds are checked.
pub fn from_slice<T: V1Message>(body: &[u8]) -> Result<T, JsonError> {
    let mut reader = Reader::new(body)?;
    let message = reader.message()?;
    reader.finish()?;
    Ok(message)
}

/// Reads an array of messages, as some of the older endpoints accept it.
///
/// # Errors
/// As [`from_slice`]; paths begin with the index.
pub fn list_from_slice<T: V1Message>(body: &[u8]) -> Result<Vec<T>, JsonError> {
    let mut reader = Reader::new(body)?;
    if reader.peek() != Some(b'[') {
        return reader.unexpected("an array");
    }
    let list = reader.list()?;
    reader.finish()?;
    Ok(list)
}

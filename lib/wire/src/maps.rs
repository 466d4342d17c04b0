//! Adds the values of map entries that prost leaves out.
//!
//! prost does not write the value of a map entry that equals the empty message, even if that message has
//! required fields (`limits: {"mem": {"value": 0.0}}`). Mesos finds those fields missing and refuses the
//! whole message.

use crate::raw::{Wire, field};
use crate::required::{Kind, MAP_VALUE, MessageSchema};
use prost::encoding::bytes::encode as encode_field;

/// Deepest nesting of messages; prost has the same limit for decoding.
const MAX_DEPTH: u32 = 100;

/// Returns the bytes with all values of map entries; `None` if none is missing.
pub fn complete(bytes: &[u8], table: &MessageSchema) -> Option<Vec<u8>> {
    if !table.maps {
        return None;
    }
    rewrite(bytes, |number, inner| {
        let entry = table.fields.iter().find(|entry| entry.number == number)?;
        match &entry.kind {
            Kind::Message(table) => complete(inner, table),
            Kind::Map(table, empty) => complete_entry(inner, table, *empty),
            Kind::Scalar | Kind::Enum(_) => None,
        }
    })
}

/// Completes the value of one map entry, or appends the `empty` message if it has none. `None` if nothing changes.
fn complete_entry(bytes: &[u8], table: &MessageSchema, empty: fn() -> Vec<u8>) -> Option<Vec<u8>> {
    let mut has_value = false;
    let rewritten = rewrite(bytes, |number, inner| {
        has_value |= number == MAP_VALUE;
        if number == MAP_VALUE { complete(inner, table) } else { None }
    });
    if has_value {
        return rewritten;
    }
    let mut out = bytes.to_vec();
    encode_field(MAP_VALUE, &empty(), &mut out);
    Some(out)
}

/// Replaces the length-delimited fields for which `replace` returns a value. Returns `None`, without copying, if there are
/// no such fields.
fn rewrite(bytes: &[u8], mut replace: impl FnMut(u32, &[u8]) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let mut out = None;
    let mut rest = bytes;
    while !rest.is_empty() {
        let start = bytes.len() - rest.len();
        let (number, value) = field(&mut rest, MAX_DEPTH).ok()?;
        let replacement = match value {
            Wire::Bytes(inner) => replace(number, inner),
            Wire::Varint(_) | Wire::Other => None,
        };
        // `out` begins at the first replacement, as a copy of everything before it.
        match (replacement, &mut out) {
            (Some(inner), out) => {
                encode_field(number, &inner, out.get_or_insert_with(|| bytes[..start].to_vec()));
            }
            (None, Some(out)) => out.extend_from_slice(&bytes[start..bytes.len() - rest.len()]),
            (None, None) => {}
        }
    }
    out
}

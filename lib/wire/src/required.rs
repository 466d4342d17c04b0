//! Finds missing required fields in protobuf bytes: prost silently sets them to their default.
//!
//! One pass over the bytes, by tables generated from the schema. The same pass limits the memory that decoding will
//! allocate: an empty message is two bytes on the wire and up to kilobytes in memory.

use crate::proto::DecodeError;
use crate::raw::{Wire, field, truncate};

/// Field number of the value in a map entry.
pub const MAP_VALUE: u32 = 2;
/// Maximum number of missing fields in one error; then the pass stops.
const MAX_MISSING: usize = 10;
/// Deepest nesting of messages, as in prost.
const MAX_DEPTH: u32 = 100;

/// Schema of a message with only the fields that matter here: required ones and nested messages, at most 64.
pub struct MessageSchema {
    /// Size of the Rust type in bytes.
    pub size: usize,
    /// Whether it, or a message nested in it, has a map of messages.
    pub maps: bool,
    pub fields: &'static [FieldSchema],
}

/// A required field or a nested message.
pub struct FieldSchema {
    pub number: u32,
    pub name: &'static str,
    pub label: Label,
    pub kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Label {
    Required,
    Optional,
    Repeated,
}

pub enum Kind {
    Scalar,
    /// Mesos: an unknown number counts as unset.
    Enum(fn(i32) -> Option<&'static str>),
    Message(&'static MessageSchema),
    /// A map from strings to messages; the function returns the bytes of an empty one of those messages.
    Map(&'static MessageSchema, fn() -> Vec<u8>),
}

/// Encodes a message without any set field.
pub fn empty<T: prost::Message + Default>() -> Vec<u8> {
    T::default().encode_to_vec()
}

/// Path of the current field, as a linked list from the innermost field to the outermost.
struct Path<'a> {
    up: Option<&'a Path<'a>>,
    name: &'static str,
    index: Option<u32>,
}

struct Checker {
    missing: Vec<String>,
    budget: usize,
}

/// Checks that every required field of the message and of all nested messages is set.
///
/// A message field that comes in several parts (which protobuf would merge) has to be complete in each of
/// them.
pub fn check(bytes: &[u8], table: &'static MessageSchema) -> Result<(), DecodeError> {
    let mut checker = Checker { missing: Vec::new(), budget: crate::json::reader::budget(bytes.len()) };
    checker.message(bytes, table, None, MAX_DEPTH)?;
    if checker.missing.is_empty() { Ok(()) } else { Err(DecodeError::Missing(checker.missing)) }
}

impl Checker {
    /// Records the missing required fields of one message and those nested in it, and charges their memory to the budget.
    /// `depth` is the remaining limit on nesting.
    fn message(
        &mut self,
        mut bytes: &[u8],
        table: &'static MessageSchema,
        path: Option<&Path<'_>>,
        depth: u32,
    ) -> Result<(), DecodeError> {
        // For each of `table.fields`: 0 while it is unset. For messages and maps it is also the index of the next element.
        let mut counts = [0_u32; 64];
        while !bytes.is_empty() {
            let (number, value) = field(&mut bytes, depth)?;
            let matching = table.fields.iter().zip(&mut counts).find(|(entry, _)| entry.number == number);
            let Some((entry, count)) = matching else { continue };

            match (&entry.kind, value) {
                (Kind::Enum(name), Wire::Varint(value)) => {
                    *count = u32::from(name(truncate(value)).is_some());
                }
                (Kind::Message(table), Wire::Bytes(inner)) => {
                    let is_repeated = entry.label == Label::Repeated;
                    self.charge(if is_repeated { table.size } else { 0 })?;
                    let path = Path { up: path, name: entry.name, index: is_repeated.then_some(*count) };
                    self.message(inner, table, Some(&path), decrement(depth)?)?;
                    *count = count.saturating_add(1);
                }
                (Kind::Map(table, _), Wire::Bytes(inner)) => {
                    self.charge(table.size)?;
                    let path = Path { up: path, name: entry.name, index: Some(*count) };
                    self.map_entry(inner, table, &path, decrement(depth)?)?;
                    *count = count.saturating_add(1);
                }
                // A scalar, or a field with the wrong wire type, which prost will refuse.
                _ => *count = 1,
            }
        }

        for (entry, count) in table.fields.iter().zip(counts) {
            if count == 0 && entry.label == Label::Required {
                self.missing.push(path_text(&Path { up: path, name: entry.name, index: None }));
            }
        }
        if self.missing.len() >= MAX_MISSING {
            return Err(DecodeError::Missing(std::mem::take(&mut self.missing)));
        }
        Ok(())
    }

    /// Checks a map entry. One without a value has an empty message: prost and others leave such a value out.
    fn map_entry(
        &mut self,
        mut bytes: &[u8],
        table: &'static MessageSchema,
        path: &Path<'_>,
        depth: u32,
    ) -> Result<(), DecodeError> {
        while !bytes.is_empty() {
            if let (MAP_VALUE, Wire::Bytes(inner)) = field(&mut bytes, depth)? {
                let path = Path { up: Some(path), name: "value", index: None };
                self.message(inner, table, Some(&path), decrement(depth)?)?;
            }
        }
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), DecodeError> {
        self.budget = self.budget.checked_sub(bytes).ok_or(DecodeError::TooLarge)?;
        Ok(())
    }
}

fn decrement(depth: u32) -> Result<u32, DecodeError> {
    depth.checked_sub(1).ok_or(DecodeError::TooDeep)
}

fn path_text(path: &Path<'_>) -> String {
    let mut text = path.up.map(|up| path_text(up) + ".").unwrap_or_default();
    text.push_str(path.name);
    if let Some(index) = path.index {
        text.push_str(&format!("[{index}]"));
    }
    text
}

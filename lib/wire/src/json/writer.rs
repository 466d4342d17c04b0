//! Writes JSON directly into a byte buffer.

use std::collections::BTreeMap;

use super::V1Message;
use super::fields::{EnumName, Value};

/// A JSON object being written. Fields appear in the order of the calls; unset ones are left out.
pub struct Object<'a> {
    out: &'a mut Vec<u8>,
    first: bool,
}

/// Appends the JSON of a message to `out`.
pub fn message<M: V1Message>(message: &M, out: &mut Vec<u8>) {
    out.push(b'{');
    message.write_fields(&mut Object { out, first: true });
    out.push(b'}');
}

/// Appends a JSON array to `out`; `write` appends one item.
pub fn list<T>(
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    mut write: impl FnMut(T, &mut Vec<u8>),
) {
    out.push(b'[');
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(item, out);
    }
    out.push(b']');
}

pub fn map<T: Value>(map: &BTreeMap<String, T>, out: &mut Vec<u8>) {
    out.push(b'{');
    for (index, (key, value)) in map.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        string(key, out);
        out.push(b':');
        value.write(out);
    }
    out.push(b'}');
}

/// Appends the key of a field. Names of the schema have no characters to escape.
pub fn field_name(name: &str, is_first: bool, out: &mut Vec<u8>) {
    if !is_first {
        out.push(b',');
    }
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

impl Object<'_> {
    /// Writes the key, and returns the buffer for the value.
    fn key(&mut self, name: &str) -> &mut Vec<u8> {
        field_name(name, std::mem::take(&mut self.first), self.out);
        self.out
    }

    pub fn required<T: Value>(&mut self, name: &str, value: &T) {
        value.write(self.key(name));
    }

    pub fn text(&mut self, name: &str, value: &str) {
        string(value, self.key(name));
    }

    pub fn optional<T: Value>(&mut self, name: &str, value: &Option<T>) {
        if let Some(value) = value {
            self.required(name, value);
        }
    }

    /// A field without presence is set when it is not the default.
    pub fn implicit<T: Value + Default + PartialEq>(&mut self, name: &str, value: &T) {
        if *value != T::default() {
            self.required(name, value);
        }
    }

    pub fn repeated<T: Value>(&mut self, name: &str, values: &[T]) {
        if !values.is_empty() {
            self.always_repeated(name, values);
        }
    }

    /// Writes a list even if it is empty.
    pub fn always_repeated<T: Value>(&mut self, name: &str, values: &[T]) {
        list(values, self.key(name), |value, out| value.write(out));
    }

    pub fn map<T: Value>(&mut self, name: &str, entries: &BTreeMap<String, T>) {
        if !entries.is_empty() {
            map(entries, self.key(name));
        }
    }

    /// A number without a name is an unset field.
    pub fn required_enum<E: EnumName>(&mut self, name: &str, value: i32) {
        if let Some(text) = E::name(value) {
            string(text, self.key(name));
        }
    }

    pub fn optional_enum<E: EnumName>(&mut self, name: &str, value: Option<i32>) {
        if let Some(value) = value {
            self.required_enum::<E>(name, value);
        }
    }

    pub fn repeated_enum<E: EnumName>(&mut self, name: &str, values: &[i32]) {
        let mut names = values.iter().filter_map(|value| E::name(*value)).peekable();
        if names.peek().is_some() {
            list(names, self.key(name), string);
        }
    }
}

/// Appends a JSON string.
pub fn string(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    let mut rest = text.as_bytes();
    if has_escapes(rest) {
        while let Some(at) = rest.iter().position(|byte| needs_escape(*byte)) {
            out.extend_from_slice(&rest[..at]);
            escape(rest[at], out);
            rest = &rest[at + 1..];
        }
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

fn needs_escape(byte: u8) -> bool {
    (byte < 0x20) | (byte == b'"') | (byte == b'\\')
}

/// Whether a text has characters to escape, which few have. It is checked in blocks of a fixed size without a branch,
/// which the compiler turns into vector instructions. The last block overlaps the one before.
fn has_escapes(text: &[u8]) -> bool {
    fn in_block<const N: usize>(block: &[u8; N]) -> bool {
        block.iter().fold(false, |any, byte| any | needs_escape(*byte))
    }
    if let Some(last) = text.last_chunk::<16>() {
        in_block(last) || text.as_chunks::<16>().0.iter().any(in_block)
    } else if let (Some(first), Some(last)) = (text.first_chunk::<8>(), text.last_chunk::<8>()) {
        in_block(first) | in_block(last)
    } else {
        text.iter().any(|byte| needs_escape(*byte))
    }
}

fn escape(byte: u8, out: &mut Vec<u8>) {
    let short = match byte {
        b'"' | b'\\' => byte,
        0x08 => b'b',
        0x0c => b'f',
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        _ => {
            let hex = b"0123456789ABCDEF";
            out.extend_from_slice(b"\\u00");
            out.extend([hex[usize::from(byte >> 4)], hex[usize::from(byte & 15)]]);
            return;
        }
    };
    out.extend([b'\\', short]);
}

//! Writes a message field by field, in JSON or protobuf. Large responses are written from borrowed data with this, so
//! that no copy of the data is made first.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use crate::json::fields::{EnumName, Value as _};
use crate::json::writer;
use crate::media::ContentType;
use crate::{V1Message, proto};

/// Bytes that are left free for the length of a nested message: enough for most, which have 128 to 16,383 bytes.
const LENGTH_BYTES: usize = 2;

/// A field of the schema: its number and its name.
pub type Field = (u32, &'static str);

/// A message being written. Fields appear in the order of the calls.
#[derive(Debug)]
pub struct MessageWriter<'a> {
    media: ContentType,
    out: &'a mut Vec<u8>,
    is_empty: bool,
}

impl MessageWriter<'_> {
    /// Appends a message with the fields that `fields` writes.
    pub fn write(media: ContentType, out: &mut Vec<u8>, fields: impl FnOnce(&mut MessageWriter<'_>)) {
        let is_json = media == ContentType::Json;
        if is_json {
            out.push(b'{');
        }
        fields(&mut MessageWriter { media, out, is_empty: true });
        if is_json {
            out.push(b'}');
        }
    }

    fn is_json(&self) -> bool {
        self.media == ContentType::Json
    }

    /// Writes the JSON key of a field, and returns the buffer for its value.
    fn key(&mut self, (_, name): Field) -> &mut Vec<u8> {
        writer::field_name(name, std::mem::take(&mut self.is_empty), self.out);
        self.out
    }

    /// Writes a protobuf field with a length.
    fn delimited(&mut self, (number, _): Field, bytes: &[u8]) {
        encode_key(number, WireType::LengthDelimited, self.out);
        encode_varint(bytes.len() as u64, self.out);
        self.out.extend_from_slice(bytes);
    }

    /// Writes a string.
    pub fn text(&mut self, field: Field, text: &str) {
        if self.is_json() {
            writer::string(text, self.key(field));
        } else {
            self.delimited(field, text.as_bytes());
        }
    }

    /// Writes bytes.
    pub fn bytes(&mut self, field: Field, bytes: &Bytes) {
        if self.is_json() {
            bytes.write(self.key(field));
        } else {
            self.delimited(field, bytes);
        }
    }

    /// Writes a double.
    pub fn double(&mut self, field: Field, value: f64) {
        if self.is_json() {
            value.write(self.key(field));
        } else {
            prost::encoding::double::encode(field.0, &value, self.out);
        }
    }

    /// Writes a value of an enum of the schema.
    pub fn enum_value<E: EnumName + Into<i32>>(&mut self, field: Field, value: E) {
        let number = value.into();
        if self.is_json() {
            self.text(field, E::name(number).unwrap_or_default());
        } else {
            prost::encoding::int32::encode(field.0, &number, self.out);
        }
    }

    /// Writes an id, which is a message with the string `value`.
    pub fn id(&mut self, field: Field, id: &str) {
        self.nested(field, |message| message.text((1, "value"), id));
    }

    /// Writes a message, or nothing if there is none.
    pub fn message<M: V1Message>(&mut self, field: Field, message: Option<&M>) {
        let Some(message) = message else { return };
        if self.is_json() {
            writer::message(message, self.key(field));
        } else if M::table().maps {
            // Unlike prost, `proto::encode` writes the map values that Mesos requires.
            self.delimited(field, &proto::encode(message));
        } else {
            prost::encoding::message::encode(field.0, message, self.out);
        }
    }

    /// Writes a list of messages, or nothing if it is empty.
    pub fn messages<'m, M: V1Message + 'm>(
        &mut self,
        field: Field,
        messages: impl IntoIterator<Item = &'m M>,
    ) {
        let mut messages = messages.into_iter().peekable();
        if !self.is_json() {
            messages.for_each(|message| self.message(field, Some(message)));
        } else if messages.peek().is_some() {
            crate::json::write_list(messages, self.key(field));
        }
    }

    /// Writes a map of messages, or nothing if it is empty.
    pub fn map<M: V1Message>(&mut self, field: Field, map: &BTreeMap<String, M>) {
        if !self.is_json() {
            self.list(field, map, |entry, (key, value)| {
                entry.text((1, "key"), key);
                entry.message((2, "value"), Some(value));
            });
        } else if !map.is_empty() {
            writer::map(map, self.key(field));
        }
    }

    /// Writes a message with the fields that `fields` writes.
    pub fn nested(&mut self, field: Field, fields: impl FnOnce(&mut MessageWriter<'_>)) {
        if self.is_json() {
            return MessageWriter::write(ContentType::Json, self.key(field), fields);
        }
        encode_key(field.0, WireType::LengthDelimited, self.out);
        let start = self.out.len();
        // The length precedes the body but is known only afterwards, so room is reserved for it.
        self.out.extend([0; LENGTH_BYTES]);
        MessageWriter::write(self.media, self.out, fields);
        let length = self.out.len() - start - LENGTH_BYTES;
        let body_start = start + encoded_len_varint(length as u64);
        // If the length needs fewer or more bytes than were reserved for it, the body is moved.
        if body_start != start + LENGTH_BYTES {
            self.out.resize(self.out.len().max(body_start + length), 0);
            self.out.copy_within(start + LENGTH_BYTES..start + LENGTH_BYTES + length, body_start);
            self.out.truncate(body_start + length);
        }
        encode_varint(length as u64, &mut &mut self.out[start..body_start]);
    }

    /// Writes a list with a message for each item. JSON has the list even if it is empty.
    pub fn list<T>(
        &mut self,
        field: Field,
        items: impl IntoIterator<Item = T>,
        fields: impl Fn(&mut MessageWriter<'_>, T),
    ) {
        if self.is_json() {
            writer::list(items, self.key(field), |item, out| {
                MessageWriter::write(ContentType::Json, out, |message| fields(message, item));
            });
        } else {
            items.into_iter().for_each(|item| self.nested(field, |message| fields(message, item)));
        }
    }
}

//! JSON of the older pages, such as `/state`, which have the same layout on masters and agents. Fields are in the order
//! of the calls, numbers in Mesos' format.

mod layout;

use serde::Serialize;
use wire::json::{write_array, write_string};

/// A JSON object being written.
pub struct Object<'a> {
    out: &'a mut Vec<u8>,
    first: bool,
}

/// Builds an object.
pub fn object(fields: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
    object_in(Vec::with_capacity(4096), fields)
}

/// Builds an object in an empty buffer.
pub fn object_in(mut out: Vec<u8>, fields: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
    write_object(&mut out, fields);
    out
}

/// Builds an array of objects.
pub fn objects<T>(items: impl IntoIterator<Item = T>, mut fields: impl FnMut(&mut Object<'_>, T)) -> Vec<u8> {
    let mut out = Vec::new();
    write_array(items, &mut out, |item, out| write_object(out, |o| fields(o, item)));
    out
}

fn write_object(out: &mut Vec<u8>, fields: impl FnOnce(&mut Object<'_>)) {
    out.push(b'{');
    fields(&mut Object { out, first: true });
    out.push(b'}');
}

fn write_value<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    serde_json::to_writer(out, value).expect("writing to memory doesn't fail");
}

impl Object<'_> {
    /// Writes `"name":`, after a comma unless it is the first field, and returns the buffer for the value.
    fn key(&mut self, name: &str) -> &mut Vec<u8> {
        if !self.first {
            self.out.push(b',');
        }
        self.first = false;
        write_string(name, self.out);
        self.out.push(b':');
        self.out
    }

    /// Writes a string.
    pub fn text(&mut self, name: &str, text: &str) {
        write_string(text, self.key(name));
    }

    /// Writes a string, or nothing if there is none.
    pub fn text_if(&mut self, name: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.text(name, text);
        }
    }

    /// Writes a double: whole ones end in `.0`. Infinity becomes a string, as in the v1 JSON.
    pub fn number(&mut self, name: &str, number: f64) {
        if number.is_infinite() {
            return self.text(name, if number > 0.0 { "Infinity" } else { "-Infinity" });
        }
        write_value(self.key(name), &number);
    }

    /// Writes an integer, a boolean or other JSON.
    pub fn value(&mut self, name: &str, value: impl Serialize) {
        write_value(self.key(name), &value);
    }

    /// Writes an object.
    pub fn object(&mut self, name: &str, fields: impl FnOnce(&mut Object<'_>)) {
        write_object(self.key(name), fields);
    }

    /// Writes an array of objects.
    pub fn objects<T>(
        &mut self,
        name: &str,
        items: impl IntoIterator<Item = T>,
        mut fields: impl FnMut(&mut Object<'_>, T),
    ) {
        write_array(items, self.key(name), |item, out| write_object(out, |o| fields(o, item)));
    }

    /// Writes an array of strings.
    pub fn texts<T: AsRef<str>>(&mut self, name: &str, items: impl IntoIterator<Item = T>) {
        write_array(items, self.key(name), |text, out| write_string(text.as_ref(), out));
    }

    /// Writes a message of the v1 schema, or nothing if there is none.
    pub fn message_if<M: wire::V1Message>(&mut self, name: &str, message: Option<&M>) {
        if let Some(message) = message {
            wire::json::write(message, self.key(name));
        }
    }

    /// Writes an array of messages of the v1 schema.
    pub fn messages<'m, M: wire::V1Message + 'm>(
        &mut self,
        name: &str,
        messages: impl IntoIterator<Item = &'m M>,
    ) {
        wire::json::write_list(messages, self.key(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_strings_are_formatted_as_in_mesos() {
        let out = object(|o| {
            o.number("whole", 4.0);
            o.number("part", 0.1);
            o.number("endless", f64::INFINITY);
            o.value("count", 3);
            o.value("port", -1);
            o.value("yes", true);
            o.text("quoted", "a\"\\\n\u{1}é");
            o.text_if("absent", None);
            o.texts("names", ["x", "y"]);
            o.object("empty", |_| ());
        });
        let expected = r#"{"whole":4.0,"part":0.1,"endless":"Infinity","count":3,"port":-1,"yes":true,"quoted":"a\"\\\n\u0001é","names":["x","y"],"empty":{}}"#;
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}

//! Describes the fields of definitions, and finds unknown ones, most of which are misspelled. The JSON Schemas and the
//! field reference are generated from the same tables.

mod app;
mod job;
mod network;
mod pod;
mod shared;

use std::fmt;

use model::text::nearest;
use serde_json::Value;

pub use app::{APP, GROUP};
pub use job::JOB;
pub use network::NETWORK;
pub use pod::POD;

/// Maximum number of characters of a value that a response repeats.
const MAX_SHOWN: usize = 60;

/// Shortens a user's text for messages.
pub fn shortened(text: &str) -> String {
    match text.char_indices().nth(MAX_SHOWN) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// The fields of an object in a definition. [`object_names!`](crate::object_names) declares one.
#[derive(Debug)]
pub struct ObjectNames {
    /// Its name in schemas and in the reference.
    pub title: &'static str,
    /// The names of the fields that must be present.
    pub required: &'static [&'static str],
    /// All fields that it may have.
    pub fields: &'static [KnownField],
}

/// A field of an object.
#[derive(Debug)]
pub struct KnownField {
    /// Its key in JSON.
    pub name: &'static str,
    /// The type of its value.
    pub shape: Shape,
    /// Its description; `None` for fields of old formats or of responses, and for unsupported ones.
    pub about: Option<&'static str>,
}

/// The type of a value. Readers accept further notations, such as numbers in strings.
#[derive(Debug)]
pub enum Shape {
    /// Not described.
    Any,
    /// A string.
    Text,
    /// A string, or a number or boolean that is converted to one.
    Scalar,
    /// A number that is not negative.
    Number,
    /// An integer that is not negative.
    Whole,
    /// A boolean.
    Flag,
    /// One of these strings.
    Words(&'static [&'static str]),
    /// A list of values of one type. Unknown fields in them, as in a `Map`, are not reported.
    List(&'static Shape),
    /// An object with free keys.
    Map(&'static Shape),
    /// An object with known fields.
    Object(&'static ObjectNames),
    /// A list of such objects.
    Objects(&'static ObjectNames),
    /// One of several types.
    Either(&'static [Shape]),
}

/// Declares [`ObjectNames`]. Each field needs a doc comment, which users read, unless it is listed after `hidden`.
#[macro_export]
macro_rules! object_names {
    (@shape) => { $crate::fields::Shape::Any };
    (@shape $shape:expr) => { $shape };
    ($(
        $(#[$attribute:meta])* $visibility:vis $object:ident = $title:literal $(requires [$($required:ident),*])?
        { $($(#[doc = $about:literal])+ $name:ident: $shape:expr,)* }
        $(hidden { $($hidden:ident $(: $hidden_shape:expr)?),* $(,)? })?;
    )*) => {$(
        $(#[$attribute])*
        $visibility static $object: $crate::fields::ObjectNames = $crate::fields::ObjectNames {
            title: $title,
            required: &[$($(stringify!($required)),*)?],
            fields: &[
                $($crate::fields::KnownField {
                    name: stringify!($name),
                    shape: $shape,
                    about: Some(concat!($($about),+)),
                },)*
                $($($crate::fields::KnownField {
                    name: stringify!($hidden),
                    shape: $crate::object_names!(@shape $($hidden_shape)?),
                    about: None,
                },)*)?
            ],
        };
    )*};
}

impl Shape {
    /// The names to check in a value of this type.
    fn names(&self, value: &Value) -> Option<&'static ObjectNames> {
        match self {
            Shape::Object(names) | Shape::Objects(names) => Some(names),
            Shape::Either(all) => all.iter().find_map(|shape| match (shape, value) {
                (Shape::Object(names), Value::Object(_)) | (Shape::Objects(names), Value::Array(_)) => {
                    Some(*names)
                }
                _ => None,
            }),
            _ => None,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnknownField {
    path: String,
    near: Option<&'static str>,
}

impl UnknownField {
    /// Its place in the definition, such as `/healthChecks(0)/pth`.
    pub fn path(&self) -> &str {
        &self.path
    }
}

impl fmt::Display for UnknownField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "unknown field {}", self.path)?;
        self.near.map_or(Ok(()), |near| write!(f, ": did you mean {near}?"))
    }
}

impl ObjectNames {
    /// The unknown fields of a definition, or of a list of definitions.
    pub fn unknown_fields(&'static self, definition: &Value) -> Vec<UnknownField> {
        let mut found = Vec::new();
        self.find(definition, "", &mut found);
        found
    }

    fn find(&'static self, value: &Value, path: &str, found: &mut Vec<UnknownField>) {
        match value {
            Value::Array(items) => {
                let items = items.iter().enumerate();
                items.for_each(|(i, item)| self.find(item, &format!("{path}({i})"), found));
            }
            Value::Object(fields) => {
                for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
                    let path = format!("{path}/{}", shortened(name));
                    if let Some(known) = self.fields.iter().find(|known| known.name == name) {
                        if let Some(object) = known.shape.names(value) {
                            object.find(value, &path, found);
                        }
                    } else if !is_comment(name) {
                        let near = nearest(name, self.fields.iter().map(|known| known.name));
                        found.push(UnknownField { path, near });
                    }
                }
            }
            _ => {}
        }
    }
}

/// JSON has no comments, so people write `"_comment": "…"` or `"//": "…"`.
fn is_comment(name: &str) -> bool {
    !name.starts_with(|c: char| c.is_alphanumeric()) || name.eq_ignore_ascii_case("comment")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    object_names! {
        INNER = "Inner" {} hidden { image };
        OUTER = "Outer" {} hidden { instances, labels, docker: Shape::Object(&INNER), apps: Shape::Objects(&OUTER) };
    }

    #[test]
    fn unknown_fields_are_found_at_every_level() {
        let found = |definition: &Value| {
            let fields = OUTER.unknown_fields(definition);
            fields.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        };
        let wrong = json!({
            "instnaces": 1, "_comment": "x", "//": "y", "other": null,
            "apps": [{"labels": {"any": "thing"}}, {"docker": {"Image": "a", "zzzz": {"image": "b"}}}],
        });
        assert_eq!(
            found(&wrong),
            "unknown field /apps(1)/docker/Image: did you mean image?; unknown field /apps(1)/docker/zzzz; unknown field \
             /instnaces: did you mean instances?"
        );
        assert_eq!(found(&json!([{"instances": 1}, 2, "x"])), "");
    }
}

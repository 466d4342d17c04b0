//! Lossless conversion between JSON and the types of definitions.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::{Map, Number, Value, json};

use crate::Count;

/// A type that is written back exactly as it was read.
pub trait Json: Sized {
    /// `None` if the value has another type.
    fn read(json: &Value) -> Option<Self>;

    /// Reads an item of a list or map. Objects accept any value here, so that one invalid item doesn't hide the others.
    fn read_item(json: &Value) -> Option<Self> {
        Self::read(json)
    }

    fn to_json(&self) -> Value;
}

macro_rules! scalars {
    ($($type:ty),*) => {$(
        impl Json for $type {
            fn read(json: &Value) -> Option<Self> {
                Self::deserialize(json).ok().filter(|read| read.to_json() == *json)
            }

            fn to_json(&self) -> Value {
                json!(self)
            }
        }
    )*};
}
scalars!(bool, u16, Number, Count);

impl Json for String {
    fn read(json: &Value) -> Option<Self> {
        json.as_str().map(str::to_owned)
    }

    fn to_json(&self) -> Value {
        self.as_str().into()
    }
}

impl Json for Value {
    fn read(json: &Value) -> Option<Self> {
        Some(json.clone())
    }

    fn to_json(&self) -> Value {
        self.clone()
    }
}

impl<T: Json> Json for Vec<T> {
    fn read(json: &Value) -> Option<Self> {
        json.as_array()?.iter().map(T::read_item).collect()
    }

    fn to_json(&self) -> Value {
        self.iter().map(T::to_json).collect()
    }
}

impl<T: Json> Json for BTreeMap<String, T> {
    fn read(json: &Value) -> Option<Self> {
        json.as_object()?.iter().map(|(key, value)| Some((key.clone(), T::read_item(value)?))).collect()
    }

    fn to_json(&self) -> Value {
        self.iter().map(|(key, value)| (key.clone(), value.to_json())).collect()
    }
}

/// A field of a definition. In a partial update an absent field keeps its value, while an empty one replaces it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Field<T> {
    #[default]
    Absent,
    Typed(T),
    /// `null`, another notation such as a number in a string, or a mistake that the server will report.
    Raw(Value),
}

impl<T: Json + Clone> Field<T> {
    pub fn from_json(json: Option<Value>) -> Self {
        Field::read(json.as_ref())
    }

    pub(super) fn read(json: Option<&Value>) -> Self {
        let Some(json) = json else { return Field::Absent };
        T::read(json).map_or_else(|| Field::Raw(json.clone()), Field::Typed)
    }

    pub fn to_json(&self) -> Option<Value> {
        match self {
            Field::Absent => None,
            Field::Typed(value) => Some(value.to_json()),
            Field::Raw(json) => Some(json.clone()),
        }
    }

    pub fn get(&self) -> Option<&T> {
        if let Field::Typed(value) = self { Some(value) } else { None }
    }

    pub fn get_mut(&mut self) -> Option<&mut T> {
        if let Field::Typed(value) = self { Some(value) } else { None }
    }

    /// Whether it is neither absent nor `null`.
    pub fn is_set(&self) -> bool {
        !matches!(self, Field::Absent | Field::Raw(Value::Null))
    }

    pub fn clear(&mut self) {
        *self = Field::Absent;
    }

    /// This field, or `current` if it is absent.
    pub fn or<'a>(&'a self, current: &'a Self) -> &'a Self {
        if matches!(self, Field::Absent) { current } else { self }
    }

    /// The value in any notation, for display; empty if there is none.
    pub fn text(&self) -> String {
        match self.to_json() {
            None | Some(Value::Null) => String::new(),
            Some(Value::String(text)) => text,
            // Users expect 128 instead of 128.0.
            Some(other) => other.to_string().trim_end_matches(".0").to_owned(),
        }
    }
}

impl<T: Json + Clone + Default> Field<T> {
    /// The value, for changes. It starts empty unless the field is typed.
    pub fn edit(&mut self) -> &mut T {
        if self.get().is_none() {
            *self = Field::Typed(T::default());
        }
        self.get_mut().expect("it was just set")
    }

    /// Like [`edit`](Self::edit), but an absent field starts as `current`: a partial update replaces whole fields.
    pub fn edit_from(&mut self, current: &Self) -> &mut T {
        if matches!(self, Field::Absent) {
            self.clone_from(current);
        }
        self.edit()
    }
}

impl Field<String> {
    /// Empty unless the field is a string.
    pub fn as_str(&self) -> &str {
        self.get().map_or("", String::as_str)
    }

    /// Absent if the text is empty.
    pub fn non_empty(text: &str) -> Self {
        if text.is_empty() { Field::Absent } else { text.into() }
    }
}

impl<T> Field<Vec<T>> {
    pub fn items(&self) -> &[T] {
        if let Field::Typed(items) = self { items } else { &[] }
    }
}

impl<T> From<T> for Field<T> {
    fn from(value: T) -> Self {
        Field::Typed(value)
    }
}

impl<T> From<Option<T>> for Field<T> {
    fn from(value: Option<T>) -> Self {
        value.map_or(Field::Absent, Field::Typed)
    }
}

macro_rules! conversions {
    ($($from:ty => $to:ty),*) => {$(
        impl From<$from> for Field<$to> {
            fn from(value: $from) -> Self {
                Field::from_json(Some(value.into()))
            }
        }

        impl From<Option<$from>> for Field<$to> {
            fn from(value: Option<$from>) -> Self {
                Field::from_json(value.map(Value::from))
            }
        }
    )*};
}
conversions!(&str => String, f64 => Number, i32 => Number, i64 => Number, u32 => Number, u64 => Number, i64 => Count);

impl<I, T: FromIterator<I>> FromIterator<I> for Field<T> {
    fn from_iter<Items: IntoIterator<Item = I>>(items: Items) -> Self {
        Field::Typed(items.into_iter().collect())
    }
}

/// Declares the objects of definitions. A field's key in JSON is its name, or the string after `as`.
macro_rules! objects {
    (@key $field:ident) => { stringify!($field) };
    (@key $field:ident $key:literal) => { $key };
    ($($(#[$about:meta])* struct $name:ident {
        $($(#[$field_about:meta])* $field:ident $(as $key:literal)?: $type:ty),* $(,)?
    })*) => {$(
        $(#[$about])*
        #[derive(Clone, PartialEq, Eq, Debug, Default)]
        pub struct $name {
            $($(#[$field_about])* pub $field: Field<$type>,)*
            /// The other keys, or the whole value if it is not an object.
            pub unknown: Option<Value>,
        }

        impl $name {
            pub fn from_json(json: &Value) -> Self {
                let Some(keys) = json.as_object() else {
                    return Self { unknown: Some(json.clone()), ..Self::default() };
                };
                Self {
                    $($field: Field::read(keys.get(objects!(@key $field $($key)?))),)*
                    unknown: super::field::unknown_keys(keys, &[$(objects!(@key $field $($key)?)),*]),
                }
            }

            pub fn to_json(&self) -> Value {
                let fields = vec![$((objects!(@key $field $($key)?), self.$field.to_json())),*];
                super::field::write_object(fields, self.unknown.clone())
            }

            /// Replaces the declared fields that `changes` has.
            pub fn overwrite(&mut self, changes: &Self) {
                $(self.$field = changes.$field.or(&self.$field).clone();)*
            }
        }

        impl super::Json for $name {
            fn read(json: &Value) -> Option<Self> {
                json.is_object().then(|| Self::from_json(json))
            }

            fn read_item(json: &Value) -> Option<Self> {
                Some(Self::from_json(json))
            }

            fn to_json(&self) -> Value {
                $name::to_json(self)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                self.to_json().serialize(to)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                Value::deserialize(from).map(|json| Self::from_json(&json))
            }
        }
    )*};
}
pub(super) use objects;

/// The keys of an object that aren't declared; `None` if there is none.
pub(super) fn unknown_keys(keys: &Map<String, Value>, declared: &[&str]) -> Option<Value> {
    let unknown = keys.iter().filter(|(key, _)| !declared.contains(&key.as_str()));
    let unknown: Map<String, Value> = unknown.map(|(key, value)| (key.clone(), value.clone())).collect();
    if unknown.is_empty() { None } else { Some(unknown.into()) }
}

/// Joins declared and unknown keys. A value that was not an object stays until one of its fields is set.
pub(super) fn write_object(fields: Vec<(&str, Option<Value>)>, unknown: Option<Value>) -> Value {
    let mut json = unknown.unwrap_or_else(|| json!({}));
    for (key, value) in fields.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        if !json.is_object() {
            json = json!({});
        }
        json[key] = value;
    }
    json
}

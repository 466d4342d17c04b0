//! The typed field of one flag, and the types that its value can have.
//!
//! A value is parsed when it is accessed, not up front: an invalid value of a flag that has no effect in the given
//! configuration is ignored, and errors can quote the text as the user wrote it.

use core::net::IpAddr;
use std::fmt::Display;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::time::Duration;

use super::{BadFlag, Flag, FlagType, FlagValues, Member, invalid_flag};
use crate::time::parse_duration;

/// A type with which a flag can be declared.
pub trait FlagValue {
    /// The parsed value.
    type Value;
    /// How the command line and the help treat the flag.
    const FORM: FlagType;
    /// The default of flags that aren't optional and declare none.
    const DEFAULT: Option<&'static str> = None;

    /// Parses a value. The error says what is expected.
    fn parse(text: &str) -> Result<Self::Value, String>;
}

/// The type of flags that take JSON, or the absolute path of a file with it. The value is the JSON text.
pub enum Json {}

impl FlagValue for bool {
    type Value = bool;
    const FORM: FlagType = FlagType::Bool;
    const DEFAULT: Option<&'static str> = Some("false");

    fn parse(text: &str) -> Result<bool, String> {
        match text {
            "false" | "0" => Ok(false),
            "true" | "1" | "" => Ok(true),
            _ => Err("expected true or false".to_owned()),
        }
    }
}

impl FlagValue for Duration {
    type Value = Duration;
    const FORM: FlagType = FlagType::Duration;

    fn parse(text: &str) -> Result<Duration, String> {
        Ok(parse_duration(text)?)
    }
}

/// Implements [`FlagValue`] with `FromStr`.
macro_rules! from_str {
    ($form:ident, $expected:literal: $($type:ty => $value:ty),*) => {$(
        impl FlagValue for $type {
            type Value = $value;
            const FORM: FlagType = FlagType::$form;

            fn parse(text: &str) -> Result<$value, String> {
                text.parse().map_err(|_| concat!("expected ", $expected).to_owned())
            }
        }
    )*};
}

from_str!(Text, "text": String => String);
from_str!(Json, "JSON": Json => String);
from_str!(Path, "a path": PathBuf => PathBuf);
from_str!(Text, "an IP address such as 127.0.0.1": IpAddr => Self);
from_str!(Number, "a number in range": u8 => Self, u16 => Self, u32 => Self, u64 => Self, usize => Self, i32 => Self, f64 => Self);

/// One flag with its value. `T` is a [`FlagValue`], or an `Option` of one if the flag has no default.
pub struct Setting<T> {
    name: &'static str,
    default: Option<&'static str>,
    given: Option<String>,
    value_type: PhantomData<fn() -> T>,
}

impl<T> Setting<T> {
    /// The flag's name, without dashes.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The text that the user gave, as opposed to the default.
    pub fn given(&self) -> Option<&str> {
        self.given.as_deref()
    }

    /// Whether the user gave a value.
    pub fn is_given(&self) -> bool {
        self.given.is_some()
    }

    /// Sets the value as a user would write it.
    pub fn set(&mut self, value: impl Display) {
        self.given = Some(value.to_string());
    }

    /// Takes the value of another flag, if the user gave one.
    pub fn set_from<U>(&mut self, other: &Setting<U>) {
        other.given().into_iter().for_each(|text| self.set(text));
    }

    /// The text of a flag that must have a value.
    pub fn required(&self) -> Result<&str, BadFlag> {
        self.current().ok_or_else(|| self.invalid("this flag is required"))
    }

    /// Fails with `why` if the user gave a value that isn't empty.
    pub fn refuse(&self, why: &str) -> Result<(), BadFlag> {
        if self.given().is_none_or(str::is_empty) { Ok(()) } else { Err(self.invalid(why)) }
    }

    /// The error for an invalid value.
    pub fn invalid(&self, why: impl Display) -> BadFlag {
        self.invalid_value(self.current().unwrap_or_default(), why)
    }

    /// Like [`invalid`](Setting::invalid), but quotes `shown`: a part of the value, or a placeholder for a secret.
    pub fn invalid_value(&self, shown: &str, why: impl Display) -> BadFlag {
        invalid_flag(self.name, shown, &why.to_string())
    }

    fn new(name: &'static str, default: Option<&'static str>, values: &FlagValues) -> Setting<T> {
        Setting { name, default, given: values.given(name).map(str::to_owned), value_type: PhantomData }
    }

    fn current(&self) -> Option<&str> {
        self.given().or(self.default)
    }
}

impl<T: FlagValue> Setting<T> {
    /// The parsed value.
    pub fn get(&self) -> Result<T::Value, BadFlag> {
        self.parse(T::parse)
    }

    /// The value as `parse` reads it.
    pub fn parse<V, E: Display>(&self, parse: impl FnOnce(&str) -> Result<V, E>) -> Result<V, BadFlag> {
        parse(self.text()).map_err(|why| self.invalid(why))
    }

    /// The value as text.
    pub fn text(&self) -> &str {
        self.current().unwrap_or_default()
    }

    /// The value as text, or the default if it is empty.
    pub fn non_empty(&self) -> &str {
        self.given().filter(|text| !text.is_empty()).unwrap_or(self.default_text())
    }

    /// The default as text.
    pub fn default_text(&self) -> &'static str {
        self.default.unwrap_or_default()
    }
}

impl<T: FlagValue> Setting<Option<T>> {
    /// The parsed value.
    pub fn get(&self) -> Result<Option<T::Value>, BadFlag> {
        self.parse(T::parse)
    }

    /// The value as `parse` reads it.
    pub fn parse<V, E: Display>(
        &self,
        parse: impl FnOnce(&str) -> Result<V, E>,
    ) -> Result<Option<V>, BadFlag> {
        self.text().map(parse).transpose().map_err(|why| self.invalid(why))
    }

    /// The value as text.
    pub fn text(&self) -> Option<&str> {
        self.current()
    }

    /// The value as text, unless it is empty. Mesos' packages leave unused flags empty.
    pub fn non_empty(&self) -> Option<&str> {
        self.text().filter(|text| !text.is_empty())
    }

    /// The value without surrounding whitespace, unless that leaves it empty.
    pub fn trimmed(&self) -> Option<&str> {
        self.text().map(str::trim).filter(|text| !text.is_empty())
    }
}

impl Setting<Option<PathBuf>> {
    /// The path, unless it is empty.
    pub fn path(&self) -> Option<PathBuf> {
        self.non_empty().map(PathBuf::from)
    }
}

impl<T: FlagValue> Member for T {
    type Field = Setting<T>;

    fn declare(flag: Flag, table: &mut Vec<Flag>) {
        let default = flag.default.or(T::DEFAULT);
        debug_assert!(
            default.is_some_and(|text| T::parse(text).is_ok()),
            "--{} needs a valid default",
            flag.name
        );
        // With its default resolved, the flag is listed like an optional one.
        Option::<T>::declare(Flag { default, ..flag }, table);
    }

    fn read(name: &'static str, default: Option<&'static str>, values: &FlagValues) -> Setting<T> {
        Setting::new(name, default.or(T::DEFAULT), values)
    }

    fn write(field: &Setting<T>, values: &mut FlagValues) {
        field.given().into_iter().for_each(|text| values.set(field.name, text));
    }
}

impl<T: FlagValue> Member for Option<T> {
    type Field = Setting<Option<T>>;

    fn declare(flag: Flag, table: &mut Vec<Flag>) {
        if table.iter().all(|other| other.name != flag.name) {
            // Each line of a doc comment begins with a space, which also joins the lines.
            table.push(Flag { form: T::FORM, help: flag.help.trim_start(), ..flag });
        }
    }

    fn read(name: &'static str, default: Option<&'static str>, values: &FlagValues) -> Self::Field {
        Setting::new(name, default, values)
    }

    fn write(field: &Self::Field, values: &mut FlagValues) {
        field.given().into_iter().for_each(|text| values.set(field.name, text));
    }
}

//! Released readers of flags by name, kept for programs on the `sdk`. They are deprecated because a misspelt name compiles.

#![allow(deprecated)]

use std::path::PathBuf;
use std::time::Duration;

use super::{BadFlag, FlagValue, FlagValues, invalid_flag};

#[deprecated(note = "declare the flag with `model::flags!` and read its field")]
impl FlagValues {
    /// The value as text, unless it is empty.
    pub fn non_empty(&self, name: &str) -> Option<&str> {
        self.text(name).filter(|text| !text.is_empty())
    }

    /// The value of a required flag.
    pub fn required(&self, name: &str) -> Result<&str, BadFlag> {
        self.text(name).ok_or_else(|| invalid_flag(name, "", "this flag is required"))
    }

    /// A boolean; false when absent.
    pub fn bool(&self, name: &str) -> Result<bool, BadFlag> {
        Ok(self.parsed::<bool>(name)?.unwrap_or(false))
    }

    /// A duration.
    pub fn duration(&self, name: &str) -> Result<Option<Duration>, BadFlag> {
        self.parsed::<Duration>(name)
    }

    /// A duration, or this number of seconds if the flag is missing.
    pub fn duration_or(&self, name: &str, default_secs: u64) -> Result<Duration, BadFlag> {
        Ok(self.duration(name)?.unwrap_or(Duration::from_secs(default_secs)))
    }

    /// A path.
    pub fn path(&self, name: &str) -> Option<PathBuf> {
        self.text(name).map(PathBuf::from)
    }

    fn parsed<T: FlagValue>(&self, name: &str) -> Result<Option<T::Value>, BadFlag> {
        self.text(name).map(|text| T::parse(text).map_err(|why| invalid_flag(name, text, &why))).transpose()
    }
}

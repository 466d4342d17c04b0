//! Command-line flags. [`flags!`](crate::flags!) declares a struct with a typed field for each flag. The CLI builds its
//! arguments and help from the struct's table, and collects the values from all sources in [`FlagValues`], from which
//! the struct is filled.

mod group;
mod setting;

use std::collections::{BTreeMap, BTreeSet};

pub use group::{FlagGroup, Member};
pub use setting::{FlagValue, Json, Setting};

/// Type of a flag's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FlagType {
    /// Any text.
    Text,
    /// `true` or `false`; `--name` alone is true, `--no-name` false.
    Bool,
    /// A whole number.
    Number,
    /// A duration such as `10secs`.
    Duration,
    /// A path.
    Path,
    /// JSON, or the absolute path of a file with it.
    Json,
}

/// One flag of a command.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// Name with underscores, as Mesos writes it.
    pub name: &'static str,
    /// Type of its value.
    pub form: FlagType,
    /// Default value.
    pub default: Option<&'static str>,
    /// Help text of one or two sentences.
    pub help: &'static str,
    /// Older names that are still accepted.
    pub aliases: &'static [&'static str],
}

impl Flag {
    /// A flag without aliases.
    pub const fn new(
        name: &'static str,
        form: FlagType,
        default: Option<&'static str>,
        help: &'static str,
    ) -> Flag {
        Flag { name, form, default, help, aliases: &[] }
    }
}

/// Error: a flag has an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("--{flag}={value}: {why}")]
pub struct BadFlag {
    /// Name of the flag.
    pub flag: String,
    /// The invalid value.
    pub value: String,
    /// The problem, and what is expected.
    pub why: String,
}

/// Values of flags as texts, including defaults.
#[derive(Clone, Debug, Default)]
pub struct FlagValues {
    texts: BTreeMap<String, String>,
    /// The flags that still have their default.
    defaulted: BTreeSet<String>,
    /// The older names under which flags were set.
    older: BTreeMap<String, String>,
}

impl FlagValues {
    /// The defaults of a list of flags.
    pub fn defaults(table: &[Flag]) -> FlagValues {
        let texts: BTreeMap<String, String> =
            table.iter().filter_map(|f| Some((f.name.to_owned(), f.default?.to_owned()))).collect();
        FlagValues { defaulted: texts.keys().cloned().collect(), texts, older: BTreeMap::new() }
    }

    /// Sets a flag.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.texts.insert(name.to_owned(), value.into());
        self.defaulted.remove(name);
        self.older.remove(name);
    }

    /// Removes the value of a flag that has no default.
    pub fn unset(&mut self, name: &str) {
        self.texts.remove(name);
        self.older.remove(name);
    }

    /// Sets a flag that was given under an older name.
    pub fn set_under(&mut self, name: &str, older: &str, value: impl Into<String>) {
        self.set(name, value);
        self.older.insert(name.to_owned(), older.to_owned());
    }

    /// The value as text.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }

    /// The text that the user gave, as opposed to the default.
    pub fn given(&self, name: &str) -> Option<&str> {
        if self.defaulted.contains(name) { None } else { self.text(name) }
    }

    /// All flags with a value, as in `/state` and `/flags`. Mesos: each under the name by which it was given.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.texts.iter().map(|(name, value)| (self.older.get(name).unwrap_or(name).as_str(), value.as_str()))
    }
}

/// Returns an error if there are invalid flags. Its message lists all of them, so that an operator can correct them at once.
///
/// # Errors
/// There is an invalid flag. The error is that of the first, with the others appended.
pub fn refuse_all(errors: impl IntoIterator<Item = BadFlag>) -> Result<(), BadFlag> {
    let mut errors = errors.into_iter();
    let Some(mut first) = errors.next() else { return Ok(()) };
    for other in errors {
        first.why.push_str(&format!("\n{other}"));
    }
    Err(first)
}

/// Collects errors for flags that protect or change a Mesos cluster and are not supported: ignoring them silently would
/// be dangerous. A boolean in `table` is refused if it is true, any other flag if it has a value; `refuse` creates the
/// error for the latter.
pub fn unsupported(
    values: &FlagValues,
    table: &[Flag],
    refuse: impl Fn(&str, &str) -> BadFlag,
) -> Result<Vec<BadFlag>, BadFlag> {
    let mut errors = Vec::new();
    for flag in table {
        let Some(text) = values.given(flag.name) else { continue };
        if flag.form != FlagType::Bool {
            if !text.is_empty() {
                errors.push(refuse(flag.name, text));
            }
        } else if bool::parse(text).map_err(|why| invalid_flag(flag.name, text, &why))? {
            let why = "this protection is not supported yet; leave the flag out";
            errors.push(invalid_flag(flag.name, "true", why));
        }
    }
    Ok(errors)
}

/// Creates the error for an invalid value.
pub fn invalid_flag(flag: &str, value: &str, why: &str) -> BadFlag {
    BadFlag { flag: flag.to_owned(), value: value.to_owned(), why: why.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &[Flag] = &[
        Flag::new("port", FlagType::Number, Some("5050"), "Port."),
        Flag::new("work_dir", FlagType::Path, None, "Where state lives."),
        Flag::new("strict", FlagType::Bool, Some("true"), "Strict."),
    ];

    #[test]
    fn flags_are_displayed_under_the_alias_used() {
        let mut values = FlagValues::defaults(TABLE);
        values.set_under("port", "door", "1");
        assert_eq!(values.text("port"), Some("1"));
        assert_eq!(values.iter().collect::<Vec<_>>(), [("door", "1"), ("strict", "true")]);
        values.set("port", "2");
        assert_eq!(values.iter().collect::<Vec<_>>(), [("port", "2"), ("strict", "true")]);
    }
}

//! Names all unknown and unsupported flags in one error, so that an old configuration needs only one round of edits.

use std::ffi::OsString;

use clap::{Arg, Command};
use model::flags::{BadFlag, FlagValues};
use model::text::nearest;

use super::{BadUsage, FlagSet, FoundValues};

/// A command's check for flags that it knows but doesn't support.
pub(super) type RefuseUnsupported = fn(&FlagValues) -> Result<(), BadFlag>;

impl FlagSet {
    /// Adds the result of this check to the error about unknown flags. If no flag is unknown, the check isn't run here,
    /// and the command has to call it.
    pub const fn refusing(self, refuse_unsupported: RefuseUnsupported) -> FlagSet {
        FlagSet { refuse_unsupported, ..self }
    }

    /// The message about an unknown name in `source`, which is a file or an argument.
    pub(super) fn unknown(&self, source: &str, name: &str) -> String {
        if let Some(why) = self.refusal(name) {
            return format!("{source}: --{name} {why}");
        }
        match nearest(name, self.names()) {
            Some(suggestion) => format!("{source}: there is no flag '{name}'; did you mean '{suggestion}'?"),
            None => format!("{source}: there is no flag '{name}'; remove it, or see --help for the names"),
        }
    }

    /// Fails if any flag was refused, and then also lists the unsupported ones.
    pub(super) fn check_refused(&self, found: &FoundValues) -> Result<(), BadUsage> {
        if found.refused.is_empty() {
            return Ok(());
        }
        let unsupported =
            self.values(found).ok().and_then(|flags| (self.refuse_unsupported)(&flags.values).err());
        let lines = found.refused.iter().cloned().chain(unsupported.map(|bad| bad.to_string()));
        Err(BadUsage::Refused(lines.collect()))
    }
}

/// Removes the flags that `command` doesn't have from normalised arguments, with their values, and returns their names.
pub fn take_unknown(command: &Command, arguments: &mut Vec<OsString>) -> Vec<String> {
    let is_known = |name: &str| {
        let has_name = |arg: &Arg| {
            arg.get_long() == Some(name)
                || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
        };
        ["help", "version"].contains(&name) || command.get_arguments().any(has_name)
    };

    let mut unknown = Vec::new();
    let mut words = std::mem::take(arguments).into_iter().peekable();
    while let Some(word) = words.next_if(|word| word != "--") {
        let flag = word.to_str().and_then(|word| word.strip_prefix("--"));
        let name = flag.and_then(|flag| flag.split('=').next());
        let Some(name) = name.filter(|name| !is_known(name)) else {
            arguments.push(word);
            continue;
        };

        // Without `=`, the value may be the next word.
        if flag == Some(name) {
            words.next_if(|value| !value.to_string_lossy().starts_with('-'));
        }
        unknown.push(name.to_owned());
    }

    arguments.extend(words);
    unknown
}

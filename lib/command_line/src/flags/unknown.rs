//! Names all unknown and unsupported flags in one error, so that an old configuration needs only one round of edits.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::{Arg, Command};
use model::flags::{BadFlag, Flag, FlagValues};
use model::text::nearest;

use super::{BadUsage, FlagSet, FoundValues, names};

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

        let mut suggestions = self.similar_flags(name);
        if suggestions.is_empty() {
            suggestions.extend(nearest(name, self.names()));
        }
        if suggestions.is_empty() {
            return format!("{source}: there is no flag '{name}'; remove it, or see --help for the names");
        }
        format!(
            "{source}: there is no flag '{name}'; did you mean '{}'?",
            Vec::from_iter(suggestions).join("' or '")
        )
    }

    /// The flags that an unknown name probably stands for. Only those with the closest likeness are returned.
    pub(super) fn similar_flags(&self, name: &str) -> BTreeSet<&'static str> {
        let flags_by = |is_alike: Likeness| -> BTreeSet<_> {
            let is_meant = |flag: &&Flag| names(flag).any(|known| is_alike(&words(name), &words(known)));
            self.rows().filter(is_meant).map(|flag| flag.name).collect()
        };
        let likenesses: [Likeness; 3] = [is_misspelt, has_another_word, has_a_word_more_or_less];
        likenesses.into_iter().map(flags_by).find(|flags| !flags.is_empty()).unwrap_or_default()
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

/// Compares the words of a given name with those of a flag.
type Likeness = fn(&[&str], &[&str]) -> bool;

pub(super) fn words(name: &str) -> Vec<&str> {
    name.split(['_', '.', '-']).collect()
}

/// Whether only separators differ, or a few letters of the words.
pub(super) fn is_misspelt(given: &[&str], flag: &[&str]) -> bool {
    let is_near = |(given, word): (&&str, &&str)| nearest(given, std::iter::once(*word)).is_some();
    given.concat() == flag.concat() || (given.len() == flag.len() && given.iter().zip(flag).all(is_near))
}

pub(super) fn has_another_word(given: &[&str], flag: &[&str]) -> bool {
    let differences = given.iter().zip(flag).filter(|(given, word)| given != word).count();
    given.len() > 1 && given.len() == flag.len() && differences == 1
}

fn has_a_word_more_or_less(given: &[&str], flag: &[&str]) -> bool {
    let (short, long) = if given.len() < flag.len() { (given, flag) } else { (flag, given) };
    let is_extra = |index: usize| long[..index].iter().chain(&long[index + 1..]).eq(short);
    given.len() > 1 && (0..long.len()).any(is_extra)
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

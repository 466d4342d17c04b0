//! The flags that a command passes on to its components, such as `--chronos.slack_url` of `tepui server`.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Arg, ArgAction, ArgMatches, Command};
use model::flags::Flag;

use super::{FlagSet, negated};

#[derive(Debug)]
pub struct ComponentFlags {
    pub accepted: Vec<ComponentFlag>,
    /// For a name that the command doesn't have: the rest of the sentence that refuses it. A variable with such a name
    /// is ignored if another command reads it.
    pub refused: BTreeMap<String, String>,
    /// The only flags of the command that `MESOS_*` variables set.
    pub from_mesos_variables: BTreeSet<&'static str>,
}

#[derive(Debug)]
pub struct ComponentFlag {
    pub flag: Flag,
    pub heading: &'static str,
    /// Whether `--help` shows it, and not only `--help_all`.
    pub is_important: bool,
}

impl FlagSet {
    pub const fn with_components(self, components: fn() -> &'static ComponentFlags) -> FlagSet {
        FlagSet { components: Some(components), ..self }
    }

    pub(super) fn component_flags(&self) -> &'static [ComponentFlag] {
        self.components.map_or(&[], |components| &components().accepted)
    }

    /// The refused names with their reasons, except those that the command has as flags.
    fn refused(&self) -> impl Iterator<Item = (&'static String, &'static String)> {
        let refusals = self.components.into_iter().flat_map(|components| &components().refused);
        refusals.filter(|(name, _)| self.row(name).is_none())
    }

    /// Whether a `MESOS_*` variable may set this flag. A command with components allows that only for the listed flags.
    pub(super) fn reads_mesos_variable(&self, name: &str) -> bool {
        self.components.is_none_or(|components| {
            !name.contains('.')
                && self.row(name).is_some_and(|flag| components().from_mesos_variables.contains(flag.name))
        })
    }

    /// Sorts the components' flags into the help, and adds the refused ones.
    pub(super) fn add_components(&self, command: Command) -> Command {
        if self.components.is_none() {
            return command;
        }
        let with_heading =
            |arg: Arg| match self.component_flags().iter().find(|row| arg.get_id() == row.flag.name) {
                Some(row) => arg.help_heading(row.heading).hide_short_help(!row.is_important),
                None => arg,
            };
        let refused = self
            .refused()
            .map(|(name, _)| Arg::new(name).long(name).alias(negated(name)).hide(true).num_args(0..=1));
        let help_arg = |name: &'static str| Arg::new(name).long(name);
        command
            .mut_args(with_heading)
            .args(refused)
            .disable_help_flag(true)
            .arg(help_arg("help").short('h').action(ArgAction::HelpShort).help("Print help"))
            .arg(
                help_arg("help_all")
                    .action(ArgAction::HelpLong)
                    .help("Print help with all flags of all components"),
            )
    }

    /// The messages about the refused flags in a command line.
    pub(super) fn refused_in(&self, matches: &ArgMatches) -> Vec<String> {
        let used_flags = self.refused().filter(|(name, _)| matches.contains_id(name));
        used_flags.map(|(name, why)| format!("--{name} {why}")).collect()
    }

    pub(super) fn refusal(&self, name: &str) -> Option<&'static String> {
        self.components?().refused.get(name)
    }
}

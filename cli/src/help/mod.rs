//! Arranges the help: the lists of commands, and the order of each command's examples and flags.

mod command_lists;
mod leads;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;

use std::ffi::OsString;

use clap::{Arg, Command};
use command_line::flags::CONNECTION_HEADING;

pub use self::command_lists::with_overview;
use self::leads::{LEADS, Lead};

/// Flags that a login makes unnecessary, except for the daemons.
const ADDRESS_FLAGS: [&str; 3] = ["master", "marathon", "chronos"];
/// The commands for which an address is a part of the configuration.
const DAEMONS: [&str; 9] =
    ["dev", "server", "agent", "adopt", "master", "marathon", "chronos", "dns", "gateway"];
const MORE_HEADING: &str = "More options";
/// clap's own layout, with `before_help` below the usage.
const EXAMPLES_FIRST: &str = "{about}\n\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

/// The program with the help that the arguments ask for. Other command lines don't pay for the work.
pub fn arranged(mut program: Command, arguments: &[OsString]) -> Command {
    let has = |flag: &str| arguments.iter().any(|word| word == flag);
    if !["-h", "--help", "--help_all", "help"].into_iter().any(has) {
        return program;
    }

    if has("--help_all") {
        program = command_lists::with_all_commands(program);
    }
    program.mut_subcommands(|command| arrange(command, "", has("-h")))
}

fn arrange(mut command: Command, parent: &str, is_short: bool) -> Command {
    let path = format!("{parent} {}", command.get_name()).trim_start().to_owned();
    command = command.mut_subcommands(|subcommand| arrange(subcommand, &path, is_short));

    let is_daemon = path.split(' ').next().is_some_and(|name| DAEMONS.contains(&name));
    let connection_flags: Vec<clap::Id> = command
        .get_arguments()
        .filter(|flag| is_for_connections(flag, is_daemon))
        .map(|flag| flag.get_id().clone())
        .collect();
    if let Some(lead) = LEADS.iter().find(|lead| lead.command == path) {
        command = with_lead(command, lead);
    }

    // clap's own short help doesn't fit, since it would give `--help` three lines for each flag.
    if is_short && !connection_flags.is_empty() {
        let text = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
        command =
            command.after_help(format!("{text}--help also lists the flags for connections and logging."));
    }

    // clap orders the headings by their first flags, and `mut_arg` makes a flag the last.
    for id in connection_flags {
        command = command.mut_arg(id, |flag| {
            let is_hidden = is_short || flag.is_hide_set();
            flag.help_heading(CONNECTION_HEADING).hide(is_hidden)
        });
    }
    command
}

fn is_for_connections(flag: &Arg, is_daemon: bool) -> bool {
    flag.get_help_heading() == Some(CONNECTION_HEADING)
        || (!is_daemon && flag.get_long().is_some_and(|name| ADDRESS_FLAGS.contains(&name)))
}

/// Puts the examples first, and the flags that aren't common under a heading of their own.
fn with_lead(command: Command, lead: &Lead) -> Command {
    let heading = if lead.examples.len() == 1 { "Example" } else { "Examples" };
    let examples = format!("{heading}:\n  {}", lead.examples.join("\n  "));
    let command = command.before_help(examples).help_template(EXAMPLES_FIRST);
    if lead.flags.is_empty() {
        return command;
    }

    command.mut_args(|flag| {
        let Some(name) = flag.get_long() else { return flag };
        match lead.flags.split(' ').position(|common| common == name) {
            Some(place) => flag.display_order(place),
            None if flag.get_help_heading().is_none() => flag.help_heading(MORE_HEADING),
            None => flag,
        }
    })
}

//! Arranges the help: the list of commands, and the flags that `-h` leaves out.

use clap::{Arg, Command};
use command_line::flags::CONNECTION_HEADING;
use command_line::names::SHORT;

use crate::table::GROUPS;

/// The commands that the help starts with, in the order in which a new user needs them.
const EVERYDAY: [&str; 12] =
    ["dev", "login", "apply", "diff", "rollback", "compose", "run", "ps", "logs", "exec", "secret", "status"];
/// Flags that a login makes unnecessary, except for the daemons.
const ADDRESS_FLAGS: [&str; 3] = ["master", "marathon", "chronos"];
/// The commands for which an address is a part of the configuration.
const DAEMONS: [&str; 9] =
    ["dev", "server", "agent", "adopt", "master", "marathon", "chronos", "dns", "gateway"];

/// Lists the everyday commands, and then the others by group; clap has only one heading for all.
pub fn command_list(program: &Command) -> String {
    let mut sections = vec![("Everyday commands", EVERYDAY.to_vec())];
    for group in GROUPS {
        let names = group.entries.iter().map(|entry| entry.name);
        sections.push((group.heading, names.filter(|name| !EVERYDAY.contains(name)).collect()));
    }
    let width = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let mut text = String::new();
    for (heading, names) in sections {
        let row = |name: &str| Some(format!("  {name:width$}  {}\n", summary(program, name)?));
        let rows: String = names.into_iter().filter_map(row).collect();
        if !rows.is_empty() {
            text += &format!("{heading}:\n{rows}\n");
        }
    }
    text
}

/// What a command or a short form does; none if it is hidden.
fn summary(program: &Command, name: &str) -> Option<String> {
    let command = match SHORT.iter().find(|(short, _)| *short == name) {
        Some((_, subcommand)) => program.find_subcommand("task")?.find_subcommand(subcommand)?,
        None => program.find_subcommand(name)?,
    };
    if command.is_hide_set() { None } else { command.get_about().map(ToString::to_string) }
}

/// The program as `-h` describes it: without the flags for connections, and the addresses of daemons.
///
/// clap's own short help doesn't fit, since it would give `--help` three lines for each flag.
pub fn shortened(program: Command) -> Command {
    program.mut_subcommands(|command| {
        let is_daemon = DAEMONS.contains(&command.get_name());
        without_connection_flags(command, is_daemon)
    })
}

fn without_connection_flags(command: Command, is_daemon: bool) -> Command {
    let command = command.mut_subcommands(|subcommand| without_connection_flags(subcommand, is_daemon));
    let is_left_out = |flag: &Arg| {
        flag.get_help_heading() == Some(CONNECTION_HEADING)
            || (!is_daemon && flag.get_long().is_some_and(|name| ADDRESS_FLAGS.contains(&name)))
    };
    if !command.get_arguments().any(is_left_out) {
        return command;
    }
    let text = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    command
        .mut_args(|flag| if is_left_out(&flag) { flag.hide(true) } else { flag })
        .after_help(format!("{text}--help also lists the flags for connections and logging."))
}

#[cfg(test)]
#[cfg(feature = "server")]
mod tests {
    use command_line::flags::BadUsage;
    use command_line::invocation::{CommandError, Invocation};

    use super::*;
    use crate::dispatch::{run, tepui};

    fn help(line: &str) -> String {
        match run(&Invocation::read(line.split(' ').map(Into::into).collect())) {
            Err(CommandError::Usage(BadUsage::CommandLine(help))) if help.exit_code() == 0 => {
                help.to_string()
            }
            _ => panic!("{line} prints no help"),
        }
    }

    #[test]
    fn the_everyday_commands_come_first_and_each_command_is_listed_once() {
        let help = help("tepui --help");
        let rows = help.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let names: Vec<_> = rows.collect();
        assert_eq!(names[..EVERYDAY.len()], EVERYDAY);
        for command in tepui().get_subcommands() {
            let count = names.iter().filter(|name| **name == command.get_name()).count();
            assert_eq!(count, usize::from(!command.is_hide_set()), "{command}");
        }
    }

    #[test]
    fn only_the_long_help_has_the_flags_for_connections() {
        for (command, own_flag) in [("apply", "--prune"), ("ps", "--all"), ("run", "--detach")] {
            let (short, long) =
                (help(&format!("tepui {command} -h")), help(&format!("tepui {command} --help")));
            assert!(short.contains(own_flag) && long.contains(own_flag), "{short}");
            for flag in ["--master <", "--ssl_dir <", "--log_format <"] {
                assert!(!short.contains(flag) && long.contains(flag), "{command} {flag}");
            }
        }
        assert!(help("tepui agent -h").contains("--master <"));
    }
}

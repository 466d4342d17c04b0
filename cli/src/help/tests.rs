//! Reads the help as the program prints it.

use command_line::flags::BadUsage;
use command_line::invocation::{CommandError, Invocation};

use super::*;
use crate::dispatch::{run, tepui, tepui_for};

/// The lines of a large terminal window.
const SCREEN: usize = 40;
/// A longer list needs its common flags first.
const FEW_FLAGS: usize = 20;

fn help(line: &str) -> String {
    match run(&Invocation::read(line.split(' ').map(Into::into).collect())) {
        Err(CommandError::Usage(BadUsage::CommandLine(help))) if help.exit_code() == 0 => help.to_string(),
        _ => panic!("{line} prints no help"),
    }
}

fn described(help: &str) -> Vec<&str> {
    help.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect()
}

/// The long names under the heading `Options`.
fn first_flags(help: &str) -> Vec<&str> {
    let section = help.split("\n\n").find(|section| section.starts_with("Options:")).unwrap();
    let rows = section.lines().filter(|line| line.get(..7).is_some_and(|start| start.contains('-')));
    rows.filter_map(|row| row.split_once("--")?.1.split([' ', '[', '=']).next()).collect()
}

#[test]
fn the_overview_fits_a_screen_and_begins_with_the_everyday_commands() {
    let help = help("tepui --help");
    assert!(help.lines().count() <= SCREEN, "{help}");
    assert_eq!(described(&help)[..4], ["apply", "diff", "rollback", "compose"]);

    let words: Vec<&str> = help.split([' ', ',', '\n']).collect();
    let for_mesos = |heading: &str| heading == "Mesos" || heading.starts_with("Separate daemons");
    let program = tepui();
    for group in crate::table::GROUPS.iter().filter(|group| !for_mesos(group.heading)) {
        for entry in group.entries {
            let is_hidden = program.find_subcommand(entry.name).unwrap().is_hide_set();
            assert!(is_hidden || words.contains(&entry.name), "{} is missing", entry.name);
        }
    }
}

#[test]
fn the_full_list_has_each_command_once() {
    let help = help("tepui --help_all");
    let names = described(&help);
    for command in tepui().get_subcommands() {
        let count = names.iter().filter(|name| **name == command.get_name()).count();
        assert_eq!(count, usize::from(!command.is_hide_set()), "{command}");
    }
}

#[test]
fn examples_and_common_flags_come_first() {
    for lead in LEADS {
        let help = help(&format!("tepui {} --help", lead.command));
        let example = help.find(lead.examples[0]).unwrap_or_else(|| panic!("{help}"));
        assert!(example < help.find("\nOptions:").unwrap(), "{help}");

        let common: Vec<&str> = lead.flags.split_whitespace().collect();
        assert_eq!(first_flags(&help)[..common.len()], common, "{}", lead.command);
        assert!(help.rfind(MORE_HEADING) <= help.find(CONNECTION_HEADING), "{help}");
    }
}

#[test]
fn no_help_begins_with_a_long_list_of_flags() {
    let program = tepui();
    let mut paths = Vec::new();
    for command in program.get_subcommands().filter(|command| !command.is_hide_set()) {
        paths.push(command.get_name().to_owned());
        let subcommands = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
        paths.extend(
            subcommands.map(|subcommand| format!("{} {}", command.get_name(), subcommand.get_name())),
        );
    }

    paths.retain(|path| first_flags(&help(&format!("tepui {path} --help"))).len() > FEW_FLAGS);
    assert!(paths.is_empty(), "add their common flags to leads.rs: {paths:?}");
}

#[test]
fn the_examples_are_valid_command_lines() {
    for example in LEADS.iter().flat_map(|lead| lead.examples) {
        let command = example[example.find("tepui ").unwrap()..].split(['#', '|', '>', ')']).next().unwrap();
        let words = shlex::split(command).unwrap();
        let arguments = Invocation::read(words.into_iter().map(Into::into).collect()).arguments;
        let parsed = tepui_for(&arguments).try_get_matches_from(&arguments);
        parsed.unwrap_or_else(|error| panic!("{example}: {error}"));
    }
}

#[test]
fn only_the_long_help_has_the_flags_for_connections() {
    for (command, own_flag) in [("apply", "--prune"), ("ps", "--all"), ("run", "--detach")] {
        let (short, long) = (help(&format!("tepui {command} -h")), help(&format!("tepui {command} --help")));
        assert!(short.contains(own_flag) && long.contains(own_flag), "{short}");
        for flag in ["--master <", "--ssl_dir <", "--log_format <"] {
            assert!(!short.contains(flag) && long.contains(flag), "{command} {flag}");
        }
    }
    assert!(help("tepui agent -h").contains("--master <"));
}

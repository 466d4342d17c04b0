//! The lists of commands in `tepui --help` and `tepui --help_all`. clap has only one heading for all commands.

use clap::{Arg, ArgAction, Command};
use command_line::names::SHORT;

use crate::table::GROUPS;

/// The commands that `--help` describes, by heading.
const DESCRIBED: [(&str, &str); 3] = [
    ("Everyday commands", "apply diff rollback compose status logs exec run ps secret volume image app job"),
    ("Hosts", "server agent agents dev"),
    ("Clusters and teams", "login context token team"),
];
/// The commands that `--help` only names.
const NAMED: [(&str, &str); 3] = [
    ("Cluster state", "backup restore recover servers uninstall"),
    ("Access", "user access policy claim key audit"),
    ("Other", "task delete port-forward network completion schema"),
];

/// The program with the short list of commands.
pub fn with_overview(program: Command) -> Command {
    let mut list = String::new();
    for (heading, names) in DESCRIBED {
        list += &section(&program, heading, names.split(' '));
    }
    for (heading, names) in NAMED {
        let available: Vec<&str> =
            names.split(' ').filter(|name| summary(&program, name).is_some()).collect();
        list += &format!("{heading}: {}\n", available.join(", "));
    }

    let first_step = if cfg!(feature = "server") { "dev" } else { "login --join=TOKEN" };
    program
        .arg(Arg::new("help_all").long("help_all").action(ArgAction::Help).help("Print help with all commands"))
        .help_template(format!(
            "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}\n\
             `tepui COMMAND --help` describes a command, and `tepui --help_all` also lists those for Mesos and separate \
             daemons.\nTo start: `tepui {first_step}`, then `tepui run alpine echo hello`."
        ))
}

/// The program with the list of all commands.
pub(super) fn with_all_commands(program: Command) -> Command {
    let list: String = GROUPS
        .iter()
        .map(|group| section(&program, group.heading, group.entries.iter().map(|entry| entry.name)))
        .collect();
    let short_forms: Vec<&str> = SHORT.iter().map(|(short, _)| *short).collect();

    program.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}Short for `tepui task …`: {}.\n\nOptions:\n{{options}}\n\n\
         Flags can also be set by environment variables (TEPUI_WORK_DIR, MESOS_WORK_DIR) or by files in a directory \
         (--config_dir). A value file:///path is read from that file. Dashes and underscores in flag names are the same.",
        short_forms.join(", ")
    ))
}

/// A heading and a row for each command; empty if this build has none of them.
fn section<'a>(program: &Command, heading: &str, names: impl Iterator<Item = &'a str>) -> String {
    let width = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let row = |name: &str| Some(format!("  {name:width$}  {}\n", summary(program, name)?));
    let rows: String = names.filter_map(row).collect();
    if rows.is_empty() { rows } else { format!("{heading}:\n{rows}\n") }
}

/// What a command or a short form does; none if it is hidden.
fn summary(program: &Command, name: &str) -> Option<String> {
    let command = match SHORT.iter().find(|(short, _)| *short == name) {
        Some((_, subcommand)) => program.find_subcommand("task")?.find_subcommand(subcommand)?,
        None => program.find_subcommand(name)?,
    };
    if command.is_hide_set() { None } else { command.get_about().map(ToString::to_string) }
}

//! Parses the command line, and calls the command that it names.

use std::ffi::OsString;

use authority::JoinToken;
use clap::error::ErrorKind;
use clap::{ArgMatches, Command};
use command_line::flags::{BadUsage, take_unknown};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};
use command_line::names;

use crate::table::{Entry, entries};
use crate::{docker_syntax, help, tips};

/// The commands that take over configurations of Mesos and its schedulers. Each begins by reading its flags.
const DAEMONS: [&str; 4] = ["master", "agent", "marathon", "chronos"];

/// Parses the command line and runs the command.
pub fn run(invocation: &Invocation) -> CommandResult {
    refuse_stray_token(&invocation.arguments)?;
    let mut invocation = invocation.clone();
    invocation.program = tepui;
    docker_syntax::rewrite(&mut invocation.arguments);
    let mut matches =
        read(&invocation).map_err(|error| all_refused_flags(&invocation, &error).unwrap_or(error.into()))?;
    // The words of a command to run must arrive as typed. If any of them was rewritten, restore it and parse again.
    if let Some(restored) = invocation.with_last_as_typed(count_argv(&matches)) {
        matches = read(&restored)?;
        invocation = restored;
    }
    let (name, matches) = matches.subcommand().expect("clap asks for a subcommand");
    let entry = entries().find(|entry| entry.name == name).expect("clap knows only these");
    (entry.run)(&invocation, matches)
}

/// The error about all unknown and unsupported flags of a daemon, if there are several. clap stops at the first.
fn all_refused_flags(invocation: &Invocation, error: &clap::Error) -> Option<CommandError> {
    let name = invocation.arguments.get(1)?.to_str()?;
    if error.kind() != ErrorKind::UnknownArgument || !DAEMONS.contains(&name) {
        return None;
    }
    // Run the daemon without the unknown flags: it refuses them with the unsupported ones when it reads its flags.
    let mut reduced = invocation.clone();
    reduced.unknown_flags =
        take_unknown(tepui_for(&invocation.arguments).find_subcommand(name)?, &mut reduced.arguments);
    let matches = read(&reduced).ok()?;
    let matches = matches.subcommand_matches(name)?;
    if reduced.unknown_flags.is_empty() || matches.subcommand().is_some() {
        return None;
    }
    let error = (entries().find(|entry| entry.name == name)?.run)(&reduced, matches).err()?;
    matches!(&error, CommandError::Usage(BadUsage::Refused(refused)) if refused.len() > 1).then_some(error)
}

/// Refuses a token that is not the value of `--join`, before a message about a bad argument can repeat it.
fn refuse_stray_token(arguments: &[OsString]) -> Result<(), CommandError> {
    let words: Vec<_> = arguments.iter().map(|word| word.to_string_lossy()).collect();
    if !words.get(1).is_some_and(|command| ["agent", "server", "login"].contains(&command.as_ref())) {
        return Ok(());
    }
    for pair in words.windows(2) {
        // A value is either joined to its flag by `=`, or follows it as the next word.
        let (flag, value) = pair[1].split_once('=').unwrap_or((&pair[0], &pair[1]));
        if flag != "--join" && value.parse::<JoinToken>().is_ok() {
            return Err(usage("a join token must be given as --join=TOKEN"));
        }
    }
    Ok(())
}

/// Parses the arguments with clap, and adds tepui's tips to its errors.
fn read(invocation: &Invocation) -> Result<ArgMatches, clap::Error> {
    let program = help::arranged(tepui_for(&invocation.arguments), &invocation.arguments);
    program.try_get_matches_from(&invocation.arguments).map_err(|error| {
        let words = invocation.arguments.iter().skip(1).map(|word| word.to_string_lossy().into_owned());
        tips::improve(error, &tepui_for(&invocation.arguments), &words.collect::<Vec<_>>())
    })
}

/// Number of arguments at the end that are a command to run.
fn count_argv(matches: &ArgMatches) -> usize {
    match matches.subcommand() {
        Some((_, matches)) => count_argv(matches),
        None => matches.try_get_many::<String>("argv").ok().flatten().map_or(0, |words| words.len()),
    }
}

/// The program with all of its commands.
pub fn tepui() -> Command {
    help::with_overview(tepui_with(entries()))
}

/// The program with only the command that the arguments name, or else with all. Building the flags of all commands
/// would double the start-up time.
pub fn tepui_for(arguments: &[OsString]) -> Command {
    let selected = entries().find(|entry| arguments.get(1).is_some_and(|word| word == entry.name));
    selected.map_or_else(tepui, |entry| tepui_with(std::iter::once(entry)))
}

fn tepui_with(entries: impl Iterator<Item = &'static Entry>) -> Command {
    let version = match env!("TEPUI_COMMIT") {
        "" => env!("CARGO_PKG_VERSION").to_owned(),
        commit => format!("{} ({commit:.12})", env!("CARGO_PKG_VERSION")),
    };
    let commands = entries.map(|entry| (entry.describe)(names::command(entry.name).version(version.clone())));
    Command::new("tepui")
        .version(version.clone())
        .about(
            "tepui is a container orchestrator in one Rust binary. It runs apps, scheduled jobs and Compose files on a \
             pool of Linux machines, and replaces Apache Mesos.",
        )
        .subcommand_required(true)
        .arg_required_else_help(true)
        .propagate_version(true)
        .subcommands(commands)
}

#[cfg(test)]
#[cfg(feature = "server")]
mod tests {
    use super::*;

    /// Command lines as scripts and images contain them.
    #[test]
    fn command_lines_of_marathon_chronos_and_mesos_dns_are_parsed() {
        for line in [
            "marathon --master a:1 --zk zk://a/b --task_launch_timeout 300000 --checkpoint --http_port 1 --http_port=2",
            "marathon -Duser.dir=/x -J-server --zk_compression --revive_offers_for_new_apps --max_instances_per_offer 100",
            "marathon --disable_metrics --internal_store_backend=zk --no-logger --event_subscriber http_callback",
            "marathon run_jar --master zk://a:1/mesos --zk_hosts a:1 --zk_state /marathon --killsPerBatch 9",
            "chronos run_jar --master zk://a:1/mesos --zk_hosts a:1 --http_port 4400 --cassandra_port 9042",
            "mesos-dns -v=2 -logtostderr -stderrthreshold INFO -config=/a.json",
            "mesos-dns -v -config /a.json -config /b.json",
        ] {
            let invocation = Invocation::read(line.split_whitespace().map(OsString::from).collect());
            let read = tepui_for(&invocation.arguments).try_get_matches_from(&invocation.arguments);
            read.unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn every_command_is_well_formed_and_has_help() {
        tepui().debug_assert();
        for entry in entries() {
            for flag in ["--help", "--version"] {
                let error = tepui().try_get_matches_from(["tepui", entry.name, flag]).unwrap_err();
                assert_eq!(error.exit_code(), 0, "{} {flag}", entry.name);
                let arguments = ["tepui", entry.name, flag].map(OsString::from);
                let alone = tepui_for(&arguments).try_get_matches_from(&arguments).unwrap_err();
                assert_eq!(alone.to_string(), error.to_string(), "without the other commands");
            }
        }
    }

    /// All commands and subcommands, with their full names.
    fn all_commands(command: &Command, parent: &str) -> Vec<(String, Command)> {
        let name = format!("{parent} {}", command.get_name()).trim().to_owned();
        let mut all: Vec<_> =
            command.get_subcommands().flat_map(|child| all_commands(child, &name)).collect();
        all.push((name, command.clone()));
        all
    }

    #[test]
    fn every_flag_value_has_a_specific_placeholder() {
        let mut unnamed = std::collections::BTreeSet::new();
        for (_, command) in all_commands(&tepui(), "") {
            let is_unnamed = |arg: &&clap::Arg| arg.get_value_names().is_some_and(|names| names[0] == "TEXT");
            unnamed.extend(command.get_arguments().filter(is_unnamed).map(|arg| arg.get_id().to_string()));
        }
        assert!(unnamed.is_empty(), "add these to lib/command_line/src/flags/value_names.rs: {unnamed:?}");
    }

    /// Objects are shown and deleted. Only hosts are removed, since they continue to exist.
    #[test]
    fn each_action_has_one_verb() {
        let synonyms = ["remove", "rm", "destroy", "inspect", "describe", "get", "ls", "add"];
        let mut found = all_commands(&tepui(), "");
        found.retain(|(_, command)| synonyms.contains(&command.get_name()));
        let names: Vec<_> = found.into_iter().map(|(name, _)| name).collect();
        assert_eq!(
            names,
            ["tepui agents remove", "tepui servers remove", "tepui user remove", "tepui ca remove"]
        );
    }

    #[test]
    fn former_verbs_are_hidden_aliases() {
        let program = tepui();
        let deleted =
            ["network", "image", "quota", "policy", "context"].map(|noun| (noun, "remove", "delete"));
        let shown = ["network", "image"].map(|noun| (noun, "inspect", "show"));
        for (noun, former, verb) in deleted.into_iter().chain(shown) {
            let command = program.find_subcommand(noun).unwrap().find_subcommand(former).unwrap();
            assert_eq!(command.get_name(), verb);
            assert_eq!(command.get_visible_aliases().count(), 0);
        }
    }

    #[test]
    fn a_token_is_accepted_only_as_the_value_of_join() {
        let token = format!("tepui-agent@10.0.0.1/{0}.{0}", "s".repeat(43));
        let is_accepted = |line: &str| {
            let words: Vec<_> = line.replace('T', &token).split(' ').map(OsString::from).collect();
            refuse_stray_token(&words).is_ok()
        };
        for line in ["tepui", "tepui agent --join=T", "tepui login --join T", "tepui token revoke T"] {
            assert!(is_accepted(line), "{line}");
        }
        for line in ["tepui agent T", "tepui agent --master=T", "tepui server --join= T", "tepui login T"] {
            assert!(!is_accepted(line), "{line}");
        }
    }
}

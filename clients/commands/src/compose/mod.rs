//! `tepui compose …`: Docker Compose's commands, as a thin layer over those for stacks, apps and tasks.

mod backup;
mod build;
mod config;
mod cp;
mod create;
mod delete;
mod down;
mod earlier_logs;
mod events;
mod exec;
mod history;
mod images;
mod kill;
mod list;
pub(crate) mod logs;
mod one_off;
mod port;
pub(crate) mod project;
mod ps;
mod pull;
mod pull_agents;
mod push;
mod replica;
mod restart;
mod restore;
mod rollback;
mod run;
mod scale;
mod services;
mod start;
mod start_order;
mod stats;
mod stop;
mod template;
mod top;
mod up;
mod version;
mod wait;

use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed};
use command_line::logging::Level;
use command_line::names;
use compose::Options;
use stack::Clients;

use crate::stack::arguments::{add_args, args, default_options, options, warn};
use crate::stack::connect;
use crate::stack::stop_timeout::{self, stop_timeout_argument};

/// A subcommand that needs a cluster. Unlike the members of other groups, it also gets the arguments before its name.
struct Verb {
    name: &'static str,
    flags: FlagSet,
    describe: fn(Command) -> Command,
    run: fn(&Flags, &ArgMatches, &Options) -> CommandResult,
}

macro_rules! verbs {
    ($($name:ident),*) => {
        &[$(Verb { name: stringify!($name), flags: $name::FLAGS, describe: $name::describe, run: $name::run }),*]
    };
}

const VERBS: &[Verb] = verbs![
    up, down, ps, logs, exec, run, restart, stop, start, create, kill, delete, wait, cp, top, stats, port,
    pull, build, push, scale, images, events, list, history, rollback, backup, restore
];

/// A flag without a value that only the command line sets.
fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

/// Flags of Docker Compose that ask for what happens anyway.
fn redundant<const N: usize>(names: [&'static str; N]) -> [Arg; N] {
    names.map(|name| switch(name, "No effect").hide(true))
}

/// A flag that takes its value only after `=`, as in `--orphans=false`.
fn boolean(name: &'static str) -> Arg {
    let flag = Arg::new(name).long(name).value_name("true|false").value_parser(clap::value_parser!(bool));
    flag.num_args(0..=1).require_equals(true).default_missing_value("true")
}

fn services_argument() -> Arg {
    Arg::new("service").num_args(0..).value_name("SERVICE").help("Names of services. Default: all")
}

/// `--format` of the commands that print a table.
fn format_argument() -> Arg {
    let format = Arg::new("format").long("format").value_parser(["table", "json"]).default_value("table");
    format.value_name("FORMAT").help("Output format")
}

fn with_clients<T>(
    flags: &Flags,
    work: impl AsyncFnOnce(&Clients) -> anyhow::Result<T>,
) -> Result<T, CommandError> {
    block_on(async {
        let clients = connect(flags).await?;
        Box::pin(work(&clients)).await.map_err(failed)
    })
}

fn is_json(matches: &ArgMatches) -> bool {
    matches.get_one::<String>("format").is_some_and(|format| format == "json")
}

pub fn describe(command: Command) -> Command {
    // Compose: `up -V` renews volumes, so it must not print the version and succeed.
    let named = |verb: &Verb| names::verb(verb.name).disable_version_flag(true);
    let directory =
        Arg::new("project_directory").long("project_directory").alias("workdir").value_name("PATH");
    command
        .about("Manage the project in this directory with the commands of Docker Compose")
        .args(args())
        .arg(
            directory.help(
                "Base of relative paths, .env and the default name. Default: the first file's directory",
            ),
        )
        .args(["ansi", "progress"].map(|name| Arg::new(name).long(name).hide(true)))
        .arg(Arg::new("parallel").long("parallel").allow_negative_numbers(true).hide(true))
        .arg(Arg::new("short_version").short('v').action(ArgAction::Version).hide(true))
        .args(redundant(["all_resources", "compatibility", "no_ansi", "verbose"]))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(VERBS.iter().map(|verb| (verb.describe)(verb.flags.add_to(named(verb)))))
        .subcommands([config::command(), version::command()])
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let (name, verb_matches) = matches.subcommand().expect("clap asks for a subcommand");
    if name == "version" {
        return version::run(verb_matches);
    }

    let mut options = options(matches)?;
    options.project_directory = matches.get_one::<String>("project_directory").map(PathBuf::from);
    // `config` is the only other subcommand that isn't in `VERBS`.
    let Some(verb) = VERBS.iter().find(|verb| verb.name == name) else {
        add_args(&mut options, verb_matches);
        return config::run(verb_matches, &options);
    };
    // Standard input is read once here, because some verbs load the project twice.
    if options.files.iter().any(|path| path == Path::new("-")) {
        options.stdin = Some(compose::read(Path::new("-")).map_err(failed)?);
    }

    let mut flags = invocation.flags(&verb.flags, verb_matches, Level::Command)?;
    stop_timeout::add_to_flags(verb_matches, &mut flags);
    (verb.run)(&flags, verb_matches, &options)
}

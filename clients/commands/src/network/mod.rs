//! `tepui network …`: manages overlay networks across agents, one file for each command.

mod create;
mod delete;
mod encryption;
mod explain;
mod list;
pub(crate) mod separation;
mod show;

use clap::{Arg, ArgMatches, Command};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation};

const COMMANDS: &[Member] = members![list, create, show, delete, explain, encryption];

pub fn describe(command: Command) -> Command {
    group::describe(command, "Create and inspect overlay networks, which span all agents", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn network_argument() -> Arg {
    Arg::new("network").required(true).value_name("NETWORK").help("Name of the network")
}

fn network_of(matches: &ArgMatches) -> &str {
    matches.get_one::<String>("network").map_or("", String::as_str).trim()
}

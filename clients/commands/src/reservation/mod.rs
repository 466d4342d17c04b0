//! `tepui reservation …`: shows and releases reservations and persistent volumes, one file for each command.

mod list;
pub(super) mod release;

use clap::{ArgMatches, Command};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation};

const COMMANDS: &[Member] = members![list, release];

pub fn describe(command: Command) -> Command {
    group::describe(
        command,
        "Show reservations and persistent volumes, and release those that are left over",
        COMMANDS,
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

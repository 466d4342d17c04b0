//! `tepui supervise`: the keeper of one container. `main` starts it before this code is reached, so this file only
//! describes it.

use clap::{ArgMatches, Command};
use command_line::invocation::{CommandResult, Invocation, usage};

pub fn describe(command: Command) -> Command {
    command.about("Internal: supervises one container; started by the agent").hide(true)
}

/// Reached only if the command is called in another way than the agent calls it.
pub fn run(_: &Invocation, _: &ArgMatches) -> CommandResult {
    Err(usage("`tepui supervise` is internal: the agent starts it"))
}

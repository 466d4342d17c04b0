//! `tepui compose restart`: replaces the instances of services.

use clap::{ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use compose::Options;

use super::project::Scope;
use super::services::{self, Change};
use super::services_argument;

pub(super) use super::services::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Restart services; in the directory of the last `up`, with their edited mounted files")
        .arg(super::stop_timeout_argument())
        .args(super::redundant(["no_deps"]))
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    services::run(flags, &Scope::read(matches, options)?, Change::Restart(options))
}

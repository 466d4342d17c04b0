//! `tepui compose stop`: scales services to 0, and records their numbers of instances.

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
        .about("Stop services, and keep their definitions and data")
        .arg(super::stop_timeout_argument())
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    services::run(flags, &Scope::read(matches, options)?.only_active(), Change::Stop)
}

//! `tepui compose start`: starts stopped and finished services.

use clap::{ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use compose::Options;

use super::project::Scope;
use super::services::{self, Change};
use super::services_argument;

pub(super) use super::services::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command.about("Start stopped services, and those that they depend on").arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?.only_active().with_dependencies(options)?;
    services::run(flags, &scope, Change::Start)
}

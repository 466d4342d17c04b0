//! `tepui compose start`: starts stopped and finished services.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use compose::Options;

use super::project::Scope;
use super::{services, services_argument, with_clients};

pub(super) use super::ps::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command.about("Start stopped services").arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?;
    with_clients(flags, async |clients| services::start(clients, &scope, false).await)?;
    Ok(ExitCode::SUCCESS)
}

//! `tepui compose stop`: scales services to 0, and records their numbers of instances.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use compose::Options;

use super::project::Scope;
use super::{services, services_argument, with_clients};

pub(super) use super::ps::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Stop services, and keep their definitions and data")
        .arg(super::stop_timeout_argument())
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?;
    with_clients(flags, async |clients| services::stop(clients, &scope).await)?;
    Ok(ExitCode::SUCCESS)
}

//! `tepui compose restart`: replaces the instances of services.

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
        .about("Restart services, without applying changes of the files")
        .arg(super::stop_timeout_argument())
        .args(super::redundant(["no_deps"]))
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?;
    with_clients(flags, async |clients| services::start(clients, &scope, true).await)?;
    Ok(ExitCode::SUCCESS)
}

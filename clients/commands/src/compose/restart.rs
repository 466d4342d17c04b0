//! `tepui compose restart`: replaces the instances of services.

use clap::{ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use compose::Options;

use super::project::Scope;
use super::services::{self, Change};
use super::{services_argument, switch};

pub(super) use super::services::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Restart services; in the directory of the last `up`, with their edited mounted files")
        .arg(super::stop_timeout_argument())
        .arg(switch("no_deps", "Don't restart the services that depend on these with `restart: true`"))
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let mut scope = Scope::read(matches, options)?.only_active();
    if !matches.get_flag("no_deps") {
        scope = scope.with_bound_dependents(options)?;
    }
    services::run(flags, &scope, Change::Restart(options))
}

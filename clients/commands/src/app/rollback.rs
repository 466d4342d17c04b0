//! `tepui app rollback`: returns an app to an earlier definition.

use clap::{ArgMatches, Command};
use command_line::connection::{self, MarathonFlag};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;

use super::definition::Changes;
use super::deployment::ChangeFlags;
use super::update::{DryRunFlag, Update, execute};
use super::{app_argument, app_or_service};

model::shared_flags! {
    /// Return to this version, one of those that `tepui app show` lists. The number of instances stays.
    pub ToVersionFlag: Option<String>,
}

model::flags! {
    pub struct RollbackFlags {
        marathon: MarathonFlag,
        to_version: ToVersionFlag,
        dry_run: DryRunFlag,
        change: ChangeFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<RollbackFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Roll back an app's current deployment, or else return to its previous definition")
        .arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let rollback_flags: RollbackFlags = flags.typed();
    let update = match rollback_flags.to_version.text().map(str::trim) {
        Some(version) => Update::ToVersion { version: version.to_owned(), changes: Changes::default() },
        None => Update::Rollback,
    };
    execute(flags, &app_or_service(flags, matches)?, update, false, "")
}

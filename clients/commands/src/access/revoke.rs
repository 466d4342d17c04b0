//! `tepui access revoke`: removes a role at a path.

use clap::{ArgMatches, Command};
use command_line::connection;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;
use security::access::{AccessChange, Who};

use super::{ForceFlag, apply, parsed, path_argument, path_of, who_argument};

model::flags! {
    pub struct RevokeFlags {
        master: connection::MasterFlag,
        force: ForceFlag,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<RevokeFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Remove the role that was granted at a path").args([who_argument(), path_argument()])
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (who, path): (Who, _) = (parsed(matches, "who")?, path_of(matches)?);
    let success_text = format!("revoked: {who} {path}");
    apply(flags, &AccessChange::Revoke { who, path }, &success_text)
}

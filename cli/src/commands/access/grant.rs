//! `tepui access grant`: gives a role at a path.

use clap::{ArgMatches, Command};
use security::access::{Change, Grant};

use super::{CHANGING, apply, parsed, path_argument, path_of, role_argument, who_argument};
use crate::context::CommandResult;
use crate::flags::{FlagSet, Flags};

pub(super) const FLAGS: FlagSet = CHANGING;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Give a role at a path, in place of an earlier one there")
        .args([who_argument(), role_argument(), path_argument()])
        .after_help("Example: tepui access grant anna edit /shop")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let grant =
        Grant { who: parsed(matches, "who")?, role: parsed(matches, "role")?, path: path_of(matches)? };
    let done = format!("granted: {grant}");
    apply(flags, &Change::Grant(grant), &done)
}

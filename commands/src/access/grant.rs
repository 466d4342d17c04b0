//! `tepui access grant`: gives a role at a path.

use std::collections::BTreeSet;

use clap::{ArgMatches, Command};
use command_line::connection;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, usage};
use security::access::{Change, Grant, Who};
use serde_json::json;

use super::{ForceFlag, apply, parsed, path_argument, path_of, role_argument, send, who_argument};

model::flags! {
    pub struct GrantFlags {
        master: connection::MasterFlag,
        /// For team:NAME, names to add to the team, comma-separated.
        members: Option<String>,
        force: ForceFlag,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<GrantFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Grant a role at a path, replacing any existing role there")
        .args([who_argument(), role_argument(), path_argument()])
        .after_help(
            "Examples:\n  tepui access grant anna edit /shop\n  tepui access grant team:bank view /bank --members=ben,carl",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let own: GrantFlags = flags.typed();
    let grant =
        Grant { who: parsed(matches, "who")?, role: parsed(matches, "role")?, path: path_of(matches)? };
    if let Some(members) = own.members.non_empty() {
        let Who::Team(name) = grant.who.clone() else {
            return Err(usage(format!("--members is for teams; write team:{}", grant.who)));
        };
        let add =
            members.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect();
        send(
            flags,
            &client::json_request("/access", &json!(Change::Team { name, add, remove: BTreeSet::new() })),
        )?;
    }
    let done = format!("granted: {grant}");
    apply(flags, &Change::Grant(grant), &done)
}

//! `tepui team list`: lists teams.

use clap::{ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use serde_json::json;

use super::{fetch_teams, fetch_uncounted};
use crate::policy::cell;
use crate::role;

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List the teams that you may view")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let (teams, uncounted) = with_master(flags, async |master| {
        Ok((fetch_teams(&master).await?, fetch_uncounted(&master).await?))
    })?;
    if let Some(uncounted) = uncounted {
        print::note(format_args!("not counted: {}", print::visible(&uncounted)));
    }
    let mut table = TextTable::new(&["TEAM", "MEMBERS", "QUOTA", "USED", "ALLOWED"]).with_whole_last_column();
    for team in &teams {
        let members = cell(&team.members);
        let stored = print::bytes(team.stored_bytes);
        // Stored data is shown from 1 MiB on.
        let used = match role::cell(&team.used) {
            used if team.stored_bytes < 1 << 20 => used,
            _ if team.used.is_empty() => format!("{stored} stored"),
            used => format!("{used}, {stored} stored"),
        };
        table.row([team.name.clone(), members, role::cell(&team.quota), used, cell(&team.policy.allow)]);
    }
    finish(if as_json { print::json(&json!({"teams": teams})) } else { table.print() })
}

//! `tepui team show`: shows the settings and the use of a team.

use clap::{ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use serde_json::json;

use super::{fetch_team, name_argument, name_of};
use crate::policy::{cell, rules};
use crate::role;

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Show the members, quota, use, networks and policy of a team").arg(name_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let name = name_of(matches)?;
    let as_json = flags.json()?;
    let team = with_master(flags, async |master| fetch_team(&master, name).await)?;
    let properties = [
        ("id", cell(&team.id)),
        ("path", team.path.to_string()),
        ("members", cell(&team.members)),
        ("admins", cell(&team.admins)),
        ("other grants", cell(&team.grants)),
        ("role", cell(&team.policy.role)),
        ("quota", role::cell(&team.quota)),
        ("used", role::cell(&team.used)),
        ("stored", print::bytes(team.stored_bytes)),
        ("networks", cell(&team.policy.networks)),
        ("subnet", cell(&team.subnet)),
        ("policy", rules::summary(&team.policy)),
    ];
    let table = TextTable::of_properties(["team", name], properties).with_whole_last_column();
    finish(if as_json { print::json(&json!(team)) } else { table.print() })
}

//! `tepui quota list`: lists the roles that have quota or a weight.

use clap::{ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use model::overview::RoleRow;
use serde_json::json;

use crate::role::{cell, fetch_all};

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List the roles that have quota or a weight")
        .after_help("CONSUMED is the usage of a role and its subroles, including their unused reservations.")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let mut roles = with_master(flags, async |master| fetch_all(&master).await)?.roles;
    roles.retain(|role| role.has_quota || role.weight != 1.0);
    finish(if as_json { print::json(&json!({"roles": roles})) } else { table(&roles).print() })
}

fn table(roles: &[RoleRow]) -> TextTable {
    let mut table = TextTable::new(&["ROLE", "WEIGHT", "GUARANTEE", "LIMIT", "CONSUMED"]);
    for role in roles {
        let [guarantee, limit, consumed] = [&role.guarantee, &role.limit, &role.consumed].map(cell);
        table.row([role.name.clone(), role.weight.to_string(), guarantee, limit, consumed]);
    }
    table
}

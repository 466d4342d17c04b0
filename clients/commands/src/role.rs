//! `tepui role list`: the roles that the master knows, with their shares and resources.

use clap::{ArgMatches, Command};
use client::{Master, escape};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::group::{self, Member};
use command_line::invocation::{CommandResult, Invocation, finish};
use command_line::print::{self, TextTable};
use model::Role;
use model::overview::{NamedAmounts, RoleList, RoleRow, amounts_text};
use serde_json::json;

const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();
const COMMANDS: &[Member] = &[Member { name: "list", flags: FLAGS, describe: describe_list, run: list }];

pub fn describe(command: Command) -> Command {
    group::describe(command, "List roles", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn describe_list(command: Command) -> Command {
    command.about("List roles with their frameworks and resources").after_help(
        "A role includes its subroles. SHARE is its dominant share: the largest fraction of any cluster \
         resource that its tasks use.",
    )
}

fn list(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let role_list = with_master(flags, async |master| fetch_all(&master).await)?;
    finish(if as_json { print::json(&json!(role_list)) } else { table(&role_list.roles).print() })
}

fn table(roles: &[RoleRow]) -> TextTable {
    let mut table = TextTable::new(&["ROLE", "WEIGHT", "FRAMEWORKS", "SHARE", "USED", "RESERVED", "LIMIT"]);
    for role in roles {
        let [used, reserved, limit] = [&role.used, &role.reserved, &role.limit].map(cell);
        let (frameworks, share) = (role.frameworks.len().to_string(), format!("{:.0}%", role.share * 100.0));
        table.row([role.name.clone(), role.weight.to_string(), frameworks, share, used, reserved, limit]);
    }
    table
}

pub(super) fn cell(amounts: &NamedAmounts) -> String {
    if amounts.is_empty() { "-".to_owned() } else { amounts_text(amounts) }
}

/// Fetches all roles, page by page.
pub(super) async fn fetch_all(master: &Master) -> anyhow::Result<RoleList> {
    let mut roles = Vec::new();
    loop {
        let path = format!("/overview/roles?limit=1000&offset={}", roles.len());
        let mut page: RoleList = master.get(&path).await?;
        let is_last = page.roles.is_empty() || roles.len() + page.roles.len() >= page.total;
        roles.append(&mut page.roles);
        if is_last {
            return Ok(RoleList { roles, offset: 0, ..page });
        }
    }
}

/// Fetches one role, which need not exist yet, and the resources of the cluster.
pub(super) async fn fetch_one(master: &Master, role: &Role) -> anyhow::Result<(RoleRow, NamedAmounts)> {
    let path = format!("/overview/roles?role={}", escape(role.as_str()));
    let mut page: RoleList = master.get(&path).await?;
    let default_row = || RoleRow { name: role.to_string(), weight: 1.0, ..RoleRow::default() };
    Ok((page.roles.pop().unwrap_or_else(default_row), page.capacity))
}

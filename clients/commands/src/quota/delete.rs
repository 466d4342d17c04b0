//! `tepui quota delete`: removes the quota and the weight of a role.

use anyhow::bail;
use clap::{ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use serde_json::json;

use super::{remove_quota, role_argument, role_of, set_weight};
use crate::role::fetch_one;

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Delete the guarantee and the limit of a role, and set its weight back to 1")
        .arg(role_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (role, as_json) = (role_of(matches)?, flags.json()?);
    let name = visible(role.as_str());
    with_master(flags, async |master| {
        let (row, _) = fetch_one(&master, &role).await?;
        if !row.has_quota && row.weight == 1.0 {
            bail!("role {name} has neither quota nor a weight; `tepui quota list` shows the roles that do");
        }
        if row.has_quota {
            remove_quota(&master, &role).await?;
        }
        if row.weight == 1.0 { Ok(()) } else { set_weight(&master, &role, 1.0).await }
    })?;
    let text = format!("{name}: no guarantee; no limit; weight 1");
    finish(print::result(as_json, &json!({"removed": role.as_str()}), &text))
}

//! `tepui quota remove`: removes the quota and the weight of a role.

use std::process::ExitCode;

use anyhow::bail;
use clap::{ArgMatches, Command};
use serde_json::json;

use super::{remove_quota, role_argument, role_of, set_weight};
use crate::api;
use crate::commands::role::fetch_one;
use crate::commands::task::with_cluster;
use crate::context::{CommandResult, failed};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, visible};

pub(super) const FLAGS: FlagSet = FlagSet::of::<api::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Remove the guarantee and the limit of a role, and set its weight back to 1")
        .arg(role_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (role, as_json) = (role_of(matches)?, flags.json()?);
    let name = visible(role.as_str());
    with_cluster(flags, async |cluster| {
        let (row, _) = fetch_one(&cluster, &role).await?;
        if !row.has_quota && row.weight == 1.0 {
            bail!("role {name} has neither quota nor a weight; `tepui quota list` shows the roles that have");
        }
        if row.has_quota {
            remove_quota(&cluster, &role).await?;
        }
        if row.weight == 1.0 { Ok(()) } else { set_weight(&cluster, &role, 1.0).await }
    })?;
    let text = format!("{name}: no guarantee; no limit; weight 1");
    print::result(as_json, &json!({"removed": role.as_str()}), &text).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

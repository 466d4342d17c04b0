//! `tepui policy remove`: removes the workload policy of a path.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use security::access::AccessChange;
use serde_json::json;

use super::{change, path_argument};
use crate::api;
use crate::commands::access::path_of;
use crate::commands::task::with_cluster;
use crate::context::{CommandResult, failed};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, visible};

pub(super) const FLAGS: FlagSet = FlagSet::of::<api::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Remove the workload policy of a path").arg(path_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let path = path_of(matches)?;
    let as_json = flags.json()?;
    let removal = AccessChange::Policy { path: path.clone(), policy: None };
    let grants = with_cluster(flags, async |cluster| change(&cluster, &removal, false).await)?;
    let text = match grants.restrictions_at(&path) {
        Some(above) => format!("{path}: removed; the policy of {} applies", above.path),
        None => format!("{path}: removed; workloads there are unrestricted"),
    };
    print::result(as_json, &json!({"removed": path}), &visible(&text)).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

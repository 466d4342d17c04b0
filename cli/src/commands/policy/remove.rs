//! `tepui policy remove`: removes the workload policy of a path.

use clap::{ArgMatches, Command};
use security::access::AccessChange;
use serde_json::json;

use super::{change, path_argument};
use crate::api::{self, with_master};
use crate::commands::access::path_of;
use crate::context::{CommandResult, finish};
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
    let grants = with_master(flags, async |master| change(&master, &removal, false).await)?;
    let text = match grants.restrictions_at(&path) {
        Some(above) => format!("{path}: removed; the policy of {} applies", above.path),
        None => format!("{path}: removed; workloads there are unrestricted"),
    };
    finish(print::result(as_json, &json!({"removed": path}), &visible(&text)))
}

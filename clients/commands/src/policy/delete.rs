//! `tepui policy delete`: removes the workload policy of a path.

use clap::{ArgMatches, Command};
use command_line::connection::with_master;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use security::access::AccessChange;
use serde_json::json;

use super::definitions::Schedulers;
use super::{ChangeFlags, change_policy, path_argument};
use crate::access::path_of;

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChangeFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Delete the workload policy of a path").arg(path_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let path = path_of(matches)?;
    let as_json = flags.json()?;
    let is_confirmed = flags.typed::<ChangeFlags>().yes.get()?;
    let schedulers = Schedulers::from_flags(flags)?;

    let removal = AccessChange::Policy { path: path.clone(), policy: None };
    let grants = with_master(flags, async |master| {
        Box::pin(change_policy(&master, &schedulers, &path, &removal, is_confirmed)).await
    })?;
    let text = match grants.restrictions_at(&path) {
        Some(above) => format!("{path}: removed; the policy of {} applies", above.path),
        None => format!("{path}: removed; workloads there are unrestricted"),
    };
    finish(print::result(as_json, &json!({"removed": path}), &visible(&text)))
}

//! `tepui policy list`: lists workload policies.

use clap::{ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use security::access::PathPolicy;
use serde_json::json;

use super::{cell, fetch_grants};

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List the workload policies of the paths that you may view")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let grants = with_master(flags, async |master| fetch_grants(&master).await)?;
    let policies: Vec<PathPolicy> =
        grants.policies.into_iter().map(|(path, policy)| PathPolicy { path, policy }).collect();
    let mut table = TextTable::new(&["PATH", "ROLE", "NETWORKS", "ALLOWED"]).with_whole_last_column();
    for PathPolicy { path, policy } in &policies {
        table.row([path.to_string(), cell(&policy.role), cell(&policy.networks), cell(&policy.allow)]);
    }
    for path in &grants.unrestricted {
        table.row([path.as_str(), "-", "-", "unrestricted"].map(str::to_owned));
    }
    finish(if as_json {
        print::json(&json!({"policies": policies, "unrestricted": grants.unrestricted}))
    } else {
        table.print()
    })
}

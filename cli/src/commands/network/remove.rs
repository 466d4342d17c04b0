//! `tepui network remove`: removes a network that no task uses.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use http::Method;
use sdk::http::HttpRequest;
use serde_json::json;

use super::{PATH, network_argument, network_of, send};
use crate::api::{self, escape};
use crate::commands::task::with_cluster;
use crate::context::{CommandResult, failed, usage};
use crate::flags::{FlagSet, Flags};
use crate::print;

pub(super) const FLAGS: FlagSet = FlagSet::of::<api::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Remove a network that no task uses").arg(network_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (name, as_json) = (network_of(matches), flags.json()?);
    if name.is_empty() {
        return Err(usage("the name of the network is empty"));
    }
    let path = format!("{PATH}/{}", escape(name));
    let request = HttpRequest { method: Method::DELETE, ..HttpRequest::get(path) };
    with_cluster(flags, async |cluster| send(&cluster, &request).await)?;
    print::result(as_json, &json!({"removed": name}), &format!("{name}: removed")).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

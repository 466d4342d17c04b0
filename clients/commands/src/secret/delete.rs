//! `tepui secret delete`: deletes a secret, after a confirmation if workloads use it.

use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, failed, finish};
use command_line::print::{self, visible};
use http::Method;
use sdk::http::HttpRequest;
use serde_json::json;

use super::users::{self, SecretFlags};
use super::{PATH, path_argument, path_of, send};
use crate::volume::confirm;

model::flags! {
    pub struct DeleteFlags {
        /// Don't ask before a secret in use is deleted.
        yes: bool,
        cluster: SecretFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<DeleteFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Delete a secret; running tasks keep it, and new ones that need it fail")
        .arg(path_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let path = path_of(flags, matches)?;
    let as_json = flags.json()?;
    let is_confirmed = flags.typed::<DeleteFlags>().yes.get()?;

    let users = users::find(flags);
    let usage = users
        .names(path.as_str())
        .map(|names| format!("{path} is used by {names}; new tasks fail without it"));
    let warnings: Vec<String> = usage.into_iter().chain(users.caveat()).collect();
    if !warnings.is_empty() {
        confirm(&warnings.join("; "), is_confirmed).map_err(failed)?;
    }

    send(flags, &HttpRequest { method: Method::DELETE, ..HttpRequest::get(format!("{PATH}{path}")) })?;
    if is_confirmed {
        warnings.iter().for_each(|warning| print::note(visible(&format!("warning: {warning}"))));
    }
    let mut result = json!({"deleted": path.as_str()});
    users.add_json(path.as_str(), &mut result);
    finish(print::result(as_json, &result, &format!("{path}: deleted")))
}

//! `tepui secret delete`: deletes a secret.

use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::{connection, print};
use http::Method;
use sdk::http::HttpRequest;
use serde_json::json;

use super::{PATH, path_argument, path_of, send};

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Delete a secret; running tasks keep it, and new ones that need it fail")
        .arg(path_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (path, as_json) = (path_of(flags, matches)?, flags.json()?);
    send(flags, &HttpRequest { method: Method::DELETE, ..HttpRequest::get(format!("{PATH}{path}")) })?;
    finish(print::result(as_json, &json!({"deleted": path.as_str()}), &format!("{path}: deleted")))
}

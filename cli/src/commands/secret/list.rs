//! `tepui secret list`: lists secrets, without their values.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use sdk::http::HttpRequest;
use serde_json::Value;

use super::{PATH, send};
use crate::api::{self, list, text};
use crate::context::{CommandResult, failed};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, TextTable, visible};

pub(super) const FLAGS: FlagSet = FlagSet::of::<api::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List secrets without their values; exits with 1 if the master lacks the key of one")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let answer = send(flags, &HttpRequest::get(PATH))?;
    let all: Value =
        serde_json::from_slice(&answer.body).context("the response is not JSON").map_err(failed)?;
    if as_json { print::json(&all) } else { table(&all).print() }.map_err(failed)?;
    let Some(first) = list(&all, "secrets").iter().find(|secret| secret["problem"].is_string()) else {
        return Ok(ExitCode::SUCCESS);
    };
    let (path, problem) = (visible(text(first, "path")), visible(text(first, "problem")));
    print::note(format_args!("tepui: the secret {path} can't be read: {problem}"));
    Ok(ExitCode::FAILURE)
}

fn table(all: &Value) -> TextTable {
    let mut table = TextTable::new(&["PATH", "CHANGED", "BY", "KEY"]);
    for secret in list(all, "secrets") {
        let changed =
            secret["changed"].as_f64().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let changed = changed.map(|time| print::utc(time.as_secs())).unwrap_or_default();
        let [path, by, key] = ["path", "changed_by", "key_id"].map(|field| text(secret, field).to_owned());
        table.row([path, changed, by, key]);
    }
    table
}

//! `tepui secret list`: lists secrets, without their values.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use client::{SecretList, WithJson, parse};
use command_line::connection;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, failed};
use command_line::print::{self, TextTable, visible};
use sdk::http::HttpRequest;

use super::{PATH, send};

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List secrets without their values; exits with 1 if the master can't decrypt one")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let answer = send(flags, &HttpRequest::get(PATH))?;
    let list: WithJson<SecretList> = parse(&answer.body).context("unexpected response").map_err(failed)?;
    if as_json { print::json(&list.json) } else { table(&list).print() }.map_err(failed)?;
    for secret in list.secrets.iter().filter(|secret| secret.locked) {
        let why = secret.problem.as_deref().unwrap_or_default();
        print::note(visible(&format!("warning: {} is locked: {why}", secret.path)));
    }
    let unreadable = list
        .secrets
        .iter()
        .filter(|secret| !secret.locked)
        .find_map(|secret| Some((&secret.path, secret.problem.as_ref()?)));
    let Some((path, problem)) = unreadable else { return Ok(ExitCode::SUCCESS) };
    print::note(format_args!("tepui: the secret {} can't be read: {}", visible(path), visible(problem)));
    Ok(ExitCode::FAILURE)
}

fn table(list: &SecretList) -> TextTable {
    let mut table = TextTable::new(&["PATH", "CHANGED", "BY", "KEY"]);
    for secret in &list.secrets {
        let changed = secret.changed.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let changed = changed.map(|time| print::utc(time.as_secs())).unwrap_or_default();
        table.row([secret.path.clone(), changed, secret.changed_by.clone(), secret.key_id.clone()]);
    }
    table
}

//! `tepui secret list`: lists secrets, without their values.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use api::secret_users::SecretUsers;
use clap::{ArgMatches, Command};
use client::{SecretList, WithJson, parse};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, failed};
use command_line::print::{self, TextTable, visible};
use sdk::http::HttpRequest;
use serde_json::Value;

use super::users::{self, SecretFlags};
use super::{PATH, send};

pub(super) const FLAGS: FlagSet = FlagSet::of::<SecretFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about(
        "List secrets and their users, without the values; exits with 1 if the master can't decrypt one",
    )
}

pub(super) fn run(flags: &Flags, _: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let answer = send(flags, &HttpRequest::get(PATH))?;
    let mut list: WithJson<SecretList> =
        parse(&answer.body).context("unexpected response").map_err(failed)?;

    let users = users::find(flags);
    let rows = list.json.get_mut("secrets").and_then(Value::as_array_mut).into_iter().flatten();
    for row in rows {
        let path = row["path"].as_str().unwrap_or_default().to_owned();
        users.add_json(&path, row);
    }

    if as_json { print::json(&list.json) } else { table(&list, &users).print() }.map_err(failed)?;
    users::print_caveat(&users);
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

fn table(list: &SecretList, users: &SecretUsers) -> TextTable {
    let mut table = TextTable::new(&["PATH", "CHANGED", "BY", "KEY", "USERS"]);
    for secret in &list.secrets {
        let changed = secret.changed.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let changed = changed.map(|time| print::utc(time.as_secs())).unwrap_or_default();
        table.row([
            secret.path.clone(),
            changed,
            secret.changed_by.clone(),
            secret.key_id.clone(),
            users.summary(&secret.path),
        ]);
    }
    table
}

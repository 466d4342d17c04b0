//! `tepui policy …`: manages workload policies, one file for each command.

mod delete;
mod list;
pub(super) mod rules;
mod set;
pub(super) mod workloads;

use anyhow::Context as _;
use api::ErrorCode;
use clap::{Arg, ArgMatches, Command};
use client::{Master, json_request};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation};
use sdk::http::HttpRequest;
use security::access::{AccessChange, AccessRecord};
use serde_json::json;

const COMMANDS: &[Member] = members![list, set, delete];

pub fn describe(command: Command) -> Command {
    group::describe(command, "Restrict what the containers at a path may do", COMMANDS)
        .after_help(rules::HELP)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn path_argument() -> Arg {
    Arg::new("path").required(true).value_name("PATH").help("Path such as /shop; / is the whole cluster")
}

/// Fetches the grants, teams and policies that the client may view.
pub(super) async fn fetch_grants(master: &Master) -> anyhow::Result<AccessRecord> {
    send(master, &HttpRequest::get("/access")).await
}

/// Makes a change, and returns the new grants. With `force` subscribed frameworks may lose their rights.
pub(super) async fn change(
    master: &Master,
    change: &AccessChange,
    force: bool,
) -> anyhow::Result<AccessRecord> {
    let sent = send(master, &json_request(&format!("/access?force={force}"), &json!(change))).await;
    sent.map_err(|error| match error.downcast_ref().and_then(client::Error::code) {
        Some(ErrorCode::PoliciesUnsupported) => {
            anyhow::anyhow!("the master is older than this command and has no workload policies; upgrade it")
        }
        _ => error,
    })
}

async fn send(master: &Master, request: &HttpRequest) -> anyhow::Result<AccessRecord> {
    let answer = master.send(request, "grants").await?;
    AccessRecord::from_json(&answer.body)
        .with_context(|| format!("/access at {}: invalid answer", answer.from))
}

/// The items of a repeatable argument whose values are lists with commas; none if it isn't given.
pub(super) fn items(matches: &ArgMatches, name: &str) -> Option<Vec<String>> {
    let items = matches.get_many::<String>(name)?.flat_map(|value| value.split(',')).map(str::trim);
    Some(items.filter(|item| !item.is_empty()).map(str::to_owned).collect())
}

/// Joins items with commas, or gives `-` for none.
pub(super) fn cell(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "-".to_owned() } else { items.join(",") }
}

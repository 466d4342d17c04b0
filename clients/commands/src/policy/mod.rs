//! `tepui policy …`: manages workload policies, one file for each command.

pub(super) mod definitions;
mod delete;
mod list;
pub(super) mod review;
pub(super) mod rules;
mod set;
pub(super) mod workloads;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use client::{Master, json_request};
use command_line::connection::{ChronosFlag, ConnectionFlags, JsonFlag, MarathonFlag, MasterFlag};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandResult, Invocation};
use sdk::http::HttpRequest;
use security::access::{AccessChange, AccessRecord, Path};
use serde_json::json;

use self::definitions::Schedulers;
use self::review::PolicyChange;
use self::workloads::{Workloads, named};

const COMMANDS: &[Member] = members![list, set, delete];

model::flags! {
    /// The flags of the commands that change a policy.
    pub struct ChangeFlags {
        master: MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        /// Don't ask if workloads couldn't restart afterwards, or editors would be root on the agents.
        yes: bool,
        json: JsonFlag,
        connection: ConnectionFlags,
    }
}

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

/// Changes the policy at a path once its harm is confirmed, and returns the new grants.
async fn change_policy(
    master: &Master,
    schedulers: &Schedulers<'_>,
    path: &Path,
    policy_change: &AccessChange,
    is_confirmed: bool,
) -> anyhow::Result<AccessRecord> {
    let old = fetch_grants(master).await?;
    let mut new = old.clone();
    // The master reports an invalid change.
    if new.apply(policy_change).is_err() {
        return change(master, policy_change, false).await;
    }

    let workloads = Workloads::fetch(master).await?;
    let is_governed = |grants: &AccessRecord| {
        grants.restrictions_at(path).is_some_and(|restrictions| !restrictions.path.is_root())
            || grants.unrestricted.iter().any(|exempt| !exempt.is_root() && exempt.covers(path))
    };
    if old.was_team_deleted(path) && !is_governed(&old) && is_governed(&new) && !is_confirmed {
        let leftovers = schedulers.definitions(&workloads, path).await?;
        let names: Vec<String> = leftovers.iter().map(ToString::to_string).collect();
        if !names.is_empty() {
            crate::volume::confirm(
                &format!("What a deleted team has left can then run again: {}.", named(&names)),
                false,
            )?;
        }
    }

    PolicyChange { old: &old, new: &new, path }.review(&workloads, Some(schedulers), is_confirmed).await?;
    change(master, policy_change, false).await
}

/// Makes a change, and returns the new grants. With `force` subscribed frameworks may lose their rights.
pub(super) async fn change(
    master: &Master,
    change: &AccessChange,
    force: bool,
) -> anyhow::Result<AccessRecord> {
    send(master, &json_request(&format!("/access?force={force}"), &json!(change))).await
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

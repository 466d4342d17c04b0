//! `tepui team …`: manages teams, one file for each command.
//!
//! Each change is one call of the master, which stores all of it or nothing.

mod create;
mod delete;
mod image_quota;
mod list;
mod settings;
mod show;
mod typos;
mod update;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use client::teams::{TEAMS_PATH, Team, TeamStorage, list_teams};
use client::{Master, Optional as _, json_request};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};
use command_line::print::visible;
use model::overview::{Networks, amounts_text};
use security::access::{AccessRecord, TeamChange};
use serde_json::json;

use super::policy::{cell, fetch_grants, rules};
use super::role;

const COMMANDS: &[Member] = members![list, create, show, update, delete];

pub fn describe(command: Command) -> Command {
    group::describe(
        command,
        "Set up isolated teams, each with members, quota, a network and a policy",
        COMMANDS,
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn name_argument() -> Arg {
    Arg::new("team")
        .required(true)
        .value_name("TEAM")
        .help("Name of the team, and of its path, role and network")
}

/// The name of a team, which must also be valid for a Marathon group, a role and a network.
fn name_of(matches: &ArgMatches) -> Result<&str, CommandError> {
    let argument = matches.get_one::<String>("team").map_or("", |text| text.trim());
    let name = argument.strip_prefix("team:").unwrap_or(argument).trim_matches('/');
    TeamChange::check_name(name).map_err(usage)?;
    Ok(name)
}

/// Makes a change, and returns the new grants. The caller has looked for the apps and jobs of a deleted team.
async fn submit(master: &Master, change: &TeamChange, force: bool) -> anyhow::Result<AccessRecord> {
    let request = json_request(&format!("/access/teams?force={force}&checked=true"), &json!(change));
    let answer = master.send(&request, "team records").await?;
    AccessRecord::from_json(&answer.body)
        .with_context(|| format!("/access/teams at {}: invalid answer", answer.from))
}

fn unknown_team(name: &str) -> String {
    format!("there is no team {name}; see `tepui team list`, or create it with `tepui team create {name}`")
}

/// Fetches the teams that the client may view.
pub async fn fetch_teams(master: &Master) -> anyhow::Result<Vec<Team>> {
    let grants = fetch_grants(master).await?;
    let roles = role::fetch_all(master).await?.roles;
    let networks: Networks = master.networks().await?;
    Ok(list_teams(&grants, &roles, &networks, &fetch_storage(master).await?))
}

/// The bytes that each team stores.
async fn fetch_storage(master: &Master) -> anyhow::Result<TeamStorage> {
    Ok(master.get(TEAMS_PATH).await.if_available()?.unwrap_or_default())
}

async fn fetch_uncounted(master: &Master) -> anyhow::Result<Option<String>> {
    Ok(client::teams::describe_uncounted(&master.get("/slaves").await?))
}

async fn fetch_team(master: &Master, name: &str) -> anyhow::Result<Team> {
    fetch_teams(master).await?.into_iter().find(|team| team.name == name).with_context(|| unknown_team(name))
}

fn summary(team: &Team) -> String {
    let quota = if team.quota.is_empty() { "unlimited".to_owned() } else { amounts_text(&team.quota) };
    let admins =
        if team.admins.is_empty() { String::new() } else { format!("; admins {}", cell(&team.admins)) };
    visible(&format!(
        "{}: members {}{admins}; quota {quota}; network {}; {}",
        team.path,
        cell(&team.members),
        cell(&team.subnet),
        rules::summary(&team.policy)
    ))
}

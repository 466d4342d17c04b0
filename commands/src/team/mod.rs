//! `tepui team …`: manages teams, one file for each command.
//!
//! Each change is one call of the master, which stores all of it or nothing.

mod create;
mod definitions;
mod delete;
mod image_quota;
mod list;
mod settings;
mod show;
mod typos;
mod update;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use client::{Master, json_request};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};
use command_line::print::visible;
use model::overview::{NamedAmounts, Networks, RoleRow, amounts_text};
use security::access::{AccessRecord, Grant, Path, Role, Rule, TeamChange, TeamId, Who, WorkloadPolicy};
use serde::Serialize;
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
        .value_name("NAME")
        .help("Name of the team, and of its path, role and network")
}

/// The name of a team, which must also be valid for a Marathon group, a role and a network.
fn name_of(matches: &ArgMatches) -> Result<&str, CommandError> {
    let given = matches.get_one::<String>("team").map_or("", |text| text.trim());
    let name = given.strip_prefix("team:").unwrap_or(given).trim_matches('/');
    TeamChange::check_name(name).map_err(usage)?;
    Ok(name)
}

/// A team as the commands print it.
#[derive(Serialize)]
struct Team {
    name: String,
    id: Option<TeamId>,
    path: Path,
    members: BTreeSet<String>,
    admins: BTreeSet<String>,
    /// The other grants at its path and below, such as those of invited users and CI tokens.
    grants: Vec<Grant>,
    /// The limits of its role.
    quota: NamedAmounts,
    /// Used resources and unused reservations.
    used: NamedAmounts,
    /// What its sandboxes, volumes and images take on all agents.
    stored_bytes: u64,
    /// The subnet of its own network.
    subnet: Option<String>,
    policy: WorkloadPolicy,
    /// Whether membership gives a role at its path.
    #[serde(skip)]
    has_grant: bool,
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
async fn fetch_teams(master: &Master) -> anyhow::Result<Vec<Team>> {
    let grants = fetch_grants(master).await?;
    let roles = role::fetch_all(master).await?.roles;
    let networks: Networks = master.networks().await?;
    let stored = fetch_stored_bytes(master).await?;
    let team = |name: &String| Team {
        stored_bytes: stored.get(name).copied().unwrap_or_default(),
        ..Team::new(name, &grants, &roles, &networks)
    };
    Ok(grants.team_records.keys().map(team).collect())
}

/// The bytes that each team stores; empty if the master is too old to know.
async fn fetch_stored_bytes(master: &Master) -> anyhow::Result<BTreeMap<String, u64>> {
    let answer = master.request(&sdk::http::HttpRequest::get("/access/teams")).await?;
    let answer: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    Ok(serde_json::from_value(answer["stored_bytes"].clone()).unwrap_or_default())
}

async fn fetch_team(master: &Master, name: &str) -> anyhow::Result<Team> {
    fetch_teams(master).await?.into_iter().find(|team| team.name == name).with_context(|| unknown_team(name))
}

impl Team {
    fn new(name: &str, grants: &AccessRecord, roles: &[RoleRow], networks: &Networks) -> Team {
        let path = Path::of(name);
        let role = roles.iter().find(|role| role.name == name).cloned().unwrap_or_default();
        let is_implied = |row: &Grant| match &row.who {
            Who::Team(team) => team == name && row.role == Role::Edit,
            Who::Name(_) => row.role == Role::Admin,
            Who::Everyone => false,
        };
        let others =
            grants.rows.iter().filter(|row| path.covers(&row.path) && !(row.path == path && is_implied(row)));
        Team {
            id: grants.team_id(&path).cloned(),
            has_grant: grants
                .rows
                .iter()
                .any(|row| matches!(&row.who, Who::Team(team) if team == name) && row.path.covers(&path)),
            admins: grants.team_admins(name),
            grants: others.cloned().collect(),
            name: name.to_owned(),
            members: grants.teams.get(name).cloned().unwrap_or_default(),
            quota: role.limit,
            used: role.consumed,
            stored_bytes: 0,
            subnet: networks.networks.iter().find(|it| it.name == name).map(|it| it.subnet.clone()),
            policy: grants.restrictions_at(&path).map_or_else(
                || WorkloadPolicy { allow: Rule::ALL.into(), ..WorkloadPolicy::default() },
                |found| found.policy.clone(),
            ),
            path,
        }
    }

    fn summary(&self) -> String {
        let quota = if self.quota.is_empty() { "unlimited".to_owned() } else { amounts_text(&self.quota) };
        let admins =
            if self.admins.is_empty() { String::new() } else { format!("; admins {}", cell(&self.admins)) };
        visible(&format!(
            "{}: members {}{admins}; quota {quota}; network {}; {}",
            self.path,
            cell(&self.members),
            cell(&self.subnet),
            rules::summary(&self.policy)
        ))
    }
}

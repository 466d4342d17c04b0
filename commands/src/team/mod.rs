//! `tepui team …`: manages teams, one file for each command.
//!
//! A team has no record of its own. It consists of a grant, a member list, a role with quota, an overlay network and a
//! workload policy, all with its name. Each step is idempotent, so a command can be run again after a failure.

mod close;
mod create;
mod definitions;
mod delete;
mod list;
mod settings;
mod show;
pub(super) mod subnet;
mod update;

use std::collections::BTreeSet;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use client::Master;
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};
use command_line::print::visible;
use model::overview::{NamedAmounts, Networks, RoleRow, amounts_text};
use security::access::{AccessRecord, Path, Who, WorkloadPolicy};
use serde::Serialize;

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
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if !(1..=63).contains(&name.len()) || !name.chars().all(is_allowed) || name.trim_matches('-') != name {
        return Err(usage(format!(
            "'{}' is not a valid team name: use up to 63 lowercase letters, digits and inner dashes",
            visible(given)
        )));
    }
    model::networks::check_name(name).map_err(usage)?;
    Ok(name)
}

/// A team as the commands print it.
#[derive(Serialize)]
struct Team {
    name: String,
    path: Path,
    members: BTreeSet<String>,
    /// The limits of its role.
    quota: NamedAmounts,
    /// Used resources and unused reservations.
    used: NamedAmounts,
    /// The subnet of its own network.
    subnet: Option<String>,
    policy: WorkloadPolicy,
}

/// The teams in the grants: those with a policy and a grant at the top-level path of their name.
fn team_names(grants: &AccessRecord) -> impl Iterator<Item = &str> {
    grants.rows.iter().filter_map(|row| match &row.who {
        Who::Team(name) if row.path.top_level().as_str()[1..] == *name && row.path == Path::of(name) => {
            grants.policies.contains_key(&row.path).then_some(name.as_str())
        }
        _ => None,
    })
}

fn unknown_team(name: &str) -> String {
    format!("there is no team {name}; see `tepui team list`, or create it with `tepui team create {name}`")
}

/// Fetches the teams that the client may view.
async fn fetch_teams(master: &Master) -> anyhow::Result<Vec<Team>> {
    let grants = fetch_grants(master).await?;
    let roles = role::fetch_all(master).await?.roles;
    let networks: Networks = master.networks().await?;
    Ok(team_names(&grants).map(|name| Team::new(name, &grants, &roles, &networks)).collect())
}

async fn fetch_team(master: &Master, name: &str) -> anyhow::Result<Team> {
    fetch_teams(master).await?.into_iter().find(|team| team.name == name).with_context(|| unknown_team(name))
}

impl Team {
    fn new(name: &str, grants: &AccessRecord, roles: &[RoleRow], networks: &Networks) -> Team {
        let path = Path::of(name);
        let role = roles.iter().find(|role| role.name == name).cloned().unwrap_or_default();
        Team {
            name: name.to_owned(),
            members: grants.teams.get(name).cloned().unwrap_or_default(),
            quota: role.limit,
            used: role.consumed,
            subnet: networks.networks.iter().find(|it| it.name == name).map(|it| it.subnet.clone()),
            policy: grants.policies.get(&path).cloned().unwrap_or_default(),
            path,
        }
    }

    fn summary(&self) -> String {
        let quota = if self.quota.is_empty() { "unlimited".to_owned() } else { amounts_text(&self.quota) };
        visible(&format!(
            "{}: members {}; quota {quota}; network {}; {}",
            self.path,
            cell(&self.members),
            cell(&self.subnet),
            rules::summary(&self.policy)
        ))
    }
}

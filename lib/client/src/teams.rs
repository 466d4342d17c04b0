//! A team as `tepui team` and the console show it, put together from the master's grants, roles and networks.

use std::collections::{BTreeMap, BTreeSet};

use model::overview::{NamedAmounts, Networks, RoleRow};
use security::access::{AccessRecord, Grant, Path, Role, Rule, TeamId, Who, WorkloadPolicy};
use serde::{Deserialize, Serialize};

use crate::AgentList;

/// Responds with a [`TeamStorage`].
pub const TEAMS_PATH: &str = "/access/teams";

#[derive(Default, Deserialize)]
pub struct TeamStorage {
    /// By team.
    pub stored_bytes: BTreeMap<String, u64>,
}

#[derive(Serialize)]
pub struct Team {
    pub name: String,
    pub id: Option<TeamId>,
    pub path: Path,
    pub members: BTreeSet<String>,
    pub admins: BTreeSet<String>,
    /// The other grants at its path and below, such as those of invited users and CI tokens.
    pub grants: Vec<Grant>,
    /// The limits of its role.
    pub quota: NamedAmounts,
    /// Used resources and unused reservations.
    pub used: NamedAmounts,
    /// What its sandboxes, volumes and images take on all agents.
    pub stored_bytes: u64,
    /// The subnet of its own network.
    pub subnet: Option<String>,
    pub policy: WorkloadPolicy,
    /// Whether membership gives a role at its path.
    #[serde(skip)]
    pub has_grant: bool,
}

/// Says which agents are missing from the use of all teams: the master knows neither their tasks nor their data.
pub fn describe_uncounted(agents: &AgentList) -> Option<String> {
    const MAX_NAMES: usize = 3;
    let absent_agents = agents.recovered_slaves.iter().chain(&agents.lost_slaves);
    let mut names: Vec<&str> = absent_agents.map(|agent| agent.hostname.as_str()).collect();
    if names.is_empty() {
        return None;
    }
    let more = if names.len() > MAX_NAMES { " and other hosts" } else { "" };
    names.truncate(MAX_NAMES);
    Some(format!("any tasks and data on {}{more}, whose agent doesn't respond", names.join(", ")))
}

/// The teams in the grants that a user may view.
pub fn list_teams(
    grants: &AccessRecord,
    roles: &[RoleRow],
    networks: &Networks,
    storage: &TeamStorage,
) -> Vec<Team> {
    let team = |name: &String| Team {
        stored_bytes: storage.stored_bytes.get(name).copied().unwrap_or_default(),
        ..Team::new(name, grants, roles, networks)
    };
    grants.team_records.keys().map(team).collect()
}

impl Team {
    fn new(name: &str, grants: &AccessRecord, roles: &[RoleRow], networks: &Networks) -> Team {
        let path = Path::of(name);
        let role = roles.iter().find(|role| role.name == name).cloned().unwrap_or_default();

        // At the team's own path, these grants are already shown as its members and admins.
        let is_implied = |row: &Grant| match &row.who {
            Who::Team(team) => team == name && row.role == Role::Edit,
            Who::Name(_) => row.role == Role::Admin,
            Who::Everyone => false,
        };
        let other_grants =
            grants.rows.iter().filter(|row| path.covers(&row.path) && !(row.path == path && is_implied(row)));

        let is_for_team = |row: &Grant| matches!(&row.who, Who::Team(team) if team == name);
        let network = networks.networks.iter().find(|network| network.name == name);
        let policy = match grants.restrictions_at(&path) {
            Some(restrictions) => restrictions.policy.clone(),
            None => WorkloadPolicy { allow: Rule::ALL.into(), ..WorkloadPolicy::default() },
        };

        Team {
            id: grants.team_id(&path).cloned(),
            has_grant: grants.rows.iter().any(|row| is_for_team(row) && row.path.covers(&path)),
            admins: grants.team_admins(name),
            grants: other_grants.cloned().collect(),
            name: name.to_owned(),
            members: grants.teams.get(name).cloned().unwrap_or_default(),
            quota: role.limit,
            used: role.consumed,
            stored_bytes: 0,
            subnet: network.map(|network| network.subnet.clone()),
            policy,
            path,
        }
    }
}

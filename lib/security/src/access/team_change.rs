//! The body of `POST /access/teams`, and its effect on grants, members and policies.

use std::collections::{BTreeMap, BTreeSet};

use model::Timestamp;
use serde::{Deserialize, Serialize};
use wire::InvalidInput;

use super::{AccessChange, AccessRecord, Grant, Path, Role, Rule, Who};

/// A change of a team. The master stores all of it, or nothing.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum TeamChange {
    /// Creates a team, or adds what an existing one lacks.
    Create(TeamSettings),
    Update(TeamSettings),
    Delete {
        name: String,
    },
}

/// The settings to change. The others stay as they are.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TeamSettings {
    pub name: String,
    /// Replaces the members.
    pub members: Option<BTreeSet<String>>,
    pub add: BTreeSet<String>,
    /// These users also lose their own grants at the team's path and below.
    pub remove: BTreeSet<String>,
    /// Replaces the team's admins. They become members too.
    pub admins: Option<BTreeSet<String>>,
    /// Removes all limits before `quota` applies.
    pub clear_quota: bool,
    /// Limits by resource; `null` removes one.
    pub quota: BTreeMap<String, Option<f64>>,
    pub allow: BTreeSet<Rule>,
    pub deny: BTreeSet<Rule>,
    /// The subnet of a new team's network, instead of a free one.
    pub subnet: Option<String>,
    /// Gives the team the secrets that a deleted team of the same name has left.
    pub adopt_secrets: bool,
}

impl TeamChange {
    pub fn name(&self) -> &str {
        match self {
            TeamChange::Create(settings) | TeamChange::Update(settings) => &settings.name,
            TeamChange::Delete { name } => name,
        }
    }

    /// Checks the name of a new team, which must also be valid for a Marathon group, a role and a network.
    pub fn check_name(name: &str) -> Result<(), InvalidInput> {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if !(1..=63).contains(&name.len()) || !name.chars().all(is_allowed) || name.trim_matches('-') != name
        {
            let name: String = name.escape_debug().take(100).collect();
            let why = format!(
                "'{name}' is not a valid team name: use up to 63 lowercase letters, digits and inner dashes"
            );
            return Err(why.into());
        }
        model::networks::check_name(name)
    }
}

impl TeamSettings {
    pub fn changes_quota(&self) -> bool {
        self.clear_quota || !self.quota.is_empty()
    }

    pub fn changes_rules(&self) -> bool {
        !(self.allow.is_empty() && self.deny.is_empty())
    }

    /// Whether the team's own admins may make the change.
    pub fn is_only_about_members(&self) -> bool {
        !(self.changes_quota() || self.changes_rules() || self.adopt_secrets)
    }
}

impl AccessRecord {
    /// Makes a team's change to a draft. [`AccessRecord::update_team_records`] then adds the record of a new one.
    pub fn apply_team(&mut self, change: &TeamChange, now: Timestamp) -> Result<(), InvalidInput> {
        let settings = match change {
            TeamChange::Create(settings) => {
                TeamChange::check_name(&settings.name)?;
                self.set_up_team(&settings.name)?;
                settings
            }
            TeamChange::Update(settings) => settings,
            TeamChange::Delete { name } => {
                self.delete_team(name, now);
                return Ok(());
            }
        };
        if settings.changes_rules() {
            let path = Path::of(&settings.name);
            let mut policy = self.policies.get(&path).cloned().unwrap_or_default();
            policy.allow = &(&policy.allow | &settings.allow) - &settings.deny;
            self.apply(&AccessChange::Policy { path, policy: Some(policy) })?;
        }
        Ok(self.set_members(settings)?)
    }

    /// Gives a team its policy, and the role `edit` unless it has a higher one.
    fn set_up_team(&mut self, name: &str) -> Result<(), String> {
        let path = Path::of(name);
        if self.check_network(&path, name).is_err() {
            return Err(format!("the network {name} belongs to another path's policy; choose another name"));
        }
        let mut policy = self.policies.get(&path).cloned().unwrap_or_default();
        policy.role.get_or_insert_with(|| name.to_owned());
        if !policy.networks.iter().any(|network| network == name) {
            policy.networks.push(name.to_owned());
        }
        self.apply(&AccessChange::Policy { path: path.clone(), policy: Some(policy) })?;
        let who = Who::Team(name.to_owned());
        if self.rows.iter().any(|row| row.who == who && row.path == path && row.role >= Role::Edit) {
            return Ok(());
        }
        self.apply(&AccessChange::Grant(Grant { who, role: Role::Edit, path }))
    }

    /// Applies `members`, `add`, `remove` and `admins`. Names in `remove` that have nothing to do with the team are ignored.
    fn set_members(&mut self, settings: &TeamSettings) -> Result<(), String> {
        let name = &settings.name;
        let admins = settings.admins.clone().unwrap_or_default();
        let add = &(&settings.add | &admins) | &settings.members.clone().unwrap_or_default();
        if let Some(user) = add.intersection(&settings.remove).next() {
            return Err(format!("{} can't be both added and removed", user.escape_debug()));
        }

        let mut remove = &settings.remove & &self.team_users(name);
        if settings.members.is_some() {
            remove.extend(
                self.teams.get(name).into_iter().flatten().filter(|user| !add.contains(*user)).cloned(),
            );
        }
        self.change_members(name, &add, &remove)?;

        if settings.admins.is_some() {
            let path = Path::of(name);
            // At the team's path, drop the grants of the former admins and any grants that the new admins had.
            self.rows.retain(|row| match &row.who {
                Who::Name(user) if row.path == path => row.role != Role::Admin && !admins.contains(user),
                _ => true,
            });
            let grant = |user| Grant { who: Who::Name(user), role: Role::Admin, path: path.clone() };
            self.rows.extend(admins.into_iter().map(grant));
            self.rows.sort_by(|a, b| (&a.path, &a.who).cmp(&(&b.path, &b.who)));
        }
        Ok(())
    }

    /// A team's members, and the other users with a grant at its path or below.
    pub fn team_users(&self, name: &str) -> BTreeSet<String> {
        let path = Path::of(name);
        let rows = self.rows.iter().filter(|row| matches!(row.who, Who::Name(_)) && path.covers(&row.path));
        rows.map(|row| row.who.to_string())
            .chain(self.teams.get(name).into_iter().flatten().cloned())
            .collect()
    }
}

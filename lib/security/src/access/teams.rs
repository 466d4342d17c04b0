//! The records of teams. A team's id tells it from earlier and later teams with the same name.
//!
//! Members are stored in [`AccessRecord::teams`].

use std::collections::BTreeSet;
use std::fmt;

use model::Timestamp;
use serde::{Deserialize, Serialize};

use super::{AccessRecord, Grant, Path, Role, Who};

/// The id of a team: its name and the time of its creation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TeamId(String);

impl TeamId {
    /// Whether the team was created by a version without ids.
    pub fn is_adopted(&self) -> bool {
        // An id is `NAME.SERIAL`, and adopted teams have the serial 0.
        self.0.ends_with(".0")
    }
}

impl From<String> for TeamId {
    fn from(text: String) -> TeamId {
        TeamId(text)
    }
}

impl fmt::Display for TeamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A team. Its name is also that of its top-level path, its Mesos role and its list of members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TeamRecord {
    pub id: TeamId,
}

/// The first segment of a path; empty for the root.
fn team_name(path: &Path) -> &str {
    path.as_str().split('/').nth(1).unwrap_or_default()
}

impl AccessRecord {
    /// The team that owns a path.
    pub fn team_id(&self, path: &Path) -> Option<&TeamId> {
        self.team_records.get(team_name(path)).map(|team| &team.id)
    }

    pub fn has_team(&self, id: &TeamId) -> bool {
        let name = id.0.rsplit_once('.').map_or("", |(name, _)| name);
        self.team_records.get(name).is_some_and(|team| team.id == *id)
    }

    /// Whether a team that owned this path was deleted. Another one may own it now.
    pub fn was_team_deleted(&self, path: &Path) -> bool {
        self.deleted_teams.contains_key(team_name(path))
    }

    /// Whether something that was stored at a path at this time belongs to a deleted team.
    pub fn is_of_deleted_team(&self, path: &Path, stored: Timestamp) -> bool {
        self.deleted_teams.get(team_name(path)).is_some_and(|deleted| stored.micros() < *deleted)
    }

    /// The users with the role `admin` at a team's path.
    pub fn team_admins(&self, name: &str) -> BTreeSet<String> {
        let path = Path::of(name);
        let rows = self.rows.iter().filter(|row| row.role == Role::Admin && row.path == path);
        rows.filter(|row| matches!(row.who, Who::Name(_))).map(|row| row.who.to_string()).collect()
    }

    /// Adds the records of teams that a version without ids has created. Every server derives the same ids.
    pub(super) fn adopt_teams(&mut self) {
        self.record_new_teams(0);
    }

    /// Adds the records of new teams after a change. A team begins when it has a grant and a policy at the path of its
    /// name, and lasts until it is deleted.
    pub fn update_team_records(&mut self, now: Timestamp) {
        // The version keeps ids apart while the clock stands still.
        self.record_new_teams(now.micros().unsigned_abs().saturating_add(self.version));
    }

    /// Adds a record with the id `NAME.SERIAL` for each team that lacks one, but has a grant and a policy at its own path.
    fn record_new_teams(&mut self, serial: u64) {
        let restricted = self.rows.iter().filter(|row| self.policies.contains_key(&row.path));
        for name in restricted.filter_map(own_team) {
            let new = || TeamRecord { id: TeamId(format!("{name}.{serial:x}")) };
            self.team_records.entry(name.to_owned()).or_insert_with(new);
        }
    }

    /// Removes a team's record, members and grants, and all grants and policies at its path and below.
    pub(super) fn delete_team(&mut self, name: &str, now: Timestamp) {
        let path = Path::of(name);
        let holder = Who::Team(name.to_owned());
        self.rows.retain(|row| row.who != holder && !path.covers(&row.path));
        self.teams.remove(name);
        self.policies.retain(|at, _| !path.covers(at));
        self.unrestricted.retain(|at| !path.covers(at));
        if self.team_records.remove(name).is_some() {
            self.deleted_teams.insert(name.to_owned(), now.micros());
        }
    }

    /// Adds and removes members. Those who leave a team also lose their own grants at its path and below.
    pub(super) fn change_members(
        &mut self,
        name: &str,
        add: &BTreeSet<String>,
        remove: &BTreeSet<String>,
    ) -> Result<(), String> {
        let mut leaving_members = remove.clone();
        if self.team_records.contains_key(name) {
            let path = Path::of(name);
            let members = self.teams.get(name).cloned().unwrap_or_default();
            self.rows.retain(|row| match &row.who {
                Who::Name(user) if remove.contains(user) && path.covers(&row.path) => {
                    // This user had only a grant. `change_team` would refuse to remove a non-member.
                    if !members.contains(user) {
                        leaving_members.remove(user);
                    }
                    false
                }
                _ => true,
            });
        }
        self.change_team(name, add, &leaving_members)
    }

    /// Removes a user's grants and memberships, and the member lists that this leaves empty.
    pub(super) fn remove_user(&mut self, name: &str) {
        self.rows.retain(|row| !matches!(&row.who, Who::Name(user) if user == name));
        self.teams.retain(|_, members| {
            members.remove(name);
            !members.is_empty()
        });
    }
}

/// The team that holds a grant, if the grant is at the top-level path of the team's name.
fn own_team(row: &Grant) -> Option<&str> {
    match &row.who {
        Who::Team(name) if !name.contains('/') && row.path.as_str()[1..] == **name => Some(name),
        _ => None,
    }
}

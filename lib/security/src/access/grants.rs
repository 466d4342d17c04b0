//! Roles that people, teams and tokens have at paths: the record that `tepui access` changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Action, Object, Path, Policy, Subject, WorkloadPolicy};

/// Maximum size of the record as JSON, in bytes. Each agent gets a copy at each change.
const MAX_RECORD: usize = 512 << 10;
/// Maximum length of the name of a person or team, in bytes.
const MAX_NAME: usize = 256;

/// Rights at a path. Each role includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// See apps, jobs, tasks and their files.
    View,
    /// Change, start and end them, and run commands in them.
    Edit,
    /// Grant roles. For the whole cluster also manage agents, quotas and servers.
    Admin,
}

impl Role {
    pub fn as_str(self) -> &'static str {
        match self {
            Role::View => "view",
            Role::Edit => "edit",
            Role::Admin => "admin",
        }
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Role, String> {
        let mut all = [Role::View, Role::Edit, Role::Admin].into_iter();
        all.find(|role| role.as_str().eq_ignore_ascii_case(text)).ok_or_else(|| {
            format!("'{}' is not a valid role; the roles are view, edit and admin", text.escape_debug())
        })
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The holder of a grant. As text: `everyone`, `anna` or `team:web`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Who {
    /// Every client that passes authentication.
    Everyone,
    /// A login, or the subject of a token.
    Name(String),
    /// The members of a team.
    Team(String),
}

fn check_name(name: &str) -> Result<String, String> {
    if name.is_empty() || name.len() > MAX_NAME || name.trim() != name || name.chars().any(char::is_control) {
        return Err(format!(
            "a name has 1 to {MAX_NAME} bytes, no control characters, and no leading or trailing spaces"
        ));
    }
    Ok(name.to_owned())
}

impl FromStr for Who {
    type Err = String;

    fn from_str(text: &str) -> Result<Who, String> {
        match text.strip_prefix("team:") {
            Some(team) => check_name(team).map(Who::Team),
            None if text == "everyone" => Ok(Who::Everyone),
            None => check_name(text).map(Who::Name),
        }
    }
}

impl TryFrom<String> for Who {
    type Error = String;

    fn try_from(text: String) -> Result<Who, String> {
        text.parse()
    }
}

impl From<Who> for String {
    fn from(who: Who) -> String {
        who.to_string()
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Who::Everyone => f.write_str("everyone"),
            Who::Name(name) => f.write_str(name),
            Who::Team(name) => write!(f, "team:{name}"),
        }
    }
}

/// A role of a person or team at a path and below it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    pub who: Who,
    pub role: Role,
    pub path: Path,
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.who, self.role, self.path)
    }
}

/// All grants and teams of a cluster. The default is what a cluster begins with: `everyone admin /`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grants {
    /// Grows with each change.
    pub version: u64,
    /// At most one row for each pair of holder and path, in the order of paths.
    #[serde(rename = "grants")]
    pub rows: Vec<Grant>,
    /// Members by team.
    #[serde(default)]
    pub teams: BTreeMap<String, BTreeSet<String>>,
    /// Workload policies by path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub policies: BTreeMap<Path, WorkloadPolicy>,
}

/// A change of the grants; the body of `POST /access`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum Change {
    /// Gives a role, in place of another one of the same holder at the same path.
    Grant(Grant),
    /// Removes the role of a holder at exactly this path.
    Revoke { who: Who, path: Path },
    /// Adds members to a team and removes others. A team without members is removed.
    Team {
        name: String,
        #[serde(default)]
        add: BTreeSet<String>,
        #[serde(default)]
        remove: BTreeSet<String>,
    },
    /// Sets the workload policy of a path, or with `null` removes it.
    Policy {
        path: Path,
        // Required, so that a request that omits it doesn't lift the restrictions.
        #[serde(deserialize_with = "Option::deserialize")]
        policy: Option<WorkloadPolicy>,
    },
}

impl Change {
    /// The path at which the change needs the role `admin`. Teams and policies belong to the whole cluster.
    pub fn path(&self) -> Path {
        match self {
            Change::Grant(Grant { path, .. }) | Change::Revoke { path, .. } => path.clone(),
            Change::Team { .. } | Change::Policy { .. } => Path::root(),
        }
    }
}

impl Default for Grants {
    fn default() -> Grants {
        let all = Grant { who: Who::Everyone, role: Role::Admin, path: Path::root() };
        Grants { version: 0, rows: vec![all], teams: BTreeMap::new(), policies: BTreeMap::new() }
    }
}

impl Grants {
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the keys of all maps are strings")
    }

    pub fn from_json(json: &[u8]) -> Result<Grants, serde_json::Error> {
        serde_json::from_slice(json)
    }

    /// Whether everyone is admin of the whole cluster, so that the grants restrict nothing.
    pub fn is_open(&self) -> bool {
        self.rows.iter().any(|row| row.who == Who::Everyone && row.role == Role::Admin && row.path.is_root())
    }

    /// These grants with `everyone admin /` again.
    pub fn reopened(&self) -> Grants {
        let others = self.rows.iter().filter(|row| row.who != Who::Everyone || !row.path.is_root());
        let rows = Grants::default().rows.into_iter().chain(others.cloned()).collect();
        Grants { version: self.version + 1, rows, ..self.clone() }
    }

    /// Whether a holder is this client, or includes it.
    pub fn includes(&self, who: &Who, subject: &Subject) -> bool {
        match (who, &subject.name) {
            (Who::Everyone, _) => true,
            (Who::Name(one), Some(name)) => one == name,
            (Who::Team(team), Some(name)) => {
                subject.groups().contains(team) || self.teams.get(team).is_some_and(|all| all.contains(name))
            }
            (Who::Name(_) | Who::Team(_), None) => false,
        }
    }

    /// The grants after a change by `author`. `logins` are the names that can log in.
    ///
    /// # Errors
    /// The change is invalid, or can't be undone: neither a login nor its author would be admin of the whole cluster.
    pub fn change(&self, change: &Change, author: &Subject, logins: &[String]) -> Result<Grants, String> {
        let mut new = Grants { version: self.version + 1, ..self.clone() };
        match change {
            Change::Grant(grant) => {
                new.rows.retain(|row| (&row.who, &row.path) != (&grant.who, &grant.path));
                new.rows.push(grant.clone());
                new.rows.sort_by(|a, b| (&a.path, &a.who).cmp(&(&b.path, &b.who)));
            }
            Change::Revoke { who, path } => {
                new.rows.retain(|row| (&row.who, &row.path) != (who, path));
                if new.rows.len() == self.rows.len() {
                    return Err(format!("{who} has no grant at exactly {path}; see tepui access list"));
                }
            }
            Change::Team { name, add, remove } => new.change_team(name, add, remove)?,
            Change::Policy { path, policy: Some(policy) } => {
                policy.validate()?;
                new.policies.insert(path.clone(), policy.clone());
            }
            Change::Policy { path, policy: None } => {
                if new.policies.remove(path).is_none() {
                    return Err(format!(
                        "No workload policy is set at exactly {path}; see tepui policy list"
                    ));
                }
            }
        }
        if new.to_json().len() > MAX_RECORD {
            let most = MAX_RECORD >> 10;
            return Err(format!(
                "Grants, teams and policies would exceed {most} KiB; grant roles to teams, or higher up"
            ));
        }
        if change.path().is_root() && !new.has_admin(author, logins) {
            return Err("After this change no user could change permissions; first make one admin: \
                        tepui access grant NAME admin"
                .to_owned());
        }
        Ok(new)
    }

    fn change_team(
        &mut self,
        name: &str,
        add: &BTreeSet<String>,
        remove: &BTreeSet<String>,
    ) -> Result<(), String> {
        let members = self.teams.entry(check_name(name)?).or_default();
        for member in add {
            match member.parse()? {
                Who::Name(member) => members.insert(member),
                other => return Err(format!("{other} can't be a member: teams consist of names")),
            };
        }
        if let Some(member) = remove.iter().find(|member| !members.remove(*member)) {
            return Err(format!("'{}' is not a member of the team {name}", member.escape_debug()));
        }
        self.teams.retain(|_, members| !members.is_empty());
        Ok(())
    }

    fn has_admin(&self, author: &Subject, logins: &[String]) -> bool {
        let policy = Policy { acls: None, grants: self.clone().into() };
        let is_admin = |subject: &Subject| policy.may(subject, Action::ChangeGrants, &Object::cluster());
        is_admin(author) || logins.iter().any(|name| is_admin(&Subject::named(name)))
    }
}

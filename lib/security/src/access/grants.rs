//! Roles that people, teams and tokens have at paths.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{AccessPolicy, AccessRecord, Action, Object, Path, Subject};

/// Maximum length of the name of a person or team, in bytes.
const MAX_NAME: usize = 256;

/// Rights at a path. Each role includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// See apps, jobs, tasks and their files.
    View,
    /// Change, start and stop them, and run commands in them.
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
        let mut roles = [Role::View, Role::Edit, Role::Admin].into_iter();
        roles.find(|role| role.as_str().eq_ignore_ascii_case(text)).ok_or_else(|| {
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
    /// A user, or the subject of a token.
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

impl Grant {
    /// Whether it allows changes of a workload, but not of a path above that.
    pub fn edits_without(&self, workload: &Path, above: &Path) -> bool {
        self.role >= Role::Edit && self.path.covers(workload) && !self.path.covers(above)
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.who, self.role, self.path)
    }
}

impl AccessRecord {
    /// Whether everyone is admin of the whole cluster, so that the grants restrict nothing.
    pub fn is_open(&self) -> bool {
        self.rows.iter().any(|row| row.who == Who::Everyone && row.role == Role::Admin && row.path.is_root())
    }

    /// Whether a holder is this client, or includes it.
    pub fn includes(&self, who: &Who, subject: &Subject) -> bool {
        match (who, &subject.name) {
            (Who::Everyone, _) => true,
            (Who::Name(grantee), Some(name)) => grantee == name,
            (Who::Team(team), Some(name)) => {
                subject.groups().contains(team)
                    || self.teams.get(team).is_some_and(|members| members.contains(name))
            }
            (Who::Name(_) | Who::Team(_), None) => false,
        }
    }

    /// Adds and removes members, and deletes a team that has none left. After an error the change may be partly applied.
    pub(super) fn change_team(
        &mut self,
        name: &str,
        add: &BTreeSet<String>,
        remove: &BTreeSet<String>,
    ) -> Result<(), String> {
        let members = self.teams.entry(check_name(name)?).or_default();
        for member in add {
            match member.parse()? {
                Who::Name(member) => members.insert(member),
                other => return Err(format!("{other} can't be a member: members must be user names")),
            };
        }
        // `find` also does the removing, and stops at the first name that is not a member.
        if let Some(member) = remove.iter().find(|member| !members.remove(*member)) {
            return Err(format!("'{}' is not a member of the team {name}", member.escape_debug()));
        }
        self.teams.retain(|_, members| !members.is_empty());
        Ok(())
    }

    /// Whether `author` or one of the users in `logins` is an admin of the whole cluster by these grants.
    pub(super) fn has_admin(&self, author: &Subject, logins: &[String]) -> bool {
        let grants =
            AccessRecord { rows: self.rows.clone(), teams: self.teams.clone(), ..AccessRecord::default() };
        let policy = AccessPolicy { acls: None, grants: grants.into() };
        let is_admin = |subject: &Subject| policy.may(subject, Action::ChangeGrants, &Object::cluster());
        is_admin(author) || logins.iter().any(|name| is_admin(&Subject::named(name)))
    }
}

//! The record that `tepui access` and `tepui policy` change, and of which all servers keep a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};

use super::{Change, Grant, Grants, Path, Subject, Who, WorkloadPolicy};

/// Maximum size of the record as JSON, in bytes. Each agent gets a copy at each change.
const MAX_RECORD: usize = 512 << 10;

/// All grants, teams and workload policies of a cluster. Dereferences to its [`Grants`].
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AccessRecord {
    #[serde(flatten)]
    pub grants: Grants,
    /// Workload policies by path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub policies: BTreeMap<Path, WorkloadPolicy>,
}

/// A change of the record; the body of `POST /access`.
// It repeats the variants of `Change`: with an untagged variant, serde wouldn't say what is wrong with a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum AccessChange {
    /// See [`Change::Grant`].
    Grant(Grant),
    /// See [`Change::Revoke`].
    Revoke { who: Who, path: Path },
    /// See [`Change::Team`].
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

impl AccessChange {
    /// The path at which the change needs the role `admin`. Teams and policies belong to the whole cluster.
    pub fn path(&self) -> Path {
        match self {
            AccessChange::Grant(Grant { path, .. }) | AccessChange::Revoke { path, .. } => path.clone(),
            AccessChange::Team { .. } | AccessChange::Policy { .. } => Path::root(),
        }
    }
}

impl From<Change> for AccessChange {
    fn from(change: Change) -> AccessChange {
        match change {
            Change::Grant(grant) => AccessChange::Grant(grant),
            Change::Revoke { who, path } => AccessChange::Revoke { who, path },
            Change::Team { name, add, remove } => AccessChange::Team { name, add, remove },
        }
    }
}

impl Deref for AccessRecord {
    type Target = Grants;

    fn deref(&self) -> &Grants {
        &self.grants
    }
}

impl DerefMut for AccessRecord {
    fn deref_mut(&mut self) -> &mut Grants {
        &mut self.grants
    }
}

impl AsRef<Grants> for AccessRecord {
    fn as_ref(&self) -> &Grants {
        &self.grants
    }
}

impl AccessRecord {
    /// A record that restricts no workload.
    pub fn without_policies(grants: Grants) -> AccessRecord {
        AccessRecord { grants, policies: BTreeMap::new() }
    }

    /// The first record of a cluster that starts closed: nobody has a grant.
    pub fn closed() -> AccessRecord {
        AccessRecord::without_policies(Grants { version: 1, rows: Vec::new(), teams: BTreeMap::new() })
    }

    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the keys of all maps are strings")
    }

    pub fn from_json(json: &[u8]) -> Result<AccessRecord, serde_json::Error> {
        serde_json::from_slice(json)
    }

    /// This record with `everyone admin /` again.
    pub fn reopened(&self) -> AccessRecord {
        AccessRecord { grants: self.grants.reopened(), policies: self.policies.clone() }
    }

    /// The record after a change by `author`. `logins` are the names that can log in.
    ///
    /// # Errors
    /// The change is invalid, or can't be undone: neither a user nor its author would be admin of the whole cluster.
    pub fn change(
        &self,
        change: &AccessChange,
        author: &Subject,
        logins: &[String],
    ) -> Result<AccessRecord, String> {
        let mut new = self.clone();
        new.version += 1;
        match change {
            AccessChange::Grant(grant) => {
                new.rows.retain(|row| (&row.who, &row.path) != (&grant.who, &grant.path));
                new.rows.push(grant.clone());
                new.rows.sort_by(|a, b| (&a.path, &a.who).cmp(&(&b.path, &b.who)));
            }
            AccessChange::Revoke { who, path } => {
                new.rows.retain(|row| (&row.who, &row.path) != (who, path));
                if new.rows.len() == self.rows.len() {
                    return Err(format!("{who} has no grant at exactly {path}; see tepui access list"));
                }
            }
            AccessChange::Team { name, add, remove } => new.change_team(name, add, remove)?,
            AccessChange::Policy { path, policy: Some(policy) } => {
                policy.validate()?;
                new.policies.insert(path.clone(), policy.clone());
            }
            AccessChange::Policy { path, policy: None } => {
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
                "Grants, teams and policies would exceed {most} KiB; grant roles to teams, or at parent \
                 paths"
            ));
        }
        if change.path().is_root() && !new.has_admin(author, logins) {
            return Err("After this change no user could change permissions; first make one admin: \
                        tepui access grant NAME admin"
                .to_owned());
        }
        Ok(new)
    }
}

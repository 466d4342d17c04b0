//! The record that `tepui access` and `tepui policy` change, and of which all servers keep a copy.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Grant, Path, RestoreReview, Role, Subject, TeamRecord, TokenChange, Tokens, Who, WorkloadPolicy,
};

/// Maximum size of the record as JSON, in bytes. Each agent gets a copy at each change.
pub(super) const MAX_RECORD: usize = 512 << 10;

pub(super) fn json_size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// All grants, teams and workload policies of a cluster. The default is what it begins with: `everyone admin /`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessRecord {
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
    /// The paths at which an admin allows grants without a workload policy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unrestricted: BTreeSet<Path>,
    /// Teams by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub team_records: BTreeMap<String, TeamRecord>,
    /// When a team of each name was last deleted, in microseconds since 1970.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deleted_teams: BTreeMap<String, i64>,
    /// Outsiders whom the admin of a top-level path has let edit it; see [`AccessRecord::default_paths`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub guests: BTreeSet<(Who, Path)>,
    /// Logins, CI tokens and revocations.
    #[serde(default, skip_serializing_if = "Tokens::is_empty")]
    pub tokens: Tokens,
    /// When the registry was last restored, in seconds since 1970. Versions compare only between equal values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<u64>,
    /// Present from a restore until an admin has reviewed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub review: Option<Box<RestoreReview>>,
}

/// A change of the record; the body of `POST /access`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum AccessChange {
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
    /// Removes the workload policy of a path, and allows grants there without one.
    Unrestricted { path: Path },
    /// Removes a user's grants and memberships, if there are any.
    #[serde(rename = "remove_user")]
    RemoveUser { name: String },
    /// Changes the tokens at `now`, in seconds since 1970. Clients can't send it.
    #[serde(skip_deserializing)]
    Token { change: Box<TokenChange>, now: u64 },
}

impl AccessChange {
    /// The grant that the change makes, if any.
    pub fn grant(&self) -> Option<Grant> {
        match self {
            AccessChange::Grant(grant) => Some(grant.clone()),
            AccessChange::Token { change, .. } => change.grant(),
            _ => None,
        }
    }

    /// The path whose admins may always make the change. Those of a team may also change its members.
    pub fn path(&self) -> Path {
        match self {
            AccessChange::Grant(Grant { path, .. }) | AccessChange::Revoke { path, .. } => path.clone(),
            AccessChange::Team { .. }
            | AccessChange::Policy { .. }
            | AccessChange::Unrestricted { .. }
            | AccessChange::RemoveUser { .. } => Path::root(),
            AccessChange::Token { change, .. } => change.grant().map_or_else(Path::root, |grant| grant.path),
        }
    }
}

impl Default for AccessRecord {
    fn default() -> AccessRecord {
        let open_grant = Grant { who: Who::Everyone, role: Role::Admin, path: Path::root() };
        AccessRecord { version: 0, rows: vec![open_grant], ..AccessRecord::closed() }
    }
}

impl AccessRecord {
    /// The first record of a cluster that starts closed: nobody has a grant.
    pub fn closed() -> AccessRecord {
        AccessRecord {
            version: 1,
            rows: Vec::new(),
            teams: BTreeMap::new(),
            policies: BTreeMap::new(),
            unrestricted: BTreeSet::new(),
            team_records: BTreeMap::new(),
            deleted_teams: BTreeMap::new(),
            guests: BTreeSet::new(),
            tokens: Tokens::default(),
            restored_at: None,
            review: None,
        }
    }

    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the keys of all maps are strings")
    }

    pub fn from_json(json: &[u8]) -> Result<AccessRecord, serde_json::Error> {
        let mut record: AccessRecord = serde_json::from_slice(json)?;
        record.adopt_teams();
        Ok(record)
    }

    /// This record with `everyone admin /` again.
    pub fn reopened(&self) -> AccessRecord {
        let others = self.rows.iter().filter(|row| row.who != Who::Everyone || !row.path.is_root());
        let rows = AccessRecord::default().rows.into_iter().chain(others.cloned()).collect();
        AccessRecord { version: self.version + 1, rows, ..self.clone() }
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
        let mut draft = self.clone();
        draft.apply(change)?;
        // At time 0 no token has expired.
        self.commit_at(draft, author, logins, 0)
    }

    /// Makes one change to a draft, which [`AccessRecord::commit_at`] then completes.
    pub fn apply(&mut self, change: &AccessChange) -> Result<(), String> {
        match change {
            AccessChange::Grant(grant) => {
                self.rows.retain(|row| (&row.who, &row.path) != (&grant.who, &grant.path));
                self.rows.push(grant.clone());
                // An explicit grant is no longer removed together with its CI tokens.
                self.tokens.grants.remove(&(grant.who.clone(), grant.path.clone()));
                // Repeating a grant of the backup confirms it.
                if let Some(review) = &mut self.review {
                    review.granted.insert((grant.who.clone(), grant.path.clone()));
                }
                self.rows.sort_by(|a, b| (&a.path, &a.who).cmp(&(&b.path, &b.who)));
            }
            AccessChange::Revoke { who, path } => {
                let count = self.rows.len();
                self.rows.retain(|row| (&row.who, &row.path) != (who, path));
                if self.rows.len() == count {
                    let top = path.top_level();
                    let team = &top.as_str()[1..];
                    let advice = if self.team_id(path).is_some() && self.has_member(team, &who.to_string()) {
                        format!("to remove a member, run: tepui team update {team} --remove={who}")
                    } else {
                        "see tepui access list".to_owned()
                    };
                    return Err(format!("{who} has no grant at exactly {path}; {advice}"));
                }
            }
            AccessChange::Team { name, add, remove } => self.change_members(name, add, remove)?,
            AccessChange::Policy { path, policy: Some(policy) } => {
                policy.validate()?;
                self.policies.insert(path.clone(), policy.clone());
                self.unrestricted.retain(|exempt| !path.covers(exempt));
            }
            AccessChange::Policy { path, policy: None } => {
                if self.policies.remove(path).is_none() && !self.unrestricted.remove(path) {
                    return Err(format!(
                        "No workload policy is set at exactly {path}; see tepui policy list"
                    ));
                }
            }
            AccessChange::Unrestricted { path } => self.exempt(path)?,
            AccessChange::RemoveUser { name } => self.remove_user(name),
            AccessChange::Token { change, now } => self.change_tokens(change, *now)?,
        }
        Ok(())
    }

    /// Checks a changed copy of this record, and returns it as the next version; see [`AccessRecord::change`]. The grants
    /// of CI tokens that have expired by `now`, in seconds since 1970, make room for the change.
    pub fn commit_at(
        &self,
        mut draft: AccessRecord,
        author: &Subject,
        logins: &[String],
        now: u64,
    ) -> Result<AccessRecord, String> {
        if self.has_admin(author, logins) && !draft.has_admin(author, logins) {
            return Err("After this change no user could change permissions; first make one admin: \
                        tepui access grant NAME admin"
                .to_owned());
        }

        draft.version = self.version + 1;
        // A change is delegated if its author is not an admin of the whole cluster.
        let is_delegated = !self.has_admin(author, &[]);
        draft.update_tokens(self);
        // Unused grants are removed only after the check for a remaining admin, so that a token can always revoke itself.
        draft.remove_unused_grants();

        // Evict dead grants until the draft fits its size limits, or none are left.
        loop {
            draft.update_guests(self, is_delegated);
            draft.update_review(self);
            // The limits for delegated changes also apply to servers, which redeem invitations on behalf of team admins.
            let Err(full) = draft.check_size(self, is_delegated || author.is_server()) else {
                return Ok(draft);
            };
            if !draft.evict_dead_grants(&full.path, full.excess, now) {
                return Err(full.message);
            }
        }
    }
}

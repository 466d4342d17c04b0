//! What the admins of a path may change, and the limits that keep them from disturbing other teams.

use std::collections::{BTreeMap, BTreeSet};

use model::limits::Usage;
use model::problems::{self, Problem};

use super::record::{MAX_RECORD, json_size};
use super::{
    AccessChange, AccessPolicy, AccessRecord, Action, Denied, Grant, Object, Path, Role, Subject,
    TokenChange, Who,
};

/// Maximum size of the grants and members of a top-level path in bytes: about 300 grants.
const MAX_TEAM_BYTES: usize = 16 << 10;
/// The rest of the record is reserved for admins of the cluster.
const MAX_DELEGATED_BYTES: usize = MAX_RECORD / 4 * 3;

/// A limit that a change would exceed.
pub(super) struct Full {
    /// The path whose dead grants can make room.
    pub path: Path,
    /// The bytes that are missing.
    pub excess: usize,
    pub message: String,
}

impl AccessPolicy {
    /// Requires that a client may make a change.
    pub fn require_change(&self, author: &Subject, change: &AccessChange) -> Result<(), Denied> {
        match change {
            AccessChange::Team { name, .. } => self.require_team_admin(author, name),
            // Revoking and adopting depend on the client's own token, so the master's API has already authorized them.
            AccessChange::Token { change, .. }
                if matches!(**change, TokenChange::Revoke { .. } | TokenChange::Adopt { .. }) =>
            {
                Ok(())
            }
            _ => self.require(author, Action::ChangeGrants, &Object::at(change.path())),
        }
    }

    /// Requires that a client may manage the members of a team. Members get all grants of the team, also at other
    /// paths, so the client must have these roles too.
    pub fn require_team_admin(&self, author: &Subject, name: &str) -> Result<(), Denied> {
        let path = if self.grants.team_records.contains_key(name) { Path::of(name) } else { Path::root() };
        self.require(author, Action::ChangeGrants, &Object::at(path))?;
        let team = Who::Team(name.to_owned());
        self.grants.rows.iter().filter(|row| row.who == team).try_for_each(|row| {
            let action = match row.role {
                Role::View => Action::ViewApp,
                Role::Edit => Action::EditApp,
                Role::Admin => Action::ChangeGrants,
            };
            self.require(author, action, &Object::at(row.path.clone()))
        })
    }
}

impl AccessRecord {
    /// The size of the record as JSON, less its tokens. They have their own limit, so that a full record never prevents a
    /// revocation.
    fn bytes_without_tokens(&self) -> usize {
        json_size(self) - self.tokens.bytes()
    }

    /// Refuses growth beyond a limit. `is_delegated` adds the limits for a change that no cluster admin has made.
    pub(super) fn check_size(&self, before: &AccessRecord, is_delegated: bool) -> Result<(), Full> {
        let total = self.bytes_without_tokens();
        if total > MAX_RECORD && total > before.bytes_without_tokens() {
            let message = format!(
                "Grants, teams and policies would exceed {} KiB; grant roles to teams, or at parent paths",
                MAX_RECORD >> 10
            );
            return Err(Full { path: Path::root(), excess: total - MAX_RECORD, message });
        }

        if !is_delegated {
            return Ok(());
        }

        let old_shares = before.shares();
        for (path, bytes) in self.shares() {
            // Only the top-level paths that this change has grown are checked.
            if path.is_root() || old_shares.get(&path).is_some_and(|old_bytes| bytes <= *old_bytes) {
                continue;
            }

            if bytes > MAX_TEAM_BYTES {
                let message = format!(
                    "The grants and members of {path} would exceed a team's limit of {} KiB; revoke some, or ask an \
                     admin of the cluster to make this change",
                    MAX_TEAM_BYTES >> 10
                );
                return Err(Full { path, excess: bytes - MAX_TEAM_BYTES, message });
            }
            if total > MAX_DELEGATED_BYTES {
                let message =
                    "The cluster has little room for grants; ask an admin to make this change".to_owned();
                return Err(Full { path: Path::root(), excess: total - MAX_DELEGATED_BYTES, message });
            }
        }
        Ok(())
    }

    /// The limits on grants and tokens that are nearly reached at `now`, in seconds since 1970.
    pub fn limit_problems(&self, now: u64) -> Vec<Problem> {
        let remedy = "revoke some with `tepui access revoke`, or grant roles to teams or at parent paths";
        let mut total = self.bytes_without_tokens();
        let mut shares = self.shares();
        // Dead grants don't count, since they are evicted when a change needs their room.
        for grant in self.dead_grants(&Path::root(), now) {
            total -= json_size(grant);
            shares.entry(grant.path.top_level()).and_modify(|bytes| *bytes -= json_size(grant));
        }
        let limit = if self.team_records.is_empty() { MAX_RECORD } else { MAX_DELEGATED_BYTES };
        let mut problems = self.token_limit_problems(now);
        let usage = Usage::bytes("grants, teams and policies", total as u64, limit as u64);
        problems.extend(usage.problem(problems::Subject::cluster(), remedy));
        for (path, bytes) in shares {
            if self.team_id(&path).is_some() {
                let usage = Usage::bytes("grants and members", bytes as u64, MAX_TEAM_BYTES as u64);
                problems.extend(usage.problem_at(path, remedy));
            }
        }
        problems
    }

    /// The bytes that each top-level path takes in the record.
    fn shares(&self) -> BTreeMap<Path, usize> {
        let size = |json: serde_json::Result<Vec<u8>>| json.map_or(0, |json| json.len());
        let rows = self.rows.iter().map(|row| (row.path.top_level(), size(serde_json::to_vec(row))));
        let members =
            self.teams.iter().map(|(name, users)| (Path::of(name), size(serde_json::to_vec(users))));
        let guests = self.guests.iter().map(|guest| (guest.1.clone(), size(serde_json::to_vec(guest))));
        let mut shares = BTreeMap::new();
        for (path, bytes) in rows.chain(members).chain(guests) {
            *shares.entry(path).or_default() += bytes;
        }
        shares
    }

    /// The holders and team members that may edit something, each with the top-level path.
    fn editors(&self) -> BTreeSet<(Who, Path)> {
        let mut editors = BTreeSet::new();
        for row in self.rows.iter().filter(|row| row.role >= Role::Edit) {
            editors.insert((row.who.clone(), row.path.top_level()));
            if let Who::Team(team) = &row.who
                && Path::of(team).covers(&row.path)
            {
                let members = self.teams.get(team).into_iter().flatten();
                editors.extend(members.map(|name| (Who::Name(name.clone()), row.path.top_level())));
            }
        }
        editors
    }

    /// Drops the guests who can no longer edit their path. For a delegated change, made by a path's admin, also adds the
    /// outsiders to whom it has given edit rights.
    pub(super) fn update_guests(&mut self, before: &AccessRecord, is_delegated: bool) {
        let editors = self.editors();
        self.guests.retain(|guest| editors.contains(guest));
        if is_delegated {
            let old_editors = before.editors();
            let earlier_holders: BTreeSet<&Who> = old_editors.iter().map(|(who, _)| who).collect();
            // An outsider is a group, or a user who could already edit some other path.
            let is_outsider = |who: &Who| earlier_holders.contains(who) || !matches!(who, Who::Name(_));
            self.guests.extend(editors.difference(&old_editors).filter(|(who, _)| is_outsider(who)).cloned());
        }
    }

    /// The outermost paths among a client's `roles` at which its workloads, volumes and secrets go by default. Paths
    /// where it is a guest count only if there are no others, so that no team can change the defaults of outsiders.
    pub fn default_paths(&self, subject: &Subject, roles: &[(Role, Path)]) -> Vec<Path> {
        let editable: BTreeSet<&Path> =
            roles.iter().filter(|(role, _)| *role >= Role::Edit).map(|(_, path)| path).collect();
        let is_inner = |path: &Path| editable.iter().any(|other| *other != path && other.covers(path));
        let is_member_grant = |row: &&Grant| {
            let mut holders = subject.name.clone().map(Who::Name).into_iter().chain([row.who.clone()]);
            row.role >= Role::Edit
                && self.includes(&row.who, subject)
                && !holders.any(|who| self.guests.contains(&(who, row.path.top_level())))
        };
        let member_grants: Vec<&Grant> = self.rows.iter().filter(is_member_grant).collect();
        let outer = editable.iter().copied().filter(|path| !is_inner(path)).cloned();
        let (as_member, as_guest): (Vec<Path>, Vec<Path>) =
            outer.partition(|path| member_grants.iter().any(|row| row.path.covers(path)));
        if as_member.is_empty() { as_guest } else { as_member }
    }
}

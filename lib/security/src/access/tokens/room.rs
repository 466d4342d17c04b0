//! The limits on tokens, and the removal of dead tokens and their grants.
//!
//! An expired token keeps its row and its grant until their room is needed. The date alone removes nothing, because a
//! clock that has jumped forward may be corrected.

use std::collections::{BTreeMap, BTreeSet};

use model::limits::Usage;
use model::problems::{Problem, Subject};

use super::change::LOGIN_LIFETIME;
use super::{IssuedKind, IssuedToken, Maker, Tokens, includes_role};
use crate::access::record::json_size;
use crate::access::{AccessRecord, Grant, Path, Role, Who};

/// Maximum size of all tokens as JSON, in bytes: about 2,000.
pub(super) const MAX_BYTES: usize = 384 << 10;
/// The rest is reserved for admins of the cluster.
const MAX_DELEGATED_BYTES: usize = MAX_BYTES / 4 * 3;
/// Maximum size of the tokens of one top-level path: about 100.
const MAX_TEAM_BYTES: usize = 20 << 10;
const REMEDY: &str = "revoke some with `tepui token revoke`";

impl IssuedToken {
    /// The holder and path of the grant to which a CI token is limited.
    fn grant_key(&self) -> Option<(Who, Path)> {
        (self.kind == IssuedKind::Ci).then(|| (Who::Name(self.name.clone()), self.path()))
    }
}

impl Tokens {
    /// Their size in the record.
    pub(in crate::access) fn bytes(&self) -> usize {
        if self.is_empty() { 0 } else { json_size(self) }
    }

    fn bytes_within(&self, path: &Path) -> usize {
        self.issued.iter().filter(|(_, token)| path.covers(&token.path())).map(|row| json_size(&row)).sum()
    }

    fn current_bytes_within(&self, path: &Path, now: u64) -> usize {
        self.current(now).filter(|(_, token)| path.covers(&token.path())).map(|row| json_size(&row)).sum()
    }

    /// The expired tokens within a path on which no current one depends, in the order of their eviction.
    fn evictable(&self, path: &Path, now: u64) -> Vec<(&String, &IssuedToken)> {
        // An expired login stays while a current CI token was created with it.
        let backing_ids: BTreeSet<&String> =
            self.current(now).filter_map(|(_, token)| token.limiting_maker()?.via.as_ref()).collect();
        let mut expired: Vec<_> = self.issued.iter().filter(|(_, token)| token.until <= now).collect();
        expired.retain(|(id, token)| {
            path.covers(&token.path()) && (token.kind == IssuedKind::Ci || !backing_ids.contains(id))
        });
        // Join tokens may refer to an expired login for another year.
        expired.sort_by_key(|(_, token)| match token.kind {
            IssuedKind::Login => token.until.saturating_add(LOGIN_LIFETIME),
            IssuedKind::Ci => token.until,
        });
        expired
    }

    /// Removes expired tokens within a path, oldest first, until about `excess` bytes are free. Returns whether it has
    /// removed any.
    fn evict(&mut self, path: &Path, mut excess: usize, now: u64) -> bool {
        let mut evicted = Vec::new();
        for row in self.evictable(path, now) {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(json_size(&row));
            evicted.push(row.0.clone());
        }
        for id in &evicted {
            self.issued.remove(id);
        }
        !evicted.is_empty()
    }
}

impl AccessRecord {
    /// Evicts expired tokens until there is room for a new one, or fails. Lower limits apply unless a cluster admin made it.
    pub(super) fn make_room(&mut self, token: &IssuedToken, now: u64) -> Result<(), String> {
        let is_admin =
            |maker: &Maker| includes_role(&self.maker_roles(maker, now), Role::Admin, &Path::root());
        let is_delegated = !token.maker.as_ref().is_none_or(is_admin);
        if is_delegated {
            let team = token.path().top_level();
            if self.tokens.current_bytes_within(&team, now) > MAX_TEAM_BYTES {
                return Err(format!("{team} has reached a team's limit of logins and tokens; {REMEDY}"));
            }
            self.tokens.evict(&team, self.tokens.bytes_within(&team).saturating_sub(MAX_TEAM_BYTES), now);
        }
        let limit = if is_delegated { MAX_DELEGATED_BYTES } else { MAX_BYTES };
        while self.tokens.bytes() > limit {
            if !self.tokens.evict(&Path::root(), self.tokens.bytes() - limit, now) {
                return Err(format!("The cluster has reached its limit of logins and tokens; {REMEDY}"));
            }
        }
        Ok(())
    }

    /// Removes the grants that were made for CI tokens, and whose last token is gone.
    pub(in crate::access) fn remove_unused_grants(&mut self) {
        let used: BTreeSet<(Who, Path)> =
            self.tokens.issued.values().filter_map(IssuedToken::grant_key).collect();
        let marked = std::mem::take(&mut self.tokens.grants);
        self.rows.retain(|row| {
            let key = (row.who.clone(), row.path.clone());
            if !marked.contains(&key) {
                return true;
            }
            // A grant that a token still uses stays, and gets back its mark in `tokens.grants`.
            used.contains(&key) && self.tokens.grants.insert(key)
        });
    }

    /// The grants within a path that were made for CI tokens which have all expired, oldest first.
    pub(in crate::access) fn dead_grants(&self, path: &Path, now: u64) -> Vec<&Grant> {
        let mut expiries = BTreeMap::new();
        for token in self.tokens.issued.values() {
            if let Some(key) = token.grant_key().filter(|key| self.tokens.grants.contains(key)) {
                let last = expiries.entry(key).or_insert(token.until);
                *last = token.until.max(*last);
            }
        }
        let expiry = |row: &Grant| expiries.get(&(row.who.clone(), row.path.clone())).copied();
        let mut dead: Vec<&Grant> = self.rows.iter().filter(|row| path.covers(&row.path)).collect();
        dead.retain(|row| expiry(row).is_some_and(|until| until <= now));
        dead.sort_by_cached_key(|row| expiry(row));
        dead
    }

    /// Removes dead grants within a path with their tokens, until about `excess` bytes are free. Returns whether it has
    /// removed any.
    pub(in crate::access) fn evict_dead_grants(&mut self, path: &Path, mut excess: usize, now: u64) -> bool {
        let mut evicted = BTreeSet::new();
        for grant in self.dead_grants(path, now) {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(json_size(grant));
            evicted.insert((grant.who.clone(), grant.path.clone()));
        }
        self.tokens.issued.retain(|_, token| token.grant_key().is_none_or(|key| !evicted.contains(&key)));
        self.remove_unused_grants();
        !evicted.is_empty()
    }

    /// The limits on tokens that are nearly reached.
    pub(in crate::access) fn token_limit_problems(&self, now: u64) -> Vec<Problem> {
        let usage = |used: usize, limit: usize| Usage::bytes("logins and tokens", used as u64, limit as u64);
        let evictable_bytes: usize = self.tokens.evictable(&Path::root(), now).iter().map(json_size).sum();
        let limit = if self.team_records.is_empty() { MAX_BYTES } else { MAX_DELEGATED_BYTES };
        let mut problems = Vec::new();
        problems.extend(
            usage(self.tokens.bytes().saturating_sub(evictable_bytes), limit)
                .problem(Subject::cluster(), REMEDY),
        );
        let mut by_team = BTreeMap::<Path, usize>::new();
        for row in self.tokens.current(now) {
            *by_team.entry(row.1.path().top_level()).or_default() += json_size(&row);
        }
        for (team, used) in by_team {
            if self.team_id(&team).is_some() {
                problems.extend(usage(used, MAX_TEAM_BYTES).problem_at(team, REMEDY));
            }
        }
        problems
    }
}

//! The logins and CI tokens of a cluster. They are part of the [`AccessRecord`], so a revocation reaches every server and
//! agent in the same way as a change of the grants, and is atomic with it.
//!
//! A *tracked* JWT has an id and a serial, and is valid while the record has its row. Revoking it removes the row, so
//! nothing accumulates. Other JWTs (from SSO, from older versions, or signed by another program) have only a name. They
//! are revoked together, by a cutoff time for that name.

mod change;
mod origin;
mod room;

use std::collections::{BTreeMap, BTreeSet};

use model::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{AccessRecord, Path, Role, Subject, TokenScope, Who};
use crate::authenticator::Principal;
use crate::jwt::BadToken;

pub use change::{Redemption, TokenChange};
pub use origin::{Invitation, Lapse, Maker, Origin};

const MICROS: u64 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IssuedKind {
    /// A person's credentials on one machine. They don't depend on the inviter.
    Login,
    /// A program's credentials, which never have more rights than their maker.
    Ci,
}

/// A tracked JWT. It contains no secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IssuedToken {
    pub kind: IssuedKind,
    pub name: String,
    /// Its creation in microseconds since 1970, raised where necessary to exceed all earlier serials.
    pub serial: u64,
    /// Its creation in seconds since 1970, if the serial is ahead of that, as after a correction of the clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    created: Option<u64>,
    /// Its expiry in seconds since 1970.
    pub until: u64,
    /// The most that it allows; none for all rights of its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<(Role, Path)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maker: Option<Maker>,
    /// The id of the key that has last signed it. A stored login may have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

impl IssuedToken {
    /// The path whose admins manage it.
    pub fn path(&self) -> Path {
        self.limit.as_ref().map_or_else(Path::root, |(_, path)| path.clone())
    }

    /// Its creation in seconds since 1970.
    pub fn created(&self) -> u64 {
        self.created.unwrap_or(self.serial / MICROS)
    }

    /// The claims of its JWT.
    pub fn claims(&self, id: &str) -> Map<String, Value> {
        let limit = self.limit.as_ref().map(|limit| ("access", json!([limit])));
        let claims = [
            ("sub", json!(self.name)),
            ("exp", json!(self.until)),
            ("iat", json!(self.created())),
            ("jti", json!(id)),
            ("serial", json!(self.serial)),
        ];
        claims.into_iter().chain(limit).map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The maker whose rights limit it.
    fn limiting_maker(&self) -> Option<&Maker> {
        if self.kind == IssuedKind::Ci { self.maker.as_ref() } else { None }
    }
}

/// The moment up to which untracked JWTs are revoked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Cutoff {
    /// Seconds since 1970.
    time: u64,
    /// The last version of the record before it.
    version: u64,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Tokens {
    issued: BTreeMap<String, IssuedToken>,
    /// The holders and paths of the grants that were made only for CI tokens. Each goes with its last token.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) grants: BTreeSet<(Who, Path)>,
    /// The first and last serial that this record has seen. A later JWT is newer than this copy, and an earlier one is
    /// from before a master without tokens rewrote the record. Both count as untracked.
    serials: Option<(u64, u64)>,
    cutoffs: BTreeMap<String, Cutoff>,
    common_cutoff: Option<Cutoff>,
    /// By top-level path and name: the last version before that name lost a role there.
    demotions: BTreeMap<Path, BTreeMap<String, u64>>,
    /// The serial at a restore, until an admin has kept or revoked the tokens of the backup.
    restored: Option<u64>,
    /// When a token key was last retired, in seconds since 1970; 0 for never.
    #[serde(skip_serializing_if = "is_zero")]
    key_retired: u64,
    /// The same, as the agents knew it before a restore.
    #[serde(skip_serializing_if = "is_zero")]
    key_retired_before_restore: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(time: &u64) -> bool {
    *time == 0
}

impl Tokens {
    pub fn is_empty(&self) -> bool {
        *self == Tokens::default()
    }

    pub fn get(&self, id: &str) -> Option<&IssuedToken> {
        self.issued.get(id)
    }

    /// The tokens that have not expired at `now`, in seconds since 1970, with their ids.
    pub fn current(&self, now: u64) -> impl Iterator<Item = (&String, &IssuedToken)> {
        self.issued.iter().filter(move |(_, token)| now < token.until)
    }

    /// The current tokens, and the CI tokens that have expired without a replacement.
    pub fn listed(&self, now: u64) -> impl Iterator<Item = (&String, &IssuedToken)> {
        self.current(now).chain(self.expiring(now, now))
    }

    /// The CI tokens that have expired at `now` or expire by `horizon`, except those that a later one of the same name and
    /// path replaces.
    pub fn expiring(&self, now: u64, horizon: u64) -> Vec<(&String, &IssuedToken)> {
        let ci_tokens = || self.issued.iter().filter(|(_, token)| token.kind == IssuedKind::Ci);
        let mut latest_expiry: BTreeMap<(&str, Path), u64> = BTreeMap::new();
        for (_, token) in ci_tokens() {
            let until = latest_expiry.entry((&token.name, token.path())).or_default();
            *until = token.until.max(*until);
        }
        ci_tokens()
            .filter(|(_, token)| token.until <= horizon.max(now))
            .filter(|(_, token)| latest_expiry[&(token.name.as_str(), token.path())] == token.until)
            .collect()
    }

    /// When a token key was last retired, in seconds since 1970; 0 for never.
    pub fn key_retired(&self) -> u64 {
        self.key_retired
    }

    /// Whether a restore has brought back a token key that was retired after the backup.
    pub fn has_revived_key(&self) -> bool {
        self.key_retired_before_restore > self.key_retired
    }

    /// Whether the key of a token is not among the ids of the accepted ones.
    pub fn has_retired_key(&self, token: &IssuedToken, accepted: &[String]) -> bool {
        match &token.key {
            Some(key) => !accepted.contains(key),
            // Renewing the login during the overlap would have recorded its key.
            None => token.created() < self.key_retired,
        }
    }

    /// Records a restore at `now`, in seconds since 1970. JWTs that were issued after the backup become invalid, since
    /// nobody could list them.
    pub fn mark_restored(&mut self, now: u64) {
        let (first, last) = self.serials.unwrap_or_default();
        let last = last.max((now + 1) * MICROS);
        self.serials = Some((first, last));
        self.restored = Some(last);
    }

    /// Whether the tokens of a restored backup await an admin's decision.
    pub fn needs_review(&self) -> bool {
        self.restored.is_some()
    }

    /// Whether a token awaits that decision: it may have been revoked after the backup.
    pub fn is_restored(&self, token: &IssuedToken) -> bool {
        self.restored.is_some_and(|restored| token.serial <= restored)
    }

    fn has_seen(&self, serial: u64) -> bool {
        self.serials.is_some_and(|(first, last)| (first..=last).contains(&serial))
    }

    /// The cutoff for a name's untracked JWTs: its own or the common one, whichever is later.
    fn cutoff(&self, name: &str) -> Option<Cutoff> {
        self.cutoffs.get(name).copied().max(self.common_cutoff)
    }
}

/// The rights that both lists give: for each pair of nested paths, the lower role at the inner path.
fn intersect(roles: &[(Role, Path)], limits: &[(Role, Path)]) -> Vec<(Role, Path)> {
    let mut common = Vec::new();
    for (role, path) in roles {
        for (limit, at) in limits {
            let inner = if at.covers(path) { Some(path) } else { path.covers(at).then_some(at) };
            common.extend(inner.map(|inner| (*role.min(limit), inner.clone())));
        }
    }
    common.sort();
    common.dedup();
    common
}

/// Whether `roles` has `role` or a higher one, at `path` or above it.
pub(crate) fn includes_role(roles: &[(Role, Path)], role: Role, path: &Path) -> bool {
    roles.iter().any(|(held_role, at)| *held_role >= role && at.covers(path))
}

impl AccessRecord {
    /// Applies revocations and the maker's rights to a verified JWT. `now` is in seconds since 1970.
    pub fn admit_token(
        &self,
        mut principal: Principal,
        claims: &Map<String, Value>,
        now: u64,
    ) -> Result<Principal, BadToken> {
        let serial = claims.get("serial").and_then(Value::as_u64);
        let id = claims.get("jti").and_then(Value::as_str);
        let is_tracked = serial.is_some_and(|serial| self.tokens.has_seen(serial));

        let limits = match id {
            Some(id) if is_tracked => {
                let token = self.tokens.get(id).filter(|token| Some(token.serial) == serial);
                let limits = self.limits_of(token.ok_or(BadToken::REVOKED)?, now);
                if limits.as_ref().is_some_and(Vec::is_empty) {
                    return Err(BadToken::SUSPENDED);
                }
                limits
            }
            _ => self.untracked_limits(&principal, claims)?,
        };

        if limits.is_some() {
            let groups = principal.scope.map(|scope| scope.groups.clone()).unwrap_or_default();
            principal.scope = Some(TokenScope { groups, limits }.into());
        }
        Ok(principal)
    }

    /// The limits of an untracked JWT, without the paths of teams that were deleted after it was issued; `None` if it is
    /// unlimited. Fails if a cutoff has revoked it.
    fn untracked_limits(
        &self,
        principal: &Principal,
        claims: &Map<String, Value>,
    ) -> Result<Option<Vec<(Role, Path)>>, BadToken> {
        let issued_at = claims.get("iat").and_then(Value::as_u64).unwrap_or_default();
        let cutoff = self.tokens.cutoff(principal.value.as_deref().unwrap_or_default());
        if cutoff.is_some_and(|cutoff| issued_at <= cutoff.time) {
            return Err(BadToken::REVOKED);
        }
        let mut limits = principal.scope.as_ref().and_then(|scope| scope.limits.clone());
        if let Some(limits) = &mut limits {
            limits.retain(|(_, path)| !self.is_of_deleted_team(path, timestamp(issued_at)));
        }
        Ok(limits)
    }

    /// The roles to which a token is limited now: `None` if it is unlimited, and empty while it is suspended.
    pub fn limits_of(&self, token: &IssuedToken, now: u64) -> Option<Vec<(Role, Path)>> {
        let token_limits = vec![token.limit.clone()?];
        Some(match token.limiting_maker() {
            Some(maker) => intersect(&token_limits, &self.maker_roles(maker, now)),
            None => token_limits,
        })
    }

    /// Whether the name of a CI token has lost the role for which the token was created.
    pub fn lacks_role(&self, token: &IssuedToken) -> bool {
        let (IssuedKind::Ci, Some((role, path))) = (token.kind, &token.limit) else { return false };
        !includes_role(&self.granted_roles(&Subject::named(&token.name)), *role, path)
    }

    /// The login of a cluster admin that expires last, even if it has expired.
    pub fn last_admin_login(&self) -> Option<&IssuedToken> {
        let mut logins: Vec<&IssuedToken> = self.tokens.issued.values().collect();
        logins.retain(|token| token.kind == IssuedKind::Login && token.path().is_root());
        logins.sort_by_key(|token| token.until);
        logins.into_iter().rfind(|token| {
            includes_role(&self.granted_roles(&Subject::named(&token.name)), Role::Admin, &Path::root())
        })
    }

    /// The roles that the grants give a subject, whatever the limits of its token.
    fn granted_roles(&self, subject: &Subject) -> Vec<(Role, Path)> {
        let subject_rows = self.rows.iter().filter(|row| self.includes(&row.who, subject));
        subject_rows.map(|row| (row.role, row.path.clone())).collect()
    }
}

fn timestamp(seconds: u64) -> Timestamp {
    Timestamp::from_micros(i64::try_from(seconds.saturating_mul(MICROS)).unwrap_or(i64::MAX))
}

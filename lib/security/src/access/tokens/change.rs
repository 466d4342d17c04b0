//! Issues and revokes tracked tokens.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::room::MAX_BYTES;
use super::{Cutoff, Invitation, IssuedKind, IssuedToken, MICROS, Maker, Tokens, includes_role};
use crate::access::record::json_size;
use crate::access::{AccessChange, AccessRecord, Grant, Path, Role, Subject, Who};

/// Lifetime of a login in seconds.
pub(super) const LOGIN_LIFETIME: u64 = 365 * 86_400;
/// Number of names per top-level path whose loss of a role is remembered.
const MAX_DEMOTIONS: usize = 64;

/// An invitation that its holder has presented to a server.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Redemption {
    /// The id of the login, which is the same for each attempt.
    pub id: String,
    pub invitation: Invitation,
    /// Whether the invitation is spent, so that only its existing login may be returned.
    pub is_repeated: bool,
    /// The id of the key that signs the login. The master fills it in.
    #[serde(skip)]
    pub key: Option<String>,
}

/// A change of the tokens. The master's API creates it after it has authorized the client.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TokenChange {
    Redeem(Redemption),
    /// Makes a grant, and a CI token that is limited to it.
    Create {
        id: String,
        grant: Grant,
        until: u64,
        maker: Option<Maker>,
        key: String,
    },
    Revoke {
        id: String,
    },
    /// Revokes all logins, tokens and invitations of a name, tracked or not.
    RevokeUser {
        name: String,
    },
    /// The same, and removes its grants and memberships.
    RemoveUser {
        name: String,
    },
    /// Gives a CI token another maker.
    Adopt {
        id: String,
        maker: Option<Maker>,
    },
    /// Revokes all tokens from before a restore, except for this one.
    RevokeRestored {
        except: Option<String>,
    },
    KeepRestored,
    /// A login was signed again, with the key of this id.
    Renew {
        id: String,
        key: String,
    },
    /// The former token key was retired at this time, in seconds since 1970.
    RetireKey {
        time: u64,
    },
}

impl TokenChange {
    /// This change at `now`, in seconds since 1970.
    pub fn at(self, now: u64) -> AccessChange {
        AccessChange::Token { change: Box::new(self), now }
    }

    /// The grant that it makes.
    pub fn grant(&self) -> Option<Grant> {
        match self {
            TokenChange::Redeem(redemption) => redemption.invitation.grant(),
            TokenChange::Create { grant, .. } => Some(grant.clone()),
            _ => None,
        }
    }
}

impl Tokens {
    /// Adopts the revocations in an agent's copy from before a restore. Returns whether anything has changed.
    pub fn adopt_revocations(&mut self, copy: &Tokens) -> bool {
        let Some(restore_serial) = self.restored else { return false };
        let before = self.clone();
        // A token of the backup was revoked if the copy has seen its serial, but no longer has its row.
        self.issued.retain(|id, token| {
            token.serial > restore_serial || !copy.has_seen(token.serial) || copy.issued.contains_key(id)
        });
        // Versions start over at a restore, and an agent must not revoke what is issued after it.
        let adopted = |cutoff: &Cutoff| Cutoff { time: cutoff.time.min(restore_serial / MICROS), version: 0 };
        if self.bytes() + json_size(&copy.cutoffs) <= MAX_BYTES {
            for (name, cutoff) in &copy.cutoffs {
                let current = self.cutoffs.entry(name.clone()).or_insert_with(|| adopted(cutoff));
                current.time = current.time.max(adopted(cutoff).time);
            }
        }
        let retired = copy.key_retired.max(copy.key_retired_before_restore).min(restore_serial / MICROS);
        if retired > self.key_retired.max(self.key_retired_before_restore) {
            self.key_retired_before_restore = retired;
        }
        *self != before
    }
}

impl AccessRecord {
    pub(in crate::access) fn change_tokens(&mut self, change: &TokenChange, now: u64) -> Result<(), String> {
        match change.clone() {
            TokenChange::Redeem(redemption) => self.redeem(redemption, now)?,
            TokenChange::Create { id, grant, until, maker, key } => {
                let name = grant.who.to_string();
                self.protect_roles_of_person(&grant, now)?;
                let limit = Some((grant.role, grant.path.clone()));
                let grant_key = (grant.who.clone(), grant.path.clone());
                // The grant goes with its last token, unless it already existed independently of tokens.
                let is_for_tokens = self.tokens.grants.contains(&grant_key)
                    || !self.rows.iter().any(|row| row.who == grant.who && row.path == grant.path);

                let token = IssuedToken {
                    kind: IssuedKind::Ci,
                    name,
                    serial: 0,
                    created: None,
                    until,
                    limit,
                    maker,
                    key: Some(key),
                };
                self.issue(&id, token, Some(grant), now)?;
                if is_for_tokens {
                    self.tokens.grants.insert(grant_key);
                }
                self.require_backing(&id, now)?;
            }
            TokenChange::Revoke { id } => drop(self.tokens.issued.remove(&id)),
            TokenChange::RevokeUser { name } => self.revoke_user(name, now)?,
            TokenChange::RemoveUser { name } => {
                self.remove_user(&name);
                self.revoke_user(name, now)?;
            }
            TokenChange::Adopt { id, maker } => {
                let token = self.tokens.issued.get_mut(&id).filter(|token| token.kind == IssuedKind::Ci);
                token.ok_or("A login doesn't depend on its inviter, so it can't be taken over")?.maker =
                    maker;
                self.require_backing(&id, now)?;
            }
            TokenChange::RevokeRestored { except } => {
                let restored =
                    self.tokens.restored.take().ok_or("No tokens of a restore await a decision")?;
                self.tokens.issued.retain(|id, token| token.serial > restored || except.as_ref() == Some(id));
                self.tokens.common_cutoff = Some(Cutoff { time: restored / MICROS, version: self.version });
            }
            TokenChange::KeepRestored => self.tokens.restored = None,
            TokenChange::Renew { id, key } => {
                self.tokens.issued.get_mut(&id).ok_or("The login was revoked")?.key = Some(key);
            }
            TokenChange::RetireKey { time } => self.tokens.key_retired = self.tokens.key_retired.max(time),
        }
        Ok(())
    }

    /// Removes a user's tracked tokens, and sets a cutoff that revokes the untracked ones issued up to `now`.
    fn revoke_user(&mut self, name: String, now: u64) -> Result<(), String> {
        if !matches!(name.parse::<Who>()?, Who::Name(_)) {
            return Err(format!("{name} is not the name of a user"));
        }
        self.tokens.issued.retain(|_, token| token.name != name);
        // A clock that was set back must not undo an earlier revocation.
        let time = self.tokens.cutoffs.get(&name).map_or(now, |earlier| earlier.time.max(now));
        self.tokens.cutoffs.insert(name, Cutoff { time, version: self.version });
        Ok(())
    }

    /// Refuses a CI token whose grant would change the roles of a person with the same name.
    fn protect_roles_of_person(&self, grant: &Grant, now: u64) -> Result<(), String> {
        let name = grant.who.to_string();
        let mut tokens = self.tokens.current(now);
        let is_person = tokens.any(|(_, token)| token.kind == IssuedKind::Login && token.name == name);
        let promotes = !includes_role(&self.granted_roles(&Subject::named(&name)), grant.role, &grant.path);
        let demotes = self
            .rows
            .iter()
            .any(|row| row.who == grant.who && row.path == grant.path && row.role > grant.role);
        if is_person && (promotes || demotes) {
            return Err(format!(
                "{name} is a person with a login, whose role this token would change; give it its own name, such as {name}-ci"
            ));
        }
        Ok(())
    }

    /// Refuses a CI token that would be suspended at once, such as one in a cycle of makers.
    fn require_backing(&self, id: &str, now: u64) -> Result<(), String> {
        match self.tokens.get(id).and_then(|token| self.limits_of(token, now)) {
            Some(limits) if limits.is_empty() => {
                Err("These credentials can't back this token; use the login of an admin".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Issues the login for an invitation. A retry succeeds without a change while that login exists.
    fn redeem(&mut self, redemption: Redemption, now: u64) -> Result<(), String> {
        let Redemption { id, invitation, is_repeated, key } = redemption;
        if self.tokens.issued.contains_key(&id) {
            return Ok(());
        }
        if is_repeated {
            return Err("the join token is used up, and its login was revoked".to_owned());
        }

        let limit = self
            .check_invitation(&invitation, now)
            .map_err(|lapse| format!("the join token is no longer valid: {lapse}; ask for a new one"))?;
        let grant = self.grant_of_invitation(&invitation);

        // The name now belongs to a person, so grants made for its CI tokens must no longer be removed with those tokens.
        let who = Who::Name(invitation.name.clone());
        self.tokens.grants.retain(|(holder, _)| *holder != who);

        let token = IssuedToken {
            kind: IssuedKind::Login,
            name: invitation.name,
            serial: 0,
            created: None,
            until: now + LOGIN_LIFETIME,
            limit,
            maker: invitation.origin.maker,
            key,
        };
        self.issue(&id, token, grant, now)
    }

    /// Adds a token under the next serial, and makes its grant.
    fn issue(
        &mut self,
        id: &str,
        mut token: IssuedToken,
        grant: Option<Grant>,
        now: u64,
    ) -> Result<(), String> {
        if let Some(grant) = grant {
            // The new grant must not revive the tokens of a name that had lost all its roles.
            if self.granted_roles(&Subject::named(&token.name)).is_empty() {
                self.tokens.issued.retain(|_, earlier| earlier.name != token.name);
            }
            self.apply(&AccessChange::Grant(grant))?;
        }

        self.make_room(&token, now)?;
        let serials = self.tokens.serials;
        token.serial = (now * MICROS).max(serials.map_or(0, |(_, last)| last + 1));
        // The creation time is stored only if it can't be derived from the serial.
        if token.created() != now {
            token.created = Some(now);
        }

        self.tokens.serials = Some((serials.map_or(token.serial, |(first, _)| first), token.serial));
        self.tokens.issued.insert(id.to_owned(), token);
        Ok(())
    }

    /// The roles of each name, by its own grants and those of its teams.
    pub fn roles_by_name(&self) -> BTreeMap<String, Vec<(Role, Path)>> {
        let mut by_name: BTreeMap<String, Vec<(Role, Path)>> = BTreeMap::new();
        for row in &self.rows {
            let names: Vec<&String> = match &row.who {
                Who::Everyone => Vec::new(),
                Who::Name(name) => vec![name],
                Who::Team(team) => self.teams.get(team).into_iter().flatten().collect(),
            };
            for name in names {
                by_name.entry(name.clone()).or_default().push((row.role, row.path.clone()));
            }
        }
        by_name
    }

    /// Runs after each change. First records who has lost a role since `before`, so that an earlier invitation doesn't give
    /// it back. Then revokes the tokens of deleted teams.
    pub(in crate::access) fn update_tokens(&mut self, before: &AccessRecord) {
        let current = self.roles_by_name();
        for (name, roles) in before.roles_by_name() {
            let kept = current.get(&name).map_or(&[][..], Vec::as_slice);
            for (_, path) in roles.iter().filter(|(role, path)| !includes_role(kept, *role, path)) {
                let demotions = self.tokens.demotions.entry(path.top_level()).or_default();
                demotions.insert(name.clone(), before.version);
                if demotions.len() > MAX_DEMOTIONS
                    && let Some(oldest) =
                        demotions.iter().min_by_key(|(_, last)| **last).map(|(name, _)| name.clone())
                {
                    demotions.remove(&oldest);
                }
            }
        }
        for (name, team) in &before.team_records {
            if !self.has_team(&team.id) {
                let path = Path::of(name);
                self.tokens.issued.retain(|_, token| !path.covers(&token.path()));
                self.tokens.demotions.remove(&path);
            }
        }
    }
}

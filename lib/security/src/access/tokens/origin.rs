//! The makers of tokens. Whether a token still has its maker's backing is derived at each use, and never stored.

use serde::{Deserialize, Serialize};

use super::{IssuedKind, IssuedToken, includes_role, intersect, timestamp};
use crate::access::{
    AccessPolicy, AccessRecord, Action, Grant, Object, Path, Role, Subject, TeamId, TokenScope, Who,
};

/// Maximum length of a chain of tokens in which each has created the next.
const MAX_CHAIN: usize = 8;

/// The user who has created a token, or taken it over.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Maker {
    pub name: String,
    /// Teams from SSO.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The id of the tracked token that the user has used. Whatever a thief creates with a stolen login ends with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    /// The version of the record at that time.
    pub version: u64,
}

/// The circumstances in which a join token was created. The default stands for a stored token without them.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// None for root on a server.
    pub maker: Option<Maker>,
    /// The team that owned the path of an invitation.
    pub team: Option<TeamId>,
    /// Seconds since 1970.
    pub created: u64,
    /// The version of the record. It orders the token against removals without relying on clocks.
    pub version: u64,
}

/// A join token for a user.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Invitation {
    pub name: String,
    pub role: Option<Role>,
    /// Whether the inviter has not chosen the role, so that only a name without roles gets it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_default_role: bool,
    pub path: Path,
    #[serde(default)]
    pub origin: Origin,
}

impl Invitation {
    pub fn grant(&self) -> Option<Grant> {
        Some(Grant { who: Who::Name(self.name.clone()), role: self.role?, path: self.path.clone() })
    }
}

/// Why a join token can't be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Lapse {
    #[error("its maker {0} no longer has the rights or the login with which it was created")]
    Maker(String),
    #[error("the team of {0} was deleted")]
    TeamDeleted(Path),
    #[error("{0} lost access after it was created")]
    UserRemoved(String),
    #[error(
        "the name '{0}' is in use outside this team, so only a cluster admin can invite it; to add an existing \
         user, run `tepui team update TEAM --add={0}`"
    )]
    ForeignName(String),
    #[error("the name '{0}' belongs to a CI token; choose another name, or revoke that token first")]
    ProgramName(String),
}

impl AccessRecord {
    /// A client as the maker of a token. `via` is the id in its JWT. None for servers and anonymous clients.
    pub fn maker(&self, subject: &Subject, via: Option<String>) -> Option<Maker> {
        if subject.is_server() {
            return None;
        }
        let has_grant = |group: &&String| self.rows.iter().any(|row| row.who == Who::Team((*group).clone()));
        Some(Maker {
            name: subject.name.clone()?,
            groups: subject.groups().iter().filter(has_grant).cloned().collect(),
            via: via.filter(|id| self.tokens.get(id).is_some()),
            version: self.version,
        })
    }

    /// The origin of a join token that is created for a path at `now`.
    pub fn origin(&self, maker: Option<Maker>, path: &Path, now: u64) -> Origin {
        Origin { maker, team: self.team_id(path).cloned(), created: now, version: self.version }
    }

    /// The roles that a maker has now. Follows the chain of tokens through which it acted, and intersects the roles at each
    /// link. Empty if a link was revoked, or if the chain is too long.
    pub(super) fn maker_roles<'a>(&'a self, mut maker: &'a Maker, now: u64) -> Vec<(Role, Path)> {
        let mut roles = vec![(Role::Admin, Path::root())];
        for _ in 0..MAX_CHAIN {
            let scope = TokenScope { groups: maker.groups.clone(), limits: None };
            let subject = Subject { scope: Some(scope.into()), ..Subject::named(&maker.name) };
            roles = intersect(&roles, &self.granted_roles(&subject));
            let Some(via) = &maker.via else {
                let is_revoked =
                    self.tokens.cutoff(&maker.name).is_some_and(|cutoff| maker.version <= cutoff.version);
                return if is_revoked { Vec::new() } else { roles };
            };
            // An expired login still backs the tokens created with it; an expired CI token doesn't.
            let via = self.tokens.get(via).filter(|via| via.kind == IssuedKind::Login || now < via.until);
            let Some(via) = via else { break };
            if via.limit.is_some() {
                roles = intersect(&roles, via.limit.as_slice());
            }
            let Some(next) = via.limiting_maker() else { return roles };
            maker = next;
        }
        Vec::new()
    }

    /// Requires that the maker of a join token is still an admin of this path.
    pub fn check_maker(&self, origin: &Origin, path: &Path, now: u64) -> Result<(), Lapse> {
        match &origin.maker {
            Some(maker) if !includes_role(&self.maker_roles(maker, now), Role::Admin, path) => {
                Err(Lapse::Maker(maker.name.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Checks an invitation, and returns the limit of its login. The admin of a team could keep a login instead of
    /// passing it on, so such a login never gets rights outside the invitation's path.
    pub fn check_invitation(&self, invitation: &Invitation, now: u64) -> Result<Option<(Role, Path)>, Lapse> {
        let Invitation { name, path, origin, .. } = invitation;
        let is_team_gone = match &origin.team {
            Some(team) => !self.has_team(team),
            None => self.is_of_deleted_team(path, timestamp(origin.created)),
        };
        if is_team_gone {
            return Err(Lapse::TeamDeleted(path.clone()));
        }
        if self.is_invitee_demoted(invitation) {
            return Err(Lapse::UserRemoved(name.clone()));
        }

        self.check_maker(origin, path, now)?;
        // An invitation is delegated if its maker is not an admin of the whole cluster.
        let is_delegated = self.check_maker(origin, &Path::root(), now).is_err();
        // A name with `@` may belong to an SSO user, since SSO uses email addresses as names.
        let is_foreign = || {
            name.contains('@') || !self.reach_of_name(name, now).iter().all(|at| path.top_level().covers(at))
        };
        if is_delegated && is_foreign() {
            return Err(Lapse::ForeignName(name.clone()));
        }

        if self.is_program(name, now) {
            return Err(Lapse::ProgramName(name.clone()));
        }
        Ok(is_delegated.then(|| (Role::Admin, path.clone())))
    }

    /// Whether, since an invitation was created, its name was revoked or has lost a role in its top-level path.
    fn is_invitee_demoted(&self, invitation: &Invitation) -> bool {
        let Invitation { name, path, origin, .. } = invitation;
        let is_for_path = invitation.role.is_some() || !path.is_root();
        let demotions = self.tokens.demotions.iter().filter(|(at, _)| is_for_path && at.covers(path));
        let removal = self.tokens.cutoffs.get(name).map(|cutoff| &cutoff.version);
        let mut loss_versions = demotions.filter_map(|(_, names)| names.get(name)).chain(removal);
        loss_versions.any(|version| origin.version <= *version)
    }

    /// Whether a name has a CI token, and no login.
    fn is_program(&self, name: &str, now: u64) -> bool {
        let mut tokens = self.tokens.issued.values().filter(|token| token.name == name);
        tokens.clone().all(|token| token.kind == IssuedKind::Ci) && tokens.any(|token| now < token.until)
    }

    /// The grant that an invitation makes if it is used now.
    pub fn grant_of_invitation(&self, invitation: &Invitation) -> Option<Grant> {
        if invitation.is_default_role && !self.own_paths(&invitation.name).is_empty() {
            return None;
        }
        invitation.grant()
    }

    /// The paths of the grants of a name and of its teams.
    fn own_paths(&self, name: &str) -> Vec<Path> {
        let subject = Subject::named(name);
        let rows =
            self.rows.iter().filter(|row| row.who != Who::Everyone && self.includes(&row.who, &subject));
        rows.map(|row| row.path.clone()).collect()
    }

    /// The paths at which an unlimited login of a name has rights. A name without grants belongs to no team, and gives `/`.
    pub fn reach_of_login(&self, name: &str) -> Vec<Path> {
        let paths = self.own_paths(name);
        if paths.is_empty() { vec![Path::root()] } else { paths }
    }

    /// The paths at which a token can have rights. An admin of all of them manages the token.
    fn reach_of_token(&self, token: &IssuedToken) -> Vec<Path> {
        match &token.limit {
            Some((_, path)) => vec![path.clone()],
            None => self.reach_of_login(&token.name),
        }
    }

    /// The paths at which a name has rights or limited tokens.
    fn reach_of_name(&self, name: &str, now: u64) -> Vec<Path> {
        let tokens = self.tokens.current(now).filter(|(_, token)| token.name == name);
        tokens.flat_map(|(_, token)| self.reach_of_token(token)).chain(self.own_paths(name)).collect()
    }

    /// Whether the maker of a token could still create it.
    pub fn is_backed(&self, token: &IssuedToken, now: u64) -> bool {
        let is_admin = |maker| includes_role(&self.maker_roles(maker, now), Role::Admin, &token.path());
        token.maker.as_ref().is_none_or(is_admin)
    }

    /// The paths at which a name has grants of its own or of its teams, or tokens.
    pub fn paths_of_name(&self, name: &str, now: u64) -> Vec<Path> {
        let tokens = self.tokens.current(now).filter(|(_, token)| token.name == name);
        tokens.map(|(_, token)| token.path()).chain(self.own_paths(name)).collect()
    }
}

impl AccessPolicy {
    /// Whether a client may see and revoke a token, besides the one that it uses.
    pub fn manages_token(&self, subject: &Subject, token: &IssuedToken) -> bool {
        // Users manage their own tokens, unless they have authenticated with a limited JWT.
        let is_limited = subject.scope.as_ref().is_some_and(|scope| scope.limits.is_some());
        (!is_limited && subject.name.as_ref() == Some(&token.name))
            || self.administers(subject, &token.name, || self.grants.reach_of_token(token))
    }

    /// Whether a client manages all logins, tokens and invitations of a name.
    pub fn manages_name(&self, subject: &Subject, name: &str, now: u64) -> bool {
        let reach = || [self.grants.reach_of_name(name, now), self.grants.reach_of_login(name)].concat();
        self.administers(subject, name, reach)
    }

    /// Whether a client is a cluster admin, or an admin of every path at which `name` has rights, as `reach` lists them.
    fn administers(&self, subject: &Subject, name: &str, reach: impl FnOnce() -> Vec<Path>) -> bool {
        let is_admin = |path| self.may(subject, Action::ChangeGrants, &Object::at(path));
        // A name in the ACL file has rights beyond any path, so only a cluster admin administers it.
        let has_acls = self.acls.as_ref().is_some_and(|acls| acls.has_principal(name));
        is_admin(Path::root()) || (!has_acls && reach().into_iter().all(is_admin))
    }
}

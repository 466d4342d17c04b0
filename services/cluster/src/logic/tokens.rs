//! Creates, checks and revokes tokens.

use authority::Names;
use security::access::{Invitation, Origin, SERVER_PRINCIPAL, Who};
use serde::{Deserialize, Serialize};

use super::ledger::{Ledger, MAX_HOSTS};
use crate::token::id_of;
use crate::{DAY, NewToken, Reason, Refusal, TokenInfo, TokenKind};

/// Longest validity of a token in seconds.
pub(super) const MAX_VALIDITY: u64 = 365 * DAY;
pub(crate) const MAX_TOKENS: usize = 1000;
/// How long a client whose response was lost can repeat its login, in seconds.
const REPEAT_TIME: u64 = 60;

/// The invitation behind a user token.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CheckedLogin {
    #[serde(flatten)]
    pub(crate) invitation: Invitation,
    pub(crate) is_repeated: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Token {
    pub(super) info: TokenInfo,
    /// The version of the view at its creation, which orders it against removals of hosts.
    pub(super) version: u64,
    is_revoked: bool,
    /// The login or key that has spent a single-use token.
    pub(super) attempt: Option<String>,
    /// When a login has spent it.
    #[serde(skip_serializing_if = "Option::is_none")]
    spent: Option<u64>,
    /// The names that its host gets, with `tepui ca`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) names: Option<Names>,
}

/// Why a token admits no further host or login.
#[derive(Clone, Copy)]
enum Problem {
    Unknown,
    Revoked,
    UsedUp,
    Expired,
}

impl Problem {
    fn refusal(self, kind: TokenKind) -> Refusal {
        let cause = match (self, kind) {
            (Problem::Unknown, TokenKind::Certificate) => "token is unknown, or was removed",
            (Problem::UsedUp, TokenKind::Certificate) => "token was used before, and works only once",
            (Problem::Expired, TokenKind::Certificate) => "token has expired",
            (Problem::Unknown, TokenKind::User) => {
                "invitation is unknown: it was mistyped, expired long ago, or predates a restore"
            }
            (Problem::Revoked, TokenKind::User) => "invitation was revoked",
            (Problem::UsedUp, TokenKind::User) => "invitation is used up, since it works only once",
            (Problem::Expired, TokenKind::User) => "invitation has expired",
            (Problem::Unknown, _) => {
                "join token is unknown: it was mistyped, expired long ago, or predates a restore"
            }
            (Problem::Revoked, _) => "join token was revoked",
            (Problem::UsedUp, _) => "join token is used up",
            (Problem::Expired, _) => "join token has expired",
        };
        let ask_admin = if kind == TokenKind::User { "ask an admin to " } else { "" };
        Reason::Denied.because(format!("the {cause}; {ask_admin}create a new one with `{}`", kind.creator()))
    }
}

impl Token {
    pub(super) fn new(info: TokenInfo, version: u64) -> Token {
        Token { info, version, is_revoked: false, attempt: None, spent: None, names: None }
    }

    fn problem(&self, now: u64) -> Option<Problem> {
        if self.is_revoked {
            Some(Problem::Revoked)
        } else if self.info.uses.is_some_and(|uses| self.info.used >= uses) {
            Some(Problem::UsedUp)
        } else {
            (now >= self.info.until).then_some(Problem::Expired)
        }
    }

    pub(super) fn is_usable(&self, now: u64) -> bool {
        self.problem(now).is_none()
    }
}

fn validate(token: &NewToken) -> Result<(), String> {
    if !(1..=MAX_VALIDITY).contains(&token.valid_seconds) {
        return Err(format!("a token must be valid for one second to {} days", MAX_VALIDITY / DAY));
    }
    match (token.kind, &token.user, token.uses) {
        (TokenKind::Certificate, ..) => Err("a token is for agents, a server or a user".to_owned()),
        (_, _, Some(0)) => Err("a token must allow at least one use".to_owned()),
        (TokenKind::Agent | TokenKind::Server, None, _) => Ok(()),
        (TokenKind::User, Some(user), Some(1)) => match user.name.parse()? {
            Who::Name(name) if name != SERVER_PRINCIPAL => Ok(()),
            _ => Err(format!("'{}' is reserved; choose another user name", user.name)),
        },
        _ => Err("a user token needs a user name and is single-use; other tokens can't have a user name"
            .to_owned()),
    }
}

impl Ledger {
    pub(super) fn create_token(
        &mut self,
        hash: String,
        request: NewToken,
        origin: Origin,
        version: u64,
        now: u64,
    ) -> Result<(), Refusal> {
        validate(&request).map_err(|why| Reason::Invalid.because(why))?;
        let NewToken { kind, valid_seconds, uses, user } = request;
        let info = TokenInfo {
            id: id_of(&hash).to_owned(),
            kind,
            until: now + valid_seconds,
            uses,
            used: 0,
            user,
            origin,
        };
        self.add_token(hash, Token::new(info, version), now)
    }

    /// Adds a token. Unusable ones stay until their room is needed, so that a jump of the clock erases none.
    pub(super) fn add_token(&mut self, hash: String, token: Token, now: u64) -> Result<(), Refusal> {
        // With `tepui ca` each host needs its own token.
        let (limit, command) =
            if token.names.is_some() { (MAX_HOSTS, "ca remove") } else { (MAX_TOKENS, "token revoke") };
        let mut unusable: Vec<(u64, String)> = Vec::new();
        for (hash, token) in self.tokens.rows().iter().filter(|(_, token)| !token.is_usable(now)) {
            unusable.push((token.info.until, hash.clone()));
        }
        // Evict those with the earliest expiry, and only as many as the new token needs to fit into `MAX_TOKENS`.
        unusable.sort();
        unusable.truncate((self.tokens.rows().len() + 1).saturating_sub(MAX_TOKENS));
        for (_, hash) in unusable {
            self.tokens.remove(&hash);
        }
        if self.tokens.rows().len() >= limit {
            let why = format!("there are {limit} valid tokens already; revoke some with `tepui {command}`");
            return Err(Reason::Conflict.because(why));
        }
        self.tokens.insert(hash, token);
        Ok(())
    }

    /// The tokens that can still be used.
    pub(super) fn token_infos(&self, now: u64) -> Vec<&TokenInfo> {
        let usable = self.tokens.rows().values().filter(|token| token.is_usable(now));
        let mut infos: Vec<_> = usable.map(|token| &token.info).collect();
        infos.sort_by_key(|info| info.until);
        infos
    }

    pub(super) fn revoke_token(&mut self, id: &str) -> Result<TokenInfo, Refusal> {
        self.change_token(id, |token| token.is_revoked = true)
    }

    /// Changes the token with this id, and returns it as it was.
    pub(super) fn change_token(
        &mut self,
        id: &str,
        change: impl FnOnce(&mut Token),
    ) -> Result<TokenInfo, Refusal> {
        let Some((hash, token)) = self.tokens.rows().iter().find(|(_, token)| token.info.id == id) else {
            return Err(Reason::NotFound.because("no token has this id; `tepui token list` shows the ids"));
        };
        let hash = hash.clone();
        let info = token.info.clone();
        self.tokens.update(&hash, change);
        Ok(info)
    }

    /// Finds a token that admits a host or login. A repeated request only needs one that wasn't revoked.
    pub(super) fn valid_token(
        &self,
        hash: &str,
        kind: TokenKind,
        is_repeated: bool,
        now: u64,
    ) -> Result<&Token, Refusal> {
        let token = self.tokens.rows().get(hash).filter(|token| token.info.kind == kind);
        let token = token.ok_or_else(|| Problem::Unknown.refusal(kind))?;
        match token.problem(now) {
            Some(problem) if token.is_revoked || !is_repeated => Err(problem.refusal(kind)),
            _ => Ok(token),
        }
    }

    pub(super) fn count_use(&mut self, hash: &str) {
        self.tokens.update(hash, |token| token.info.used = token.info.used.saturating_add(1));
    }

    /// Whether a single-use token was spent on this attempt.
    pub(super) fn is_spent_on(&self, hash: &str, attempt: &str) -> bool {
        self.tokens.rows().get(hash).and_then(|token| token.attempt.as_deref()) == Some(attempt)
    }

    /// Marks a single-use token as used by `attempt`, which identifies a login or a host's key.
    pub(super) fn spend(&mut self, hash: &str, attempt: String) {
        self.tokens.update(hash, |token| {
            token.info.used = 1;
            token.attempt = Some(attempt);
        });
    }

    /// Returns the invitation behind a user token without using it up. The same `attempt` may repeat for `REPEAT_TIME`.
    pub(super) fn check_login(&self, hash: &str, attempt: &str, now: u64) -> Result<CheckedLogin, Refusal> {
        let spent_at = self.tokens.rows().get(hash).and_then(|token| token.spent);
        let is_repeated =
            self.is_spent_on(hash, attempt) && spent_at.is_some_and(|spent_at| now < spent_at + REPEAT_TIME);
        let TokenInfo { user, origin, .. } = &self.valid_token(hash, TokenKind::User, is_repeated, now)?.info;
        let user = user.as_ref().ok_or_else(|| Reason::Invalid.because("the join token has no user"))?;
        Ok(CheckedLogin { invitation: user.invitation(origin.clone()), is_repeated })
    }

    /// Like `check_login`, but uses up the token.
    pub(super) fn login(&mut self, hash: &str, attempt: String, now: u64) -> Result<CheckedLogin, Refusal> {
        let checked = self.check_login(hash, &attempt, now)?;
        if !checked.is_repeated {
            self.tokens.update(hash, |token| {
                token.info.used = 1;
                token.attempt = Some(attempt);
                token.spent = Some(now);
            });
        }
        Ok(checked)
    }
}

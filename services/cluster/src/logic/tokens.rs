//! Creates, checks and revokes tokens.

use security::access::{SERVER_PRINCIPAL, Who};
use serde::{Deserialize, Serialize};

use super::State;
use crate::token::id_of;
use crate::{DAY, NewToken, Reason, Refusal, TokenInfo, TokenKind, User};

/// Longest validity of a token in seconds.
pub(super) const MAX_VALIDITY: u64 = 365 * DAY;
/// How long an expired token is kept, in seconds, so that using it gets a precise error.
const EXPIRED_TOKEN_AGE: u64 = 7 * DAY;
const MAX_TOKENS: usize = 1000;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Token {
    info: TokenInfo,
    /// The version of the view at its creation, which orders it against removals of hosts.
    pub(super) version: u64,
    is_revoked: bool,
    /// The login that has used it.
    attempt: Option<String>,
}

impl Token {
    /// The reason why the token admits no further host or login.
    fn problem(&self, now: u64) -> Option<&'static str> {
        if self.is_revoked {
            Some("was revoked")
        } else if self.info.uses.is_some_and(|uses| self.info.used >= uses) {
            Some("is used up")
        } else {
            (now >= self.info.until).then_some("has expired")
        }
    }
}

fn validate(token: &NewToken) -> Result<(), String> {
    if !(1..=MAX_VALIDITY).contains(&token.valid_seconds) {
        return Err(format!("a token is valid for one second to {} days", MAX_VALIDITY / DAY));
    }
    match (token.kind, &token.user, token.uses) {
        (_, _, Some(0)) => Err("a token has at least one use".to_owned()),
        (TokenKind::Agent | TokenKind::Server, None, _) => Ok(()),
        (TokenKind::User, Some(user), Some(1)) => match user.name.parse()? {
            Who::Name(name) if name != SERVER_PRINCIPAL => Ok(()),
            _ => Err(format!("'{}' is reserved; choose another user name", user.name)),
        },
        _ => Err("a user token has a user and one use, and other tokens have no user".to_owned()),
    }
}

impl State {
    pub(super) fn create_token(&mut self, hash: String, new: NewToken, now: u64) -> Result<(), Refusal> {
        validate(&new).map_err(|why| Reason::Invalid.because(why))?;
        let is_full = self.tokens.rows().len() >= MAX_TOKENS;
        self.tokens.retain(|token| match is_full {
            true => token.problem(now).is_none(),
            false => now < token.info.until + EXPIRED_TOKEN_AGE,
        });
        if self.tokens.rows().len() >= MAX_TOKENS {
            let why =
                format!("there are {MAX_TOKENS} valid tokens already; revoke some with `tepui token revoke`");
            return Err(Reason::Conflict.because(why));
        }
        let NewToken { kind, valid_seconds, uses, user } = new;
        let info =
            TokenInfo { id: id_of(&hash).to_owned(), kind, until: now + valid_seconds, uses, used: 0, user };
        self.tokens
            .insert(hash, Token { info, version: self.view.version, is_revoked: false, attempt: None });
        Ok(())
    }

    /// The tokens that can still be used.
    pub(super) fn token_infos(&self, now: u64) -> Vec<&TokenInfo> {
        let usable = self.tokens.rows().values().filter(|token| token.problem(now).is_none());
        let mut infos: Vec<_> = usable.map(|token| &token.info).collect();
        infos.sort_by_key(|info| info.until);
        infos
    }

    pub(super) fn revoke_token(&mut self, id: &str) -> Result<TokenInfo, Refusal> {
        let Some((hash, token)) = self.tokens.rows().iter().find(|(_, token)| token.info.id == id) else {
            return Err(Reason::NotFound.because("no token has this id; `tepui token list` shows the ids"));
        };
        let hash = hash.clone();
        let info = token.info.clone();
        self.tokens.update(&hash, |token| token.is_revoked = true);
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
        let denied = |problem: &str| {
            Reason::Denied.because(format!(
                "the join token {problem}; create a new one with `tepui token create {kind}`"
            ))
        };
        let token = self.tokens.rows().get(hash).filter(|token| token.info.kind == kind);
        let token = token.ok_or_else(|| denied("is unknown: it was mistyped, or has expired long ago"))?;
        match token.problem(now) {
            Some(problem) if token.is_revoked || !is_repeated => Err(denied(problem)),
            _ => Ok(token),
        }
    }

    pub(super) fn count_use(&mut self, hash: &str) {
        self.tokens.update(hash, |token| token.info.used = token.info.used.saturating_add(1));
    }

    pub(super) fn check_login(&self, hash: &str, attempt: &str, now: u64) -> Result<User, Refusal> {
        let is_repeated =
            self.tokens.rows().get(hash).and_then(|token| token.attempt.as_deref()) == Some(attempt);
        let token = self.valid_token(hash, TokenKind::User, is_repeated, now)?;
        token.info.user.clone().ok_or_else(|| Reason::Invalid.because("the join token has no user"))
    }

    pub(super) fn login(&mut self, hash: &str, attempt: String, now: u64) -> Result<User, Refusal> {
        let user = self.check_login(hash, &attempt, now)?;
        self.tokens.update(hash, |token| {
            token.info.used = 1;
            token.attempt = Some(attempt);
        });
        Ok(user)
    }
}

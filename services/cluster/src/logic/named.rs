//! The ledger as `tepui ca` uses it: the operator puts a host's names into a single-use token, and a new host replaces
//! the one with its first name. There is no view, so all versions are zero.

use std::collections::BTreeMap;

use authority::{Names, PublicKey};
use serde::{Deserialize, Serialize};

use super::ledger::{Host, Ledger, REVOCATION_MARGIN, RemovedHost};
use super::tokens::Token;
use crate::{HostInfo, HostKind, Reason, Refusal, TokenInfo, TokenKind};

/// A host that has a certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    pub names: Names,
    /// The latest expiry of its certificates, as Unix time in seconds.
    pub until: u64,
    pub(crate) key: PublicKey,
}

/// A token, without its secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OpenToken {
    pub names: Names,
    /// Expiry as Unix time in seconds.
    pub until: u64,
    used_by: Option<PublicKey>,
}

/// The ledger in the format of the CA's directory, by file name.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) members: BTreeMap<String, Member>,
    pub(crate) tokens: BTreeMap<String, OpenToken>,
    pub(crate) revoked: BTreeMap<String, Member>,
}

impl Member {
    /// `None` for a host without names, which has not joined by a token of `tepui ca`.
    fn of(host: &Host) -> Option<Member> {
        Some(Member { names: host.names.clone()?, until: host.info.certificate_until, key: host.key.clone() })
    }

    fn into_host(self) -> Host {
        let name = self.names.first().to_owned();
        let info = HostInfo {
            address: name.clone(),
            name,
            kind: HostKind::Agent,
            joined: 0,
            certificate_until: self.until,
        };
        Host {
            info,
            key: self.key,
            token: None,
            names: Some(self.names),
            first_address: None,
            min_token_version: 0,
        }
    }
}

impl OpenToken {
    /// `None` for a token without names, which is not one of `tepui ca`.
    fn of(token: &Token) -> Option<OpenToken> {
        Some(OpenToken {
            names: token.names.clone()?,
            until: token.info.until,
            used_by: token.attempt.clone().map(PublicKey),
        })
    }

    fn into_token(self) -> Token {
        let used = self.used_by.is_some().into();
        let info = TokenInfo {
            id: String::new(),
            kind: TokenKind::Certificate,
            until: self.until,
            uses: Some(1),
            used,
            user: None,
            origin: Default::default(),
        };
        let mut token = Token::new(info, 0);
        token.names = Some(self.names);
        token.attempt = self.used_by.map(|key| key.0);
        token
    }
}

impl Records {
    pub(crate) fn to_ledger(&self) -> Ledger {
        let mut ledger = Ledger::new();
        for (name, member) in &self.members {
            ledger.hosts.insert(name.clone(), member.clone().into_host());
        }
        for (hash, token) in &self.tokens {
            ledger.tokens.insert(hash.clone(), token.clone().into_token());
        }
        for (hash, member) in &self.revoked {
            let keep_until = Some(member.until.saturating_add(REVOCATION_MARGIN));
            ledger.removed.insert(
                hash.clone(),
                RemovedHost {
                    address: member.names.first().to_owned(),
                    version: 0,
                    keep_until,
                    may_return: false,
                    is_production: false,
                    info: None,
                },
            );
        }
        ledger
    }

    /// The records after changes to their ledger.
    pub(crate) fn updated(&self, ledger: &Ledger) -> Records {
        let members =
            ledger.hosts.rows().iter().filter_map(|(name, host)| Some((name.clone(), Member::of(host)?)));
        let tokens = ledger
            .tokens
            .rows()
            .iter()
            .filter_map(|(hash, token)| Some((hash.clone(), OpenToken::of(token)?)));
        let revoked = ledger.removed.rows().iter().filter_map(|(hash, host)| {
            // The ledger keeps no names of a removed host, so they come from the previous records.
            let member = self.revoked.get(hash).or_else(|| self.members.get(&host.address))?;
            Some((hash.clone(), member.clone()))
        });
        Records { members: members.collect(), tokens: tokens.collect(), revoked: revoked.collect() }
    }
}

impl Ledger {
    pub(crate) fn create_named_token(
        &mut self,
        hash: String,
        names: Names,
        until: u64,
        now: u64,
    ) -> Result<(), Refusal> {
        self.add_token(hash, OpenToken { names, until, used_by: None }.into_token(), now)
    }

    pub(crate) fn open_tokens(&self, now: u64) -> Vec<OpenToken> {
        self.tokens.rows().values().filter(|token| token.is_usable(now)).filter_map(OpenToken::of).collect()
    }

    /// Spends the token with this hash on `key`, and records the member. The same key may repeat the request, in case the
    /// response was lost, until the token expires or the key is revoked.
    pub(crate) fn join_named(
        &mut self,
        hash: &str,
        key: &PublicKey,
        until: u64,
        now: u64,
    ) -> Result<Member, Refusal> {
        let is_current = self.tokens.rows().get(hash).is_some_and(|token| now < token.info.until);
        let is_repeated =
            is_current && self.is_spent_on(hash, &key.0) && !self.removed.rows().contains_key(&key.hash());
        let token = self.valid_token(hash, TokenKind::Certificate, is_repeated, now)?;
        let names = token.names.clone().ok_or_else(|| Reason::Invalid.because("the token has no names"))?;
        self.spend(hash, key.0.clone());
        Ok(self.add_named(Member { names, until, key: key.clone() }, now))
    }

    /// Records a member. Another key with the same first name is revoked.
    pub(crate) fn add_named(&mut self, mut member: Member, now: u64) -> Member {
        let name = member.names.first().to_owned();
        match self.hosts.rows().get(&name) {
            Some(existing) if existing.key == member.key => {
                member.until = member.until.max(existing.info.certificate_until);
            }
            _ => self.revoke_host(&name, 0, now),
        }
        // The authority's own host may return to an earlier --ssl_dir.
        self.removed.remove(&member.key.hash());
        self.hosts.insert(name, member.clone().into_host());
        member
    }

    pub(crate) fn renew_named(&mut self, name: &str, signature: &str, until: u64) -> Result<Member, Refusal> {
        self.renew(name, signature, until).and_then(Member::of).ok_or_else(|| {
            Reason::NotMember.because(format!(
                "{name} is not a member with this key: it was removed, or another host has joined with its name; join \
                 again with a new token"
            ))
        })
    }

    /// Removes the members and tokens with this name. Returns the latest expiry of the members' certificates.
    pub(crate) fn remove_named(
        &mut self,
        name: &str,
        own_name: &str,
        now: u64,
    ) -> Result<Option<u64>, Refusal> {
        let has_name = |token: &Token| token.names.as_ref().is_some_and(|names| names.contains(name));
        let members: Vec<_> = self
            .hosts
            .rows()
            .values()
            .filter_map(Member::of)
            .filter(|member| member.names.contains(name))
            .collect();

        if members.iter().any(|member| member.names.contains(own_name)) {
            let why = format!("{name} is the authority's own host, which can't be removed");
            return Err(Reason::Conflict.because(why));
        }
        if members.is_empty() && !self.tokens.rows().values().any(has_name) {
            let why = format!("no member or token has the name {name}; `tepui ca list` shows them");
            return Err(Reason::NotFound.because(why));
        }

        self.tokens.retain(|token| !has_name(token));
        members.iter().for_each(|member| self.revoke_host(member.names.first(), 0, now));
        Ok(members.iter().map(|member| member.until).max())
    }
}

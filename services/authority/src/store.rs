//! The CA's on-disk state and issuing rules. The server and the CLI share the directory under a lock.
//!
//! | file | content |
//! |---|---|
//! | `ca.key`, `ca.pem` | key and certificate |
//! | `address` | `host:port` of the server, for tokens |
//! | `tokens/HASH.json` | a token, by the hash of its secret |
//! | `members/NAME.json` | a member, by its first name |
//! | `revoked/HASH.json` | a removed member, by the hash of its key |

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordination::HostPort;
use serde::{Deserialize, Serialize};

use crate::certificates::{self, Names, PublicKey, canonical_name, hash};
use crate::messages::{Issued, JoinRequest, RenewRequest, join_message, renew_message};
use crate::{CaError, Signer, Subject, Token, files, now};

const KEY: &str = "ca.key";
const CERTIFICATE: &str = "ca.pem";
const ADDRESS: &str = "address";
const TOKENS: &str = "tokens";
const MEMBERS: &str = "members";
const REVOKED: &str = "revoked";
/// How long an expired token is kept, in seconds, so that using it gets a precise error.
const EXPIRED_TOKEN_AGE: u64 = 7 * 86_400;
/// How long a key stays revoked after its certificate has expired, in seconds, to tolerate clock skew.
const REVOCATION_MARGIN: u64 = 86_400;
const NEW_TOKEN: &str = "create a new one with `tepui ca token`";

/// A host that has a certificate.
#[derive(Debug, Serialize, Deserialize)]
pub struct Member {
    pub names: Names,
    /// The latest expiry of its certificates, as Unix time in seconds.
    pub until: u64,
    key: PublicKey,
}

/// A token, without its secret.
#[derive(Debug, Serialize, Deserialize)]
pub struct OpenToken {
    pub names: Names,
    /// Expiry as Unix time in seconds.
    pub until: u64,
    /// The key that used the token.
    used_by: Option<PublicKey>,
}

pub struct Authority {
    dir: PathBuf,
    signer: Signer,
    /// In PEM.
    certificate: String,
    address: HostPort,
}

/// Hides the key.
impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Authority({})", self.dir.display())
    }
}

fn refused(why: impl Into<String>) -> CaError {
    CaError::Refused(why.into())
}

impl Authority {
    /// Opens an existing CA directory.
    pub fn open(dir: &Path) -> Result<Authority, CaError> {
        let Some(certificate) = files::read_optional(&dir.join(CERTIFICATE))? else {
            let why = "there is no certificate authority here; run this on the host of `tepui ca`, with its --work_dir";
            return Err(files::invalid(dir, why));
        };
        let path = dir.join(ADDRESS);
        let address = files::read(&path)?.trim().parse();
        let address = address.map_err(|_| files::invalid(&path, "expected host:port"))?;
        Ok(Authority {
            dir: dir.to_owned(),
            signer: Signer(certificates::read_key(&dir.join(KEY))?),
            certificate,
            address,
        })
    }

    /// Opens the directory for a server at `address`, creating the key and certificate on first start.
    pub(crate) fn open_or_create(dir: &Path, address: &HostPort) -> Result<Authority, CaError> {
        files::create_dir(&dir.join(TOKENS))?;
        files::create_dir(&dir.join(MEMBERS))?;
        files::create_dir(&dir.join(REVOKED))?;
        let _lock = files::lock(dir)?;
        files::replace(&dir.join(ADDRESS), &format!("{address}\n"), files::PUBLIC)?;
        if files::read_optional(&dir.join(CERTIFICATE))?.is_none() {
            let key = certificates::read_or_create_key(&dir.join(KEY))?;
            files::replace(&dir.join(CERTIFICATE), &certificates::self_signed(&key, now())?, files::PUBLIC)?;
            tracing::info!(dir = %dir.display(), "created a certificate authority; keep a copy of this directory");
        }
        Authority::open(dir)
    }

    pub(crate) fn certificate(&self) -> &str {
        &self.certificate
    }

    pub(crate) fn address(&self) -> &HostPort {
        &self.address
    }

    pub(crate) fn fingerprint(&self) -> Result<String, CaError> {
        let first = certificates::fingerprints(&self.certificate).into_iter().next();
        first.ok_or_else(|| files::invalid(&self.dir.join(CERTIFICATE), "there is no certificate in it"))
    }

    fn token_path(&self, secret: &str) -> PathBuf {
        self.dir.join(TOKENS).join(format!("{}.json", hash(secret.as_bytes())))
    }

    /// `name` is canonical, so it has no slash.
    fn member_path(&self, name: &str) -> PathBuf {
        self.dir.join(MEMBERS).join(format!("{name}.json"))
    }

    /// Creates a single-use token for a certificate with these names.
    pub fn create_token(&self, names: Names, valid: Duration) -> Result<Token, CaError> {
        if names.contains(&self.address.host) {
            return Err(refused(format!(
                "{} is the authority's own address; its host has a certificate and needs no token",
                self.address.host
            )));
        }
        let _lock = files::lock(&self.dir)?;
        for (path, token) in files::read_all::<OpenToken>(&self.dir.join(TOKENS))? {
            if token.until.saturating_add(EXPIRED_TOKEN_AGE) < now() {
                files::remove(&path)?;
            }
        }
        let secret = certificates::random_secret()?;
        let token = OpenToken { names, until: now().saturating_add(valid.as_secs()), used_by: None };
        files::replace_json(&self.token_path(&secret), &token)?;
        Ok(Token { address: self.address.clone(), fingerprint: self.fingerprint()?, secret })
    }

    pub fn members(&self) -> Result<Vec<Member>, CaError> {
        Ok(files::read_all(&self.dir.join(MEMBERS))?.into_iter().map(|(_, member)| member).collect())
    }

    /// The tokens that can still be used.
    pub fn open_tokens(&self) -> Result<Vec<OpenToken>, CaError> {
        let all = files::read_all::<OpenToken>(&self.dir.join(TOKENS))?.into_iter().map(|(_, token)| token);
        Ok(all.filter(|token| token.used_by.is_none() && now() < token.until).collect())
    }

    /// Removes the members and tokens with this name. Returns the latest expiry of the members' certificates,
    /// or `None` if only tokens matched.
    pub fn remove(&self, name: &str) -> Result<Option<u64>, CaError> {
        let name = canonical_name(name).map_err(refused)?;
        let _lock = files::lock(&self.dir)?;
        let mut tokens = files::read_all::<OpenToken>(&self.dir.join(TOKENS))?;
        let mut members = files::read_all::<Member>(&self.dir.join(MEMBERS))?;
        tokens.retain(|(_, token)| token.names.contains(&name));
        members.retain(|(_, member)| member.names.contains(&name));
        if members.iter().any(|(_, member)| member.names.contains(&self.address.host)) {
            return Err(refused(format!("{name} is the authority's own host, which can't be removed")));
        }
        if tokens.is_empty() && members.is_empty() {
            return Err(refused(format!(
                "no member or token has the name {name}; `tepui ca list` shows them"
            )));
        }
        members.iter().try_for_each(|(_, member)| self.revoke(member))?;
        let paths = tokens.iter().map(|(path, _)| path).chain(members.iter().map(|(path, _)| path));
        paths.into_iter().try_for_each(|path| files::remove(path))?;
        Ok(members.iter().map(|(_, member)| member.until).max())
    }

    fn revoked_path(&self, key: &PublicKey) -> PathBuf {
        self.dir.join(REVOKED).join(format!("{}.json", key.hash()))
    }

    fn revoke(&self, member: &Member) -> Result<(), CaError> {
        files::create_dir(&self.dir.join(REVOKED))?;
        files::replace_json(&self.revoked_path(&member.key), member)
    }

    /// The hashes of the keys of removed members whose certificates have not expired.
    pub(crate) fn revoked_keys(&self, now: u64) -> Result<Vec<String>, CaError> {
        let removed =
            files::read_all::<Member>(&self.dir.join(REVOKED))?.into_iter().map(|(_, member)| member);
        Ok(removed
            .filter(|member| now <= member.until.saturating_add(REVOCATION_MARGIN))
            .map(|member| member.key.hash())
            .collect())
    }

    /// Issues a key's first certificate. The same key may retry the request, in case the response was lost.
    pub(crate) fn join(&self, request: &JoinRequest, now: u64, lifetime: u64) -> Result<Issued, CaError> {
        if !request.key.has_signed(&join_message(&request.secret), &request.signature) {
            return Err(refused("the request is not signed with its key"));
        }
        let _lock = files::lock(&self.dir)?;
        let path = self.token_path(&request.secret);
        let Some(mut token) = files::read_json::<OpenToken>(&path)? else {
            return Err(refused(format!("the token is unknown, or was removed; {NEW_TOKEN}")));
        };
        if token.used_by.as_ref().is_some_and(|key| *key != request.key) {
            return Err(refused(format!("the token was used before, and works only once; {NEW_TOKEN}")));
        }
        if now >= token.until {
            return Err(refused(format!("the token has expired; {NEW_TOKEN}")));
        }
        token.used_by = Some(request.key.clone());
        files::replace_json(&path, &token)?;
        self.record_and_issue(token.names, request.key.clone(), now, lifetime)
    }

    pub(crate) fn renew(&self, request: &RenewRequest, now: u64, lifetime: u64) -> Result<Issued, CaError> {
        let name = canonical_name(&request.name).map_err(refused)?;
        let _lock = files::lock(&self.dir)?;
        let member = files::read_json::<Member>(&self.member_path(&name))?;
        match member.filter(|member| member.key.has_signed(&renew_message(&name), &request.signature)) {
            Some(member) => self.record_and_issue(member.names, member.key, now, lifetime),
            None => Err(refused(format!(
                "{name} is not a member with this key: it was removed, or another host has joined with its name; join \
                 again with a new token"
            ))),
        }
    }

    /// Issues a certificate for the authority's own host.
    pub(crate) fn issue_own(&self, names: Names, key: PublicKey, lifetime: u64) -> Result<Issued, CaError> {
        let _lock = files::lock(&self.dir)?;
        self.record_and_issue(names, key, now(), lifetime)
    }

    /// Records the member and issues its certificate. An existing member with the same first name is
    /// replaced, and its key revoked.
    fn record_and_issue(
        &self,
        names: Names,
        key: PublicKey,
        now: u64,
        lifetime: u64,
    ) -> Result<Issued, CaError> {
        let subject = Subject { names: &names, key: &key, is_server: false };
        let certificate = self.signer.issue(&subject, now, lifetime)?;
        let path = self.member_path(names.first());
        let mut member = Member { names, until: now + lifetime, key };
        match files::read_json::<Member>(&path)? {
            // If `--lifetime` was shortened, an earlier certificate may expire later.
            Some(before) if before.key == member.key => member.until = member.until.max(before.until),
            // Otherwise a later removal would miss the certificate of the replaced key.
            Some(before) => self.revoke(&before)?,
            None => {}
        }
        // The authority's own host may return to an earlier --ssl_dir.
        if self.revoked_path(&member.key).exists() {
            files::remove(&self.revoked_path(&member.key))?;
        }
        files::replace_json(&path, &member)?;
        Ok(Issued { names: member.names, certificate })
    }
}

//! `tepui ca`: the CA of separate daemons. Its server and commands share the ledger in a directory, under a lock.
//!
//! | file | content |
//! |---|---|
//! | `ca.key`, `ca.pem` | key and certificate |
//! | `address` | `host:port` of the server, for tokens |
//! | `tokens/HASH.json` | a token, by the hash of its secret |
//! | `members/NAME.json` | a member, by its first name |
//! | `revoked/HASH.json` | a removed member, by the hash of its key |

mod server;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use authority::{
    CaError, Issued, JoinRequest, Names, PublicKey, RenewRequest, Signer, Subject, files, hash, now,
};
use coordination::HostPort;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::logic::Ledger;
use crate::logic::named::Records;
pub use crate::logic::named::{Member, OpenToken};
use crate::{ClusterError, JoinToken, Reason, Refusal, TokenKind};
pub use server::{Config, Server};

const KEY: &str = "ca.key";
const CERTIFICATE: &str = "ca.pem";
const ADDRESS: &str = "address";
const TOKENS: &str = "tokens";
const MEMBERS: &str = "members";
const REVOKED: &str = "revoked";

#[derive(Debug)]
pub struct Authority {
    dir: PathBuf,
    signer: Signer,
    /// In PEM.
    certificate: String,
    address: HostPort,
}

fn canonical_name(name: &str) -> Result<String, Refusal> {
    authority::canonical_name(name).map_err(|why| Reason::Denied.because(why.to_string()))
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
        Ok(Authority { dir: dir.to_owned(), signer: Signer::read(&dir.join(KEY))?, certificate, address })
    }

    /// Opens the directory for a server at `address`, creating the key and certificate on first start.
    fn open_or_create(dir: &Path, address: &HostPort) -> Result<Authority, CaError> {
        files::create_dir(&dir.join(TOKENS))?;
        files::create_dir(&dir.join(MEMBERS))?;
        files::create_dir(&dir.join(REVOKED))?;
        let _lock = files::lock(dir)?;
        files::replace(&dir.join(ADDRESS), &format!("{address}\n"), files::PUBLIC)?;
        if files::read_optional(&dir.join(CERTIFICATE))?.is_none() {
            files::replace(
                &dir.join(CERTIFICATE),
                &Signer::self_sign(&dir.join(KEY), now())?,
                files::PUBLIC,
            )?;
            tracing::info!(dir = %dir.display(), "created a certificate authority; keep a copy of this directory");
        }
        Authority::open(dir)
    }

    fn fingerprint(&self) -> Result<String, CaError> {
        let first = authority::fingerprints(&self.certificate).into_iter().next();
        first.ok_or_else(|| files::invalid(&self.dir.join(CERTIFICATE), "there is no certificate in it"))
    }

    fn read_table<T: DeserializeOwned>(&self, table: &str) -> Result<BTreeMap<String, T>, CaError> {
        let dir = self.dir.join(table);
        // The directories of early versions have no revoked keys.
        let rows = if table == REVOKED && !dir.exists() { Vec::new() } else { files::read_all::<T>(&dir)? };
        Ok(rows
            .into_iter()
            .filter_map(|(path, row)| Some((path.file_stem()?.to_str()?.to_owned(), row)))
            .collect())
    }

    /// Writes the rows that differ from `old`, and removes the files of those that are gone. The keys are hashes or canonical
    /// names, so they have no slash.
    fn write_table<T: Serialize + PartialEq>(
        &self,
        table: &str,
        old: &BTreeMap<String, T>,
        new: &BTreeMap<String, T>,
    ) -> Result<(), CaError> {
        let dir = self.dir.join(table);
        let path = |key: &String| dir.join(format!("{key}.json"));
        files::create_dir(&dir)?;
        for (key, row) in new.iter().filter(|(key, row)| old.get(*key) != Some(*row)) {
            files::replace_json(&path(key), row)?;
        }
        old.keys().filter(|key| !new.contains_key(*key)).try_for_each(|key| files::remove(&path(key)))
    }

    /// Applies a decision and stores its changes. After a crash in between, no key has more rights than before or after.
    fn change<T>(&self, decide: impl FnOnce(&mut Ledger) -> Result<T, Refusal>) -> Result<T, ClusterError> {
        let _lock = files::lock(&self.dir)?;
        let old = Records {
            members: self.read_table(MEMBERS)?,
            tokens: self.read_table(TOKENS)?,
            revoked: self.read_table(REVOKED)?,
        };
        let mut ledger = old.to_ledger();
        let result = decide(&mut ledger)?;
        let new = old.updated(&ledger);
        self.write_table(TOKENS, &old.tokens, &new.tokens)?;
        self.write_table(REVOKED, &old.revoked, &new.revoked)?;
        self.write_table(MEMBERS, &old.members, &new.members)?;
        Ok(result)
    }

    /// Creates a single-use token for a certificate with these names.
    pub fn create_token(&self, names: Names, valid: Duration) -> Result<JoinToken, ClusterError> {
        let host = &self.address.host;
        if names.contains(host) {
            let why = format!(
                "{host} is the authority's own address; its host has a certificate and needs no token"
            );
            return Err(Reason::Conflict.because(why).into());
        }
        let secret = authority::random_secret()?;
        let until = now().saturating_add(valid.as_secs());
        self.change(|ledger| ledger.create_named_token(hash(secret.as_bytes()), names, until, now()))?;
        let servers = vec![self.address.clone().into()];
        Ok(JoinToken { kind: TokenKind::Certificate, servers, fingerprint: self.fingerprint()?, secret })
    }

    pub fn members(&self) -> Result<Vec<Member>, CaError> {
        Ok(self.read_table::<Member>(MEMBERS)?.into_values().collect())
    }

    /// The tokens that can still be used.
    pub fn open_tokens(&self) -> Result<Vec<OpenToken>, CaError> {
        Ok(Records { tokens: self.read_table(TOKENS)?, ..Records::default() }.to_ledger().open_tokens(now()))
    }

    /// Removes the members and tokens with this name. Returns the latest expiry of the members' certificates,
    /// or `None` if only tokens matched.
    pub fn remove(&self, name: &str) -> Result<Option<u64>, ClusterError> {
        self.change(|ledger| ledger.remove_named(&canonical_name(name)?, &self.address.host, now()))
    }

    fn revoked_keys(&self, now: u64) -> Result<Vec<String>, CaError> {
        Ok(Records { revoked: self.read_table(REVOKED)?, ..Records::default() }.to_ledger().revoked_keys(now))
    }

    fn join(&self, request: &JoinRequest, now: u64, lifetime: u64) -> Result<Issued, ClusterError> {
        request.verify()?;
        let token = hash(request.secret.as_bytes());
        let member =
            self.change(|ledger| ledger.join_named(&token, request.claim.key(), now + lifetime, now))?;
        self.issue(member, now, lifetime)
    }

    fn renew(&self, request: &RenewRequest, now: u64, lifetime: u64) -> Result<Issued, ClusterError> {
        let name = canonical_name(&request.name)?;
        let member = self.change(|ledger| ledger.renew_named(&name, &request.signature, now + lifetime))?;
        self.issue(member, now, lifetime)
    }

    /// Issues a certificate for the authority's own host.
    fn issue_own(&self, names: Names, key: PublicKey, lifetime: u64) -> Result<Issued, ClusterError> {
        let now = now();
        let member =
            self.change(|ledger| Ok(ledger.add_named(Member { names, until: now + lifetime, key }, now)))?;
        self.issue(member, now, lifetime)
    }

    fn issue(&self, member: Member, now: u64, lifetime: u64) -> Result<Issued, ClusterError> {
        let subject = Subject { names: &member.names, key: &member.key, is_server: false };
        Ok(Issued { certificate: self.signer.issue(&subject, now, lifetime)?, names: member.names })
    }
}

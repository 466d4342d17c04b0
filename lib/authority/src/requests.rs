//! The CA's request and response types. Each request is signed with the member's key.

use std::path::Path;

use security::tls::CERT_FILE;
use serde::{Deserialize, Serialize};

use crate::certificates::{Names, PublicKey};
use crate::messages::Applicant;
use crate::{CaError, HostKey, JoinToken, Reason, Refusal, files};

/// Largest certificate that is sent with a renewal, in bytes. One with many names would exceed the limit of requests.
const MAX_CERTIFICATE: usize = 2048;

/// `GET`: the hashes of the keys of removed hosts, as a JSON list.
pub const REVOKED_PATH: &str = "/revoked";
pub const RENEW_PATH: &str = "/renew";

/// What a joining host says about itself.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Claim {
    Host(Applicant),
    /// For `tepui ca`, whose tokens determine the names.
    Key(PublicKey),
}

impl Claim {
    pub fn key(&self) -> &PublicKey {
        match self {
            Claim::Host(Applicant { key, .. }) | Claim::Key(key) => key,
        }
    }

    /// The text that the joining host signs.
    fn message(&self, secret: &str) -> String {
        match self {
            Claim::Host(host) => format!("tepui join {} {secret}", host.address),
            Claim::Key(_) => format!("tepui ca join {secret}"),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct JoinRequest {
    /// The token's secret.
    pub secret: String,
    #[serde(flatten)]
    pub claim: Claim,
    signature: String,
}

impl JoinRequest {
    pub fn signed(token: &JoinToken, claim: Claim, key: &HostKey) -> Result<JoinRequest, CaError> {
        Ok(JoinRequest {
            signature: key.sign(&claim.message(&token.secret))?,
            secret: token.secret.clone(),
            claim,
        })
    }

    /// Checks that the sender has the key that it claims.
    pub fn verify(&self) -> Result<(), Refusal> {
        let is_signed = self.claim.key().has_signed(&self.claim.message(&self.secret), &self.signature);
        if is_signed { Ok(()) } else { Err(Reason::Denied.because("the request is not signed with its key")) }
    }
}

/// Replaying this request is harmless: the resulting certificate is useless without the key.
#[derive(Debug, Serialize, Deserialize)]
pub struct RenewRequest {
    /// The member's first name.
    pub name: String,
    /// Signature of [`renew_message`].
    pub signature: String,
    /// The current certificate, by which a cluster that was restored recognizes a host that joined after the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
}

impl RenewRequest {
    /// The request of the host with this `--ssl_dir`.
    pub fn signed(dir: &Path, name: &str) -> Result<RenewRequest, CaError> {
        RenewRequest::with_message(dir, name, &renew_message(name))
    }

    /// The same proof of identity for another purpose. Unlike a TLS handshake, it still works after a revocation.
    pub fn with_message(dir: &Path, name: &str, message: &str) -> Result<RenewRequest, CaError> {
        let chain = files::read(&dir.join(CERT_FILE)).unwrap_or_default();
        // The host's own certificate is the first in the file.
        let leaf = chain.split_inclusive("-----END CERTIFICATE-----\n").next();
        Ok(RenewRequest {
            name: name.to_owned(),
            signature: HostKey::read(dir)?.sign(message)?,
            certificate: leaf.filter(|pem| pem.len() <= MAX_CERTIFICATE).map(str::to_owned),
        })
    }
}

/// The text that a host signs to renew its certificate.
pub fn renew_message(name: &str) -> String {
    format!("tepui ca renew {name}")
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Issued {
    pub names: Names,
    /// In PEM.
    pub certificate: String,
}

//! The CA's request and response types. Each request is signed with the member's key.

use std::path::Path;

use security::tls::CERT_FILE;
use serde::{Deserialize, Serialize};

use crate::certificates::{Names, PublicKey};
use crate::{CaError, HostKey, files};

/// Largest certificate that is sent with a renewal, in bytes. One with many names would exceed the limit of requests.
const MAX_CERTIFICATE: usize = 2048;

/// `GET`: the authority's certificate in PEM.
pub(crate) const CERTIFICATE_PATH: &str = "/ca.pem";
/// `GET`: the hashes of the keys of removed hosts, as a JSON list.
pub const REVOKED_PATH: &str = "/revoked";
pub(crate) const JOIN_PATH: &str = "/join";
pub const RENEW_PATH: &str = "/renew";

#[derive(Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    /// The token's secret.
    pub(crate) secret: String,
    pub(crate) key: PublicKey,
    /// Signature of [`join_message`].
    pub(crate) signature: String,
}

pub(crate) fn join_message(secret: &str) -> String {
    format!("tepui ca join {secret}")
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
        Ok(RenewRequest {
            name: name.to_owned(),
            signature: HostKey::read(dir)?.sign(&renew_message(name))?,
            certificate: files::read(&dir.join(CERT_FILE)).ok().filter(|pem| pem.len() <= MAX_CERTIFICATE),
        })
    }
}

pub fn renew_message(name: &str) -> String {
    format!("tepui ca renew {name}")
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Issued {
    pub names: Names,
    /// In PEM.
    pub certificate: String,
}

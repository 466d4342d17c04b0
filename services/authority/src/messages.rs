//! The CA's request and response types. Each request is signed with the member's key.

use serde::{Deserialize, Serialize};

use crate::certificates::{Names, PublicKey};

/// `GET`: the authority's certificate in PEM.
pub(crate) const CERTIFICATE_PATH: &str = "/ca.pem";
/// `GET`: the hashes of the keys of removed hosts, as a JSON list.
pub(crate) const REVOKED_PATH: &str = "/revoked";
pub(crate) const JOIN_PATH: &str = "/join";
pub(crate) const RENEW_PATH: &str = "/renew";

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
#[derive(Serialize, Deserialize)]
pub(crate) struct RenewRequest {
    /// The member's first name.
    pub(crate) name: String,
    /// Signature of [`renew_message`].
    pub(crate) signature: String,
}

pub(crate) fn renew_message(name: &str) -> String {
    format!("tepui ca renew {name}")
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Issued {
    pub(crate) names: Names,
    /// In PEM.
    pub(crate) certificate: String,
}

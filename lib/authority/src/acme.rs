//! The calls with which the gateways of a cluster share their ACME account and certificates. Times are Unix seconds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A gateway's request to the leader of the cluster service. Each can be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AcmeCall {
    /// Identifies the gateway's process.
    pub gateway: String,
    /// Names the ACME server, each of which has its own files. Empty if the gateway uses none.
    pub issuer: String,
    pub action: AcmeAction,
}

/// Files have names that the gateways choose, and locks are named by their host.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AcmeAction {
    List,
    Get(String),
    /// Stores a file, unless the stored one is at least as new.
    Put(String, AcmeFile),
    /// Takes the right to order a certificate. It lapses when the gateway stops making calls.
    Lock(String),
    Unlock(String),
}

/// Identifies the content of a file. The greater version is the newer one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AcmeVersion {
    pub issued: u64,
    pub expires: u64,
    pub digest: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeFile {
    pub version: AcmeVersion,
    /// The encrypted content, in base64.
    pub sealed: String,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeReply {
    /// For `List`: the versions of all files.
    pub versions: BTreeMap<String, AcmeVersion>,
    /// For `List`: the ACME servers that running gateways use.
    pub issuers: BTreeSet<String>,
    /// For `Get`.
    pub file: Option<AcmeFile>,
    /// For `Lock`: another gateway has the lock.
    pub is_taken: bool,
}

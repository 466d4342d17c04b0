//! The state of a CA, for `tepui server` and `tepui ca` alike: its hosts, tokens and revoked keys.

use core::net::IpAddr;
use std::collections::BTreeMap;

use authority::{Names, PublicKey, renew_message};
use coordination::RecordChange;
use serde::{Deserialize, Serialize};

use super::table::Table;
use super::tokens::{MAX_VALIDITY, Token};
use crate::{ClusterError, DAY, HostInfo, HostKind};

pub(super) const MAX_HOSTS: usize = 100_000;
/// Number of revoked keys below which even expired ones are kept, since the clock may be ahead.
const MIN_KEPT_REVOCATIONS: usize = 1000;
/// How long a key stays revoked after its certificate has expired, in seconds, to tolerate clock skew.
pub(super) const REVOCATION_MARGIN: u64 = DAY;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Host {
    /// Its address is the first name in its certificate.
    pub(super) info: HostInfo<String>,
    pub(super) key: PublicKey,
    /// Hash of the token with which it joined.
    pub(super) token: Option<String>,
    /// The names in its certificate, if its token has determined them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) names: Option<Names>,
    /// The address at which it joined, if it has moved since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) first_address: Option<IpAddr>,
    /// The version of the view when it last moved, or answered while a clone tried to join. Older tokens can't move it.
    #[serde(default)]
    pub(super) min_token_version: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RemovedHost {
    pub(super) address: String,
    /// The version of the view after the removal.
    pub(super) version: u64,
    /// When its certificates, and the tokens that it may have, have all expired. None for a server, which can sign
    /// new certificates for its key.
    pub(super) keep_until: Option<u64>,
    /// Whether it has only lost its address. Its key is valid again once it has one.
    #[serde(default)]
    pub(super) may_return: bool,
    /// In a rehearsal: whether it belongs to the cluster whose backup was restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_production: bool,
    /// The response to a repeated removal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) info: Option<HostInfo<String>>,
}

impl RemovedHost {
    fn has_expired(&self, now: u64) -> bool {
        self.keep_until.is_some_and(|until| until < now)
    }
}

#[derive(Debug)]
pub(crate) struct Ledger {
    pub(super) hosts: Table<Host>,
    pub(super) tokens: Table<Token>,
    pub(super) removed: Table<RemovedHost>,
}

impl Ledger {
    pub(super) fn new() -> Ledger {
        Ledger { hosts: Table::new("host/"), tokens: Table::new("token/"), removed: Table::new("removed/") }
    }

    pub(super) fn load(&mut self, records: &BTreeMap<String, Vec<u8>>) -> Result<(), ClusterError> {
        self.hosts.load(records)?;
        self.tokens.load(records)?;
        self.removed.load(records)
    }

    pub(super) fn take_changes(&mut self) -> impl Iterator<Item = RecordChange> + use<> {
        [self.removed.take_changes(), self.hosts.take_changes(), self.tokens.take_changes()]
            .into_iter()
            .flatten()
    }

    /// Records that a host has a certificate valid `until` then. Never moves the expiry back: an earlier one may last longer.
    pub(super) fn extend_certificate(&mut self, name: &str, until: u64) {
        if self.hosts.rows().get(name).is_some_and(|host| host.info.certificate_until < until) {
            self.hosts.update(name, |host| host.info.certificate_until = until);
        }
    }

    /// Records a new certificate; none unless the host's current key has signed the request.
    pub(super) fn renew(&mut self, name: &str, signature: &str, until: u64) -> Option<&Host> {
        self.hosts.rows().get(name).filter(|host| host.key.has_signed(&renew_message(name), signature))?;
        self.extend_certificate(name, until);
        self.hosts.rows().get(name)
    }

    /// Removes the host with this name, if there is one, and revokes its key.
    pub(super) fn revoke_host(&mut self, name: &str, version: u64, now: u64) {
        let Some(Host { info, key, .. }) = self.hosts.remove(name) else { return };
        let keep_until = (info.kind == HostKind::Agent)
            .then(|| info.certificate_until.max(now + MAX_VALIDITY) + REVOCATION_MARGIN);
        // Drop one old entry at most, so that the change stays small enough to be written atomically.
        let expired = self.removed.rows().iter().find(|(_, host)| host.has_expired(now));
        if let Some(hash) = expired.map(|(hash, _)| hash.clone())
            && self.removed.rows().len() >= MIN_KEPT_REVOCATIONS
        {
            self.removed.remove(&hash);
        }
        self.removed.insert(
            key.hash(),
            RemovedHost {
                address: info.address.clone(),
                version,
                keep_until,
                may_return: false,
                is_production: false,
                info: Some(info),
            },
        );
    }

    /// The host with this name whose key was revoked after this version of the view.
    pub(super) fn removed_since(&self, name: &str, version: u64) -> Option<&HostInfo<String>> {
        let mut removed = self.removed.rows().values();
        removed.find(|host| host.address == name && host.version > version && !host.may_return)?.info.as_ref()
    }

    /// The sorted hashes of the keys whose revocation has not expired.
    pub(crate) fn revoked_keys(&self, now: u64) -> Vec<String> {
        self.removed
            .rows()
            .iter()
            .filter(|(_, host)| !host.has_expired(now))
            .map(|(hash, _)| hash.clone())
            .collect()
    }
}

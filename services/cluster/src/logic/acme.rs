//! The ACME account and certificates that the gateways share, and the locks by which only one orders a certificate.
//!
//! Locks are not stored. At worst a new leader lets a second gateway order a certificate that is being ordered.

use std::collections::BTreeMap;

use authority::acme::{AcmeAction, AcmeCall, AcmeFile, AcmeReply};

use super::table::Table;
use crate::{Reason, Refusal};

/// Seconds without a call after which a gateway loses its locks.
const GATEWAY_TIMEOUT: u64 = 30;
pub(super) const MAX_FILES: usize = 10_000;

#[derive(Debug)]
struct Gateway {
    issuer: String,
    last_call: u64,
}

#[derive(Debug)]
pub(super) struct Acme {
    pub(super) files: Table<AcmeFile>,
    gateways: BTreeMap<String, Gateway>,
    /// The gateway that holds each lock.
    locks: BTreeMap<String, String>,
}

impl Acme {
    pub(super) fn new() -> Acme {
        Acme { files: Table::new("acme/"), gateways: BTreeMap::new(), locks: BTreeMap::new() }
    }

    /// Answers a gateway's call, within the files and locks of its issuer. Every call also keeps the gateway's locks alive.
    pub(super) fn apply(&mut self, call: AcmeCall, now: u64) -> Result<AcmeReply, Refusal> {
        let AcmeCall { gateway, issuer, action } = call;
        let prefix = format!("{issuer}/");
        self.gateways.insert(gateway.clone(), Gateway { issuer, last_call: now });
        self.gateways.retain(|_, entry| now.abs_diff(entry.last_call) <= GATEWAY_TIMEOUT);
        self.locks.retain(|_, holder| self.gateways.contains_key(holder.as_str()));

        let mut reply = AcmeReply::default();
        match action {
            AcmeAction::List => {
                let files = self.files.rows().iter();
                reply.versions = files
                    .filter_map(|(key, file)| {
                        Some((key.strip_prefix(&prefix)?.to_owned(), file.version.clone()))
                    })
                    .collect();
                let issuers = self.gateways.values().map(|entry| entry.issuer.clone());
                reply.issuers = issuers.filter(|issuer| !issuer.is_empty()).collect();
            }
            AcmeAction::Get(name) => reply.file = self.files.rows().get(&format!("{prefix}{name}")).cloned(),
            AcmeAction::Put(name, file) => self.put(format!("{prefix}{name}"), file, now)?,
            AcmeAction::Lock(host) => {
                let holder = self.locks.entry(format!("{prefix}{host}")).or_insert_with(|| gateway.clone());
                reply.is_taken = *holder != gateway;
            }
            AcmeAction::Unlock(host) => {
                let key = format!("{prefix}{host}");
                if self.locks.get(&key) == Some(&gateway) {
                    self.locks.remove(&key);
                }
            }
        }
        Ok(reply)
    }

    /// Drops expired files, then stores `file`. It is silently ignored unless it is newer than the stored one.
    fn put(&mut self, key: String, file: AcmeFile, now: u64) -> Result<(), Refusal> {
        self.files.retain(|stored| stored.version.expires > now);
        let stored = self.files.rows().get(&key);
        if stored.is_none() && self.files.rows().len() >= MAX_FILES {
            return Err(
                Reason::Conflict.because(format!("the cluster stores at most {MAX_FILES} certificates"))
            );
        }
        if stored.is_none_or(|stored| stored.version < file.version) {
            self.files.insert(key, file);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use authority::acme::AcmeVersion;

    use super::*;

    fn call(acme: &mut Acme, gateway: &str, action: AcmeAction, now: u64) -> AcmeReply {
        acme.apply(AcmeCall { gateway: gateway.to_owned(), issuer: "ca".to_owned(), action }, now).unwrap()
    }

    fn put(name: &str, issued: u64) -> AcmeAction {
        let version = AcmeVersion { issued, expires: issued + 100, digest: String::new() };
        AcmeAction::Put(name.to_owned(), AcmeFile { version, sealed: String::new() })
    }

    #[test]
    fn lock_lasts_while_its_holder_makes_calls() {
        let acme = &mut Acme::new();
        let lock = || AcmeAction::Lock("shop.example".to_owned());
        let unlock = || AcmeAction::Unlock("shop.example".to_owned());
        assert!(!call(acme, "a", lock(), 0).is_taken);
        call(acme, "a", AcmeAction::List, 25);
        call(acme, "b", unlock(), 50);
        assert!(call(acme, "b", lock(), 50).is_taken);
        assert!(!call(acme, "b", lock(), 56).is_taken);
        assert!(call(acme, "a", lock(), 57).is_taken);
        call(acme, "b", unlock(), 58);
        assert!(!call(acme, "a", lock(), 58).is_taken);
    }

    #[test]
    fn newest_file_is_kept_until_it_expires() {
        let acme = &mut Acme::new();
        for issued in [10, 30, 20] {
            call(acme, "a", put("shop", issued), 40);
        }
        assert_eq!(call(acme, "b", AcmeAction::List, 40).versions["shop"].issued, 30);
        let staging =
            AcmeCall { gateway: "c".to_owned(), issuer: "staging".to_owned(), action: AcmeAction::List };
        assert!(acme.apply(staging, 40).unwrap().versions.is_empty());
        call(acme, "a", put("blog", 130), 130);
        assert_eq!(call(acme, "b", AcmeAction::Get("shop".to_owned()), 130).file, None);
    }
}

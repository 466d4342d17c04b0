//! Issues certificates from the cluster's CA, on demand, for host names that have a route but no other certificate.
//! The keys never leave this process.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use authority::{CaError, Names, Signer};
use locking::lock;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use security::tls::SERVER_NAME;
use tokio::sync::watch;

use crate::ingress::routes::RoutingTable;

/// Seconds for which a certificate is presented.
const REISSUE_INTERVAL: u64 = 86_400;
/// Lifetime of a certificate in seconds.
const LIFETIME: u64 = 30 * REISSUE_INTERVAL;
/// Limit of the cache. With a wildcard route, clients choose the names.
const MAX_CACHED: usize = 4096;

#[derive(Debug)]
struct Issued {
    time: u64,
    /// The modification time of the key file that signed it.
    ca_version: Option<SystemTime>,
    key: Arc<CertifiedKey>,
}

#[derive(Debug)]
pub(in crate::ingress) struct Issuer {
    /// Read for each new certificate, since the CA may be rotated.
    ca_key: PathBuf,
    routes: watch::Receiver<Arc<RoutingTable>>,
    cache: Mutex<HashMap<String, Issued>>,
}

impl Issuer {
    pub(in crate::ingress) fn load(
        ca_key: &Path,
        routes: watch::Receiver<Arc<RoutingTable>>,
    ) -> Result<Issuer, CaError> {
        // Only checks that the key is usable; it is read again for each certificate.
        Signer::from_pem(&authority::files::read(ca_key)?)?;
        Ok(Issuer { ca_key: ca_key.to_owned(), routes, cache: Mutex::default() })
    }

    /// The certificate for a lower-case host name; none if the name has no route.
    pub(in crate::ingress) fn certificate(&self, name: &str, now: u64) -> Option<Arc<CertifiedKey>> {
        // A certificate for the servers' name would let an app serve its own binary to new hosts.
        if name.trim_end_matches('.') == SERVER_NAME || !self.routes.borrow().has_host(name) {
            return None;
        }
        let ca_version = std::fs::metadata(&self.ca_key).and_then(|file| file.modified()).ok();
        // A certificate from the future is the result of a clock jump.
        let is_fresh = |issued: &&Issued| {
            (issued.time..issued.time + REISSUE_INTERVAL).contains(&now) && issued.ca_version == ca_version
        };
        if let Some(issued) = lock(&self.cache).get(name).filter(is_fresh) {
            return Some(issued.key.clone());
        }
        let key = Arc::new(self.issue(name, now)?);
        let mut cache = lock(&self.cache);
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(name.to_owned(), Issued { time: now, ca_version, key: key.clone() });
        Some(key)
    }

    fn issue(&self, name: &str, now: u64) -> Option<CertifiedKey> {
        let names = Names::try_from(vec![name.to_owned()]).ok()?;
        let signer = Signer::from_pem(&authority::files::read(&self.ca_key).ok()?).ok()?;
        let pem = signer.issue_for_ingress(&names, now, LIFETIME).ok()?;
        let chain = CertificateDer::pem_slice_iter(pem.certificate.as_bytes()).flatten().collect();
        let key = PrivateKeyDer::from_pem_slice(pem.key.as_bytes()).ok()?;
        CertifiedKey::from_der(chain, key, &x509::crypto_provider()).ok()
    }
}

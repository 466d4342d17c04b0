//! Issues certificates from the cluster's CA, on demand, for host names that have a route but no other certificate.
//! The keys never leave this process.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use authority::{CaError, Names, Signer};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use crate::ingress::routes::RoutingTable;
use crate::lock;

/// Seconds for which a certificate is presented.
const REISSUE_INTERVAL: u64 = 86_400;
/// Lifetime of a certificate in seconds.
const LIFETIME: u64 = 30 * REISSUE_INTERVAL;
/// Limit of the cache. With a wildcard route, clients choose the names.
const MAX_CACHED: usize = 4096;

#[derive(Debug)]
struct Issued {
    time: u64,
    key: Arc<CertifiedKey>,
}

#[derive(Debug)]
pub(in crate::ingress) struct Issuer {
    signer: Signer,
    routes: watch::Receiver<Arc<RoutingTable>>,
    cache: Mutex<HashMap<String, Issued>>,
}

impl Issuer {
    pub(in crate::ingress) fn load(
        ca_key: &Path,
        routes: watch::Receiver<Arc<RoutingTable>>,
    ) -> Result<Issuer, CaError> {
        let signer = Signer::from_pem(&authority::files::read(ca_key)?)?;
        Ok(Issuer { signer, routes, cache: Mutex::default() })
    }

    /// The certificate for a lower-case host name; none if the name has no route.
    pub(in crate::ingress) fn certificate(&self, name: &str, now: u64) -> Option<Arc<CertifiedKey>> {
        if !self.routes.borrow().has_host(name) {
            return None;
        }
        // A certificate from the future is the result of a clock jump.
        let is_fresh = |issued: &&Issued| (issued.time..issued.time + REISSUE_INTERVAL).contains(&now);
        if let Some(issued) = lock(&self.cache).get(name).filter(is_fresh) {
            return Some(issued.key.clone());
        }
        let key = Arc::new(self.issue(name, now)?);
        let mut cache = lock(&self.cache);
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(name.to_owned(), Issued { time: now, key: key.clone() });
        Some(key)
    }

    fn issue(&self, name: &str, now: u64) -> Option<CertifiedKey> {
        let names = Names::try_from(vec![name.to_owned()]).ok()?;
        let pem = self.signer.issue_for_ingress(&names, now, LIFETIME).ok()?;
        let certificate = CertificateDer::from_pem_slice(pem.certificate.as_bytes()).ok()?;
        let key = PrivateKeyDer::from_pem_slice(pem.key.as_bytes()).ok()?;
        CertifiedKey::from_der(vec![certificate], key, &rustls::crypto::ring::default_provider()).ok()
    }
}

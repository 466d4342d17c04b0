//! The certificates of the ingress on the operators' port, so that browsers trust the console.

use std::sync::Arc;

use authority::now;
use rustls::CipherSuite;
use rustls::crypto::ring::ALL_CIPHER_SUITES;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::CertificateStore;

/// Has no certificate for clients that need the one from the cluster's CA.
#[derive(Debug)]
pub(in crate::ingress) struct ConsoleCertificates {
    pub(in crate::ingress) store: CertificateStore,
    /// In lower case, also such as `*.example.com`.
    pub(in crate::ingress) names: Vec<String>,
}

impl ResolvesServerCert for ConsoleCertificates {
    fn resolve(&self, client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = client.server_name()?.to_ascii_lowercase();
        let wildcard = format!("*.{}", name.split_once('.').map_or("", |(_, domain)| domain));
        if is_tepui(&client) || !(self.names.contains(&name) || self.names.contains(&wildcard)) {
            return None;
        }
        self.store
            .now()
            .for_client(&name, &client)
            .filter(|certificate| certificate.is_valid(now()))
            .map(|certificate| certificate.key.clone())
    }
}

/// Whether the client is tepui's CLI, which trusts only the cluster's CA. Released versions don't identify themselves, but
/// unlike browsers they send no ALPN, and unlike other TLS libraries they offer only the cipher suites of rustls.
fn is_tepui(client: &ClientHello<'_>) -> bool {
    let is_rustls_suite = |suite: &CipherSuite| {
        *suite == CipherSuite::TLS_EMPTY_RENEGOTIATION_INFO_SCSV
            || ALL_CIPHER_SUITES.iter().any(|supported| supported.suite() == *suite)
    };
    client.alpn().is_none() && client.cipher_suites().iter().all(is_rustls_suite)
}

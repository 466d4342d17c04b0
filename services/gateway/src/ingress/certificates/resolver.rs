//! TLS configuration of the ingress, with a certificate for each host name.

use std::sync::Arc;

use authority::now;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::{CertificateStore, Issuer};
use crate::ingress::acme::{ALPN_CHALLENGE, Challenges};

/// Selects the certificate for each connection.
#[derive(Debug)]
struct CertificateResolver {
    store: CertificateStore,
    challenges: Challenges,
    issuer: Option<Issuer>,
    /// A fallback until there is a real certificate. Browsers warn about it.
    self_signed: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, client: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = client.server_name().map(str::to_ascii_lowercase);
        if client.alpn().is_some_and(|mut protocols| protocols.any(|protocol| protocol == ALPN_CHALLENGE)) {
            return self.challenges.certificate(name.as_deref()?);
        }
        let table = self.store.now();
        if let Some(name) = &name {
            if let Some(certificate) = table.for_client(name, &client) {
                return Some(certificate.key.clone());
            }
            if let Some(issued) = self.issuer.as_ref().and_then(|issuer| issuer.certificate(name, now())) {
                return Some(issued);
            }
        }
        table
            .default_for(&client)
            .map(|certificate| certificate.key.clone())
            .or_else(|| self.self_signed.clone())
    }
}

/// Creates the configuration of the HTTPS port. It stays the same when certificates change.
pub(in crate::ingress) fn server_config(
    store: CertificateStore,
    challenges: Challenges,
    issuer: Option<Issuer>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let provider = Arc::new(x509::crypto_provider());
    let self_signed = self_signed(&provider).map(Arc::new);
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let resolver = CertificateResolver { store, challenges, issuer, self_signed };
    let mut config = builder.with_no_client_auth().with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), ALPN_CHALLENGE.to_vec()];
    // Session tickets save returning clients a round trip.
    config.ticketer = rustls::crypto::ring::Ticketer::new()?;
    Ok(Arc::new(config))
}

fn self_signed(provider: &CryptoProvider) -> Option<CertifiedKey> {
    let generated = rcgen::generate_simple_self_signed(["tepui.invalid".to_owned()]).ok()?;
    let key = PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
    CertifiedKey::from_der(vec![generated.cert.der().clone()], key, provider).ok()
}

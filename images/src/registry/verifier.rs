//! Verifies certificates of registries: they are trusted through their CA, or because the host trusts them directly.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

/// TLS configuration for registries without certificates from the operator.
pub(crate) fn config() -> ClientConfig {
    static CONFIG: OnceLock<ClientConfig> = OnceLock::new();
    CONFIG.get_or_init(|| config_builder(&[]).with_no_client_auth()).clone()
}

/// The certificates that the host trusts. They are read until there are any, so that installing them needs no restart.
pub(super) fn host_certificates() -> &'static [CertificateDer<'static>] {
    static OF_HOST: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
    if let Some(cached) = OF_HOST.get() {
        return cached;
    }
    let loaded = rustls_native_certs::load_native_certs();
    for error in loaded.errors {
        tracing::warn!(%error, "can't read a certificate that this host trusts");
    }
    if loaded.certs.is_empty() { &[] } else { OF_HOST.get_or_init(|| loaded.certs) }
}

/// Trusts these certificates and those that the host trusts.
pub(super) fn config_builder(
    extra_certificates: &[CertificateDer<'static>],
) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let verifier = Verifier::new(extra_certificates.to_vec(), host_certificates);
    ClientConfig::builder_with_provider(verifier.provider.clone())
        .with_safe_default_protocol_versions()
        .expect("the provider has cipher suites for TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
}

/// Verifies certificates as usual, and also accepts a server certificate that is itself in the host's trust store. The
/// usual recipe for self-signed registry certificates marks them as CA certificates, which is otherwise refused.
#[derive(Debug)]
struct Verifier {
    /// The operator's certificates.
    more: Vec<CertificateDer<'static>>,
    read_host: fn() -> &'static [CertificateDer<'static>],
    /// Both together, once the host has any.
    complete: OnceLock<Arc<TrustStore>>,
    provider: Arc<CryptoProvider>,
}

#[derive(Debug)]
struct TrustStore {
    /// None without any certificate.
    usual: Option<Arc<WebPkiServerVerifier>>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    fn new(
        more: Vec<CertificateDer<'static>>,
        read_host: fn() -> &'static [CertificateDer<'static>],
    ) -> Self {
        let provider = CryptoProvider::get_default().cloned();
        let provider = provider.unwrap_or_else(|| Arc::new(x509::crypto_provider()));
        Self { more, read_host, complete: OnceLock::new(), provider }
    }

    /// The operator's and the host's certificates. The result is cached only once the host has any.
    fn trust_store(&self) -> Arc<TrustStore> {
        if let Some(cached) = self.complete.get() {
            return cached.clone();
        }
        let host_certificates = (self.read_host)();
        let trusted = [&self.more[..], host_certificates].concat();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let usual =
            WebPkiServerVerifier::builder_with_provider(roots.into(), self.provider.clone()).build().ok();
        let store = Arc::new(TrustStore { usual, trusted });
        if host_certificates.is_empty() { store } else { self.complete.get_or_init(|| store).clone() }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let store = self.trust_store();
        let Some(usual) = &store.usual else { return Err(CertificateError::UnknownIssuer.into()) };
        let error = match usual.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
        {
            Ok(verified) => return Ok(verified),
            Err(error) => error,
        };
        // The only exception: a server certificate that is marked as a CA and is itself in the trust store.
        if !is_authority(&error) || !store.trusted.contains(end_entity) {
            return Err(error);
        }
        // The usual verification has checked the dates but not the name.
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Whether the only fault is that the certificate is marked as a CA certificate.
fn is_authority(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    matches!(other.0.downcast_ref::<webpki::Error>(), Some(webpki::Error::CaUsedAsEndEntity))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    /// Self-signed, for r.example.
    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIBkzCCATmgAwIBAgIUV2xJt8Or5eGGt7Bhh9YRFtz+i4cwCgYIKoZIzj0EAwIw
FDESMBAGA1UEAwwJci5leGFtcGxlMB4XDTI2MTIyOTE4MTUyOFoXDTM2MTIyNjE4
MTUyOFowFDESMBAGA1UEAwwJci5leGFtcGxlMFkwEwYHKoZIzj0CAQYIKoZIzj0D
AQcDQgAE6hRmSpbnqheWjTArtEa0Gu95XSE5mPCuGGzAI/A694X149uvf/IIl6pa
ywYolvunQU1a0BTfmlwBCMnY/3069KNpMGcwHQYDVR0OBBYEFFiljBZpNGcSxQsb
y71TlkGtHU1hMB8GA1UdIwQYMBaAFFiljBZpNGcSxQsby71TlkGtHU1hMA8GA1Ud
EwEB/wQFMAMBAf8wFAYDVR0RBA0wC4IJci5leGFtcGxlMAoGCCqGSM49BAMCA0gA
MEUCIQDFd1qE+MtFTAXyeSZ5+diRudFR3vJng7luv7B0NFG2RQIgVmJ3SvMEhmZW
yIUSQBN2wshlLjfBhpmf+lXwS05Qcdc=
-----END CERTIFICATE-----";
    /// A time at which it is valid.
    const VALID_AT: Duration = Duration::from_secs(1_810_000_000);

    #[test]
    fn host_certificates_that_are_installed_later_are_trusted() {
        static INSTALLED: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
        let verifier = Verifier::new(Vec::new(), || INSTALLED.get().map_or(&[], Vec::as_slice));
        let certificate = CertificateDer::from_pem_slice(CERTIFICATE.as_bytes()).unwrap();
        let verify = |name: &str| {
            let now = UnixTime::since_unix_epoch(VALID_AT);
            verifier.verify_server_cert(&certificate, &[], &name.try_into().unwrap(), &[], now).map(drop)
        };
        assert_eq!(verify("r.example"), Err(CertificateError::UnknownIssuer.into()));
        INSTALLED.set(vec![certificate.clone()]).unwrap();
        assert_eq!(verify("r.example"), Ok(()));
        assert!(verify("other.example").is_err());
    }
}

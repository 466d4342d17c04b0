//! Creates the TLS configurations of rustls for servers and clients.

use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, Error, ServerConfig};

use super::any_server::AnyServer;
use super::{SERVER_URI, TlsError, TlsSettings, pem};

/// The cryptography provider of all configurations.
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(x509::crypto_provider())
}

/// Creates the configuration of a server.
pub(super) fn server(settings: &TlsSettings) -> Result<Arc<ServerConfig>, TlsError> {
    let Some((cert, key)) = settings.pair() else {
        return Err(TlsError::Missing("--ssl_enabled needs --ssl_cert_file and --ssl_key_file"));
    };
    let (chain, private_key) = pem::pair(cert, key)?;
    let builder = ServerConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(unusable)?;
    let verifier = client_verifier(settings)?;
    if settings.has_ca() {
        warn_if_untrusted(&*verifier, settings, &chain);
    }
    let builder = builder.with_client_cert_verifier(verifier);
    let mut config = builder.with_single_cert(chain, private_key).map_err(|why| bad_pair(cert, key, &why))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // Resuming a session would skip the verification of the client's certificate, and stored sessions need memory.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Creates the verifier of client certificates. Clients without a certificate are accepted unless the settings require
/// one.
fn client_verifier(settings: &TlsSettings) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    if !settings.has_ca() {
        if settings.require_client_cert {
            return Err(TlsError::Missing("--ssl_require_client_cert needs --ssl_ca_file or --ssl_ca_dir"));
        }
        if settings.require_agent_cert {
            return Err(TlsError::Missing("--ssl_require_agent_cert needs --ssl_ca_file or --ssl_ca_dir"));
        }
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let authorities = Arc::new(pem::authorities(settings)?);
    let builder = WebPkiClientVerifier::builder_with_provider(authorities, provider());
    let builder = if settings.require_client_cert { builder } else { builder.allow_unauthenticated() };
    builder.build().map_err(|_| TlsError::Missing("--ssl_ca_file contains no usable CA certificate"))
}

/// Warns if the process' own certificate can't be verified with its own CA, since other processes with the same CA will
/// refuse it.
fn warn_if_untrusted(
    verifier: &dyn ClientCertVerifier,
    settings: &TlsSettings,
    chain: &[rustls::pki_types::CertificateDer<'_>],
) {
    let Some((leaf, intermediates)) = chain.split_first() else { return };
    let verified = verifier.verify_client_cert(leaf, intermediates, UnixTime::now());
    // A master's certificate may be for servers only.
    let is_wrong_purpose = |error: &Error| {
        use CertificateError::{InvalidPurpose, InvalidPurposeContext};
        matches!(error, Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. }))
    };
    if let Err(error) = verified
        && !is_wrong_purpose(&error)
    {
        let cert = settings.cert.as_deref().unwrap_or(Path::new("")).display();
        tracing::warn!(
            %error,
            "--ssl_cert_file={cert}: this certificate can't be verified with --ssl_ca_file; everyone who uses the same CA will \
             refuse it"
        );
    }
}

/// Creates the configuration of a client.
pub(super) fn client(settings: &TlsSettings) -> Result<Arc<ClientConfig>, TlsError> {
    if !settings.has_ca() {
        return Err(TlsError::Missing(
            "--ssl_enabled needs --ssl_ca_file or --ssl_ca_dir, to verify the certificates of servers",
        ));
    }
    client_trusting(pem::authorities(settings)?.into(), settings)
}

/// Creates the configuration of a client with these CAs instead of those in its settings.
pub(super) fn client_trusting(
    authorities: Arc<rustls::RootCertStore>,
    settings: &TlsSettings,
) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier = WebPkiServerVerifier::builder_with_provider(authorities.clone(), provider()).build();
    let verifier =
        verifier.map_err(|_| TlsError::Missing("--ssl_ca_file contains no usable CA certificate"))?;

    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(unusable)?;
    // With this marker as the only name, any server of the cluster is accepted, whatever its host name.
    let builder = if settings.master_names == [SERVER_URI] {
        builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServer { authorities, standard: verifier }))
    } else {
        builder.with_webpki_verifier(verifier)
    };

    let mut config = match settings.pair() {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => {
            let (chain, private_key) = pem::pair(cert, key)?;
            builder.with_client_auth_cert(chain, private_key).map_err(|why| bad_pair(cert, key, &why))?
        }
    };
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}

fn bad_pair(cert: &Path, key: &Path, why: &Error) -> TlsError {
    TlsError::Pair { cert: cert.to_owned(), key: key.to_owned(), why: why.to_string() }
}

fn unusable(_: Error) -> TlsError {
    TlsError::Missing("no supported TLS protocol version is available")
}

//! TLS handshakes of servers and clients.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{Acceptor, ResolvesServerCert};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, TlsStream};

use super::names::Certificate;
use super::revoked::{self, RevokedKeys};
use super::{SERVER_URI, Stream, TlsError, TlsPeer, TlsSettings, configs, pem, validity};
use crate::hot_reload::{HotReload, await_optional};

/// Timeout for a client's first message. Until then the client costs only a socket.
const CLIENT_HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the rest of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a refused connection stays open, so that the client can receive the alert.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of handshakes that run after the client's first message: each may take some 30 KB. Others wait, and
/// cost only a socket.
const MAX_HANDSHAKES: usize = 1024;
/// Timeout of handshakes with other servers.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// First byte of a TLS connection: the type of a handshake record. No HTTP method begins with it.
const HANDSHAKE_RECORD: u8 = 0x16;

/// A configuration that is reloaded when its files change.
fn hot_reload<T: Send + Sync + 'static>(
    settings: TlsSettings,
    make: fn(&TlsSettings) -> Result<Arc<T>, TlsError>,
) -> Result<Arc<HotReload<Arc<T>>>, TlsError> {
    let watched_settings = settings.clone();
    let started = AtomicBool::new(false);
    let read = move || -> Result<_, TlsError> {
        let config = make(&settings)?;
        // At its start a process may use an expired certificate and wait for a new one. Later a valid certificate is
        // never replaced by an expired one.
        let is_reload = started.swap(true, Ordering::Relaxed);
        if let Some(cert) = &settings.cert {
            if is_reload {
                validity::check(cert)?;
            }
            validity::record_expiry(cert);
        }
        Ok(config)
    };
    Ok(Arc::new(HotReload::load("certificates", move || pem::files(&watched_settings), read)?))
}

/// TLS for the accepted connections of a port.
#[derive(Clone, Debug)]
pub struct ServerTls {
    hot_reload: Arc<HotReload<Arc<ServerConfig>>>,
    revoked: Arc<RevokedKeys>,
    cert: Option<PathBuf>,
    downgrade: bool,
    permits: Arc<Semaphore>,
    preferred: Option<Arc<dyn ResolvesServerCert>>,
}

impl ServerTls {
    /// Loads certificates and keys.
    pub fn load(settings: TlsSettings) -> Result<ServerTls, TlsError> {
        let cert = settings.cert.clone();
        let downgrade = settings.downgrade;
        let hot_reload = hot_reload(settings, configs::server)?;
        let revoked = Arc::new(revoked::load(cert.as_deref())?);
        let permits = Arc::new(Semaphore::new(MAX_HANDSHAKES));
        Ok(ServerTls { hot_reload, revoked, cert, downgrade, permits, preferred: None })
    }

    /// TLS with a configuration that never changes, such as one that finds its certificates by host name.
    pub fn with_config(config: Arc<ServerConfig>) -> ServerTls {
        let permits = Arc::new(Semaphore::new(MAX_HANDSHAKES));
        let revoked = HotReload::fixed(Arc::default()).into();
        ServerTls {
            hot_reload: HotReload::fixed(config).into(),
            revoked,
            cert: None,
            downgrade: false,
            permits,
            preferred: None,
        }
    }

    /// Replaces the port's certificate for the clients for which `resolver` has another one.
    #[must_use]
    pub fn preferring(self, resolver: Arc<dyn ResolvesServerCert>) -> ServerTls {
        ServerTls { preferred: Some(resolver), ..self }
    }

    /// Whether a certificate belongs to a host that was removed. Once any key is revoked, an unreadable certificate counts too.
    pub fn is_revoked(&self, certificate: &Certificate) -> bool {
        let keys = self.revoked.now();
        !keys.is_empty() && certificate.key_hash().is_none_or(|hash| keys.contains(&hash))
    }

    /// How often the revoked keys were reloaded.
    pub fn revocations(&self) -> u64 {
        self.revoked.reloads()
    }

    /// Reloads changed files, and logs a warning when the certificate should be renewed; never returns.
    pub fn watch_files(&self) -> impl Future<Output = ()> + Send + use<> {
        let reload = self.hot_reload.clone().watch_files();
        let warnings = self.cert.clone().map(validity::warn_before_expiry);
        let revoked = self.revoked.clone().watch_files();
        async move {
            tokio::join!(reload, revoked, await_optional(warnings));
        }
    }

    /// Performs the handshake of an accepted connection. None if it fails or times out.
    pub async fn accept(&self, stream: TcpStream, peer: SocketAddr) -> Option<(Stream, TlsPeer)> {
        // Boxed, so that its memory is freed after the handshake.
        match Box::pin(self.handshake(stream)).await {
            Ok(accepted) => Some(accepted),
            Err(error) => {
                tracing::debug!(%peer, %error, "TLS handshake with a client failed");
                None
            }
        }
    }

    /// Waits for the client's first message, completes the handshake once a permit is free, and refuses revoked keys.
    async fn handshake(&self, stream: TcpStream) -> io::Result<(Stream, TlsPeer)> {
        let hello_deadline = tokio::time::Instant::now() + CLIENT_HELLO_TIMEOUT;
        let mut first_byte = [0];
        let peeked = tokio::time::timeout_at(hello_deadline, stream.peek(&mut first_byte)).await??;
        let is_plain = peeked == 1 && first_byte[0] != HANDSHAKE_RECORD;
        // An unencrypted stream is accepted with `--ssl_support_downgrade`.
        if is_plain && self.downgrade {
            return Ok((Stream::Plain(stream), TlsPeer::Unknown));
        }

        let start =
            tokio::time::timeout_at(hello_deadline, LazyConfigAcceptor::new(Acceptor::default(), stream))
                .await??;

        // The permit limits concurrent handshakes. Acquiring it can't fail, since the semaphore is never closed.
        let permit = self.permits.acquire().await;
        let mut config = self.hot_reload.now();
        if let Some(key) = self.preferred.as_ref().and_then(|resolver| resolver.resolve(start.client_hello()))
        {
            Arc::make_mut(&mut config).cert_resolver = Arc::new(SingleCertAndKey::from(key));
        }
        let accepting = start.into_stream(config).into_fallible();
        let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await?;
        drop(permit);

        let stream = match accepted {
            Ok(stream) => stream,
            Err((error, stream)) => {
                close_after_alert(stream).await;
                return Err(error);
            }
        };

        let (socket, session) = stream.get_ref();
        let certificate = Certificate::of_peer(session);
        if certificate.as_ref().is_some_and(|certificate| self.is_revoked(certificate)) {
            let peer = socket.peer_addr()?;
            tracing::warn!(%peer, "refused a host that `tepui ca remove` has removed; it needs a new token to join again");
            return Err(io::Error::other("its key is revoked"));
        }

        let tls_peer = certificate.map_or(TlsPeer::Encrypted, TlsPeer::Certified);
        Ok((Stream::Tls(Box::new(TlsStream::Server(stream))), tls_peer))
    }
}

/// Closes a connection after a failed handshake so that the client receives the alert with the reason. The alert would
/// be lost if the client sent data to an already closed connection.
async fn close_after_alert(mut stream: TcpStream) {
    let close = async {
        stream.shutdown().await?;
        let mut rest = [0; 4096];
        while stream.read(&mut rest).await? > 0 {}
        io::Result::Ok(())
    };
    // A client that doesn't wait for the alert is not a problem.
    let _ = tokio::time::timeout(LINGER_TIMEOUT, close).await;
}

/// TLS for connections to other servers.
#[derive(Clone, Debug)]
pub struct ClientTls {
    hot_reload: Arc<HotReload<Arc<ClientConfig>>>,
    master_names: Arc<[String]>,
}

impl ClientTls {
    /// Loads certificates and keys.
    pub fn load(settings: TlsSettings) -> Result<ClientTls, TlsError> {
        let master_names = settings.master_names.clone().into();
        Ok(ClientTls { hot_reload: hot_reload(settings, configs::client)?, master_names })
    }

    /// A client that connects only to hosts that run `tepui server`, under any name or address.
    pub fn for_any_server(settings: TlsSettings) -> Result<ClientTls, TlsError> {
        ClientTls::load(TlsSettings { master_names: vec![SERVER_URI.to_owned()], ..settings })
    }

    /// Like [`ClientTls::for_any_server`], with CA certificates in PEM instead of a file.
    pub fn for_any_server_of(ca: &str) -> Result<ClientTls, TlsError> {
        let mut authorities = rustls::RootCertStore::empty();
        authorities.add_parsable_certificates(CertificateDer::pem_slice_iter(ca.as_bytes()).flatten());
        let settings = TlsSettings { master_names: vec![SERVER_URI.to_owned()], ..TlsSettings::default() };
        let config = configs::client_trusting(authorities.into(), &settings)?;
        Ok(ClientTls {
            hot_reload: HotReload::fixed(config).into(),
            master_names: settings.master_names.into(),
        })
    }

    /// TLS that accepts every certificate. It prevents eavesdropping, but not a man-in-the-middle attack, so
    /// send no secrets.
    pub fn unverified() -> Result<ClientTls, TlsError> {
        let config = x509::unverified_client();
        Ok(ClientTls { hot_reload: HotReload::fixed(config).into(), master_names: Arc::default() })
    }

    /// The present configuration, for another HTTP client. It accepts every host of the CA, not only masters.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.hot_reload.now()
    }

    /// A client with the present certificates that offers only HTTP/2 (ALPN).
    #[must_use]
    pub fn for_http2(&self) -> ClientTls {
        let mut config = ClientConfig::clone(&self.hot_reload.now());
        config.alpn_protocols = vec![b"h2".to_vec()];
        let hot_reload = HotReload::fixed(Arc::new(config)).into();
        ClientTls { hot_reload, master_names: self.master_names.clone() }
    }

    /// Reloads changed files; never returns.
    pub fn watch_files(&self) -> impl Future<Output = ()> + Send + use<> {
        self.hot_reload.clone().watch_files()
    }

    /// Performs the handshake with a server of that host name or address.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<Stream> {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(self.hot_reload.now());
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, connector.connect(name, stream)).await??;
        let has_name = |certificate: Certificate| certificate.has_one(&self.master_names);
        if !self.master_names.is_empty() && !Certificate::of_peer(stream.get_ref().1).is_some_and(has_name) {
            let names = self.master_names.join(", ");
            if names == SERVER_URI {
                return Err(io::Error::other("its certificate does not belong to a server of this cluster"));
            }
            return Err(io::Error::other(format!(
                "the server's certificate has none of the names in --ssl_master_names: {names}"
            )));
        }
        Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
    }
}

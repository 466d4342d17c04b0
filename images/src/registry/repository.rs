//! Uploads blobs and manifests with `oci-client`.
//!
//! The first contact goes through the client for pulls. It detects the scheme and gets the authorization, so
//! credentials, helpers, token services and insecure registries behave as they do for a pull. `oci-client` receives
//! only the result.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use oci_client::client::{Certificate, CertificateEncoding, ClientConfig, ClientProtocol};
use oci_client::errors::{OciDistributionError as OciError, OciErrorCode};
use oci_client::secrets::RegistryAuth;
use oci_client::token_cache::RegistryTokenType;
use oci_client::{Client, Reference, RegistryOperation};
use reqwest::header::HeaderValue;
use reqwest::{Method, StatusCode};

use super::client::Registries;
use super::endpoint::{API_ROOT, Endpoint, Missing};
use super::error::{RegistryError, causes};
use super::error_message::error_message;
use super::http::is_temporary;
use super::retries::{Retries, sleep};
use super::token::Access;
use super::verifier;
use crate::manifest::Descriptor;
use crate::printable;
use crate::progress::Progress;
use crate::reference::RegistryRef;
use crate::source::{FetchOptions, RetryListener};
use crate::store::StoreConfig;

/// Minimum pause after a 429.
const THROTTLED_PAUSE: Duration = Duration::from_secs(1);

/// The failed attempts of one upload.
pub(crate) struct Attempts {
    retries: Retries,
    was_denied: bool,
}

/// A repository of a registry.
pub(crate) struct Repository {
    endpoint: Arc<Endpoint>,
    waiting: RetryListener,
    session: tokio::sync::Mutex<Option<Session>>,
}

/// A client for one `Authorization` header; `oci-client` can't replace its credentials.
#[derive(Clone)]
struct Session {
    header: Option<String>,
    client: Client,
}

impl Repository {
    pub(crate) fn new(
        config: StoreConfig,
        name: &RegistryRef,
        access: Access,
        progress: Arc<dyn Progress>,
    ) -> Result<Self, RegistryError> {
        let waiting: RetryListener = Arc::new(move |why, pause| progress.waiting(why, pause));
        let source = Registries::new(config, access).source(name, None, None, waiting.clone())?;
        Ok(Self { endpoint: source.origin().clone(), waiting, session: tokio::sync::Mutex::default() })
    }

    /// Timeout while a registry neither reads nor responds. It is generous, because a registry may copy a large blob
    /// within its storage before it responds.
    pub(crate) fn timeout(&self) -> Duration {
        self.endpoint.http.limits.idle_timeout * 10
    }

    pub(crate) async fn has_blob(&self, blob: &Descriptor) -> Result<bool, RegistryError> {
        let client = self.session().await?.client;
        let digest = blob.digest.to_string();
        self.call(&format!("the blob {digest}"), client.blob_exists(&self.reference(&digest), &digest)).await
    }

    /// Uploads a blob in one streaming request. Has no timeout: only the caller sees whether `content` is being read.
    pub(crate) async fn upload_blob(
        &self,
        blob: &Descriptor,
        content: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<(), RegistryError> {
        let client = self.session().await?.client;
        let digest = blob.digest.to_string();
        let sent = client
            .push_blob_stream(&self.reference(&digest), content.map(Ok), &digest, Some(blob.size))
            .await;
        sent.map(drop).map_err(|error| self.error(&format!("the blob {digest}"), error))
    }

    /// Uploads a manifest or index unchanged, under a tag or its digest.
    pub(crate) async fn upload_manifest(
        &self,
        target: &str,
        media_type: &str,
        bytes: Bytes,
    ) -> Result<(), RegistryError> {
        let what = format!("the manifest {target}");
        let media_type = HeaderValue::from_str(media_type).map_err(|error| self.failed(&what, error))?;
        let (reference, mut attempts) = (self.reference(target), self.attempts());
        loop {
            let client = self.session().await?.client;
            match self
                .call(&what, client.push_manifest_raw(&reference, bytes.clone(), media_type.clone()))
                .await
            {
                Ok(_) => return Ok(()),
                Err(error) => Box::pin(self.recover(error, &mut attempts)).await?,
            }
        }
    }

    pub(crate) fn attempts(&self) -> Attempts {
        Attempts { retries: self.endpoint.retries(), was_denied: false }
    }

    /// Prepares the next attempt after a failure, or returns the final error.
    ///
    /// `oci-client` hides challenges and `Retry-After`. To handle both, this starts an upload with the pull client.
    pub(crate) async fn recover(
        &self,
        error: RegistryError,
        attempts: &mut Attempts,
    ) -> Result<(), RegistryError> {
        let Attempts { retries, was_denied } = attempts;
        match &error {
            // The first denial is retried: the request below gets a new authorization.
            RegistryError::Unauthorized { .. } if !*was_denied => *was_denied = true,
            RegistryError::Status { status, .. } if StatusCode::from_u16(*status).is_ok_and(is_temporary) => {
                let Some(pause) = retries.pause(1, None) else { return Err(error) };
                let min_pause = if *status == 429 { THROTTLED_PAUSE } else { Duration::ZERO };
                sleep(pause.max(min_pause), &error.summary(), &self.waiting).await;
            }
            // Without a session, the error comes from the first contact, which has already used up its own retries.
            _ if self.session.lock().await.is_none() => return Err(error),
            _ if retries.wait_for_retry(&error, &self.waiting).await => {}
            _ => return Err(error),
        }

        let options = FetchOptions { from: 0, waiting: self.waiting.clone() };
        let what = format!("an upload to {}", self.endpoint.reference.repository);
        let response =
            self.endpoint.request(Method::POST, "blobs/uploads/", what.clone(), &options, retries).await?;
        // `Missing` matters only for a 404, so its value is a placeholder here.
        if response.status() == StatusCode::FORBIDDEN || is_temporary(response.status()) {
            return Err(self.endpoint.refusal(response, what, Missing::Image("")).await);
        }
        Ok(())
    }

    /// A digest is passed as a tag too: the URL is the same, and `oci-client` panics if a manifest is pushed by digest
    /// and the response has no `Location`.
    fn reference(&self, target: &str) -> Reference {
        let name = &self.endpoint.reference;
        Reference::with_tag(name.registry.clone(), name.repository.clone(), target.to_owned())
    }

    /// The current session; authenticates first if there is none or its token has expired.
    async fn session(&self) -> Result<Session, RegistryError> {
        let Endpoint { tokens, reference, .. } = &*self.endpoint;
        let mut current = self.session.lock().await;
        let header = tokens.cached_header(reference).await;
        if let Some(session) = current.as_ref().filter(|session| session.header == header) {
            return Ok(session.clone());
        }

        let options = FetchOptions { from: 0, waiting: self.waiting.clone() };
        let mut retries = self.endpoint.retries();
        match self
            .endpoint
            .request(Method::GET, API_ROOT, reference.repository.clone(), &options, &mut retries)
            .await
        {
            // The repository may be open although the API's root isn't; the actual request will tell.
            Ok(_) | Err(RegistryError::Unauthorized { .. }) => {}
            Err(error) => return Err(error),
        }

        let header = tokens.cached_header(reference).await;
        let auth = header.as_deref().and_then(parse_authorization).unwrap_or(RegistryAuth::Anonymous);
        let client = self.client().await?;
        if header.is_some() {
            client.store_auth_if_needed(&reference.registry, &auth).await;
        }
        // Otherwise `oci-client` sends a password only if the API's root has a challenge.
        if let RegistryAuth::Basic(user, password) = auth {
            let token = RegistryTokenType::Basic(user, password);
            for operation in [RegistryOperation::Pull, RegistryOperation::Push] {
                client.tokens.insert(&self.reference("latest"), operation, token.clone()).await;
            }
        }

        Ok(current.insert(Session { header, client }).clone())
    }

    /// Builds an `oci-client` with the scheme and CA certificates that pulls use for this registry.
    async fn client(&self) -> Result<Client, RegistryError> {
        let Endpoint { http, peer, reference, .. } = &*self.endpoint;
        // `oci-client` would panic, even for plain HTTP.
        if verifier::host_certificates().is_empty() {
            let why = "this host has no CA certificates; install ca-certificates, or set SSL_CERT_FILE";
            return Err(self.failed(&reference.repository, why));
        }

        let base = http.clients.base(&http.limits, peer).await;
        let mut config = ClientConfig {
            protocol: if base.scheme() == "http" { ClientProtocol::Http } else { ClientProtocol::Https },
            accept_invalid_certificates: peer.allows_http,
            use_monolithic_push: true,
            connect_timeout: Some(http.limits.connect_timeout),
            user_agent: concat!("tepui/", env!("CARGO_PKG_VERSION")),
            ..ClientConfig::default()
        };

        if !peer.allows_http {
            let authorities = http.clients.certificates.read(&peer.registry)?.authorities.into_iter();
            let convert = |der: &[u8]| Certificate { encoding: CertificateEncoding::Der, data: der.to_vec() };
            config.extra_root_certificates = authorities.map(|der| convert(&der)).collect();
        }
        if peer.loopback {
            // The only way to turn off the environment's proxies is to name one that applies to no host.
            config.http_proxy = Some(base.to_string());
            config.no_proxy = Some("*,0.0.0.0/0,::/0".to_owned());
        }

        Client::try_from(config).map_err(|error| self.error(&reference.repository, error))
    }

    /// Awaits a request of `oci-client` with a timeout, and translates its error.
    async fn call<T>(
        &self,
        what: &str,
        request: impl Future<Output = Result<T, OciError>>,
    ) -> Result<T, RegistryError> {
        let response =
            tokio::time::timeout(self.timeout(), request).await.map_err(|_| self.timed_out(what))?;
        response.map_err(|error| self.error(what, error))
    }

    pub(crate) fn timed_out(&self, what: &str) -> RegistryError {
        self.failed(what, format!("no progress for {} s", self.timeout().as_secs()))
    }

    fn failed(&self, what: &str, why: impl ToString) -> RegistryError {
        let registry = self.endpoint.peer.registry.clone();
        RegistryError::Request { registry, what: what.to_owned(), why: printable(&why.to_string(), 300) }
    }

    /// Translates an error of `oci-client`, whose own texts contain upload URLs and whole response bodies.
    fn error(&self, what: &str, error: OciError) -> RegistryError {
        let registry = self.endpoint.peer.registry.clone();
        let (status, detail) = match error {
            OciError::UnauthorizedError { .. } => (401, String::new()),
            OciError::ServerError { code, message, .. } => (code, error_message(message.as_bytes())),
            // The status is lost here; the specification assigns one to each code.
            OciError::RegistryError { envelope, .. } => {
                let status = match envelope.errors.first().map(|first| &first.code) {
                    Some(OciErrorCode::Denied) => 403,
                    Some(OciErrorCode::NameUnknown | OciErrorCode::NotFound) => 404,
                    Some(OciErrorCode::Toomanyrequests) => 429,
                    _ => 400,
                };
                (status, error_message(&serde_json::to_vec(&envelope).unwrap_or_default()))
            }
            OciError::RequestError(error) => match error.status() {
                Some(status) => (status.as_u16(), String::new()),
                // The first contact succeeded, with TLS settings that `oci-client` doesn't have.
                None if causes(&error).any(|cause| cause.is::<rustls::Error>()) => {
                    let why = "TLS failed; this command supports no client certificates, and a self-signed CA \
                               certificate only if the registry is listed in --insecure_registries";
                    return self.failed(what, why);
                }
                None => {
                    let source = Arc::new(error.without_url());
                    return RegistryError::Unreachable {
                        registry,
                        what: what.to_owned(),
                        proxy: None,
                        source,
                    };
                }
            },
            other => return self.failed(what, other),
        };

        match StatusCode::from_u16(status) {
            Ok(status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)) => {
                let header =
                    self.session.try_lock().ok().and_then(|session| session.as_ref()?.header.clone());
                self.endpoint.unauthorized(status, &detail, header.as_deref())
            }
            _ => RegistryError::Status { registry, what: what.to_owned(), status, detail },
        }
    }
}

fn parse_authorization(header: &str) -> Option<RegistryAuth> {
    if let Some(token) = header.strip_prefix("Bearer ") {
        return Some(RegistryAuth::Bearer(token.to_owned()));
    }
    let pair = base64::engine::general_purpose::STANDARD.decode(header.strip_prefix("Basic ")?).ok()?;
    let (user, password) = str::from_utf8(&pair).ok()?.split_once(':')?;
    Some(RegistryAuth::Basic(user.to_owned(), password.to_owned()))
}

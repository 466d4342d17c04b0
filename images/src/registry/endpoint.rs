//! Requests to one server for a repository: the registry itself or a mirror.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use locking::lock;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, Response, StatusCode, Url};

use super::auth;
use super::docker_config::Credential;
use super::error::RegistryError;
use super::error_message::{error_message, is_generic_denial};
use super::host::RegistryHost;
use super::http::{Http, HttpRequest, is_temporary, retry_after};
use super::manifest_cache::ManifestCache;
use super::redirected;
use super::retries::Retries;
use super::token::{AuthRequest, TokenCache};
use crate::digest::{Algorithm, Digest};
use crate::manifest::ACCEPT;
use crate::reference::RegistryRef;
use crate::source::{FetchOptions, RawDocument, RetryListener};

/// The path at which a registry states how to authenticate.
pub(super) const API_ROOT: &str = "/v2/";
/// The header with the digest of a manifest.
const DIGEST_HEADER: &str = "docker-content-digest";
/// Retries of a mirror; the next one is tried soon.
const MIRROR_RETRIES: u32 = 1;

/// A repository on one server.
pub(super) struct Endpoint {
    pub(super) http: Arc<Http>,
    pub(super) tokens: Arc<TokenCache>,
    pub(super) manifests: Arc<Mutex<ManifestCache>>,
    pub(super) peer: RegistryHost,
    /// The image's name on this server; credentials are looked up by it.
    pub(super) reference: RegistryRef,
    pub(super) is_mirror: bool,
    /// Set when a mirror can't be reached; it is then skipped for the rest of the pull.
    pub(super) down: AtomicBool,
}

impl Endpoint {
    pub(super) fn is_up(&self) -> bool {
        !self.down.load(Ordering::Relaxed)
    }

    /// Logs a failure of this mirror, and skips the mirror from now on if the network or the server failed.
    pub(super) fn record_failure(&self, error: &RegistryError) {
        tracing::warn!(mirror = %self.peer.registry, %error, "can't pull from this mirror; trying the next one or the registry");
        if error.is_transport() {
            self.down.store(true, Ordering::Relaxed);
        }
    }

    /// Retries for one request or body of this server.
    pub(super) fn retries(&self) -> Retries {
        let retries = Retries::new(&self.http.limits);
        if self.is_mirror { retries.at_most(MIRROR_RETRIES) } else { retries }
    }

    /// Sends a request for an absolute path or one below `/v2/<repository>/`, with the authorization that the registry
    /// requires.
    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        what: String,
        options: &FetchOptions,
        retries: &mut Retries,
    ) -> Result<Response, RegistryError> {
        let (request, response) = self.first_attempt(method, path, what, options, retries).await?;
        self.authenticate(request, response, retries).await
    }

    /// The authentication that the API's root asks for. A challenge from a redirect target doesn't count.
    pub(super) async fn challenge(
        &self,
        options: &FetchOptions,
    ) -> Result<Option<auth::Challenge>, RegistryError> {
        let mut retries = self.retries().at_most(0);
        let what = "its token service".to_owned();
        let (request, response) =
            self.first_attempt(Method::GET, API_ROOT, what, options, &mut retries).await?;
        let status = response.status();
        if is_temporary(status) {
            let registry = self.peer.registry.clone();
            return Err(RegistryError::Status {
                registry,
                what: request.what,
                status: status.as_u16(),
                detail: String::new(),
            });
        }
        let is_own_response = response.url().origin() == request.url.origin();
        Ok(if is_own_response { auth::challenge(response.headers()) } else { None })
    }

    /// Sends a request with the authorization that is known so far, and again over TLS if plain HTTP is refused.
    /// `what` names the requested object in error messages.
    async fn first_attempt(
        &self,
        method: Method,
        path: &str,
        what: String,
        options: &FetchOptions,
        retries: &mut Retries,
    ) -> Result<(HttpRequest, Response), RegistryError> {
        let accept = path.starts_with("manifests/").then_some(ACCEPT);
        let has_digest = path.starts_with("blobs/sha");
        let path = if path.starts_with('/') {
            path.to_owned()
        } else {
            format!("v2/{}/{path}", self.reference.repository)
        };

        let authorization = self.tokens.cached_header(&self.reference).await;
        let (from, waiting) = (options.from, options.waiting.clone());
        let url = self.url(&path).await?;
        let mut request =
            HttpRequest { method, url, what, accept, authorization, from, form: None, has_digest, waiting };

        let mut response = self.send(&request, retries).await?;
        if self.requires_tls(&response).await {
            request.url = self.url(&path).await?;
            response = self.send(&request, retries).await?;
        }

        if self.peer.allows_http && response.status() != StatusCode::BAD_REQUEST {
            let scheme = if request.url.scheme() == "https" { "https" } else { "http" };
            self.http.clients.remember(&self.peer, scheme);
        }
        Ok((request, response))
    }

    /// Sends a request, and answers the challenge of a registry to which it is redirected.
    async fn send(&self, request: &HttpRequest, retries: &mut Retries) -> Result<Response, RegistryError> {
        let response = self.http.send(&self.peer, request, retries).await?;
        if response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        Box::pin(redirected::authenticate(self, request, response, retries)).await
    }

    async fn url(&self, path: &str) -> Result<Url, RegistryError> {
        let base = self.http.clients.base(&self.http.limits, &self.peer).await;
        let refuse = |_| RegistryError::Url { registry: self.peer.registry.clone(), path: path.to_owned() };
        base.join(path).map_err(refuse)
    }

    /// Whether a registry that refused plain HTTP supports TLS.
    async fn requires_tls(&self, response: &Response) -> bool {
        let is_plain = self.peer.allows_http && response.url().scheme() == "http";
        is_plain
            && response.status() == StatusCode::BAD_REQUEST
            && self.http.clients.supports_tls(&self.http.limits, &self.peer).await
    }

    /// Gets the authorization that the registry requires and repeats the request. If credentials that worked before are
    /// refused, they may have expired: they are looked up once more, even if the response has no challenge.
    async fn authenticate(
        &self,
        mut request: HttpRequest,
        first_response: Response,
        retries: &mut Retries,
    ) -> Result<Response, RegistryError> {
        let origin = request.url.origin();
        let is_own_response = |response: &Response| response.url().origin() == origin;
        let status = first_response.status();
        // Only the registry's own challenge is answered with credentials, not that of a redirect target.
        if !matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
            || !is_own_response(&first_response)
        {
            return Ok(first_response);
        }

        let mut challenge = auth::challenge(first_response.headers());
        let refused_header = request.authorization.take();
        // Repeat the request anonymously: it either succeeds or returns a fresh challenge.
        if refused_header.is_some() && (challenge.is_none() || status == StatusCode::FORBIDDEN) {
            let repeated = self.send(&request, retries).await?;
            if repeated.status().is_success() {
                return Ok(repeated);
            }
            challenge = if is_own_response(&repeated) { auth::challenge(repeated.headers()) } else { None };
        }

        let Some(challenge) = challenge else {
            // Without credentials, 403 is final, and the registry's own message says more.
            let is_final = status == StatusCode::FORBIDDEN && refused_header.is_none();
            return if is_final {
                Ok(first_response)
            } else {
                Err(self.denial(first_response, refused_header.as_deref()).await)
            };
        };

        let reason = self.reason(first_response).await;
        let auth_request = AuthRequest {
            http: &self.http,
            peer: &self.peer,
            of: &self.reference,
            refused: refused_header.as_deref(),
            challenge: &challenge,
            waiting: &request.waiting,
        };
        request.authorization = self.tokens.authorize(auth_request, retries).await?;
        if request.authorization.is_none() {
            return Err(self.unauthorized(status, &reason, refused_header.as_deref()));
        }

        let response = self.send(&request, retries).await?;
        if response.status() == StatusCode::UNAUTHORIZED && is_own_response(&response) {
            return Err(self.denial(response, request.authorization.as_deref()).await);
        }
        Ok(response)
    }

    /// The registry's message in a response; empty or beginning with a colon.
    async fn reason(&self, response: Response) -> String {
        error_message(&self.http.read(&self.peer, "an error", response, 64 << 10).await.unwrap_or_default())
    }

    /// The error for a response that denies access. `sent_header` is the `Authorization` header that was refused, if known.
    async fn denial(&self, response: Response, sent_header: Option<&str>) -> RegistryError {
        let status = response.status();
        if let Some(hint) = redirected::hint(&self.peer, &response) {
            return self.access_error(status, hint);
        }
        self.unauthorized(status, &self.reason(response).await, sent_header)
    }

    /// The error for denied access, with advice about credentials. `reason` is the result of `reason()`.
    /// A 403 may have other causes than the credentials, such as a full quota, so its reason replaces the advice.
    pub(super) fn unauthorized(
        &self,
        status: StatusCode,
        reason: &str,
        sent_header: Option<&str>,
    ) -> RegistryError {
        let advice = self.tokens.hint(&self.reference, sent_header);
        let hint = match reason.strip_prefix(": ").filter(|reason| !is_generic_denial(reason)) {
            None => advice,
            Some(reason) if status == StatusCode::FORBIDDEN => reason.to_owned(),
            Some(reason) => format!("{advice} ({reason})"),
        };
        self.access_error(status, hint)
    }

    fn access_error(&self, status: StatusCode, hint: String) -> RegistryError {
        RegistryError::Unauthorized {
            registry: self.peer.registry.clone(),
            repository: self.reference.repository.clone(),
            status: status.as_u16(),
            hint,
        }
    }

    /// The current digest of a tag, by a HEAD request, which registries don't count as a pull. None if this server
    /// doesn't state it.
    pub(super) async fn digest_of(
        &self,
        target: &str,
        waiting: &RetryListener,
    ) -> Result<Option<Digest>, RegistryError> {
        let options = FetchOptions { from: 0, waiting: waiting.clone() };
        let what = format!("the digest of {}:{target}", self.reference.repository);
        // The manifest is requested next, with retries; this request needs none.
        let mut retries = self.retries().at_most(0);
        let path = format!("manifests/{target}");
        let response = self.request(Method::HEAD, &path, what.clone(), &options, &mut retries).await?;
        if !response.status().is_success() {
            return Err(self.refusal(response, what, Missing::Image(target)).await);
        }
        Ok(stated_digest(&response))
    }

    /// Identifies a credential for this server. Holds the secret, so never print it.
    pub(super) fn login(&self, credential: &Credential) -> String {
        format!("{}\0{}", self.peer.registry, credential.bytes())
    }

    /// A manifest that was downloaded before, if the server confirms it for this pull's credentials.
    pub(super) async fn cached(
        &self,
        target: &str,
        limit: u64,
        waiting: &RetryListener,
    ) -> Option<RawDocument> {
        let document = lock(&self.manifests).get(&self.reference, target)?;
        let options = FetchOptions { from: 0, waiting: waiting.clone() };
        let path = format!("manifests/{target}");
        let mut retries = self.retries().at_most(0);
        let (request, mut response) =
            self.first_attempt(Method::HEAD, &path, path.clone(), &options, &mut retries).await.ok()?;
        // A 403 is left to the download that follows: only its response has the registry's reason.
        if response.status() == StatusCode::UNAUTHORIZED {
            response = self.authenticate(request, response, &mut retries).await.ok()?;
        }
        if !response.status().is_success() {
            return None;
        }
        let digest = target.parse::<Digest>().ok().or_else(|| stated_digest(&response))?;
        (digest.matches(&document.bytes) && document.bytes.len() as u64 <= limit).then_some(document)
    }

    /// Requests a manifest or index by tag or digest. If the connection breaks in the middle, the request is repeated.
    pub(super) async fn document(
        &self,
        target: &str,
        limit: u64,
        waiting: &RetryListener,
    ) -> Result<RawDocument, RegistryError> {
        if let Some(document) = Box::pin(self.cached(target, limit, waiting)).await {
            return Ok(document);
        }
        let mut retries = self.retries();
        loop {
            match self.document_once(target, limit, waiting, &mut retries).await {
                Err(error) if retries.wait_for_retry(&error, waiting).await => {}
                outcome => return outcome,
            }
        }
    }

    async fn document_once(
        &self,
        target: &str,
        limit: u64,
        waiting: &RetryListener,
        retries: &mut Retries,
    ) -> Result<RawDocument, RegistryError> {
        let what = format!("the manifest of {}:{target}", self.reference.repository);
        let options = FetchOptions { from: 0, waiting: waiting.clone() };
        let response = self
            .request(Method::GET, &format!("manifests/{target}"), what.clone(), &options, retries)
            .await?;
        if !response.status().is_success() {
            return Err(self.refusal(response, what, Missing::Image(target)).await);
        }

        let header = |name: &str| {
            response.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
        };
        let stated = header(DIGEST_HEADER);
        let content_type = header(CONTENT_TYPE.as_str());
        let bytes = self.http.read(&self.peer, &what, response, limit).await?;
        self.check_digest_header(stated, &bytes, what)?;

        let document = RawDocument { bytes, content_type };
        lock(&self.manifests).insert(&self.reference, target, &document);
        Ok(document)
    }

    /// Requires that the digest header, if the response has one, matches the body.
    fn check_digest_header(
        &self,
        stated: Option<String>,
        bytes: &Bytes,
        what: String,
    ) -> Result<(), RegistryError> {
        let Some(stated) = stated else { return Ok(()) };
        let digest = stated.parse::<Digest>();
        if digest.as_ref().is_ok_and(|digest| digest.matches(bytes)) {
            return Ok(());
        }
        let algorithm = digest.map_or(Algorithm::Sha256, |digest| digest.algorithm());
        Err(RegistryError::WrongDigestHeader {
            registry: self.peer.registry.clone(),
            what,
            stated: crate::printable(&stated, 160),
            actual: Digest::of(algorithm, bytes).to_string(),
        })
    }

    /// Turns an HTTP status into an error message for the user.
    pub(super) async fn refusal(
        &self,
        response: Response,
        what: String,
        missing: Missing<'_>,
    ) -> RegistryError {
        let (registry, repository) = (self.peer.registry.clone(), self.reference.repository.clone());
        let status = response.status().as_u16();
        match (status, missing) {
            (404, Missing::Image(target)) => {
                RegistryError::UnknownImage { registry, repository, target: target.into() }
            }
            (404, Missing::Blob(digest)) => {
                RegistryError::MissingBlob { registry, repository, what: digest.to_string() }
            }
            (401 | 403, _) => self.denial(response, None).await,
            _ => {
                let retry_hint = retry_after(&response);
                let retry_hint = retry_hint.map(|time| format!("; it asks to retry in {} s", time.as_secs()));
                let detail = self.reason(response).await + &retry_hint.unwrap_or_default();
                RegistryError::Status { registry, what, status, detail }
            }
        }
    }
}

fn stated_digest(response: &Response) -> Option<Digest> {
    response.headers().get(DIGEST_HEADER)?.to_str().ok()?.parse().ok()
}

/// The object of a request that got a 404.
pub(super) enum Missing<'a> {
    Image(&'a str),
    Blob(&'a Digest),
}

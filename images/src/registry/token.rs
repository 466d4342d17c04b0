//! Gets tokens and credentials for registries: once per repository, cached until they expire.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use locking::lock;
use reqwest::{Method, Url};
use serde::Deserialize;

use super::auth::{self, Challenge};
use super::docker_config::{Credential, DockerConfig};
use super::error::RegistryError;
use super::error_message::error_message;
use super::host::{RegistryHost, refused};
use super::http::{Http, HttpRequest};
use super::retries::Retries;
use crate::reference::RegistryRef;
use crate::source::RetryListener;

/// Default lifetime of a token in seconds, from the specification.
const DEFAULT_LIFETIME: u64 = 60;
const DAY: u64 = 86_400;
const MAX_RESPONSE_BYTES: u64 = 1 << 20;
const MAX_TOKEN_LENGTH: usize = 64 << 10;
const MAX_SLOTS: usize = 1000;

/// The value of an `Authorization` header and when it expires.
#[derive(Clone)]
struct CachedToken {
    header: String,
    until: Instant,
    /// None for an anonymous token.
    credential: Option<Credential>,
}

impl CachedToken {
    fn for_a_day(header: String) -> Self {
        Self { header, until: Instant::now() + Duration::from_secs(DAY), credential: None }
    }
}

/// The access that a token must allow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Access {
    #[default]
    Pull,
    Push,
}

type Slot = Arc<tokio::sync::Mutex<Option<CachedToken>>>;

/// Authorizations by registry and repository, shared by all pulls with the same credentials.
#[derive(Default)]
pub(crate) struct TokenCache {
    access: Access,
    /// Credentials of a single pull; they take precedence over the operator's.
    secret: Option<DockerConfig>,
    /// The operator's credentials, as last read.
    docker_config: Mutex<Option<DockerConfig>>,
    secret_used: AtomicBool,
    /// Token services that did not receive the credentials because they are on another host, by registry.
    without_credentials: Mutex<HashMap<String, String>>,
    slots: Mutex<HashMap<(String, String), Slot>>,
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
    /// A number; some services send it as text.
    #[serde(default)]
    expires_in: serde_json::Value,
}

impl TokenResponse {
    /// The token's lifetime, clamped to the range from the default to one day.
    fn seconds(&self) -> u64 {
        let stated = match &self.expires_in {
            serde_json::Value::String(text) => text.trim().parse().ok(),
            number => number.as_u64(),
        };
        stated.unwrap_or(DEFAULT_LIFETIME).clamp(DEFAULT_LIFETIME, DAY)
    }
}

impl TokenCache {
    pub(crate) fn new(docker_config: Option<DockerConfig>, access: Access) -> Self {
        Self { access, docker_config: Mutex::new(docker_config), ..Self::default() }
    }

    fn docker_config(&self) -> Option<DockerConfig> {
        lock(&self.docker_config).clone()
    }

    /// A new cache with the same credentials and those of `secret`; it shares no tokens.
    pub(crate) fn with_secret(&self, secret: DockerConfig) -> Self {
        let (secret, docker_config) = (Some(secret.without_helpers()), Mutex::new(self.docker_config()));
        Self { secret, docker_config, ..Self::default() }
    }

    /// Whether credentials of this pull were sent to a registry that required some.
    pub(crate) fn is_secret_used(&self) -> bool {
        self.secret_used.load(Ordering::Relaxed)
    }

    /// The cache entry of the image's repository. If the cache is full, entries that no request holds are evicted.
    fn slot(&self, image: &RegistryRef) -> Slot {
        let mut slots = lock(&self.slots);
        if slots.len() >= MAX_SLOTS {
            slots.retain(|_, slot| Arc::strong_count(slot) > 1);
        }
        slots.entry((image.registry.clone(), image.repository.clone())).or_default().clone()
    }

    /// The credential with which the repository was last accessed, if it required one.
    pub(super) async fn used_credential(&self, image: &RegistryRef) -> Option<Credential> {
        let slot = self.slot(image);
        let cached = slot.lock().await;
        cached.as_ref()?.credential.clone()
    }

    /// The credential for a repository: from the pull's secret, which is then marked as used, or else the operator's.
    pub(super) async fn credential(&self, image: &RegistryRef) -> Result<Option<Credential>, RegistryError> {
        if let Some(credential) = self.secret.as_ref().and_then(|secret| secret.stored(image)) {
            self.secret_used.store(true, Ordering::Relaxed);
            return Ok(Some(credential.clone()));
        }
        let Some(config) = self.reload_docker_config().await else { return Ok(None) };
        config.credential(image).await
    }

    /// Reads the operator's credentials again: those of clouds last for hours, and agents run for months.
    pub(super) async fn reload_docker_config(&self) -> Option<DockerConfig> {
        let config = self.docker_config()?.reload().await;
        *lock(&self.docker_config) = Some(config.clone());
        Some(config)
    }

    /// Whether the credential was stored together with this token service. So a pull secret can't redirect the
    /// operator's credentials.
    fn allows_token_service(&self, image: &RegistryRef, credential: &Credential, host: &str) -> bool {
        let operator_config = self.docker_config();
        [&self.secret, &operator_config]
            .into_iter()
            .flatten()
            .any(|config| config.allows_token_service(image, credential, host))
    }

    /// The header for a first attempt; none until the registry has required one.
    pub(super) async fn cached_header(&self, image: &RegistryRef) -> Option<String> {
        let slot = self.slot(image);
        let cached = slot.lock().await;
        cached.as_ref().filter(|token| token.until > Instant::now()).map(|token| token.header.clone())
    }

    /// Gets the authorization after a 401. If several layers are refused at the same time, one fetches the token and
    /// the others use it. Returns the `Authorization` header, or `None` if there is no new one to try.
    pub(super) async fn authorize(
        &self,
        request: AuthRequest<'_>,
        retries: &mut Retries,
    ) -> Result<Option<String>, RegistryError> {
        let slot = self.slot(request.of);
        let mut cached = slot.lock().await;
        if let Some(token) = cached.as_ref().filter(|token| request.can_use(token)) {
            return Ok(Some(token.header.clone()));
        }

        let credential = self.credential(request.of).await?;
        let fresh = match (request.challenge, credential.clone()) {
            (_, Some(token @ Credential::RegistryToken(_))) => token.header().map(CachedToken::for_a_day),
            (Challenge::Basic, credential) => credential.and_then(|c| c.header()).map(CachedToken::for_a_day),
            (Challenge::Bearer { realm, service }, credential) => {
                Some(request.token(self, realm, service.as_deref(), credential, retries).await?)
            }
        };

        let fresh = fresh.map(|token| CachedToken { credential, ..token });
        cached.clone_from(&fresh);
        // Credentials that were refused already are not tried again.
        Ok(fresh.map(|token| token.header).filter(|header| Some(header.as_str()) != request.refused))
    }

    /// Gets a token for pulls without any credentials, for the registry to which `request.peer` has redirected. Returns
    /// `None` if that registry has no tokens.
    pub(super) async fn authorize_anonymously(
        &self,
        request: AuthRequest<'_>,
        retries: &mut Retries,
    ) -> Result<Option<String>, RegistryError> {
        let Challenge::Bearer { realm, service } = request.challenge else { return Ok(None) };
        // No image has such a name, so the entry never holds a token that was issued for credentials.
        let registry = format!("{} via {}", request.of.registry, request.peer.registry);
        let slot = self.slot(&RegistryRef { registry, ..request.of.clone() });
        let mut cached = slot.lock().await;
        if let Some(token) = cached.as_ref().filter(|token| request.can_use(token)) {
            return Ok(Some(token.header.clone()));
        }

        let (url, _) = request.token_service(realm)?;
        let token_request = request.token_request(url, service.as_deref(), None, Access::Pull);
        let token = request.fetch_token(&token_request, "without credentials", retries).await?;
        Ok(Some(cached.insert(token).header.clone()))
    }

    /// Advice for a user whose access was refused. `sent_header` is the `Authorization` header of that request.
    pub(super) fn hint(&self, image: &RegistryRef, sent_header: Option<&str>) -> String {
        let registry = &image.registry;
        let without_credentials = lock(&self.without_credentials).get(registry).cloned();
        if let Some(host) = without_credentials {
            return without_credentials_hint(registry, &host);
        }

        let docker_config = self.docker_config();
        let action = if self.access == Access::Push { "push" } else { "pull" };
        let wrong_in = |whose: &str| {
            format!("the credentials for {registry} in {whose} are wrong or lack the right to {action}")
        };
        let stored = [&self.secret, &docker_config].into_iter().flatten().find_map(|c| c.stored(image));
        if matches!(stored, Some(Credential::IdentityToken(_))) {
            return format!(
                "the identity token for {registry} is not accepted, or it asks for user and password instead; \
                 store these (or an access token) in \"auth\""
            );
        }

        let has_credentials = |config: &Option<DockerConfig>| {
            config.as_ref().is_some_and(|config| config.stored(image).is_some())
        };
        if has_credentials(&self.secret) {
            return wrong_in("the pull secret");
        }
        if has_credentials(&docker_config) || sent_header.is_some_and(|header| header.starts_with("Basic ")) {
            return wrong_in("the Docker configuration");
        }

        let hint = docker_config.unwrap_or_default().hint(image);
        // Registries refuse an anonymous pull in the same way if the repository doesn't exist. A push would create it.
        if self.access == Access::Push { hint } else { format!("{hint}, or the image does not exist") }
    }
}

/// Advice for a user whose credentials were not sent to a token service.
fn without_credentials_hint(registry: &str, host: &str) -> String {
    format!(
        "its token service {host} is on another host and was contacted without credentials; to allow it to receive them, run \
         `tepui image login {registry}` again, or list {registry}={host} in --registry_token_services"
    )
}

/// A request that was refused with 401.
pub(super) struct AuthRequest<'a> {
    pub(super) http: &'a Http,
    pub(super) peer: &'a RegistryHost,
    pub(super) of: &'a RegistryRef,
    /// The `Authorization` header that was refused.
    pub(super) refused: Option<&'a str>,
    pub(super) challenge: &'a Challenge,
    /// Receives pauses.
    pub(super) waiting: &'a RetryListener,
}

/// Parses a token service's response: the token, and its lifetime in seconds.
pub(super) fn parse_token(body: &[u8]) -> Result<(String, u64), &'static str> {
    let response: TokenResponse = serde_json::from_slice(body).map_err(|_| "its answer is not JSON")?;
    let seconds = response.seconds();
    let token =
        response.token.filter(|token| !token.is_empty()).or(response.access_token).unwrap_or_default();
    if token.is_empty() || token.len() > MAX_TOKEN_LENGTH || !token.bytes().all(|b| b.is_ascii_graphic()) {
        return Err("its answer has no usable \"token\"");
    }
    Ok((token, seconds))
}

impl AuthRequest<'_> {
    fn can_use(&self, token: &CachedToken) -> bool {
        Some(token.header.as_str()) != self.refused && token.until > Instant::now()
    }

    /// See [`auth::token_service`].
    fn token_service(&self, realm: &str) -> Result<(Url, bool), RegistryError> {
        auth::token_service(self.peer, realm).map_err(|why| match Url::parse(realm) {
            Ok(url) => refused(self.peer, &url, why),
            Err(_) => RegistryError::Refused {
                registry: self.peer.registry.clone(),
                to: "a token service".into(),
                why,
            },
        })
    }

    /// Requests a token with the cache's access to this one repository, whatever scope the registry suggests.
    async fn token(
        &self,
        cache: &TokenCache,
        realm: &str,
        service: Option<&str>,
        mut credential: Option<Credential>,
        retries: &mut Retries,
    ) -> Result<CachedToken, RegistryError> {
        let (url, is_trusted) = self.token_service(realm)?;

        let (registry, host) = (self.peer.registry.clone(), url.host_str().unwrap_or_default().to_owned());
        let is_trusted = is_trusted
            || credential
                .as_ref()
                .is_some_and(|credential| cache.allows_token_service(self.of, credential, &host));
        // An untrusted token service is contacted anonymously: `take` withholds the credential.
        let credentials_note = if !is_trusted && credential.take().is_some() {
            let hint = format!("without credentials: {}", without_credentials_hint(&registry, &host));
            lock(&cache.without_credentials).insert(registry, host);
            hint
        } else {
            lock(&cache.without_credentials).remove(&registry);
            let has_credential = credential.is_some();
            if has_credential { "with the configured credentials" } else { "without credentials" }.to_owned()
        };

        let request = self.token_request(url, service, credential, cache.access);
        self.fetch_token(&request, &credentials_note, retries).await
    }

    /// Sends a request for a token, with retries.
    async fn fetch_token(
        &self,
        request: &HttpRequest,
        credentials_note: &str,
        retries: &mut Retries,
    ) -> Result<CachedToken, RegistryError> {
        loop {
            match self.token_once(request, credentials_note, retries).await {
                Err(error) if retries.wait_for_retry(&error, self.waiting).await => {}
                outcome => return outcome,
            }
        }
    }

    async fn token_once(
        &self,
        request: &HttpRequest,
        credentials_note: &str,
        retries: &mut Retries,
    ) -> Result<CachedToken, RegistryError> {
        let response = self.http.send(self.peer, request, retries).await?;
        let status = response.status();
        let failed = |why: String| RegistryError::Token {
            registry: self.peer.registry.clone(),
            realm: request.url.host_str().unwrap_or_default().to_owned(),
            status: status.as_u16(),
            why,
        };
        if !status.is_success() {
            let body = self.http.read(self.peer, &request.what, response, MAX_RESPONSE_BYTES).await;
            let reason = error_message(&body.unwrap_or_default());
            return Err(failed(format!("it returned {} {credentials_note}{reason}", status.as_u16())));
        }

        let bytes = self.http.read(self.peer, &request.what, response, MAX_RESPONSE_BYTES).await?;
        let (token, seconds) = parse_token(&bytes).map_err(|why| failed(why.into()))?;
        // A tenth less, so that a token does not expire during a request.
        let until = Instant::now() + Duration::from_secs(seconds - seconds / 10);
        Ok(CachedToken { header: format!("Bearer {token}"), until, credential: None })
    }

    /// A GET with the credentials; for an identity token a POST as in OAuth2.
    fn token_request(
        &self,
        mut url: Url,
        service: Option<&str>,
        credential: Option<Credential>,
        access: Access,
    ) -> HttpRequest {
        let actions = if access == Access::Push { "pull,push" } else { "pull" };
        let scope = format!("repository:{}:{actions}", self.of.repository);
        let service = service.map(|service| ("service", service));
        let pairs = service.into_iter().chain([("scope", scope.as_str())]);

        let (mut method, mut form, mut authorization) = (Method::GET, None, None);
        match &credential {
            Some(Credential::IdentityToken(token)) => {
                let refresh_fields = [
                    ("grant_type", "refresh_token"),
                    ("client_id", "tepui"),
                    ("refresh_token", token.as_str()),
                ];
                method = Method::POST;
                form = Some(
                    form_urlencoded::Serializer::new(String::new())
                        .extend_pairs(pairs.chain(refresh_fields))
                        .finish(),
                );
            }
            other => {
                url.query_pairs_mut().extend_pairs(pairs);
                authorization = other.as_ref().and_then(Credential::header);
            }
        }

        let what = format!("a token for {}", self.of.repository);
        let (accept, waiting) = (None, self.waiting.clone());
        HttpRequest { method, url, what, accept, authorization, from: 0, form, has_digest: false, waiting }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_lifetimes_are_parsed_in_any_number_format() {
        let seconds = |expires: &str| {
            let answer = format!(r#"{{"token":null,"access_token":"t","expires_in":{expires}}}"#);
            parse_token(answer.as_bytes()).unwrap()
        };
        for (expires, expected) in [
            ("300", 300),
            (r#""300""#, 300),
            ("null", 60),
            (r#""soon""#, 60),
            ("1", 60),
            ("1e9", 60),
            ("999999", DAY),
        ] {
            assert_eq!(seconds(expires), ("t".to_owned(), expected), "{expires}");
        }
        assert!(parse_token(br#"{"token":"","access_token":null}"#).is_err());
    }
}

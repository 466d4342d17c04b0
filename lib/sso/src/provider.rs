//! HTTP client for the identity provider: discovery, device codes, tokens and user info.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::sso::messages::{DeviceCode, Proof};
use http::StatusCode;
use http::header::{ACCEPT, CONTENT_TYPE};
use model::error_chain;
use model::flags::{BadFlag, invalid_flag};
use reqwest::{Certificate, Client, RequestBuilder, Url, redirect};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use wire::query::encode;

use crate::identity::{Claims, Derived, texts};
use crate::settings::{DISCOVERY_PATH, OAuthClient, Settings, protected_url};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the provider's discovery document is cached.
const DESCRIPTION_LIFETIME: Duration = Duration::from_secs(600);
/// Largest response of the provider in bytes.
const MAX_RESPONSE: usize = 1 << 20;
/// Scopes that are requested by default, if the provider has them.
const USUAL_SCOPES: [&str; 3] = ["email", "profile", "groups"];

/// Prefix of a device code that carries its PKCE verifier, so that masters stay stateless and the CLI needn't
/// know about it.
const PKCE_PREFIX: &str = "tepui-pkce.";

/// How a request carries the client's credentials.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Authentication {
    /// Only in the header. Okta refuses an id in the form beside it.
    Basic,
    /// In the header, and the id also in the form.
    BasicAndId,
    Form,
}

/// Error of a request to the provider.
#[derive(Debug)]
pub(crate) enum ProviderError {
    /// The provider has refused the request (RFC 6749, 5.2).
    Refused(Refusal),
    /// The provider doesn't accept the client with the id and secret of these flags.
    UnknownClient([&'static str; 2]),
    /// No usable response, and the cause.
    Failed(String),
}

#[derive(Debug, Deserialize)]
pub(crate) struct Refusal {
    pub error: String,
    pub error_description: Option<String>,
}

/// The provider's discovery document (OpenID Connect Discovery).
#[derive(Debug, Deserialize)]
pub(crate) struct Description {
    pub issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    device_authorization_endpoint: Option<String>,
    scopes_supported: Option<Vec<String>>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Description {
    /// Whether the provider names this method of client authentication. OpenID Connect Discovery: the default is Basic.
    fn accepts(&self, method: &str) -> bool {
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        methods.map_or(method == "client_secret_basic", |listed| {
            listed.iter().any(|supported| supported == method)
        })
    }
}

#[derive(Deserialize)]
pub(crate) struct Tokens {
    pub id_token: String,
    pub access_token: String,
}

pub(crate) struct Provider {
    settings: Settings,
    client: Client,
    description: Mutex<Option<(Instant, Arc<Description>)>>,
}

impl Provider {
    /// Creates the client, and checks its files. The provider needn't be reachable.
    pub(crate) fn new(settings: Settings) -> Result<Provider, BadFlag> {
        let new_builder = || Client::builder().timeout(REQUEST_TIMEOUT).redirect(redirect::Policy::none());
        let mut builder = new_builder();
        if let Some(path) = &settings.ca_file {
            let pem = read_text("oidc_ca_file", path)?;
            let bundle = Certificate::from_pem_bundle(pem.as_bytes())
                .ok()
                .filter(|certificates| !certificates.is_empty());
            let missing =
                || invalid_flag("oidc_ca_file", &path.to_string_lossy(), "expected certificates in PEM");
            builder = builder.tls_certs_only(bundle.ok_or_else(missing)?);
        }

        let failed = |why| {
            let why =
                format!("{}; install the host's CA certificates, or give --oidc_ca_file", error_chain(&why));
            invalid_flag("oidc_issuer", &settings.issuer, &why)
        };
        let client = match builder.build() {
            // The host may have no CA certificates, which an issuer without TLS doesn't need.
            Err(_) if settings.issuer.starts_with("http://") => new_builder().tls_certs_only([]).build(),
            built => built,
        };
        let client = client.map_err(failed)?;

        read_secret(&settings.client)?;
        read_secret(&settings.device_client)?;
        Ok(Provider { settings, client, description: Mutex::default() })
    }

    /// The provider's discovery document, which is cached for some minutes.
    pub(crate) async fn description(&self) -> Result<Arc<Description>, ProviderError> {
        let cached = self.description.lock().await.clone();
        if let Some((_, description)) = cached.filter(|(at, _)| at.elapsed() < DESCRIPTION_LIFETIME) {
            return Ok(description);
        }
        let url = endpoint(&format!("{}{DISCOVERY_PATH}", self.settings.issuer))?;
        let description: Arc<Description> = Arc::new(send(self.client.get(url)).await?);
        if description.issuer.trim_end_matches('/') != self.settings.issuer {
            let why = format!("its issuer is {}; give that as --oidc_issuer", description.issuer);
            return Err(ProviderError::Failed(why));
        }
        *self.description.lock().await = Some((Instant::now(), description.clone()));
        Ok(description)
    }

    /// The `scope` parameter: `openid`, and the configured scopes or else those usual ones that the provider supports.
    fn scope(&self, description: &Description) -> String {
        let usual = USUAL_SCOPES.into_iter().filter(|scope| match &description.scopes_supported {
            Some(supported) => supported.iter().any(|name| name == scope),
            None => *scope != "groups",
        });
        let scopes: Vec<&str> = match &self.settings.scopes {
            Some(configured) => {
                configured.iter().map(String::as_str).filter(|scope| *scope != "openid").collect()
            }
            None => usual.collect(),
        };
        [&["openid"][..], &scopes].concat().join(" ")
    }

    /// The URL at which a user signs in.
    pub(crate) async fn sign_in_page(
        &self,
        redirect_uri: &str,
        derived: &Derived,
    ) -> Result<Url, ProviderError> {
        let description = self.description().await?;
        let mut url = endpoint(&description.authorization_endpoint)?;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.settings.client.id),
            ("redirect_uri", redirect_uri),
            ("scope", &self.scope(&description)),
            ("state", &derived.state),
            ("nonce", &derived.nonce),
            ("code_challenge", &derived.challenge),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    /// Starts the device flow. The verifier is used if the provider requires PKCE.
    pub(crate) async fn device_code(&self, verifier: &str) -> Result<DeviceCode, ProviderError> {
        let description = self.description().await?;
        let Some(url) = &description.device_authorization_endpoint else {
            let why = "it has no device authorization grant, which commands need; turn that on there";
            return Err(ProviderError::Failed(why.to_owned()));
        };
        let scope = self.scope(&description);
        let challenge = Derived::new(verifier).challenge;
        let form =
            [("scope", scope.as_str()), ("code_challenge", &challenge), ("code_challenge_method", "S256")];
        // RFC 8628 has no PKCE, so it is sent only after a refusal. Keycloak requires it of clients with a PKCE method.
        match self.post_for_device(&description, url, &form[..1], Authentication::BasicAndId).await {
            Err(ProviderError::Refused(refusal)) if refusal.error == "invalid_request" => {
                let code: DeviceCode =
                    self.post_for_device(&description, url, &form, Authentication::BasicAndId).await?;
                Ok(DeviceCode {
                    device_code: format!("{PKCE_PREFIX}{verifier}.{}", code.device_code),
                    ..code
                })
            }
            other => other,
        }
    }

    /// Exchanges an authorization code or a device code for the provider's tokens.
    pub(crate) async fn redeem(&self, proof: &Proof) -> Result<Tokens, ProviderError> {
        let description = self.description().await?;
        let url = &description.token_endpoint;
        match proof {
            Proof::Code { code, verifier, redirect_uri } => {
                let form = [
                    ("grant_type", "authorization_code"),
                    ("code", code),
                    ("code_verifier", verifier),
                    ("redirect_uri", redirect_uri),
                ];
                let is_basic = description.accepts("client_secret_basic");
                let method = if is_basic { Authentication::Basic } else { Authentication::Form };
                self.post(&self.settings.client, method, url, &form).await
            }
            Proof::Device { device_code } => {
                let mut form = vec![("grant_type", "urn:ietf:params:oauth:grant-type:device_code")];
                match device_code.strip_prefix(PKCE_PREFIX).and_then(|both| both.split_once('.')) {
                    Some((verifier, code)) => {
                        form.extend([("device_code", code), ("code_verifier", verifier)]);
                    }
                    None => form.push(("device_code", device_code)),
                }
                self.post_for_device(&description, url, &form, Authentication::Basic).await
            }
        }
    }

    /// Fetches the groups of a user who has too many for an Entra ID token. They come from Microsoft Graph,
    /// which also serves the user info, because the URL in the token points to a retired API.
    pub(crate) async fn member_groups(&self, tokens: &Tokens) -> Result<Vec<String>, ProviderError> {
        let description = self.description().await?;
        let missing = || ProviderError::Failed("it has no userinfo endpoint".to_owned());
        let mut url = endpoint(description.userinfo_endpoint.as_ref().ok_or_else(missing)?)?;
        url.set_path("/v1.0/me/getMemberObjects");
        let request =
            self.client.post(url).bearer_auth(&tokens.access_token).header(CONTENT_TYPE, wire::media::JSON);
        let answer: Claims = send(request.body(r#"{"securityEnabledOnly":false}"#)).await?;
        Ok(texts(answer.get("value")))
    }

    /// Claims that the provider leaves out of ID tokens; none if it has no endpoint for them.
    pub(crate) async fn user_info(&self, tokens: &Tokens) -> Result<Claims, ProviderError> {
        match &self.description().await?.userinfo_endpoint {
            Some(url) => send(self.client.get(endpoint(url)?).bearer_auth(&tokens.access_token)).await,
            None => Ok(Claims::new()),
        }
    }

    /// Sends a form of the device flow, first with the credentials in the form, then if need be by `basic_method`. Dex and
    /// Google read them only from the form here; other providers accept only the method that the client is registered with.
    async fn post_for_device<T: DeserializeOwned>(
        &self,
        description: &Description,
        url: &str,
        form: &[(&str, &str)],
        basic_method: Authentication,
    ) -> Result<T, ProviderError> {
        let client = &self.settings.device_client;
        let has_basic = client.secret_file.is_some() && description.accepts("client_secret_basic");
        if !has_basic || description.accepts("client_secret_post") {
            match self.post(client, Authentication::Form, url, form).await {
                Err(ProviderError::UnknownClient(_)) if has_basic => {}
                other => return other,
            }
        }
        self.post(client, basic_method, url, form).await
    }

    /// Sends a form, with the client's id and secret.
    async fn post<T: DeserializeOwned>(
        &self,
        client: &OAuthClient,
        method: Authentication,
        url: &str,
        form: &[(&str, &str)],
    ) -> Result<T, ProviderError> {
        let secret = read_secret(client).map_err(|why| ProviderError::Failed(why.to_string()))?;
        let mut request = self.client.post(endpoint(url)?);
        let mut form = form.to_vec();
        if secret.is_none() || method != Authentication::Basic {
            form.push(("client_id", &client.id));
        }
        match &secret {
            Some(secret) if method == Authentication::Form => form.push(("client_secret", secret)),
            // RFC 6749, 2.3.1: id and secret are encoded as in a form first.
            Some(secret) => request = request.basic_auth(encode(&client.id), Some(encode(secret))),
            None => {}
        }

        let pairs: Vec<String> =
            form.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
        match send(request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(pairs.join("&")))
            .await
        {
            Err(ProviderError::Refused(refusal)) if refusal.error == "invalid_client" => {
                Err(ProviderError::UnknownClient([client.id_flag, client.secret_flag]))
            }
            other => other,
        }
    }
}

/// A client's secret. Its file is read for each request, so that it can be replaced.
fn read_secret(client: &OAuthClient) -> Result<Option<String>, BadFlag> {
    client.secret_file.as_ref().map(|path| read_text(client.secret_flag, path)).transpose()
}

fn endpoint(url: &str) -> Result<Url, ProviderError> {
    protected_url(url).map_err(|why| ProviderError::Failed(format!("{url}: {why}")))
}

/// Sends a request and parses its JSON response. An OAuth error with a status of 4xx, except 404, becomes `Refused`.
async fn send<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, ProviderError> {
    let failed = |why: reqwest::Error| ProviderError::Failed(error_chain(&why));
    let mut response = request.header(ACCEPT, wire::media::JSON).send().await.map_err(failed)?;
    let status = response.status();
    let url = response.url().clone();

    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE {
            return Err(ProviderError::Failed(format!(
                "{url}: the answer has more than {MAX_RESPONSE} bytes"
            )));
        }
    }

    if status == StatusCode::OK {
        // The parser's error is discarded, since it could quote parts of tokens.
        let malformed = |_| ProviderError::Failed(format!("{url}: the response is not valid OpenID Connect"));
        return serde_json::from_slice(&body).map_err(malformed);
    }
    match serde_json::from_slice(&body) {
        Ok(refusal) if status.is_client_error() && status != StatusCode::NOT_FOUND => {
            Err(ProviderError::Refused(refusal))
        }
        _ => Err(ProviderError::Failed(format!("{url}: HTTP {status}"))),
    }
}

/// Reads a text file without the white space around it.
fn read_text(flag: &str, path: &Path) -> Result<String, BadFlag> {
    let refused = |why: &str| invalid_flag(flag, &path.to_string_lossy(), why);
    let text = plain_text::read(path).map_err(|why| refused(&format!("can't be read: {why}")))?;
    match text.trim() {
        "" => Err(refused("the file is empty")),
        text => Ok(text.to_owned()),
    }
}

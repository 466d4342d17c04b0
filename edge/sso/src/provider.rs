//! HTTP client for the identity provider: discovery, device codes, tokens and user info.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::StatusCode;
use http::header::{ACCEPT, CONTENT_TYPE};
use model::error_chain;
use model::flags::{BadFlag, invalid_flag};
use reqwest::{Certificate, Client, RequestBuilder, Url, redirect};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use wire::query::encode;

use crate::identity::{Claims, Derived};
use crate::messages::{DeviceCode, Proof};
use crate::settings::{DISCOVERY_PATH, Settings, protected_url};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the provider's description is used before it is fetched again.
const DESCRIPTION_LIFETIME: Duration = Duration::from_secs(600);
/// Largest response of the provider in bytes.
const MAX_RESPONSE: usize = 1 << 20;
/// Scopes that are requested by default, if the provider has them.
const USUAL_SCOPES: [&str; 3] = ["email", "profile", "groups"];

/// Error of a request to the provider.
#[derive(Debug)]
pub(crate) enum ProviderError {
    /// The provider has refused the request (RFC 6749, 5.2).
    Refused(Refusal),
    /// No usable response, and the cause.
    Failed(String),
}

#[derive(Debug, Deserialize)]
pub(crate) struct Refusal {
    pub error: String,
    pub error_description: Option<String>,
}

/// How the provider describes itself (OpenID Connect Discovery).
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
        let mut builder = Client::builder().timeout(REQUEST_TIMEOUT).redirect(redirect::Policy::none());
        if let Some(path) = &settings.ca_file {
            let pem = read_text("oidc_ca_file", path)?;
            let found = Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|all| !all.is_empty());
            let missing =
                || invalid_flag("oidc_ca_file", &path.to_string_lossy(), "expected certificates in PEM");
            builder = builder.tls_certs_only(found.ok_or_else(missing)?);
        }
        let failed = |why| invalid_flag("oidc_issuer", &settings.issuer, &error_chain(&why));
        let client = builder.build().map_err(failed)?;
        let provider = Provider { settings, client, description: Mutex::default() };
        provider.secret()?;
        Ok(provider)
    }

    /// The client's secret. Its file is read for each request, so that it can be replaced.
    fn secret(&self) -> Result<Option<String>, BadFlag> {
        self.settings
            .client_secret
            .as_ref()
            .map(|path| read_text("oidc_client_secret_file", path))
            .transpose()
    }

    pub(crate) async fn description(&self) -> Result<Arc<Description>, ProviderError> {
        let known = self.description.lock().await.clone();
        if let Some((_, description)) = known.filter(|(at, _)| at.elapsed() < DESCRIPTION_LIFETIME) {
            return Ok(description);
        }
        let url = endpoint(&format!("{}{DISCOVERY_PATH}", self.settings.issuer))?;
        let description: Arc<Description> = Arc::new(send(self.client.get(url)).await?);
        if description.issuer.trim_end_matches('/') != self.settings.issuer {
            let why = format!("it calls itself {}; give that as --oidc_issuer", description.issuer);
            return Err(ProviderError::Failed(why));
        }
        *self.description.lock().await = Some((Instant::now(), description.clone()));
        Ok(description)
    }

    fn scope(&self, description: &Description) -> String {
        let usual = USUAL_SCOPES.into_iter().filter(|scope| match &description.scopes_supported {
            Some(supported) => supported.iter().any(|one| one == scope),
            None => *scope != "groups",
        });
        let scopes: Vec<&str> = match &self.settings.scopes {
            Some(given) => given.iter().map(String::as_str).filter(|scope| *scope != "openid").collect(),
            None => usual.collect(),
        };
        [&["openid"][..], &scopes].concat().join(" ")
    }

    /// The page at which a person signs in.
    pub(crate) async fn sign_in_page(
        &self,
        redirect_uri: &str,
        derived: &Derived,
    ) -> Result<Url, ProviderError> {
        let description = self.description().await?;
        let mut url = endpoint(&description.authorization_endpoint)?;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", redirect_uri),
            ("scope", &self.scope(&description)),
            ("state", &derived.state),
            ("nonce", &derived.nonce),
            ("code_challenge", &derived.challenge),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    pub(crate) async fn device_code(&self) -> Result<DeviceCode, ProviderError> {
        let description = self.description().await?;
        let Some(url) = &description.device_authorization_endpoint else {
            let why = "it has no device authorization grant, which commands need; turn that on there";
            return Err(ProviderError::Failed(why.to_owned()));
        };
        self.post(&description, url, &[("scope", &self.scope(&description))]).await
    }

    pub(crate) async fn redeem(&self, proof: &Proof) -> Result<Tokens, ProviderError> {
        let form: &[(&str, &str)] = match proof {
            Proof::Code { code, verifier, redirect_uri } => &[
                ("grant_type", "authorization_code"),
                ("code", code),
                ("code_verifier", verifier),
                ("redirect_uri", redirect_uri),
            ],
            Proof::Device { device_code } => &[
                ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
                ("device_code", device_code),
            ],
        };
        let description = self.description().await?;
        self.post(&description, &description.token_endpoint, form).await
    }

    /// Claims that the provider leaves out of ID tokens; none if it has no endpoint for them.
    pub(crate) async fn user_info(&self, tokens: &Tokens) -> Result<Claims, ProviderError> {
        match &self.description().await?.userinfo_endpoint {
            Some(url) => send(self.client.get(endpoint(url)?).bearer_auth(&tokens.access_token)).await,
            None => Ok(Claims::new()),
        }
    }

    /// Sends a form, with the cluster's id and secret.
    async fn post<T: DeserializeOwned>(
        &self,
        description: &Description,
        url: &str,
        form: &[(&str, &str)],
    ) -> Result<T, ProviderError> {
        let secret = self.secret().map_err(|why| ProviderError::Failed(why.to_string()))?;
        let id = self.settings.client_id.as_str();
        let (mut request, mut form) = (self.client.post(endpoint(url)?), form.to_vec());
        form.push(("client_id", id));
        let methods = description.token_endpoint_auth_methods_supported.as_ref();
        match &secret {
            // RFC 6749, 2.3.1: id and secret are encoded as in a form first.
            Some(secret) if methods.is_none_or(|all| all.iter().any(|one| one == "client_secret_basic")) => {
                request = request.basic_auth(encode(id), Some(encode(secret)));
            }
            Some(secret) => form.push(("client_secret", secret)),
            None => {}
        }
        let pairs: Vec<String> =
            form.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
        send(request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(pairs.join("&"))).await
    }
}

fn endpoint(url: &str) -> Result<Url, ProviderError> {
    protected_url(url).map_err(|why| ProviderError::Failed(format!("{url}: {why}")))
}

async fn send<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, ProviderError> {
    let failed = |why: reqwest::Error| ProviderError::Failed(error_chain(&why));
    let mut response = request.header(ACCEPT, wire::media::JSON).send().await.map_err(failed)?;
    let (status, url, mut body) = (response.status(), response.url().clone(), Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE {
            return Err(ProviderError::Failed(format!(
                "{url}: the answer has more than {MAX_RESPONSE} bytes"
            )));
        }
    }
    if status == StatusCode::OK {
        // The error would quote parts of tokens.
        let unknown = |_| ProviderError::Failed(format!("{url}: the answer is not that of OpenID Connect"));
        return serde_json::from_slice(&body).map_err(unknown);
    }
    match serde_json::from_slice(&body) {
        Ok(refusal) if status.is_client_error() && status != StatusCode::NOT_FOUND => {
            Err(ProviderError::Refused(refusal))
        }
        _ => Err(ProviderError::Failed(format!("{url}: HTTP {status}"))),
    }
}

/// Reads a text file without its byte order mark and the white space around it.
fn read_text(flag: &str, path: &Path) -> Result<String, BadFlag> {
    let refused = |why: &str| invalid_flag(flag, &path.to_string_lossy(), why);
    let text =
        std::fs::read_to_string(path).map_err(|why| refused(&format!("can't be read as UTF-8: {why}")))?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err(refused("the file is empty")),
        text => Ok(text.to_owned()),
    }
}

//! The master's SSO endpoints. They need no authentication.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use axum::extract::{DefaultBodyLimit, Extension, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use client::sso::messages::{
    Authorization, DEVICE_PATH, DeviceCode, PROVIDER_PATH, Pending, Proof, ProviderName, START_PATH,
    SignedIn, StartRequest, TOKEN_PATH,
};
use http::StatusCode;
use http::header::CACHE_CONTROL;
use model::error_chain;
use model::flags::BadFlag;
use security::access::{AccessRecord, TokenScope, Who};
use security::jwt::Key;
use serde::de::DeserializeOwned;
use serving::responses::bad_request;
use serving::server::ConnectionHandle;
use serving::{ErrorResponse, Json, Pages};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::groups::GroupsError;
use crate::identity::{Derived, ExpectedClaims, Person};
use crate::provider::{Provider, ProviderError, Refusal, Tokens};
use crate::settings::{Settings, protected_url};

/// Maximum concurrent requests to the provider.
const MAX_CALLS: usize = 32;
/// Largest body of a call in bytes.
const MAX_BODY: usize = 16 << 10;
/// Longest token in bytes. The gateway's cookie contains it, and browsers keep cookies of 4 KB at most.
const MAX_TOKEN_LENGTH: usize = 2000;

/// State that all calls share.
struct SignOn {
    settings: Settings,
    provider: Provider,
    calls: Semaphore,
}

/// The SSO routes, to be merged with the console's. Requests must have the master's `Arc<AccessRecord>` in
/// their extensions. Fails if a file in the settings is unusable.
pub fn routes(settings: Settings) -> Result<Pages, BadFlag> {
    let provider = Provider::new(settings.clone())?;
    let state = Arc::new(SignOn { settings, provider, calls: Semaphore::new(MAX_CALLS) });
    Ok(axum::Router::new()
        .route(PROVIDER_PATH, get(provider_name))
        .route(START_PATH, post(start))
        .route(DEVICE_PATH, post(device_code))
        .route(TOKEN_PATH, post(token))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .with_state(state))
}

async fn provider_name(State(sign_on): State<Arc<SignOn>>) -> Json<ProviderName> {
    let url = protected_url(&sign_on.settings.issuer).ok();
    Json(ProviderName {
        provider: url.as_ref().and_then(|url| url.host_str()).unwrap_or_default().to_owned(),
    })
}

async fn start(
    State(sign_on): State<Arc<SignOn>>,
    body: Bytes,
) -> Result<Json<Authorization>, ErrorResponse> {
    let request: StartRequest = read(&body)?;
    let _call = sign_on.begin_call()?;
    let verifier = new_verifier()?;
    let page = sign_on.provider.sign_in_page(&request.redirect_uri, &Derived::new(&verifier)).await;
    Ok(Json(Authorization { url: page.map_err(|why| sign_on.explain(why))?.into(), verifier }))
}

fn new_verifier() -> Result<String, ErrorResponse> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|why| internal_error(&why.to_string()))?;
    Ok(URL_SAFE_NO_PAD.encode(random))
}

async fn device_code(State(sign_on): State<Arc<SignOn>>) -> Result<Json<DeviceCode>, ErrorResponse> {
    let _call = sign_on.begin_call()?;
    sign_on.provider.device_code(&new_verifier()?).await.map(Json).map_err(|why| sign_on.explain(why))
}

/// Exchanges the provider's code for a cluster token. Responds with 202 while the user has not completed a device flow.
async fn token(
    State(sign_on): State<Arc<SignOn>>,
    client: ConnectionHandle,
    Extension(grants): Extension<Arc<AccessRecord>>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let proof = read(&body)?;
    let _call = sign_on.begin_call()?;
    let tokens = match sign_on.provider.redeem(&proof).await {
        Err(ProviderError::Refused(Refusal { error, .. }))
            if error == "authorization_pending" || error == "slow_down" =>
        {
            return Ok(
                (StatusCode::ACCEPTED, Json(Pending { slow_down: error == "slow_down" })).into_response()
            );
        }
        other => {
            // The audit log records a failed sign-in, unless the call further down replaces it.
            serving::audit::set_sign_in(None, false);
            other.map_err(|why| sign_on.explain(why))?
        }
    };

    let person = sign_on.identify(&proof, &tokens).await?;
    serving::audit::set_sign_in(Some(&person.name), sign_on.settings.admission.admits(&person));
    let from = client.peer().ip();

    // A missing claim is normal: some providers leave it out for users without groups.
    if let Some(error @ GroupsError::Objects { .. }) = &person.groups_error {
        tracing::warn!(name = person.name, error = error.to_string(), "ignored a user's groups");
    }

    if !sign_on.settings.admission.admits(&person) {
        tracing::warn!(name = person.name, groups = ?person.groups, organization = person.organization, %from, "refused a sign-in: see --oidc_allow");
        return Err(forbidden(&sign_on.settings.admission.refusal(&person)));
    }

    tracing::info!(name = person.name, groups = ?person.groups, %from, "signed in");
    Ok(([(CACHE_CONTROL, "no-store")], Json(sign_on.issue(person, &grants)?)).into_response())
}

impl SignOn {
    fn begin_call(&self) -> Result<SemaphorePermit<'_>, ErrorResponse> {
        let why = "Too many people are signing in at the moment; try again";
        self.calls.try_acquire().map_err(|_| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why))
    }

    /// Identifies the user for whom the provider issued these tokens.
    async fn identify(&self, proof: &Proof, tokens: &Tokens) -> Result<Person, ErrorResponse> {
        let description = self.provider.description().await.map_err(|why| self.explain(why))?;
        let (client, nonce) = match proof {
            Proof::Code { verifier, .. } => (&self.settings.client, Some(Derived::new(verifier).nonce)),
            Proof::Device { .. } => (&self.settings.device_client, None),
        };

        let expected = ExpectedClaims {
            issuer: &description.issuer,
            client_id: &client.id,
            nonce: nonce.as_deref(),
            now: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64(),
        };
        let checked = expected.check(&tokens.id_token);
        let mut claims =
            checked.map_err(|why| forbidden(&format!("The provider's ID token is refused: {why}")))?;

        // Missing claims may be in the user info. Those of the ID token take precedence.
        if !self.settings.claims.are_in(&claims) {
            match self.provider.user_info(tokens).await {
                Ok(user_info) if user_info.get("sub") == claims.get("sub") => {
                    claims = user_info.into_iter().chain(claims).collect();
                }
                Err(why) if !claims.contains_key(&self.settings.claims.name) => return Err(self.explain(why)),
                // The user signs in without groups.
                Err(why) => tracing::warn!(?why, "failed to fetch a user's groups from the provider"),
                Ok(_) => {}
            }
        }

        let mut person = self.settings.claims.person(&claims).map_err(|why| forbidden(&why))?;
        if self.settings.claims.has_group_overage(&claims) {
            match self.provider.member_groups(tokens).await {
                Ok(groups) => {
                    person.groups = groups;
                    person.groups_error = None;
                }
                Err(why) if self.settings.admission.admits(&person) => {
                    tracing::warn!(
                        ?why,
                        name = person.name,
                        "failed to fetch the groups that don't fit into the ID token"
                    );
                }
                Err(why) => {
                    tracing::warn!(?why, name = person.name, "refused a sign-in: failed to fetch the groups");
                    return Err(forbidden(&format!(
                        "{} has too many groups for the provider's token, and fetching them failed; give the client the \
                         permission User.Read, or let the provider send only the groups that are assigned to it",
                        person.name
                    )));
                }
            }
        }
        Ok(person)
    }

    /// Issues a cluster token. The key file is read each time, since it may be rotated.
    fn issue(&self, person: Person, grants: &AccessRecord) -> Result<SignedIn, ErrorResponse> {
        let key = Key::read("jwt_secret_key", &self.settings.key)
            .map_err(|why| internal_error(&error_chain(&why)))?;
        let Person { name, mut groups, .. } = person;
        let lifetime = self.settings.lifetime;
        let expiry = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_add(lifetime).as_secs();

        let sign = |groups: &[String]| {
            key.issue(&name, &TokenScope { groups: groups.to_vec(), limits: None }, expiry)
        };
        let mut token = sign(&groups);

        // Groups without grants are dropped only if the token is too long: keeping them lets later grants apply at once.
        if token.len() > MAX_TOKEN_LENGTH {
            let has_grant = |group: &String| {
                grants.rows.iter().any(|row| matches!(&row.who, Who::Team(team) if team == group))
            };
            groups.retain(|group| has_grant(group) || self.settings.admission.has_group(group));
            token = sign(&groups);
        }

        if token.len() > MAX_TOKEN_LENGTH {
            return Err(forbidden(&format!(
                "{name} has {} groups that grants or --oidc_allow name, which don't fit into a token; use fewer groups there",
                groups.len()
            )));
        }
        Ok(SignedIn { token, name, groups, expires_in: lifetime.as_secs() })
    }

    /// The response for a failed request to the provider.
    fn explain(&self, error: ProviderError) -> ErrorResponse {
        let why = match error {
            ProviderError::UnknownClient([id, secret]) => {
                format!("it doesn't accept this cluster; see --{id} and --{secret}")
            }
            ProviderError::Refused(Refusal { error, error_description }) => {
                let why = error_description.unwrap_or(error);
                return forbidden(&format!("The provider has refused the sign-in: {why}"));
            }
            ProviderError::Failed(why) => why,
        };
        let issuer = &self.settings.issuer;
        tracing::warn!(issuer, why, "single sign-on has failed");
        ErrorResponse::new(
            StatusCode::BAD_GATEWAY,
            &format!("Single sign-on with {issuer} has failed: {why}"),
        )
    }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, ErrorResponse> {
    serde_json::from_slice(body).map_err(|_| bad_request("The body is not a valid sign-in request"))
}

fn forbidden(why: &str) -> ErrorResponse {
    ErrorResponse::new(StatusCode::FORBIDDEN, why)
}

fn internal_error(why: &str) -> ErrorResponse {
    ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, why)
}

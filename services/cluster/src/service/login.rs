//! `POST /cluster/login`: redeems an invitation. The master checks it, makes its grant and records the login in one write.

use std::time::Duration;

use axum::extract::State;
use http::{Method, StatusCode};
use model::error_chain;
use sdk::http::{HttpRequest, HttpResponse};
use security::access::Redemption;
use serde::Deserialize;
use serde_json::{Value, json};
use serving::{Json, audit};

use super::Handle;
use crate::host::json_request;
use crate::logic::{Call, CheckedLogin};
use crate::messages::LoginRequest;
use crate::{ApiError, Login, Reason, Refusal, User, host_port, token};

/// How long a login waits for a master, which may be starting.
const MASTER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
struct Signed {
    token: String,
    expires: u64,
}

/// Exchanges an invitation for a signed login. The token is used up last, so that a failure of the master leaves it valid.
pub(super) async fn login(
    State(handle): State<Handle>,
    Json(request): Json<LoginRequest>,
) -> Result<Json<Login>, ApiError> {
    let token_hash = token::hash(&request.secret);
    let attempt = token::hash(&request.attempt);
    audit::set_sign_in(None, false);
    let CheckedLogin { invitation, is_repeated } =
        handle.call(Call::CheckLogin { token: token_hash.clone(), attempt: attempt.clone() }).await?;
    let id = token::id_of(&token::hash(&token_hash)).to_owned();
    let signed = redeem(&handle, &Redemption { id, invitation, is_repeated, key: None }).await?;
    let User { name, .. } = handle.call(Call::Login { token: token_hash, attempt }).await?;
    audit::set_sign_in(Some(&name), true);
    tracing::info!(user = name, "a user has logged in with a join token");
    Ok(Json(Login { name, jwt: signed.token, until: signed.expires, view: handle.0.view.current() }))
}

async fn redeem(handle: &Handle, redemption: &Redemption) -> Result<Signed, ApiError> {
    let response = update_tokens(handle, &json!({ "redeem": redemption })).await?;
    require_success(&response)?;
    let invalid = |_| Reason::Unavailable.because("the master's response is invalid");
    Ok(serde_json::from_slice(&response.body).map_err(invalid)?)
}

fn require_success(response: &HttpResponse) -> Result<(), Refusal> {
    match response.status {
        status if status.is_success() => Ok(()),
        StatusCode::BAD_REQUEST => Err(Reason::Denied.because(response.message())),
        _ => Err(Reason::Conflict.because(format!("failed to grant the role: {}", response.message()))),
    }
}

/// Sends a change of the logins to the leading master.
pub(super) async fn update_tokens(handle: &Handle, update: &Value) -> Result<HttpResponse, Refusal> {
    ask_master(handle, &HttpRequest { method: Method::PATCH, ..json_request("/access/tokens", update) }).await
}

/// Sends a request to the leading master, retrying until `MASTER_TIMEOUT`. Any response but a 5xx is returned as `Ok`.
async fn ask_master(handle: &Handle, request: &HttpRequest) -> Result<HttpResponse, Refusal> {
    let mut cause = "there is no leading master".to_owned();
    let attempts = async {
        loop {
            if let Some(master) = handle.0.master.get() {
                match handle.client().send_request(&host_port(master, handle.ports().master), request).await {
                    Ok(response) if !response.status.is_server_error() => return response,
                    Ok(response) => cause = response.message(),
                    Err(error) => cause = error_chain(&error),
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    let response = tokio::time::timeout(MASTER_TIMEOUT, attempts).await;
    response
        .map_err(|_| Reason::Unavailable.because(format!("failed to log in: {cause}; try the token again")))
}

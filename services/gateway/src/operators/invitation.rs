//! Signing in with an invitation link.
//!
//! The link has its secret in the fragment, which browsers send neither in requests nor as `Referer`, so no log or link
//! preview gets it. A script copies it into a form, and only submitting that form redeems it.
//!
//! The result is a login like that of `tepui login --join`. It outlives the browser's session, so the page shows its JWT,
//! with which the user signs in again.

use std::net::IpAddr;

use authority::messages::{LOGIN_PATH, LoginRequest};
use authority::token::INVITATION_PATH;
use authority::{JoinToken, Login, Refusal, TokenKind, random_secret};
use http::header::{HeaderName, SET_COOKIE};
use http::{Method, Request, Response, StatusCode};
use model::error_chain;
use sdk::http::HttpRequest;
use serde_json::json;
use serving::body::Body;
use serving::server::RequestBody;
use serving::{ErrorResponse, audit};
use wire::media::JSON;
use wire::query::Query;

use super::logins::Logins;
use super::sign_in::{alert, escape, html_page, read};

/// Why an invitation has not signed its user in.
struct Failure {
    status: StatusCode,
    cause: String,
}

/// Parses a link or a token that invites a user.
pub(super) fn parse(text: &str) -> Option<JoinToken> {
    text.parse::<JoinToken>().ok().filter(|token| token.kind == TokenKind::User)
}

/// [`INVITATION_PATH`]: the page, and its form.
pub(super) async fn invitation_page(
    logins: &Logins,
    request: Request<RequestBody>,
    client: IpAddr,
) -> Result<Response<Body>, ErrorResponse> {
    if request.method() != Method::POST {
        return Ok(form(StatusCode::OK, ""));
    }
    let inputs = Query::parse(&String::from_utf8_lossy(&read(request).await?));
    Ok(match parse(inputs.get("invitation").unwrap_or_default()) {
        Some(token) => accept(logins, token, inputs.get("attempt"), client).await,
        None => form(StatusCode::BAD_REQUEST, "This invitation link is incomplete. Paste all of it."),
    })
}

/// The form that accepts an invitation. The attempt's id lets a double click or a reload repeat the login. `?accept` gives
/// the result page a URL that differs from invitation links: otherwise a link opened in the same tab would not load.
fn form(status: StatusCode, error: &str) -> Response<Body> {
    let attempt = random_secret().unwrap_or_default();
    let error = alert(error);
    let content = format!(
        r#"<div class="head"><div><h1>You are invited</h1><p>The invitation signs you in to this cluster's console, and works once.</p></div></div>
{error}
<form class="form" method="post" action="{INVITATION_PATH}?accept">
  <input type="hidden" name="attempt" value="{attempt}">
  <div class="field" id="link"><label for="invitation">Invitation link</label><input id="invitation" name="invitation" autocomplete="off" required></div>
  <p class="acts"><button class="btn pri">Accept the invitation</button></p>
</form>
<script src="/ui/invitation.js"></script>"#
    );
    html_page(status, "Invitation", &content)
}

/// Redeems an invitation, and starts a session with its login.
pub(super) async fn accept(
    logins: &Logins,
    token: JoinToken,
    attempt: Option<&str>,
    client: IpAddr,
) -> Response<Body> {
    let login = match redeem(logins, token, attempt, client).await {
        Ok(login) => login,
        Err(failure) => return failure_page(&failure),
    };
    audit::set_sign_in(Some(&login.name), true);

    let name = escape(&login.name);
    let jwt = escape(&login.jwt);
    let content = format!(
        r#"<div class="head"><div><h1>Signed in as {name}</h1><p>This session ends when you sign out, when your IP address changes, or after some days.</p></div></div>
<div class="form">
  <div class="note warn"><p>Save this token in your password manager. It signs you in again, in any browser, and is shown only now.</p></div>
  <div class="field"><label for="token">Your token</label><textarea id="token" rows="6" readonly>{jwt}</textarea></div>
  <p class="acts"><a class="btn pri" href="/ui/">Open the console</a><button type="button" class="btn js-only" id="copy">Copy the token</button></p>
</div>
<script src="/ui/invitation.js"></script>"#
    );

    let mut response = html_page(StatusCode::OK, "Signed in", &content);
    // The invitation is used up, so the page must show the token even without a session.
    let valid_seconds = login.until.saturating_sub(authority::now());
    let session = logins.cookie_token(&login.name, &login.jwt, valid_seconds, client).ok();
    let cookie = session.and_then(|session| logins.cookie(Some(&session)));
    response.headers_mut().extend(cookie.map(|cookie| (SET_COOKIE, cookie)));
    response
}

/// Exchanges an invitation for a login at the cluster service. The same `attempt` may repeat the exchange.
async fn redeem(
    logins: &Logins,
    token: JoinToken,
    attempt: Option<&str>,
    client: IpAddr,
) -> Result<Login, Failure> {
    let failed = |error: &dyn std::error::Error| Failure {
        status: StatusCode::BAD_GATEWAY,
        cause: error_chain(error),
    };
    let Some(service) = &logins.cluster_service else {
        let cause = "only the gateway of `tepui server` accepts invitations".to_owned();
        return Err(Failure { status: StatusCode::NOT_FOUND, cause });
    };

    let attempt = match attempt.filter(|attempt| !attempt.is_empty()) {
        Some(attempt) => attempt.to_owned(),
        None => random_secret().map_err(|error| failed(&error))?,
    };
    let body = json!(LoginRequest { secret: token.secret, attempt }).to_string();
    let request = HttpRequest::post(LOGIN_PATH, JSON, body.into())
        .header(HeaderName::from_static("x-forwarded-for"), &client.to_string());
    let response = logins.client.send_request(service, &request).await.map_err(|error| failed(&error))?;

    if response.status.is_success() {
        return serde_json::from_slice(&response.body).map_err(|error| failed(&error));
    }
    let refusal = serde_json::from_slice::<Refusal>(&response.body);
    let cause = refusal.map_or_else(|_| response.message(), |refusal| refusal.message);
    Err(Failure { status: response.status, cause })
}

fn failure_page(failure: &Failure) -> Response<Body> {
    let cause = alert(&format!("You were not signed in: {}.", failure.cause));
    let advice = if failure.status.is_server_error() {
        "Reload this page to try again."
    } else {
        r#"If you have accepted it before, <a href="/ui/">open the console</a>, and sign in with the token that you saved."#
    };
    let content = format!(
        r#"<div class="head"><div><h1>The invitation didn't work</h1></div></div>{cause}<p>{advice}</p>"#
    );
    html_page(failure.status, "Invitation", &content)
}

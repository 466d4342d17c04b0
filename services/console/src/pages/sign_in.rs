//! `/ui/sign-in`: verifies credentials with the master, or with a scheduler that has its own users, and
//! stores them in a session. SSO stores a cluster token instead.

use askama::Template;
use axum::response::Response;
use bytes::Bytes;
use client::delegated::{RequestError, Server};
use http::StatusCode;
use http::header::{HeaderValue, SET_COOKIE};
use security::credentials::Credential;
use serde_json::Value;
use serving::audit;
use sso::{BrowserSignIn, Redirect, SIGN_IN_PATH};
use wire::query::{Query, encode};

use crate::ConsoleHost;
use crate::frame::{Frame, NavItem, go_to, page};
use crate::session::{PageRequest, SessionCredentials, UncheckedRequest};

#[derive(Template)]
#[template(path = "sign-in.html")]
pub struct SignInPage {
    frame: Frame,
    /// The scheduler that the credentials are for; empty for the master.
    scheduler: &'static str,
    next: String,
    /// None in a cluster of `tepui server`, which has tokens and no passwords.
    name: Option<String>,
    error: String,
    /// The identity provider, and the link that starts a sign-in there.
    single_sign_on: Option<(String, String)>,
}

/// Accepts only pages of this console as the next page: a redirect to another site could imitate the console.
fn own_page(next: Option<&str>) -> String {
    let next = next.filter(|next| next.starts_with("/ui/") && !next.contains(['\\', '\r', '\n']));
    next.unwrap_or("/ui/").to_owned()
}

/// The scheduler to sign in to; empty for the master. The server that hosts the console comes first, until the user is
/// signed in there.
fn scheduler(request: &PageRequest, parameters: &Query) -> &'static str {
    if !request.is_known_by(&request.logins) {
        return match request.console.settings.host {
            ConsoleHost::Cluster => "",
            ConsoleHost::Marathon => "marathon",
            ConsoleHost::Chronos => "chronos",
        };
    }
    let name = parameters.get("for").unwrap_or_default();
    ["marathon", "chronos"].into_iter().find(|candidate| *candidate == name).unwrap_or_default()
}

/// Renders the sign-in page, with `error` if that isn't empty.
async fn form(request: &PageRequest, parameters: &Query, status: StatusCode, error: String) -> Response {
    let frame = Frame { is_live: false, ..Frame::new(request, NavItem::Other, "Sign in") };
    let next = own_page(parameters.get("next"));
    let provider = match request.console.settings.master.sign_in_client() {
        Ok(client) => client.provider().await,
        Err(_) => None,
    };
    let template = SignInPage {
        frame,
        scheduler: scheduler(request, parameters),
        single_sign_on: provider.map(|provider| (provider, format!("{SIGN_IN_PATH}?next={}", encode(&next)))),
        next,
        name: request.cluster().is_none().then(|| parameters.get("name").unwrap_or_default().to_owned()),
        error,
    };
    page(status, &template)
}

pub async fn show(UncheckedRequest(request): UncheckedRequest) -> Response {
    form(&request, &request.query, StatusCode::OK, String::new()).await
}

/// Whether a server accepts these credentials.
async fn accepts(server: &Server, path: &str, login: &str) -> Result<bool, RequestError> {
    match server.with_login(Some(login)).get::<Value>(path).await {
        // The user is known, but has no role there.
        Ok(_) | Err(RequestError::Refused(StatusCode::FORBIDDEN, _)) => Ok(true),
        Err(RequestError::Unauthorized) => Ok(false),
        Err(why) => Err(why),
    }
}

/// Starts a session with a token, or with a name and secret, which are tried at the master and at each scheduler.
pub async fn sign_in(UncheckedRequest(request): UncheckedRequest, body: Bytes) -> Response {
    let inputs = Query::parse(&String::from_utf8_lossy(&body));
    let refused = |error: &str| form(&request, &inputs, StatusCode::FORBIDDEN, error.to_owned());
    let name = inputs.get("name").unwrap_or_default().trim();
    let secret = inputs.get("secret").unwrap_or_default();

    if let Some(logins) = request.logins_of_token(secret.trim()) {
        return begin_session(&request, &logins, inputs.get("next"));
    }

    audit::set_sign_in(Some(name), false);
    if request.cluster().is_some() && name.is_empty() {
        return refused("This token is not valid. It may have expired, or have been revoked.").await;
    }
    let Ok(login) = Credential::new(name, secret).map(|login| login.basic()) else {
        return refused("A name without a colon and a secret are needed, or a valid token.").await;
    };

    let settings = &request.console.settings;
    let mut logins = SessionCredentials { name: name.to_owned(), ..request.logins.clone() };
    let requested_scheduler = scheduler(&request, &inputs);
    let is_for_master = requested_scheduler.is_empty();

    // Whether the requested server accepts the credentials.
    let mut is_known = false;
    if is_for_master || !request.is_known_by(&request.logins) {
        match accepts(&settings.master, "/overview", &login).await {
            Ok(true) => {
                logins.master = Some(login.clone());
                is_known = is_for_master;
            }
            Err(why) if is_for_master => {
                return refused(&format!("The cluster can't verify the credentials. {}", why.text())).await;
            }
            Ok(false) | Err(_) => {}
        }
    }

    // Usually all servers have the same users. A server that is unreachable now is checked when it is needed.
    let schedulers = [
        ("marathon", &settings.marathon, "/v2/info", &mut logins.marathon),
        ("chronos", &settings.chronos, "/overview/jobs?limit=1", &mut logins.chronos),
    ];
    for (name, server, path, stored_login) in schedulers {
        if let Some(server) = server
            && accepts(server, path, &login).await.unwrap_or(false)
        {
            *stored_login = Some(login.clone());
            // Only the requested scheduler counts, since a server without authentication accepts any credentials.
            is_known |= name == requested_scheduler;
        }
    }

    if !is_known || !request.is_known_by(&logins) {
        return refused("Incorrect name or secret.").await;
    }
    begin_session(&request, &logins, inputs.get("next"))
}

/// Sends the browser to the identity provider, and starts a session when it returns.
pub async fn single_sign_on(UncheckedRequest(request): UncheckedRequest) -> Response {
    let settings = &request.console.settings;
    let step = async {
        let client = settings.master.sign_in_client().map_err(|why| sso::SignInError::Failed(why.text()))?;
        let is_encrypted = settings.is_encrypted;
        BrowserSignIn { client, uri: &request.uri, headers: &request.headers, is_encrypted }.step().await
    };
    let error = match step.await {
        Ok(Redirect::Provider { url, cookie }) => return with_cookie(go_to(&url), Some(cookie)),
        Ok(Redirect::Back { next, signed_in }) => {
            let logins = SessionCredentials::for_all_servers(&signed_in.header(), &signed_in.name);
            if request.is_known_by(&logins) {
                return begin_session(&request, &logins, Some(&next));
            }
            "This server doesn't accept the master's tokens; start it with the same --jwt_secret_key."
                .to_owned()
        }
        Err(why) => why.to_string(),
    };
    audit::set_sign_in(None, false);
    form(&request, &request.query, StatusCode::FORBIDDEN, error).await
}

fn begin_session(request: &PageRequest, logins: &SessionCredentials, next: Option<&str>) -> Response {
    audit::set_sign_in(Some(&logins.name), true);
    let session = serde_json::to_vec(logins).ok();
    let address = request.connection.peer().ip();
    let cookie = session.and_then(|session| request.console.sessions.begin(&session, address));
    with_cookie(go_to(&own_page(next)), cookie)
}

pub async fn sign_out(UncheckedRequest(request): UncheckedRequest) -> Response {
    if !request.logins.name.is_empty() {
        audit::set_sign_out(&request.logins.name);
    }
    let cookie = request.console.sessions.end(&request.headers);
    with_cookie(go_to("/ui/sign-in"), cookie)
}

fn with_cookie(mut response: Response, cookie: Option<HeaderValue>) -> Response {
    response.headers_mut().extend(cookie.map(|cookie| (SET_COOKIE, cookie)));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sign_in_redirects_only_within_the_console() {
        assert_eq!(own_page(Some("/ui/agents?q=a")), "/ui/agents?q=a");
        for other in ["//evil.example/ui/", "https://evil.example", "/teardown", "/ui/\\evil", ""] {
            assert_eq!(own_page(Some(other)), "/ui/", "{other}");
        }
    }
}

//! Signing in and out: the page for browsers, and DC/OS' calls for programs.

use std::net::IpAddr;

use bytes::Bytes;
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderValue, SET_COOKIE, WWW_AUTHENTICATE,
};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use serde::Deserialize;
use serde_json::json;
use serving::ErrorResponse;
use serving::body::{Body, BodyReader};
use serving::responses::{bad_request, text, with_type};
use serving::server::{ConnectionHandle, RequestBody};
use sso::{BrowserSignIn, Redirect, SIGN_IN_PATH};
use wire::media::JSON;
use wire::query::{Query, encode};

use super::invitation;
use super::logins::Logins;

/// Maximum size of a sign-in request in bytes.
const MAX_BODY: usize = 16 << 10;
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; form-action 'self'; \
                      frame-ancestors 'none'; base-uri 'none'";

/// Body of DC/OS' login call. Service accounts and other providers send a token instead.
#[derive(Deserialize)]
struct LoginCall {
    uid: Option<String>,
    password: Option<String>,
}

/// Whether a browser has sent the request for a page.
pub(super) fn is_browser(method: &Method, headers: &HeaderMap) -> bool {
    let accept = headers.get(ACCEPT).map(HeaderValue::as_bytes).unwrap_or_default();
    method.is_safe() && String::from_utf8_lossy(accept).contains("text/html")
}

/// Responds to an unauthenticated request. Browsers are sent to the sign-in page.
pub(super) fn unauthorized(is_browser: bool, uri: &Uri) -> ErrorResponse {
    if is_browser {
        let here = uri.path_and_query().map_or("/", |path| path.as_str());
        return go_to(&format!("/login?redirect={}", encode(here))).into();
    }
    let why = "Log in first: POST /acs/api/v1/auth/login with uid and password, then send the header Authorization: token=…";
    let mut response = text(StatusCode::UNAUTHORIZED, why);
    // DC/OS: dcoscli asks for a name and password.
    response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("acsjwt"));
    response.into()
}

/// Redirects to another page with GET.
pub(super) fn go_to(location: &str) -> Response<Body> {
    crate::redirect(StatusCode::SEE_OTHER, location)
}

/// Accepts only paths of this gateway: a redirect to another site could imitate it.
fn own_path(path: Option<&str>) -> &str {
    let is_own = |path: &&str| {
        path.starts_with('/') && !path.starts_with("//") && !path.contains(['\\', '\r', '\n', '\t'])
    };
    path.filter(is_own).unwrap_or("/")
}

pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// The page, with a link to the identity provider if the master has one.
async fn page_with_provider(
    logins: &Logins,
    status: StatusCode,
    parameters: &Query,
    error: &str,
) -> Response<Body> {
    let provider = match logins.sign_in_client() {
        Some(client) => client.provider().await,
        None => None,
    };
    // The users of `tepui server` have only tokens.
    let has_passwords = logins.cluster_service.is_none() || logins.has_file();
    page(status, parameters, error, provider.as_deref(), has_passwords)
}

/// The sign-in form, with `error` unless that is empty, and a link to the identity `provider` if there is one.
fn page(
    status: StatusCode,
    parameters: &Query,
    error: &str,
    provider: Option<&str>,
    has_passwords: bool,
) -> Response<Body> {
    let mut above_form = alert(error);
    // The console calls it `next`.
    let redirect = own_path(parameters.get("redirect").or_else(|| parameters.get("next")));
    above_form.extend(provider.map(|provider| {
        let link = format!("{SIGN_IN_PATH}?next={}", encode(redirect));
        let provider = escape(provider);
        format!(r#"<p class="acts"><a class="btn pri" id="single-sign-on" href="{link}">Sign in with {provider}</a></p>"#)
    }));
    let name = escape(parameters.get("uid").unwrap_or_default());
    let redirect = escape(redirect);
    let secret =
        r#"<input id="password" name="password" type="password" autocomplete="current-password" required"#;
    let (fields, no_name) = if has_passwords {
        let fields = format!(
            r#"<div class="field"><label for="uid">Name</label><input id="uid" name="uid" value="{name}" autocomplete="username" autofocus></div>
  <div class="field"><label for="password">Password or token</label>{secret}></div>"#
        );
        (fields, "A token needs no name. ")
    } else {
        (format!(r#"<div class="field"><label for="password">Token</label>{secret} autofocus></div>"#), "")
    };
    let content = format!(
        r#"<div class="head"><div><h1>Sign in</h1><p>As a user of this cluster.</p></div></div>
{above_form}
<form class="form" method="post" action="/login">
  <input type="hidden" name="redirect" value="{redirect}">
  {fields}
  <p>{no_name}Use an invitation, the token that you saved when you accepted one, or the output of <code>tepui context token</code>.</p>
  <p class="acts"><button class="btn pri">Sign in</button></p>
</form>"#
    );
    html_page(status, "Sign in", &content)
}

/// The HTML of an error message; empty without one.
pub(super) fn alert(error: &str) -> String {
    match error {
        "" => String::new(),
        error => format!(r#"<div class="note bad" role="alert"><p>{}</p></div>"#, with_code(&escape(error))),
    }
}

/// Formats what a message for the CLI has in backticks.
fn with_code(html: &str) -> String {
    let parts = html.split('`').enumerate();
    parts
        .map(|(index, part)| if index % 2 == 1 { format!("<code>{part}</code>") } else { part.to_owned() })
        .collect()
}

/// A page with the look of the web console. `title` and `content` are HTML.
pub(super) fn html_page(status: StatusCode, title: &str, content: &str) -> Response<Body> {
    let html = format!(
        r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{title} · tepui</title>
<link rel="icon" href="/ui/icon.svg" type="image/svg+xml">
<link rel="stylesheet" href="/ui/console.css">
</head>
<body>
<header class="top"><span class="brand">tepui</span></header>
<main id="main">
{content}
</main>
</body>
</html>
"#
    );
    let mut response = with_type(status, "text/html; charset=utf-8", html.into());
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

pub(super) async fn read(request: Request<RequestBody>) -> Result<Bytes, ErrorResponse> {
    BodyReader::new(MAX_BODY).read(request).await
}

/// `/login`: the page, and its form.
pub(super) async fn sign_in_page(
    logins: &Logins,
    request: Request<RequestBody>,
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    if request.method() != Method::POST {
        let query = Query::parse(request.uri().query().unwrap_or_default());
        return Ok(page_with_provider(logins, StatusCode::OK, &query, "").await);
    }

    let client = logins.client_address(connection, request.headers());
    let inputs = Query::parse(&String::from_utf8_lossy(&read(request).await?));
    let name = inputs.get("uid").unwrap_or_default();
    let password = inputs.get("password").unwrap_or_default();
    if let Some(token) = invitation::parse(password) {
        return Ok(invitation::accept(logins, token, None, client).await);
    }

    match logins.log_in(name.trim(), password, client).await {
        Ok([_, cookie]) => {
            let mut response = go_to(own_path(inputs.get("redirect")));
            response.headers_mut().extend(logins.cookie(Some(&cookie)).map(|cookie| (SET_COOKIE, cookie)));
            Ok(response)
        }
        Err(error) => {
            let response = Response::<Body>::from(error);
            let message = match response.body() {
                Body::Bytes(message) => String::from_utf8_lossy(message).into_owned(),
                _ => String::new(),
            };
            Ok(page_with_provider(logins, response.status(), &inputs, &message).await)
        }
    }
}

/// Sends the browser to the identity provider, and sets the cookie when it returns.
pub(super) async fn single_sign_on(
    logins: &Logins,
    request: Request<RequestBody>,
    connection: &ConnectionHandle,
) -> Response<Body> {
    let (Parts { uri, headers, .. }, _) = request.into_parts();
    let step = async {
        let why = "Single sign-on needs a leading master, and with --credentials also --jwt_secret_key";
        let client = logins.sign_in_client().ok_or(why)?;
        match (BrowserSignIn { client, uri: &uri, headers: &headers, is_encrypted: logins.is_encrypted })
            .step()
            .await
            .map_err(|why| why.to_string())?
        {
            Redirect::Provider { url, cookie } => Ok::<_, String>((url, Some(cookie))),
            Redirect::Back { next, signed_in } => {
                serving::audit::set_sign_in(Some(&signed_in.name), true);
                let client = logins.client_address(connection, &headers);
                let token = logins
                    .cookie_token(&signed_in.name, &signed_in.token, signed_in.expires_in, client)
                    .map_err(|why| why.to_string())?;
                Ok((own_path(Some(&next)).to_owned(), logins.cookie(Some(&token))))
            }
        }
    };

    match step.await {
        Ok((location, cookie)) => {
            let mut response = go_to(&location);
            response.headers_mut().extend(cookie.map(|cookie| (SET_COOKIE, cookie)));
            response
        }
        Err(why) => {
            serving::audit::set_sign_in(None, false);
            page_with_provider(logins, StatusCode::FORBIDDEN, &Query::parse(""), &why).await
        }
    }
}

/// `/acs/api/v1/auth/login`: a token for a name and password.
pub(super) async fn log_in(
    logins: &Logins,
    request: Request<RequestBody>,
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    if request.method() != Method::POST {
        return Err(ErrorResponse::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "Expecting POST with uid and password",
        ));
    }

    let client = logins.client_address(connection, request.headers());
    let call: LoginCall = serde_json::from_slice(&read(request).await?)
        .map_err(|_| bad_request(r#"Expecting {"uid": "…", "password": "…"}"#))?;
    let credentials = call.uid.zip(call.password);
    let (name, password) = credentials.ok_or_else(|| {
        bad_request("Expecting uid and password; other authentication methods are not supported")
    })?;

    let [token, cookie] = logins.log_in(&name, &password, client).await?;
    let json = json!({ "token": token, "uid": name }).to_string();
    let mut response = with_type(StatusCode::OK, JSON, json.into());
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().extend(logins.cookie(Some(&cookie)).map(|cookie| (SET_COOKIE, cookie)));
    Ok(response)
}

/// Invalidates the request's token, and removes the cookie.
pub(super) fn sign_out(logins: &Logins, headers: &HeaderMap, client: IpAddr) -> Response<Body> {
    logins.log_out(headers, client);
    let mut response = go_to("/login");
    response.headers_mut().extend(logins.cookie(None).map(|cookie| (SET_COOKIE, cookie)));
    response
}

/// `/acs/api/v1/auth/providers`: the only way to log in, in DC/OS' format.
pub(super) fn providers() -> Response<Body> {
    let provider = json!({
        "authentication-type": "dcos-uid-password",
        "client-method": "dcos-usercredential-post-receive-authtoken",
        "config": { "start_flow_url": "/login" },
        "description": "Name and password",
    });
    with_type(StatusCode::OK, JSON, json!({ "dcos-users": provider }).to_string().into())
}

#[cfg(test)]
mod tests {
    use http::header::LOCATION;

    use super::*;

    fn content(response: Response<Body>) -> String {
        match response.into_body() {
            Body::Bytes(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn sign_in_redirects_only_within_the_gateway() {
        assert_eq!(own_path(Some("/service/a/?b=1")), "/service/a/?b=1");
        for other in ["//evil.example/", "https://evil.example", "/\\evil", "/\t/evil.example", ""] {
            assert_eq!(own_path(Some(other)), "/", "{other}");
        }
        let given = Query::parse("redirect=%2F%3Fa%3D%22%3E%7Bname%7D&uid=%3Cme%3E");
        let html = content(page(StatusCode::OK, &given, "<b>", None, true));
        assert!(html.contains(r#"name="redirect" value="/?a=&quot;&gt;{name}""#), "{html}");
        assert!(html.contains(r#"value="&lt;me&gt;""#) && html.contains("<p>&lt;b&gt;</p>"), "{html}");
    }

    #[test]
    fn browsers_get_the_sign_in_page_and_api_clients_an_error() {
        let uri: Uri = "/mesos/?a=1".parse().unwrap();
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static("text/html,*/*"))]);
        assert!(is_browser(&Method::GET, &headers) && !is_browser(&Method::POST, &headers));
        assert!(!is_browser(&Method::GET, &HeaderMap::new()));
        let response = Response::<Body>::from(unauthorized(true, &uri));
        assert_eq!(response.headers()[LOCATION], "/login?redirect=%2Fmesos%2F%3Fa%3D1");
        let response = Response::<Body>::from(unauthorized(false, &uri));
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
        assert_eq!(response.headers()[WWW_AUTHENTICATE], "acsjwt");
    }
}

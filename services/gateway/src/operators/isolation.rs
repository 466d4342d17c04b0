//! Keeps service pages from acting with the operator's session, although they share the console's origin.
//!
//! A CSP sandbox gives each page an opaque origin. Browsers send no cookie with such a page's requests, not
//! even for its own scripts. The page is therefore redirected to `/isolated/TICKET/service/NAME/`, where
//! relative URLs carry the ticket. The ticket contains the encrypted session cookie, and is valid only for
//! that service and client address.

use std::net::IpAddr;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, CONTENT_SECURITY_POLICY, COOKIE, LOCATION, ORIGIN,
    REFERRER_POLICY,
};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri};
use security::{TokenKey, cookies};
use serving::ErrorResponse;
use serving::body::Body;
use serving::responses::empty;

use super::{sign_in, with_path};

/// Prefix of paths with a ticket.
pub(super) const PREFIX: &str = "/isolated/";
/// Everything that pages usually do, but without `allow-same-origin`.
const SANDBOX: &str = "sandbox allow-scripts allow-forms allow-modals allow-downloads allow-popups allow-popups-to-escape-sandbox";
/// Response headers that apply to the whole origin or host.
const ORIGIN_HEADERS: [&str; 6] =
    ["alt-svc", "clear-site-data", "nel", "report-to", "service-worker-allowed", "strict-transport-security"];

/// The valid ticket of a request.
#[derive(Debug)]
pub(super) struct Ticket {
    /// `/isolated/TICKET`
    pub prefix: String,
    /// Identifies the service.
    pub scope: String,
    /// The request's `Authorization`, which is meant for the service.
    pub authorization: Option<HeaderValue>,
}

/// The encryption context of a ticket, which binds it to the client's address.
fn context(client: IpAddr) -> String {
    format!("ticket of {}", client.to_canonical())
}

/// Redirects a browser to the same page with a new ticket. `session` is the value of its cookie, or empty.
pub(super) fn redirect(
    key: &TokenKey,
    client: IpAddr,
    session: &str,
    scope: &str,
    uri: &Uri,
) -> Response<Body> {
    match key.seal(&context(client), &format!("{session} {scope}")) {
        Ok(ticket) => sign_in::go_to(&format!("{PREFIX}{ticket}{}", target(uri))),
        Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
    }
}

/// Removes the ticket from the path of a request, if it has one, and gives the request the ticket's session.
pub(super) fn redeem<B>(
    key: &TokenKey,
    client: IpAddr,
    request: &mut Request<B>,
) -> Result<Option<Ticket>, ErrorResponse> {
    let Some(rest) = request.uri().path().strip_prefix(PREFIX) else { return Ok(None) };
    let (sealed, path) = rest.split_once('/').unwrap_or((rest, ""));
    let prefix = format!("{PREFIX}{sealed}");
    let content = key.unseal(&context(client), sealed);
    // With a second slash or a backslash, the redirect of a refusal would lead to another host.
    *request.uri_mut() = with_path(request.uri(), &format!("/{}", path.trim_start_matches(['/', '\\'])))?;
    let Some((session, scope)) = content.as_ref().and_then(|content| content.split_once(' ')) else {
        return Err(refusal(request));
    };
    let headers = request.headers_mut();
    // The ticket replaces the cross-site check, which an opaque origin can't pass.
    headers.remove(ORIGIN);
    headers.remove("sec-fetch-site");
    cookies::remove_sessions(headers);
    if let Ok(cookie) = HeaderValue::try_from(format!("{}={session}", cookies::GATEWAY)) {
        headers.append(COOKIE, cookie);
    }
    Ok(Some(Ticket { prefix, scope: scope.to_owned(), authorization: headers.remove(AUTHORIZATION) }))
}

/// Answers a request whose ticket isn't valid for its path. A browser tries that path with its own session.
pub(super) fn refusal<B>(request: &Request<B>) -> ErrorResponse {
    if sign_in::is_browser(request.method(), request.headers()) {
        return sign_in::go_to(target(request.uri())).into();
    }
    let why = "A sandboxed page can reach only its own service, from the client that has opened it; reload the page";
    ErrorResponse::new(StatusCode::FORBIDDEN, why)
}

/// The path and query of a URI.
fn target(uri: &Uri) -> &str {
    uri.path_and_query().map_or("/", |target| target.as_str())
}

/// The answer to a CORS preflight of a page for its own service; none for other requests.
pub(super) fn preflight<B>(request: &Request<B>) -> Option<Response<Body>> {
    if request.method() != Method::OPTIONS {
        return None;
    }
    let request_headers = request.headers();
    let method = request_headers.get(ACCESS_CONTROL_REQUEST_METHOD)?;
    let mut response = empty(StatusCode::NO_CONTENT);
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, method.clone());
    headers.extend(
        request_headers
            .get(ACCESS_CONTROL_REQUEST_HEADERS)
            .map(|names| (ACCESS_CONTROL_ALLOW_HEADERS, names.clone())),
    );
    Some(response)
}

/// Puts a service's response into the sandbox. Browsers enforce the service's own policy as well.
pub(super) fn sandbox(response: &mut HeaderMap) {
    response.append(CONTENT_SECURITY_POLICY, HeaderValue::from_static(SANDBOX));
    for name in ORIGIN_HEADERS {
        response.remove(name);
    }
}

impl Ticket {
    /// Lets the page read a response, and keeps the ticket in redirects to the service, which is at `outside`.
    pub(super) fn adapt(&self, response: &mut HeaderMap, outside: &str) {
        response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("null"));
        response.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        response.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        response.remove("cross-origin-resource-policy");
        let location = response.get(LOCATION).and_then(|location| location.to_str().ok());
        let service_path =
            location.filter(|path| path.strip_prefix(outside).is_some_and(|rest| rest.starts_with('/')));
        if let Some(Ok(location)) =
            service_path.map(|path| HeaderValue::from_bytes(format!("{}{path}", self.prefix).as_bytes()))
        {
            response.insert(LOCATION, location);
        }
    }
}

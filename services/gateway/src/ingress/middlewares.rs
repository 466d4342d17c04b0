//! Applies the logins, redirects and CORS options of a route to a request.

use std::sync::Arc;

use http::header::{AUTHORIZATION, HOST, HeaderName, HeaderValue, ORIGIN, WWW_AUTHENTICATE};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use serving::body::Body;
use serving::responses::text;
use serving::server::{ConnectionHandle, RequestBody};

use super::cors::CorsHeaders;
use super::fair_queue::{FairQueue, Origin};
use super::handler::edit_request;
use super::labels::{BasicAuth, HeaderEdit, Middleware, Redirect};
use super::login::BasicAuthChecker;
use super::routes::Route;
use crate::paths;
use crate::proxy::ClientInfo;

/// Work that a pattern may take on the thread that serves other requests too; below a millisecond.
const MAX_INLINE_WORK: usize = 50_000;
/// Work that it may take in the queue; about as long as the most expensive password hash.
const MAX_QUEUED_WORK: usize = 20_000_000;

/// A request's extension with the headers that name its user and its prefix. The proxy sets them after it has removed
/// the client's own `X-Forwarded-*` headers.
#[derive(Clone, Debug, Default)]
pub(crate) struct RouteHeaders(pub(crate) HeaderMap);

/// The state that the middlewares of all routes share.
#[derive(Debug)]
pub(super) struct Middlewares {
    logins: BasicAuthChecker,
    queue: FairQueue,
}

impl Middlewares {
    pub(super) fn new() -> Middlewares {
        Middlewares { logins: BasicAuthChecker::default(), queue: FairQueue::new() }
    }

    /// Applies a middleware of `route`. Returns the response if the request goes no further.
    pub(super) async fn apply(
        &self,
        middleware: &Middleware,
        route: &Route,
        request: &mut Request<RequestBody>,
        connection: &ConnectionHandle,
        client: &ClientInfo,
        cors_headers: &mut CorsHeaders,
    ) -> Option<Response<Body>> {
        let origin =
            Origin { app: &route.app, route: Arc::as_ptr(&route.options).addr(), client: client.address };

        match middleware {
            Middleware::Login(login) => {
                let headers = request.headers();
                let Some(user) = self.logins.authenticate(login, headers, &self.queue, origin).await else {
                    return Some(unauthorized(login));
                };
                admit(request, login, &user);
                None
            }
            Middleware::Cors(cors) => {
                let site = request.headers().get(ORIGIN).and_then(|site| site.to_str().ok());
                let site = site.unwrap_or_default().to_owned();
                let allowed = if cors.work(&site) <= MAX_INLINE_WORK {
                    cors.allowed_origin(&site)
                } else {
                    let cors = cors.clone();
                    self.queue.run(origin, move || cors.allowed_origin(&site)).await.flatten()
                };
                cors_headers.pass(cors, allowed, request)
            }
            Middleware::Redirect { redirect, stripped } => {
                let prefixes = route.options.stripped.get(..*stripped).unwrap_or_default();
                // Traefik: the scheme is that of the connection, whatever `X-Forwarded-Proto` says.
                let url = url(request, ClientInfo::from(connection).is_encrypted, prefixes);
                let status = redirect_status(request.method(), redirect.is_permanent);
                self.redirect(redirect, url, status, origin).await
            }
        }
    }

    async fn redirect(
        &self,
        redirect: &Arc<Redirect>,
        url: String,
        status: StatusCode,
        origin: Origin<'_>,
    ) -> Option<Response<Body>> {
        let mut location = redirect.location(&url, MAX_INLINE_WORK).ok();
        if location.is_none() {
            let redirect = redirect.clone();
            location =
                self.queue.run(origin, move || redirect.location(&url, MAX_QUEUED_WORK).ok()).await.flatten();
        }
        match location {
            Some(location) => location.map(|location| crate::redirect(status, &location)),
            None => Some(text(StatusCode::URI_TOO_LONG, "The URL is too long for this route's redirect")),
        }
    }
}

/// Removes the credentials and names the user, if the login asks for that.
fn admit<B>(request: &mut Request<B>, login: &BasicAuth, user: &str) {
    if login.removes_header {
        request.headers_mut().remove(AUTHORIZATION);
    }
    let Some(name) = &login.user_header else { return };
    edit_request(request.headers_mut(), &[HeaderEdit { name: name.clone(), value: String::new() }]);
    if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_bytes(user.as_bytes())) {
        request.extensions_mut().get_or_insert_default::<RouteHeaders>().0.insert(name, value);
    }
}

/// Traefik: the app gets the stripped prefix, after those of a trusted proxy.
pub(super) fn forward_prefix<B>(request: &mut Request<B>, prefix: &str, client: &ClientInfo) {
    const NAME: &str = "x-forwarded-prefix";
    let mut prefixes: Vec<HeaderValue> = Vec::new();
    if client.proxy.is_some() {
        prefixes.extend(request.headers().get_all(NAME).iter().cloned());
    }
    prefixes.extend(HeaderValue::from_bytes(prefix.as_bytes()));

    let headers = request.extensions_mut().get_or_insert_default::<RouteHeaders>();
    for prefix in prefixes {
        headers.0.append(NAME, prefix);
    }
}

/// The text that a redirect's pattern is matched against. Traefik: host, port and query are as the client has sent them.
fn url<B>(request: &Request<B>, is_encrypted: bool, stripped: &[String]) -> String {
    let mut uri = request.uri().clone();
    paths::strip_prefix(&mut uri, stripped);
    let scheme = if is_encrypted { "https" } else { "http" };
    let header = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let host = uri.authority().map(|authority| authority.as_str()).or(header).unwrap_or_default();
    format!("{scheme}://{host}{}", uri.path_and_query().map_or("/", |path| path.as_str()))
}

/// Traefik: all methods but GET, even HEAD, get the statuses that keep the method.
fn redirect_status(method: &Method, is_permanent: bool) -> StatusCode {
    match (*method == Method::GET, is_permanent) {
        (true, false) => StatusCode::FOUND,
        (true, true) => StatusCode::MOVED_PERMANENTLY,
        (false, false) => StatusCode::TEMPORARY_REDIRECT,
        (false, true) => StatusCode::PERMANENT_REDIRECT,
    }
}

fn unauthorized(login: &BasicAuth) -> Response<Body> {
    let mut response = text(StatusCode::UNAUTHORIZED, "Please log in");
    let realm = login.realm.replace('\\', "\\\\").replace('"', "\\\"");
    let charset = if login.asks_for_utf8 { ", charset=\"UTF-8\"" } else { "" };
    let challenge = HeaderValue::from_bytes(format!("Basic realm=\"{realm}\"{charset}").as_bytes());
    response.headers_mut().extend(challenge.map(|challenge| (WWW_AUTHENTICATE, challenge)));
    response
}

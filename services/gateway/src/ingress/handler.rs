//! Handles ingress requests: finds the app by host name and path, and applies the rules of its route. `forwarding` takes
//! the request from there to an instance.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::header::{CONNECTION, HOST, HeaderName, HeaderValue, RETRY_AFTER, UPGRADE};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use plain_text::without_port;
use security::cookies;
use serving::body::Body;
use serving::responses::text;
use serving::server::{ConnectionHandle, RequestBody};
use tokio::sync::watch;

use super::acme::Challenges;
use super::compression::{Compressor, negotiate};
use super::cors::CorsHeaders;
use super::default_route::{DefaultRouter, Fallback};
use super::forwarding::Visit;
use super::labels::{HeaderEdit, RouteOptions};
use super::middlewares::{Middlewares, forward_prefix};
use super::outcomes::{AccessLog, Cause, Recording};
use super::routes::{Route, RoutingTable};
use super::sticky;
use super::stopped::StoppedHosts;
use super::waiting::WaitingRoom;
use crate::paths;
use crate::proxy::{ClientInfo, ReverseProxy, Unsent};

/// `Retry-After` in seconds for an app without a healthy instance.
const RETRY_SECONDS: &str = "5";
/// Longest `Host`, with room for a port. A route is looked up for each of its domains.
const MAX_HOST: usize = 300;

/// Counts requests that could not be routed, or have failed.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) unknown: AtomicU64,
    pub(super) unavailable: AtomicU64,
    pub(super) server_errors: AtomicU64,
}

/// Answers requests on both ports.
pub(super) struct Handler {
    pub(super) routes: watch::Receiver<Arc<RoutingTable>>,
    pub(super) stopped_hosts: StoppedHosts,
    pub(super) default_router: Arc<DefaultRouter>,
    pub(super) proxy: ReverseProxy,
    pub(super) challenges: Challenges,
    pub(super) middlewares: Middlewares,
    pub(super) compressor: Compressor,
    pub(super) waiting_room: WaitingRoom,
    /// The HTTPS port, if there is one.
    pub(super) https_port: Option<u16>,
    pub(super) counters: Arc<Counters>,
    pub(super) access_log: Option<Arc<AccessLog>>,
}

/// What has selected the route of a request, before the route's rules changed it.
pub(super) struct Target {
    uri: Uri,
    host: Option<HeaderValue>,
    version: Version,
    app_port: Option<u16>,
}

impl Target {
    fn new<B>(request: &Request<B>, app_port: Option<u16>) -> Target {
        let host = request.headers().get(HOST).cloned();
        Target { uri: request.uri().clone(), host, version: request.version(), app_port }
    }

    fn to_request(&self) -> Request<()> {
        let mut request = Request::new(());
        *request.uri_mut() = self.uri.clone();
        *request.version_mut() = self.version;
        request.headers_mut().extend(self.host.clone().map(|host| (HOST, host)));
        request
    }
}

impl Handler {
    /// Answers a request. `app_port` is the port of its connection if that belongs to one app.
    pub(super) async fn answer(
        &self,
        mut request: Box<Request<RequestBody>>,
        connection: &ConnectionHandle,
        app_port: Option<u16>,
        recording: &mut Recording,
    ) -> Response<Body> {
        let client = self.proxy.client(connection, request.headers());
        recording.client = client.address.into();
        if let Some(log) = &self.access_log {
            recording.log_to(log, &request, client.address);
        }

        if let Some(response) = self.challenges.response(request.uri().path()) {
            return text(StatusCode::OK, &response);
        }

        paths::resolve(request.uri_mut());
        let matched = self.find_route(&request, connection, &client, app_port).transpose();
        let is_routed_by_path = matched.is_some() && app_port.is_none();
        let public_address = if matched.is_none() { client.public_address() } else { None };
        let found = match matched {
            Some(found) => found,
            None => {
                let host = host(&request).unwrap_or_default();
                Box::pin(self.find_default_route(host, connection, app_port)).await
            }
        };
        let route: &Arc<Route> = match found {
            Ok(route) => recording.route.insert(route),
            Err(refusal) => return *refusal,
        };

        let options = &route.options;
        if let Some(label) = &options.closed_by {
            let why = format!(
                "This route is closed: the gateway can't apply the app's label {label}, and its log says why"
            );
            return with_cause(text(StatusCode::SERVICE_UNAVAILABLE, &why), Cause::RouteClosed);
        }

        let target = Target::new(&request, app_port);
        let mut cors = CorsHeaders::default();
        for position in 0..=options.middlewares.len() {
            if let Some(refusal) = self.check_client(options, position, &request, &client) {
                return cors.add_to(refusal);
            }
            let Some(middleware) = options.middlewares.get(position) else { break };
            let applied = Box::pin(self.middlewares.apply(
                middleware,
                route,
                &mut request,
                connection,
                &client,
                &mut cors,
            ));
            if let Some(response) = applied.await {
                return cors.add_to(response);
            }
        }

        if options.is_noop {
            // Traefik: `noop@internal` has this status.
            let why = "This route only redirects, and has no redirect for this address";
            return cors.add_to(text(StatusCode::IM_A_TEAPOT, why));
        }
        if let Some(target) = &options.root_redirect
            && request.uri().path() == "/"
        {
            return redirect(request.method(), target);
        }

        let stripped = paths::strip_prefix(request.uri_mut(), &options.stripped);
        if is_routed_by_path && self.may_leave_route(route, stripped, &request, &client) {
            let why = "This path is ambiguous: the app may interpret it as a different route. Write it \
                       without encoded or doubled slashes, backslashes and semicolons";
            return text(StatusCode::BAD_REQUEST, why);
        }

        if options.forwards_prefix
            && let Some(prefix) = stripped
        {
            forward_prefix(&mut request, prefix, &client);
        }

        let encoding = options.compression.as_ref().and_then(|compression| negotiate(compression, &request));
        cookies::remove_sessions(request.headers_mut());
        edit_request(request.headers_mut(), &options.request_headers);

        let sticky_cookies =
            if options.is_sticky { sticky::instances(&route.app, request.headers()) } else { Vec::new() };
        // A WebSocket begins with a GET, but may write.
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD)
            && !request.headers().contains_key(UPGRADE);
        let visit = Visit { connection, client: &client, target, is_read, sticky_cookies, public_address };
        let response = match self.send(route, Unsent::New(request), &visit, &mut recording.instance).await {
            Ok(response) => response,
            // Boxed, since few requests get here.
            Err(unsent) => Box::pin(self.wait_and_send(route.clone(), unsent, &visit, recording)).await,
        };

        let mut response = cors.add_to(response);
        if let Some(route) = &recording.route
            && let Some(compression) = &route.options.compression
        {
            self.compressor.apply(compression, encoding, &mut response);
        }
        response
    }

    /// The current route of a request that has passed the rules of `former`. None if it belongs to another app or has
    /// other rules, such as a login that the request hasn't passed.
    pub(super) fn find_successor(&self, former: &Route, visit: &Visit<'_>) -> Option<Arc<Route>> {
        let target = &visit.target;
        let mut request = target.to_request();
        let matched = self.find_route(&request, visit.connection, visit.client, target.app_port).ok()?;
        let is_routed_by_path = matched.is_some() && target.app_port.is_none();
        let route = match matched {
            Some(route) => route,
            // The default route of the HTTPS port gets whole connections, and no requests.
            None if target.app_port.is_some() || ClientInfo::from(visit.connection).is_encrypted => {
                return None;
            }
            None => match self.default_router.decide(false, host(&request)?) {
                Fallback::Route(route) => route,
                _ => return None,
            },
        };
        if !Arc::ptr_eq(&route.app_outages, &former.app_outages) || route.options != former.options {
            return None;
        }

        let stripped = paths::strip_prefix(request.uri_mut(), &route.options.stripped);
        let is_ambiguous =
            is_routed_by_path && self.may_leave_route(&route, stripped, &request, visit.client);
        (!is_ambiguous).then_some(route)
    }

    /// Checks the client's network and protocol, if the route does so after `position` of its middlewares.
    fn check_client<B>(
        &self,
        options: &RouteOptions,
        position: usize,
        request: &Request<B>,
        client: &ClientInfo,
    ) -> Option<Response<Body>> {
        if position == options.allowed_position
            && !options.allowed.is_empty()
            && !options.allowed.iter().any(|network| network.contains(client.address))
        {
            return Some(text(StatusCode::FORBIDDEN, "Access from your network is not allowed"));
        }
        if position != options.https_position || !options.redirects_to_https || client.is_encrypted {
            return None;
        }
        // Without an HTTPS port, a proxy in front of the gateway terminates TLS. Only a trusted one may
        // report the protocol.
        let is_behind_proxy = client.proxy.is_some() && request.headers().contains_key("x-forwarded-proto");
        let port = if is_behind_proxy { 443 } else { self.https_port? };
        Some(redirect(request.method(), &https_location(request, port)))
    }

    /// Whether the app might interpret the path as one that belongs to a different route. `stripped` is the
    /// prefix that was removed.
    fn may_leave_route<B>(
        &self,
        route: &Route,
        stripped: Option<&str>,
        request: &Request<B>,
        client: &ClientInfo,
    ) -> bool {
        let path = request.uri().path();
        if path == "/" || (stripped.is_none() && !paths::is_ambiguous(path)) {
            return false;
        }

        let table = self.routes.borrow().clone();
        let host = host(request).unwrap_or_default();
        let may_ascend = paths::may_ascend(path);
        let prefix = stripped.unwrap_or_default().trim_end_matches('/');
        paths::readings(path).iter().any(|reading| {
            match find_by_path(&table, client, host, &format!("{prefix}{reading}")) {
                Some(other_route) if other_route.app == route.app && other_route.options == route.options => {
                    false
                }
                Some(other_route) => may_ascend || other_route.options.is_restricted(client.is_encrypted),
                // Paths without a route are private, too.
                None => may_ascend,
            }
        })
    }

    /// The route of a request: the app that owns `app_port`, or else by host and path. The error is the response to send.
    fn find_route<B>(
        &self,
        request: &Request<B>,
        connection: &ConnectionHandle,
        client: &ClientInfo,
        app_port: Option<u16>,
    ) -> Result<Option<Arc<Route>>, Box<Response<Body>>> {
        let Some(host) = host(request) else {
            return Err(text(StatusCode::BAD_REQUEST, "The request needs exactly one Host header").into());
        };

        // `OPTIONS *` is about the whole host.
        let path = paths::normalized(if request.uri().path() == "*" { "/" } else { request.uri().path() });
        let table = self.routes.borrow();
        let matched = match app_port {
            Some(port) => table.tcp.get(&port).filter(|route| !route.options.is_tcp),
            None => find_by_path(&table, client, host, &path),
        };

        // The default router learns sooner than the table and the stopped hosts that an app was deleted.
        let falls_through = || {
            let is_tls = ClientInfo::from(connection).is_encrypted;
            app_port.is_none()
                && matches!(self.default_router.decide_in(&table, is_tls, host), Fallback::Route(_))
        };
        if let Some(route) = matched {
            if self.default_router.is_leftover(route) && falls_through() {
                return Ok(None);
            }
            return Ok(Some(route.clone()));
        }

        if !table.is_known {
            self.counters.unavailable.fetch_add(1, Ordering::Relaxed);
            return Err(unavailable("The gateway has just started; try again in a few seconds").into());
        }
        if self.stopped_hosts.contains(host) && !falls_through() {
            self.counters.unavailable.fetch_add(1, Ordering::Relaxed);
            return Err(with_cause(
                unavailable("No instance of this app is running"),
                Cause::NoRunningInstance,
            )
            .into());
        }
        Ok(None)
    }

    /// The default route for a request that no route matches. The error is the response to send.
    async fn find_default_route(
        &self,
        host: &str,
        connection: &ConnectionHandle,
        app_port: Option<u16>,
    ) -> Result<Arc<Route>, Box<Response<Body>>> {
        // The port decides, not the protocol that a trusted proxy reports.
        let is_tls = ClientInfo::from(connection).is_encrypted;
        let fallback = match app_port {
            Some(_) => Fallback::Refused,
            None => self.default_router.find(is_tls, host).await,
        };

        match fallback {
            // The app expects TLS. HTTP/2 clients reuse a connection for all names of its certificate, and 421 makes
            // them open a new one, which is passed through.
            Fallback::Route(route) if is_tls && !route.instances.is_empty() => {
                let why = "This host name needs its own connection, with the name in its SNI";
                Err(text(StatusCode::MISDIRECTED_REQUEST, why).into())
            }
            Fallback::Route(route) => Ok(route),
            Fallback::Unknown => {
                self.counters.unavailable.fetch_add(1, Ordering::Relaxed);
                Err(unavailable("The gateway has just started; try again in a few seconds").into())
            }
            Fallback::Claimed => {
                self.counters.unknown.fetch_add(1, Ordering::Relaxed);
                let why =
                    "No route matches this address, and its host name is claimed; see `tepui claim list`";
                Err(text(StatusCode::NOT_FOUND, why).into())
            }
            Fallback::Refused => {
                self.counters.unknown.fetch_add(1, Ordering::Relaxed);
                Err(text(StatusCode::NOT_FOUND, "No route matches this address").into())
            }
        }
    }
}

/// Applies a route's edits to a request, after removing everything with which the client could undo them.
pub(super) fn edit_request(headers: &mut HeaderMap, edits: &[HeaderEdit]) {
    if edits.is_empty() {
        return;
    }
    // A client must not undo an edit: `Connection` removes the headers that it names, and CGI reads `_` as `-`.
    let edited: BTreeSet<String> = edits.iter().map(|edit| edit.name.replace('_', "-")).collect();
    let is_edited = |name: &str| edited.contains(&name.trim().to_ascii_lowercase().replace('_', "-"));
    let connection_values = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    if connection_values.flat_map(|value| value.split(',')).any(is_edited) {
        headers.remove(CONNECTION);
    }
    let spellings: Vec<HeaderName> =
        headers.keys().filter(|name| is_edited(name.as_str())).cloned().collect();
    for name in spellings {
        headers.remove(name);
    }
    edit_headers(headers, edits);
}

/// Sets each header, or removes it if its value is empty or invalid.
pub(super) fn edit_headers(headers: &mut HeaderMap, edits: &[HeaderEdit]) {
    for edit in edits {
        let Ok(name) = HeaderName::try_from(&edit.name) else { continue };
        match HeaderValue::from_bytes(edit.value.as_bytes()) {
            Ok(value) if !value.is_empty() => headers.insert(name, value),
            _ => headers.remove(name),
        };
    }
}

fn find_by_path<'a>(
    table: &'a RoutingTable,
    client: &ClientInfo,
    host: &str,
    path: &str,
) -> Option<&'a Arc<Route>> {
    table.find(client.is_encrypted, host, path).or_else(|| {
        // Behind a proxy that terminates TLS, routes may exist only for the HTTP port.
        client.proxy.and_then(|_| table.find(false, host, path))
    })
}

/// Returns a request's host, or `None` if it is missing or ambiguous.
fn host<B>(request: &Request<B>) -> Option<&str> {
    let mut headers = request.headers().get_all(HOST).iter();
    let header = headers.next().map(HeaderValue::to_str).transpose().ok()?;
    let authority = request.uri().authority().map(|authority| authority.as_str());
    let default_port = if request.uri().scheme_str() == Some("https") { ":443" } else { ":80" };
    let is_consistent = header.zip(authority).is_none_or(|(header, authority)| {
        let [header, authority] =
            [header, authority].map(|host| host.strip_suffix(default_port).unwrap_or(host));
        header.eq_ignore_ascii_case(authority)
    });
    // HTTP/1.0 needs no host. Only routes for all hosts match then.
    let http10_host = (request.version() == Version::HTTP_10).then_some("");
    header
        .or(authority)
        .or(http10_host)
        .filter(|host| host.len() <= MAX_HOST && is_consistent && headers.next().is_none())
}

/// The same address with HTTPS.
fn https_location<B>(request: &Request<B>, port: u16) -> String {
    let name = without_port(host(request).unwrap_or_default());
    let port = if port == 443 { String::new() } else { format!(":{port}") };
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    format!("https://{name}{port}{path}")
}

/// A permanent redirect. 308 keeps clients from changing the method of a request with a body.
fn redirect(method: &Method, target: &str) -> Response<Body> {
    let is_plain = [Method::GET, Method::HEAD].contains(method);
    let status = if is_plain { StatusCode::MOVED_PERMANENTLY } else { StatusCode::PERMANENT_REDIRECT };
    crate::redirect(status, target)
}

pub(super) fn unavailable(message: &str) -> Response<Body> {
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, message);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static(RETRY_SECONDS));
    response
}

/// Marks a response as a failure of the ingress.
pub(super) fn with_cause(mut response: Response<Body>, cause: Cause) -> Response<Body> {
    response.extensions_mut().insert(cause);
    response
}

#[cfg(test)]
mod tests {
    use http::header::LOCATION;

    use super::*;

    #[test]
    fn request_must_have_exactly_one_host() {
        let host = |uri: &str, hosts: &[&str]| {
            let mut request = Request::builder().uri(uri);
            for host in hosts {
                request = request.header(HOST, *host);
            }
            super::host(&request.body(()).unwrap()).map(str::to_owned)
        };
        assert_eq!(host("/x", &["shop.example"]).as_deref(), Some("shop.example"));
        assert_eq!(host("https://shop.example/x", &[]).as_deref(), Some("shop.example"));
        assert_eq!(host("http://shop.example/x", &["Shop.example"]).as_deref(), Some("Shop.example"));
        assert_eq!(host("http://shop.example/x", &["admin.example"]), None);
        assert_eq!(host("/x", &["shop.example", "admin.example"]), None);
        assert_eq!(host("/x", &[]), None);
        assert_eq!(host("http://shop.example:80/x", &["shop.example"]).as_deref(), Some("shop.example"));
        assert_eq!(super::host(&Request::builder().version(Version::HTTP_10).body(()).unwrap()), Some(""));
    }

    #[test]
    fn headers_and_redirects_may_have_text_outside_of_ascii() {
        let mut headers = HeaderMap::new();
        edit_headers(&mut headers, &[HeaderEdit { name: "x-city".into(), value: "Zürich".into() }]);

        assert_eq!(headers["x-city"], "Zürich");
        assert_eq!(redirect(&Method::GET, "/zürich").headers()[LOCATION], "/zürich");
    }

    #[test]
    fn https_redirect_keeps_host_path_and_query() {
        let location = |host: &str, port| {
            let request = Request::builder().uri("/a%20b?c=d").header(HOST, host).body(()).unwrap();
            https_location(&request, port)
        };
        assert_eq!(location("shop.example:80", 443), "https://shop.example/a%20b?c=d");
        assert_eq!(location("shop.example", 8443), "https://shop.example:8443/a%20b?c=d");
        assert_eq!(location("[::1]", 443), "https://[::1]/a%20b?c=d");
        assert_eq!(redirect(&Method::GET, "/x").status(), 301);
        let response = redirect(&Method::POST, "/x");
        assert_eq!(response.status(), 308);
        assert_eq!(response.headers()[LOCATION], "/x");
    }
}

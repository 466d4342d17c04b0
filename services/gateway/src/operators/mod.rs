//! The operators' port: Admin Router's routes, authentication, and the web console.
//!
//! `routes` maps a path to its destination. `logins` authenticates the user, and `sign_in` has the sign-in
//! page and API, beside `invitation`. Requests to `servers` are forwarded with credentials. Requests to `services` are not,
//! because any task or framework can be a service, and `isolation` sandboxes their pages. `permissions` has
//! each route's RBAC check.

mod cluster_server;
mod invitation;
mod isolation;
mod links;
mod location;
mod logins;
mod logouts;
mod named_cluster;
mod pages;
mod permissions;
mod registry;
mod revocation;
mod route_check;
mod routes;
mod servers;
mod services;
mod sign_in;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use discovery::Directory;
use http::header::{ACCEPT_ENCODING, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue, LOCATION};
use http::uri::Authority;
use http::{Request, Response, StatusCode, Uri};
use sdk::grants::GrantsCopy;
use security::access::{Check, Path};
use security::{Caller, RequestGuard, TokenKey, cookies};
use serde_json::json;
use serving::audit::AuditLog;
use serving::body::Body;
use serving::large_body::ResponseBudget;
use serving::server::{ConnectionHandle, RequestBody};
use serving::{ErrorResponse, Pages, gzip, responses};
use tokio::sync::watch;
use wire::media::JSON;

use crate::config::Config;
use crate::ingress::RouteChecker;
use crate::metrics::Metrics;
use crate::paths;
use crate::proxy::{FailureCause, ReverseProxy, Upstream};
pub use cluster_server::ClusterServer;
use isolation::Ticket;
use location::Prefix;
use logins::{Logins, User};
use logouts::Logouts;
use routes::{Route, ServerName, ServerRoute};
use servers::{Master, Server};
use services::{Service, Services};

/// The dependencies of the operators' port.
pub(crate) struct Parts {
    pub guard: Arc<RequestGuard>,
    pub tokens: TokenKey,
    /// For sign-ins and sign-outs. Masters and schedulers record the changes.
    pub audit: AuditLog,
    pub grants: GrantsCopy,
    pub directory: watch::Receiver<Directory>,
    /// Proxy for masters and schedulers.
    pub servers: ReverseProxy,
    /// Proxy for tasks and web pages of frameworks.
    pub services: ReverseProxy,
    pub metrics: Metrics,
    /// None without an ingress.
    pub route_checker: Option<RouteChecker>,
    /// The gateway's own address for others.
    pub address: String,
}

/// A request of a known user.
struct Exchange<'a> {
    uri: &'a Uri,
    user: User,
    request: Request<RequestBody>,
    connection: &'a ConnectionHandle,
    client: IpAddr,
    is_browser: bool,
    /// Present if the request comes from a sandboxed page.
    ticket: Option<Ticket>,
}

/// State that all requests of operators share.
pub(crate) struct Operators {
    logins: Arc<Logins>,
    audit: AuditLog,
    grants: GrantsCopy,
    directory: watch::Receiver<Directory>,
    services: watch::Receiver<Arc<Services>>,
    /// Paths of the apps whose pages need no sandbox.
    trusted_services: Vec<Path>,
    marathon: Option<Server>,
    chronos: Option<Server>,
    dns: Option<Server>,
    ensemble: Option<Server>,
    cluster_server: Option<ClusterServer>,
    server_proxy: ReverseProxy,
    service_proxy: ReverseProxy,
    console: Option<Pages>,
    cluster: String,
    /// File with the cluster's CA certificates.
    authorities: Option<PathBuf>,
    address: String,
    metrics: Metrics,
    route_checker: Option<RouteChecker>,
    budget: ResponseBudget,
}

impl Operators {
    /// Also spawns a task that keeps the table of services up to date.
    pub(crate) fn new(config: Config, parts: Parts) -> Operators {
        let is_encrypted = config.tls.is_some();
        let (sender, services) = watch::channel(Arc::default());
        background::Loops::start_detached(
            "service routes",
            services::publish(parts.directory.clone(), sender),
        );

        let server = |address: Option<_>| address.map(Server::new);
        Operators {
            audit: parts.audit,
            logins: Arc::new(Logins {
                answers: Default::default(),
                guard: parts.guard,
                tokens: parts.tokens,
                token_lifetime: config.token_lifetime,
                logouts: Logouts::new(config.token_key.as_deref()),
                trusted_proxies: config.trusted_proxies,
                gateway_login: config.login,
                is_required: config.needs_login,
                is_encrypted,
                master: Master::new(parts.directory.clone(), &config.master, is_encrypted),
                client: config.client.without_login(),
                cluster_service: config
                    .cluster_server
                    .as_ref()
                    .map(|server| authority::host_port(server.service.ip(), server.service.port())),
            }),
            grants: parts.grants,
            directory: parts.directory,
            services,
            trusted_services: config.trusted_services,
            marathon: server(config.marathon),
            chronos: server(config.chronos),
            dns: server(config.dns),
            ensemble: server(config.ensemble),
            cluster_server: config.cluster_server,
            server_proxy: parts.servers,
            service_proxy: parts.services,
            console: config.console,
            cluster: config.cluster,
            authorities: config.tls.and_then(|tls| tls.ca_file),
            address: parts.address,
            metrics: parts.metrics,
            route_checker: parts.route_checker,
            budget: ResponseBudget::default(),
        }
    }

    /// Answers a request.
    pub(crate) async fn handle(
        &self,
        mut request: Request<RequestBody>,
        connection: &ConnectionHandle,
    ) -> Response<Body> {
        let accepts_gzip = gzip::is_accepted(request.headers());
        paths::resolve(request.uri_mut());
        let client = self.logins.client_address(connection, request.headers());
        request.extensions_mut().insert(security::ForwardedClient(client));

        let path = request.uri().path();
        let is_private = cookies::has_session(request.headers())
            && !path.starts_with(isolation::PREFIX)
            && routes::find(path) != Route::ConsoleFile;
        let is_registry = self.cluster_server.is_some() && model::cluster_images::is_distribution_path(path);
        if is_registry {
            registry::use_password_as_token(request.headers_mut());
        }

        let to_response = error_format(request.headers());
        let respond = |request| async {
            serving::audit::set_is_change(false);
            self.respond(request, connection).await.unwrap_or_else(to_response)
        };
        let mut response = self.audit.record(request, connection.peer().ip(), respond).await;

        if is_registry && response.status() == StatusCode::UNAUTHORIZED {
            response = registry::challenge();
        }
        if is_private {
            // Otherwise a page on another port could load the response as a script or an image.
            response
                .headers_mut()
                .insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
        }
        responses::finish(response, accepts_gzip, &self.budget, connection).await
    }

    /// Redeems a sandbox ticket, authenticates and authorizes the user, and dispatches the request until it is revoked.
    async fn respond(
        &self,
        mut request: Request<RequestBody>,
        connection: &ConnectionHandle,
    ) -> Result<Response<Body>, ErrorResponse> {
        let client = self.logins.client_address(connection, request.headers());
        let ticket = isolation::redeem(&self.logins.tokens, client, &mut request)?;
        let uri = request.uri().clone();
        let route = routes::find(uri.path());
        if ticket.is_some() && !self.leads_to_service(route) {
            return Err(isolation::refusal(&request));
        }

        // HTTP/2 has no Host header, with which the check below compares the origin.
        if let Some(host) = uri.authority().and_then(|host| http::HeaderValue::from_str(host.as_str()).ok()) {
            request.headers_mut().entry(http::header::HOST).or_insert(host);
        }
        // The console's files are public, and the sandboxed page of a Marathon loads them.
        if route != Route::ConsoleFile {
            self.logins.guard.check_site(&request, self.logins.is_required, |_| false)?;
        }

        let is_browser = sign_in::is_browser(request.method(), request.headers());
        let check = route.check(request.method());
        let user = match check {
            Check::Open => User::default(),
            _ => {
                let is_unrestricted = self.logins.has_file()
                    && self.grants.access_policy().await.is_ok_and(|policy| policy.is_open());
                self.logins.verify_basic(request.headers()).await?;
                let user = self.logins.identify(request.headers(), client, is_unrestricted);

                // Masters and schedulers check the credentials that are passed on to them.
                if let Some(user) = &user
                    && (!check.before_handler().is_empty() || self.leads_to_service(route))
                {
                    self.logins.ask_master(user).await;
                    if self.logins.is_removed(user) {
                        return Err(sign_in::unauthorized(is_browser, &uri));
                    }
                }
                user.ok_or_else(|| match ticket {
                    Some(_) => isolation::refusal(&request),
                    None => sign_in::unauthorized(is_browser, &uri),
                })?
            }
        };

        let mut credentials = http::HeaderMap::new();
        user.sign(&mut credentials);
        serving::token_uses::record(&self.logins.guard, &credentials, client);

        let mut exchange = Exchange { uri: &uri, user, request, connection, client, is_browser, ticket };
        if !check.before_handler().is_empty() {
            let policy = self.grants.access_policy().await;
            self.admit(policy, check, &exchange)?;
        }

        let to_response = error_format(exchange.request.headers());
        let revocation = self.revocation(route, &exchange);
        exchange.request.extensions_mut().insert(revocation.clone());
        let response =
            std::pin::pin!(async { self.dispatch(route, exchange).await.unwrap_or_else(to_response) });
        Ok(revocation.guard(response).await)
    }

    async fn dispatch(
        &self,
        route: Route<'_>,
        exchange: Exchange<'_>,
    ) -> Result<Response<Body>, ErrorResponse> {
        let Exchange { uri, connection, client, .. } = exchange;
        match route {
            Route::Server(route) => self.pass_to_server(route, exchange).await,
            Route::Service(path) => self.pass_to_service(None, path, exchange).await,
            Route::Console | Route::ConsoleFile => self.show_console(exchange).await,
            Route::SignInPage => sign_in::sign_in_page(&self.logins, exchange.request, connection).await,
            Route::Invitation => invitation::invitation_page(&self.logins, exchange.request, client).await,
            Route::SingleSignOn => {
                Ok(sign_in::single_sign_on(&self.logins, exchange.request, connection).await)
            }
            Route::Login => sign_in::log_in(&self.logins, exchange.request, connection).await,
            Route::SignOut => Ok(sign_in::sign_out(&self.logins, exchange.request.headers(), client)),
            Route::BuildInfo => self.build_info(&exchange.user, uri).await,
            Route::IngressCheck => Box::pin(self.check_routes(exchange)).await,
            Route::AddSlash => Ok(add_slash(uri)),
            other => self.page(other).await,
        }
    }

    /// Whether a task or framework answers, instead of a server that a flag names.
    fn leads_to_service(&self, route: Route<'_>) -> bool {
        match route {
            Route::Server(_) if self.cluster_server.is_some() => false,
            Route::Server(ServerRoute { server: ServerName::Marathon, .. }) => self.marathon.is_none(),
            Route::Server(ServerRoute { server: ServerName::Chronos, .. }) => self.chronos.is_none(),
            route => matches!(route, Route::Service(_)),
        }
    }

    /// Proxies a request to a master or scheduler, with the user's credentials or the gateway's own.
    async fn pass_to_server(
        &self,
        route: ServerRoute<'_>,
        exchange: Exchange<'_>,
    ) -> Result<Response<Body>, ErrorResponse> {
        let ServerRoute { server, prefix, root, path } = route;
        // The server from the flags, and the framework to fall back to; an empty name means no fallback.
        let configured = match server {
            ServerName::Master | ServerName::Cluster => None,
            ServerName::Marathon => Some((&self.marathon, "marathon")),
            ServerName::Chronos => Some((&self.chronos, "chronos")),
            ServerName::Dns => Some((&self.dns, "")),
            ServerName::Ensemble => Some((&self.ensemble, "")),
        };

        let upstreams: Arc<[Upstream]> = match (self.cluster_upstream(server).await?, configured) {
            (Some(upstream), _) => [upstream].into(),
            (None, None) if server == ServerName::Cluster => {
                return Err(unavailable(
                    "Only the gateway of `tepui server` has /cluster/ and /v2/; clusters can't be linked",
                ));
            }
            (None, None) => [self.logins.master.upstream()?].into(),
            (None, Some((Some(server), _))) => server.upstreams().await?,
            (None, Some((None, ""))) => {
                let why = "The address of this server is unknown: start the gateway with --dns=host:port or --ensemble=host:port";
                return Err(unavailable(why));
            }
            // Fall back to the framework with this name. It gets no credentials, since any framework can take
            // the name.
            (None, Some((None, name))) => {
                if self.directory.borrow().is_known() && self.services.borrow().find(name).is_none() {
                    let why = format!(
                        "There is no {name}: start one, or name it to the gateway with --{name}=host:port"
                    );
                    return Err(unavailable(&why));
                }
                return self.pass_to_service(Some(prefix), &format!("{name}{path}"), exchange).await;
            }
        };

        let Exchange { uri, user, mut request, connection, is_browser, .. } = exchange;
        let sends_credentials = !matches!(server, ServerName::Dns | ServerName::Ensemble);
        if sends_credentials {
            user.sign(request.headers_mut());
        } else {
            user.hide_from_apps(request.headers_mut());
        }

        let is_summary = server == ServerName::Master && named_cluster::is_summary(path);
        if is_summary {
            request.headers_mut().remove(ACCEPT_ENCODING);
        }
        *request.uri_mut() = with_path(uri, &format!("{root}{path}"))?;
        if let Some(failover) = self.failover(server, request.uri().path()) {
            request.extensions_mut().insert(failover);
        }

        let mut client = self.server_proxy.client(connection, request.headers());
        // Servers take the last address in `X-Forwarded-For` for the client's, so it must not be a load balancer's.
        client.proxy = client.proxy.and(Some(client.address));
        let response = self.server_proxy.forward(Box::new(request), &upstreams, connection, &client).await;
        let mut response = without_failure(response)?;

        if response.status() == StatusCode::UNAUTHORIZED && sends_credentials {
            if self.logins.has_file() {
                let why = if user.has_own_login {
                    "The upstream server doesn't know your user. With RBAC, it needs the same credentials as the gateway"
                } else {
                    "The upstream server refuses the gateway's own credentials: see --credential"
                };
                return Err(ErrorResponse::new(StatusCode::BAD_GATEWAY, why));
            }
            return Err(sign_in::unauthorized(is_browser, uri));
        }

        if root.is_empty() {
            let prefix = Prefix { outside: prefix, inside: "", hosts: None };
            location::rewrite(response.headers_mut(), &prefix);
        }
        Ok(if is_summary { named_cluster::with_name(response, &self.cluster) } else { response })
    }

    /// Proxies a request to the service named at the start of `path`. `outside` is its prefix at this
    /// gateway, usually `/service/NAME`.
    async fn pass_to_service(
        &self,
        outside: Option<&str>,
        path: &str,
        mut exchange: Exchange<'_>,
    ) -> Result<Response<Body>, ErrorResponse> {
        let services = self.services.borrow().clone();
        let leader = self.directory.borrow().leader();
        let (service, name) = services.find(path).ok_or_else(|| self.no_service())?;
        self.admit_to(service, &exchange)?;

        let rest = &path[name.len()..];
        if rest.is_empty() {
            return Ok(add_slash(exchange.uri));
        }
        if (service.keeps_prefix || !service.base.is_empty()) && paths::may_ascend(rest) {
            return Err(responses::bad_request("This path could escape the service's prefix; remove '..'"));
        }

        let outside = outside.map_or_else(|| format!("/service/{name}"), str::to_owned);
        let is_trusted = |path| self.trusted_services.iter().any(|trusted| trusted.covers(path));
        let session = self.logins.session(exchange.request.headers(), exchange.client).map(str::to_owned);
        let is_sandboxed = (service.paths.is_empty() || !service.paths.iter().all(is_trusted))
            && (session.is_some() || !self.is_unprotected().await);

        // The ticket's scope includes the apps' paths, since the service's name may pass to another team.
        let scope = service.paths.iter().fold(outside.clone(), |scope, path| format!("{scope}\n{path}"));
        let headers = exchange.request.headers();
        match &exchange.ticket {
            Some(ticket) if !is_sandboxed || ticket.scope != scope => {
                return Err(isolation::refusal(&exchange.request));
            }
            None if is_sandboxed && exchange.is_browser && !headers.contains_key(AUTHORIZATION) => {
                return Ok(isolation::redirect(
                    &self.logins.tokens,
                    exchange.client,
                    &session.unwrap_or_default(),
                    &scope,
                    exchange.uri,
                ));
            }
            _ => {}
        }

        let ticket = exchange.ticket.take();
        let is_page = ticket.is_some() && links::prepare(exchange.request.headers_mut());
        let mut response = match ticket.as_ref().and_then(|_| isolation::preflight(&exchange.request)) {
            Some(response) => response,
            None => {
                let page_header = ticket.as_ref().and_then(|ticket| ticket.authorization.clone());
                self.hide_credentials(&mut exchange, page_header).await;
                let upstreams = service.upstreams(leader).await?;
                if !service.keeps_prefix {
                    *exchange.request.uri_mut() =
                        with_path(exchange.uri, &format!("{}{rest}", service.base))?;
                }
                self.forward_to_service(service, &upstreams, &outside, exchange).await?
            }
        };

        cookies::protect_sessions(response.headers_mut());
        if is_sandboxed {
            isolation::sandbox(response.headers_mut());
        }
        if let Some(ticket) = ticket {
            ticket.adapt(response.headers_mut(), &outside);
            if is_page {
                response = links::with_prefix(response, &ticket.prefix, &outside);
            }
        }
        Ok(response)
    }

    /// Whether a page can gain nothing from an operator's browser: the cluster has no teams, and neither gateway nor master
    /// asks for credentials. With TLS, a certificate may be one.
    async fn is_unprotected(&self) -> bool {
        let has_no_teams = self
            .grants
            .current_access_policy()
            .is_ok_and(|policy| policy.is_open() && policy.grants.team_paths().is_empty());
        has_no_teams
            && !self.logins.is_required
            && !self.logins.is_encrypted
            && self.logins.is_accepted(None).await
    }

    /// Removes all credentials of the cluster from a request for a service. `page_header` is the
    /// `Authorization` that a sandboxed page has sent.
    async fn hide_credentials(&self, exchange: &mut Exchange<'_>, page_header: Option<HeaderValue>) {
        let headers = exchange.request.headers_mut();
        exchange.user.hide_from_apps(headers);
        if let Some(authorization) = headers.remove(AUTHORIZATION).or(page_header)
            && !self.logins.is_of_cluster(&authorization, exchange.client).await
        {
            headers.insert(AUTHORIZATION, authorization);
        }
    }

    /// Sends a request to a service, and keeps its redirects below `outside`.
    async fn forward_to_service(
        &self,
        service: &Service,
        upstreams: &[Upstream],
        outside: &str,
        exchange: Exchange<'_>,
    ) -> Result<Response<Body>, ErrorResponse> {
        let Exchange { uri, request, connection, .. } = exchange;
        // HTTP/2 has the host in the URI instead of a header.
        let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let host = host.or(uri.authority().map(Authority::as_str)).map(str::to_owned);
        let client = self.service_proxy.client(connection, request.headers());
        let response = self.service_proxy.forward(Box::new(request), upstreams, connection, &client).await;
        let mut response = without_failure(response)?;
        if response.headers().contains_key(LOCATION) {
            let hosts: Vec<String> =
                upstreams.iter().map(|upstream| upstream.address.to_string()).chain(host).collect();
            location::rewrite(
                response.headers_mut(),
                &Prefix { outside, inside: &service.base, hosts: Some(&hosts) },
            );
        }
        Ok(response)
    }

    /// Tells dcoscli whether it must authenticate, which the masters may require.
    async fn build_info(&self, user: &User, uri: &Uri) -> Result<Response<Body>, ErrorResponse> {
        if user.subject.name.is_none() && !self.logins.is_open().await? {
            return Err(sign_in::unauthorized(false, uri));
        }
        self.page(Route::BuildInfo).await
    }

    /// DC/OS: 404, or 503 while nothing is known about the cluster.
    fn no_service(&self) -> ErrorResponse {
        if self.directory.borrow().is_known() {
            let why = "There is no such service: it needs a running app with the label DCOS_SERVICE_NAME, or a framework \
                       with a web page";
            return ErrorResponse::new(StatusCode::NOT_FOUND, why);
        }
        let why = "No master has sent its state yet; the gateway's log says why";
        ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why)
    }

    /// Serves a console page with the user's credentials or the gateway's own.
    async fn show_console(&self, exchange: Exchange<'_>) -> Result<Response<Body>, ErrorResponse> {
        let Exchange { user, mut request, connection, .. } = exchange;
        let pages = self.console.as_ref().ok_or_else(|| unavailable("This gateway has no web console"))?;
        user.sign(request.headers_mut());
        request.extensions_mut().insert(Caller::new(user.subject.name, connection.peer().ip()));
        Ok(Box::pin(serving::answer_by(pages, &self.logins.guard, request, connection)).await)
    }
}

/// Replaces the path of a request. Query and host stay.
fn with_path(uri: &Uri, path: &str) -> Result<Uri, ErrorResponse> {
    paths::with_path(uri, path).ok_or_else(|| responses::bad_request("The path has invalid percent-encoding"))
}

/// DC/OS: 301 to the same path with a slash, below which relative links work.
fn add_slash(uri: &Uri) -> Response<Body> {
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    // A path with two slashes at its beginning would be another host.
    let location = format!("/{}/{query}", uri.path().trim_start_matches('/'));
    crate::redirect(StatusCode::MOVED_PERMANENTLY, &location)
}

/// Turns the proxy's own error response into one that names the cause, since operators may see addresses.
fn without_failure(mut response: Response<Body>) -> Result<Response<Body>, ErrorResponse> {
    let Some(FailureCause { text: cause, .. }) = response.extensions_mut().remove() else {
        return Ok(response);
    };
    let message = match response.body() {
        Body::Bytes(message) => format!("{}: {cause}", String::from_utf8_lossy(message)),
        _ => cause,
    };
    Err(ErrorResponse::new(response.status(), &message))
}

/// 501 for a part of DC/OS that isn't there.
fn unavailable(why: &str) -> ErrorResponse {
    ErrorResponse::new(StatusCode::NOT_IMPLEMENTED, why)
}

/// A browser shows the error of a page or a form to a person, so it stays text. Java's clients accept HTML too, but lack
/// this header.
fn error_format(headers: &http::HeaderMap) -> fn(ErrorResponse) -> Response<Body> {
    if headers.get("sec-fetch-mode").is_some_and(|mode| mode == "navigate") {
        Response::from
    } else {
        json_error
    }
}

/// Errors in plain text become `{"message": …}`.
fn json_error(error: ErrorResponse) -> Response<Body> {
    let (mut head, body) = Response::<Body>::from(error).into_parts();
    let is_plain =
        head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
    let body = match body {
        Body::Bytes(text) if is_plain => {
            head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
            Body::Bytes(json!({ "message": String::from_utf8_lossy(&text) }).to_string().into())
        }
        body => body,
    };
    Response::from_parts(head, body)
}

//! HTTP API of the master: finds the route of a request, authenticates the client, and dispatches the request to its
//! handler.

mod access;
mod acme;
mod agent_proxy;
mod audit;
mod cached;
mod calls;
mod checks;
mod claims;
mod drivers;
pub mod endpoint_stream;
mod event_filter;
mod events;
mod followers;
mod images;
pub(crate) mod index;
mod ingress;
mod legacy;
mod maintenance;
pub(crate) mod messages;
mod networks;
mod operator;
mod overview;
mod process;
mod quota;
mod request_drains;
mod reservations;
mod routes;
mod scheduler;
mod secrets;
mod stacks;
mod state_writer;
mod stream;
mod teams;
mod tokens;
mod traffic;
mod transfers;
mod vips;
mod volumes;

use std::sync::{Arc, Mutex};

use api::ErrorCode;
use coordination::Leader;
use http::header::{ACCEPT, ALLOW, HeaderValue, LOCATION, RETRY_AFTER};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

pub use drivers::Drivers;
#[cfg(test)]
pub use routes::ROUTES;

use crate::config::{READONLY, READWRITE, SCHEDULER};
use crate::logic::CallError;
use crate::server_info::ServerInfo;
use crate::service::{Handle, StandbyGrants, Stopped, Tunnels};
use crate::view::{ClientView, View};
use access::AccessPage;
use routes::Route;
use security::authenticator::Principal;
use security::{Caller, RequestGuard};
use serving::audit::{AuditError, AuditLog};
use serving::body::{Body, BodyReader};
use serving::client_limits::ClientLimits;
use serving::large_body::ResponseBudget;
use serving::metrics::RateLimiter;
use serving::response_cache::ResponseCache;
use serving::responses::{
    EncodePermit, Encoders, ErrorResponse, bad_request, blocking, empty, finish, need_post, text, with_type,
};
use serving::routes::NoRoute;
use serving::server::{ConnectionHandle, RequestBody};
use serving::{jsonp, process_api, refusals};
use wire::query::Query;

/// `Retry-After` in seconds, for requests during an election or recovery.
const RETRY_SECS: &str = "1";

/// Maximum number of responses that are encoded from a view at the same time. Each may need a large buffer.
const MAX_ENCODERS: usize = 4;
/// Page for people who open the master's address, and for programs that only check whether it responds.
const HOME: &str = "<!DOCTYPE html><html lang=\"en\"><meta charset=\"utf-8\"><title>tepui master</title><h1>tepui master</h1>\
    <p>Pages in JSON: <a href=\"/state-summary\">summary</a>, <a href=\"/slaves\">agents</a>, \
    <a href=\"/frameworks\">frameworks</a>, <a href=\"/tasks\">tasks</a>, <a href=\"/networks\">networks</a>, \
    <a href=\"/virtual_addresses\">VIPs</a>, \
    <a href=\"/metrics/snapshot\">metrics</a>, <a href=\"/flags\">flags</a>.</p></html>\n";
/// Maximum size of a request body.
pub const MAX_BODY: usize = 8 << 20;

type HttpRequest = Request<RequestBody>;
type HttpResult = Result<Response<Body>, ErrorResponse>;

/// HTTP API of a master.
#[derive(Debug)]
pub struct Api {
    about: Arc<ServerInfo>,
    handle: Handle,
    leader: watch::Receiver<Option<Leader>>,
    leading: watch::Receiver<bool>,
    encoders: Encoders,
    /// For responses that are always small, so that they don't wait behind large ones.
    small_encoders: Encoders,
    /// Memory budget for the initial states of operator event streams.
    states: ResponseBudget,
    /// Memory budget for all other large responses.
    responses: ResponseBudget,
    cache: ResponseCache<cached::CacheKey>,
    bodies: BodyReader,
    /// Rate limit of `/metrics/snapshot`.
    metrics_rate: RateLimiter,
    guard: Arc<RequestGuard>,
    pub audit: AuditLog,
    subscribers: Arc<audit::Subscribers>,
    limits: ClientLimits,
    standby_grants: StandbyGrants,
    followers: followers::Followers,
    pub tunnels: Tunnels,
    pub operations: crate::service::OperationBoard,
    backups: crate::service::ManualBackups,
    challenges: watch::Sender<acme::Challenges>,
    pub gateways: crate::service::Gateways,
    request_drains: request_drains::RequestDrains,
    traffic: Mutex<traffic::TrafficHistory>,
}

impl Api {
    pub fn new(
        about: Arc<ServerInfo>,
        handle: Handle,
        leader: watch::Receiver<Option<Leader>>,
        leading: watch::Receiver<bool>,
        metrics_rate: RateLimiter,
        guard: Arc<RequestGuard>,
    ) -> Result<Api, AuditError> {
        let responses = ResponseBudget::default();
        let policy = handle.policy().subscribe();
        let is_leading = leading.clone();
        // A standby's record is outdated. It checks the few requests that it answers in `check_route`.
        guard
            .authenticator()
            .follow_record(move || (*is_leading.borrow()).then(|| policy.borrow().grants.clone()));

        Ok(Api {
            audit: AuditLog::open(&about.config.audit)?,
            subscribers: Arc::default(),
            limits: ClientLimits::new(about.config.http_rate_limits),
            about,
            handle,
            leader,
            leading,
            encoders: Encoders::new(MAX_ENCODERS),
            small_encoders: Encoders::new(MAX_ENCODERS),
            states: ResponseBudget::default(),
            cache: ResponseCache::new(responses.clone()),
            responses,
            bodies: BodyReader::new(MAX_BODY),
            metrics_rate,
            guard,
            standby_grants: StandbyGrants::default(),
            followers: followers::Followers::default(),
            tunnels: Tunnels::default(),
            operations: Default::default(),
            backups: Default::default(),
            challenges: watch::Sender::default(),
            gateways: Default::default(),
            request_drains: Default::default(),
            traffic: Mutex::default(),
        })
    }

    pub async fn handle(&self, request: HttpRequest, connection: ConnectionHandle) -> Response<Body> {
        let method = request.method().clone();
        let uri = request.uri().clone();
        let cors = self.guard.cors_grant(&request);
        if cors.as_ref().is_some_and(|grant| grant.is_preflight) {
            return serving::responses::with_cors(empty(StatusCode::OK), cors);
        }
        let accepts_gzip = serving::gzip::is_accepted(request.headers());
        let respond = |request| async { self.respond(request, &connection).await.unwrap_or_else(Into::into) };
        let response = self.audit.record(request, connection.peer().ip(), respond).await;
        let response = finish(response, accepts_gzip, &self.responses, &connection).await;
        tracing::debug!(peer = %connection.peer(), %method, %uri, status = response.status().as_u16(), "answered");
        serving::responses::with_cors(response, cors)
    }

    /// Authenticates the client, counts the request against its limit, and dispatches it.
    async fn respond(&self, mut request: HttpRequest, connection: &ConnectionHandle) -> HttpResult {
        let route = routes::find(request.uri().path());
        let peer = connection.peer().ip();
        audit::describe_route(route.ok(), request.uri());
        // Gateways go on reporting to their last leader while there is none.
        if matches!(route, Ok(Route::Traffic | Route::DrainReport)) && !*self.leading.borrow() {
            serving::audit::set_is_change(false);
        }

        let principal = self.admit(&request, route.ok())?;
        let revocation = match principal {
            Some(_) => serving::Revocation::of_credentials(self.guard.authenticator(), request.headers()),
            None => serving::Revocation::default(),
        };
        request.extensions_mut().insert(revocation.clone());
        if principal.is_some() {
            serving::token_uses::record_direct(&self.guard, request.headers(), connection);
        }

        let forwarded = request.extensions().get::<security::ForwardedClient>();
        let forwarded_client = forwarded.map(|client| client.0.to_canonical());
        let caller = Caller { forwarded_client, ..Caller::of(principal, peer) };
        serving::audit::set_caller(&caller);
        if matches!(route, Ok(Route::Scheduler)) {
            serving::audit::admit_change(|| self.policy().rights(caller.subject()))?;
        }

        // Exempt from rate limits: schedulers, which can't retry calls, and the console, whose API requests are counted.
        if !matches!(route, Ok(Route::Scheduler | Route::Health | Route::Console)) {
            self.limits.admit(caller.principal.as_deref(), peer)?;
            // Agents count their own requests, since only they can tell which ones read logs.
            if !matches!(route, Ok(Route::Agent { .. })) {
                self.limits.admit_restricted(|| self.policy().rights(caller.subject()))?;
            }
        }

        let response = std::pin::pin!(async {
            self.dispatch(route, request, caller, connection.clone()).await.unwrap_or_else(Into::into)
        });
        Ok(revocation.guard(response).await)
    }

    async fn dispatch(
        &self,
        lookup: Result<Route, NoRoute>,
        mut request: HttpRequest,
        caller: Caller,
        connection: ConnectionHandle,
    ) -> HttpResult {
        if let Some(registry) = &self.about.config.image_registry
            && routes::is_of_image_registry(request.uri().path())
        {
            request.extensions_mut().insert(caller);
            return Ok(Box::pin(serving::answer_by(registry, &self.guard, request, &connection)).await);
        }

        let route = lookup.map_err(|no_route| match no_route {
            // Mesos: same message.
            NoRoute::Unknown => ErrorResponse::new(StatusCode::NOT_FOUND, "404 Not Found."),
            no_route => no_route.into(),
        })?;
        self.check_route(route, request.method(), request.uri(), request.headers(), &caller).await?;
        if route.adds_records(request.method()) {
            serving::full_disk::require_room()?;
        }

        match route {
            Route::Access(page) => Box::pin(access::handle(self, page, request, caller, &connection)).await,
            Route::Scheduler => scheduler::handle(self, request, caller, connection).await,
            Route::Operator => operator::handle(self, request, caller, connection).await,
            Route::Teardown => legacy::teardown(self, request, caller).await,
            Route::Operation(kind) => Box::pin(reservations::route(self, kind, request, caller)).await,
            Route::Agent { may_write } => {
                // The agent records the request, since it knows whether the call changes something.
                serving::audit::set_is_change(false);
                Box::pin(agent_proxy::handle(self, request, may_write, caller, &connection)).await
            }
            Route::Legacy(page) => legacy::page(self, page, request.uri(), request.headers(), caller).await,
            Route::Maintenance(page) => maintenance::handle(self, page, request, caller).await,
            Route::Audit => Box::pin(audit::page(self, request, caller)).await,
            Route::Quota => quota::quota(self, request, caller).await,
            Route::Weights => quota::weights(self, request, caller).await,
            Route::Problems => overview::problems(self, request.uri(), caller).await,
            Route::Offers => overview::explain(self, request.uri(), caller).await,
            Route::AcmeChallenges => Box::pin(acme::handle(self, request, &connection)).await,
            Route::Ingress => Box::pin(ingress::handle(self, request, &caller, &connection)).await,
            Route::Drain => Box::pin(request_drains::drain(self, request, &connection)).await,
            Route::DrainReport => Box::pin(request_drains::report(self, request, &caller, &connection)).await,
            Route::Traffic => Box::pin(traffic::handle(self, request, &caller)).await,
            Route::Stacks => stacks::handle(self, request, caller).await,
            Route::Releases => stacks::releases(self, request, caller).await,
            Route::Claims => claims::handle(self, request, caller).await,
            Route::PullImage => Box::pin(images::handle(self, request, caller)).await,
            Route::Secrets => secrets::handle(self, request, caller).await,
            Route::Networks => networks::handle(self, request, caller).await,
            Route::Volumes => volumes::handle(self, request, caller).await,
            Route::Vips => vips::handle(self, request, caller).await,
            Route::Overview(page) => overview::page(self, page, request.uri(), caller).await,
            Route::Process(page) => process_api::page(self, page, query_of(request.uri()), connection).await,
            Route::Prometheus => process::prometheus(self).await,
            Route::Health => Ok(empty(StatusCode::OK)),
            Route::Redirect => Ok(self.redirect("")),
            Route::Home if self.about.config.console.is_some() && is_browser(request.headers()) => {
                let mut response = empty(StatusCode::SEE_OTHER);
                response.headers_mut().insert(LOCATION, HeaderValue::from_static("/ui/"));
                Ok(response)
            }
            Route::Console => match &self.about.config.console {
                Some(pages) => {
                    // Single sign-on needs to know which groups have a grant.
                    request.extensions_mut().insert(self.policy().grants);
                    Ok(Box::pin(serving::answer_by(pages, &self.guard, request, &connection)).await)
                }
                None => Err(NoRoute::Unknown.into()),
            },
            Route::Home => Ok(with_type(StatusCode::OK, "text/html; charset=utf-8", HOME.into())),
        }
    }

    /// Authenticates the client where its route requires that. Mesos: clients that change something need a principal
    /// with a name.
    fn admit(&self, request: &HttpRequest, route: Option<Route>) -> Result<Option<Principal>, ErrorResponse> {
        let is_open = self.handle.policy().borrow().grants.is_open();
        let realm = match route {
            // Files of tasks and the audit log are more sensitive than this master's own pages. So if only the realm
            // for changes requires authentication, its credentials are required here too.
            Some(Route::Agent { .. } | Route::Audit) if !self.guard.protects(READONLY) => Some(READWRITE),
            // Schedulers that keep a copy of the grants need no credentials while these restrict nothing.
            Some(Route::Access(AccessPage::Grants))
                if is_open && is_read(request.method()) && query_of(request.uri()).get("after").is_some() =>
            {
                None
            }
            Some(
                Route::Secrets
                | Route::Claims
                | Route::Stacks
                | Route::Volumes
                | Route::Networks
                | Route::Traffic
                | Route::Access(_),
            ) if !is_read(request.method()) => Some(READWRITE),
            route => route.and_then(Route::realm),
        };

        let is_same_route = |listed_path: &str| route.is_some() && routes::find(listed_path).ok() == route;
        // A standby master doesn't know yet whether the grants are open.
        let needs_principal = matches!(route, Some(Route::Access(_))) || !*self.leading.borrow();
        match self.guard.admit(request, realm, is_same_route).map_err(refusals::unauthenticated)? {
            Some(principal) if realm != Some(READONLY) => {
                // Only a check: fails if the principal has no name.
                principal.clone().named()?;
                Ok(Some(principal))
            }
            // Mesos ignores credentials in a realm that requires none, but grants need the principal in every realm.
            None if (needs_principal || !is_open) && realm != Some(SCHEDULER) => {
                Ok(self.guard.optional_principal(request.headers()))
            }
            principal => Ok(principal),
        }
    }

    /// Requires that this master leads and has read its registry. Otherwise the error redirects the client to the
    /// leader.
    fn need_leader(&self, uri: &Uri) -> Result<(), ErrorResponse> {
        if *self.leading.borrow() {
            return Ok(());
        }
        Err(self.redirect(uri.path_and_query().map_or("", |path| path.as_str())).into())
    }

    /// Redirects to `path` at the leader. Mesos: 307 with a location that keeps the client's protocol; 503 without a leader.
    fn redirect(&self, path: &str) -> Response<Body> {
        let leader = self.leader.borrow().clone();
        let Some(leader) = leader else {
            let empty_store = serving::problems::empty_store(crate::service::registry_store::NAME);
            return match crate::service::mesos_masters::problem().or(empty_store) {
                Some(problem) => unavailable(&format!("No leader elected: {}", problem.details())),
                None => unavailable("No leader elected"),
            };
        };
        // A redirect to this master would loop. `/redirect` passes an empty path, since it only asks who leads.
        if self.about.is(&leader.address) && !path.is_empty() {
            return unavailable("This master is the leader but has not yet recovered");
        }
        let Ok(location) = HeaderValue::from_bytes(format!("//{}{path}", leader.shown()).as_bytes()) else {
            return text(StatusCode::INTERNAL_SERVER_ERROR, "The leader's address is not valid in a URL");
        };
        let mut response = empty(StatusCode::TEMPORARY_REDIRECT);
        response.headers_mut().insert(LOCATION, location);
        response
    }

    /// Builds a response for a client from the current tables. Responses that are always small use `small_encoders`.
    async fn encode(
        &self,
        encoders: &Encoders,
        caller: Caller,
        work: impl FnOnce(&ServerInfo, &ClientView<'_>) -> Response<Body> + Send + 'static,
    ) -> HttpResult {
        let rights = self.policy().rights(caller.subject());
        let work = move |about: &ServerInfo, view: &View| {
            ClientView::with(view, &caller, &rights, |view| {
                tracing::trace!("reading the tables for {}", view.caller.name);
                work(about, view)
            })
        };
        let (permit, response) = self.read_view(encoders, work).await?;
        Ok(permit.held_by(response))
    }

    /// Responds with JSON from the current tables, wrapped in the JSONP callback of the query if it has one.
    async fn encode_jsonp(
        &self,
        uri: &Uri,
        caller: Caller,
        json: fn(&ClientView<'_>) -> Vec<u8>,
    ) -> HttpResult {
        let callback = jsonp::callback(&query_of(uri)).map_err(bad_request)?;
        let work =
            move |_: &ServerInfo, view: &ClientView<'_>| jsonp::response(callback.as_deref(), json(view));
        self.encode(&self.small_encoders, caller, work).await
    }

    /// Reads a JSON body. The error shows `example`.
    async fn read_json<T: DeserializeOwned>(
        &self,
        request: HttpRequest,
        example: &str,
    ) -> Result<T, ErrorResponse> {
        let parsed = serde_json::from_slice(&self.bodies.read(request).await?);
        parsed.map_err(|why| bad_request(format!("Expecting JSON such as {example}: {why}")))
    }

    /// Reads the current tables on a thread for blocking work.
    async fn read_view<T: Send + 'static>(
        &self,
        encoders: &Encoders,
        work: impl FnOnce(&ServerInfo, &View) -> T + Send + 'static,
    ) -> Result<(EncodePermit, T), ErrorResponse> {
        // The permit comes before the view, so that waiting requests use no memory.
        let permit = encoders.permit().await;
        let view = self.handle.view().await.map_err(stopped)?;
        let about = self.about.clone();
        Ok((permit, blocking(move || work(&about, &view)).await?))
    }
}

fn is_read(method: &Method) -> bool {
    [Method::GET, Method::HEAD].contains(method)
}

fn json_response(json: &serde_json::Value) -> Response<Body> {
    with_type(StatusCode::OK, wire::media::JSON, json.to_string().into())
}

/// 405 with the allowed methods.
fn not_allowed(method: &Method, allowed: &'static str) -> ErrorResponse {
    let why = format!("{method} is not allowed here; use {allowed}");
    let mut response = text(StatusCode::METHOD_NOT_ALLOWED, &why);
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
    response.into()
}

fn is_browser(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_some_and(|accept| String::from_utf8_lossy(accept.as_bytes()).contains("text/html"))
}

fn query_of(uri: &Uri) -> Query {
    Query::parse(uri.query().unwrap_or_default())
}

/// 503 for a request that the event loop no longer answers.
fn stopped(_: Stopped) -> ErrorResponse {
    unavailable("This master is shutting down, or is no longer the leader").into()
}

/// 503 for a temporary failure. Unlike Mesos it has a `Retry-After` header, so that clients can distinguish it from a
/// refusal.
fn unavailable(message: &str) -> Response<Body> {
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, message);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static(RETRY_SECS));
    response
}

fn call_error(error: &CallError) -> ErrorResponse {
    if let CallError::Denied(denied) = error {
        return refusals::forbidden(denied);
    }
    let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = Response::from(ErrorResponse::new(status, &error.to_string()));
    if let Some(code) = error.code() {
        response.headers_mut().insert(ErrorCode::HEADER, http::HeaderValue::from_static(code.name()));
    }
    response.into()
}

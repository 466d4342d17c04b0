//! The agent's HTTP API: routes requests, and does the checks that all routes share.

mod admission;
mod attached;
mod checks;
mod client;
mod clusterd;
mod containers;
mod drivers;
mod dry_run;
mod executor;
mod images;
mod launch;
mod log_search;
mod metrics;
mod network;
mod operator;
mod output_wait;
mod pressure;
mod process_io;
mod routes;
mod show;
mod state;
mod stored_logs;
mod stream;
mod transfers;
mod trash;
mod usage;
mod validate;
mod volume_content;
mod volumes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{Request, Response, StatusCode};
use model::Timestamp;
use security::{Caller, ClientRights, RequestGuard};
use serde_json::{Value, json};
use serving::audit::{self, AuditLog};
use serving::body::{Body, BodyReader};
use serving::client_limits::ClientLimits;
use serving::jsonp;
use serving::large_body::ResponseBudget;
use serving::metrics::{PROMETHEUS, RateLimiter};
use serving::process_api;
use serving::responses::{
    Encoders, ErrorResponse, bad_request, blocking, empty, encoded, finish, need_post, required, with_type,
};
use serving::routes::{Found, NoRoute};
use serving::server::{ConnectionHandle, RequestBody};
use tokio::sync::watch;
use wire::query::Query;

use crate::AgentError;
use crate::config::{Config, READONLY, READWRITE};
use crate::containerizer::ImagePull;
use crate::logic::View;
use crate::service::{AgentContext, AgentPolicy};
use client::{ClientPages, ClientView};
use drivers::Drivers;
pub(crate) use drivers::NetworkPort;
use routes::{PROCESS, Page, ROUTES, Route};
use usage::{DiskSizes, History, RecentUsage};

/// Facts about the agent process that the API shows.
#[derive(Clone, Debug)]
pub(crate) struct ServerInfo {
    /// Process id in libprocess' format: `slave(1)@ip:port`.
    pub(crate) pid: String,
    /// Start of the process, in seconds since the epoch.
    pub(crate) started: f64,
    /// Start of the process on the monotonic clock.
    pub(crate) since: Instant,
    /// Duration of the recovery, once it is over.
    pub(crate) recovery: watch::Receiver<Option<Duration>>,
    pub(crate) config: Config,
}

impl ServerInfo {
    pub(crate) fn new(
        config: &Config,
        started: Timestamp,
        since: Instant,
        recovery: watch::Receiver<Option<Duration>>,
    ) -> Self {
        ServerInfo {
            pid: format!("{PROCESS}@{}", config.endpoint()),
            started: started.as_secs_f64(),
            since,
            recovery,
            config: config.clone(),
        }
    }
}

/// Maximum number of views that are encoded at the same time: each may take large buffers.
const ENCODERS: usize = 4;

/// Largest request body, in bytes.
const MAX_BODY: usize = 1 << 20;

/// The HTTP side of an agent.
pub(crate) struct Api {
    about: Arc<ServerInfo>,
    context: AgentContext,
    metrics_rate: RateLimiter,
    statistics_rate: RateLimiter,
    recent_usage: RecentUsage,
    history: History,
    disk_sizes: DiskSizes,
    encoders: Encoders,
    searches: Encoders,
    output_waits: tokio::sync::Semaphore,
    budget: ResponseBudget,
    bodies: BodyReader,
    executor_bodies: BodyReader,
    guard: RequestGuard,
    audit: AuditLog,
    limits: ClientLimits,
    drivers: Drivers,
    config: Arc<Config>,
}

impl Api {
    pub(crate) fn new(
        config: &Config,
        about: ServerInfo,
        context: AgentContext,
        guard: RequestGuard,
    ) -> Result<Api, AgentError> {
        Ok(Api {
            about: Arc::new(about),
            context,
            metrics_rate: RateLimiter::from_environment()
                .map_err(|why| AgentError::Environment(why.to_string()))?,
            // Mesos: statistics also have a limit of two requests a second; requests above it wait.
            statistics_rate: RateLimiter::default(),
            recent_usage: RecentUsage::default(),
            history: History::default(),
            disk_sizes: DiskSizes::default(),
            encoders: Encoders::new(ENCODERS),
            searches: Encoders::new(log_search::MAX_SEARCHES),
            output_waits: tokio::sync::Semaphore::new(output_wait::MAX_WAITING),
            budget: ResponseBudget::default(),
            bodies: BodyReader::new(MAX_BODY),
            executor_bodies: BodyReader::new(executor::MAX_BODY),
            guard,
            audit: AuditLog::open(&config.audit)?,
            limits: ClientLimits::new(config.rate_limits),
            drivers: Drivers::load(config)?,
            config: Arc::new(config.clone()),
        })
    }

    pub(crate) fn policy(&self) -> &AgentPolicy {
        &self.context.policy
    }

    /// Handles a request. One that comes through the master has the rights that the master reports.
    pub(crate) async fn handle(
        &self,
        request: Request<RequestBody>,
        connection: ConnectionHandle,
        client: Option<ClientRights>,
    ) -> Response<Body> {
        let cors = self.guard.cors_grant(&request);
        if cors.as_ref().is_some_and(|grant| grant.is_preflight) {
            return serving::responses::with_cors(empty(StatusCode::OK), cors);
        }

        let accepts_gzip = serving::gzip::is_accepted(request.headers());
        let route_match = serving::routes::find(ROUTES, PROCESS, request.uri().path());
        let route = route_match.as_ref().ok().map(|route_match| route_match.route);
        // Requests through the master carry no credentials: the master watches those for revocation itself.
        let revocation = serving::Revocation::of_credentials(self.guard.authenticator(), request.headers());

        let respond = |request: Request<RequestBody>| async {
            audit::set_is_change(route.is_some_and(|route| route.may_change(request.uri())));
            if matches!(route, Some(Route::Network { .. } | Route::Process(_))) {
                audit::set_default_path(security::access::Path::root());
            }
            let response = match self.admit(&request, route, client, &connection) {
                Ok(caller) => self.respond(route_match, request, caller, &connection).await,
                Err(error) => Err(error),
            };
            response.unwrap_or_else(Into::into)
        };

        let response = std::pin::pin!(self.audit.record(request, connection.peer().ip(), respond));
        let response = revocation.guard(response).await;
        serving::responses::with_cors(finish(response, accepts_gzip, &self.budget, &connection).await, cors)
    }

    /// Applies the rate limit of restricted users and the route's permission check, and dispatches to the route's handler.
    async fn respond(
        &self,
        route_match: Result<Found<Route>, NoRoute>,
        request: Request<RequestBody>,
        caller: Caller,
        connection: &ConnectionHandle,
    ) -> Result<Response<Body>, ErrorResponse> {
        let query = Query::parse(request.uri().query().unwrap_or_default());
        let route_match = route_match?;

        // Following the logs of many tasks takes many reads. Operator calls and searches are counted when their
        // type or size is known.
        let is_read = matches!(
            route_match.route,
            Route::Process(process_api::ProcessPage::Read) | Route::Search | Route::Wait
        );
        let is_exempt =
            matches!(route_match.route, Route::Operator | Route::Executor | Route::Health | Route::Images);
        if !is_read && !is_exempt {
            self.admit_restricted(&caller)?;
        }
        self.check_route(route_match.route, request.uri(), &caller)?;

        match route_match.route {
            Route::Operator => operator::handle(self, request, &query, caller, connection).await,
            Route::Executor => executor::handle(self, request, connection).await,
            Route::Audit => {
                let policy = self.context.policy.now();
                Box::pin(self.audit.page(&query, &policy.rights(caller.subject()), policy.grants)).await
            }
            Route::Health => Ok(empty(StatusCode::OK)),
            Route::Images => images::handle(self, request.into_parts().0, &route_match.rest, &query).await,
            Route::Process(page) => {
                let pages = ClientPages { api: self, caller: &caller };
                process_api::page(&pages, page, query, connection.clone()).await
            }
            Route::StoredLogs => stored_logs::handle(self, &query, &caller).await,
            Route::Wait => output_wait::handle(self, &query, &caller).await,
            Route::Search => log_search::handle(self, &query, &caller).await,
            Route::Page(page) => self.page(page, &query, &caller).await,
            Route::Network { takes_name } => {
                if takes_name {
                    // Requiring POST keeps pages of other sites from sending this request.
                    need_post(request.method())?;
                }
                network::handle(self, &query, takes_name, &caller).await
            }
            Route::Forward => {
                need_post(request.method())?;
                process_io::forward(self, &caller, &query, request.into_body(), connection).await
            }
            Route::Admission => {
                need_post(request.method())?;
                dry_run::check(self, &caller, &self.bodies.read(request).await?).await
            }
            Route::Trash => trash::list(self, &query, &caller).await,
            Route::ChangeTrash => {
                need_post(request.method())?;
                trash::change(self, &query, &caller).await
            }
            Route::Listeners => network::listeners(self, &query, &caller).await,
            Route::Ports => network::check_ports(self, &query).await,
            Route::Volumes => volumes::list(self, &caller).await,
            Route::ChangeVolumes => {
                need_post(request.method())?;
                if matches!(query.get("action"), Some("order" | "read" | "write")) {
                    return Box::pin(transfers::handle(self, request, &query, &caller)).await;
                }
                if matches!(query.get("action"), Some("locate" | "identify")) {
                    let body = self.bodies.read(request).await?;
                    return volumes::locate(self, &query, &caller, &body).await;
                }
                if matches!(query.get("action"), Some("fill" | "copy")) {
                    let body = self.bodies.read(request).await?;
                    return Box::pin(volume_content::handle(self, &query, &caller, &body)).await;
                }
                if matches!(
                    query.get("action"),
                    Some("compare" | "edits" | "overwrite" | "list" | "inspect" | "writes")
                ) {
                    let body = self.bodies.read(request).await?;
                    return volumes::compare(self, &query, &caller, &body).await;
                }
                volumes::change(self, &query, &caller).await
            }
            Route::Prometheus if route_match.rest.is_empty() => self.prometheus(&caller).await,
            Route::Prometheus | Route::Absent => Err(NoRoute::Unknown.into()),
        }
    }

    /// Checks that the client may use the route. A direct client is authenticated here; for a request through the
    /// master, `client` has what the master found out.
    fn admit(
        &self,
        request: &Request<RequestBody>,
        route: Option<Route>,
        client: Option<ClientRights>,
        connection: &ConnectionHandle,
    ) -> Result<Caller, ErrorResponse> {
        match client {
            None => self.admit_direct(request, route, connection),
            Some(client) => self.admit_through_master(request, route, client),
        }
    }

    /// Authenticates a client that calls the agent itself, and counts the request against its rate limit.
    fn admit_direct(
        &self,
        request: &Request<RequestBody>,
        route: Option<Route>,
        connection: &ConnectionHandle,
    ) -> Result<Caller, ErrorResponse> {
        // Reading the audit log needs credentials even if only the read-write realm is protected.
        let realm = if route == Some(Route::Audit) && !self.guard.protects(READONLY) {
            Some(READWRITE)
        } else {
            route.and_then(Route::realm)
        };
        let mut principal = self
            .guard
            .admit(request, realm, |listed: &str| disables_route(listed, route))
            .map_err(serving::refusals::unauthenticated)?;

        // Mesos ignores credentials in a realm that requires none. Grants need them there, too.
        let is_open = self.context.policy.now().grants.is_open();
        if principal.is_none() && !is_open {
            principal = self.guard.optional_principal(request.headers());
        }

        let caller = Caller::of(principal, connection.peer().ip());
        audit::set_caller(&caller);
        if !matches!(route, Some(Route::Executor | Route::Health | Route::Images)) {
            self.limits.admit(caller.principal.as_deref(), connection.peer().ip())?;
        }
        Ok(caller)
    }

    /// Checks the rights that the master reports for a client. The master has counted the request against its limit.
    fn admit_through_master(
        &self,
        request: &Request<RequestBody>,
        route: Option<Route>,
        client: ClientRights,
    ) -> Result<Caller, ErrorResponse> {
        audit::set_tunneled_caller(&client.caller);
        self.guard.admit(request, None, |listed: &str| disables_route(listed, route))?;
        let refused = |why: &str| Err(ErrorResponse::new(StatusCode::FORBIDDEN, why));
        if route == Some(Route::Executor) {
            return refused("Executors must call their local agent directly, not through the master");
        }
        let realm = route.and_then(Route::realm);
        if realm == Some(READWRITE) && !client.may_write {
            return refused("This request has read-only access");
        }
        if realm.is_some_and(|realm| self.guard.protects(realm)) && !client.authenticated {
            return refused(
                "This agent requires authentication, but its master doesn't: start the master with --authenticate_http_readonly \
                 and --authenticate_http_readwrite",
            );
        }
        Ok(client.caller)
    }

    /// Handles a request for a page that only agents have. Mesos: accepts any method.
    async fn page(
        &self,
        page: Page,
        query: &Query,
        caller: &Caller,
    ) -> Result<Response<Body>, ErrorResponse> {
        let callback = jsonp::callback(query).map_err(bad_request)?;
        let json = match page {
            Page::State => {
                let permit = self.encoders.permit().await;
                return Ok(permit.held_by(jsonp::response(callback.as_deref(), self.state(caller).await?)));
            }
            Page::Containers => usage::containers(self, query, caller).await?,
            Page::History => usage::history(self, query, caller).await?,
            Page::Statistics => {
                self.statistics_rate.acquire().await;
                usage::statistics(self, query, caller).await?
            }
            // The page shows only image pulls: other launch steps have deadlines of seconds.
            Page::Containerizer => {
                let pulls = self.context.images.pulls();
                json!({ "pending": pulls.iter().map(pending).collect::<Vec<_>>() }).to_string().into_bytes()
            }
        };
        Ok(jsonp::response(callback.as_deref(), json))
    }

    async fn state(&self, caller: &Caller) -> Result<Vec<u8>, ErrorResponse> {
        let view = self.view(caller).await?.visible(View::visible_to);
        let about = self.about.clone();
        let paths = self.context.paths.clone();
        let master = self.context.master.borrow().as_ref().map(|master| master.host.clone());
        blocking(move || state::json(&about, &view, &paths, master.as_deref())).await
    }

    async fn prometheus(&self, caller: &Caller) -> Result<Response<Body>, ErrorResponse> {
        let view = self.view(caller).await?;
        let mut snapshot = metrics::snapshot(&self.about, &view, &self.context);
        // Usage of each container, which Mesos' own keys don't have.
        self.recent_usage.add_to(self, &view, &mut snapshot).await;
        let text = snapshot.prometheus(metrics::descriptions::DESCRIPTIONS);
        Ok(with_type(StatusCode::OK, PROMETHEUS, text.into()))
    }

    /// The current state, unfiltered, with the client's rights. Filter it with [`ClientView::visible`] before listing it.
    async fn view(&self, caller: &Caller) -> Result<ClientView, ErrorResponse> {
        self.need_recovered()?;
        let view = self.context.reader.view().await.ok_or_else(containers::agent_ending)?;
        tracing::trace!("reading the state for {}", caller.name);
        Ok(ClientView::new(view, self.context.policy.now().rights(caller.subject())))
    }

    /// Mesos: 503 while the agent recovers.
    fn need_recovered(&self) -> Result<(), ErrorResponse> {
        match *self.about.recovery.borrow() {
            Some(_) => Ok(()),
            None => {
                Err(ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, "Agent has not finished recovery"))
            }
        }
    }
}

/// Whether a path that a firewall rule lists disables `route`.
fn disables_route(listed_path: &str, route: Option<Route>) -> bool {
    let Some(route) = route else { return false };
    serving::routes::find(ROUTES, PROCESS, listed_path)
        .is_ok_and(|listed| route.is_disabled_with(listed.route))
}

/// An image pull in progress. Mesos: the name of an operation, and its arguments as strings.
fn pending(pull: &ImagePull) -> Value {
    let run = &pull.run;
    json!({"operation": "pull", "args": {
        "framework_id": run.framework.as_str(),
        "task_id": run.task.as_str(),
        "container_id": run.container.as_str(),
        "image": pull.image,
        "bytes": pull.done.to_string(),
        "total_bytes": pull.total.to_string(),
    }})
}

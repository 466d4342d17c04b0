//! The HTTP server of the API: finds the route and the leader of each request, and has helpers for responses.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use api::ErrorCode;
use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, LOCATION, X_FRAME_OPTIONS, X_XSS_PROTECTION,
};
use http::{HeaderMap, HeaderName, StatusCode, Uri};
use model::Moment;
use model::history::Author;
use scheduling::{ApiContext, MasterClient, RequestTarget, metrics, subject_of, with_body, with_warnings};
use security::access::{AccessRecord, Rights};
use serde::Serialize;
use serde_json::{Value, json};
use serving::clock;
use serving::server::ConnectionHandle;

use super::Refusal;
use super::events::group_of;
use super::parameters::Parameters;
use super::permissions::{masked, visible};
use super::routes::Route;
use super::schema::{Cluster, read_body};
use crate::logic::{self, Accepted, Change, PathId, RequestError, View};
use crate::service::{Config, LeaderHandle};

/// Response header with the id of the deployment that a request started.
const DEPLOYMENT: HeaderName = HeaderName::from_static("marathon-deployment-id");
const LEADER: HeaderName = HeaderName::from_static("x-marathon-leader");
const JSON: &str = "application/json";
/// Maximum attempts of a change that conflicts with concurrent ones.
const MAX_TRIES: usize = 10;

pub(crate) struct Api {
    pub(super) cluster: Cluster,
    pub(super) config: Config,
    pub(super) started: model::Instant,
    pub(super) context: ApiContext<LeaderHandle>,
}

/// A request that the leader handles.
pub(super) struct ApiRequest {
    pub method: http::Method,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub parameters: Parameters,
    pub body: Bytes,
    pub client: ConnectionHandle,
    pub rights: Rights,
    /// All grants, for their workload policies.
    pub grants: Arc<AccessRecord>,
    pub leader: LeaderHandle,
    pub now: Moment,
    pub master: MasterClient,
    /// Warnings about the images of apps. They become headers of the response.
    pub warnings: Arc<Mutex<BTreeSet<(PathId, String)>>>,
}

impl Api {
    pub(crate) fn router(config: Config, context: ApiContext<LeaderHandle>) -> Router {
        // Agents don't support the other features yet.
        let cluster = Cluster {
            role: config.service.role.clone(),
            default_network: config.default_network.clone(),
            ..Cluster::default()
        };
        let api = Api { cluster, config, started: clock::now().instant, context };
        Router::new().fallback(handle).with_state(Arc::new(api))
    }

    /// The leader's address as it is shown to clients.
    pub(super) fn known_leader(&self) -> Option<String> {
        self.context.leadership.known_leader().map(|leader| leader.shown().to_string())
    }

    /// Authorizes and answers a request, or passes it on to the leader if its route needs the leader's state.
    async fn respond(
        self: &Arc<Self>,
        client: ConnectionHandle,
        request: Request,
    ) -> Result<Response, Refusal> {
        let route = Route::read(request.uri().path()).ok_or_else(|| Refusal::new(404, "URI not found"))?;

        // Every process answers these routes itself, leader or not.
        let local_response = match route {
            Route::Ping => Some(Ok(ping(request.headers()))),
            Route::Metrics => Some(Ok(ok(&metrics::to_json("4.0.0", &self.gauges())))),
            Route::Prometheus => Some(Ok(metrics::prometheus(&self.gauges()))),
            Route::Leader if request.method() == http::Method::GET => Some(self.show_leader()),
            _ => None,
        };

        let (subject, check) = (subject_of(&request), route.check(request.method()));
        if route == Route::Audit {
            return Ok(self.context.permissions.show_audit_log(request).await?);
        }
        if let Some(response) = local_response {
            self.context.permissions.admit(subject, check).await?;
            return response;
        }

        let is_proxied = request.headers().contains_key("x-forwarded-for");
        let leader = match self.context.request_target().await? {
            Some(RequestTarget::Local(leader)) => leader,
            // Marathon: event streams are not forwarded. But the clients of a gateway can't reach the leader's port.
            Some(RequestTarget::Remote(leader)) if route == Route::Events && !is_proxied => {
                let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
                let location = format!("{}://{}{path}", self.config.service.scheme(), leader.shown());
                return Ok(with_location(StatusCode::FOUND.into_response(), &location));
            }
            Some(RequestTarget::Remote(leader)) => {
                return Ok(self.context.forward(&leader, &client, request).await?);
            }
            None => return Err(Refusal::new(502, "Could not determine the current leader")),
        };
        let rights = self.context.permissions.admit(subject, check).await?;

        let (head, body) = with_body(request).await?.into_parts();
        let parameters = Parameters::parse(head.uri.query().unwrap_or_default());
        let (method, uri, headers, now) = (head.method, head.uri, head.headers, clock::now());
        let grants = self.context.permissions.current_grants();
        let request = ApiRequest {
            method,
            uri,
            headers,
            parameters,
            body,
            client,
            rights,
            grants,
            leader,
            now,
            master: self.context.master.clone(),
            warnings: Arc::default(),
        };
        request.check_path(&route)?;

        // The handler fills the shared set of image warnings. A dry run has them in its body instead of the headers.
        let warnings = if request.is_dry_run() { Arc::default() } else { request.warnings.clone() };
        let response = self.handle_on_leader(request, route).await?;
        let texts =
            warnings.lock().map(|entries| entries.iter().map(|(id, text)| format!("{id}: {text}")).collect());
        Ok(with_warnings(response, texts.unwrap_or_default()))
    }
}

async fn handle(State(api): State<Arc<Api>>, client: ConnectionHandle, request: Request) -> Response {
    let mut response = api.respond(client, request).await.unwrap_or_else(IntoResponse::into_response);
    let headers = response.headers_mut();
    for (name, value) in [
        (CACHE_CONTROL, "no-cache, no-store, must-revalidate"),
        (X_FRAME_OPTIONS, "DENY"),
        (X_XSS_PROTECTION, "1; mode=block"),
    ] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    let leader = api.known_leader().map(|leader| format!("{}://{leader}", api.config.service.scheme()));
    if let Some(Ok(leader)) = leader.map(HeaderValue::try_from) {
        headers.insert(LEADER, leader);
    }
    response
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = json_response(status, &self.body);
        if let Some(code) = self.code {
            response.headers_mut().insert(ErrorCode::HEADER, HeaderValue::from_static(code.name()));
        }
        response
    }
}

/// A response with JSON. Long lists are serialized directly, without a tree of values.
pub(super) fn json_response(status: StatusCode, body: &impl Serialize) -> Response {
    let text = serde_json::to_string(body).expect("responses have text keys and finite numbers");
    (status, [(CONTENT_TYPE, JSON)], text).into_response()
}

pub(super) fn ok(body: &impl Serialize) -> Response {
    json_response(StatusCode::OK, body)
}

/// 200 with JSON that is already serialized.
pub(super) fn ok_text(json: Vec<u8>) -> Response {
    (StatusCode::OK, [(CONTENT_TYPE, JSON)], json).into_response()
}

/// Marathon's response to a change: the id and version of its deployment.
pub(super) fn deployment(status: StatusCode, accepted: &Accepted) -> Response {
    let response =
        json_response(status, &json!({"version": accepted.version, "deploymentId": accepted.deployment}));
    with_deployment(response, accepted)
}

/// Adds the deployment's id to the response's headers.
pub(super) fn with_deployment(mut response: Response, accepted: &Accepted) -> Response {
    let id = accepted.deployment.and_then(|id| HeaderValue::try_from(id.to_string()).ok());
    response.headers_mut().extend(id.map(|id| (DEPLOYMENT, id)));
    response
}

/// Adds the path of the created resource to the response's headers.
pub(super) fn with_location(mut response: Response, path: &str) -> Response {
    response.headers_mut().extend(HeaderValue::try_from(path).ok().map(|path| (LOCATION, path)));
    response
}

/// Marathon: `pong`, in quotes for clients that accept only JSON.
fn ping(headers: &HeaderMap) -> Response {
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("*/*");
    if accepted.contains(JSON) && !accepted.contains("text/") && !accepted.contains("*/*") {
        return ok(&json!("pong"));
    }
    ([(CONTENT_TYPE, "text/plain")], "pong").into_response()
}

impl ApiRequest {
    /// The part of the state that the client may see. Only reads get masks: a change of a group repeats the definitions
    /// that it keeps, and its response shows only those that the client may edit.
    pub(super) fn view(&self) -> Arc<View> {
        let view = visible(self.leader.event_loop.view(), &self.rights);
        if self.method.is_safe() { masked(view, &self.rights) } else { view }
    }

    /// The client, with the git commit that it states.
    pub(super) fn author(&self) -> Author {
        Author::new(self.rights.subject().name.as_deref(), self.parameters.get("commit").unwrap_or_default())
    }

    pub(super) fn json(&self) -> Result<Value, Refusal> {
        read_body(&self.body)
    }

    /// Sends a request to the scheduler, and waits until its changes are on disk.
    pub(super) async fn submit(&self, request: logic::Request) -> Result<Accepted, Refusal> {
        self.check_request(&request)?;
        Ok(self.leader.event_loop.request(request).await??)
    }

    /// Submits a change that needs no admission checks. Retries if the state changes concurrently.
    pub(super) async fn change(
        &self,
        force: bool,
        make: &(dyn Fn(&View) -> Result<Change, Refusal> + Sync),
    ) -> Result<Accepted, Refusal> {
        let mut tries = 0;
        loop {
            tries += 1;
            let change = make(&self.view())?;
            if let Some(accepted) = self.submit_change(force, change, tries).await? {
                return Ok(accepted);
            }
        }
    }

    /// Sends a change to the scheduler. `None` means that its apps changed concurrently, and the caller must retry.
    pub(super) async fn submit_change(
        &self,
        force: bool,
        change: Change,
        tries: usize,
    ) -> Result<Option<Accepted>, Refusal> {
        self.check_change(&change)?;
        if self.parameters.is_set("keepInstances", false) {
            return Ok(Some(self.leader.event_loop.request(logic::Request::ChangeFiles(change)).await??));
        }

        let group = group_of(&change);
        let awaits_ports = self.parameters.is_set("awaitPorts", false);
        let start_periods = self.parameters.start_periods();
        let stop_timeout = self.parameters.stop_timeout();
        let change =
            Change { force, awaits_ports, start_periods, stop_timeout, author: self.author(), ..change };
        match self.leader.event_loop.request(logic::Request::Change(change)).await? {
            Ok(accepted) => Ok(Some(accepted)),
            Err(RequestError::Changed(_)) if tries < MAX_TRIES => Ok(None),
            Err(error) => {
                let refusal = Refusal::from(error);
                self.publish_group_failure(&group, &refusal);
                Err(refusal)
            }
        }
    }
}

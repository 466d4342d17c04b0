//! The HTTP server of the API: finds the route and the leader of each request, and has helpers for responses.

use std::sync::Arc;

use api::ErrorCode;
use axum::Router;
use axum::extract::{Request, State as Shared};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, LOCATION, RETRY_AFTER};
use http::{Method, StatusCode};
use model::Instant;
use scheduling::{ApiContext, LoopHandle, RequestTarget, metrics, subject_of, with_body};
use security::access::{AccessRecord, Rights};
use serde_json::{Value, json};
use serving::clock;
use serving::server::ConnectionHandle;
use wire::query::Query;

use super::Refusal;
use super::permissions::visible;
use super::routes::Route;
use crate::logic::{self, State, Time, View};
use crate::service::Config;

pub(crate) struct Api {
    pub(super) config: Config,
    pub(super) started: Instant,
    pub(super) context: ApiContext<LoopHandle<State>>,
}

/// A request that the leader handles.
pub(super) struct ApiRequest {
    pub method: Method,
    pub parameters: Query,
    pub body: Bytes,
    pub rights: Rights,
    /// All grants, for their workload policies.
    pub grants: Arc<AccessRecord>,
    pub leader: LoopHandle<State>,
    pub now: Time,
}

impl Api {
    pub(crate) fn router(config: Config, context: ApiContext<LoopHandle<State>>) -> Router {
        let api = Api { config, started: clock::now().instant, context };
        Router::new().fallback(handle).with_state(Arc::new(api))
    }

    /// Authorizes and answers a request, or forwards it to the leader if its route needs the leader's state.
    async fn respond(&self, client: ConnectionHandle, request: Request) -> Result<Response, Refusal> {
        let route = Route::read(request.uri().path())
            .ok_or_else(|| Refusal::new(404, "there is no endpoint at this path"))?;
        if route.may_succeed_without_job() {
            serving::audit::set_default_path(security::access::Path::root());
        }

        // Every process answers these routes itself, leader or not.
        let local_response = match route {
            Route::Ping => Some(Ok(text("pong"))),
            Route::Metrics => Some(Ok(ok(&metrics::to_json("3.0.0", &self.gauges())))),
            Route::Prometheus => Some(Ok(metrics::prometheus(&self.gauges()))),
            Route::Leader => Some(self.show_leader()),
            Route::Start if request.method().is_safe() => {
                let page = self.config.service.start_page(request.headers(), "/v1/scheduler/jobs");
                Some(Ok((StatusCode::FOUND, [(LOCATION, page)]).into_response()))
            }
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

        let leader = match self.context.request_target().await? {
            Some(RequestTarget::Local(leader)) => leader,
            Some(RequestTarget::Remote(leader)) => {
                return Ok(self.context.forward(&leader, &client, request).await?);
            }
            None => return Err(Refusal::new(503, "there is no leader at the moment; try again")),
        };
        let rights = self.context.permissions.admit(subject, check).await?;
        if route == Route::Info {
            return Ok(self.info(&leader));
        }

        let (head, body) = with_body(request).await?.into_parts();
        let parameters = Query::parse(head.uri.query().unwrap_or_default());
        let request = ApiRequest {
            method: head.method,
            parameters,
            body,
            rights,
            grants: self.context.permissions.current_grants(),
            leader,
            now: clock::now().wall.into(),
        };

        if request.method != Method::GET && request.method != Method::HEAD {
            return self.change(&request, route).await;
        }
        self.context.build_large_response(move || request.show(&route)).await
    }

    /// `GET /leader`
    fn show_leader(&self) -> Result<Response, Refusal> {
        let leader = self.context.leadership.known_leader().map(|leader| leader.shown().to_string());
        let leader =
            leader.ok_or_else(|| Refusal::new(503, "there is no leader at the moment; try again"))?;
        Ok(ok(&json!({"leader": leader})))
    }

    /// `GET /info`. `problem` is present only if there is one.
    fn info(&self, leader: &LoopHandle<State>) -> Response {
        let mut info = json!({
            "name": "chronos",
            "version": env!("CARGO_PKG_VERSION"),
            "frameworkId": leader.view().framework.as_ref().map(|id| id.as_str()),
            "master": self.config.service.master.to_string(),
        });
        if let Some(problem) = leader.problem() {
            info["problem"] = problem.into();
        }
        ok(&info)
    }
}

async fn handle(Shared(api): Shared<Arc<Api>>, client: ConnectionHandle, request: Request) -> Response {
    let mut response = api.respond(client, request).await.unwrap_or_else(IntoResponse::into_response);
    let headers = response.headers_mut();
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache, no-store, must-revalidate"));
    response
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = json_response(status, &self.body());
        if let Some(code) = self.code {
            response.headers_mut().insert(ErrorCode::HEADER, HeaderValue::from_static(code.name()));
        }
        if status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("5"));
        }
        response
    }
}

/// A JSON response in one line: chronos-sync reads only the first.
fn json_response(status: StatusCode, body: &Value) -> Response {
    (status, [(CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

pub(super) fn ok(body: &Value) -> Response {
    json_response(StatusCode::OK, body)
}

pub(super) fn text(body: impl Into<String>) -> Response {
    let body: String = body.into();
    ([(CONTENT_TYPE, "text/plain")], body).into_response()
}

impl ApiRequest {
    /// The part of the state that the client may see.
    pub(super) fn view(&self) -> Arc<View> {
        visible(self.leader.view(), &self.rights)
    }

    /// Sends a request to the scheduler, and waits until its changes are on disk.
    pub(super) async fn submit(&self, request: logic::Request) -> Result<(), Refusal> {
        self.check_request(&request)?;
        self.leader.request(request).await?.map_err(Refusal::from)
    }
}

//! `/traffic`: gateways report the requests of apps, and users read the sums for an app.
//!
//! The figures are kept only in the leader's memory, so they start again after a failover.

mod history;

use std::time::Instant;

use http::{Method, StatusCode};
use locking::lock;
use model::traffic::TrafficReport;
use security::Caller;
use security::access::{Action, Object, Path};
use serde_json::json;

use super::{
    Api, ErrorResponse, HttpRequest, HttpResult, bad_request, empty, is_read, json_response, not_allowed,
    query_of,
};
use crate::logic::Event;

pub use history::TrafficHistory;

pub async fn handle(api: &Api, request: HttpRequest, caller: &Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    if is_read(request.method()) {
        return read(api, &request, caller);
    }
    if request.method() != Method::POST {
        return Err(not_allowed(request.method(), "GET, POST"));
    }
    api.require_gateway(&request, caller)?;
    // Reports would crowd all other entries out of the audit log.
    serving::audit::set_is_change(false);
    let example = r#"{"gateway": "10.0.0.1:8000", "number": 0, "apps": []}"#;
    let report: TrafficReport = api.read_json(request, example).await?;
    lock(&api.traffic).record(Instant::now(), &report);
    if !report.apps.is_empty() {
        api.handle.send(Event::Requests(report.apps)).await.map_err(super::stopped)?;
    }
    Ok(empty(StatusCode::OK))
}

impl Api {
    /// As for `/isolation/ingress`, the role view is enough for a separate gateway, but not for a user's request that it
    /// passes on. The gateways of `tepui server` have all roles.
    pub(super) fn require_gateway(
        &self,
        request: &HttpRequest,
        caller: &Caller,
    ) -> Result<(), ErrorResponse> {
        if self.about.config.servers.is_some() || request.headers().contains_key("x-forwarded-for") {
            self.policy().require(&caller.subject(), Action::ChangeNetworks, &Object::cluster())?;
        }
        Ok(())
    }
}

fn read(api: &Api, request: &HttpRequest, caller: &Caller) -> HttpResult {
    let query = query_of(request.uri());
    let path = query.get("path").ok_or_else(|| bad_request("Expecting an app, such as ?path=/shop/web"))?;
    let path = Path::parse(path.trim()).map_err(bad_request)?;
    let name = path.to_string();
    api.policy().require(&caller.subject(), Action::ViewApp, &Object::at(path))?;
    let servers = api.about.config.servers.as_ref().map_or_else(Vec::new, |servers| servers.borrow().clone());
    let traffic = lock(&api.traffic).app_traffic(Instant::now(), &name, &servers);
    Ok(json_response(&json!(traffic)))
}

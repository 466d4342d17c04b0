//! Requests about the scheduler itself: leader, launch queue and deployments.

use std::collections::BTreeMap;

use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use security::access::{Action, Path, PathPolicy};
use serde_json::json;
use wire::query::decode;

use super::Refusal;
use super::server::{Api, ApiRequest, deployment, ok};
use crate::logic::{DeploymentId, PathId, Request};
use crate::service::Config;

/// The version reported to clients: that of the Marathon whose API this is. Some clients require a minimum version.
const VERSION: &str = "1.8.222";

impl Api {
    /// `GET /v2/leader`
    pub(super) fn show_leader(&self) -> Result<Response, Refusal> {
        let leader = self.known_leader().ok_or_else(|| Refusal::new(404, "There is no leader"))?;
        Ok(ok(&json!({"leader": leader})))
    }

    /// `GET /v2/info`. Marathon's Python client fails on unknown keys, so only `?embed=problem` adds the key `problem`.
    /// Without it, people find the same sentence among the `features`, which clients take as they are.
    /// `?policyOf=ID` adds the workload policy of an app as `policy`.
    pub(super) fn info(&self, request: &ApiRequest) -> Response {
        let Config { service, settings, default_network, .. } = &self.config;
        let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let local_address = self.context.leadership.own_address();
        let problem = request.leader.event_loop.problem();
        // Marathon reports one port for HTTP and one for HTTPS.
        let port = |scheme: &str| {
            if service.scheme() == scheme { local_address.map(|local| local.address.port) } else { None }
        };

        let marathon_config = json!({
            "checkpoint": true,
            "default_network_name": default_network,
            "task_launch_timeout": millis(settings.launch_timeout),
            "executor": "//cmd",
            "failover_timeout": service.failover_timeout.as_secs(),
            "features": problem.iter().collect::<Vec<_>>(),
            "framework_name": service.framework_name,
            "ha": service.zk.is_some(),
            "hostname": local_address.map(|local| &local.hostname),
            "local_port_min": settings.service_ports.start(),
            "local_port_max": u32::from(*settings.service_ports.end()) + 1,
            "master": service.master.to_string(),
            "mesos_leader_ui_url": self.master_url(),
            "mesos_role": service.role,
            "mesos_user": service.user,
            "webui_url": service.webui_url,
        });

        let mut info = json!({
            "name": "marathon",
            "version": VERSION,
            "buildref": concat!("tepui-", env!("CARGO_PKG_VERSION")),
            "elected": true,
            "leader": self.known_leader(),
            "frameworkId": request.view().framework.as_ref().map(|id| id.as_str()),
            "marathon_config": marathon_config,
            "zookeeper_config": {
                "zk": service.zk.as_ref().map(ToString::to_string),
                "zk_session_timeout": millis(service.zk_session_timeout),
            },
            "http_config": {"http_port": port("http"), "https_port": port("https")},
        });

        if request.parameters.all("embed").any(|embed| embed == "problem")
            && let Some(problem) = problem
        {
            info["problem"] = problem.into();
        }
        if request.parameters.all("embed").any(|embed| embed == model::overview::STOP_TIMEOUT_PARAMETER) {
            info[model::overview::STOP_TIMEOUT_PARAMETER] = true.into();
        }
        if let Some(id) = request.parameters.get("policyOf").map(PathId::new)
            && request.require(Action::ViewApp, &id).is_ok()
            && let Some(restrictions) = request.grants.restrictions_at(&Path::of(id.as_str()))
        {
            info["policy"] = json!(PathPolicy::from(restrictions));
        }
        ok(&info)
    }

    /// `DELETE /v2/deployments/{id}`: rolls the deployment back, or with `force` stops it and leaves everything as it
    /// is.
    pub(super) async fn end_deployment(&self, request: &ApiRequest, id: &str) -> Result<Response, Refusal> {
        let missing = |_| Refusal::new(404, format!("DeploymentPlan {id} does not exist"));
        let id: DeploymentId = id.parse().map_err(missing)?;
        if request.parameters.is_set("force", false) {
            request.submit(Request::Cancel(id)).await?;
            return Ok(StatusCode::ACCEPTED.into_response());
        }
        // The refusals of the other checks name apps, so the permission comes first.
        request.check_request(&Request::RollBack(id, request.author()))?;
        self.check_rollback(request, &id).await?;
        let accepted = request.submit(Request::RollBack(id, request.author())).await?;
        Ok(deployment(StatusCode::OK, &accepted))
    }

    /// The URL of the master's web page, for links from Marathon's.
    fn master_url(&self) -> Option<String> {
        let leader_url =
            || Some(format!("{}://{}/", self.config.service.scheme(), self.context.master.leader()?.shown()));
        self.config.master_url.clone().or_else(leader_url)
    }
}

impl ApiRequest {
    /// `DELETE /v2/leader`. Marathon: with `backup` or `restore`, the next leader writes or reads an archive at that URL.
    pub(super) async fn abdicate(&self) -> Result<Response, Refusal> {
        // `parameters` lacks those whose values can't be decoded.
        let mut names = self
            .uri
            .query()
            .unwrap_or_default()
            .split('&')
            .filter_map(|pair| decode(pair.split('=').next()?, true));
        if let Some(name) = names.find(|name| name == "backup" || name == "restore") {
            let why = format!(
                "The parameter '{name}' is not supported, and the leader is unchanged. Use `tepui backup` and \
                 `tepui restore`, or for a separate Marathon `GET /v2/groups` and `tepui marathon import`"
            );
            return Err(Refusal::new(422, why));
        }

        self.leader.event_loop.abdicate().await;
        Ok(ok(&json!({"message": "Leadership abdicated"})))
    }

    /// `GET /v2/queue`. Marathon always lists all apps and pods; here `id` selects some, as in `/v2/apps`. Clients fail
    /// on unknown keys, so explanations are included only on request.
    pub(super) fn queue(&self) -> Response {
        let embeds = |name: &str| self.parameters.all("embed").any(|embed| embed == name);
        let id_part = self.parameters.get("id").unwrap_or_default().to_lowercase();
        let view = self.view();
        let queue = view.queue(self.now, &id_part, embeds("lastUnusedOffers"));
        if !embeds("explanation") {
            return ok(&BTreeMap::from([("queue", queue)]));
        }
        let explained = queue.items().map(|mut item| {
            let definition = item.get("app").or(item.get("pod"));
            let id = definition.and_then(|definition| definition["id"].as_str());
            let id = PathId::new(id.unwrap_or_default());
            item["explanation"] = json!(self.explanation(&id));
            item
        });
        ok(&json!({"queue": explained.collect::<Vec<_>>()}))
    }

    /// `DELETE /v2/queue/{id}/delay`
    pub(super) async fn reset_delay(&self, id: &PathId) -> Result<Response, Refusal> {
        self.submit(Request::ResetDelay(id.clone())).await?;
        Ok(StatusCode::NO_CONTENT.into_response())
    }
}

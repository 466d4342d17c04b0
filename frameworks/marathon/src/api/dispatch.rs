//! Calls the function that handles each route.

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use http::{Method, StatusCode};
use model::AgentId;
use serde_json::json;
use tokio::runtime::Handle;

use super::Refusal;
use super::change::{restart_app, restart_pod, update_app, update_pod};
use super::logging::log_level;
use super::routes::{PodPart, Route};
use super::schema::{APP, POD};
use super::server::{Api, ApiRequest, ok, with_location};
use crate::logic::PathId;

/// Whether the response may be large or take long to compute. Only for requests whose handlers don't wait, or only for
/// the master's answer about networks.
fn is_long(request: &ApiRequest, route: &Route) -> bool {
    let is_read = request.method == Method::GET || request.method == Method::HEAD;
    match route {
        Route::AppsBelow(_) | Route::Tasks | Route::TasksBelow(_) => is_read,
        Route::GroupApps(_) | Route::GroupVersions(_) | Route::GroupVersion(..) => is_read,
        Route::Pods | Route::PodStatuses | Route::Secrets => is_read,
        Route::Queue | Route::Deployments | Route::Overview | Route::Problems | Route::Volumes => is_read,
        Route::Apps | Route::Group(_) => is_read || request.is_dry_run(),
        Route::App(_) | Route::Pod(..) => request.is_dry_run(),
        _ => false,
    }
}

fn method_not_allowed() -> Refusal {
    Refusal::new(405, "Method Not Allowed")
}

impl Api {
    /// Handles a request on the leader. Large responses are written on threads of their own, a few at a time, so that
    /// they don't delay the scheduler.
    pub(super) async fn handle_on_leader(
        self: &Arc<Self>,
        request: ApiRequest,
        route: Route,
    ) -> Result<Response, Refusal> {
        if !is_long(&request, &route) {
            return self.dispatch(&request, route).await;
        }
        let api = self.clone();
        let runtime = Handle::current();
        let result =
            self.context.build_large_response(move || runtime.block_on(api.dispatch(&request, route))).await;
        // The worker thread can't reach the audit entry, so its path is set here. An entry without a path would
        // hide a refused dry run from the team.
        if let Err(refusal) = &result
            && let Some(id) = refusal.object.as_ref().map(PathId::as_str).or(refusal.body["id"].as_str())
        {
            serving::audit::set_target([id]);
            serving::audit::add_paths([security::access::Path::of(id)]);
        }
        result
    }

    async fn dispatch(&self, request: &ApiRequest, route: Route) -> Result<Response, Refusal> {
        let method = match request.method.as_str() {
            "HEAD" => "GET",
            other => other,
        };
        if method != "GET"
            && let Some(response) = self.try_request(request, method, &route).await?
        {
            return Ok(response);
        }
        if let Some(response) = self.pod_as_app(request, method, &route).await {
            return response;
        }

        match (method, &route) {
            ("GET", Route::Apps) => request.list_apps(),
            ("POST", Route::Apps) => self.create_app(request).await,
            ("PUT" | "PATCH", Route::Apps) => self.update_apps(request).await,
            ("GET", Route::App(id)) => request.show_app(id),
            ("PUT" | "PATCH" | "POST", Route::App(id)) if request.is_dry_run() => {
                let update = request.update();
                self.try_update(request, id, &APP, |view, cluster, body| {
                    update_app(view, cluster, id, body, update)
                })
                .await
            }
            ("PUT" | "PATCH", Route::App(id)) => self.update_app(request, id).await,
            ("DELETE", Route::App(id)) => request.delete_app(id).await,
            ("POST", Route::Restart(id)) => self.restart(request, id, restart_app).await,
            ("GET", Route::AppsBelow(group)) => Ok(ok(&json!({"*": request.apps_below(group)?}))),
            ("GET", Route::AppVersions(id)) => request.app_versions(id),
            ("GET", Route::AppVersion(id, version)) => request.app_version(id, version),

            ("GET", Route::AppTasks(id)) => request.app_tasks(id),
            ("GET", Route::TasksBelow(group)) => request.tasks_below(group),
            ("DELETE", Route::AppTasks(id)) => request.kill_app_tasks(id).await,
            ("DELETE", Route::AppTask(id, task)) => request.kill_task(id, task).await,
            ("GET", Route::Tasks) => Ok(request.list_tasks()),
            ("POST", Route::KillTasks) => request.kill_tasks().await,

            ("GET", Route::Group(id)) => request.show_group(id),
            ("POST", Route::Group(id)) => self.create_group(request, id).await,
            ("PUT", Route::Group(id)) => self.update_group(request, id).await,
            ("PATCH", Route::Group(id)) => self.patch_group(request, id).await,
            ("DELETE", Route::Group(id)) => request.delete_group(id).await,
            ("GET", Route::GroupApps(id)) => Ok(request.group_apps(id)),
            ("GET", Route::GroupVersions(id)) => request.group_versions(id),
            ("GET", Route::GroupVersion(id, version)) => request.group_version(id, version),

            ("GET", Route::Overview) => Ok(request.overview(&self.silent_agents().await)),
            ("GET", Route::Problems) => {
                let (volumes, apps, advice) = tokio::join!(
                    self.stray_volumes(request),
                    self.cut_off_apps(request),
                    self.spread_advice(request)
                );
                Ok(request.problems([volumes, apps, advice].concat()))
            }
            ("GET", Route::Secrets) => Ok(request.secret_users()),
            ("GET", Route::Stack) => Ok(request.stack_status().await),
            ("GET", Route::Addresses) => self.addresses(request).await,
            ("GET", Route::Queue) => Ok(request.queue()),
            ("DELETE", Route::Delay(id)) => request.reset_delay(id).await,
            ("GET", Route::Moves(agent)) => {
                Ok(ok(&request.view().moves(request.now, &AgentId::new(agent.as_str()))))
            }
            ("GET", Route::Volumes) => Ok(self.list_volumes(request)),
            ("POST", Route::Volumes) => self.create_volumes(request).await,
            ("PUT", Route::Volumes) => self.adopt_volumes(request).await,
            ("GET", Route::Deployments) => Ok(ok(&request.view().deployments_json())),
            ("DELETE", Route::Deployment(id)) => self.end_deployment(request, id).await,

            ("GET", Route::Start) => {
                let page = self.config.service.start_page(&request.headers, "/v2/apps");
                Ok(with_location(StatusCode::FOUND.into_response(), page))
            }
            ("GET", Route::Info) => Ok(self.info(request)),
            ("DELETE", Route::Leader) => request.abdicate().await,
            ("GET", Route::Events) => Ok(self.events(request)),
            ("GET", Route::Logging) => Ok(log_level()),
            ("POST", Route::Logging) => request.set_log_level(),
            ("GET", Route::Plugins) => Ok(ok(&json!({"plugins": []}))),

            // Clients send a HEAD to find out whether there are pods.
            ("GET", Route::Pods) => Ok(request.list_pods()),
            ("POST", Route::Pods) => self.create_pod(request).await,
            ("GET", Route::PodStatuses) => Ok(request.pod_statuses()),
            (method, Route::Pod(id, part)) => self.dispatch_pod(request, method, id, part).await,
            _ => Err(method_not_allowed()),
        }
    }

    async fn dispatch_pod(
        &self,
        request: &ApiRequest,
        method: &str,
        id: &PathId,
        part: &PodPart,
    ) -> Result<Response, Refusal> {
        match (method, part) {
            ("GET", PodPart::Definition) => request.show_pod(id),
            ("PUT" | "POST", PodPart::Definition) if request.is_dry_run() => {
                self.try_update(request, id, &POD, |view, cluster, body| update_pod(view, cluster, id, body))
                    .await
            }
            ("PUT", PodPart::Definition) => self.update_pod(request, id).await,
            ("DELETE", PodPart::Definition) => request.delete_pod(id).await,
            ("GET", PodPart::Status) => request.pod_status(id),
            ("GET", PodPart::Versions) => request.pod_versions(id),
            ("GET", PodPart::Version(version)) => request.pod_version(id, version),
            ("DELETE", PodPart::Instances) => request.kill_pod_instances(id).await,
            ("DELETE", PodPart::Instance(instance)) => request.kill_pod_instance(id, instance).await,
            ("POST", PodPart::Restart) => self.restart(request, id, restart_pod).await,
            _ => Err(method_not_allowed()),
        }
    }
}

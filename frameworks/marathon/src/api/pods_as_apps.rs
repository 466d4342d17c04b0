//! Pods as apps: clients that send the header [`PODS_AS_APPS`] also find pods in `/v2/apps` and `/v2/tasks`, and can
//! use the operations that apps and pods have in common.

use axum::response::Response;
use http::StatusCode;
use model::overview::PODS_AS_APPS;
use serde_json::json;

use super::Refusal;
use super::change::{adjust_pod, restart_pod};
use super::json::Embed;
use super::routes::Route;
use super::schema::APP;
use super::server::{Api, ApiRequest, deployment, ok};
use crate::logic::{InstanceId, PathId};

impl Api {
    /// Handles a request about an app if its id is that of a pod and the client treats pods as apps.
    pub(super) async fn pod_as_app(
        &self,
        request: &ApiRequest,
        method: &str,
        route: &Route,
    ) -> Option<Result<Response, Refusal>> {
        if !request.treats_pods_as_apps() {
            return None;
        }
        let id = route.app()?;
        request.view().pod(id)?;

        Some(match (method, route) {
            ("GET", Route::App(_)) => Ok(request.show_as_app(id)),
            ("PUT" | "PATCH" | "POST", Route::App(_)) if request.is_dry_run() => {
                self.try_update(request, id, &APP, |view, _, body| adjust_pod(view, id, body)).await
            }
            ("PUT" | "PATCH", Route::App(_)) => self.adjust_pod(request, id).await,
            ("DELETE", Route::App(_)) => {
                request.remove_pod(id).await.map(|accepted| deployment(StatusCode::OK, &accepted))
            }
            ("POST", Route::Restart(_)) => self.restart(request, id, restart_pod).await,
            ("GET", Route::AppVersions(_)) => Ok(request.versions_as_app(id)),
            ("GET", Route::AppVersion(_, version)) => request.pod_version(id, version),
            ("DELETE", Route::AppTask(_, instance)) => request.kill_as_app(id, instance).await,
            _ => return None,
        })
    }

    async fn adjust_pod(&self, request: &ApiRequest, id: &PathId) -> Result<Response, Refusal> {
        let body = request.json()?;
        let accepted = self.change(request, &|view, _| adjust_pod(view, id, &body)).await?.accepted;
        request.publish_pod_change("pod_updated_event", id, &accepted);
        Ok(deployment(StatusCode::OK, &accepted))
    }
}

impl ApiRequest {
    pub(super) fn treats_pods_as_apps(&self) -> bool {
        let (name, value) = PODS_AS_APPS;
        self.headers.get(name).is_some_and(|header| header.as_bytes() == value.as_bytes())
    }

    fn show_as_app(&self, id: &PathId) -> Response {
        let embed = self.parameters.embed(Embed::SINGLE);
        self.one_app(self.view().as_app_json(self.now, id, embed).unwrap_or_default())
    }

    pub(super) fn versions_as_app(&self, id: &PathId) -> Response {
        let view = self.view();
        ok(&self.changes(&view, id).unwrap_or_else(|| json!({"versions": view.app_versions(id)})))
    }

    /// Kills an instance, by its own id or that of one of its tasks.
    async fn kill_as_app(&self, id: &PathId, name: &str) -> Result<Response, Refusal> {
        let instance = InstanceId::of_name(name).or_else(|| InstanceId::of_task(name));
        let (chosen, killed) = self.choose_instances(id, instance.into_iter().collect())?;
        if chosen.is_empty() {
            return Err(Refusal::new(404, format!("Task '{name}' does not exist")));
        }
        self.kill(chosen, &json!(killed)).await
    }
}

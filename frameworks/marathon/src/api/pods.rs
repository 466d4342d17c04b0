//! Requests about pods.

use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use scheduling::with_warnings;
use serde_json::{Value, json};

use super::Refusal;
use super::change::{create_pod, delete_pod, update_pod};
use super::networks::Applied;
use super::schema::{POD, read_instance_ids};
use super::server::{Api, ApiRequest, json_response, ok, with_deployment, with_location};
use crate::logic::{Accepted, InstanceId, PathId, Version};

impl Api {
    /// `POST /v2/pods`
    pub(super) async fn create_pod(&self, request: &ApiRequest) -> Result<Response, Refusal> {
        let body = request.json()?;
        let Applied { id, accepted, .. } =
            self.change(request, &|view, cluster| create_pod(view, cluster, &body)).await?;
        request.publish_pod_change("pod_created_event", &id, &accepted);
        let response = self.changed_pod(request, StatusCode::CREATED, &id, &accepted, &body).await;
        Ok(with_location(response, &format!("/v2/pods{id}")))
    }

    /// `PUT /v2/pods/{id}`
    pub(super) async fn update_pod(&self, request: &ApiRequest, id: &PathId) -> Result<Response, Refusal> {
        let body = request.json()?;
        let accepted =
            self.change(request, &|view, cluster| update_pod(view, cluster, id, &body)).await?.accepted;
        request.publish_pod_change("pod_updated_event", id, &accepted);
        Ok(self.changed_pod(request, StatusCode::OK, id, &accepted, &body).await)
    }

    /// Marathon's response to a new definition is the definition with its defaults.
    async fn changed_pod(
        &self,
        request: &ApiRequest,
        status: StatusCode,
        id: &PathId,
        accepted: &Accepted,
        body: &Value,
    ) -> Response {
        let view = request.view();
        // The pod may have been deleted already.
        let bare = || json!({"id": id, "version": accepted.version});
        let pod = view.pod(id).map_or_else(bare, |(_, goal)| view.pod_json(id, goal));
        let mut warnings = self.ignored(&view, &POD, body, std::slice::from_ref(id));
        warnings.extend(request.placement_warning(id).await);
        with_warnings(with_deployment(json_response(status, &pod), accepted), warnings)
    }
}

impl ApiRequest {
    pub(super) fn publish_pod_change(&self, name: &str, id: &PathId, accepted: &Accepted) {
        let client = self.client.peer().ip().to_string();
        self.publish(name, id, json!({"clientIp": client, "uri": self.uri.path()}));
        self.publish_group_change(&id.parent().unwrap_or_else(PathId::root), accepted);
    }

    /// `GET /v2/pods`
    pub(super) fn list_pods(&self) -> Response {
        let view = self.view();
        let pods = view.pods_below(&PathId::root()).map(|(id, _, goal)| view.pod_json(id, goal));
        ok(&pods.collect::<Vec<_>>())
    }

    /// `GET /v2/pods/::status`
    pub(super) fn pod_statuses(&self) -> Response {
        let view = self.view();
        let pods = view.pods_below(&PathId::root()).filter_map(|(id, ..)| view.pod_status(self.now, id));
        ok(&pods.collect::<Vec<_>>())
    }

    /// `GET /v2/pods/{id}`
    pub(super) fn show_pod(&self, id: &PathId) -> Result<Response, Refusal> {
        let view = self.view();
        let (_, goal) = view.pod(id).ok_or_else(|| Refusal::no_pod(id, None))?;
        Ok(ok(&view.pod_json(id, goal)))
    }

    /// `GET /v2/pods/{id}::status`
    pub(super) fn pod_status(&self, id: &PathId) -> Result<Response, Refusal> {
        let status = self.view().pod_status(self.now, id);
        Ok(ok(&status.ok_or_else(|| Refusal::no_pod(id, None))?))
    }

    /// `GET /v2/pods/{id}::versions`, also with `?embed=changes`
    pub(super) fn pod_versions(&self, id: &PathId) -> Result<Response, Refusal> {
        let view = self.view();
        view.pod(id).ok_or_else(|| Refusal::no_pod(id, None))?;
        Ok(ok(&self.changes(&view, id).unwrap_or_else(|| json!(view.app_versions(id)))))
    }

    /// `GET /v2/pods/{id}::versions/{version}`
    pub(super) fn pod_version(&self, id: &PathId, version: &str) -> Result<Response, Refusal> {
        let version: Version = version.parse().map_err(|error| Refusal::new(404, format!("{error}")))?;
        let pod = self.view().past_pod_json(id, version);
        Ok(self.past_version(id, version, pod.ok_or_else(|| Refusal::no_pod(id, Some(version)))?))
    }

    /// Deletes a pod and publishes the event. The callers differ only in their response.
    pub(super) async fn remove_pod(&self, id: &PathId) -> Result<Accepted, Refusal> {
        let accepted =
            self.change(self.parameters.is_set("force", false), &|view| delete_pod(view, id)).await?;
        self.publish_pod_change("pod_deleted_event", id, &accepted);
        Ok(accepted)
    }

    /// `DELETE /v2/pods/{id}`. Marathon: the location is the id of the deployment.
    pub(super) async fn delete_pod(&self, id: &PathId) -> Result<Response, Refusal> {
        let accepted = self.remove_pod(id).await?;
        let response = with_deployment(StatusCode::ACCEPTED.into_response(), &accepted);
        let deployment = accepted.deployment.map(|id| id.to_string());
        Ok(with_location(response, &deployment.unwrap_or_default()))
    }

    /// `DELETE /v2/pods/{id}::instances`. Marathon: ids of missing instances are ignored.
    pub(super) async fn kill_pod_instances(&self, id: &PathId) -> Result<Response, Refusal> {
        let (chosen, killed) = self.choose_instances(id, read_instance_ids(&self.json()?)?)?;
        self.kill(chosen, &json!(killed)).await
    }

    /// `DELETE /v2/pods/{id}::instances/{instance}`
    pub(super) async fn kill_pod_instance(&self, id: &PathId, name: &str) -> Result<Response, Refusal> {
        let chosen = read_instance_ids(&json!([name]))?;
        let (chosen, mut killed) = self.choose_instances(id, chosen)?;
        let missing = || Refusal::new(404, format!("Task '{name}' does not exist"));
        let killed = killed.pop().ok_or_else(missing)?;
        self.kill(chosen, &killed).await
    }

    /// The given instances that the pod has, and their JSON.
    pub(super) fn choose_instances(
        &self,
        id: &PathId,
        mut instances: Vec<InstanceId>,
    ) -> Result<(Vec<InstanceId>, Vec<Value>), Refusal> {
        let view = self.view();
        view.pod(id).ok_or_else(|| Refusal::no_pod(id, None))?;
        let json = |id: &InstanceId| match view.instances.get(id) {
            Some(instance) => Some(view.killed_instance(id, instance)),
            None => view.idle_reservation(id).map(|_| json!({"instanceId": id.name()})),
        };
        instances.retain(|instance| instance.app == *id && json(instance).is_some());
        let killed = instances.iter().filter_map(json).collect();
        Ok((instances, killed))
    }
}

//! Requests about tasks of apps. Marathon: tasks of pods appear only within their instances.

use axum::response::{IntoResponse as _, Response};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};
use model::TaskState;
use serde_json::{Value, json};

use super::schema::read_task_ids;
use super::server::{ApiRequest, deployment, ok};
use super::{Refusal, endpoints};
use crate::logic::{InstanceId, InstanceState, PathId, Request, View};

/// Whether the response is text. Marathon sends JSON to all clients that accept it.
fn wants_text(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let accepted =
        accepted.split(',').map(|media_range| media_range.split(';').next().unwrap_or_default().trim());
    let accepted: Vec<String> = accepted.map(str::to_ascii_lowercase).collect();
    let takes = |kind: &str| accepted.iter().any(|media_type| media_type == kind);
    takes("text/plain") && !["application/json", "application/*", "*/*"].iter().any(|kind| takes(kind))
}

/// Finds the instance by its task id, or by an id like `prod_web.instance-<uuid>._app.1`, which newer Marathons have.
fn instance_of(id: &str) -> Option<InstanceId> {
    let newer = ["instance-", "marathon-"].iter().find_map(|kind| id.split_once(&format!(".{kind}")));
    match newer {
        // The UUID is the first 36 characters.
        Some((app, rest)) => InstanceId::of_task(&format!("{app}.{}", rest.get(..36)?)),
        None => InstanceId::of_task(id),
    }
}

impl ApiRequest {
    fn tasks_of(&self, view: &View, apps: &[&PathId]) -> Response {
        if wants_text(&self.headers) {
            return self.endpoints(view, apps);
        }
        let tasks = apps.iter().flat_map(|id| view.tasks_json(self.now, id));
        ok(&json!({"tasks": tasks.collect::<Vec<Value>>()}))
    }

    /// `GET /v2/apps/{id}/tasks`
    pub(super) fn app_tasks(&self, id: &PathId) -> Result<Response, Refusal> {
        let view = self.view();
        view.app(id).ok_or_else(|| Refusal::no_app(id, None))?;
        Ok(self.tasks_of(&view, &[id]))
    }

    /// `GET /v2/apps/{group}/*/tasks`
    pub(super) fn tasks_below(&self, group: &PathId) -> Result<Response, Refusal> {
        let view = self.view();
        view.require_group(group)?;
        let apps: Vec<&PathId> = view.apps_below(group).map(|(id, ..)| id).collect();
        Ok(self.tasks_of(&view, &apps))
    }

    /// `GET /v2/tasks`
    pub(super) fn list_tasks(&self) -> Response {
        let view = self.view();
        if wants_text(&self.headers) {
            let apps: Vec<&PathId> = view.apps_below(&PathId::root()).map(|(id, ..)| id).collect();
            return self.endpoints(&view, &apps);
        }

        // Marathon: other values are ignored.
        let requested: Vec<String> = self.parameters.all("status").map(str::to_lowercase).collect();
        let is_requested = |state: &str| requested.iter().any(|requested| requested == state);
        let is_unfiltered = !is_requested("running") && !is_requested("staging");
        let is_wanted = |instance: &InstanceState| match instance.shown_state() {
            TaskState::Staging | TaskState::Starting => is_unfiltered || is_requested("staging"),
            TaskState::Running => is_unfiltered || is_requested("running"),
            _ => is_unfiltered,
        };

        let with_pods = self.treats_pods_as_apps();
        let listed = view.instances.iter().filter(|(_, instance)| {
            instance.record.stand_in.is_none() && (with_pods || !instance.spec.is_pod())
        });
        let shown = listed.filter(|(_, instance)| instance.is_shown(self.now));
        let tasks = shown.filter(|(_, instance)| is_wanted(instance));
        let mut tasks: Vec<Value> = tasks.map(|(id, instance)| view.task_json(id, instance)).collect();
        if is_unfiltered && !with_pods && !view.reservations.is_empty() {
            tasks.extend(view.apps_below(&PathId::root()).flat_map(|(id, ..)| view.ended_tasks_json(id)));
        }
        ok(&json!({"tasks": tasks}))
    }

    fn endpoints(&self, view: &View, apps: &[&PathId]) -> Response {
        let networks: Vec<&str> =
            self.parameters.get("containerNetworks").unwrap_or_default().split(',').map(str::trim).collect();
        ([(CONTENT_TYPE, "text/plain")], endpoints::text(view, apps, &networks)).into_response()
    }

    /// `DELETE /v2/apps/{id}/tasks`
    pub(super) async fn kill_app_tasks(&self, id: &PathId) -> Result<Response, Refusal> {
        let view = self.view();
        view.app(id).ok_or_else(|| Refusal::no_app(id, None))?;
        let host = self.parameters.get("host").filter(|host| !host.is_empty() && *host != "*");
        let running = view.instances_of(id).map(|(id, instance)| (id.clone(), &instance.record.agent));
        let ended = view
            .idle_reservations(id)
            .map(|(id, reservation)| (reservation.instance_id(id), &reservation.agent));
        let chosen = running
            .chain(ended)
            .filter(|(_, agent)| host.is_none_or(|host| agent.host.eq_ignore_ascii_case(host)));
        let chosen: Vec<InstanceId> = chosen.map(|(id, _)| id).collect();
        let killed = json!({"tasks": tasks_json(&view, &chosen)});
        self.kill(chosen, &killed).await
    }

    /// `DELETE /v2/apps/{id}/tasks/{task}`
    pub(super) async fn kill_task(&self, id: &PathId, task: &str) -> Result<Response, Refusal> {
        let view = self.view();
        view.app(id).ok_or_else(|| Refusal::no_app(id, None))?;
        let instance = instance_of(task).filter(|instance| instance.app == *id);
        let instance = instance.filter(|instance| task_json(&view, instance).is_some());
        let missing = || Refusal::new(404, format!("Task '{task}' does not exist"));
        let chosen = vec![instance.ok_or_else(missing)?];
        let killed = json!({"task": tasks_json(&view, &chosen).pop()});
        self.kill(chosen, &killed).await
    }

    /// `POST /v2/tasks/delete`. Marathon: ids of missing tasks are ignored.
    pub(super) async fn kill_tasks(&self) -> Result<Response, Refusal> {
        self.check_scale_and_wipe()?;
        let view = self.view();
        let mut chosen = Vec::new();
        for id in read_task_ids(&self.json()?)? {
            // Marathon: every id has its app's name before a dot or an underscore.
            if !id.contains(['.', '_']) {
                return Err(Refusal::new(400, format!("Invalid task id '{id}'. [not a valid task id]")));
            }
            let is_of_app = |id: &InstanceId| {
                view.instances
                    .get(id)
                    .map_or_else(|| view.app(&id.app).is_some(), |instance| !instance.spec.is_pod())
            };
            chosen.extend(instance_of(&id).filter(is_of_app));
        }
        let killed = json!({"tasks": tasks_json(&view, &chosen)});
        self.kill(chosen, &killed).await
    }

    fn check_scale_and_wipe(&self) -> Result<(), Refusal> {
        if self.parameters.is_set("scale", false) && self.parameters.is_set("wipe", false) {
            return Err(Refusal::new(400, "You cannot use scale and wipe at the same time."));
        }
        Ok(())
    }

    /// Kills instances. With `?scale` the number of instances is reduced and the response is the deployment;
    /// otherwise they are replaced and the response is `killed`. `?wipe` destroys their persistent volumes.
    pub(super) async fn kill(&self, instances: Vec<InstanceId>, killed: &Value) -> Result<Response, Refusal> {
        self.check_scale_and_wipe()?;
        let scale = self.parameters.is_set("scale", false);
        let force = self.parameters.is_set("force", false);
        let request = if self.parameters.is_set("wipe", false) {
            Request::Wipe(instances)
        } else {
            Request::Kill { instances, scale, force, author: self.author() }
        };
        if let Request::Kill { instances, scale: false, .. } | Request::Wipe(instances) = &request {
            self.check_request(&request)?;
            // The replacements should get the tag's current image, but a failure must not prevent the kill.
            let _ = Box::pin(self.follow_moved_tags(instances)).await;
        }
        let accepted = self.submit(request).await?;
        Ok(if scale { deployment(StatusCode::OK, &accepted) } else { ok(killed) })
    }
}

fn tasks_json(view: &View, instances: &[InstanceId]) -> Vec<Value> {
    instances.iter().filter_map(|id| task_json(view, id)).collect()
}

/// The task of an instance, or of a resident instance that has terminated.
fn task_json(view: &View, id: &InstanceId) -> Option<Value> {
    match view.instances.get(id) {
        Some(instance) => Some(view.task_json(id, instance)),
        None => view.idle_reservation(id).map(|(id, reservation)| view.ended_task_json(id, reservation)),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn text_is_sent_only_if_the_client_accepts_no_json() {
        let wants =
            |accepted| wants_text(&HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accepted))]));
        assert!(wants("text/plain") && wants("text/html, Text/Plain;q=0.9"));
        for json in
            ["*/*", "text/plain, */*", "application/json", "text/plain,application/json", "text/html", ""]
        {
            assert!(!wants(json), "{json}");
        }
        assert!(!wants_text(&HeaderMap::new()));
    }

    #[test]
    fn task_ids_of_all_versions_resolve_to_their_instance() {
        let uuid = "2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58";
        let expected = InstanceId::of_task(&format!("prod_web.{uuid}"));
        assert!(expected.is_some());
        for form in
            ["prod_web.{}", "prod_web.instance-{}", "prod_web.instance-{}._app.3", "prod_web.marathon-{}"]
        {
            assert_eq!(instance_of(&form.replace("{}", uuid)), expected, "{form}");
        }
        for other in ["", "prod_web", "prod_web.1", "prod_web.instance-1"] {
            assert_eq!(instance_of(other), None, "{other}");
        }
    }
}

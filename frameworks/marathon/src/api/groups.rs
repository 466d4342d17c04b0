//! Requests about groups.

use std::collections::BTreeSet;

use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use scheduling::with_warnings;
use serde_json::{Value, json};

use super::Refusal;
use super::change::{create_group, delete_group, patch_group, update_group};
use super::dry_run::dry_run_response;
use super::networks::{Applied, MakeChange};
use super::schema::GROUP;
use super::server::{Api, ApiRequest, deployment, ok, with_location};
use crate::logic::{Accepted, Goal, PathId, Version, View};

impl Api {
    /// `POST /v2/groups` and `POST /v2/groups/{id}`
    pub(super) async fn create_group(&self, request: &ApiRequest, id: &PathId) -> Result<Response, Refusal> {
        let body = request.json()?;
        let Applied { id, accepted, .. } =
            self.change(request, &|view, cluster| create_group(view, cluster, Some(id), &body)).await?;
        request.publish_group_change(&id, &accepted);
        let response =
            with_warnings(deployment(StatusCode::CREATED, &accepted), self.ignored_in(request, &id, &body));
        Ok(with_location(response, &format!("/v2/groups{id}")))
    }

    /// `PUT /v2/groups` and `PUT /v2/groups/{id}`
    pub(super) async fn update_group(&self, request: &ApiRequest, id: &PathId) -> Result<Response, Refusal> {
        let body = request.json()?;
        let make: &MakeChange<'_> = &|view, cluster| update_group(view, cluster, Some(id), &body);
        if request.is_dry_run() {
            return Ok(dry_run_response(&self.dry_run(request, &request.view(), make).await?.summary()));
        }
        let Applied { id, accepted, .. } = self.change(request, make).await?;
        request.publish_group_change(&id, &accepted);
        Ok(with_warnings(deployment(StatusCode::OK, &accepted), self.ignored_in(request, &id, &body)))
    }

    /// Warnings about a group's definition: unknown fields, values without effect, name conflicts, and pods that aren't created.
    fn ignored_in(&self, request: &ApiRequest, group: &PathId, body: &Value) -> Vec<String> {
        let view = request.view();
        let apps: Vec<PathId> = view.apps_below(group).map(|(id, ..)| id.clone()).collect();
        let mut ignored = self.ignored(&view, &GROUP, body, &apps);
        ignored.extend(missing_pods(&view, body));
        ignored
    }

    /// `PATCH /v2/groups/{id}`: only sets whether the group's name is the role of its apps.
    pub(super) async fn patch_group(&self, request: &ApiRequest, id: &PathId) -> Result<Response, Refusal> {
        let body = request.json()?;
        request.change(false, &|view| patch_group(view, &self.cluster, id, &body)).await?;
        Ok(StatusCode::OK.into_response())
    }
}

impl ApiRequest {
    pub(super) fn publish_group_change(&self, id: &PathId, accepted: &Accepted) {
        self.publish("group_change_success", id, json!({"groupId": id, "version": accepted.version}));
    }

    /// `GET /v2/groups/{id}`
    pub(super) fn show_group(&self, id: &PathId) -> Result<Response, Refusal> {
        let group = self.view().group_json(self.now, id, self.parameters.group_embed());
        Ok(ok(&group.ok_or_else(|| Refusal::no_group(id, None))?))
    }

    /// `DELETE /v2/groups/{id}`
    pub(super) async fn delete_group(&self, id: &PathId) -> Result<Response, Refusal> {
        let accepted =
            self.change(self.parameters.is_set("force", false), &|view| delete_group(view, id)).await?;
        self.publish_group_change(id, &accepted);
        Ok(deployment(StatusCode::OK, &accepted))
    }

    /// `GET /v2/groups/{id}/versions`: the newest first.
    pub(super) fn group_versions(&self, id: &PathId) -> Result<Response, Refusal> {
        let view = self.view();
        view.require_group(id)?;
        let past = view.run_specs_below(id).flat_map(|(_, app, _)| &app.record.versions);
        let versions: BTreeSet<Version> = past.map(|past| past.version).collect();
        let newest_first: Vec<Version> = versions.into_iter().rev().collect();
        Ok(ok(&newest_first))
    }

    /// `GET /v2/groups/{id}/versions/{version}`
    pub(super) fn group_version(&self, id: &PathId, version: &str) -> Result<Response, Refusal> {
        let version: Version = version.parse().map_err(|error| Refusal::new(404, format!("{error}")))?;
        let past = as_of(&self.view(), id, version);
        let group = past.group_json(self.now, id, self.parameters.group_embed());
        Ok(ok(&group.ok_or_else(|| Refusal::no_group(id, Some(version)))?))
    }
}

/// Warnings about pods in a group's definition that don't exist. Marathon: a group's change concerns its apps only, but
/// responses have its pods, too, and clients send them back.
fn missing_pods(view: &View, group: &Value) -> Vec<String> {
    let items = |key: &str| group.get(key).and_then(Value::as_array).into_iter().flatten();
    let pods = items("pods").filter_map(|pod| pod.get("id")?.as_str());
    let missing = pods.filter(|id| view.pod(&PathId::new(id)).is_none());
    let warnings = missing.map(|id| format!("the pod {id} is not created; send it to /v2/pods"));
    warnings.chain(items("groups").flat_map(|group| missing_pods(view, group))).collect()
}

/// The state with the apps and pods of a group as they were at this version.
fn as_of(view: &View, group: &PathId, version: Version) -> View {
    let mut past = view.clone();
    for (id, app, _) in view.run_specs_below(group) {
        let earlier = app.record.versions.iter().find(|goal| goal.version <= version);
        let goal = earlier.and_then(|goal| {
            let spec = app.specs.get(&goal.config)?.clone();
            Some(Goal { version: goal.version, config: goal.config, count: goal.count, roots: None, spec })
        });
        if let Some(app) = past.apps.get_mut(id) {
            app.record.desired = goal;
        }
    }
    past
}

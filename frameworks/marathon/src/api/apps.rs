//! Requests about apps.

use std::time::Duration;

use axum::response::Response;
use http::StatusCode;
use model::image_pull::RESOLVED_FIELD;
use model::masking::MASK;
use model::overview::{FieldChange, VersionChanges};
use scheduling::json::ObjectNames;
use scheduling::with_warnings;
use security::access::Action;
use serde_json::{Value, json};

use super::Refusal;
use super::change::{Update, create_app, delete_app, update_app, update_apps};
use super::json::Embed;
use super::networks::{Applied, MakeChange};
use super::permissions::visible;
use super::schema::{APP, ignored_pod_values, ignored_values};
use super::server::{
    Api, ApiRequest, deployment, json_response, ok, ok_text, with_deployment, with_location,
};
use crate::logic::{Accepted, Change, PathId, Version, View};

/// How long a change of an app waits for the offers of new agents.
const OFFER_TIMEOUT: Duration = Duration::from_secs(3);

impl Api {
    /// `POST /v2/apps/{id}/restart` and `POST /v2/pods/{id}::restart`
    pub(super) async fn restart(
        &self,
        request: &ApiRequest,
        id: &PathId,
        make_change: fn(&View, &PathId) -> Result<Change, Refusal>,
    ) -> Result<Response, Refusal> {
        let accepted = self.change(request, &|view, _| make_change(view, id)).await?.accepted;
        request.publish_group_change(&id.parent().unwrap_or_else(PathId::root), &accepted);
        Ok(deployment(StatusCode::OK, &accepted))
    }

    /// `POST /v2/apps`
    pub(super) async fn create_app(&self, request: &ApiRequest) -> Result<Response, Refusal> {
        let body = request.json()?;
        let Applied { id, accepted, .. } =
            self.change(request, &|view, cluster| create_app(view, cluster, &body)).await?;
        request.publish_app_change(&id, &accepted);
        let view = request.view();
        // The app may have been deleted already.
        let bare = || json!({"id": id, "version": accepted.version});
        let mut app = view.app_json(request.now, &id, Embed::LIST).unwrap_or_else(bare);
        app["deployments"] = accepted.deployment.iter().map(|id| json!({"id": id})).collect();
        let mut warnings = self.ignored(&view, &APP, &body, std::slice::from_ref(&id));
        warnings.extend(request.placement_warning(&id).await);
        let response = with_deployment(json_response(StatusCode::CREATED, &app), &accepted);
        let response = with_warnings(response, warnings);
        Ok(with_location(response, &format!("/v2/apps{id}")))
    }

    /// `PUT` and `PATCH /v2/apps/{id}`
    pub(super) async fn update_app(&self, request: &ApiRequest, id: &PathId) -> Result<Response, Refusal> {
        let body = request.json()?;
        let make: &MakeChange<'_> = &|view, cluster| update_app(view, cluster, id, &body, request.update());
        let Applied { is_new, accepted, .. } = self.change(request, make).await?;
        request.publish_app_change(id, &accepted);
        let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
        let mut warnings = self.ignored(&request.view(), &APP, &body, std::slice::from_ref(id));
        warnings.extend(request.placement_warning(id).await);
        let response = with_warnings(deployment(status, &accepted), warnings);
        Ok(if is_new { with_location(response, &format!("/v2/apps{id}")) } else { response })
    }

    /// `PUT` and `PATCH /v2/apps`
    pub(super) async fn update_apps(&self, request: &ApiRequest) -> Result<Response, Refusal> {
        let body = request.json()?;
        let make: &MakeChange<'_> = &|view, cluster| update_apps(view, cluster, &body, request.update());
        let accepted = self.change(request, make).await?.accepted;
        request.publish_group_change(&PathId::root(), &accepted);
        let ids = body.as_array().into_iter().flatten().filter_map(|app| app.get("id")?.as_str());
        let ids: Vec<PathId> = ids.map(PathId::new).collect();
        let warnings = self.ignored(&request.view(), &APP, &body, &ids);
        Ok(with_warnings(deployment(StatusCode::OK, &accepted), warnings))
    }

    /// The warnings of [`Api::ignored_fields`], and those about the names that the apps claim.
    pub(super) fn ignored(
        &self,
        view: &View,
        names: &'static ObjectNames,
        body: &Value,
        apps: &[PathId],
    ) -> Vec<String> {
        [self.ignored_fields(view, names, body, apps), super::claims::warnings(view, apps)].concat()
    }

    /// Warnings about fields that don't exist, and about values that have no effect here.
    pub(super) fn ignored_fields(
        &self,
        view: &View,
        names: &'static ObjectNames,
        body: &Value,
        apps: &[PathId],
    ) -> Vec<String> {
        let mut ignored: Vec<String> = names.unknown_fields(body).iter().map(ToString::to_string).collect();
        for id in apps {
            let Some((_, goal)) = view.run_spec(id) else { continue };
            // The stored definition, since a change may name a few fields only.
            let values = if goal.spec.is_pod() {
                ignored_pod_values(&view.pod_json(id, goal), &self.cluster)
            } else {
                ignored_values(&view.goal_json(id, goal), &self.cluster)
            };
            let with_id = |value| if apps.len() == 1 { value } else { format!("{id}: {value}") };
            ignored.extend(values.into_iter().map(with_id));
        }
        ignored
    }
}

impl ApiRequest {
    pub(super) fn is_dry_run(&self) -> bool {
        self.parameters.is_set("dryRun", false)
    }

    /// How to update: PATCH is always partial and never creates; PUT creates, and is partial unless `partialUpdate=false`.
    pub(super) fn update(&self) -> Update {
        let is_patch = self.method == http::Method::PATCH;
        Update { partial: is_patch || self.parameters.is_set("partialUpdate", true), create: !is_patch }
    }

    /// Warns if no known agent can run an accepted app. New agents may still be unknown, so the warning comes only
    /// after they have sent their offers.
    pub(super) async fn placement_warning(&self, id: &PathId) -> Option<String> {
        let view = self.view();
        // Don't wait for offers if a known agent fits.
        view.placement_warning(self.now, id)?;
        let lacks_instances = view.apps.get(id).is_some_and(|app| app.missing.is_some());
        if !lacks_instances && view.agents_known_at < self.now {
            return None;
        }
        let (now, event_loop) = (self.now, &self.leader.event_loop);
        let view = event_loop.view_once(OFFER_TIMEOUT, |view| view.agents_known_at >= now).await?;
        visible(view, &self.rights).placement_warning(now, id)
    }

    /// Publishes the app's new definition, and that its group has changed.
    fn publish_app_change(&self, id: &PathId, accepted: &Accepted) {
        let view = self.view();
        if let Some((_, goal)) = view.app(id) {
            self.publish_definition(&view, id, goal);
        }
        self.publish_group_change(&id.parent().unwrap_or_else(PathId::root), accepted);
    }

    /// `GET /v2/apps`
    pub(super) fn list_apps(&self) -> Result<Response, Refusal> {
        let selector = self.parameters.selector()?;
        let embed = self.parameters.embed(Embed { exits: self.treats_pods_as_apps(), ..Embed::LIST });
        let lowercase_parameter = |name| self.parameters.get(name).unwrap_or_default().to_lowercase();
        let (id_part, cmd_part) = (lowercase_parameter("id"), lowercase_parameter("cmd"));
        let view = self.view();
        let is_wanted = |id: &PathId, cmd: Option<&String>| {
            (id_part.is_empty() || id.as_str().to_lowercase().contains(&id_part))
                && (cmd_part.is_empty() || cmd.is_some_and(|cmd| cmd.to_lowercase().contains(&cmd_part)))
        };
        let with_pods = self.treats_pods_as_apps();
        let apps = view.run_specs_below(&PathId::root()).filter(|(id, _, goal)| {
            (with_pods || !goal.spec.is_pod())
                && is_wanted(id, goal.spec.cmd.as_ref())
                && selector.matches(&goal.spec.labels)
        });
        Ok(ok_text(view.app_list(self.now, &apps.collect::<Vec<_>>(), embed)))
    }

    /// `GET /v2/apps/{id}`
    pub(super) fn show_app(&self, id: &PathId) -> Result<Response, Refusal> {
        let embed = self.parameters.embed(Embed { exits: self.treats_pods_as_apps(), ..Embed::SINGLE });
        let app = self.view().app_json(self.now, id, embed).ok_or_else(|| Refusal::no_app(id, None))?;
        Ok(self.one_app(app))
    }

    /// The response for one app. The CLI and the console get the volumes of terminated tasks from the overview, and
    /// would mistake these tasks for instances, so they are omitted for them.
    pub(super) fn one_app(&self, mut app: Value) -> Response {
        if self.treats_pods_as_apps()
            && let Some(Value::Array(tasks)) = app.get_mut("tasks")
        {
            // Terminated tasks have no `stagedAt`.
            tasks.retain(|task| task.get("stagedAt").is_some());
        }
        ok(&json!({"app": app}))
    }

    /// `GET /v2/apps/{group}/*`: all apps of a group and of those in it.
    pub(super) fn apps_below(&self, group: &PathId) -> Result<Vec<Value>, Refusal> {
        self.view().require_group(group)?;
        Ok(self.apps_in(group, Embed::SINGLE))
    }

    /// `GET /v2/groups/{group}/apps`. Marathon: an unknown group yields an empty list.
    pub(super) fn group_apps(&self, group: &PathId) -> Response {
        ok(&self.apps_in(group, Embed::default()))
    }

    /// The apps in and below a group, with `always_embedded` and whatever the request's `embed` parameters add.
    fn apps_in(&self, group: &PathId, always_embedded: Embed) -> Vec<Value> {
        let (view, embed) = (self.view(), self.parameters.embed(always_embedded));
        view.apps_below(group).filter_map(|(id, ..)| view.app_json(self.now, id, embed)).collect()
    }

    /// `DELETE /v2/apps/{id}`. Marathon: running deployments don't block a deletion.
    pub(super) async fn delete_app(&self, id: &PathId) -> Result<Response, Refusal> {
        let accepted =
            self.change(self.parameters.is_set("force", true), &|view| delete_app(view, id)).await?;
        self.publish_app_change(id, &accepted);
        Ok(deployment(StatusCode::OK, &accepted))
    }

    /// `GET /v2/apps/{id}/versions`, also with `?embed=changes`
    pub(super) fn app_versions(&self, id: &PathId) -> Result<Response, Refusal> {
        self.view().app(id).ok_or_else(|| Refusal::no_app(id, None))?;
        Ok(self.versions_as_app(id))
    }

    /// The versions of an app or a pod with the changes between them, if the client requests these.
    pub(super) fn changes(&self, view: &View, id: &PathId) -> Option<Value> {
        let is_wanted = self.parameters.all("embed").any(|embed| embed == "changes");
        is_wanted.then(|| {
            json!({
                "versions": view.app_versions(id),
                "changes": self.version_changes(view, id),
                "rollbackVersion": view.rollback_version(id),
            })
        })
    }

    /// The changes between the versions of an app. Those that masks hide are listed by their fields.
    fn version_changes(&self, view: &View, id: &PathId) -> Option<Vec<VersionChanges>> {
        let mut versions = view.version_changes(id)?;
        if self.require(Action::EditApp, id).is_ok() {
            return Some(versions);
        }

        for unmasked in self.leader.event_loop.view().version_changes(id).unwrap_or_default() {
            let Some(shown) = versions.iter_mut().find(|shown| shown.version == unmasked.version) else {
                continue;
            };
            for FieldChange { field, .. } in unmasked.changes {
                if shown.changes.iter().all(|change| change.field != field) {
                    shown.changes.push(FieldChange { field, old: MASK.into(), new: MASK.into() });
                }
            }
        }
        Some(versions)
    }

    /// `GET /v2/apps/{id}/versions/{version}`
    pub(super) fn app_version(&self, id: &PathId, version: &str) -> Result<Response, Refusal> {
        let version: Version = version.parse().map_err(|error| Refusal::new(404, format!("{error}")))?;
        let app = self.view().past_app_json(id, version);
        Ok(self.past_version(id, version, app.ok_or_else(|| Refusal::no_app(id, Some(version)))?))
    }

    /// The response with a version's definition. On request it has the version's images, which it keeps if sent back.
    pub(super) fn past_version(&self, id: &PathId, version: Version, mut definition: Value) -> Response {
        if let Some((spec, _)) = self.view().past_app(id, version)
            && self.parameters.embed(Embed::default()).images
        {
            let images = spec.resolved_images();
            if !images.is_empty() {
                definition[RESOLVED_FIELD] = json!(images);
            }
        }
        ok(&definition)
    }
}

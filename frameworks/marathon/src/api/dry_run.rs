//! Dry runs: apply a change to a copy of the state and report its effect.

use axum::response::Response;
use model::Moment;
use model::overview::VolumeRow;
use scheduling::DryRunResponse;
use scheduling::json::ObjectNames;
use serde_json::{Value, json};

use super::Refusal;
use super::change::{delete_app, delete_group, delete_pod, update_apps};
use super::json::{goal_changes, steps_json};
use super::networks::MakeChange;
use super::routes::{PodPart, Route};
use super::schema::Cluster;
use super::server::{Api, ApiRequest, ok};
use super::stack_plan::Planned;
use crate::logic::{Change, Effect, Event, PathId, Request, State, StoredState, View};

/// The result of a change that was made to a copy of the state.
pub(super) struct DryRun {
    pub after: View,
    /// The steps of the deployment that the change would start.
    steps: Vec<Value>,
    /// The volumes that it would destroy.
    destroyed: Vec<VolumeRow>,
}

impl DryRun {
    /// Makes a change to a copy of the state. Fails as the change itself would.
    pub(super) fn new(view: &View, now: Moment, change: Change) -> Result<DryRun, Refusal> {
        // Re-creating a deleted app destroys the old volumes, too.
        let deleted_or_new =
            change.apps.iter().filter(|(id, app)| app.target.is_none() || view.run_spec(id).is_none());
        let destroyed = deleted_or_new.flat_map(|(id, _)| view.volumes(id)).collect();

        let mut copy = State::new((*view.settings).clone(), 0);
        let mut effects = Vec::new();
        copy.step(now, Event::Elected(Box::new(stored_definitions(view))), &mut effects);
        // The copy isn't reconciled, so the deployment stays at its first step.
        copy.apply(now, Event::Request(0, Request::Change(change)), &mut effects);
        let result = effects.into_iter().find_map(|effect| match effect {
            Effect::Respond(_, result) => Some(result),
            _ => None,
        });
        let accepted = result.transpose()?.and_then(|accepted| accepted.deployment);

        let mut after = copy.view();
        // What the real scheduler knows of the cluster decides whether the instances fit.
        after.last_offers = view.last_offers.clone();
        after.agents_known_at = view.agents_known_at;
        after.reservations = view.reservations.clone();
        after.quotas = view.quotas.clone();

        let deployment = accepted.and_then(|id| after.deployments.get(&id));
        let steps = deployment.map_or_else(Vec::new, |deployment| steps_json(&deployment.plan));
        Ok(DryRun { after, steps, destroyed })
    }

    /// Whether the change gives an app another definition, or restarts it.
    pub(super) fn replaces(&self, before: &View, id: &PathId) -> bool {
        let config = |view: &View| view.run_spec(id).map(|(_, goal)| goal.config);
        config(before) != config(&self.after)
    }

    /// The steps of the change, and the volumes that it would destroy if there are any.
    pub(super) fn summary(&self) -> Value {
        let mut summary = json!({"steps": self.steps});
        if !self.destroyed.is_empty() {
            summary["destroysVolumes"] = json!(self.destroyed);
        }
        summary
    }

    /// Describes the change's effect on an app or a pod. `ignored` lists the values of its definition that have no
    /// effect.
    pub(super) fn of_app(&self, before: &View, now: Moment, id: &PathId, mut ignored: Vec<String>) -> Value {
        let old = before.run_spec(id).map(|(_, goal)| goal);
        let new = self.after.run_spec(id).map(|(_, goal)| goal);
        let warning = |volume: &VolumeRow| {
            format!("the volume {} on {} would be destroyed", volume.persistence_id, volume.host)
        };
        if old.is_none() {
            ignored.extend(before.volumes(id).into_iter().map(|volume| warning(&volume)));
        }
        json!({
            "changes": new.map_or_else(Vec::new, |new| goal_changes(old, new)),
            "replacesInstances": self.replaces(before, id) && before.counted_instances(id).next().is_some(),
            "obstacle": self.after.placement_warning(now, id),
            "warnings": ignored,
        })
    }
}

/// The view's groups, apps and definitions as a new leader would read them, without instances.
fn stored_definitions(view: &View) -> StoredState {
    let mut stored = StoredState { epoch: 1, ..StoredState::default() };
    stored.groups.extend(view.groups.iter().map(|(id, group)| (id.clone(), (**group).clone())));
    for (id, app) in view.apps.iter() {
        stored.apps.insert(id.clone(), app.record.clone());
        stored.specs.extend(app.specs.iter().map(|(config, spec)| ((id.clone(), *config), spec.clone())));
    }
    stored
}

/// The response to a dry run, which isn't logged as a change.
pub(super) fn dry_run_response(body: &Value) -> Response {
    let mut response = ok(body);
    response.extensions_mut().insert(DryRunResponse);
    response
}

impl Api {
    /// Ensures that no request with `dryRun` is applied. Returns `None` if it isn't a dry run, or if the route's
    /// handler implements the dry run.
    pub(super) async fn try_request(
        &self,
        request: &ApiRequest,
        method: &str,
        route: &Route,
    ) -> Result<Option<Response>, Refusal> {
        if !request.is_dry_run() {
            if request.parameters.all("dryRun").all(|value| value.eq_ignore_ascii_case("false")) {
                return Ok(None);
            }
            return Err(Refusal::new(400, "dryRun must be true or false; nothing was changed"));
        }

        let view = request.view();
        let change = match (method, route) {
            ("PUT" | "PATCH" | "POST", Route::App(_))
            | ("PUT" | "POST", Route::Pod(_, PodPart::Definition))
            | ("PUT", Route::Group(_)) => return Ok(None),
            ("POST", Route::Apps) => return self.plan_stack(request).await.map(Some),
            ("PUT" | "PATCH", Route::Apps) => {
                let body = request.json()?;
                let make: &MakeChange<'_> =
                    &|view, cluster| update_apps(view, cluster, &body, request.update());
                self.make_change(request, &view, make, &Planned::default()).await?
            }
            ("DELETE", Route::App(id)) if request.treats_pods_as_apps() && view.pod(id).is_some() => {
                delete_pod(&view, id)?
            }
            ("DELETE", Route::App(id)) => delete_app(&view, id)?,
            ("DELETE", Route::Pod(id, PodPart::Definition)) => delete_pod(&view, id)?,
            ("DELETE", Route::Group(id)) => delete_group(&view, id)?,
            _ => return Err(Refusal::new(400, "This request has no dry run; nothing was changed")),
        };
        request.check_change(&change)?;

        // As in the real request, deleting an app is forced by default.
        let force =
            request.parameters.is_set("force", matches!(route, Route::App(id) if view.app(id).is_some()));
        let dry_run = DryRun::new(&view, request.now, Change { force, ..change })?;
        Ok(Some(dry_run_response(&dry_run.summary())))
    }

    /// `PUT`, `PATCH` and `POST` of an app or a pod with `?dryRun=true`. Clients use `POST`, because a Marathon without
    /// dry runs rejects that and would apply the other two. `names` are the known fields of the body.
    pub(super) async fn try_update(
        &self,
        request: &ApiRequest,
        id: &PathId,
        names: &'static ObjectNames,
        update: impl Fn(&View, &Cluster, &Value) -> Result<Change, Refusal> + Send + Sync,
    ) -> Result<Response, Refusal> {
        let body = request.json()?;
        let view = request.view();
        let dry_run = self.dry_run(request, &view, &|view, cluster| update(view, cluster, &body)).await?;
        let mut ignored = self.ignored(&dry_run.after, names, &body, std::slice::from_ref(id));
        ignored.extend(request.image_warnings_of(id));
        let mut result = dry_run.of_app(&view, request.now, id, ignored);
        if let (Value::Object(result), Value::Object(summary)) = (&mut result, dry_run.summary()) {
            result.extend(summary);
        }
        Ok(dry_run_response(&result))
    }

    /// Derives and checks a change, and applies it to a copy of the state.
    pub(super) async fn dry_run(
        &self,
        request: &ApiRequest,
        view: &View,
        make: &MakeChange<'_>,
    ) -> Result<DryRun, Refusal> {
        let change = self.make_change(request, view, make, &Planned::default()).await?;
        DryRun::new(view, request.now, Change { force: request.parameters.is_set("force", false), ..change })
    }
}

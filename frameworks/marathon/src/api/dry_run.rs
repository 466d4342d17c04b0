//! Dry runs: apply a change to a copy of the state and report its effect.

use axum::response::Response;
use model::Timestamp;
use scheduling::DryRunResponse;
use scheduling::json::ObjectNames;
use serde_json::{Value, json};

use super::Refusal;
use super::change::{update_app, update_pod};
use super::json::{goal_changes, steps_json};
use super::schema::{APP, POD};
use super::server::{Api, ApiRequest, ok};
use crate::logic::{Change, Effect, Event, PathId, Request, State, StoredState, View};

/// The result of a change that was made to a copy of the state.
pub(super) struct DryRun {
    after: View,
    /// The steps of the deployment that the change would start.
    pub steps: Vec<Value>,
}

impl DryRun {
    /// Makes a change to a copy of the state. Fails as the change itself would.
    pub(super) fn new(view: &View, now: Timestamp, change: Change) -> Result<DryRun, Refusal> {
        let mut stored = StoredState { epoch: 1, ..StoredState::default() };
        stored.groups.extend(view.groups.iter().map(|(id, group)| (id.clone(), (**group).clone())));
        for (id, app) in view.apps.iter() {
            stored.apps.insert(id.clone(), app.record.clone());
            stored.specs.extend(app.specs.iter().map(|(config, spec)| ((id.clone(), *config), spec.clone())));
        }
        let (mut copy, mut effects) = (State::new((*view.settings).clone(), 0), Vec::new());
        copy.step(now, Event::Elected(Box::new(stored)), &mut effects);
        // The copy isn't reconciled, so the deployment stays at its first step.
        copy.apply(now, Event::Request(0, Request::Change(change)), &mut effects);
        let result = effects.into_iter().find_map(|effect| match effect {
            Effect::Respond(_, result) => Some(result),
            _ => None,
        });
        let accepted = result.transpose()?.and_then(|accepted| accepted.deployment);
        let mut after = copy.view();
        (after.last_offers, after.agents_known_at) = (view.last_offers.clone(), view.agents_known_at);
        (after.reservations, after.quotas) = (view.reservations.clone(), view.quotas.clone());
        let deployment = accepted.and_then(|id| after.deployments.get(&id));
        let steps = deployment.map_or_else(Vec::new, |deployment| steps_json(&deployment.plan));
        Ok(DryRun { after, steps })
    }

    /// The difference that the change makes to an app or a pod. `ignored` lists the values that have no effect in its
    /// definition.
    fn of_app(&self, before: &View, now: Timestamp, id: &PathId, ignored: Vec<String>) -> Value {
        let (old, new) =
            (before.run_spec(id).map(|(_, goal)| goal), self.after.run_spec(id).map(|(_, goal)| goal));
        let is_replaced = old.map(|goal| goal.config) != new.map(|goal| goal.config);
        json!({
            "changes": new.map_or_else(Vec::new, |new| goal_changes(old, new)),
            "replacesInstances": is_replaced && before.instances_of(id).next().is_some(),
            "obstacle": self.after.placement_warning(now, id),
            "warnings": ignored,
            "steps": self.steps,
        })
    }
}

/// The response to a dry run, which isn't logged as a change.
pub(super) fn dry_run_response(body: &Value) -> Response {
    let mut response = ok(body);
    response.extensions_mut().insert(DryRunResponse);
    response
}

impl Api {
    /// `PUT`, `PATCH` and `POST /v2/apps/{id}?dryRun=true`. Marathons without dry runs of apps would carry out the first two,
    /// and refuse the third.
    pub(super) async fn try_update(&self, request: &ApiRequest, id: &PathId) -> Result<Response, Refusal> {
        let (body, view, update) = (request.json()?, request.view(), request.update());
        let make = |view: &_, cluster: &_| Ok(((), update_app(view, cluster, id, &body, update)?));
        let ((), change) = self.make_change(&view, &make).await?;
        self.try_change(request, &view, id, change, (&APP, &body))
    }

    /// `PUT` and `POST /v2/pods/{id}?dryRun=true`, likewise.
    pub(super) async fn try_pod_update(
        &self,
        request: &ApiRequest,
        id: &PathId,
    ) -> Result<Response, Refusal> {
        let (body, view) = (request.json()?, request.view());
        let make = |view: &_, cluster: &_| Ok(((), update_pod(view, cluster, id, &body)?));
        let ((), change) = self.make_change(&view, &make).await?;
        self.try_change(request, &view, id, change, (&POD, &body))
    }

    /// Tries a change that a definition with fields of these names makes to an app or a pod.
    pub(super) fn try_change(
        &self,
        request: &ApiRequest,
        view: &View,
        id: &PathId,
        change: Change,
        (names, body): (&'static ObjectNames, &Value),
    ) -> Result<Response, Refusal> {
        let force = request.parameters.is_set("force", false);
        let dry_run = DryRun::new(view, request.now, Change { force, ..change })?;
        let ignored = self.ignored(&dry_run.after, names, body, std::slice::from_ref(id));
        Ok(dry_run_response(&dry_run.of_app(view, request.now, id, ignored)))
    }
}

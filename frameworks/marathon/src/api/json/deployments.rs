//! The JSON of deployments.

use std::collections::BTreeSet;

use api::responses;
use serde_json::{Value, json};

use crate::logic::{Action, ActionKind, DeploymentPlan, PathId, View};

impl Action {
    pub fn name(&self) -> &'static str {
        match (self.kind, self.is_pod) {
            (ActionKind::Stop, false) => "StopApplication",
            (ActionKind::Start, false) => "StartApplication",
            (ActionKind::Scale, false) => "ScaleApplication",
            (ActionKind::Restart, false) => "RestartApplication",
            (ActionKind::Stop, true) => "StopPod",
            (ActionKind::Start, true) => "StartPod",
            (ActionKind::Scale, true) => "ScalePod",
            (ActionKind::Restart, true) => "RestartPod",
        }
    }

    fn json(&self) -> Value {
        let key = if self.is_pod { "pod" } else { "app" };
        json!({"action": self.name(), key: self.app})
    }
}

fn step_json<'a>(actions: impl IntoIterator<Item = &'a Action>) -> Value {
    json!({"actions": actions.into_iter().map(Action::json).collect::<Vec<_>>()})
}

pub(in crate::api) fn steps_json(plan: &DeploymentPlan) -> Vec<Value> {
    plan.steps.iter().map(step_json).collect()
}

/// The fields of events about a step of a plan. After the last step it has no actions.
pub(super) fn step_event(plan: &DeploymentPlan, step: usize) -> Value {
    let actions = plan.steps.get(step).into_iter().flatten();
    json!({"plan": plan_json(plan), "currentStep": step_json(actions)})
}

/// A plan in the form that events have.
pub(super) fn plan_json(plan: &DeploymentPlan) -> Value {
    // marathon-python requires these two groups, which were the state before and after.
    let group = json!({"id": "/"});
    json!({
        "id": plan.id,
        "version": plan.version,
        "original": group,
        "target": group,
        "steps": steps_json(plan),
    })
}

impl View {
    pub fn deployments_json(&self) -> Vec<Value> {
        let deployments = self.deployments.iter().map(|(id, deployment)| {
            // `current` counts from 0, the API's `currentStep` from 1.
            let (plan, current) = (&deployment.plan, deployment.current_step);
            let actions = plan.steps.get(current).into_iter().flatten().map(|action| {
                let app = self.apps.get(&action.app);
                let results = app.map(|app| self.readiness_results(&action.app, app)).unwrap_or_default();
                let id = Some(action.app.to_string());
                let (app, pod) = if action.is_pod { (None, id) } else { (id, None) };
                responses::Action {
                    action: action.name().to_owned(),
                    app,
                    pod,
                    readiness_check_results: results,
                }
            });

            let pods: BTreeSet<&PathId> = plan
                .steps
                .iter()
                .flatten()
                .filter(|action| action.is_pod)
                .map(|action| &action.app)
                .collect();
            let apps = deployment.apps.iter().filter(|app| !pods.contains(app));

            json!(responses::Deployment {
                id: id.to_string(),
                version: deployment.version.to_string(),
                affected_apps: apps.map(ToString::to_string).collect(),
                affected_pods: pods.iter().map(ToString::to_string).collect(),
                steps: steps_json(plan),
                current_actions: actions.collect(),
                current_step: (current + 1).min(plan.steps.len().max(1)),
                total_steps: plan.steps.len(),
            })
        });
        deployments.collect()
    }
}

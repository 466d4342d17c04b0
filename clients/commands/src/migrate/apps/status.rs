//! Reads the status of an app or a pod, in the formats of Marathon 1.x and tepui. No I/O.

use api::PathId;
use api::definition::Definition;
use client::{App, Deployment, view};
use serde_json::Value;
use stack::logic::health::verdict::{Demand, Evidence, Verdict, judge};

use super::super::exported::{Exported, VolumeSet};
use super::steps::{Record, State};

/// Marathon 1.4 shows a stopped resident task as TASK_STAGING, so only its count of staged tasks tells.
const LIVE_STATES: [&str; 4] = ["TASK_STARTING", "TASK_RUNNING", "TASK_KILLING", "TASK_UNREACHABLE"];

api::responses! {
    #[serde(rename_all = "camelCase")]
    struct AppCounts { tasks_staged: u64 }

    #[serde(rename_all = "camelCase")]
    struct PodStatus { instances: Vec<PodInstance>, termination_history: Vec<Termination> }
    struct PodInstance { status: String }
    #[serde(rename_all = "camelCase")]
    struct Termination { terminated_at: String, message: String }
}

#[derive(Clone, Debug)]
pub(in super::super) struct Status {
    pub definition: Definition,
    pub state: State,
    /// Always false for a pod.
    pub is_deploying: bool,
    pub volumes: Vec<VolumeSet>,
    pub last_failure: Option<Failure>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(in super::super) struct Failure {
    time: String,
    pub text: String,
}

impl Status {
    /// Reads the response to `/v2/apps/ID` or `/v2/pods/ID::status`.
    pub fn read(id: &PathId, response: &Value, deployments: &[Deployment]) -> Option<Status> {
        let workload = Exported::of(response.clone()).workloads.remove(id)?;
        let app: App = view(&response["app"]);
        let count = workload.definition.count().number().or_else(|| app.instances.try_into().ok())?;
        let (state, last_failure) = match workload.definition {
            Definition::Pod(_) => of_pod(view(response), count),
            _ => of_app(&app, &view(&response["app"]), count, deployments),
        };
        let is_deploying = !app.deployments.is_empty();
        Some(Status {
            definition: workload.definition,
            state,
            is_deploying,
            volumes: workload.volumes,
            last_failure,
        })
    }

    pub fn record(&self) -> Option<Record> {
        Record::of(&self.definition)
    }
}

/// The state and last failure of an app that should have `count` instances.
fn of_app(app: &App, counts: &AppCounts, count: u32, deployments: &[Deployment]) -> (State, Option<Failure>) {
    let mut judged = App { instances: count.into(), ..app.clone() };
    judged.deployments.retain(|listed| !is_working_elsewhere(listed, app, deployments));

    let is_deploying = !judged.deployments.is_empty();
    let has_task = app.tasks.iter().any(|task| LIVE_STATES.contains(&task.state.as_str()));
    let state = State {
        count,
        may_run: is_deploying || has_task || app.tasks_running + counts.tasks_staged > 0,
        is_ready: judge(&judged, Demand::Settled, &Evidence::from_totals(app)) == Verdict::Working,
    };
    let failure = app.last_task_failure.as_ref();
    (state, failure.map(|failure| Failure { text: failure.to_string(), time: failure.timestamp.clone() }))
}

/// Whether one of the app's deployments belongs to a group and is working on another member, where it may wait forever.
fn is_working_elsewhere(listed: &client::IdOnly, app: &App, deployments: &[Deployment]) -> bool {
    let affects_app_now = |deployment: &Deployment| {
        deployment.affected().count() == 1
            || deployment.current_actions.iter().any(|action| action.app.as_ref() == Some(&app.id))
    };
    deployments.iter().any(|deployment| deployment.id == listed.id && !affects_app_now(deployment))
}

/// The state of a pod that should have `count` instances. Its latest termination counts as the last failure.
fn of_pod(pod: PodStatus, count: u32) -> (State, Option<Failure>) {
    let stable = pod.instances.iter().filter(|instance| instance.status == "STABLE").count();
    let state = State {
        count,
        may_run: pod
            .instances
            .iter()
            .any(|instance| !matches!(instance.status.as_str(), "TERMINAL" | "PENDING")),
        is_ready: stable >= count as usize,
    };
    let failures = pod
        .termination_history
        .into_iter()
        .map(|termination| Failure { time: termination.terminated_at, text: termination.message });
    (state, failures.max_by(|failure, other| failure.time.cmp(&other.time)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn state(mut app: Value) -> (bool, bool) {
        app["id"] = "/a".into();
        let group = json!({"id": "g", "affectedApps": ["/a", "/b"], "currentActions": [{"app": "/b"}]});
        let State { may_run, is_ready, .. } =
            Status::read(&PathId::new("/a"), &json!({"app": app}), &[view(&group)]).unwrap().state;
        (may_run, is_ready)
    }

    #[test]
    fn an_app_has_stopped_only_if_no_task_can_be_running() {
        let with_task = |name: &str| state(json!({"instances": 0, "tasks": [{"state": name}]})).0;
        assert!(with_task("TASK_UNREACHABLE") && with_task("TASK_KILLING"));
        assert!(!with_task("TASK_KILLED") && !with_task("TASK_STAGING"));
        assert!(state(json!({"instances": 0, "tasksStaged": 1})).0);
        assert!(state(json!({"instances": 0, "deployments": [{"id": "d"}]})).0);
        assert!(!state(json!({"instances": 0, "deployments": [{"id": "g"}]})).0);
    }

    #[test]
    fn an_app_is_ready_once_deployed_and_healthy() {
        assert!(state(json!({"instances": 2, "tasksRunning": 2})).1);
        assert!(!state(json!({"instances": 2, "tasksRunning": 2, "deployments": [{"id": "d"}]})).1);
        assert!(
            !state(json!({"instances": 2, "tasksRunning": 2, "tasksHealthy": 1, "healthChecks": [{}]})).1
        );
    }
}

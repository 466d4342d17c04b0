//! The JSON of events on `/v2/events`, with exactly Marathon's keys.

use model::TaskState;
use scheduling::time;
use serde_json::{Value, json};

use super::deployments::{plan_json, step_event};
use super::tasks;
use crate::logic::{InstanceInfo, Notice, NoticeKind};

/// The event for clients with `plan-format=light`, whose plans have no groups; `None` if it has no plan.
pub fn light_event(event: &Value) -> Option<Value> {
    event.get("plan")?;
    let mut light = event.clone();
    let plan = light["plan"].as_object_mut()?;
    ["original", "target"].iter().for_each(|group| drop(plan.remove(*group)));
    Some(light)
}

impl Notice {
    /// The events for this notice, each with its type. Some notices have an event for each of several Marathon
    /// versions.
    pub fn events(&self) -> Vec<(&'static str, Value)> {
        let events = match &self.kind {
            NoticeKind::StepStarted(plan, step) => vec![("deployment_info", step_event(plan, *step))],
            NoticeKind::StepFinished(plan, step) => {
                vec![("deployment_step_success", step_event(plan, *step))]
            }
            NoticeKind::StepFailed(plan, step) => vec![("deployment_step_failure", step_event(plan, *step))],
            NoticeKind::DeploymentEnded { plan, result } => {
                let mut ended = json!({"id": plan.id, "plan": plan_json(plan)});
                match result {
                    Ok(()) => vec![("deployment_success", ended)],
                    Err(reason) => {
                        ended["reason"] = json!(reason);
                        vec![("deployment_failed", ended)]
                    }
                }
            }
            NoticeKind::AppTerminated(app) => vec![("app_terminated_event", json!({"appId": app}))],
            NoticeKind::TaskChanged { instance, task, state, instance_state, message, ports, addresses } => {
                let mut status = task_event(instance);
                status["taskId"] = json!(task.as_str());
                status["taskStatus"] = json!(state.name());
                status["message"] = json!(message);
                status["ipAddresses"] = json!(tasks::addresses(addresses.iter()));
                status["ports"] = json!(tasks::host_ports(ports));
                let changed =
                    instance_state.map(|state| ("instance_changed_event", changed(instance, state)));
                [("status_update_event", status)].into_iter().chain(changed).collect()
            }
            NoticeKind::UnknownTerminated(instance, state) => {
                let (id, app, condition) = (instance.name(), &instance.app, condition(*state));
                let ended = json!({"instanceId": id, "runSpecId": app, "condition": condition});
                vec![("unknown_instance_terminated_event", ended)]
            }
            NoticeKind::HealthCheckAdded(app, config, check) => {
                let added = json!({"appId": app, "version": config, "healthCheck": check});
                vec![("add_health_check_event", added)]
            }
            NoticeKind::HealthCheckRemoved(app) => vec![("remove_health_check_event", json!({"appId": app}))],
            NoticeKind::HealthCheckFailed(instance, check) => {
                // Marathon: the task id in this event is the instance's id.
                let (id, app) = (instance.id.name(), &instance.id.app);
                vec![("failed_health_check_event", json!({"appId": app, "taskId": id, "healthCheck": check}))]
            }
            NoticeKind::HealthChanged(instance, healthy) => {
                let (id, app) = (instance.id.name(), &instance.id.app);
                let mut changed = instance_event(instance);
                changed["healthy"] = json!(healthy);
                let status =
                    json!({"appId": app, "instanceId": id, "version": instance.config, "alive": healthy});
                // Marathon: the older event is about apps only.
                let status = (!instance.is_pod).then_some(("health_status_changed_event", status));
                status.into_iter().chain([("instance_health_changed_event", changed)]).collect()
            }
            NoticeKind::UnhealthyKilled(instance, reason) => {
                let mut killed = task_event(instance);
                killed["instanceId"] = json!(instance.id.name());
                killed["reason"] = json!(reason);
                vec![("unhealthy_instance_kill_event", killed)]
            }
            NoticeKind::Connected { master, again: true, .. } => {
                vec![("scheduler_reregistered_event", json!({"master": master}))]
            }
            NoticeKind::Connected { framework, master, .. } => {
                let framework = framework.as_ref().map(|id| id.as_str());
                vec![("scheduler_registered_event", json!({"frameworkId": framework, "master": master}))]
            }
            NoticeKind::Disconnected => vec![("scheduler_disconnected_event", json!({}))],
        };

        let with_type_and_time = |(name, mut event): (&'static str, Value)| {
            event["eventType"] = name.into();
            event["timestamp"] = time::format(self.at).into();
            (name, event)
        };
        events.into_iter().map(with_type_and_time).collect()
    }
}

fn task_event(instance: &InstanceInfo) -> Value {
    json!({
        "taskId": instance.id.to_string(),
        "appId": instance.id.app,
        "version": instance.config,
        "slaveId": instance.agent.id,
        "host": instance.agent.host,
    })
}

fn instance_event(instance: &InstanceInfo) -> Value {
    json!({
        "instanceId": instance.id.name(),
        "runSpecId": instance.id.app,
        "runSpecVersion": instance.config,
    })
}

/// The fields of the event about an instance's new state.
fn changed(instance: &InstanceInfo, state: TaskState) -> Value {
    let mut changed = instance_event(instance);
    changed["condition"] = json!(condition(state));
    changed["agentId"] = json!(instance.agent.id);
    changed["host"] = json!(instance.agent.host);
    changed
}

/// Marathon's name for the state of an instance.
pub(super) fn condition(state: TaskState) -> &'static str {
    match state {
        TaskState::Staging => "Staging",
        TaskState::Starting => "Starting",
        TaskState::Running => "Running",
        TaskState::Killing => "Killing",
        TaskState::Finished => "Finished",
        TaskState::Failed => "Failed",
        TaskState::Killed => "Killed",
        TaskState::Error => "Error",
        TaskState::Dropped => "Dropped",
        TaskState::Unreachable => "Unreachable",
        TaskState::Gone | TaskState::GoneByOperator => "Gone",
        TaskState::Lost | TaskState::Unknown => "Unknown",
    }
}

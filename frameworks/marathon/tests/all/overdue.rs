//! Tests that launched instances that never run are given up.

use std::time::Duration;

use marathon::api::json::Embed;
use marathon::logic::{InstanceId, PathId};
use model::{Moment, TaskState};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, kills};

const PLENTY: &str = "cpus:8;mem:8000;ports:[1000-2000]";

/// An app with one instance that has just been launched.
fn launched(more: Value) -> (Scheduler, InstanceId, Moment) {
    let mut scheduler = Scheduler::new();
    let mut app = json!({"cmd": "run 1"});
    app.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    scheduler.put("/web", app);
    let id = scheduler.offer(&[PLENTY]).remove(0).id;
    let now = scheduler.now;
    (scheduler, id, now)
}

/// The number of minutes after `since` until an instance is killed if the master always reports this state; `None` if
/// it isn't killed within a day.
fn killed_after(
    scheduler: &mut Scheduler,
    id: &InstanceId,
    state: Option<TaskState>,
    since: Moment,
) -> Option<u64> {
    for _ in 0..2 * 24 * 60 {
        let mut killed = kills(&scheduler.wait(28));
        killed.extend(state.into_iter().flat_map(|state| kills(&scheduler.report(id, state))));
        // The first status repeats the kill of an instance that had none.
        killed.dedup();
        if !killed.is_empty() {
            assert_eq!(killed, std::slice::from_ref(id));
            return Some(scheduler.now.since(since).as_secs() / 60);
        }
    }
    None
}

#[test]
fn instances_that_never_run_are_replaced() {
    let (mut scheduler, id, launch) = launched(json!({"labels": {"TEPUI_DEPLOYMENT_FAILURES": "0"}}));
    assert_eq!(killed_after(&mut scheduler, &id, Some(TaskState::Staging), launch), Some(5));
    let app = scheduler.view().app_json(scheduler.now, &PathId::new("/web"), Embed::SINGLE).unwrap();
    let why = app["lastTaskFailure"]["message"].as_str().unwrap();
    assert!(why.contains("did not run"), "{why}");
    assert!(!scheduler.is_deploying(), "it counts as a failed launch");
    scheduler.report(&id, TaskState::Killed);
    assert_eq!(scheduler.run_all().len(), 1);
}

#[test]
fn image_pull_has_a_longer_timeout_than_startup() {
    let image = json!({"container": {"type": "DOCKER", "docker": {"image": "nginx"}}});
    let (mut scheduler, id, launch) = launched(image.clone());
    assert_eq!(killed_after(&mut scheduler, &id, Some(TaskState::Staging), launch), Some(65));
    let (mut scheduler, id, _) = launched(image);
    scheduler.wait(1200);
    assert!(kills(&scheduler.report(&id, TaskState::Starting)).is_empty());
    let prepared = scheduler.now;
    assert_eq!(killed_after(&mut scheduler, &id, Some(TaskState::Starting), prepared), Some(5));
}

#[test]
fn possibly_running_instances_without_a_status_are_kept() {
    // The master doesn't answer, but waits for the agent.
    let (mut scheduler, id, launch) = launched(json!({}));
    assert_eq!(killed_after(&mut scheduler, &id, None, launch), None);
    // The agent repeats the status of its start only some time after a scheduler has reconnected.
    let (scheduler, id, _) = launched(json!({}));
    let mut next = scheduler.fail_over(Duration::from_secs(1200));
    let since = next.now;
    assert_eq!(killed_after(&mut next, &id, Some(TaskState::Starting), since), Some(15));
}

#[test]
fn replaced_instance_is_killed_when_its_agent_returns() {
    let (mut scheduler, id, _) = launched(json!({}));
    scheduler.report(&id, TaskState::Unreachable);
    assert_eq!(scheduler.run_all().len(), 1);
    assert_eq!(kills(&scheduler.report(&id, TaskState::Staging)), [id]);
}

#[test]
fn unreplaced_overdue_instance_is_abandoned_when_its_agent_returns() {
    let (mut scheduler, id, launch) = launched(json!({"unreachableStrategy": "disabled"}));
    scheduler.report(&id, TaskState::Unreachable);
    assert!(scheduler.run_all().is_empty());
    assert_eq!(killed_after(&mut scheduler, &id, Some(TaskState::Staging), launch), Some(15));
}

//! Tests that load balancers are informed before instances that may have clients are killed.

use std::time::Duration;

use marathon::api::json::Embed;
use marathon::logic::{CheckEvent, Effect, Event, InstanceId, NoticeKind, PathId, Settings};
use model::TaskState;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, kills};

/// The task states in published events.
fn published_states(effects: &[Effect]) -> Vec<(InstanceId, TaskState)> {
    let notices = effects.iter().filter_map(|effect| match effect {
        Effect::Publish(notice) => Some(&notice.kind),
        _ => None,
    });
    notices
        .filter_map(|notice| match notice {
            NoticeKind::TaskChanged { instance, state, .. } => Some((instance.id.clone(), *state)),
            _ => None,
        })
        .collect()
}

fn states(scheduler: &Scheduler) -> Vec<Value> {
    let tasks = scheduler.view().tasks_json(scheduler.now, &PathId::new("/web"));
    tasks.iter().map(|task| task["state"].clone()).collect()
}

/// An app with one running instance.
fn running(body: Value) -> (Scheduler, InstanceId) {
    let mut scheduler = Scheduler::with(Settings::default());
    scheduler.put("/web", body);
    let id = scheduler.run_all().remove(0).id;
    (scheduler, id)
}

#[test]
fn load_balancers_are_informed_before_the_kill() {
    let (mut scheduler, id) = running(json!({"cmd": "run 1"}));
    let effects = scheduler.put("/web", json!({"instances": 0}));
    assert_eq!(
        (published_states(&effects), kills(&effects)),
        (vec![(id.clone(), TaskState::Killing)], vec![])
    );
    assert_eq!(states(&scheduler), ["TASK_KILLING"]);
    let app = scheduler.view().app_json(scheduler.now, &PathId::new("/web"), Embed::LIST).unwrap();
    assert_eq!(app["tasksRunning"], json!(0));
    // A late status of the agent must not make load balancers use it again.
    let effects = scheduler.report(&id, TaskState::Running);
    assert!(published_states(&effects).is_empty() && kills(&effects).is_empty());
    assert_eq!(states(&scheduler), ["TASK_KILLING"]);
    assert!(scheduler.is_deploying());
    assert_eq!(kills(&scheduler.wait(4)), std::slice::from_ref(&id));
    assert!(published_states(&scheduler.report(&id, TaskState::Killing)).is_empty(), "that is known");
    scheduler.report(&id, TaskState::Killed);
    assert!(!scheduler.is_deploying());
}

#[test]
fn instances_without_clients_are_killed_at_once() {
    let checks = json!([{"gracePeriodSeconds": 0, "maxConsecutiveFailures": 1}]);
    for (body, passes) in [
        (json!({"cmd": "run 1", "ports": []}), None),
        (json!({"cmd": "run 1", "labels": {"TEPUI_DRAIN_DELAY": "0"}}), None),
        // Its check has never passed.
        (json!({"cmd": "run 1", "healthChecks": checks}), None),
        (
            json!({"cmd": "run 1", "healthChecks": checks, "upgradeStrategy": {"minimumHealthCapacity": 1}}),
            Some(false),
        ),
    ] {
        let (mut scheduler, id) = running(body.clone());
        let mut effects = Vec::new();
        effects.extend(passes.map(|passes| scheduler.check(&id, passes)).into_iter().flatten());
        effects.extend(scheduler.put("/web", json!({"instances": 0})));
        assert_eq!(kills(&effects), [id], "{body}");
    }
    // An instance that doesn't run yet has no clients, either.
    let mut scheduler = Scheduler::with(Settings::default());
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let launched = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"]);
    assert_eq!(kills(&scheduler.delete("/web")), [launched[0].id.clone()]);
}

#[test]
fn app_can_override_the_drain_delay() {
    let (mut scheduler, id) = running(json!({"cmd": "run 1", "labels": {"TEPUI_DRAIN_DELAY": "1mins"}}));
    scheduler.delete("/web");
    assert!(kills(&scheduler.wait(50)).is_empty());
    assert_eq!(kills(&scheduler.wait(10)), [id]);
}

/// The only instance of a Compose service with a route is being stopped.
fn stopping_site() -> (Scheduler, InstanceId) {
    let labels = json!({
        model::services::STACK_LABEL: "shop",
        api::labels::STACK_FORMAT_LABEL: "2",
        "traefik.http.routers.web.rule": "Host(`shop.test`)",
        "traefik.http.services.web.loadbalancer.server.port": "80",
        "traefik.enable": "true",
    });
    let (mut scheduler, id) = running(json!({"cmd": "run 1", "ports": [], "labels": labels}));
    assert!(kills(&scheduler.put("/web", json!({"instances": 0}))).is_empty());
    assert!(scheduler.view().request_drains.contains(&id));
    (scheduler, id)
}

#[test]
fn a_site_is_killed_as_soon_as_its_open_requests_have_finished() {
    let (mut scheduler, id) = stopping_site();

    assert_eq!(kills(&scheduler.step(Event::Check(CheckEvent::Drained(id.clone())))), [id]);
}

#[test]
fn open_requests_delay_the_kill_by_the_drain_delay_at_most() {
    let (mut scheduler, id) = stopping_site();

    assert!(kills(&scheduler.wait(3)).is_empty());
    assert_eq!(kills(&scheduler.wait(2)), [id]);
}

#[test]
fn new_leader_continues_the_drain() {
    let (mut scheduler, id) = running(json!({"cmd": "run 1"}));
    scheduler.wait(30);
    scheduler.put("/web", json!({"instances": 0}));
    let mut next = scheduler.fail_over(Duration::ZERO);
    assert_eq!(states(&next), ["TASK_KILLING"]);
    assert!(kills(&next.report(&id, TaskState::Running)).is_empty());
    assert_eq!(kills(&next.wait(5)), std::slice::from_ref(&id));
    // If the drain time is over already, the first status causes the KILL.
    let mut last = next.fail_over(Duration::from_secs(60));
    assert_eq!(kills(&last.report(&id, TaskState::Running)), [id]);
}

#[test]
fn drain_finishes_on_time_despite_clock_skew_between_leaders() {
    let (mut scheduler, id) = running(json!({"cmd": "run 1"}));
    let now = scheduler.now;
    scheduler.wait(3600);
    scheduler.put("/web", json!({"instances": 0}));
    // The clock of the next leader is an hour behind.
    scheduler.now = now;
    let mut next = scheduler.fail_over(Duration::ZERO);
    assert!(kills(&next.report(&id, TaskState::Running)).is_empty());
    assert_eq!(kills(&next.wait(5)), [id]);
}

#[test]
fn a_new_leader_publishes_only_changes() {
    let (mut scheduler, id) = running(json!({"cmd": "run 1"}));
    // The start is written with a delay.
    scheduler.wait(30);
    let mut next = scheduler.fail_over(Duration::ZERO);
    assert!(published_states(&next.report(&id, TaskState::Running)).is_empty());
    assert_eq!(published_states(&next.report(&id, TaskState::Unreachable)), [(id, TaskState::Unreachable)]);
}

#[test]
fn upgrade_keeps_the_minimum_serving_capacity() {
    let mut scheduler = Scheduler::with(Settings { ready_delay: Duration::ZERO, ..Settings::default() });
    let strategy = json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 0});
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 2, "upgradeStrategy": strategy}));
    scheduler.run_all();
    scheduler.put("/web", json!({"cmd": "run 2"}));
    for _ in 0..2 {
        let mut launched = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"; 2]);
        assert_eq!(launched.len(), 1, "one more than there are");
        let effects = scheduler.report(&launched.remove(0).id, TaskState::Running);
        let drained =
            published_states(&effects).into_iter().filter(|(_, state)| *state == TaskState::Killing);
        assert_eq!((drained.count(), kills(&effects).len()), (1, 0));
        assert!(scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"]).is_empty(), "it still has its place");
        let killed = kills(&scheduler.wait(5));
        assert_eq!(killed.len(), 1);
        scheduler.report(&killed[0], TaskState::Killed);
    }
    assert!(!scheduler.is_deploying());
}

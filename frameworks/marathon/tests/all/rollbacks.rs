//! Tests deployments that are rolled back or cancelled, on request or automatically.

use marathon::api::change::delete_group;
use marathon::logic::{Change, Effect, InstanceId, NoticeKind, PathId, Request, RequestError};
use model::TaskState;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, ended, kills};

const PLENTY: &str = "cpus:8;mem:8000;ports:[1000-2000]";

fn roll_back(scheduler: &mut Scheduler) -> Result<(), RequestError> {
    let deployment = *scheduler.view().deployments.keys().next().unwrap();
    scheduler.request(Request::RollBack(deployment, Default::default())).0.map(drop)
}

fn cmd(scheduler: &Scheduler, id: &str) -> Option<String> {
    scheduler.view().app(&PathId::new(id))?.1.spec.cmd.clone()
}

/// The published reason why a deployment ended.
fn reason(effects: &[Effect]) -> Option<String> {
    effects.iter().find_map(|effect| match effect {
        Effect::Publish(notice) => match &notice.kind {
            NoticeKind::DeploymentEnded { result, .. } => result.clone().err(),
            _ => None,
        },
        _ => None,
    })
}

#[test]
fn rollback_restores_deleted_apps_and_their_groups() {
    let mut scheduler = Scheduler::new();
    let groups = json!([
        {"id": "data", "apps": [{"id": "store", "cmd": "run 1", "instances": 2}]},
        {"id": "front", "apps": [{"id": "web", "cmd": "run 1"}], "dependencies": ["../data"]}
    ]);
    scheduler.put_group(json!({"id": "/shop", "groups": groups})).unwrap();
    scheduler.finish_deployment();
    let running = [scheduler.instances("/shop/data/store"), scheduler.instances("/shop/front/web")].concat();
    let change = delete_group(&scheduler.view(), &PathId::new("/shop")).unwrap();
    let (answer, effects) = scheduler.request(Request::Change(Change { force: true, ..change }));
    answer.unwrap();
    assert_eq!(kills(&effects).len(), 3);
    assert!(!scheduler.view().has_group(&PathId::new("/shop")));
    roll_back(&mut scheduler).unwrap();
    assert_eq!(cmd(&scheduler, "/shop/data/store").as_deref(), Some("run 1"));
    let front = scheduler.view().groups.get(&PathId::new("/shop/front")).cloned().unwrap();
    assert_eq!(front.dependencies, [PathId::new("/shop/data")]);
    running.iter().for_each(|id| drop(scheduler.report(id, TaskState::Killed)));
    scheduler.finish_deployment();
    assert_eq!(scheduler.instances("/shop/data/store").len(), 2);
}

#[test]
fn rollback_requires_the_app_path_to_be_free() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    scheduler.run_all();
    scheduler.delete("/web");
    scheduler.post(json!({"id": "/web/new", "cmd": "run 1"})).unwrap();
    let deleting = scheduler.view().apps.get(&PathId::new("/web")).unwrap().record.rollout.clone().unwrap();
    let (answer, _) = scheduler.request(Request::RollBack(deleting.deployment, Default::default()));
    assert_eq!(answer, Err(RequestError::PathTaken(PathId::new("/web"))));
}

/// A running app, and its change to a command that never starts.
fn upgrade(labels: Value) -> (Scheduler, Vec<InstanceId>) {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let old = scheduler.run_all().into_iter().map(|launch| launch.id).collect();
    scheduler.put("/web", json!({"cmd": "run 2", "labels": labels}));
    (scheduler, old)
}

#[test]
fn an_app_can_limit_the_time_of_its_deployments() {
    let (mut scheduler, old) = upgrade(json!({"TEPUI_DEPLOYMENT_TIMEOUT": "60"}));
    assert!(ended(&scheduler.wait(50)).is_none());
    let effects = scheduler.wait(10);
    assert_eq!(reason(&effects).as_deref(), Some("/web was not finished in time"));
    assert_eq!(cmd(&scheduler, "/web").as_deref(), Some("run 1"));
    assert_eq!(scheduler.instances("/web"), old, "nothing was killed");
    // The rollback has no limits.
    assert!(ended(&scheduler.wait(600)).is_none_or(|success| success));
}

#[test]
fn an_app_can_limit_the_failures_of_its_deployments() {
    for (then, expected) in [("rollback", "run 1"), ("pause", "run 2")] {
        let labels = json!({"TEPUI_DEPLOYMENT_FAILURES": "1", "TEPUI_DEPLOYMENT_ON_FAILURE": then});
        let (mut scheduler, old) = upgrade(labels);
        // Failures of old instances don't count, and don't delay launches.
        scheduler.report(&old[0], TaskState::Failed);
        let mut effects = Vec::new();
        for failure in 1..=2 {
            assert!(scheduler.is_deploying(), "{then} {failure}");
            let launched = scheduler.offer(&[PLENTY]);
            effects = scheduler.report(&launched[0].id, TaskState::Failed);
            scheduler.wait(2);
        }
        assert_eq!(reason(&effects).as_deref(), Some("2 launches of /web failed"));
        assert_eq!(cmd(&scheduler, "/web").as_deref(), Some(expected));
        let versions = scheduler.view().version_changes(&PathId::new("/web")).unwrap();
        let has_failed: Vec<bool> = versions.iter().rev().map(|version| version.failure.is_some()).collect();
        assert_eq!(has_failed[..2], [false, true], "{then}");
    }
}

#[test]
fn version_replaced_during_a_crash_loop_is_marked_failed() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    for _ in 0..3 {
        let launched = scheduler.run_all();
        scheduler.report(&launched[0].id, TaskState::Failed);
        scheduler.wait(10);
    }
    assert!(!scheduler.is_deploying());
    scheduler.put("/web", json!({"cmd": "run 2"}));
    let versions = scheduler.view().version_changes(&PathId::new("/web")).unwrap();
    assert_eq!(versions.iter().map(|version| version.failure.is_some()).collect::<Vec<_>>(), [false, true]);
}

#[test]
fn a_new_app_is_kept_when_its_deployment_is_abandoned() {
    let mut scheduler = Scheduler::new();
    let labels = json!({"TEPUI_DEPLOYMENT_FAILURES": "0"});
    scheduler.post(json!({"id": "/web", "cmd": "run 1", "labels": labels})).unwrap();
    let launched = scheduler.offer(&[PLENTY]);
    assert_eq!(ended(&scheduler.report(&launched[0].id, TaskState::Failed)), Some(false));
    assert!(scheduler.view().apps.get(&PathId::new("/web")).unwrap().last_failure.is_some());
}

#[test]
fn many_apps_can_depend_on_one_group() {
    let mut scheduler = Scheduler::new();
    let apps = |name: &str| -> Value {
        (0..50).map(|i| json!({"id": format!("{name}{i}"), "cmd": "run 1", "cpus": 0.1, "mem": 1})).collect()
    };
    let groups = json!([
        {"id": "back", "apps": apps("b")},
        {"id": "front", "apps": apps("f"), "dependencies": ["../back"]}
    ]);
    scheduler.put_group(json!({"id": "/all", "groups": groups})).unwrap();
    let plan = scheduler.view().deployments.values().next().unwrap().plan.clone();
    assert_eq!(plan.steps.iter().map(Vec::len).collect::<Vec<_>>(), [100, 50, 50]);
    let first = scheduler.offer(&[PLENTY; 4]);
    assert!(first.len() == 50 && first.iter().all(|launch| launch.id.app.as_str().starts_with("/all/back")));
    first[1..].iter().for_each(|launch| drop(scheduler.report(&launch.id, TaskState::Running)));
    assert!(scheduler.offer(&[PLENTY; 4]).is_empty(), "one is missing");
    scheduler.report(&first[0].id, TaskState::Running);
    assert_eq!(scheduler.view().deployments.values().next().unwrap().current_step, 2);
    assert_eq!(scheduler.run_all().len(), 50);
    assert!(!scheduler.is_deploying());
}

/// The command and the number of instances in an app's goal.
fn goal(scheduler: &Scheduler) -> (Option<String>, Option<u32>) {
    let view = scheduler.view();
    let (_, goal) = view.app(&PathId::new("/web")).unwrap();
    (goal.spec.cmd.clone(), goal.count.number())
}

#[test]
fn rolling_back_a_forced_change_restores_the_prior_version() {
    let run = |number: u32| Some(format!("run {number}"));
    // The app has never run, but it is kept.
    let mut scheduler = Scheduler::new();
    scheduler.post(json!({"id": "/web", "cmd": "run 1", "cpus": 1000})).unwrap();
    scheduler.put("/web", json!({"instances": 3}));
    let mut scheduler = scheduler.fail_over(std::time::Duration::ZERO);
    roll_back(&mut scheduler).unwrap();
    assert_eq!(goal(&scheduler), (run(1), Some(1)));
    // Of two running deployments, the second one is rolled back.
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    scheduler.run_all();
    scheduler.put("/web", json!({"cmd": "run 2"}));
    scheduler.put("/web", json!({"instances": 3}));
    roll_back(&mut scheduler).unwrap();
    assert_eq!(goal(&scheduler), (run(2), Some(1)));
    scheduler.finish_deployment();
}

#[test]
fn restored_definition_keeps_its_instances() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 2}));
    let old: Vec<_> = scheduler.run_all().into_iter().map(|launch| launch.id).collect();
    scheduler.put("/web", json!({"cmd": "rnu 2"}));
    let new = scheduler.offer(&[PLENTY; 4]);
    let killed = kills(&scheduler.put("/web", json!({"cmd": "run 1"})));
    assert!(killed.len() == new.len() && !killed.iter().any(|id| old.contains(id)));
}

#[test]
fn a_rollback_returns_to_a_definition_that_has_run() {
    let mut scheduler = Scheduler::new();
    let cmd_before = |scheduler: &Scheduler| {
        let (view, id) = (scheduler.view(), PathId::new("/web"));
        view.past_app(&id, view.rollback_version(&id)?)?.0.cmd.clone()
    };
    scheduler.put("/web", json!({"cmd": "run 1"}));
    assert_eq!(cmd_before(&scheduler), None, "there is nothing to return to");
    scheduler.finish_deployment();
    scheduler.put("/web", json!({"cmd": "run 2"}));
    assert_eq!(cmd_before(&scheduler).as_deref(), Some("run 1"));
    scheduler.finish_deployment();
    scheduler.put("/web", json!({"cmd": "rnu 3"}));
    assert_eq!(cmd_before(&scheduler).as_deref(), Some("run 2"));
    scheduler.put("/web", json!({"cmd": "rnu 4"}));
    assert_eq!(cmd_before(&scheduler).as_deref(), Some("run 2"));
    scheduler.put("/web", json!({"cmd": "run 2"}));
    scheduler.finish_deployment();
    assert_eq!(cmd_before(&scheduler).as_deref(), Some("run 1"), "3 and 4 were never finished");
    scheduler.put("/web", json!({"cmd": "rnu 5"}));
    let deployment = *scheduler.view().deployments.keys().next().unwrap();
    scheduler.request(Request::Cancel(deployment)).0.unwrap();
    assert_eq!(cmd_before(&scheduler).as_deref(), Some("run 2"));
    scheduler.put("/web", json!({"cmd": "run 6"}));
    assert_eq!(cmd_before(&scheduler).as_deref(), Some("run 2"));
    scheduler.finish_deployment();
    assert_eq!(cmd_before(&scheduler).as_deref(), Some("run 2"), "5 was cancelled");
}

#[test]
fn a_rollback_returns_to_a_first_definition_that_was_cancelled() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 2, "constraints": [["hostname", "UNIQUE"]]}));
    let launched = scheduler.offer(&[PLENTY]);
    scheduler.report(&launched[0].id, TaskState::Running);
    let deployment = *scheduler.view().deployments.keys().next().unwrap();
    scheduler.request(Request::Cancel(deployment)).0.unwrap();
    let version = scheduler.view().app(&PathId::new("/web")).unwrap().1.version;
    scheduler.put("/web", json!({"cmd": "rnu 2"}));
    assert_eq!(scheduler.view().rollback_version(&PathId::new("/web")), Some(version));
}

#[test]
fn instances_that_never_became_healthy_count_as_failed_launches() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    scheduler.run_all();
    let checks = json!([{"gracePeriodSeconds": 0, "maxConsecutiveFailures": 1}]);
    let labels = json!({"TEPUI_DEPLOYMENT_FAILURES": "1"});
    scheduler.put("/web", json!({"cmd": "run 2", "healthChecks": checks, "labels": labels}));
    for failure in 1..=2 {
        assert_eq!(cmd(&scheduler, "/web").as_deref(), Some("run 2"), "{failure}");
        let id = scheduler.run_all().remove(0).id;
        assert_eq!(kills(&scheduler.check(&id, false)), std::slice::from_ref(&id));
        let failed = scheduler.view().apps.get(&PathId::new("/web")).unwrap().last_failure.clone().unwrap();
        assert!(failed.message.contains("no answer"), "{}", failed.message);
        scheduler.report(&id, TaskState::Killed);
    }
    assert_eq!(cmd(&scheduler, "/web").as_deref(), Some("run 1"));
}

#[test]
fn the_rollback_of_a_service_skips_its_stops_and_restarts() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "labels": {"tepui.stack.format": "2"}}));
    scheduler.finish_deployment();
    let id = PathId::new("/web");
    let first = scheduler.view().app(&id).unwrap().1.version;
    let stop = json!({"instances": 0, "labels": {"tepui.stack.format": "2", "tepui.stack.stopped": "1"}});
    for change in [json!({"cmd": "run 2"}), stop] {
        scheduler.put("/web", change);
        scheduler.finish_deployment();
    }
    for generation in ["1", "2"] {
        let labels = json!({"tepui.stack.format": "2", "tepui.stack.generation": generation});
        scheduler.put("/web", json!({"instances": 1, "labels": labels}));
        assert_eq!(scheduler.view().rollback_version(&id), Some(first));
        scheduler.finish_deployment();
        assert_eq!(scheduler.view().rollback_version(&id), Some(first));
    }
}

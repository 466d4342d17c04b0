//! Tests lost tasks, unhealthy instances, launch delays and failovers.

use std::time::Duration;

use marathon::logic::{Effect, Event, NoticeKind, PathId, Request, RequestError, Status};
use model::TaskState;
use serde_json::json;

use crate::scheduler::{Scheduler, kills, launches};

const CHECKED: &str = r#"{"cmd": "run 1", "instances": 2, "healthChecks": [{"gracePeriodSeconds": 10}]}"#;

#[test]
fn launches_wait_longer_after_each_failure() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "backoffSeconds": 10, "backoffFactor": 2}));
    let mut delays = Vec::new();
    for _ in 0..3 {
        let launched = scheduler.run_all().remove(0);
        scheduler.report(&launched.id, TaskState::Failed);
        let backoff = scheduler.view().apps.get(&PathId::new("/web")).unwrap().backoff;
        delays.push(backoff.delay.as_secs());
        assert!(scheduler.run_all().is_empty(), "nothing is launched before the delay is over");
        scheduler.wait(backoff.delay.as_secs());
    }
    assert_eq!(delays, [10, 20, 40]);
    // A task that ran for some time doesn't count as a failed launch.
    let launched = scheduler.run_all().remove(0);
    scheduler.wait(60);
    scheduler.report(&launched.id, TaskState::Finished);
    assert!(scheduler.run_all().is_empty());
    let (answer, _) = scheduler.request(Request::ResetDelay(PathId::root()));
    assert!(answer.is_ok() && scheduler.run_all().len() == 1);
    let (answer, _) = scheduler.request(Request::ResetDelay(PathId::new("/web")));
    assert_eq!(answer, Err(RequestError::NotQueued(PathId::new("/web"))));
}

#[test]
fn nothing_is_launched_during_cluster_shutdown() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 2}));
    scheduler.put("/huge", json!({"cmd": "run 1", "cpus": 1000}));
    let launched = scheduler.run_all();
    scheduler.step(Event::ClusterEnds);
    for launch in &launched {
        let effects = scheduler.report(&launch.id, TaskState::Killed);
        assert!(effects.iter().any(|effect| matches!(effect, Effect::Acknowledge { .. })));
    }
    assert!(scheduler.instances("/web").is_empty());
    assert!(scheduler.offer(&["cpus:2000;mem:64000;ports:[31000-32000]"]).is_empty());
    // The next start begins with what is true.
    let mut next = scheduler.fail_over(Duration::ZERO);
    assert_eq!((launched.len(), next.run_all().len()), (2, 2));
}

#[test]
fn unhealthy_instances_are_replaced_one_at_a_time() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", serde_json::from_str(CHECKED).unwrap());
    let ids: Vec<_> = scheduler.run_all().into_iter().map(|launch| launch.id).collect();
    ids.iter().for_each(|id| drop(scheduler.check(id, true)));
    assert!(!scheduler.is_deploying());
    let mut killed = Vec::new();
    for _ in 0..3 {
        ids.iter().for_each(|id| killed.extend(kills(&scheduler.check(id, false))));
    }
    assert_eq!(killed.len(), 1, "the checks may be broken");
    let view = scheduler.view();
    let app = view.app_json(scheduler.now, &PathId::new("/web"), marathon::api::json::Embed::LIST).unwrap();
    assert_eq!((&app["tasksHealthy"], &app["tasksUnhealthy"]), (&json!(0), &json!(2)));
}

#[test]
fn health_failures_kill_nothing_in_the_grace_period_or_without_a_limit() {
    let mut scheduler = Scheduler::new();
    let checks = |most| json!([{"gracePeriodSeconds": 300, "maxConsecutiveFailures": most}]);
    scheduler.put("/young", json!({"cmd": "run 1", "healthChecks": checks(3)}));
    scheduler.put("/free", json!({"cmd": "run 1", "healthChecks": checks(0)}));
    for launch in scheduler.run_all() {
        assert!((0..5).all(|_| kills(&scheduler.check(&launch.id, false)).is_empty()));
    }
    assert!(scheduler.is_deploying(), "they don't serve either");
}

#[test]
fn health_failures_count_only_after_the_grace_period() {
    let mut scheduler = Scheduler::new();
    let checks = json!([{"gracePeriodSeconds": 100, "maxConsecutiveFailures": 3}]);
    scheduler.put("/web", json!({"cmd": "run 1", "healthChecks": checks}));
    let id = scheduler.run_all().remove(0).id;
    for _ in 0..5 {
        let effects = scheduler.check(&id, false);
        assert!(!effects.iter().any(|effect| matches!(effect, Effect::Publish(_))), "{effects:?}");
    }
    scheduler.wait(100);
    assert_eq!([(); 3].map(|()| kills(&scheduler.check(&id, false)).len()), [0, 0, 1]);
}

#[test]
fn agent_health_checks_determine_app_health() {
    let mut scheduler = Scheduler::new();
    let command = json!({"protocol": "COMMAND", "command": {"value": "true"}, "gracePeriodSeconds": 0});
    let checks = json!([command, {"protocol": "MESOS_TCP", "gracePeriodSeconds": 0}]);
    scheduler.put("/web", json!({"cmd": "run 1", "healthChecks": checks}));
    let id = scheduler.run_all().remove(0).id;
    assert!(scheduler.is_deploying());
    let report_health = |scheduler: &mut Scheduler, healthy: bool, from_agent: bool| {
        let status = scheduler.status(&id, TaskState::Running);
        let acknowledge = if from_agent { status.acknowledge } else { Vec::new() };
        let effects = scheduler.step(Event::Status(Status { healthy: Some(healthy), acknowledge, ..status }));
        let task = scheduler.view().tasks_json(scheduler.now, &PathId::new("/web")).remove(0);
        let failures = |i: usize| task["healthCheckResults"][i]["consecutiveFailures"].clone();
        let changes = effects.iter().filter_map(|effect| match effect {
            Effect::Publish(notice) => match notice.kind {
                NoticeKind::HealthChanged(_, alive) => Some(alive),
                _ => None,
            },
            _ => None,
        });
        (failures(0), failures(1), changes.collect::<Vec<_>>())
    };
    assert_eq!(report_health(&mut scheduler, true, true), (json!(0), json!(0), vec![true]));
    assert!(!scheduler.is_deploying());
    assert_eq!(report_health(&mut scheduler, false, true), (json!(1), json!(1), vec![false]));
    // The master is asked from time to time, and repeats the last known state.
    assert_eq!(report_health(&mut scheduler, false, false), (json!(1), json!(1), vec![]));
    assert_eq!(report_health(&mut scheduler, false, true), (json!(2), json!(2), vec![]));
    assert_eq!(report_health(&mut scheduler, true, false), (json!(0), json!(0), vec![true]));
}

#[test]
fn new_leader_keeps_running_instances_and_their_health() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", serde_json::from_str(CHECKED).unwrap());
    let ids: Vec<_> = scheduler.run_all().into_iter().map(|launch| launch.id).collect();
    ids.iter().for_each(|id| drop(scheduler.check(id, true)));
    // Health is written with a delay.
    scheduler.wait(30);
    let mut next = scheduler.fail_over(Duration::from_secs(5));
    let tasks = next.view().tasks_json(next.now, &PathId::new("/web"));
    assert_eq!(tasks.len(), 2);
    for task in tasks {
        assert_eq!(
            (&task["state"], &task["healthCheckResults"][0]["alive"]),
            (&json!("TASK_RUNNING"), &json!(true))
        );
    }
    // Until checks pass again, no instance is known to serve. A change must not kill them all.
    let mut killed =
        kills(&next.put("/web", json!({"cmd": "run 2", "upgradeStrategy": {"minimumHealthCapacity": 1}})));
    ids.iter().for_each(|id| killed.extend(kills(&next.report(id, TaskState::Running))));
    assert!(killed.is_empty());
}

#[test]
fn instances_with_unknown_health_are_kept_after_reconnect() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", serde_json::from_str(CHECKED).unwrap());
    let launched = launches(&scheduler.step(Event::Tick));
    assert!(launched.is_empty());
    let ids: Vec<_> =
        scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"; 2]).into_iter().map(|l| l.id).collect();
    // The session ends before the first status: the instances may have been healthy for long.
    scheduler.step(Event::Subscribed("F".into()));
    ids.iter().for_each(|id| drop(scheduler.report(id, TaskState::Running)));
    let effects = scheduler.put("/web", json!({"cmd": "run 2"}));
    assert!(kills(&effects).is_empty());
}

#[test]
fn instance_without_a_status_is_assumed_to_be_serving() {
    for (is_heard, killed) in [(false, 0), (true, 1)] {
        let mut scheduler = Scheduler::new();
        scheduler.put("/web", json!({"cmd": "run 1"}));
        let id = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"]).remove(0).id;
        scheduler.wait(60);
        if is_heard {
            scheduler.report(&id, TaskState::Staging);
        }
        assert_eq!(kills(&scheduler.put("/web", json!({"cmd": "run 2"}))).len(), killed);
    }
}

#[test]
fn lost_instances_are_replaced_per_the_unreachable_strategy() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/soon", json!({"cmd": "run 1"}));
    let later = json!({"inactiveAfterSeconds": 60, "expungeAfterSeconds": 120});
    scheduler.put("/later", json!({"cmd": "run 1", "unreachableStrategy": later}));
    scheduler.put("/never", json!({"cmd": "run 1", "unreachableStrategy": "disabled"}));
    let lost: Vec<_> = scheduler.run_all().into_iter().map(|launch| launch.id).collect();
    lost.iter().for_each(|id| drop(scheduler.report(id, TaskState::Unreachable)));
    let apps = |scheduler: &mut Scheduler| -> Vec<String> {
        scheduler.run_all().into_iter().map(|launch| launch.id.app.to_string()).collect()
    };
    assert_eq!(apps(&mut scheduler), ["/soon"]);
    scheduler.wait(60);
    assert_eq!(apps(&mut scheduler), ["/later"]);
    scheduler.wait(6000);
    assert!(apps(&mut scheduler).is_empty());
    // An instance that returns is surplus now, and the youngest is killed.
    let returned = lost.iter().find(|id| id.app.as_str() == "/soon").unwrap();
    let killed = kills(&scheduler.report(returned, TaskState::Running));
    assert!(killed.len() == 1 && killed[0] != *returned);
}

#[test]
fn lost_instances_are_reconciled_again() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "unreachableStrategy": "disabled"}));
    let id = scheduler.run_all().remove(0).id;
    scheduler.report(&id, TaskState::Unreachable);
    let is_asked = |effect: &Effect| match effect {
        Effect::Reconcile(tasks) => tasks.iter().any(|(task, _)| *task == id.task_id()),
        _ => false,
    };
    assert!(scheduler.wait(60).iter().any(is_asked));
    scheduler.report(&id, TaskState::GoneByOperator);
    assert_eq!(scheduler.run_all().len(), 1);
}

/// A new master ignores calls about the tasks of an agent until that has reregistered.
#[test]
fn update_resumes_soon_after_a_restart_of_marathon_and_the_master() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let old = scheduler.run_all().remove(0).id;
    let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    let mut next = scheduler.fail_over(Duration::ZERO);
    let killed = kills(&next.put("/web", json!({"cmd": "run 2", "upgradeStrategy": strategy})));
    assert_eq!(killed, std::slice::from_ref(&old));
    let is_asked = |effect: &Effect| match effect {
        Effect::Reconcile(tasks) => tasks.iter().any(|(task, _)| *task == old.task_id()),
        _ => false,
    };
    assert!(next.wait(1).iter().any(is_asked));
    assert_eq!(kills(&next.report(&old, TaskState::Running)), [old]);
}

#[test]
fn users_kill_instances_with_and_without_scaling() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 3}));
    let ids: Vec<_> = scheduler.run_all().into_iter().map(|launch| launch.id).collect();
    let kill = |ids: &[_], scale| Request::Kill {
        instances: ids.to_vec(),
        scale,
        force: false,
        author: Default::default(),
    };
    let (answer, effects) = scheduler.request(kill(&ids[..2], false));
    assert_eq!((answer.unwrap().deployment, kills(&effects).len()), (None, 2));
    ids[..2].iter().for_each(|id| drop(scheduler.report(id, TaskState::Killed)));
    assert_eq!(scheduler.run_all().len(), 2);

    let (answer, effects) = scheduler.request(kill(&ids[2..], true));
    assert!(answer.unwrap().deployment.is_some());
    let place = |wanted: &dyn Fn(&Effect) -> bool| effects.iter().position(wanted).unwrap();
    let scaled = place(&|e| matches!(e, Effect::Store(change) if change.key() == "app/web"));
    assert!(scaled < place(&|e| matches!(e, Effect::Kill { .. })), "the next leader must not replace it");
    scheduler.report(&ids[2], TaskState::Killed);
    assert!(scheduler.run_all().is_empty() && !scheduler.is_deploying());
    assert_eq!(scheduler.view().app(&PathId::new("/web")).unwrap().1.count, 2.into());
}

#[test]
fn tasks_without_a_record_are_killed_and_acknowledged() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let id = scheduler.run_all().remove(0).id;
    let killed = kills(&scheduler.delete("/web"));
    assert_eq!(killed, std::slice::from_ref(&id));
    scheduler.report(&id, TaskState::Killed);
    assert!(scheduler.view().apps.is_empty() && scheduler.view().instances.is_empty());
    let effects = scheduler.report(&id, TaskState::Running);
    assert_eq!(kills(&effects), [id]);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Acknowledge { .. })));
}

#[test]
fn unknown_tasks_serve_after_a_restore_until_replaced() {
    for (strategy, spared) in [(json!({}), true), (json!({"minimumHealthCapacity": 0}), false)] {
        let mut scheduler = Scheduler::new();
        scheduler.put("/web", json!({"cmd": "run 1", "instances": 2, "upgradeStrategy": strategy}));
        let old: Vec<_> = scheduler.run_all().into_iter().map(|launch| launch.id).collect();
        let mut next = scheduler.restore();
        let killed = old.iter().flat_map(|id| kills(&next.report(id, TaskState::Running))).count();
        assert_eq!(killed, if spared { 0 } else { 2 });
        let new = next.offer(&["cpus:8;mem:8000;ports:[1000-2000]"; 2]);
        assert!(kills(&next.report(&new[0].id, TaskState::Running)).is_empty());
        let killed = kills(&next.report(&new[1].id, TaskState::Running)).len();
        assert_eq!(killed, if spared { 2 } else { 0 });
    }
    // Orphans may use the resources that other instances wait for.
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let old = scheduler.run_all().remove(0).id;
    let mut next = scheduler.restore();
    assert!(kills(&next.report(&old, TaskState::Running)).is_empty());
    next.wait(30);
    assert_eq!(kills(&next.report(&old, TaskState::Running)), [old]);
}

#[test]
fn unknown_tasks_that_have_ended_are_forgotten() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let old = scheduler.run_all().remove(0).id;
    let mut next = scheduler.restore();
    let is_asked = |effect: &Effect| match effect {
        Effect::Reconcile(tasks) => tasks.iter().any(|(task, _)| *task == old.task_id()),
        _ => false,
    };
    next.report(&old, TaskState::Running);
    assert!(next.wait(30).iter().any(is_asked));
    next.report(&old, TaskState::Failed);
    assert!(!next.wait(30).iter().any(is_asked));
}

#[test]
fn records_of_a_deleted_app_are_removed() {
    let mut scheduler = Scheduler::new();
    for version in 0..40 {
        scheduler.put("/web", json!({"cmd": format!("run {version}"), "instances": 0}));
    }
    assert_eq!(scheduler.view().app_versions(&PathId::new("/web")).unwrap().len(), 25);
    assert_eq!(scheduler.view().apps.get(&PathId::new("/web")).unwrap().specs.len(), 25);
    scheduler.delete("/web");
    let next = scheduler.fail_over(Duration::ZERO);
    assert!(next.view().apps.is_empty());
}

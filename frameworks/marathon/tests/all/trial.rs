//! Tests that new instances replace old ones only after they have run for some time.

use marathon::logic::{InstanceId, Settings};
use model::TaskState;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, ended, kills};

const PLENTY: &str = "cpus:64;mem:64000;ports:[31000-32000]";

/// `/web` with four running instances, before its change to `run 2`.
fn running(more: &Value) -> Scheduler {
    let settings = Settings { drain_delay: std::time::Duration::ZERO, ..Settings::default() };
    let mut scheduler = Scheduler::with(settings);
    let mut body = json!({"cmd": "run 1", "instances": 4});
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    scheduler.put("/web", body);
    assert_eq!(scheduler.run_all().len(), 4);
    scheduler
}

/// Launches pending instances, and reports them as running.
fn launch(scheduler: &mut Scheduler) -> (Vec<InstanceId>, usize) {
    let ids: Vec<_> = scheduler.offer(&[PLENTY; 4]).into_iter().map(|launch| launch.id).collect();
    let killed = ids.iter().map(|id| kills(&scheduler.report(id, TaskState::Running)).len()).sum();
    (ids, killed)
}

#[test]
fn update_that_crashes_immediately_stops_no_old_instance() {
    let mut scheduler = running(&json!({}));
    assert!(!scheduler.is_deploying(), "a first start isn't slowed");
    scheduler.put("/web", json!({"cmd": "rnu 2"}));
    for _ in 0..5 {
        let (new, killed) = launch(&mut scheduler);
        assert_eq!((new.len(), killed), (4, 0));
        scheduler.wait(2);
        let killed: usize = new.iter().map(|id| kills(&scheduler.report(id, TaskState::Failed)).len()).sum();
        assert_eq!(killed, 0);
        assert!(kills(&scheduler.wait(10)).is_empty());
    }
}

#[test]
fn old_instances_stop_after_new_ones_pass_the_ready_delay() {
    for (labels, seconds) in [(json!({}), 10), (json!({"TEPUI_READY_DELAY": "60"}), 60)] {
        let mut scheduler = running(&json!({}));
        scheduler.put("/web", json!({"cmd": "run 2", "labels": labels}));
        assert_eq!(launch(&mut scheduler).1, 0);
        assert!(kills(&scheduler.wait(seconds - 6)).is_empty(), "{seconds}");
        let due = scheduler.state.next_wakeup().unwrap();
        assert!(due <= scheduler.now + std::time::Duration::from_secs(5));
        let killed = kills(&scheduler.wait(6));
        assert_eq!(killed.len(), 4, "{seconds}");
        let ends: Vec<_> = killed.iter().map(|id| ended(&scheduler.report(id, TaskState::Killed))).collect();
        assert_eq!(ends.last(), Some(&Some(true)));
    }
}

#[test]
fn failure_restarts_the_trial_period_of_other_instances() {
    let mut scheduler = running(&json!({}));
    scheduler.put("/web", json!({"cmd": "run 2"}));
    let (new, _) = launch(&mut scheduler);
    scheduler.wait(3);
    scheduler.report(&new[0], TaskState::Failed);
    assert!(kills(&scheduler.wait(7)).is_empty());
    assert_eq!(kills(&scheduler.wait(3)).len(), 3);
}

#[test]
fn one_instance_that_keeps_failing_does_not_stop_a_deployment() {
    let mut scheduler = running(&json!({"maxLaunchDelaySeconds": 1}));
    scheduler.put("/web", json!({"cmd": "run 2"}));
    let (mut new, _) = launch(&mut scheduler);
    let mut killed = 0;
    for _ in 0..20 {
        killed += kills(&scheduler.report(&new[0], TaskState::Failed)).len();
        killed += kills(&scheduler.wait(2)).len();
        let (again, more) = launch(&mut scheduler);
        assert_eq!(again.len(), 1);
        (new, killed) = (again, killed + more);
    }
    assert_eq!(killed, 3, "one for each new instance that runs");
}

#[test]
fn health_checks_end_the_trial_only_after_its_first_seconds() {
    let checks = json!({"healthChecks": [{"gracePeriodSeconds": 10}]});
    let mut scheduler = running(&checks);
    scheduler.instances("/web").iter().for_each(|id| drop(scheduler.check(id, true)));
    assert!(!scheduler.is_deploying());
    scheduler.put("/web", json!({"cmd": "run 2"}));
    let (new, _) = launch(&mut scheduler);
    assert!(kills(&scheduler.check(&new[3], true)).is_empty(), "it may crash after this");
    assert_eq!(kills(&scheduler.wait(4)).len(), 1);
    assert_eq!(kills(&scheduler.check(&new[0], true)).len(), 1);
}

#[test]
fn check_on_a_missing_port_does_not_shorten_the_ready_delay() {
    let mut scheduler = running(&json!({"healthChecks": [{"protocol": "MESOS_TCP", "portIndex": 9}]}));
    scheduler.put("/web", json!({"cmd": "run 2"}));
    assert_eq!(launch(&mut scheduler).1, 0);
    assert!(kills(&scheduler.wait(5)).is_empty());
    assert_eq!(kills(&scheduler.wait(5)).len(), 4);
}

#[test]
fn scaling_restart_and_rollback_are_not_delayed() {
    let mut scheduler = running(&json!({}));
    scheduler.put("/web", json!({"instances": 6}));
    scheduler.run_all();
    assert!(!scheduler.is_deploying(), "scaling replaces nothing");
    scheduler.put("/web", json!({"cmd": "run 2"}));
    launch(&mut scheduler);
    // The earlier definition is known to work.
    let deployment = *scheduler.view().deployments.keys().next().unwrap();
    let (_, effects) = scheduler.request(marathon::logic::Request::RollBack(deployment, Default::default()));
    let killed = kills(&effects);
    assert_eq!(killed.len(), 6);
    killed.iter().for_each(|id| drop(scheduler.report(id, TaskState::Killed)));
    assert!(!scheduler.is_deploying());
}

#[test]
fn forced_update_stops_the_instances_of_the_previous_update() {
    for selection in ["YOUNGEST_FIRST", "OLDEST_FIRST"] {
        let mut scheduler = running(&json!({"killSelection": selection}));
        let old = scheduler.instances("/web");
        scheduler.put("/web", json!({"cmd": "rnu 2"}));
        let (mut first, _) = launch(&mut scheduler);
        let mut killed = kills(&scheduler.put("/web", json!({"cmd": "run 3"})));
        first.sort();
        killed.sort();
        assert_eq!(killed, first, "{selection}");
        first.iter().for_each(|id| drop(scheduler.report(id, TaskState::Killed)));
        launch(&mut scheduler);
        let mut killed = kills(&scheduler.wait(10));
        killed.sort();
        assert_eq!(killed, old, "{selection}");
    }
}

#[test]
fn update_of_a_partially_deployed_app_keeps_running_instances() {
    let settings = Settings { drain_delay: std::time::Duration::ZERO, ..Settings::default() };
    let mut scheduler = Scheduler::with(settings);
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 4, "constraints": [["hostname", "UNIQUE"]]}));
    assert_eq!(scheduler.offer(&[PLENTY; 3]).len(), 3);
    scheduler.instances("/web").iter().for_each(|id| drop(scheduler.report(id, TaskState::Running)));
    scheduler.wait(100);
    assert!(scheduler.is_deploying(), "the fourth one waits for an agent");
    scheduler.put("/web", json!({"cmd": "rnu 2", "constraints": []}));
    let (new, killed) = launch(&mut scheduler);
    assert_eq!((new.len(), killed), (4, 0));
    // A new leader may receive the states of the new instances first.
    let mut next = scheduler.fail_over(std::time::Duration::ZERO);
    let killed: usize = new.iter().map(|id| kills(&next.report(id, TaskState::Running)).len()).sum();
    assert_eq!(killed, 0);
}

#[test]
fn cancelled_update_is_not_marked_as_working() {
    let mut scheduler = running(&json!({}));
    scheduler.put("/web", json!({"cmd": "rnu 2"}));
    let deployment = *scheduler.view().deployments.keys().next().unwrap();
    scheduler.request(marathon::logic::Request::Cancel(deployment)).0.unwrap();
    // Scaling continues the change.
    scheduler.put("/web", json!({"instances": 5}));
    let (new, killed) = launch(&mut scheduler);
    assert_eq!((new.len(), killed), (5, 0));
    let killed: usize = new.iter().map(|id| kills(&scheduler.report(id, TaskState::Failed)).len()).sum();
    assert_eq!(killed, 0);
}

#[test]
fn new_leader_applies_the_same_trial_period() {
    let mut scheduler = running(&json!({}));
    scheduler.put("/web", json!({"cmd": "run 2"}));
    let (new, _) = launch(&mut scheduler);
    let started = |scheduler: &Scheduler| scheduler.view().instances.get(&new[0]).unwrap().record.started;
    let before = started(&scheduler);
    let mut next = scheduler.fail_over(std::time::Duration::from_secs(2));
    let all = next.instances("/web");
    let killed: std::collections::BTreeSet<_> =
        all.iter().flat_map(|id| kills(&next.report(id, TaskState::Running))).collect();
    assert_eq!(killed.len(), 4);
    assert_eq!(started(&next), before, "the start is that of the instance, not of the leader");
}

#[test]
fn instances_that_started_during_a_failover_keep_the_minimum_capacity() {
    let mut scheduler = running(&json!({}));
    let old = scheduler.instances("/web");
    scheduler.put("/web", json!({"cmd": "run 2"}));
    let new = scheduler.offer(&[PLENTY; 4]);
    assert_eq!(new.len(), 4);
    old.iter().for_each(|id| drop(scheduler.report(id, TaskState::Failed)));
    let mut scheduler = scheduler.fail_over(std::time::Duration::from_secs(60));
    assert!(kills(&scheduler.put("/web", json!({"cmd": "run 3"}))).is_empty());
    for launch in new {
        assert!(kills(&scheduler.report(&launch.id, TaskState::Running)).is_empty());
    }
    assert_eq!(launch(&mut scheduler).0.len(), 4);
    assert_eq!(kills(&scheduler.wait(10)).len(), 4);
}

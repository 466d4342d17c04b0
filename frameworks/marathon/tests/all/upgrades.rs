//! Tests changes of apps and their deployments.

use std::time::Duration;

use marathon::api::change::{Update, restart_app, update_app};
use marathon::logic::{
    ActionKind, Change, CheckEvent, CheckResponse, Event, Limits, Mismatch, PathId, Request, RequestError,
    Unfit,
};
use model::TaskState;
use serde_json::json;

use crate::scheduler::{Scheduler, cluster, ended, kills};

#[test]
fn the_same_definition_restarts_nothing() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 2}));
    assert_eq!(scheduler.run_all().len(), 2);
    let effects = scheduler.put("/web", json!({"cmd": "run 1", "instances": 2}));
    assert!(kills(&effects).is_empty() && scheduler.run_all().is_empty());
    assert_eq!(ended(&effects), Some(true), "the deployment ends at once");
}

#[test]
fn scaling_keeps_instances_and_a_restart_replaces_them() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 1}));
    let first = scheduler.run_all();
    let effects = scheduler.put("/web", json!({"instances": 3}));
    assert!(kills(&effects).is_empty());
    assert_eq!(scheduler.run_all().len(), 2);
    // The youngest instances are killed first.
    let killed = kills(&scheduler.put("/web", json!({"instances": 1})));
    assert!(killed.len() == 2 && !killed.contains(&first[0].id));
    killed.iter().for_each(|id| drop(scheduler.report(id, TaskState::Killed)));
    assert!(!scheduler.is_deploying());

    let change = restart_app(&scheduler.view(), &PathId::new("/web")).unwrap();
    scheduler.request(Request::Change(change)).0.unwrap();
    assert_eq!(scheduler.run_all().len(), 1);
    assert!(scheduler.view().instances.get(&first[0].id).unwrap().record.is_stopping());
}

#[test]
fn apps_in_a_deployment_are_locked_without_force() {
    let mut scheduler = Scheduler::new();
    let deployment = scheduler.post(json!({"id": "/web", "cmd": "run 1"})).unwrap().deployment.unwrap();
    let update = Update { partial: true, create: false };
    let body = json!({"cmd": "run 2"});
    let change = update_app(&scheduler.view(), &cluster(), &PathId::new("/web"), &body, update).unwrap();
    let (answer, _) = scheduler.request(Request::Change(change.clone()));
    assert_eq!(answer, Err(RequestError::Locked(vec![deployment])));
    let (answer, _) = scheduler.request(Request::Change(Change { force: true, ..change.clone() }));
    assert_ne!(answer.unwrap().deployment, Some(deployment));
    // The change was based on an outdated version.
    let (answer, _) = scheduler.request(Request::Change(Change { force: true, ..change }));
    assert_eq!(answer, Err(RequestError::Changed(PathId::new("/web"))));
}

#[test]
fn a_rollback_keeps_old_instances() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 2}));
    let old = scheduler.run_all();
    scheduler.put("/web", json!({"cmd": "run 2"}));
    let new = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"; 4]);
    assert_eq!(new.len(), 2);
    let deployment = *scheduler.view().deployments.keys().next().unwrap();
    let (answer, effects) = scheduler.request(Request::RollBack(deployment, Default::default()));
    assert_ne!(answer.unwrap().deployment, Some(deployment));
    let (mut killed, mut expected) = (kills(&effects), new.iter().map(|l| l.id.clone()).collect::<Vec<_>>());
    killed.sort();
    expected.sort();
    assert_eq!(killed, expected);
    let view = scheduler.view();
    assert!(old.iter().all(|launch| !view.instances.get(&launch.id).unwrap().record.is_stopping()));
    assert_eq!(view.app(&PathId::new("/web")).unwrap().1.spec.cmd.as_deref(), Some("run 1"));
}

#[test]
fn a_cancelled_deployment_leaves_everything_unchanged() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 2}));
    scheduler.run_all();
    scheduler.put("/web", json!({"cmd": "run 2"}));
    let deployment = *scheduler.view().deployments.keys().next().unwrap();
    let (answer, effects) = scheduler.request(Request::Cancel(deployment));
    assert!(answer.is_ok() && kills(&effects).is_empty() && ended(&effects) == Some(false));
    assert!(scheduler.run_all().is_empty(), "nothing is replaced");
    // Sending the same definition again continues the deployment.
    scheduler.put("/web", json!({"cmd": "run 2"}));
    assert_eq!(scheduler.run_all().len(), 2);
}

/// Changes `/web`. The deployment is given up after a minute, or after two failed launches.
fn put_with_limits(scheduler: &mut Scheduler, roll_back: bool) {
    let update = Update { partial: true, create: true };
    let body = json!({"cmd": "run 2"});
    let change = update_app(&scheduler.view(), &cluster(), &PathId::new("/web"), &body, update).unwrap();
    let limits = Limits { timeout: Some(Duration::from_secs(60)), failures: Some(1), roll_back };
    scheduler.request(Request::Change(Change { limits: Some(limits), ..change })).0.unwrap();
}

#[test]
fn a_deployment_can_have_a_deadline() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let old = scheduler.run_all();
    put_with_limits(&mut scheduler, true);
    let new = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"]);
    assert_eq!(kills(&scheduler.wait(60)), [new[0].id.clone()]);
    assert!(!scheduler.view().instances.get(&old[0].id).unwrap().record.is_stopping());
}

#[test]
fn a_deployment_can_be_abandoned_after_failures() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    scheduler.run_all();
    put_with_limits(&mut scheduler, false);
    for failure in 1..=2 {
        assert!(scheduler.is_deploying(), "{failure}");
        let launched = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"]);
        scheduler.report(&launched[0].id, TaskState::Failed);
        scheduler.wait(2);
    }
    assert!(!scheduler.is_deploying());
}

#[test]
fn deadline_missed_during_failover_waits_for_task_statuses() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    scheduler.run_all();
    put_with_limits(&mut scheduler, true);
    let new = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"]);
    let mut next = scheduler.fail_over(Duration::from_secs(100));
    assert!(kills(&next.wait(0)).is_empty());
    for id in next.instances("/web") {
        next.report(&id, TaskState::Running);
    }
    next.finish_deployment();
    assert_eq!(next.view().app(&PathId::new("/web")).unwrap().1.spec.cmd.as_deref(), Some("run 2"));
    assert!(!next.view().instances.get(&new[0].id).unwrap().record.is_stopping());
}

#[test]
fn new_instances_wait_for_their_readiness_during_a_deployment() {
    let mut scheduler = Scheduler::new();
    let ready = json!([{"portName": "web"}]);
    let body = json!({"cmd": "run 1", "portDefinitions": [{"name": "web"}], "readinessChecks": ready});
    scheduler.put("/web", body);
    let first = scheduler.run_all().remove(0).id;
    assert!(scheduler.is_deploying());
    let answer =
        CheckResponse { status: 503, content_type: "text/plain".to_owned(), body: "soon".to_owned() };
    scheduler.step(Event::Check(CheckEvent::ReadinessResponse(first.clone(), answer.into())));
    let deployments = scheduler.view().deployments_json();
    let shown = deployments[0].pointer("/currentActions/0/readinessCheckResults/0/lastResponse");
    assert_eq!(shown, Some(&json!({"status": 503, "contentType": "text/plain", "body": "soon"})));
    scheduler.step(Event::Check(CheckEvent::Readiness(first.clone(), true)));
    assert!(!scheduler.is_deploying());
    // Without a deployment no instance waits for readiness.
    scheduler.report(&first, TaskState::Failed);
    scheduler.wait(2);
    let second = scheduler.run_all().remove(0);
    assert!(!second.instance.awaits_readiness);
}

#[test]
fn wait_reasons_are_reported_per_agent() {
    let mut scheduler = Scheduler::new();
    let constraints = json!([["hostname", "UNIQUE"]]);
    scheduler.put("/web", json!({"cmd": "run 1", "cpus": 2, "instances": 4, "constraints": constraints}));
    let resources = ["cpus:1;mem:9000;ports:[1-9]", "cpus:8;mem:9000;ports:[1-9]", "cpus:8;mem:1"];
    assert_eq!(scheduler.offer(&resources).len(), 1);
    let view = scheduler.view();
    let reasons: Vec<_> =
        view.check_offers(scheduler.now, &PathId::new("/web")).into_iter().map(|(_, why)| why).collect();
    assert_eq!(
        reasons,
        [Mismatch::Cpus, Mismatch::Constraint(0), Mismatch::Mem].map(Unfit::Mismatch).map(Some)
    );
    let queue: Vec<_> = view.queue(scheduler.now, "", true).items().collect();
    assert_eq!((queue.len(), &queue[0]["count"]), (1, &json!(3)));
    let funnel = queue[0]["processedOffersSummary"]["rejectSummaryLastOffers"].as_array().unwrap();
    assert_eq!(funnel[1], json!({"reason": "UnfulfilledConstraint", "declined": 1, "processed": 3}));
    assert_eq!(funnel[4], json!({"reason": "InsufficientCpus", "declined": 1, "processed": 2}));
    assert_eq!(queue[0]["lastUnusedOffers"].as_array().unwrap().len(), 3);
}

#[test]
fn steps_follow_dependencies() {
    let mut scheduler = Scheduler::new();
    let apps = json!([
        {"id": "site", "cmd": "run 1", "dependencies": ["store", "cache"]},
        {"id": "store", "cmd": "run 1"},
        {"id": "cache", "cmd": "run 1", "instances": 0}
    ]);
    scheduler.put_group(json!({"id": "/shop", "apps": apps})).unwrap();
    let deployment = scheduler.view().deployments.values().next().unwrap().clone();
    let steps: Vec<Vec<(ActionKind, &str)>> = deployment
        .plan
        .steps
        .iter()
        .map(|step| step.iter().map(|action| (action.kind, action.app.as_str())).collect())
        .collect();
    let all = [
        (ActionKind::Start, "/shop/cache"),
        (ActionKind::Start, "/shop/site"),
        (ActionKind::Start, "/shop/store"),
    ];
    assert_eq!(steps[0], all);
    assert_eq!(steps[1], [(ActionKind::Scale, "/shop/cache"), (ActionKind::Scale, "/shop/store")]);
    assert_eq!(steps[2], [(ActionKind::Scale, "/shop/site")]);
    let launched = |scheduler: &mut Scheduler| -> Vec<String> {
        scheduler.run_all().iter().map(|launch| launch.id.app.to_string()).collect()
    };
    assert_eq!(launched(&mut scheduler), ["/shop/store"]);
    assert_eq!(launched(&mut scheduler), ["/shop/site"]);
    assert!(!scheduler.is_deploying());
}

//! Tests restart policies, and the updates of Compose services.

use std::time::Duration;

use marathon::api::change::{Update, update_app};
use marathon::logic::{Event, PathId, Request, RequestError, Status};
use model::TaskState::{self, Failed, Finished, Gone, Killed};
use model::history::Author;
use serde_json::json;

use crate::scheduler::{Scheduler, cluster, kills};

fn running(policy: &str, instances: u32) -> Scheduler {
    let mut scheduler = Scheduler::new();
    let labels = json!({"TEPUI_RESTART": policy, "TEPUI_UPDATE_PARALLELISM": "1", "TEPUI_DRAIN_DELAY": "0"});
    scheduler.put("/web", json!({"cmd": "run 1", "instances": instances, "labels": labels}));
    scheduler.finish_deployment();
    scheduler
}

/// The number of runs, up to 5, if each ends in this state and is followed by a failover.
fn runs(policy: &str, state: TaskState) -> usize {
    let mut scheduler = running(policy, 1);
    for run in 1..5 {
        scheduler.report(&scheduler.instances("/web")[0], state);
        scheduler = scheduler.fail_over(Duration::from_secs(10));
        if scheduler.run_all().is_empty() {
            return run;
        }
    }
    5
}

#[test]
fn policies_limit_restarts_across_failovers() {
    for (policy, expected) in [
        ("always", [5, 5, 5, 5]),
        ("no", [1, 1, 5, 5]),
        ("on-failure", [1, 5, 5, 5]),
        ("on-failure:2", [1, 3, 5, 5]),
    ] {
        assert_eq!([Finished, Failed, Killed, Gone].map(|state| runs(policy, state)), expected, "{policy}");
    }
}

type Edit = fn(&mut Status);

/// A stack with a running worker, and `web` with these dependencies.
fn with_worker(dependencies: &[&str]) -> Scheduler {
    let mut scheduler = Scheduler::new();
    let labels = json!({"TEPUI_RESTART": "on-failure", "tepui.stack.worker": "true"});
    let apps = json!([
        {"id": "worker", "cmd": "run 1", "labels": labels},
        {"id": "web", "cmd": "run 1", "dependencies": dependencies},
    ]);
    scheduler.put_group(json!({"id": "/shop", "apps": apps})).unwrap();
    scheduler.finish_deployment();
    scheduler
}

fn is_worker_restarted(scheduler: &mut Scheduler, message: &str, edit: Edit) -> bool {
    let mut status = scheduler.status(&scheduler.instances("/shop/worker")[0], Failed);
    status.message = message.to_owned();
    edit(&mut status);
    scheduler.step(Event::Status(status));
    scheduler.wait(5);
    !scheduler.run_all().is_empty()
}

#[test]
fn a_worker_that_fails_by_itself_stays_down_and_is_a_problem() {
    for message in ["Command exited with status 1", "Command exited with status 255"] {
        let mut scheduler = with_worker(&[]);
        assert!(!is_worker_restarted(&mut scheduler, message, |_| {}), "{message}");

        scheduler = scheduler.fail_over(Duration::from_secs(10));
        assert!(scheduler.run_all().is_empty());
        assert_eq!(scheduler.view().problems(scheduler.now)[0].kind.as_str(), "app_exited");
    }
}

#[test]
fn a_worker_restarts_if_it_is_ended_from_outside_or_is_needed() {
    let exit = "Command exited with status 1";
    let ends: [(&str, Edit); 6] = [
        ("Command terminated with signal Killed", |_| {}),
        ("Command exited with status 143", |_| {}),
        ("Failed to launch container: no such file", |_| {}),
        (exit, |status| status.is_oom_kill = true),
        (exit, |status| status.is_interrupted = true),
        (exit, |status| status.state = Gone),
    ];
    for (index, (message, edit)) in ends.into_iter().enumerate() {
        assert!(is_worker_restarted(&mut with_worker(&[]), message, edit), "{index}");
    }

    assert!(is_worker_restarted(&mut with_worker(&["/shop/worker"]), exit, |_| {}));
}

#[test]
fn a_reboot_is_not_an_exit_and_a_failed_app_is_a_problem_until_it_is_started() {
    let mut scheduler = running("no", 1);
    let status = scheduler.status(&scheduler.instances("/web")[0], Failed);
    scheduler.step(Event::Status(Status { is_interrupted: true, ..status }));
    scheduler.wait(5);
    let second = scheduler.run_all().remove(0).id;
    scheduler.report(&second, Failed);
    assert_eq!(scheduler.view().problems(scheduler.now)[0].kind.as_str(), "app_exited");
    scheduler.request(Request::ResetDelay(PathId::new("/web"))).0.unwrap();
    assert_eq!(scheduler.run_all().len(), 1);
}

#[test]
fn an_oom_kill_is_a_problem_for_a_day_or_until_the_app_changes() {
    let kinds = |scheduler: &Scheduler| -> Vec<String> {
        scheduler.view().problems(scheduler.now).into_iter().map(|problem| problem.kind.to_string()).collect()
    };
    let after_failure = |is_oom_kill| {
        let mut scheduler = running("always", 1);
        let status = scheduler.status(&scheduler.instances("/web")[0], Failed);
        scheduler.step(Event::Status(Status { is_oom_kill, ..status }));
        scheduler.wait(5);
        assert_eq!(scheduler.run_all().len(), 1);
        scheduler
    };
    assert!(kinds(&after_failure(false)).is_empty());

    let mut scheduler = after_failure(true);
    scheduler.wait(23 * 3600);
    assert_eq!(kinds(&scheduler), ["app_oom_killed"]);
    scheduler.wait(3600);
    assert!(kinds(&scheduler).is_empty());

    let mut scheduler = after_failure(true);
    scheduler.put("/web", json!({"mem": 256}));
    scheduler.finish_deployment();
    assert!(kinds(&scheduler).is_empty());
}

#[test]
fn an_update_that_exits_stops_none_of_several_instances() {
    let mut scheduler = running("no", 3);
    let mut effects = scheduler.put("/web", json!({"cmd": "run 2"}));
    for state in [Failed, Finished, Failed, Finished] {
        let launches = scheduler.offer(&["cpus:64;mem:64000;ports:[31000-32000]"]);
        assert_eq!(launches.len(), 1);
        effects.extend(scheduler.report(&launches[0].id, state));
        effects.extend(scheduler.wait(10));
    }
    assert!(kills(&effects).is_empty());
    assert_eq!(kills(&running("no", 1).put("/web", json!({"cmd": "run 2"}))).len(), 1);
}

#[test]
fn dependents_wait_for_health_only_if_they_ask_for_it() {
    let mut scheduler = Scheduler::new();
    let apps = json!([
        {"id": "db", "cmd": "run 1", "labels": {"tepui.stack.format": "2"}, "healthChecks": [{"protocol": "TCP"}]},
        {"id": "early", "cmd": "run 1", "dependencies": ["/shop/db"], "labels": {"tepui.stack.after-start": "/shop/db"}},
        {"id": "late", "cmd": "run 1", "dependencies": ["/shop/db"]},
    ]);
    scheduler.put_group(json!({"id": "/shop", "apps": apps})).unwrap();
    let db = scheduler.run_all().remove(0).id;
    assert_eq!(scheduler.run_all().len(), 1);
    assert!(scheduler.instances("/shop/late").is_empty());
    scheduler.check(&db, true);
    assert_eq!(scheduler.run_all()[0].id.app, PathId::new("/shop/late"));
}

#[test]
fn a_failed_service_is_rolled_back_alone_and_reported_until_its_delay_is_reset() {
    let stack = |ids: &[&str], cmd: &str| {
        let labels = json!({"tepui.stack.format": "2", "TEPUI_DEPLOYMENT_FAILURES": "0"});
        let apps: Vec<_> = ids.iter().map(|id| json!({"id": id, "cmd": cmd, "labels": labels})).collect();
        json!({"id": "/shop", "apps": apps})
    };
    let mut scheduler = Scheduler::new();
    scheduler.put_group(stack(&["api", "db", "web"], "run 1")).unwrap();
    scheduler.finish_deployment();
    scheduler.put_group(stack(&["api", "db", "new", "web"], "run 2")).unwrap();
    for launch in scheduler.offer(&["cpus:64;mem:64000;ports:[31000-32000]"; 4]) {
        let fails = matches!(launch.id.app.as_str(), "/shop/api" | "/shop/web");
        scheduler.report(&launch.id, if fails { Failed } else { TaskState::Running });
    }
    scheduler.finish_deployment();
    let view = scheduler.view();
    let cmd = |id| view.app(&PathId::new(id)).unwrap().1.spec.cmd.clone().unwrap();
    assert_eq!(
        ["/shop/api", "/shop/db", "/shop/new", "/shop/web"].map(cmd),
        ["run 1", "run 2", "run 2", "run 1"]
    );
    let reported = |scheduler: &Scheduler| {
        scheduler
            .view()
            .problems(scheduler.now)
            .iter()
            .filter(|problem| problem.kind.as_str() == "app_rolled_back")
            .count()
    };
    assert_eq!(reported(&scheduler), 2);
    drop(scheduler.request(Request::ResetDelay(PathId::new("/shop/web"))));
    assert_eq!(reported(&scheduler), 1);
}

#[test]
fn an_update_with_a_stop_for_a_migration_has_its_trial_and_its_rollback() {
    let labels =
        json!({"tepui.stack.format": "2", "TEPUI_DEPLOYMENT_FAILURES": "0", "TEPUI_READY_DELAY": "5"});
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 1, "labels": labels}));
    scheduler.finish_deployment();

    let mut marks = labels.clone();
    marks[api::labels::STOPPED_LABEL] = json!("1");
    marks[api::labels::STOPPED_FOR_VOLUME_LABEL] = json!(api::job_stop::mark(&["migrate"]));
    let old =
        kills(&scheduler.put("/web", json!({"cmd": "run 1", "instances": 0, "labels": marks}))).remove(0);
    scheduler.report(&old, Killed);
    assert!(!scheduler.is_deploying());

    scheduler.put("/web", json!({"cmd": "run 2", "instances": 1, "labels": labels}));
    let new = scheduler.run_all().remove(0).id;
    assert!(scheduler.is_deploying());
    scheduler.report(&new, Failed);

    let view = scheduler.view();
    let goal = view.app(&PathId::new("/web")).unwrap().1;
    assert_eq!((goal.spec.cmd.as_deref(), goal.count), (Some("run 1"), 1.into()));
    assert!(!goal.spec.labels.contains_key(api::labels::STOPPED_LABEL));
}

#[test]
fn no_rollback_undoes_the_switch_to_in_place() {
    let id = PathId::new("/web");
    let mut labels = json!({"tepui.stack.format": "2", "TEPUI_DEPLOYMENT_FAILURES": "0"});
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "labels": labels}));
    scheduler.finish_deployment();
    let first = json!({"version": scheduler.view().app(&id).unwrap().1.version});

    labels["tepui.in_place"] = json!("/shop on a1");
    scheduler.put("/web", json!({"cmd": "run 2", "labels": labels}));
    let launch = scheduler.offer(&["cpus:64;mem:64000;ports:[31000-32000]"]).remove(0);
    scheduler.report(&launch.id, Failed);

    let view = scheduler.view();
    assert_eq!(view.app(&id).unwrap().1.spec.cmd.as_deref(), Some("run 2"));
    assert_eq!(view.rollback_version(&id), None);
    let update = Update { partial: true, create: false };
    assert_eq!(update_app(&view, &cluster(), &id, &first, update).unwrap_err().status, 422);
    let undo = Request::RollBack(*view.deployments.keys().next().unwrap(), Author::default());
    assert_eq!(scheduler.request(undo).0, Err(RequestError::OtherPlace(id)));
}

#[test]
fn a_service_in_place_is_not_advised_to_use_a_volume() {
    let volumes = json!([{"containerPath": "/data", "hostPath": "/shop/data", "mode": "RW"}]);
    for (label, advises_import) in [("other", true), ("tepui.in_place", false)] {
        let mut scheduler = Scheduler::new();
        let container = json!({"type": "MESOS", "volumes": volumes});
        scheduler
            .put("/web", json!({"cmd": "run 1", "container": container, "labels": {label: "/shop on a1"}}));
        let remedy = scheduler.view().problems(scheduler.now).pop().unwrap().remedy;
        assert!(remedy.contains("/web/@host --never"), "{remedy}");
        assert_eq!(remedy.contains("volume import"), advises_import);
    }
}

//! Tests tasks that were launched between a backup and its restore.

use std::time::Duration;

use marathon::logic::{Effect, InstanceId, PathId, Settings, StoredState};
use model::TaskState;
use scheduling::RestorePoint;
use serde_json::json;

use crate::scheduler::{Scheduler, kills};

/// A restored scheduler. After the backup, `/web` has replaced `replaced` and was scaled to 3, and `/new` was created.
struct Restored {
    scheduler: Scheduler,
    replaced: InstanceId,
    web: Vec<InstanceId>,
    new: InstanceId,
}

fn restored() -> Restored {
    let mut old = Scheduler::new();
    old.put("/web", json!({"cmd": "run 1", "instances": 2}));
    let saved = old.run_all();
    let point = RestorePoint { epoch: 100, backup_millis: old.now.micros() / 1000 };
    let backup = StoredState { epoch: 101, restore_point: Some(point), ..old.stored.clone() };
    old.report(&saved[0].id, TaskState::Killed);
    old.put("/web", json!({"instances": 3}));
    let web: Vec<_> = old.run_all().into_iter().map(|launch| launch.id).collect();
    old.put("/new", json!({"cmd": "run 2"}));
    let new = old.run_all().remove(0).id;
    let settings = Settings::clone(&old.view().settings);
    let mut scheduler = Scheduler::start(backup, old.now, settings);
    for id in web.iter().chain([&new, &saved[1].id]) {
        assert_eq!(kills(&scheduler.report(id, TaskState::Running)), []);
    }
    Restored { scheduler, replaced: saved[0].id.clone(), web, new }
}

#[test]
fn tasks_newer_than_the_backup_are_not_killed_or_duplicated() {
    let Restored { mut scheduler, replaced, web, new } = restored();
    let first_request = scheduler.wait(30).into_iter().find(|effect| matches!(effect, Effect::Reconcile(_)));
    assert!(matches!(first_request, Some(Effect::Reconcile(tasks)) if tasks.is_empty()));
    assert_eq!(kills(&scheduler.report(&replaced, TaskState::Gone)), []);
    let mut scheduler = scheduler.fail_over(Duration::from_secs(86_400));
    assert!(scheduler.run_all().is_empty());
    for id in web.iter().chain([&new]) {
        assert_eq!(kills(&scheduler.report(id, TaskState::Running)), []);
    }
    assert_eq!(scheduler.view().task_counts(scheduler.now, &PathId::new("/web")).tasks_running, 3);
    let explanation = scheduler.view().explanation(scheduler.now, &PathId::new("/web"), false);
    assert!(format!("{explanation:?}").contains("2 instances are newer than the restored backup"));

    scheduler.report(&web[0], TaskState::Failed);
    assert!(scheduler.run_all().is_empty());
    scheduler.report(&web[1], TaskState::Failed);
    assert_eq!(scheduler.run_all().len(), 1);
}

#[test]
fn deployment_replaces_tasks_newer_than_the_backup() {
    let Restored { mut scheduler, web, new, .. } = restored();
    assert_eq!(kills(&scheduler.put("/new", json!({"cmd": "run 3"}))), []);
    let successor = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"]).remove(0).id;
    assert_eq!(kills(&scheduler.report(&successor, TaskState::Running)), [new]);
    let mut killed = kills(&scheduler.delete("/web"));
    for id in scheduler.instances("/web") {
        killed.extend(kills(&scheduler.report(&id, TaskState::Killed)));
    }
    assert!(web.iter().all(|id| killed.contains(id)), "{killed:?}");
    assert!(scheduler.stored.survivors.is_empty());
}

#[test]
fn orphans_launched_after_the_restore_are_killed() {
    let mut scheduler = restored().scheduler;
    scheduler.put("/later", json!({"cmd": "run 4"}));
    let orphan = InstanceId { app: PathId::new("/deleted"), ..scheduler.run_all().remove(0).id };
    assert_eq!(kills(&scheduler.report(&orphan, TaskState::Running)), [orphan]);
}

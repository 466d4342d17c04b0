//! Tests tasks that were launched between a backup and its restore.

use std::time::Duration;

use marathon::logic::{
    Effect, Event, InstanceId, InverseOffer, Launch, PathId, Settings, Status, StoredState,
};
use marathon::messages::task_info;
use model::{OfferId, TaskState};
use scheduling::{RestorePoint, TaskFacts};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, kills};

fn back_up(old: &Scheduler) -> StoredState {
    let point = RestorePoint { epoch: 100, backup_millis: old.now.micros() / 1000 };
    StoredState { epoch: 101, restore_point: Some(point), ..old.stored.clone() }
}

/// Starts from a backup whose instances are all gone, while these run.
fn restore(old: &Scheduler, backup: StoredState, running: &[Launch]) -> Scheduler {
    let gone: Vec<_> = backup.instances.keys().cloned().collect();
    let mut scheduler = Scheduler::start(backup, old.now, Settings::clone(&old.view().settings));
    for launch in running {
        assert_eq!(kills(&announce(&mut scheduler, launch)), []);
    }
    for id in &gone {
        assert_eq!(kills(&scheduler.report(id, TaskState::Gone)), []);
    }
    scheduler
}

/// The master's status of a running task, and its answer to the reconciliation that follows.
fn announce(scheduler: &mut Scheduler, launch: &Launch) -> Vec<Effect> {
    let facts = TaskFacts {
        agent: launch.instance.agent.clone(),
        group: vec![launch.id.task_id()],
        resources: launch.resources.clone(),
        ports: task_info(launch).discovery.and_then(|info| info.ports).unwrap_or_default().ports,
        volumes: launch.spec.external_volumes().map(|_| "/data".to_owned()).collect(),
        since: Some(launch.instance.launched.time()),
    };
    let agent = Some(facts.agent.id.clone());
    let status =
        Status { agent, facts: Some(facts.into()), ..scheduler.status(&launch.id, TaskState::Running) };
    (0..2).flat_map(|_| scheduler.step(Event::Status(status.clone()))).collect()
}

fn problems(scheduler: &Scheduler) -> Vec<String> {
    let all = scheduler.view().problems(scheduler.now);
    all.iter().map(|one| format!("{} {}", one.kind, one.subject.name)).collect()
}

/// After the backup, `/web` has replaced its instance and was scaled to `instances`.
fn restored_web(instances: u32) -> (Scheduler, Vec<Launch>) {
    let mut old = Scheduler::new();
    old.put("/web", json!({"cmd": "run 1"}));
    let saved = old.run_all().remove(0);
    let backup = back_up(&old);
    old.report(&saved.id, TaskState::Killed);
    old.put("/web", json!({"instances": instances}));
    let newer = old.run_all();
    (restore(&old, backup, &newer), newer)
}

fn database() -> Value {
    let volume = json!({"containerPath": "/data", "mode": "RW", "external": {"name": "data"}});
    json!({"container": {"docker": {"image": "db"}, "volumes": [volume]}})
}

#[test]
fn tasks_newer_than_the_backup_become_instances() {
    let (scheduler, newer) = restored_web(2);
    let mut scheduler = scheduler.fail_over(Duration::from_secs(86_400));
    for launch in &newer {
        assert_eq!(kills(&scheduler.report(&launch.id, TaskState::Running)), []);
        assert_eq!(scheduler.stored.instances[&launch.id].ports, launch.instance.ports);
    }
    assert_eq!(problems(&scheduler), ["instances_adopted /web"]);
    scheduler.report(&newer[0].id, TaskState::Killed);
    assert!(scheduler.run_all().is_empty());
    scheduler.report(&newer[1].id, TaskState::Killed);
    assert_eq!(scheduler.run_all().len(), 1);
    assert!(problems(&scheduler).is_empty() && scheduler.stored.survivors.is_empty());
}

#[test]
fn adopted_instance_leaves_a_drained_agent() {
    let (mut scheduler, newer) = restored_web(1);
    scheduler.wait(10);
    let agent = newer[0].instance.agent.id.clone();
    scheduler.step(Event::InverseOffers(vec![InverseOffer {
        id: OfferId::new("I"),
        agent,
        start: scheduler.now,
    }]));
    assert_eq!(scheduler.run_all().len(), 1);
    assert!(scheduler.stored.instances[&newer[0].id].is_stopping());
}

#[test]
fn restored_app_waits_for_returning_agents() {
    let (mut scheduler, _) = restored_web(0);
    assert!(scheduler.run_all().is_empty());
    scheduler.wait(10);
    assert_eq!(scheduler.run_all().len(), 1);
}

#[test]
fn named_volume_never_gets_a_second_writer() {
    let mut old = Scheduler::new();
    old.put("/former", database());
    let former = old.run_all().remove(0);
    let backup = back_up(&old);
    old.delete("/former");
    old.report(&former.id, TaskState::Killed);
    old.put("/db", database());
    let newer = old.run_all();
    let mut scheduler = restore(&old, backup, &newer);
    scheduler.wait(10);
    assert!(scheduler.run_all().is_empty());
    assert_eq!(problems(&scheduler).last().unwrap(), "unknown_tasks /db");

    assert_eq!(kills(&scheduler.put("/db", database())), [newer[0].id.clone()]);
    assert!(scheduler.run_all().is_empty());
    scheduler.report(&newer[0].id, TaskState::Killed);
    assert_eq!(scheduler.run_all().len(), 1);

    let mut scheduler = scheduler.fail_over(Duration::from_secs(60));
    assert!(scheduler.run_all().is_empty());
    assert!(problems(&scheduler).contains(&"app_held /former".to_owned()));
    scheduler.put("/former", json!({"cmd": "run 2"}));
    assert_eq!(scheduler.run_all().len(), 1);
}

#[test]
fn orphans_launched_after_the_restore_are_killed() {
    let (mut scheduler, _) = restored_web(1);
    scheduler.put("/later", json!({"cmd": "run 4"}));
    let orphan = InstanceId { app: PathId::new("/deleted"), ..scheduler.run_all().remove(0).id };
    assert_eq!(kills(&scheduler.report(&orphan, TaskState::Running)), [orphan]);
}

//! Tests that an instance doesn't start on data that a stopping instance of another app may write to.

use std::time::Duration;

use marathon::api::change::delete_pod;
use marathon::logic::{InstanceId, PathId, Request};
use model::TaskState;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, kills};

const PLENTY: &str = "cpus:64;mem:64000;disk:64000;ports:[31000-32000]";

fn app(volume: Value) -> Value {
    json!({
        "container": {"docker": {"image": "db"}, "volumes": [volume]},
        "constraints": [["hostname", "IS", "a0.example.org"]],
        "upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0},
    })
}

fn named(name: &str, mode: &str) -> Value {
    app(json!({"containerPath": "/data", "mode": mode, "external": {"name": name}}))
}

fn host_path(path: &str) -> Value {
    app(json!({"containerPath": "/data", "mode": "RW", "hostPath": path}))
}

fn parameter(value: &str) -> Value {
    json!({"container": {"docker": {"image": "db", "parameters": [{"key": "volume", "value": value}]}}})
}

fn run(scheduler: &mut Scheduler, id: &str, body: Value) -> InstanceId {
    scheduler.put(id, body);
    let instance = scheduler.offer(&[PLENTY]).remove(0).id;
    scheduler.report(&instance, TaskState::Running);
    instance
}

#[test]
fn successor_waits_until_the_deleted_instance_on_a_lost_agent_has_ended() {
    for successor in ["/shop/postgres", "/shop/db"] {
        for fails_over in [false, true] {
            let mut scheduler = Scheduler::new();
            // Its successor may overlap with an old instance of its own.
            let mut body = named("data", "RW");
            body["container"]["volumes"][0]["external"]["shared"] = json!(true);
            body["upgradeStrategy"] = json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 1});
            let old = run(&mut scheduler, "/shop/db", body.clone());
            scheduler.report(&old, TaskState::Unreachable);
            scheduler.delete("/shop/db");
            // The master's response to the KILL.
            scheduler.report(&old, TaskState::Unreachable);
            scheduler.put(successor, body);
            if fails_over {
                scheduler = scheduler.fail_over(Duration::ZERO);
                scheduler.report(&old, TaskState::Unreachable);
            }

            let problems = format!("{:?}", scheduler.view().problems(scheduler.now));
            assert!(problems.contains("waits until /shop/db has stopped"), "{problems}");
            assert_eq!(kills(&scheduler.report(&old, TaskState::Running)), std::slice::from_ref(&old));
            assert!(scheduler.offer(&[PLENTY]).is_empty());

            scheduler.report(&old, TaskState::Killed);
            assert_eq!(scheduler.offer(&[PLENTY]).len(), 1);
            assert_eq!(scheduler.stored.specs.len(), 1);
        }
    }
}

#[test]
fn only_writers_of_the_same_data_wait() {
    for (old, new, waits) in [
        (named("data", "RW"), named("shop/data", "RW"), true),
        (named("data", "RW"), parameter("data:/data"), true),
        (named("data", "RW"), named("logs", "RW"), false),
        (named("data", "RW"), named("data", "RO"), false),
        (named("data", "RO"), named("data", "RW"), false),
        (host_path("/srv/db"), host_path("/srv/db/"), true),
        (host_path("/srv/db"), parameter("/srv/db/16:/data"), true),
        (host_path("/srv/db"), parameter("/srv/db:/data:ro"), false),
        (host_path("/srv/db"), host_path("/srv/db2"), false),
    ] {
        let mut scheduler = Scheduler::new();
        run(&mut scheduler, "/shop/db", old.clone());
        scheduler.delete("/shop/db");
        scheduler.put("/shop/postgres", new.clone());
        assert_eq!(scheduler.offer(&[PLENTY]).is_empty(), waits, "{old} {new}");
    }
}

#[test]
fn new_leader_kills_and_awaits_each_container_of_a_deleted_pod() {
    let mut pod = crate::pods::pod();
    pod["volumes"][0]["host"] = json!("/srv/pages");
    let mut scheduler = Scheduler::new();
    scheduler.put_pod(&pod);
    let old = scheduler.offer(&[PLENTY]).remove(0).id;
    scheduler.report(&old, TaskState::Running);
    scheduler.report(&old, TaskState::Unreachable);
    let deletion = delete_pod(&scheduler.view(), &old.app).unwrap();
    scheduler.request(Request::Change(deletion)).0.unwrap();
    scheduler.report(&old, TaskState::Unreachable);
    assert!(scheduler.view().apps.is_empty());

    let mut scheduler = scheduler.fail_over(Duration::ZERO).fail_over(Duration::ZERO);
    scheduler.put("/shop/site", host_path("/srv/pages"));
    assert!(kills(&scheduler.report(&old, TaskState::Running)).len() >= 2);
    scheduler.report_task(&old, Some("server"), TaskState::Killed);
    assert!(scheduler.offer(&[PLENTY]).is_empty());

    scheduler.report_task(&old, Some("writer"), TaskState::Killed);
    assert_eq!(scheduler.offer(&[PLENTY]).len(), 1);
}

#[test]
fn apps_that_ran_side_by_side_do_not_wait_for_each_other() {
    let mut scheduler = Scheduler::new();
    let web = run(&mut scheduler, "/shop/web", named("uploads", "RW"));
    let worker = run(&mut scheduler, "/shop/worker", named("uploads", "RW"));
    scheduler.report(&web, TaskState::Gone);
    scheduler.put("/shop/worker", json!({"cmd": "work harder"}));

    let mut scheduler = scheduler.fail_over(Duration::ZERO);
    scheduler.report(&worker, TaskState::Killing);
    scheduler.put("/shop/backup", named("uploads", "RW"));
    let launched = Vec::from_iter(scheduler.offer(&[PLENTY]).into_iter().map(|launch| launch.id.app));
    assert_eq!(launched, [PathId::new("/shop/web")]);
}

#[test]
fn former_peer_waits_once_it_was_deleted() {
    let mut scheduler = Scheduler::new();
    let first = run(&mut scheduler, "/shop/db", named("data", "RW"));
    run(&mut scheduler, "/shop/postgres", named("data", "RW"));
    scheduler.delete("/shop/db");
    scheduler.report(&first, TaskState::Killed);

    scheduler.delete("/shop/postgres");
    scheduler.put("/shop/db", named("data", "RW"));
    assert!(scheduler.offer(&[PLENTY]).is_empty());
}

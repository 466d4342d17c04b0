//! Tests tasks that were launched between a backup and its restore.

use std::time::Duration;

use marathon::api::change::{Update, restart_app, update_app};
use marathon::logic::{
    Effect, Event, InstanceId, InverseOffer, Launch, PathId, Request, RequestError, Settings, Status,
    StoredState,
};
use marathon::messages::task_info;
use model::volumes::{VolumeRecord, VolumeUpdate};
use model::{OfferId, TaskState};
use scheduling::{RestorePoint, TaskFacts};
use serde_json::{Value, json};

use crate::resident::{self, Fixture};
use crate::scheduler::{Scheduler, cluster, kills, launches};

pub fn back_up(old: &Scheduler) -> StoredState {
    let point = RestorePoint { epoch: 100, backup_millis: old.now.wall.micros() / 1000 };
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
pub fn announce(scheduler: &mut Scheduler, launch: &Launch) -> Vec<Effect> {
    let facts = TaskFacts {
        agent: launch.instance.agent.clone(),
        group: vec![launch.id.task_id()],
        resources: launch.resources.clone(),
        ports: task_info(launch).discovery.and_then(|info| info.ports).unwrap_or_default().ports,
        volumes: launch.spec.external_volumes().map(|_| "/data".to_owned()).collect(),
        images: task_info(launch)
            .container
            .and_then(|container| container.docker)
            .map(|docker| docker.image)
            .into_iter()
            .collect(),
        since: Some(launch.instance.launched.time()),
        definition: task_info(launch)
            .labels
            .into_iter()
            .flat_map(|list| list.labels)
            .find(|label| label.key == api::labels::DEFINITION_LABEL)
            .and_then(|label| label.value),
        is_stand_in: launch.instance.stand_in.is_some(),
    };
    let agent = Some(facts.agent.id.clone());
    let status =
        Status { agent, facts: Some(facts.into()), ..scheduler.status(&launch.id, TaskState::Running) };
    (0..2).flat_map(|_| scheduler.step(Event::Status(status.clone()))).collect()
}

fn problems(scheduler: &Scheduler) -> Vec<String> {
    let all = scheduler.view().problems(scheduler.now);
    all.iter().map(|problem| format!("{} {}", problem.kind, problem.subject.name)).collect()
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
fn scaling_to_the_number_of_survivors_restarts_none() {
    let (mut scheduler, _) = restored_web(2);
    assert_eq!(kills(&scheduler.put("/web", json!({"instances": 2}))), []);
}

#[test]
fn only_a_survivor_with_the_stored_definition_is_recognized() {
    let id = PathId::new("/web");
    for (command, unrecognized) in [("run 1", 0), ("run 2", 1)] {
        let mut old = Scheduler::new();
        old.put("/web", json!({"cmd": "run 1"}));
        let saved = old.run_all().remove(0);
        old.wait(1);
        let backup = back_up(&old);
        old.wait(1);
        old.report(&saved.id, TaskState::Killed);
        old.put("/web", json!({"cmd": command, "labels": {api::labels::GENERATION_LABEL: "1"}}));
        let newer = old.run_all();
        let mut scheduler = restore(&old, backup, &newer).fail_over(Duration::from_secs(60));
        scheduler.report(&newer[0].id, TaskState::Running);
        assert_eq!(scheduler.view().count_unrecognized(&id, false), unrecognized, "{command}");
        assert_eq!(problems(&scheduler).is_empty(), unrecognized == 0, "{command}");

        scheduler.put("/web", json!({"cmd": "run 3"}));
        assert_eq!(scheduler.view().count_unrecognized(&id, false), 0, "{command}");
    }
}

#[test]
fn restored_app_keeps_the_digest_that_was_pulled_after_the_backup() {
    let digest = |digit: &str| format!("sha256:{}", digit.repeat(64));
    let app = |digit| json!({"container": {"docker": {"image": "db"}}, "resolvedImages": {"db": {"digest": digest(digit)}}});
    let mut old = Scheduler::new();
    old.put("/db", app("3"));
    old.run_all();
    let backup = back_up(&old);
    old.put("/db", app("4"));
    let newer = old.run_all();
    let mut scheduler = restore(&old, backup, &newer);
    scheduler.wait(600);
    scheduler.report(&newer[0].id, TaskState::Killed);
    assert_eq!(scheduler.run_all()[0].spec.pins.images["db"].digest, digest("4"));
}

#[test]
fn adopted_instance_leaves_a_drained_agent() {
    let (mut scheduler, newer) = restored_web(1);
    scheduler.wait(10);
    let agent = newer[0].instance.agent.id.clone();
    scheduler.step(Event::InverseOffers(vec![InverseOffer {
        id: OfferId::new("I"),
        agent,
        start: scheduler.now.wall,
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
    let update = Update { partial: true, create: false };
    let change = update_app(&scheduler.view(), &cluster(), &former.id.app, &json!({"cmd": "run 2"}), update);
    assert!(matches!(scheduler.request(Request::Change(change.unwrap())).0, Err(RequestError::Held(_))));
    let restart = restart_app(&scheduler.view(), &former.id.app).unwrap();
    scheduler.request(Request::Change(restart)).0.unwrap();
    assert_eq!(scheduler.run_all().len(), 1);
}

#[test]
fn orphans_launched_after_the_restore_are_killed() {
    let (mut scheduler, _) = restored_web(1);
    scheduler.put("/later", json!({"cmd": "run 4"}));
    let orphan = InstanceId { app: PathId::new("/deleted"), ..scheduler.run_all().remove(0).id };
    assert_eq!(kills(&scheduler.report(&orphan, TaskState::Running)), [orphan]);
}

#[test]
fn app_is_held_if_a_job_has_taken_its_volume_over() {
    for (writer, count) in [("/import", 0), ("/db", 1)] {
        let mut old = Scheduler::new();
        old.put("/db", database());
        let agent = old.run_all().remove(0).instance.agent.clone();
        let mut scheduler = restore(&old, back_up(&old), &[]);
        let copy = VolumeRecord {
            path: "/data".to_owned(),
            agent_id: agent.id.to_string(),
            host: agent.host.clone(),
            taken_over_by: [writer.to_owned()].into(),
            ..VolumeRecord::default()
        };
        let update =
            VolumeUpdate { paths: [(copy.path.clone(), vec![copy])].into(), ..VolumeUpdate::default() };
        scheduler.step(Event::Volumes(Box::new(update)));
        scheduler.wait(10);
        assert_eq!(scheduler.run_all().len(), count);
        assert_eq!(problems(&scheduler).contains(&"app_held /db".to_owned()), count == 0);
    }
}

#[test]
fn health_check_of_an_adopted_instance_counts_once_it_has_passed() {
    let mut old = Scheduler::new();
    let check = json!({"protocol": "HTTP", "gracePeriodSeconds": 0, "maxConsecutiveFailures": 1});
    old.put("/web", json!({"cmd": "run", "healthChecks": [check]}));
    let backup = back_up(&old);
    let newer = old.run_all();
    let mut scheduler = restore(&old, backup, &newer);
    scheduler.wait(10);
    let id = &newer[0].id;
    assert_eq!(kills(&scheduler.check(id, false)), []);
    assert_eq!(kills(&scheduler.check(id, true)), []);
    assert_eq!(kills(&scheduler.check(id, false)), std::slice::from_ref(id));
}

#[test]
fn recreated_resident_app_starts_over_when_its_agent_is_removed() {
    let (mut fixture, saved) = Fixture::running(2, 1);
    fixture.scheduler.wait(1);
    let backup = back_up(&fixture.scheduler);
    let first = resident::agent(&saved[0]);
    let effects = fixture.scheduler.delete("/db");
    fixture.end(&effects);
    fixture.run();
    fixture.scheduler.wait(1);
    fixture.scheduler.put("/db", resident::database());
    fixture.offer(&[1 - first]);
    let newer = launches(&fixture.offer(&[1 - first]));
    fixture.scheduler = restore(&fixture.scheduler, backup, &newer);
    fixture.scheduler.report(&newer[0].id, TaskState::GoneByOperator);
    fixture.scheduler.wait(60);
    assert_eq!((0..3).flat_map(|_| launches(&fixture.offer(&[first]))).count(), 1);
}

fn volumes(launched: &[Launch]) -> Vec<String> {
    launched.iter().map(resident::volume).collect()
}

impl Fixture {
    /// Removes the agent of an instance, and returns its replacement on `agent`.
    fn replace(&mut self, lost: &Launch, agent: usize) -> Vec<Launch> {
        self.scheduler.report(&lost.id, TaskState::GoneByOperator);
        self.scheduler.wait(10);
        (0..2).flat_map(|_| launches(&self.offer(&[agent]))).collect()
    }

    /// Scales /db, and returns the added instances.
    fn scale(&mut self, instances: u32) -> Vec<Launch> {
        self.scheduler.wait(1);
        let added = self.update(json!({"instances": instances}));
        self.scheduler.wait(1);
        added
    }

    fn start_from(&mut self, backup: StoredState) {
        let settings = Settings::clone(&self.scheduler.view().settings);
        self.scheduler = Scheduler::start(backup, self.scheduler.now, settings);
    }

    fn diverged(&self) -> Vec<String> {
        let rows = self.scheduler.view().volumes(&resident::db());
        rows.into_iter().filter(|row| row.is_diverged).map(|row| row.persistence_id).collect()
    }
}

#[test]
fn a_volume_that_was_replaced_after_the_backup_is_used_only_on_request() {
    for saved_count in [1, 0] {
        let (mut fixture, stale) = Fixture::running(2, 1);
        fixture.scale(saved_count);
        let backup = back_up(&fixture.scheduler);
        let resumed = fixture.scale(1);
        let current = fixture.replace(resumed.first().unwrap_or(&stale[0]), 1 - resident::agent(&stale[0]));
        fixture.scheduler = restore(&fixture.scheduler, backup, &current);
        assert_eq!(fixture.diverged(), volumes(&stale));

        let added = fixture.scale(2);
        assert!(added.len() == 1 && volumes(&added) != volumes(&stale));
        fixture.scale(1);
        fixture.scale(0);
        fixture.scheduler = fixture.scheduler.fail_over(Duration::ZERO);
        assert_eq!(volumes(&fixture.scale(1)), volumes(&current));

        fixture.adopt(&stale[0], &resident::db());
        assert_eq!(volumes(&fixture.run()), volumes(&stale));
    }
}

#[test]
fn a_replaced_volume_stays_unused_if_the_app_changes_before_its_host_is_back() {
    for change in [json!({"instances": 0}), json!({"instances": 2}), json!({"cmd": "serve again"})] {
        let (mut fixture, stale) = Fixture::running(2, 1);
        fixture.scheduler.wait(1);
        let backup = back_up(&fixture.scheduler);
        let current = fixture.replace(&stale[0], 1 - resident::agent(&stale[0]));
        fixture.start_from(backup);
        announce(&mut fixture.scheduler, &current[0]);

        fixture.scheduler = fixture.scheduler.fail_over(Duration::from_secs(60));
        fixture.scheduler.report(&current[0].id, TaskState::Running);
        fixture.scheduler.report(&stale[0].id, TaskState::Unreachable);
        fixture.update(change.clone());
        fixture.scheduler.report(&stale[0].id, TaskState::Gone);
        fixture.run();
        assert_eq!(fixture.diverged(), volumes(&stale), "{change}");
    }
}

#[test]
fn a_volume_that_was_scaled_away_before_the_backup_is_resumed() {
    let (mut fixture, launched) = Fixture::running(2, 2);
    fixture.scale(1);
    let backup = back_up(&fixture.scheduler);
    let (stale, kept): (Vec<_>, Vec<_>) =
        launched.into_iter().partition(|launch| backup.instances.contains_key(&launch.id));
    let current = fixture.replace(&stale[0], resident::agent(&kept[0]));
    fixture.scheduler = restore(&fixture.scheduler, backup, &current);
    assert_eq!(volumes(&fixture.scale(2)), volumes(&kept));
}

#[test]
fn an_app_that_was_scaled_up_after_the_backup_keeps_all_its_volumes() {
    let (mut fixture, first) = Fixture::running(2, 1);
    fixture.scheduler.wait(1);
    let backup = back_up(&fixture.scheduler);
    let added = fixture.scale(2);
    fixture.start_from(backup);
    announce(&mut fixture.scheduler, &added[0]);
    announce(&mut fixture.scheduler, &first[0]);

    // The restore has lowered the count.
    fixture.scheduler.report(&first[0].id, TaskState::Killed);
    assert_eq!(fixture.states(), ["in use", "kept"]);
    assert_eq!(volumes(&fixture.scale(2)), volumes(&first));
}

#[test]
fn the_volume_of_a_survivor_that_the_app_went_on_without_is_diverged() {
    let (mut fixture, stale) = Fixture::running(2, 1);
    fixture.scheduler.wait(1);
    let backup = back_up(&fixture.scheduler);
    let late = fixture.replace(&stale[0], 1 - resident::agent(&stale[0]));
    fixture.scheduler = restore(&fixture.scheduler, backup, &[]);
    fixture.scheduler.wait(10);
    assert_eq!(volumes(&fixture.run()), volumes(&stale));

    announce(&mut fixture.scheduler, &late[0]);
    assert_eq!(fixture.diverged(), volumes(&late));
}

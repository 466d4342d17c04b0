//! Tests how instances leave agents that are drained or in maintenance.

use std::time::Duration;

use marathon::logic::{Effect, Event, InstanceId, InverseOffer};
use model::{AgentId, OfferId, TaskState};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, kills, launches};

pub const ROOM: &str = "cpus:4;mem:4000;disk:4000;ports:[31000-32000]";
pub const FULL: &str = "ports:[31000-32000]";

/// An app whose instances all run on the agent `a0`.
fn running(mut app: Value) -> (Scheduler, Vec<InstanceId>) {
    let mut scheduler = Scheduler::new();
    app["cmd"] = "serve".into();
    scheduler.put("/web", app);
    let all: Vec<InstanceId> = scheduler.offer(&[ROOM]).into_iter().map(|launch| launch.id).collect();
    for id in &all {
        scheduler.report(id, TaskState::Running);
        scheduler.check(id, true);
    }
    (scheduler, all)
}

pub fn drain(scheduler: &mut Scheduler, after: u64) -> Vec<Effect> {
    let start = scheduler.now.wall + Duration::from_secs(after);
    scheduler.step(Event::InverseOffers(vec![InverseOffer {
        id: OfferId::new("I"),
        agent: AgentId::new("a0"),
        start,
    }]))
}

fn states(scheduler: &Scheduler) -> Vec<String> {
    let moves = scheduler.view().moves(scheduler.now, &AgentId::new("a0"));
    moves.instances.into_iter().map(|instance| instance.state).collect()
}

#[test]
fn instance_stops_once_its_replacement_is_healthy() {
    let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 1});
    let (mut scheduler, old) =
        running(json!({"healthChecks": [{"protocol": "TCP"}], "upgradeStrategy": strategy}));
    assert_eq!(kills(&drain(&mut scheduler, 0)), []);
    assert!(scheduler.offer(&[ROOM, FULL]).is_empty(), "not on the drained agent");
    assert_eq!(states(&scheduler), ["waiting"]);
    let new = scheduler.offer(&[ROOM, ROOM]).remove(0);
    assert_eq!(new.instance.agent.id.as_str(), "a1");
    assert_eq!(kills(&scheduler.report(&new.id, TaskState::Running)), []);
    assert_eq!(states(&scheduler), ["moving"]);
    assert_eq!(kills(&scheduler.check(&new.id, true)), old);
}

#[test]
fn maintenance_moves_instances_unless_cancelled() {
    let (mut scheduler, _) = running(json!({}));
    drain(&mut scheduler, 100);
    assert!(scheduler.offer(&[FULL, ROOM]).is_empty());
    scheduler.wait(100);
    let new = scheduler.offer(&[FULL, ROOM]).remove(0);
    assert_eq!(kills(&scheduler.step(Event::InverseOfferRescinded(OfferId::new("I")))), [new.id]);
}

#[test]
fn move_without_surge_stops_one_instance_at_a_time_if_there_is_room() {
    let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    let (mut scheduler, _) = running(json!({"instances": 2, "upgradeStrategy": strategy}));
    assert_eq!(kills(&drain(&mut scheduler, 0)), []);
    assert_eq!(kills(&scheduler.send_offers(&[ROOM, FULL])), []);
    let effects = scheduler.send_offers(&[ROOM, ROOM]);
    assert_eq!((kills(&effects).len(), launches(&effects).len()), (1, 0));
    scheduler.report(&kills(&effects)[0], TaskState::Killed);
    let effects = scheduler.send_offers(&[ROOM, ROOM]);
    assert_eq!((kills(&effects).len(), launches(&effects).len()), (0, 1), "the last one serves on");
    assert_eq!(kills(&scheduler.report(&launches(&effects)[0].id, TaskState::Running)).len(), 1);
}

#[test]
fn pinned_instance_stays_and_does_not_block_deployments() {
    let (mut scheduler, _) =
        running(json!({"instances": 2, "constraints": [["hostname", "IS", "a0.example.org"]]}));
    drain(&mut scheduler, 0);
    assert_eq!(kills(&scheduler.send_offers(&[ROOM, ROOM])), []);
    assert_eq!(states(&scheduler), ["stuck", "stuck"]);
    let killed = kills(&scheduler.put("/web", json!({"instances": 1})));
    assert_eq!(killed.len(), 1);
    scheduler.report(&killed[0], TaskState::Killed);
    assert!(!scheduler.is_deploying());
}

#[test]
fn drained_instance_of_an_all_agents_app_is_not_replaced() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "serve", "instances": "all"}));
    assert_eq!(scheduler.run_all().len(), 4);
    let killed = kills(&drain(&mut scheduler, 0));
    assert_eq!(killed.len(), 1);
    scheduler.report(&killed[0], TaskState::Killed);
    assert!(scheduler.run_all().is_empty());
    scheduler.step(Event::InverseOfferRescinded(OfferId::new("I")));
    assert_eq!(scheduler.run_all().len(), 1);
}

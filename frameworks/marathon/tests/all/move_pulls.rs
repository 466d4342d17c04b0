//! Tests that a drain stops an instance only once the agent for its replacement has the images.

use std::time::Duration;

use marathon::api::json::Embed;
use marathon::logic::{Effect, Event, InstanceId, PathId, PullOrder};
use model::image_pull::PullState::{self, Failed, Present, Pulling, Unreachable, Unsupported};
use model::problems::ProblemKind;
use model::{AgentId, OfferId, TaskState};
use serde_json::{Value, json};

use crate::moves::{FULL, ROOM, drain};
use crate::scheduler::{Scheduler, kills, pull_response};

const PLENTY: &str = "cpus:64;mem:64000;disk:64000;ports:[31000-32000]";

fn app() -> Value {
    let image = format!("web@sha256:{}", "0".repeat(64));
    let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    json!({"cpus": 3, "container": {"docker": {"image": image}}, "upgradeStrategy": strategy})
}

/// Runs all instances on `a0`, and drains it.
fn run_and_drain(scheduler: &mut Scheduler) {
    for launch in scheduler.offer(&[PLENTY]) {
        scheduler.report(&launch.id, TaskState::Running);
    }
    scheduler.answers_pulls = true;
    assert_eq!(kills(&drain(scheduler, 0)), []);
}

fn draining(app: Value) -> (Scheduler, Vec<InstanceId>) {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", app);
    run_and_drain(&mut scheduler);
    let old = scheduler.instances("/web");
    (scheduler, old)
}

fn orders(scheduler: &Scheduler) -> Vec<PullOrder> {
    scheduler.view().pull_orders(scheduler.now).into_iter().filter(|order| !order.agents.is_empty()).collect()
}

/// Answers the first order, which must be for this agent.
#[track_caller]
fn answer(scheduler: &mut Scheduler, agent: &str, state: PullState) -> Vec<Effect> {
    let order = orders(scheduler).remove(0);
    assert_eq!(order.agents, [AgentId::new(agent)]);
    scheduler.step(pull_response(order, &[], |_| state))
}

fn reason(scheduler: &Scheduler) -> String {
    scheduler.view().moves(scheduler.now, &AgentId::new("a0")).instances.remove(0).reason
}

#[test]
fn instance_stops_after_the_pull_and_is_replaced_on_that_agent() {
    let (mut scheduler, old) = draining(app());
    assert_eq!(kills(&scheduler.send_offers(&[ROOM, ROOM])), []);
    assert_eq!(kills(&answer(&mut scheduler, "a1", Pulling)), []);
    assert!(reason(&scheduler).ends_with("a1.example.org is pulling web"));
    assert_eq!(scheduler.view().problems(scheduler.now), []);

    scheduler.send_offers(&[ROOM, ROOM, PLENTY]);
    assert_eq!(kills(&answer(&mut scheduler, "a1", Present)), old);
    scheduler.wait(60);
    scheduler.report(&old[0], TaskState::Killed);
    assert!(scheduler.offer(&[ROOM, FULL, PLENTY]).is_empty());
    assert_eq!(scheduler.offer(&[ROOM, ROOM, PLENTY])[0].instance.agent.id.as_str(), "a1");
    assert!(!scheduler.view().has_pulls());
}

#[test]
fn failed_pull_is_reported_and_retried_on_each_agent_in_turn() {
    let (mut scheduler, old) = draining(app());
    for (agent, state) in [("a1", Failed), ("a2", Unreachable), ("a1", Failed)] {
        scheduler.send_offers(&[ROOM, PLENTY, ROOM]);
        assert_eq!(kills(&answer(&mut scheduler, agent, state)), []);
        assert!(orders(&scheduler).is_empty(), "the retry is delayed");

        scheduler.wait(4);
        let problem = scheduler.view().problems(scheduler.now).remove(0);
        assert!(problem.cause.ends_with(&format!("{agent}.example.org failed to pull web: no such tag")));
        assert_eq!((problem.kind, problem.cause), (ProblemKind::DrainStuck, reason(&scheduler)));
    }

    assert!(scheduler.view().apps.values().all(|app| app.last_failure.is_none()));
    assert_eq!(kills(&answer(&mut scheduler, "a2", Present)), old);
}

#[test]
fn holder_is_tried_first_after_a_failure() {
    let (mut scheduler, old) = draining(app());
    scheduler.send_offers(&[ROOM; 4]);
    scheduler.step(pull_response(orders(&scheduler).remove(0), &["a0", "a3"], |_| Failed));
    scheduler.wait(1);
    assert_eq!(kills(&answer(&mut scheduler, "a3", Present)), old);
}

#[test]
fn agent_that_fills_up_during_its_pull_is_replaced() {
    let (mut scheduler, old) = draining(app());
    scheduler.send_offers(&[ROOM, ROOM]);
    let late = pull_response(orders(&scheduler).remove(0), &[], |_| Present);
    scheduler.send_offers(&[ROOM, FULL, ROOM]);
    assert_eq!(kills(&scheduler.step(late)), []);
    assert_eq!(kills(&answer(&mut scheduler, "a2", Present)), old);
}

#[test]
fn replacement_starts_elsewhere_if_its_destination_stays_full() {
    let (mut scheduler, old) = draining(app());
    scheduler.send_offers(&[ROOM, ROOM]);
    answer(&mut scheduler, "a1", Present);
    scheduler.report(&old[0], TaskState::Killed);
    scheduler.wait(10);
    assert_eq!(scheduler.offer(&[ROOM, FULL, ROOM]).len(), 1);
}

#[test]
fn two_moves_do_not_count_on_the_same_room() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/api", app());
    scheduler.put("/web", app());
    run_and_drain(&mut scheduler);

    scheduler.send_offers(&[ROOM, ROOM]);
    assert_eq!(kills(&answer(&mut scheduler, "a1", Present)), scheduler.instances("/api"));
    scheduler.send_offers(&[ROOM, ROOM]);
    assert!(orders(&scheduler).is_empty());
    scheduler.send_offers(&[ROOM, ROOM, ROOM]);
    assert_eq!(kills(&answer(&mut scheduler, "a2", Present)), scheduler.instances("/web"));
}

#[test]
fn new_leader_pulls_again_until_the_drain_is_cancelled() {
    let (scheduler, old) = draining(app());
    let mut scheduler = scheduler.fail_over(Duration::ZERO);
    scheduler.report(&old[0], TaskState::Running);
    drain(&mut scheduler, 0);
    assert_eq!(kills(&scheduler.send_offers(&[ROOM, ROOM])), []);
    answer(&mut scheduler, "a1", Failed);

    assert_eq!(kills(&scheduler.step(Event::InverseOfferRescinded(OfferId::new("I")))), []);
    assert!(!scheduler.view().has_pulls());
    assert_eq!(scheduler.view().problems(scheduler.now), []);
}

#[test]
fn older_agent_and_disabled_pre_pulling_hold_up_no_move() {
    let (mut scheduler, old) = draining(app());
    scheduler.send_offers(&[ROOM, ROOM]);
    assert_eq!(kills(&answer(&mut scheduler, "a1", Unsupported)), old);

    let mut app = app();
    app["labels"] = json!({"TEPUI_PULL_FIRST": "false"});
    let (mut scheduler, old) = draining(app);
    assert_eq!(kills(&scheduler.send_offers(&[ROOM, ROOM])), old);
}

#[test]
fn start_first_move_names_the_failure_of_its_replacement() {
    let (mut scheduler, _) = draining(json!({"container": app()["container"]}));
    let new = scheduler.offer(&[ROOM, ROOM]).remove(0);
    assert_eq!(kills(&scheduler.report(&new.id, TaskState::Failed)), []);
    assert!(reason(&scheduler).contains("a1.example.org: as the test says"), "{}", reason(&scheduler));
}

#[test]
fn pod_needs_all_its_images_on_one_agent() {
    let container = |name: &str| {
        let image = json!({"kind": "DOCKER", "id": name, "pullConfig": {"secret": "hub"}});
        json!({"name": name, "image": image, "resources": {"cpus": 0.1, "mem": 32}})
    };
    let mut scheduler = Scheduler::new();
    scheduler.put_pod(&json!({
        "id": "/web",
        "containers": [container("server"), container("sidecar")],
        "secrets": {"hub": {"source": "/hub"}},
        "scheduling": {"upgrade": app()["upgradeStrategy"]},
    }));
    run_and_drain(&mut scheduler);

    let embed = Embed { pulls: true, ..Embed::default() };
    let shown = scheduler.view().as_app_json(scheduler.now, &PathId::new("/web"), embed).unwrap();
    let request = json!({"image": "sidecar", "force": false, "secret": "/hub", "path": "/web", "agents": []});
    assert_eq!(shown["pulls"][1], request);

    for (agent, state) in [("a1", Present), ("a1", Failed), ("a2", Present)] {
        assert_eq!(kills(&scheduler.send_offers(&[ROOM; 3])), []);
        assert_eq!(kills(&answer(&mut scheduler, agent, state)), []);
    }
    assert!(!kills(&answer(&mut scheduler, "a2", Present)).is_empty());
}

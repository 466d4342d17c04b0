//! Tests how apps use the known agents: one instance on each, an even spread, warnings.

use marathon::api::json::Embed;
use marathon::logic::{CheckEvent, Effect, Event, InstanceId, PathId};
use model::{AgentId, TaskState};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, kills, launches};

const PLENTY: &str = "cpus:8;mem:8000;disk:8000;ports:[1000-2000]";

fn app(scheduler: &Scheduler, id: &str) -> Value {
    scheduler.view().app_json(scheduler.now, &PathId::new(id), Embed::LIST).unwrap()
}

/// The agent that runs an instance.
fn place(scheduler: &Scheduler, id: &InstanceId) -> String {
    scheduler.view().instances.get(id).unwrap().record.agent.id.as_str().to_owned()
}

/// An app with an instance on each of three agents.
fn running_on_all_agents() -> (Scheduler, Vec<InstanceId>) {
    let mut scheduler = Scheduler::new();
    scheduler.put("/log", json!({"cmd": "run 1", "instances": "all"}));
    assert!(scheduler.is_deploying(), "no agent is known yet");
    let ids: Vec<InstanceId> = scheduler.offer(&[PLENTY; 3]).into_iter().map(|launch| launch.id).collect();
    ids.iter().for_each(|id| drop(scheduler.report(id, TaskState::Running)));
    assert!(!scheduler.is_deploying());
    (scheduler, ids)
}

#[test]
fn app_on_all_agents_tracks_agent_changes() {
    let (mut scheduler, ids) = running_on_all_agents();
    assert_eq!(ids.len(), 3);
    let shown = |scheduler: &Scheduler| app(scheduler, "/log")["instances"].clone();
    assert_eq!(shown(&scheduler), json!(3));
    assert_eq!(app(&scheduler, "/log")["labels"], json!({"TEPUI_INSTANCES": "all"}));
    let new = scheduler.offer(&[PLENTY; 4]);
    assert_eq!((new.len(), shown(&scheduler)), (1, json!(4)));
    scheduler.report(&new[0].id, TaskState::Running);

    let lost = AgentId::new(place(&scheduler, &ids[0]));
    scheduler.step(Event::AgentLost(lost));
    scheduler.report(&ids[0], TaskState::Unreachable);
    assert_eq!(shown(&scheduler), json!(3));
    assert!(
        scheduler.view().queue(scheduler.now, "", false).items().next().is_none(),
        "it isn't replaced elsewhere"
    );
    assert!(kills(&scheduler.report(&ids[0], TaskState::Running)).is_empty());
    assert_eq!(shown(&scheduler), json!(4));
}

#[test]
fn new_app_on_all_agents_does_not_wait_for_a_deactivated_one() {
    let mut scheduler = Scheduler::new();
    scheduler.offer(&[PLENTY; 2]);
    scheduler.put("/log", json!({"cmd": "run", "instances": "all"}));
    let first = scheduler.offer(&[PLENTY]).remove(0);
    scheduler.report(&first.id, TaskState::Running);
    assert!(scheduler.is_deploying());

    scheduler.step(Event::Check(CheckEvent::Deactivated(vec![AgentId::new("a1")])));
    assert!(!scheduler.is_deploying());
    assert_eq!(scheduler.offer(&[PLENTY; 2]).len(), 1, "it is active again");
}

#[test]
fn app_on_all_agents_is_updated_in_place() {
    let (mut scheduler, old) = running_on_all_agents();
    let mut killed = kills(&scheduler.put("/log", json!({"cmd": "run 2"})));
    for _ in 0..3 {
        assert_eq!(killed.len(), 1, "the others serve on");
        assert!(scheduler.offer(&[PLENTY; 3]).is_empty());
        let place_before = place(&scheduler, &killed[0]);
        scheduler.report(&killed[0], TaskState::Killed);
        let launched = scheduler.offer(&[PLENTY; 3]);
        assert_eq!((launched.len(), place(&scheduler, &launched[0].id)), (1, place_before));
        killed = kills(&scheduler.report(&launched[0].id, TaskState::Running));
    }
    assert!(killed.is_empty() && !scheduler.is_deploying());
    assert!(old.iter().all(|id| !scheduler.view().instances.contains(id)));
}

#[test]
fn ineligible_agents_are_not_counted() {
    let mut scheduler = Scheduler::new();
    let constraints = json!([["rack", "IS", "r0"]]);
    scheduler.put("/log", json!({"cmd": "run 1", "instances": "all", "mem": 64, "constraints": constraints}));
    let small = "cpus:8;mem:32;ports:[1000-2000]";
    // Odd agents are in another rack.
    let launched = scheduler.offer(&[PLENTY, PLENTY, small]);
    assert_eq!(launched.len(), 1);
    scheduler.report(&launched[0].id, TaskState::Running);
    assert!(!scheduler.is_deploying());
    // The agent has only been full.
    assert_eq!(scheduler.offer(&[PLENTY; 3]).len(), 1);
}

#[test]
fn first_offered_agent_does_not_get_all_instances() {
    let mut scheduler = Scheduler::new();
    scheduler.offer(&[PLENTY; 4]);
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 8, "cpus": 0.5}));
    let effects = scheduler.send_offers(&[PLENTY]);
    assert_eq!(launches(&effects).len(), 2);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Revive)), "the others are asked for");
    assert_eq!(scheduler.offer(&[PLENTY]).len(), 6, "if no others are offered, it has to do");
}

#[test]
fn rolling_update_keeps_instances_on_different_agents() {
    const SMALL: &str = "cpus:4;mem:8000;disk:8000;ports:[1000-2000]";
    for offers in [[PLENTY, SMALL], [SMALL, PLENTY]] {
        let mut scheduler = Scheduler::new();
        let strategy = json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 0.5});
        scheduler.put("/web", json!({"cmd": "run 1", "instances": 2, "upgradeStrategy": strategy}));
        for launch in scheduler.offer(&[PLENTY; 2]) {
            scheduler.report(&launch.id, TaskState::Running);
        }
        scheduler.put("/web", json!({"cmd": "run 2"}));
        let [first] = scheduler.offer(&offers).try_into().unwrap();
        let old = kills(&scheduler.report(&first.id, TaskState::Running)).remove(0);
        scheduler.report(&old, TaskState::Killed);
        let same = scheduler.one_offer(usize::from(offers[1] == PLENTY), PLENTY);
        assert!(launches(&scheduler.step(Event::Offers(vec![same]))).is_empty());
        let [second] = scheduler.offer(&offers).try_into().unwrap();
        assert_ne!(place(&scheduler, &first.id), place(&scheduler, &second.id));
    }
}

#[test]
fn new_agents_are_known_as_soon_as_an_app_gets_offers() {
    let mut scheduler = Scheduler::new();
    let knows_all = |scheduler: &Scheduler| scheduler.view().agents_known_at == scheduler.now;
    assert!(!knows_all(&scheduler));
    scheduler.offer(&[PLENTY]);
    assert!(knows_all(&scheduler));
    // No app waits, so no more offers come.
    scheduler.wait(10);
    let constraints = json!([["hostname", "UNIQUE"]]);
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 2, "constraints": constraints}));
    assert!(!knows_all(&scheduler));
    assert_eq!(scheduler.offer(&[PLENTY; 2]).len(), 2);
    assert!(knows_all(&scheduler));
}

#[test]
fn offers_are_requested_in_each_session() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    scheduler.step(Event::Subscribed("F".into()));
    assert!(scheduler.wait(1).iter().any(|effect| matches!(effect, Effect::Revive)));
}

#[test]
fn zero_resource_instances_are_capped_per_offer() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/tiny", json!({"cmd": "run 1", "instances": 250, "cpus": 0, "mem": 0, "ports": []}));
    assert_eq!([(); 3].map(|()| scheduler.offer(&[PLENTY]).len()), [100, 100, 50]);
}

#[test]
fn large_definitions_stay_within_the_call_size_limit() {
    let mut scheduler = Scheduler::new();
    let env = json!({"CONFIG": "x".repeat(200_000)});
    let app = json!({"cmd": "run 1", "instances": 30, "cpus": 0, "mem": 0, "ports": [], "env": env});
    scheduler.put("/long", app);
    assert_eq!([(); 2].map(|()| scheduler.offer(&[PLENTY]).len()), [20, 10]);
}

/// The placement warning for an app with these fields.
fn warning(scheduler: &mut Scheduler, more: Value) -> Option<String> {
    let mut app =
        json!({"cmd": "run 1", "instances": 1, "constraints": [], "ports": [0], "requirePorts": false});
    app.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    scheduler.delete("/web");
    scheduler.put("/web", app);
    scheduler.view().placement_warning(scheduler.now, &PathId::new("/web"))
}

#[test]
fn unschedulable_app_gets_a_warning() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1"}));
    assert_eq!(warning(&mut scheduler, json!({"cpus": 1000})), None, "no agent is known");
    scheduler.offer(&[PLENTY, PLENTY, "cpus:8;mem:100;ports:[1000-1001]"]);
    for (more, expected) in [
        (json!({}), None),
        (json!({"cpus": 9}), Some("No known agent can run it: too few cpus on 3")),
        (
            json!({"mem": 64, "constraints": [["rack", "IS", "r2"]]}),
            Some("No known agent can run it: constraints not met on 3"),
        ),
        (
            json!({"ports": [80], "requirePorts": true}),
            Some("No known agent can run it: needed ports missing on 2, too little memory on 1"),
        ),
        (
            json!({"instances": 4, "constraints": [["hostname", "UNIQUE"]]}),
            Some("Only 2 of its 4 instances can run on the known agents, one on each"),
        ),
        (json!({"instances": 2, "constraints": [["hostname", "UNIQUE"]]}), None),
        (json!({"ports": [1500], "requirePorts": true}), None),
    ] {
        assert_eq!(warning(&mut scheduler, more.clone()).as_deref(), expected, "{more}");
    }
    let replaced = warning(&mut scheduler, json!({"ports": [1500], "requirePorts": true, "instances": 2}));
    assert!(replaced.unwrap().contains("can't be replaced"));
}

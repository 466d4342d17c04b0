//! Tests that agents where every task fails at once are avoided for some time.

use std::cell::Cell;

use marathon::logic::{Event, InstanceId, PathId, Status};
use model::TaskState;
use serde_json::json;

use crate::scheduler::Scheduler;

const RESOURCES: &str = "cpus:4;mem:1024;disk:1024;ports:[31000-31100]";

/// Offers two agents. Launched tasks run, or end at once if `fails` returns true for their app and agent. Returns how
/// many failed.
fn offer(scheduler: &mut Scheduler, fails: impl Fn(&str, &str) -> bool) -> usize {
    let mut failed = 0;
    for launch in scheduler.offer(&[RESOURCES, RESOURCES]) {
        scheduler.report(&launch.id, TaskState::Running);
        if fails(launch.id.app.as_str(), launch.instance.agent.id.as_str()) {
            scheduler.report(&launch.id, TaskState::Failed);
            failed += 1;
        }
    }
    failed
}

fn agent_of(scheduler: &Scheduler, id: &InstanceId) -> String {
    scheduler.view().instances.get(id).unwrap().record.agent.id.as_str().to_owned()
}

fn explained(scheduler: &Scheduler, app: &str) -> String {
    let explanation = scheduler.view().explanation(scheduler.now, &PathId::new(app), true);
    format!("{}\n{}", explanation.headline, explanation.remedies.join("\n"))
}

#[test]
fn instances_move_to_agents_where_launches_succeed() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 8, "cpus": 0.1, "mem": 16}));
    let mut failed = 0;
    for _ in 0..5 {
        failed += offer(&mut scheduler, |_, agent| agent == "a0");
        scheduler.wait(2);
    }
    let instances = scheduler.instances("/web");
    assert_eq!(instances.len(), 8);
    assert!(instances.iter().all(|id| agent_of(&scheduler, id) == "a1"), "{instances:?}");
    assert!(failed <= 8, "{failed} launches failed");
    // Other apps and later versions avoid the agent without failing there first.
    scheduler.put("/new", json!({"cmd": "run 1", "cpus": 0.1, "mem": 16}));
    assert_eq!(offer(&mut scheduler, |_, agent| agent == "a0"), 0);
    let text = explained(&scheduler, "/web");
    assert!(
        text.contains("Launches keep failing on a0.example.org") && text.contains("as the test says"),
        "{text}"
    );
    let text = explained(&scheduler, "/new");
    assert!(text.contains("Launches keep failing") && !text.contains("as the test says"), "{text}");

    // Later the agent is tried again.
    scheduler.wait(600);
    scheduler.put("/new", json!({"instances": 4}));
    offer(&mut scheduler, |_, _| false);
    let new = scheduler.instances("/new");
    assert!(new.iter().any(|id| agent_of(&scheduler, id) == "a0"), "{new:?}");
}

#[test]
fn an_app_that_crashes_after_its_launch_does_not_keep_others_off_the_agent() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 8, "cpus": 0.1, "mem": 16}));
    offer(&mut scheduler, |_, _| false);
    scheduler.wait(15);
    for id in scheduler.instances("/web") {
        if agent_of(&scheduler, &id) == "a0" {
            scheduler.report(&id, TaskState::Failed);
        }
    }
    for _ in 0..5 {
        scheduler.wait(2);
        offer(&mut scheduler, |_, agent| agent == "a0");
    }
    let text = explained(&scheduler, "/web");
    assert!(text.contains("Launches keep failing on a0.example.org"), "{text}");
    scheduler.put("/other", json!({"cmd": "run 1", "instances": 4, "cpus": 0.1, "mem": 16}));
    offer(&mut scheduler, |_, _| false);
    let other = scheduler.instances("/other");
    assert!(other.iter().any(|id| agent_of(&scheduler, id) == "a0"), "{other:?}");
}

#[test]
fn refused_launches_keep_only_their_own_apps_off_the_agent() {
    let mut scheduler = Scheduler::new();
    for app in ["/web", "/api"] {
        scheduler.put(app, json!({"cmd": "run 1", "instances": 8, "cpus": 0.1, "mem": 16}));
    }
    for launch in scheduler.offer(&[RESOURCES, RESOURCES]) {
        let is_refused = launch.instance.agent.id.as_str() == "a0";
        let state = if is_refused { TaskState::Failed } else { TaskState::Running };
        let status = Status { is_refused, ..scheduler.status(&launch.id, state) };
        scheduler.step(Event::Status(status));
    }
    scheduler.wait(11);
    assert!(explained(&scheduler, "/web").contains("Launches keep failing on a0"));

    scheduler.put("/other", json!({"cmd": "run 1", "cpus": 0.1, "mem": 16}));
    let launches = scheduler.offer(&[RESOURCES]);
    assert_eq!(launches.iter().map(|launch| launch.id.app.as_str()).collect::<Vec<_>>(), ["/other"]);
}

#[test]
fn a_bad_command_does_not_count_against_agents() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/bad", json!({"cmd": "slep 1000", "instances": 4, "cpus": 0.1, "mem": 16}));
    for _ in 0..5 {
        assert!(offer(&mut scheduler, |app, _| app == "/bad") > 0);
        scheduler.wait(60);
    }
    assert!(!explained(&scheduler, "/bad").contains("Launches keep failing"));
    scheduler.put("/good", json!({"cmd": "run 1", "instances": 4, "cpus": 0.1, "mem": 16}));
    offer(&mut scheduler, |app, _| app == "/bad");
    let mut agents: Vec<String> =
        scheduler.instances("/good").iter().map(|id| agent_of(&scheduler, id)).collect();
    agents.sort();
    assert_eq!(agents, ["a0", "a0", "a1", "a1"]);
}

#[test]
fn failures_on_all_agents_penalize_no_agent() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 3, "cpus": 0.1, "mem": 16}));
    // Two instances run. Each further one ends at once, for example because of a licence.
    let started = Cell::new(0);
    for _ in 0..8 {
        offer(&mut scheduler, |_, _| started.replace(started.get() + 1) >= 2);
        scheduler.wait(10);
    }
    assert!(started.get() > 6, "it is tried again and again");
    assert!(!explained(&scheduler, "/web").contains("Launches keep failing"));
    scheduler.put("/new", json!({"cmd": "run 1", "cpus": 0.1, "mem": 16}));
    offer(&mut scheduler, |_, _| false);
    assert_eq!(scheduler.instances("/new").len(), 1);
}

#[test]
fn a_single_failure_does_not_bring_all_instances_to_one_agent() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": 2, "cpus": 0.1, "mem": 16}));
    assert_eq!(offer(&mut scheduler, |_, agent| agent == "a1"), 1);
    scheduler.wait(2);
    assert_eq!(offer(&mut scheduler, |_, _| false), 0);
    let mut agents: Vec<String> =
        scheduler.instances("/web").iter().map(|id| agent_of(&scheduler, id)).collect();
    agents.sort();
    assert_eq!(agents, ["a0", "a1"]);
}

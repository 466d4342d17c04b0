//! Tests that an update stops no instance first unless an agent would launch its successor.

use std::time::Duration;

use api::admission::{Needs, Refusal};
use marathon::logic::{CheckEvent, Effect, Event, PathId};
use model::TaskState;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, ended, kills};

const APP: &str = "/db";

fn container(profile: &str, has_volume: bool) -> Value {
    let volume = json!({"containerPath": "/data", "mode": "RW", "external": {"name": "data"}});
    let volumes = if has_volume { vec![volume] } else { Vec::new() };
    json!({"container": {"type": "MESOS", "linuxInfo": {"seccomp": {"profileName": profile}}, "volumes": volumes}})
}

/// An app with one instance on `a0`, which an update stops first.
fn deployed(has_volume: bool) -> Scheduler {
    let mut app = container("strict.json", has_volume);
    app["cmd"] = json!("serve");
    app["backoffSeconds"] = json!(5);
    app["labels"] = json!({"TEPUI_DEPLOYMENT_FAILURES": "1"});
    app["upgradeStrategy"] = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    let mut scheduler = Scheduler::new();
    scheduler.put(APP, app);
    scheduler.finish_deployment();
    scheduler.answers_checks = true;
    scheduler
}

/// Answers the open questions. `refusal` gets an agent and a task.
fn answer(scheduler: &mut Scheduler, refusal: impl Fn(&str, &Needs) -> Option<String>) -> Vec<Effect> {
    let questions = scheduler.view().open_launch_checks();
    assert!(!questions.is_empty());

    let mut effects = Vec::new();
    for question in questions {
        let texts = question.needs.iter().map(|needs| refusal(question.agent.as_str(), needs));
        let refusals =
            texts.map(|text| Vec::from_iter(text.map(|text| Refusal { text, flag: String::new() })));
        let refusals = refusals.collect();
        effects.extend(scheduler.step(Event::Check(CheckEvent::Launch(question.into(), Some(refusals)))));
    }
    effects
}

fn refuse_typos(_agent: &str, needs: &Needs) -> Option<String> {
    let mut names = needs.seccomp_profile.iter().chain(&needs.host_paths);
    names.find(|name| name.contains("typo")).map(|name| format!("there is no {name}"))
}

#[test]
fn refused_definition_kills_nothing_and_counts_as_a_failed_launch() {
    for has_volume in [true, false] {
        let mut scheduler = deployed(has_volume);
        let before = scheduler.instances(APP);
        let mut effects = scheduler.put(APP, container("typo.json", has_volume));
        effects.extend(answer(&mut scheduler, refuse_typos));
        let explained = scheduler.view().explanation(scheduler.now, &PathId::new(APP), true);
        assert_eq!(explained.rows[0].reason, "there is no typo.json");

        effects.extend(scheduler.wait(5));
        assert_eq!(ended(&effects), None);
        effects.extend(answer(&mut scheduler, refuse_typos));
        assert_eq!((ended(&effects), kills(&effects)), (Some(false), Vec::new()));
        assert_eq!((scheduler.instances(APP), scheduler.is_deploying()), (before, false));
    }
}

#[test]
fn another_agent_helps_only_an_app_that_can_move() {
    for has_volume in [true, false] {
        let mut scheduler = deployed(has_volume);
        scheduler.put(APP, container("typo.json", has_volume));
        let effects = answer(
            &mut scheduler,
            |agent, needs| if agent == "a2" { None } else { refuse_typos(agent, needs) },
        );
        assert_eq!(kills(&effects).is_empty(), has_volume);
    }
}

#[test]
fn update_goes_on_while_the_agent_is_silent() {
    let mut scheduler = deployed(true);
    assert_eq!(kills(&scheduler.put(APP, container("other.json", true))), []);
    assert_eq!(kills(&scheduler.wait(10)).len(), 1);
}

#[test]
fn refusal_that_the_running_definition_has_too_holds_nothing_up() {
    let mut scheduler = deployed(true);
    scheduler.put(APP, container("other.json", true));
    assert_eq!(kills(&answer(&mut scheduler, |_, _| Some("no".to_owned()))).len(), 1);
}

#[test]
fn update_with_the_same_needs_asks_nothing() {
    assert_eq!(kills(&deployed(true).put(APP, json!({"mem": 64}))).len(), 1);
}

#[test]
fn new_leader_asks_again_once_the_agent_is_back() {
    let mut scheduler = deployed(true);
    let old = scheduler.instances(APP).remove(0);
    scheduler.put(APP, container("typo.json", true));

    let mut scheduler = scheduler.fail_over(Duration::ZERO);
    let mut effects = scheduler.wait(20);
    effects.extend(scheduler.report(&old, TaskState::Running));
    effects.extend(answer(&mut scheduler, refuse_typos));
    // Silence doesn't undo a refusal.
    effects.extend(scheduler.wait(5));
    effects.extend(scheduler.wait(10));
    assert_eq!(kills(&effects), []);
}

#[test]
fn pod_stays_if_a_host_path_of_one_container_is_refused() {
    let mut pod = crate::pods::pod();
    pod["scheduling"] = json!({"upgrade": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0}});
    let mut scheduler = Scheduler::new();
    scheduler.put_pod(&pod);
    scheduler.finish_deployment();
    scheduler.answers_checks = true;

    for (path, is_kept) in [("/srv/typo", true), ("/srv/pages", false)] {
        pod["volumes"][0]["host"] = json!(path);
        let mut effects = scheduler.put_pod(&pod);
        effects.extend(answer(&mut scheduler, refuse_typos));
        assert_eq!(kills(&effects).is_empty(), is_kept);
    }
}

//! Tests which changes resolve a tag, and which digest the instances of a version get.

use marathon::api::change::{Update, restart_app, update_app};
use marathon::api::pins::lookups;
use marathon::logic::{Change, CheckEvent, Effect, Event, PathId, Request};
use marathon::messages::task_info;
use model::TaskState;
use model::image_pull::{ImageInfo, Resolution};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster, kills};

const PLENTY: &str = "cpus:64;mem:64000;disk:64000;ports:[31000-32000]";

fn id() -> PathId {
    PathId::new("/web")
}

fn image(name: &str, force: bool) -> Value {
    json!({"container": {"docker": {"image": name, "forcePullImage": force}}})
}

fn info(digest: &str) -> ImageInfo {
    ImageInfo { digest: digest.to_owned(), ..ImageInfo::default() }
}

/// Submits an update, or for null a restart, while tags refer to `pushed`. Without that the registry is down.
fn submit(scheduler: &mut Scheduler, body: &Value, pull: bool, pushed: Option<&str>) {
    let view = scheduler.view();
    let mut change = match body {
        Value::Null => restart_app(&view, &id()).unwrap(),
        _ => update_app(&view, &cluster(), &id(), body, Update { partial: true, create: true }).unwrap(),
    };
    for lookup in lookups(&view, &mut change, pull).unwrap() {
        let message = pushed.map_or("down", |_| "").to_owned();
        let resolution = Resolution {
            image: pushed.map(info),
            message,
            is_outage: pushed.is_none(),
            ..Resolution::default()
        };
        lookup.apply(resolution.choose("web", lookup.current.clone()), &mut change).unwrap();
    }
    scheduler.request(Request::Change(Change { force: true, ..change })).0.unwrap();
}

fn deployed(force: bool, pushed: Option<&str>) -> Scheduler {
    let mut scheduler = Scheduler::new();
    submit(&mut scheduler, &image("web", force), false, pushed);
    scheduler.finish_deployment();
    scheduler
}

/// The image of an instance that is added now.
fn next_image(scheduler: &mut Scheduler) -> String {
    scheduler.put("/web", json!({"instances": 3}));
    let task = task_info(&scheduler.run_all()[0]);
    task.container.unwrap().docker.unwrap().image
}

#[test]
fn restart_that_keeps_the_files_keeps_a_forced_image() {
    let mut scheduler = deployed(true, Some("old"));
    submit(
        &mut scheduler,
        &json!({"labels": {model::replicas::KEPT_ROOT_LABEL: "true"}}),
        false,
        Some("old"),
    );
    scheduler.finish_deployment();

    submit(&mut scheduler, &Value::Null, false, Some("new"));
    assert_eq!(next_image(&mut scheduler), "web:latest@old");
}

#[test]
fn moved_tag_is_deployed_only_on_request() {
    let edit = json!({"env": {"A": "1"}});
    for (force, body, pull, pushed, expected) in [
        (false, &edit, false, Some("new"), "web:latest@old"),
        (false, &Value::Null, false, Some("new"), "web:latest@old"),
        (false, &Value::Null, true, Some("new"), "web:latest@new"),
        (false, &json!({}), true, Some("new"), "web:latest@new"),
        (false, &image("web:2", false), false, Some("new"), "web:2@new"),
        (false, &json!({"labels": {"TEPUI_PIN_IMAGES": "false"}}), false, Some("new"), "web"),
        (true, &image("web", true), false, Some("new"), "web:latest@new"),
        (true, &Value::Null, false, Some("new"), "web:latest@new"),
        (true, &json!({"instances": 1}), false, Some("new"), "web:latest@old"),
        (true, &edit, false, None, "web:latest@old"),
    ] {
        let mut scheduler = deployed(force, Some("old"));
        submit(&mut scheduler, body, pull, pushed);
        assert_eq!(next_image(&mut scheduler), expected, "{force} {body} {pull} {pushed:?}");
    }
}

#[test]
fn rollback_returns_to_the_earlier_digest() {
    let mut scheduler = deployed(true, Some("old"));
    submit(&mut scheduler, &json!({}), false, Some("new"));
    scheduler.finish_deployment();
    let version = scheduler.view().rollback_version(&id()).unwrap();
    submit(&mut scheduler, &json!({"version": version}), false, Some("new"));
    assert_eq!(next_image(&mut scheduler), "web:latest@old");
}

#[test]
fn rollback_returns_to_a_version_that_had_taken_over_during_its_trial() {
    let mut scheduler = Scheduler::new();
    submit(&mut scheduler, &image("web", false), false, Some("1"));
    let first = scheduler.run_all().remove(0);
    submit(&mut scheduler, &json!({"labels": {"TEPUI_READY_DELAY": "60"}}), true, Some("2"));
    scheduler.report(&first.id, TaskState::Killed);
    let second = scheduler.offer(&[PLENTY]).remove(0);
    scheduler.report(&second.id, TaskState::Running);
    assert!(scheduler.is_deploying());
    submit(&mut scheduler, &json!({}), true, Some("bad"));
    assert_eq!(scheduler.view().rollback_version(&id()), Some(second.instance.config));
}

#[test]
fn restart_kills_nothing_until_the_agent_may_still_use_the_image() {
    let mut scheduler = Scheduler::new();
    let mut app = image("web", false);
    app["upgradeStrategy"] = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    submit(&mut scheduler, &app, false, Some("1"));
    let first = scheduler.run_all().remove(0);
    scheduler.answers_pulls = true;
    submit(&mut scheduler, &Value::Null, false, None);
    assert!(!scheduler.stored.instances[&first.id].is_stopping());
    assert_eq!(scheduler.view().pull_orders(scheduler.now)[0].agents.len(), 1);
}

#[test]
fn definition_that_is_sent_back_deploys_nothing() {
    for force in [false, true] {
        // As stored by an earlier release.
        let mut unpinned = Scheduler::new();
        unpinned.put("/web", image("web", force));
        unpinned.finish_deployment();
        for mut scheduler in [unpinned, deployed(force, Some("old"))] {
            let view = scheduler.view();
            let shown = view.goal_json(&id(), view.app(&id()).unwrap().1);
            assert!(shown.get("resolvedImages").is_none());
            submit(&mut scheduler, &shown, false, Some("old"));
            assert!(!scheduler.is_deploying());
        }
    }
}

#[test]
fn repeated_answer_without_a_digest_is_not_stored_again() {
    let mut scheduler = deployed(false, None);
    let mut answer = || {
        let order = scheduler.view().missing_digests().pop().unwrap();
        scheduler.step(Event::Check(CheckEvent::Resolved(order.into(), info("").into())))
    };

    answer();
    assert!(!answer().iter().any(|effect| matches!(effect, Effect::Store(_))));
}

#[test]
fn unresolved_tag_gets_the_digest_of_the_first_instance() {
    let mut scheduler = deployed(false, None);
    let order = scheduler.view().missing_digests().pop().unwrap();
    let effects = scheduler.step(Event::Check(CheckEvent::Resolved(order.into(), info("first").into())));
    assert!(kills(&effects).is_empty() && scheduler.view().missing_digests().is_empty());
    assert!(scheduler.stored.specs.values().all(|spec| spec.pins.images["web"] == info("first")));
    assert_eq!(next_image(&mut scheduler), "web:latest@first");
}

#[test]
fn launch_of_a_digest_does_not_ask_the_registry() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", image(&format!("web@sha256:{}", "a".repeat(64)), true));
    let container = marathon::messages::task_info(&scheduler.run_all()[0]).container.unwrap();
    assert!(!container.docker.unwrap().force_pull_image());
}

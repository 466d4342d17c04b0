//! Tests the overview of all apps.

use marathon::logic::PathId;
use model::TaskState;
use model::overview::ListQuery;
use serde_json::{Value, json};

use crate::scheduler::Scheduler;

fn overview(scheduler: &Scheduler, query: ListQuery, id: Option<&str>) -> Value {
    let (query, id) = (ListQuery { limit: 100, ..query }, id.map(PathId::new));
    json!(scheduler.view().overview(scheduler.now, &query, id.as_ref(), &[].into()))
}

fn in_state(scheduler: &Scheduler, state: &str) -> Vec<String> {
    let query = ListQuery { state: state.to_owned(), ..ListQuery::default() };
    let answer = overview(scheduler, query, None);
    let row = |app: &Value| format!("{} {}", app["id"].as_str().unwrap(), app["state"].as_str().unwrap());
    answer["apps"].as_array().unwrap().iter().map(row).collect()
}

/// One app in each state.
fn scheduler() -> Scheduler {
    let mut scheduler = Scheduler::new();
    scheduler.put("/shop/web", json!({"cmd": "run 1", "instances": 2, "healthChecks": [{}]}));
    scheduler.put("/shop/db", json!({"cmd": "run 1", "container": {"docker": {"image": "postgres:16"}}}));
    scheduler.put("/old", json!({"cmd": "run 1", "instances": 0}));
    scheduler.run_all();
    for id in scheduler.instances("/shop/web") {
        scheduler.check(&id, true);
    }
    scheduler.put("/large", json!({"cmd": "run 1", "mem": 100_000}));
    scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]", "cpus:4;mem:64;ports:[1000-1001]"]);
    scheduler.wait(60);
    scheduler
}

#[test]
fn apps_that_need_attention_are_found() {
    let mut scheduler = scheduler();
    assert_eq!(in_state(&scheduler, "attention"), ["/large waiting"]);
    assert_eq!(in_state(&scheduler, "suspended"), ["/old suspended"]);
    assert_eq!(in_state(&scheduler, "healthy"), ["/shop/web healthy"]);
    let web = scheduler.instances("/shop/web");
    scheduler.check(&web[0], false);
    assert!(in_state(&scheduler, "attention").contains(&"/shop/web unhealthy".to_owned()));
    let database = scheduler.instances("/shop/db");
    scheduler.report(&database[0], TaskState::Failed);
    assert!(in_state(&scheduler, "attention").contains(&"/shop/db delayed".to_owned()));
}

#[test]
fn instances_on_silent_agents_do_not_count_as_running() {
    let scheduler = scheduler();
    let view = scheduler.view();
    let query = ListQuery { state: "attention".to_owned(), limit: 100, ..ListQuery::default() };
    let silent = ["a0", "a1", "a2", "a3", "a4"].map(str::to_owned).into();
    let overview = view.overview(scheduler.now, &query, None, &silent);
    let states: Vec<_> = overview.apps.iter().map(|app| (app.id.as_str(), app.state.as_str())).collect();
    assert_eq!(states, [("/large", "waiting"), ("/shop/db", "unknown"), ("/shop/web", "unknown")]);
    assert_eq!(overview.running, 0);
    assert!(overview.apps[2].headline.starts_with("the state of 2 instances is unknown"));
    assert_eq!(view.cut_off_problems(&silent).len(), 3);
    assert_eq!(view.overview(scheduler.now, &query, None, &["other".to_owned()].into()).found, 1);
}

#[test]
fn apps_are_found_and_counted_by_stack() {
    let mut scheduler = scheduler();
    for (id, stack) in [("/a/one", "a"), ("/a/two", "a"), ("/b/one", "b")] {
        scheduler.put(id, json!({"cmd": "run 1", "instances": 2, "labels": {"tepui.stack": stack}}));
    }
    let of = |stack: &str| {
        overview(&scheduler, ListQuery { stack: stack.to_owned(), ..ListQuery::default() }, None)
    };
    let counts = json!({"a": {"all": 2, "attention": 0, "deploying": 2, "instances": 4, "running": 0, "stopping": 0, "suspended": 0}});
    assert_eq!((&of("a")["found"], &of("a")["stacks"]), (&json!(2), &counts));
    assert_eq!((&of("*")["found"], &of("*")["stacks"]["b"]["all"]), (&json!(3), &json!(1)));
    assert_eq!((&of("")["found"], of("").get("stacks")), (&json!(7), None));
}

#[test]
fn lists_are_paginated_with_total_counts() {
    let scheduler = scheduler();
    let words = vec!["shop".to_owned(), "postgres".to_owned()];
    let found = overview(&scheduler, ListQuery { words, ..ListQuery::default() }, None);
    assert_eq!((&found["found"], &found["apps"][0]["id"]), (&json!(1), &json!("/shop/db")));
    let counts = json!({"all": 4, "attention": 1, "deploying": 1, "suspended": 1});
    assert_eq!((&found["counts"], &found["instances"], &found["running"]), (&counts, &json!(4), &json!(3)));
    let rest = overview(&scheduler, ListQuery { offset: 3, ..ListQuery::default() }, None);
    assert_eq!((&rest["offset"], rest["apps"].as_array().unwrap().len()), (&json!(3), 1));
}

#[test]
fn app_detail_includes_its_deployment() {
    let scheduler = scheduler();
    let answer = overview(&scheduler, ListQuery::default(), Some("/large"));
    assert_eq!(answer["deployment"]["actions"][0]["app"], "/large");
}

#[test]
fn a_stack_does_not_count_instances_that_have_finished() {
    let mut scheduler = Scheduler::new();
    let labels = json!({"tepui.stack": "a", "TEPUI_RESTART": "no"});
    scheduler.put("/a/seed", json!({"cmd": "run 1", "instances": 2, "labels": labels}));
    scheduler.finish_deployment();
    scheduler.report(&scheduler.instances("/a/seed")[0], TaskState::Finished);
    let answer = overview(&scheduler, ListQuery { stack: "a".to_owned(), ..ListQuery::default() }, None);
    let counts = &answer["stacks"]["a"];
    assert_eq!([&counts["instances"], &counts["running"]], [&json!(1); 2]);
}

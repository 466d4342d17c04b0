//! Tests the authors and commits of versions.

use std::time::Duration;

use marathon::api::change::{Update, update_app};
use marathon::logic::{Change, PathId, Request};
use model::history::Author;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster, kills};

fn put(scheduler: &mut Scheduler, user: &str, commit: &str, body: Value) -> usize {
    let update = Update { partial: true, create: true };
    let change = update_app(&scheduler.view(), &cluster(), &PathId::new("/web"), &body, update).unwrap();
    let author = Author::new(Some(user), commit);
    let (answer, effects) = scheduler.request(Request::Change(Change { force: true, author, ..change }));
    answer.unwrap();
    kills(&effects).len()
}

fn history(scheduler: &Scheduler) -> Vec<String> {
    let versions = scheduler.view().version_changes(&PathId::new("/web")).unwrap();
    versions.iter().map(|version| format!("{} {}", version.author.name(), version.author.commit)).collect()
}

#[test]
fn versions_have_their_author_and_the_commit_of_their_definition() {
    let mut scheduler = Scheduler::new();
    put(&mut scheduler, "ci", "1111111", json!({"cmd": "run 1"}));
    scheduler.finish_deployment();
    assert_eq!(put(&mut scheduler, "ben", "2222222", json!({"cmd": "run 1"})), 0);
    assert_eq!(history(&scheduler), ["ci 1111111"], "another author or commit is no change");

    put(&mut scheduler, "anna", "", json!({"instances": 2}));
    scheduler.finish_deployment();
    let instances = scheduler.instances("/web")[..1].to_vec();
    let author = Author::new(Some("cleo"), "");
    scheduler.request(Request::Kill { instances, scale: true, force: true, author }).0.unwrap();
    put(&mut scheduler, "ben", "", json!({"cmd": "run 2"}));
    let deployment = *scheduler.view().deployments.keys().next().unwrap();
    scheduler.request(Request::RollBack(deployment, Author::new(Some("anna"), ""))).0.unwrap();
    let labels = json!({api::labels::DEPLOYMENT_TIMEOUT_LABEL: "60secs"});
    put(&mut scheduler, "ci", "3333333", json!({"cmd": "run 3", "labels": labels}));
    scheduler.wait(100);
    let expected = [
        "(rollback) 1111111",
        "ci 3333333",
        "anna 1111111",
        "ben ",
        "cleo 1111111",
        "anna 1111111",
        "ci 1111111",
    ];
    assert_eq!(history(&scheduler.fail_over(Duration::ZERO)), expected);
}

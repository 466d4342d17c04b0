//! Tests that a service keeps its instances when it only gets other project files.

use marathon::api::change::{Update, update_app};
use marathon::logic::{PathId, Request};
use model::TaskState;
use serde_json::{Value, json};

use super::fixture::{APP, Fixture};
use super::{service, with_field};
use crate::scheduler::{cluster, kills};

fn with_file(app: Value) -> Value {
    let volume = json!({"containerPath": "/dumps/new.sql", "secret": "file0"});
    let app = with_field(app, "container", json!({"docker": {"image": "db"}, "volumes": [volume]}));
    with_field(app, "secrets", json!({"file0": {"source": "/shop/stack-new.sql-0123456789abcdef"}}))
}

#[test]
fn only_a_change_of_files_keeps_the_instances_and_reaches_the_next_launch() {
    let old = with_field(service(1), "container", json!({"docker": {"image": "db"}}));
    let (mut fixture, launches) = Fixture::running(&old);
    let mut send = |app: Value| {
        let update = Update { partial: false, create: true };
        let change =
            update_app(&fixture.scheduler.view(), &cluster(), &PathId::new(APP), &app, update).unwrap();
        let (result, effects) = fixture.scheduler.request(Request::ChangeFiles(change));
        assert!(kills(&effects).is_empty());
        result.is_ok()
    };
    assert!(!send(with_file(with_field(old.clone(), "mem", json!(64)))));
    assert!(!send(with_file(with_field(old.clone(), "instances", json!(2)))));
    assert!(send(with_file(old)));

    fixture.report(&launches[0], TaskState::Failed);
    let next = fixture.offer(0, "").remove(0);
    assert_eq!(next.replica, launches[0].replica);
    assert!(next.spec.secrets.contains_key("file0"));
}

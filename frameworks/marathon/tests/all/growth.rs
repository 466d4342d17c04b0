//! Tests which changes a full disk refuses.

use api::labels::{GENERATION_LABEL, INSTANCES_LABEL, STOPPED_LABEL};
use marathon::api::change::{self, Update};
use marathon::logic::{Change, PathId, Request};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster};

fn update(scheduler: &Scheduler, body: &Value) -> Change {
    let partial = Update { partial: true, create: true };
    change::update_app(&scheduler.view(), &cluster(), &PathId::new("/shop/web"), body, partial).unwrap()
}

fn running(app: &Value) -> Scheduler {
    let mut scheduler = Scheduler::new();
    let creation = update(&scheduler, app);
    assert!(scheduler.view().needs_room(&creation));
    scheduler.request(Request::Change(creation)).0.unwrap();
    scheduler
}

#[test]
fn only_new_definitions_and_more_instances_need_room() {
    let three = json!({"cmd": "serve", "instances": 3});
    let none = json!({"cmd": "serve", "instances": 0});
    let everywhere = json!({"cmd": "serve", "labels": {INSTANCES_LABEL: "all"}});
    let stopped = json!({"cmd": "serve", "instances": 0, "labels": {STOPPED_LABEL: "3"}});
    let recreated = json!({"instances": 3, "labels": {GENERATION_LABEL: "1"}});

    for (app, body, needs_room) in [
        (&three, &stopped, false),
        (&three, &recreated, false),
        (&three, &json!({}), false),
        (&three, &json!({"instances": 2}), false),
        (&three, &json!({"instances": 4}), true),
        (&three, &json!({"cmd": "other"}), true),
        (&everywhere, &stopped, false),
        (&stopped, &recreated, false),
        (&stopped, &json!({"cmd": "other"}), true),
        (&none, &stopped, false),
        (&none, &three, true),
    ] {
        let scheduler = running(app);
        assert_eq!(scheduler.view().needs_room(&update(&scheduler, body)), needs_room, "{app} to {body}");
    }
}

#[test]
fn a_group_shrinks_without_room() {
    let view = running(&json!({"cmd": "serve", "instances": 4})).view();
    for (body, needs_room) in [
        (json!({"id": "/shop", "scaleBy": 0.5}), false),
        (json!({"id": "/shop", "apps": []}), false),
        (json!({"id": "/shop", "scaleBy": 2}), true),
        (json!({"id": "/shop", "dependencies": ["/blog"]}), true),
        (json!({"id": "/blog"}), true),
    ] {
        let change = change::update_group(&view, &cluster(), None, &body).unwrap();
        assert_eq!(view.needs_room(&change), needs_room, "{body}");
    }
}

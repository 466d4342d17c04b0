//! Tests the launch queue, `/v2/queue`.

use serde_json::{Value, json};

use crate::scheduler::Scheduler;

/// Apps that wait for different reasons, two of them for the same one.
fn waiting() -> Scheduler {
    let mut scheduler = Scheduler::new();
    for (id, mut app) in [
        ("/cpus/1", json!({"cpus": 1000})),
        ("/cpus/2", json!({"cpus": 1000, "instances": 3})),
        ("/mem", json!({"mem": 100_000})),
        ("/port", json!({"ports": [80], "requirePorts": true})),
        ("/rack/5", json!({"constraints": [["rack", "IS", "r5"]]})),
        ("/rack/6", json!({"constraints": [["rack", "IS", "r6"]], "mem": 100_000})),
    ] {
        app["cmd"] = json!("run 1");
        scheduler.put(id, app);
    }
    assert!(
        scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]", "cpus:4;mem:64;ports:[1000-1001]"]).is_empty()
    );
    scheduler
}

#[test]
fn reasons_are_the_same_with_and_without_the_offers() {
    let scheduler = waiting();
    let view = scheduler.view();
    let short: Vec<Value> = view.queue(scheduler.now, "", false).items().collect();
    let mut long: Vec<Value> = view.queue(scheduler.now, "", true).items().collect();
    for item in &mut long {
        let offers = item.as_object_mut().unwrap().remove("lastUnusedOffers").unwrap();
        assert_eq!(offers.as_array().unwrap().len(), 2);
    }
    assert_eq!((short.len(), &short), (6, &long));
    let reasons = |item: &Value| item["processedOffersSummary"]["rejectSummaryLastOffers"].clone();
    assert_eq!(reasons(&short[0]), reasons(&short[1]));
    assert_ne!(reasons(&short[0]), reasons(&short[2]));
}

#[test]
fn queue_can_be_filtered_by_app() {
    let scheduler = waiting();
    let view = scheduler.view();
    let chosen = serde_json::to_value(view.queue(scheduler.now, "/cpus", true)).unwrap();
    let ids: Vec<&Value> = chosen.as_array().unwrap().iter().map(|item| &item["app"]["id"]).collect();
    assert_eq!(ids, ["/cpus/1", "/cpus/2"]);
}

//! Tests that definitions lose nothing, and that their keys are those that the servers know.

use serde_json::{Value, json};

use super::*;
use crate::fields::{APP, JOB, POD, Shape};

/// A value with all fields of a table, in which everything below `depth` is `leaf`.
fn sample(shape: &Shape, depth: usize, leaf: &Value) -> Value {
    match shape {
        _ if depth == 0 => leaf.clone(),
        Shape::Object(object) => {
            object.fields.iter().map(|field| (field.name, sample(&field.shape, depth - 1, leaf))).collect()
        }
        Shape::Objects(object) => json!([sample(&Shape::Object(object), depth - 1, leaf), leaf]),
        Shape::List(item) => json!([sample(item, depth - 1, leaf)]),
        Shape::Map(item) => json!({"a": sample(item, depth - 1, leaf)}),
        Shape::Either(all) => sample(&all[all.len() - 1], depth, leaf),
        _ => leaf.clone(),
    }
}

#[test]
fn any_value_in_any_field_survives_a_round_trip() {
    let leaves = json!([null, true, 1, 1.0, -1, 0.1, 70_000, u64::MAX, "", "1", "all", " ALL", [], [null], {}, {"all": null}]);
    for leaf in leaves.as_array().unwrap() {
        for depth in 0..7 {
            let [app, pod, job] = [&APP, &POD, &JOB].map(|table| sample(&Shape::Object(table), depth, leaf));
            assert_eq!(AppDefinition::from_json(&app).to_json(), app);
            assert_eq!(PodDefinition::from_json(&pod).to_json(), pod);
            assert_eq!(JobDefinition::from_json(&job).to_json(), job);
        }
    }
}

#[test]
fn every_declared_field_is_in_a_table() {
    let leaf = json!(7);
    let [mut app, pod, job] = [&APP, &POD, &JOB].map(|table| sample(&Shape::Object(table), 1, &leaf));
    // Only the overview of apps has this field.
    app["pod"] = leaf;
    let read =
        (AppDefinition::from_json(&app), PodDefinition::from_json(&pod), JobDefinition::from_json(&job));
    assert!(!format!("{read:?}").contains("Absent"), "{read:?}");
}

#[test]
fn an_edit_keeps_unknown_keys_and_invalid_siblings() {
    let mut json = json!({
        "new": 1, "cpus": "0.5", "cmd": null, "args": [],
        "container": {"new": 2, "volumes": ["oops", {"containerPath": "data", "persistent": {"size": 1, "new": 3}}]},
    });
    let mut app: AppDefinition = serde_json::from_value(json.clone()).unwrap();
    app.container.edit().volumes.edit()[1].persistent.edit().size = 2.into();
    json["container"]["volumes"][1]["persistent"]["size"] = json!(2);
    assert_eq!(json!(app), json);
}

#[test]
fn only_absent_fields_inherit_in_a_partial_update() {
    let current = AppDefinition::from_json(&json!({"env": {"A": "1"}}));
    for (given, count) in [(json!({}), 1), (json!({"env": null}), 0), (json!({"env": {}}), 0)] {
        assert_eq!(AppDefinition::from_json(&given).env.edit_from(&current.env).len(), count, "{given}");
    }
}

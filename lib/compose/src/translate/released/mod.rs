//! Tests that the first format of the translation still yields what a release has deployed.

use std::fs;

use api::definition::Definition;
use serde_json::Value;

use super::{Options, translate};

/// The schedulers add defaults, so they store more keys than they were sent.
fn assert_stored(sent: &Value, stored: &Value, path: &str) {
    match sent {
        Value::Object(fields) if !path.ends_with("/labels") => {
            for (key, value) in fields.iter().filter(|(key, _)| *key != "schedule") {
                assert_stored(value, &stored[key], &format!("{path}/{key}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(items.len(), stored.as_array().map_or(0, Vec::len), "{path}");
            items.iter().enumerate().for_each(|(index, item)| assert_stored(item, &stored[index], path));
        }
        Value::Number(number) => assert_eq!(number.as_f64(), stored.as_f64(), "{path}"),
        _ => assert_eq!(sent, stored, "{path}"),
    }
}

#[test]
fn unchanged_services_of_a_release_keep_their_definitions() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("conf")).unwrap();
    fs::write(directory.path().join("conf/a"), "a").unwrap();
    fs::write(directory.path().join("compose.yaml"), include_str!("compose.yaml")).unwrap();
    let load = crate::Options {
        directory: directory.path().to_owned(),
        name: Some("shop".to_owned()),
        ..crate::Options::default()
    };
    let names = ["db", "My_Web", "seed"].map(str::to_owned);
    let stored: Vec<Value> = serde_json::from_str(include_str!("released.json")).unwrap();
    let read =
        |json: &Value| if json["id"].is_null() { Definition::of_job(json) } else { Definition::of_app(json) };
    let options = Options {
        earlier: names.clone().map(|name| (name, super::Earlier::FirstFormat)).into(),
        deployed: names.into_iter().zip(stored.iter().map(read)).collect(),
        ..Options::default()
    };
    let mut stack = translate(&crate::load(&load).unwrap(), &options).unwrap();
    stack.pin(0, "m1");
    stack.name_secret(0, "ebd7151cbaf41dd4");
    for (index, stored) in options.deployed.values().enumerate() {
        assert_stored(
            &stack.objects[index].definition.to_json(),
            &stored.to_json(),
            &stack.objects[index].id,
        );
    }
}

//! Stacks, snapshots and agents for unit tests.

use api::definition::Definition;
use client::view;
use compose::stack::{Kind, LABEL, Stack};
use serde_json::{Value, json};

use crate::logic::definitions::native;
use crate::logic::planner::agents::AgentState;
use crate::logic::planner::snapshot::{Deployed, Key, Snapshot};

/// The stack `shop` with a list of native definitions.
pub fn stack(definitions: Value) -> Stack {
    let documents = compose::parse("shop.json", definitions.to_string().as_bytes()).unwrap();
    native::read("shop".to_owned(), &documents).stack
}

/// A cluster with these objects. Those without labels belong to `shop`.
pub fn snapshot(definitions: Value) -> Snapshot {
    let given = definitions.as_array().unwrap().clone();
    let objects = stack(definitions).objects.into_iter().zip(given).map(|(object, given)| {
        let key = Key::of(&object);
        let mut definition = match object.kind {
            Kind::Pod => Definition::of_app(&given),
            _ => object.definition,
        };
        definition.labels_mut().remove(LABEL);
        if let Some(owner) =
            if given["labels"].is_null() { Some("shop") } else { given["labels"][LABEL].as_str() }
        {
            definition.set_label(LABEL, owner);
        }
        (key, Deployed { definition, volumes: None })
    });
    Snapshot { objects: objects.collect(), ..Snapshot::default() }
}

pub fn agent(host: &str, mem: u32, volumes: &[&str]) -> AgentState {
    let resources = json!({"cpus": 2, "mem": mem, "ports": "[8080-8080, 31000-32000]"});
    AgentState {
        agent: view(&json!({"id": host, "hostname": host, "active": true, "resources": resources})),
        volumes: Some(volumes.iter().map(|path| (*path).to_owned()).collect()),
        ..AgentState::default()
    }
}

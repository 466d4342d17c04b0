//! Which stacks may start on the files that another one writes.

use api::labels::STOPPED_LABEL;
use client::view;
use model::stacks::{RecordedMount, StackSettings};
use serde_json::{Value, json};

use super::*;
use crate::fixtures;
use crate::logic::planner::facts::Halt;

/// A service that writes `./data` of a directory.
fn writer(id: &str, directory: &str, host: &str) -> Value {
    let volume = json!({"containerPath": "/data", "hostPath": format!("{directory}/data"), "mode": "RW"});
    let labels =
        json!({"tepui.stack": id.split('/').nth(1), IN_PLACE_LABEL: format!("{directory} on {host}")});
    json!({"id": id, "labels": labels, "constraints": [["hostname", "IS", host]], "container": {"volumes": [volume]}})
}

/// The first command of `shop` in `/here`, beside a service of the stack `old`, which was applied from `directory`.
fn beside(other: Value, directory: &str) -> Facts {
    let mut facts = Facts {
        name: "shop".to_owned(),
        agents: vec![fixtures::agent("a1", 1024, &[])],
        snapshot: fixtures::snapshot(Value::Array(vec![other])),
        record: Some(StackRecord::default()),
        ..Facts::default()
    };
    "/here".clone_into(&mut facts.origin.directory);
    let record = json!({"name": "old", "origin": {"directory": directory}, "last_result": {"time": 2.0}});
    facts.answers.stack_records = Some(vec![view(&record)]);
    facts
}

fn in_place_at(directory: &str) -> StackSettings {
    StackSettings {
        hosts: [(format!("in_place:{directory}"), "a1".to_owned())].into(),
        ..StackSettings::default()
    }
}

fn in_place_plan() -> Plan {
    let stack = fixtures::stack(json!([writer("/shop/db", "/here", "a1")]));
    Plan { stack, settings: in_place_at("/here"), ..Plan::default() }
}

fn copying_plan() -> Plan {
    let mut stack = fixtures::stack(json!([{"id": "/shop/db"}]));
    stack.mounts = Some(vec![RecordedMount {
        service: "db".to_owned(),
        name: "./data".to_owned(),
        is_writable: true,
        place: MountPlace::Volume { volume: "/shop/bind.data".to_owned(), subpath: String::new() },
        ..RecordedMount::default()
    }]);
    Plan { stack, ..Plan::default() }
}

/// The refusal, or else the warnings.
fn outcome(facts: &Facts, plan: &Plan, is_name_implied: bool) -> String {
    match check_directory(facts, plan, &Options { is_name_implied, ..Options::default() }) {
        Ok(()) => describe_shared_paths(facts, plan).into_iter().collect(),
        Err(Halt::Fail(error)) => error.to_string(),
        Err(Halt::Ask(question)) => panic!("unexpected {question:?}"),
    }
}

const REFUSAL: &str = "the stack old still writes /here/data";
const WARNING: &str = "warning: the running stack old writes /here/data too";

#[test]
fn edited_name_is_refused_and_a_given_one_is_warned() {
    let mut facts = beside(writer("/old/db", "/here", "a1"), "/here");
    for plan in [in_place_plan(), copying_plan()] {
        let refusal = outcome(&facts, &plan, true);
        assert!(refusal.starts_with(REFUSAL) && refusal.contains("-p old down`"), "{refusal}");
    }
    assert!(outcome(&facts, &in_place_plan(), false).starts_with(WARNING));
    assert_eq!(outcome(&facts, &copying_plan(), false), "");

    for (time, expected) in [(1.0, REFUSAL), (3.0, WARNING)] {
        facts.record = Some(view(&json!({"earlier_results": [{"time": time, "message": "deleted"}]})));
        assert!(outcome(&facts, &in_place_plan(), true).starts_with(expected), "{time}");
    }
}

#[test]
fn other_projects_and_services_may_share_a_path() {
    for (id, directory) in [("/old/db", "/elsewhere"), ("/old/backup", "/here")] {
        let facts = beside(writer(id, "/here", "a1"), directory);
        assert!(outcome(&facts, &in_place_plan(), true).starts_with(WARNING), "{id}");
    }
}

#[test]
fn stopped_service_and_another_host_are_no_writers() {
    let mut stopped = writer("/old/db", "/here", "a1");
    stopped["instances"] = 0.into();
    stopped["labels"][STOPPED_LABEL] = "1".into();
    for other in [stopped, writer("/old/db", "/here", "a2")] {
        assert_eq!(outcome(&beside(other, "/here"), &in_place_plan(), true), "");
    }
}

#[test]
fn stack_does_not_move_onto_the_files_of_its_successor() {
    let mut facts = beside(writer("/old/db", "/here", "a1"), "/here");
    facts.record = Some(StackRecord { settings: in_place_at("/before"), ..StackRecord::default() });
    let refusal = outcome(&facts, &in_place_plan(), false);
    assert!(refusal.starts_with(REFUSAL) && refusal.ends_with("--force"), "{refusal}");
}

#[test]
fn renamed_directory_is_neither_written_nor_copied() {
    for (former, is_refused) in [("missing", true), ("present", false)] {
        let mut facts = beside(writer("/old/db", "/before", "a1"), "/before");
        let found = json!({"a1": {"/before": former, "/before/data": former, "/here/data": "present"}});
        let paths = ["/before", "/before/data", "/here/data"].map(str::to_owned).into();
        facts.probes.host_paths.insert(paths, serde_json::from_value(found).unwrap());
        for plan in [in_place_plan(), copying_plan()] {
            assert_eq!(outcome(&facts, &plan, true).contains("--in_place --adopt"), is_refused);
        }
    }
}

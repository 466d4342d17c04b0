//! Which stacks may start on the files that another one writes.

use api::labels::STOPPED_LABEL;
use client::view;
use model::stacks::{RecordedMount, StackSettings};
use serde_json::{Value, json};

use super::*;
use crate::fixtures;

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

/// The losses, one per line.
fn outcome(facts: &Facts, plan: &Plan, is_name_implied: bool) -> String {
    let options = Options { is_name_implied, force: true, ..Options::default() };
    let mut findings = Findings::default();
    check_directory(facts, plan, &options, &mut findings).unwrap();
    findings.losses.iter().map(|loss| loss.problem.message.clone() + "\n").collect()
}

const REFUSAL: &str = "the stack old still writes /here/data";

#[test]
fn copy_is_refused_only_under_an_edited_name() {
    let mut facts = beside(writer("/old/db", "/here", "a1"), "/here");
    let refusal = outcome(&facts, &copying_plan(), true);
    assert!(refusal.starts_with(REFUSAL) && refusal.contains("-p old down`"), "{refusal}");
    assert_eq!(outcome(&facts, &copying_plan(), false), "");

    for (time, is_refused) in [(1.0, true), (3.0, false)] {
        facts.record = view(&json!({"earlier_results": [{"time": time, "message": "deleted"}]}));
        assert_eq!(outcome(&facts, &copying_plan(), true).starts_with(REFUSAL), is_refused, "{time}");
    }
}

#[test]
fn other_projects_and_services_may_copy_a_path() {
    for (id, directory) in [("/old/db", "/elsewhere"), ("/old/backup", "/here")] {
        let facts = beside(writer(id, "/here", "a1"), directory);
        assert_eq!(outcome(&facts, &copying_plan(), true), "", "{id}");
    }
}

#[test]
fn stopped_service_and_another_host_are_no_writers() {
    let mut stopped = writer("/old/db", "/here", "a1");
    stopped["instances"] = 0.into();
    stopped["labels"][STOPPED_LABEL] = "1".into();
    for other in [stopped, writer("/old/db", "/here", "a2")] {
        let mut facts = beside(other, "/here");
        facts.record = StackRecord { settings: in_place_at("/before"), ..StackRecord::default() };
        assert_eq!(outcome(&facts, &in_place_plan(), true), "");
    }
}

#[test]
fn stack_does_not_move_onto_the_files_of_its_successor() {
    let mut facts = beside(writer("/old/db", "/here", "a1"), "/here");
    facts.record = StackRecord { settings: in_place_at("/before"), ..StackRecord::default() };
    let refusal = outcome(&facts, &in_place_plan(), false);
    assert!(refusal.starts_with(REFUSAL), "{refusal}");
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

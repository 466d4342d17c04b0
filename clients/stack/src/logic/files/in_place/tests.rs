//! The refusals that keep a stack with its data.

use model::stacks::RecordedMount;
use model::volumes::Obstacle;
use serde_json::json;

use super::*;
use crate::fixtures;
use crate::logic::planner::facts::Halt;

/// A command in a directory, on the host of an agent or on a laptop.
fn facts(host: &str, directory: &str) -> Facts {
    let mut facts = Facts {
        name: "shop".to_owned(),
        agents: ["a1", "a2"].map(|host| fixtures::agent(host, 1024, &[])).into(),
        is_remote_client: host == "laptop",
        ..Facts::default()
    };
    directory.clone_into(&mut facts.origin.directory);
    facts.probes.local_agents = Some([host.to_owned()].into());
    facts
}

fn settings() -> StackSettings {
    StackSettings {
        hosts: [("in_place:/shop".to_owned(), "a2".to_owned())].into(),
        ..StackSettings::default()
    }
}

/// The stack's place after the flag, or the error.
fn outcome(facts: &Facts, mut options: Options) -> String {
    match apply_flag(facts, &mut options) {
        Ok(()) => stored(&options.settings).unwrap().to_string(),
        Err(Halt::Fail(error)) => error.to_string(),
        Err(Halt::Ask(question)) => panic!("unexpected {question:?}"),
    }
}

#[test]
fn flag_needs_an_unambiguous_agent_on_this_machine() {
    let flag = || Options { in_place: Some(true), ..Options::default() };
    assert_eq!(outcome(&facts("a2", "/shop"), flag()), "/shop on a2");
    assert!(outcome(&facts("laptop", "/shop"), flag()).contains("run the command there"));

    let mut namesakes = facts("a2", "/shop");
    "a2".clone_into(&mut namesakes.agents[0].agent.hostname);
    assert!(outcome(&namesakes, flag()).contains("another agent has too"));
}

#[test]
fn only_adoption_changes_the_place() {
    let flags = |in_place, adopt| Options {
        in_place,
        adopt,
        force: true,
        settings: settings(),
        ..Options::default()
    };
    for (host, directory) in [("a1", "/shop"), ("a2", "/clone")] {
        let facts = facts(host, directory);
        assert_eq!(outcome(&facts, flags(None, true)), "/shop on a2");
        assert!(outcome(&facts, flags(Some(true), false)).contains("--in_place --adopt"));
        assert!(outcome(&facts, flags(Some(false), true)).contains("never switches"));
        assert_eq!(outcome(&facts, flags(Some(true), true)), format!("{directory} on {host}"));
    }
}

#[test]
fn adoption_needs_the_data_in_the_new_place() {
    for (answers, force, expected) in [
        (json!({"a1": {"/new/db": "present"}}), false, "/new on a1"),
        (json!({"a1": {}, "a2": {"/shop/db": "empty"}}), false, "/new on a1"),
        (json!({"a1": {"/new/db": "empty"}, "a2": {"/shop/db": "present"}}), true, "move it here first"),
        (json!({"a1": {}}), false, "give --force"),
        (json!({"a1": {}}), true, "/new on a1"),
    ] {
        let mut facts = facts("a1", "/new");
        let paths = ["/new/db", "/shop/db"].map(str::to_owned).into();
        facts.probes.host_paths.insert(paths, serde_json::from_value(answers).unwrap());
        let mount = RecordedMount { name: "./db".to_owned(), is_writable: true, ..RecordedMount::default() };
        let settings = StackSettings { mounts: vec![mount], ..settings() };
        let options = Options { in_place: Some(true), adopt: true, force, settings, ..Options::default() };
        assert!(outcome(&facts, options.clone()).contains(expected), "{expected}");

        let labels = json!({"tepui.stack": "shop", PROJECT_PATHS_LABEL: "[]"});
        facts.snapshot = fixtures::snapshot(json!([{"id": "/shop/db", "labels": labels}]));
        assert!(outcome(&facts, options).contains("still runs"));
    }
}

#[test]
fn copy_must_be_unused_and_without_data() {
    let copies = BTreeSet::from(["/shop/bind.x".to_owned()]);
    let mount = json!({"containerPath": "/x", "external": {"name": "shop/bind.x"}});
    for (has_data, is_mounted, advice) in
        [(true, false, Some("volume export")), (false, true, Some("when it stops")), (false, false, None)]
    {
        let mut facts = facts("a2", "/shop");
        if is_mounted {
            facts.snapshot =
                fixtures::snapshot(json!([{"id": "/shop/db", "container": {"volumes": [mount]}}]));
        }
        facts.snapshot.volumes =
            ["/shop/bind.x", "/shop/data", "/shop/test/bind.x"].map(str::to_owned).into();
        facts
            .probes
            .copies_with_data
            .insert(copies.clone(), if has_data { copies.clone() } else { BTreeSet::new() });

        let mut findings = Findings::default();
        check_copies(&facts, &Plan::default(), &mut findings).unwrap();
        assert_eq!(findings.errors.len(), usize::from(advice.is_some()));
        assert!(advice.is_none_or(|advice| findings.errors[0].message.contains(advice)), "{findings:?}");
    }
}

#[test]
fn rollback_stays_in_the_directory() {
    let app = |place: &str| json!([{"id": "/shop/db", "labels": {IN_PLACE_LABEL: place}}]);
    for snapshot in [Snapshot::default(), fixtures::snapshot(app("/shop on a2"))] {
        let is_allowed = |release| check_release(&fixtures::stack(release), &settings(), &snapshot).is_ok();
        assert!(is_allowed(app("/shop on a2")));
        assert!(!is_allowed(app("/old on a2")));
        assert!(!is_allowed(json!([{"id": "/shop/db"}])));
    }
}

#[test]
fn volume_on_another_agent_is_not_given_up() {
    let mut findings = Findings::default();
    for path in ["/shop/a", "/shop/ab"] {
        let obstacle = Obstacle::Excluded { path: path.to_owned(), hosts: "a1".to_owned() };
        findings.errors.push(Location::default().problem(obstacle.to_string()));
    }

    drop_advice_to_start_over("/shop/a", &mut findings);
    assert_eq!(findings.errors.len(), 1);
    assert!(findings.errors[0].message.contains("/shop/ab"));
}

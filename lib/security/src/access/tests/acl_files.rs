//! ACL files, compared with what a Mesos 1.11 master and agent made of them.

use serde_json::Value;

use crate::access::{AccessPolicy, Acls, Action, Object, Path, Subject};

/// Errors, or remarks in parentheses.
fn messages(text: &str) -> String {
    let joined = |all: Vec<_>| all.iter().map(ToString::to_string).collect::<Vec<String>>().join("; ");
    Acls::parse(text).map_or_else(joined, |(_, remarks)| format!("({})", joined(remarks)))
}

/// The decision for a list of the recording and its objects, which are separated by commas.
fn decide(policy: &AccessPolicy, list: &str, principal: Option<&str>, names: &str) -> bool {
    let subject = principal.map(Subject::named).unwrap_or_default();
    let rights = policy.rights(subject.clone());
    let names: Vec<_> = names.split(',').map(|name| (name != "all").then(|| name.to_owned())).collect();
    let actions = match list {
        "launch_nested" => vec![Action::LaunchNestedUnderParent, Action::LaunchNestedAsUser],
        _ => vec![Action::named(list).unwrap(); names.len()],
    };
    actions.into_iter().zip(names).all(|(action, name)| {
        let object = Object { name, path: Path::root() };
        let allowed = policy.may(&subject, action, &object);
        assert_eq!(rights.may(action, &object), allowed);
        assert!(allowed || !rights.may_all(&[action]), "{action:?} {object:?}");
        allowed
    })
}

#[test]
fn decisions_match_mesos() {
    let mut decisions = 0;
    for line in include_str!("mesos_decisions.jsonl").lines() {
        let row: Value = serde_json::from_str(line).unwrap();
        let (acls, _) = Acls::parse(&row["acls"].to_string()).unwrap();
        let policy = AccessPolicy { acls: Some(acls.into()), ..AccessPolicy::default() };
        for (key, answers) in row["asked"].as_object().unwrap() {
            let (list, principal) = key.split_once(' ').unwrap();
            let principal = Some(principal).filter(|principal| *principal != "-");
            for answer in answers.as_str().unwrap().split(' ') {
                let allowed = decide(&policy, list, principal, &answer[1..]);
                assert_eq!(allowed, answer.starts_with('+'), "{} {key} {answer}", row["seed"]);
                decisions += 1;
            }
        }
    }
    assert!(decisions > 1000, "{decisions}");
}

#[test]
fn files_that_mesos_refuses_are_refused() {
    for text in serde_json::from_str::<Vec<String>>(include_str!("mesos_refusals.json")).unwrap() {
        assert!(Acls::parse(&text).is_err(), "{text}");
    }
}

#[test]
fn acl_errors_give_the_location_and_remedy() {
    for (text, message) in [
        (r#"{"run_task": []}"#, "run_task: unknown; did you mean run_tasks?"),
        (r#"{"View_Tasks": []}"#, "View_Tasks: unknown; did you mean view_tasks?"),
        (r#"{"edit_apps": []}"#, "edit_apps: there is no such list"),
        (r#"{"run_tasks": [], "run_tasks": []}"#, "run_tasks: this list appears twice"),
        (r#"{"set_quotas": []}"#, "and 1.11 ignores it; write update_quotas"),
        (
            r#"{"run_tasks": [{"principals": {"type": "any"}, "users": {"type": "ANY"}}]}"#,
            r#"run_tasks[0].principals.type: "any" is unknown; write ANY in capitals"#,
        ),
        (
            r#"{"run_tasks": [{"principals": {"values": "anna"}, "users": {"type": "ANY"}}]}"#,
            "(run_tasks[0].principals.values: this is a single value",
        ),
        ("{\"permissive\": \"false\"}\r\n", "(permissive: write false without quotes; register_agents: "),
    ] {
        assert!(messages(text).contains(message), "{text}: {}", messages(text));
    }
    let error = Acls::of_flag("file:///nowhere").unwrap_err().to_string();
    assert!(error.contains("/nowhere") && error.contains("can't be read"), "{error}");
}

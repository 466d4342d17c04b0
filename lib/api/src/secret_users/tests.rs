//! Tests the join of the reports of master and schedulers.

use super::*;

fn definition(kind: &str, name: &str, path: &str, sources: &Value) -> Value {
    json!({"workload": {"kind": kind, "name": name, "path": path}, "sources": sources})
}

/// The app `/shop/web` has `/shop/db` by its plain name, the pod pulls with it, and the job has a missing secret too.
fn users(inventory: Value) -> SecretUsers {
    let schedulers = json!([
        {"framework": "m", "runs_apps": true, "workloads": [
            definition("app", "/shop/web", "/shop/web", &json!({"delivered": ["db"]})),
            definition("pod", "/shop/pod", "/shop/pod", &json!({"pulls": ["shop/db"]})),
        ]},
        {"framework": "c", "runs_apps": false, "workloads": [
            definition("job", "dump", "/shop/dump", &json!({"delivered": ["/shop/db", "/shop/gone"]})),
        ]},
    ]);
    let schedulers: Vec<Definitions> = serde_json::from_value(schedulers).unwrap();
    SecretUsers::new(&serde_json::from_value(inventory).unwrap(), &schedulers)
}

fn with_tasks(tasks: &Value) -> SecretUsers {
    users(json!({"secrets": [{"path": "/shop/db"}, {"path": "/shop/spare"}], "tasks": tasks}))
}

fn lines(users: &SecretUsers, kind: &ProblemKind) -> Vec<String> {
    users.problems().iter().filter(|problem| problem.kind == *kind).map(Problem::to_string).collect()
}

#[test]
fn definitions_are_users_while_nothing_runs() {
    let users = with_tasks(&json!({}));
    assert_eq!(users.summary("/shop/db"), "app /shop/web, pod /shop/pod, job dump");
    assert_eq!(users.summary("/shop/spare"), "-");
    assert_eq!(users.summary("/shop/registry-login.docker.io"), "image pulls in /shop");
    let problems = users.problems();
    let [missing] = problems.as_slice() else { panic!("{problems:?}") };
    assert!(missing.to_string().starts_with("job dump: it uses the secret /shop/gone,"), "{missing}");
    assert_eq!(missing.path.as_deref(), Some("/shop/dump"));
}

#[test]
fn a_new_shared_secret_must_not_replace_what_a_plain_name_gives() {
    let shadowing = |users: &SecretUsers, path: &str| users.shadowing(&path.parse().unwrap());
    let mut known = with_tasks(&json!({}));
    assert!(shadowing(&known, "/db").unwrap().starts_with("app /shop/web would get /db instead of /shop/db"));
    assert_eq!(["/spare", "/bank/db"].map(|path| shadowing(&known, path)), [None, None]);

    known.unknown.push("marathon doesn't answer".to_owned());
    assert!(shadowing(&known, "/spare").is_some() && shadowing(&known, "/license").is_none());
    assert!(shadowing(&SecretUsers::unavailable("no master".to_owned()), "/license").is_some());

    let stored = ["/db", "/shop/db", "/shop/gone"].map(|path| json!({"path": path}));
    let renewed = users(json!({"secrets": stored, "tasks": {}}));
    // The first exists, and the job has the whole path of the second.
    assert_eq!(["/db", "/gone"].map(|path| shadowing(&renewed, path)), [None, None]);
}

#[test]
fn a_missing_secret_with_a_plain_name_is_missing_in_the_team() {
    let missing = lines(&users(json!({"secrets": [], "tasks": {}})), &ProblemKind::SecretMissing);
    let line = missing.iter().find(|line| line.starts_with("app /shop/web:")).unwrap();
    assert!(line.contains("run `tepui secret set /shop/db`"), "{line}");
}

#[test]
fn an_outdated_task_counts_for_the_workload_of_its_framework() {
    let task = |id: &str, framework: &str, path: &str| {
        json!({
            "id": id, "origin": {"framework": framework, "path": path},
            "sources": {"delivered": ["/shop/db"]}, "outdated": ["/shop/db"],
        })
    };
    let tasks = [task("1", "m", "/shop/web"), task("2", "m", "/shop/earlier"), task("3", "run", "/shop/pod")];
    let cause = "it still runs with an old value of the secret /shop/db";
    assert_eq!(
        lines(&with_tasks(&json!({"users": tasks})), &ProblemKind::SecretOutdated),
        [
            format!("app /shop/earlier: {cause}; run `tepui app restart /shop/earlier`"),
            format!("app /shop/web: {cause}; run `tepui app restart /shop/web`"),
            format!("task 3: {cause}; stop the task, and start it again"),
        ]
    );
}

#[test]
fn a_value_that_is_newer_than_a_restored_backup_is_not_restarted_away() {
    let users = with_tasks(&json!({"users": [{
        "id": "1", "origin": {"framework": "m", "path": "/shop/web"},
        "sources": {"delivered": ["/shop/db"]}, "outdated": ["/shop/db"], "newer": ["/shop/db"],
    }]}));
    let line = lines(&users, &ProblemKind::SecretOutdated).remove(0);
    assert!(line.ends_with("; run `tepui secret set /shop/db` with the current value"), "{line}");
    assert!(users.summary("/shop/db").starts_with("app /shop/web (newer value)"));
}

#[test]
fn tasks_from_before_revisions_are_outdated_once_the_value_changes() {
    let unlabelled =
        json!([{"framework": "m", "path": "/shop/web"}, {"framework": "m", "path": "/shop/pod"}]);
    assert!(with_tasks(&json!({"unlabelled": unlabelled})).outdated().is_empty());
    let users = with_tasks(&json!({"unlabelled": unlabelled, "revised": ["/shop/db"]}));
    assert_eq!(users.summary("/shop/db"), "app /shop/web (old value), pod /shop/pod, job dump");
}

#[test]
fn incomplete_reports_never_say_unused_or_missing() {
    let tasks = json!({"awaits_agents": true});
    let new_master = users(json!({"secrets": [{"path": "/shop/spare"}], "partial": true, "tasks": tasks}));
    for users in [new_master, SecretUsers::unavailable("no master".to_owned())] {
        assert_eq!(users.summary("/shop/spare"), "unknown");
        assert!(users.caveat().is_some() && users.problems().is_empty());
    }
    assert!(with_tasks(&json!({"awaits_agents": true})).summary("/shop/db").ends_with("others unknown"));
}

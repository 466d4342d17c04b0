//! Mesos' ACL files on master and agent.

use integration::client::Request;
use integration::{Cluster, Options, eventually, needs};
use serde_json::{Value, json};

use super::{Shop, task_at};

/// A list that forbids everything to one principal.
fn not_for(principal: &str, objects: &str) -> Value {
    json!([{"principals": {"values": [principal]}, objects: {"type": "NONE"}}])
}

/// A list that lets every principal run tasks as these users only.
fn only_users(users: &[&str]) -> Value {
    let any = json!({"type": "ANY"});
    json!([{"principals": any, "users": {"values": users}}, {"principals": any, "users": {"type": "NONE"}}])
}

#[test]
#[ignore = "needs root"]
fn master_and_agent_each_obey_their_own_file() {
    needs!("openssl");
    let master = json!({
        "run_tasks": only_users(&["root", "nobody"]),
        "view_tasks": not_for("nora", "users"),
        "view_flags": not_for("nora", "flags"),
        "teardown_frameworks": not_for("nora", "framework_principals"),
    });
    let agent = json!({
        "run_tasks": only_users(&["root"]),
        "access_sandboxes": not_for("nora", "users"),
        "view_executors": not_for("nora", "users"),
        "view_containers": not_for("vera", "users"),
        "get_endpoints": not_for("nora", "paths"),
        "launch_nested_container_sessions_as_user": only_users(&["nobody"]),
        "kill_standalone_containers": not_for("nora", "users"),
    });
    let mut shop = Shop::open(&[&format!("--acls={master}")], &[&format!("--acls={agent}")]);
    for (user, source) in [("daemon", "SOURCE_MASTER"), ("nobody", "SOURCE_AGENT")] {
        shop.scheduler.send(json!({"type": "REVIVE"}));
        shop.scheduler.start(|offer| {
            let mut task = task_at(user, "/shop", offer, "true");
            task["command"]["user"] = user.into();
            task
        });
        let status = shop.scheduler.wait_for(user, "TASK_ERROR");
        assert_eq!([&status["reason"], &status["source"]], ["REASON_TASK_UNAUTHORIZED", source], "{status}");
    }
    let at_agent = |path: &str| format!("/agent/{}{path}", shop.agent);
    let files = at_agent(&format!("/files/browse?path={}", shop.sandbox("web")));
    for (path, text) in
        [("/flags", "403 Forbidden."), (&files, ""), (&at_agent("/containers"), "403 Forbidden.")]
    {
        let refused = shop.get("nora", path).expect(403);
        assert_eq!(refused.text(), text);
        assert!(refused.header("tepui-reason").is_some_and(|reason| reason.contains("[0] of the ACL file")));
        shop.get("ops", path).expect(200);
    }
    for (name, path) in
        [("nora", "/state"), ("nora", &at_agent("/state")), ("vera", &at_agent("/containers"))]
    {
        let shows_task = |name| shop.get(name, path).expect(200).text().contains("t-hidden");
        assert!(!shows_task(name) && shows_task("ops"), "{path}");
    }
    let teardown = json!({"type": "TEARDOWN", "teardown": {"framework_id": {"value": shop.scheduler.id()}}});
    shop.send("nora", shop.cluster.master(), Request::post("/api/v1", &teardown)).expect(403);
    let kill =
        json!({"type": "KILL_CONTAINER", "kill_container": {"container_id": {"value": shop.containers[0]}}});
    shop.send("nora", shop.cluster.agent(), Request::post("/api/v1", &kill)).expect(403);
    let refused = shop.command("ops", "task exec web -- true").stderr;
    assert!(refused.contains("launch_nested_container_sessions_as_user[1]"), "{refused}");
    let checked = shop.access("ops", "check ed run_tasks /shop --object=daemon").expect(1).stdout;
    assert_eq!(checked, "no: rule run_tasks[1] of the ACL file forbids it\n");
}

#[test]
#[ignore = "needs root"]
fn strict_acl_file_without_agent_rules_reports_the_missing_list() {
    needs!();
    let mut cluster = Cluster::empty(Options::default().master(r#"--acls={"permissive": false}"#));
    cluster.start_master();
    cluster.launch_agent();
    eventually("the agent is refused", || {
        cluster
            .agent_process()
            .log()
            .contains("no rule of register_agents in the ACL file matches")
            .then_some(())
    });
    assert!(cluster.master_process().log().contains("no agent can register"));
}

#[test]
#[ignore = "needs root"]
fn static_reservations_of_an_agent_need_a_permission() {
    needs!();
    let nobody = json!({"reserve_resources": [{"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}]});
    let resources = Some("cpus(web):1;mem:512".to_owned());
    let mut cluster =
        Cluster::empty(Options { resources, ..Options::default() }.master(&format!("--acls={nobody}")));
    cluster.start_master();
    cluster.launch_agent();
    eventually("the agent is refused", || {
        cluster.agent_process().log().contains("rule reserve_resources[0] of the ACL file").then_some(())
    });
    cluster.kill_agent();
    cluster.options().resources = None;
    cluster.launch_agent();
    cluster.agent_id();
}

//! The audit logs of master, agent and Marathon in one cluster. transcripts/separate-daemons.md tests permissions and rate limits.

use std::fs;

use integration::client::{Request, get, post};
use integration::{Cluster, Marathon, Options, Scheduler, eventually, needs, task};
use serde_json::{Value, json};

const SECRET: &str = "hush-hush";

/// Action and target of each entry, oldest first.
fn entries(page: &Value) -> Vec<String> {
    let all = page["entries"].as_array().into_iter().flatten().rev();
    all.map(|entry| {
        format!("{} {}", entry["action"].as_str().unwrap_or("?"), entry["target"].as_str().unwrap_or("-"))
    })
    .collect()
}

/// Checks that each successful change in a response of `/audit` has recorded its paths, and that there is one.
#[track_caller]
pub fn assert_changes_have_paths(page: &Value) {
    let all = page["entries"].as_array().into_iter().flatten();
    let is_success = |entry: &&Value| entry["status"].as_u64().is_some_and(|status| status < 300);
    let changes: Vec<&Value> = all.filter(is_success).collect();
    assert!(!changes.is_empty(), "{page}");
    let lacks_paths = |entry: &&Value| entry["affected_paths"][0].is_null();
    let without_paths: Vec<String> = changes.into_iter().filter(lacks_paths).map(Value::to_string).collect();
    assert!(without_paths.is_empty(), "handlers must call `audit::add_paths`:\n{}", without_paths.join("\n"));
}

#[test]
#[ignore = "needs root"]
fn each_server_audits_changes_without_request_bodies() {
    needs!();
    let mut cluster = Cluster::start();
    let agent = cluster.agent_id();
    let marathon = Marathon::start(&cluster, &["--http_rate_limit=100000/1mins".to_owned()]);
    let app = json!({"id": "/web", "cmd": format!("sleep 1000 # {SECRET}"), "env": {"KEY": SECRET}});
    post(marathon.address(), "/v2/apps", &app).expect(201);
    marathon.wait_running("/web", 1);
    post(marathon.address(), "/v2/apps/web?dryRun=true", &app).expect(200);
    cluster.cli(&["exec", "web", "echo", SECRET]).wait().expect(0);
    let path = format!("/ui/agent/{agent}");
    let form = Request::new("POST", &path).header("Content-Type", "application/x-www-form-urlencoded");
    form.body("action=deactivate").send(cluster.master()).unwrap().expect(303);
    get(cluster.master(), "/logging/toggle?level=1&duration=1secs").expect(200);
    post(cluster.master(), "/api/v1", &json!({"type": "GET_STATE"})).expect(200);

    assert_eq!(entries(&get(marathon.address(), "/audit").json()), ["POST /v2/apps /web"]);
    let agent_entries = entries(&cluster.state(&format!("/agent/{agent}/audit")));
    assert!(
        agent_entries.iter().any(|entry| entry.starts_with("LAUNCH_NESTED_CONTAINER_SESSION ")),
        "{agent_entries:?}"
    );
    assert_changes_have_paths(&cluster.state(&format!("/agent/{agent}/audit")));
    let before = cluster.state("/audit");
    let actions: Vec<String> =
        entries(&before).iter().filter_map(|entry| Some(entry.split_once(' ')?.0.to_owned())).collect();
    assert_eq!(actions, ["SUBSCRIBE", "ACCEPT", "DEACTIVATE_AGENT", "GET"], "{before}");
    let button = &before["entries"][1];
    assert!(button["target"] == agent.as_str() && button["forwarded_for"].is_string(), "{button}");
    let page = get(cluster.master(), "/ui/audit?q=deactivate").expect(200).text();
    assert!(page.contains("DEACTIVATE_AGENT") && !page.contains("SUBSCRIBE"), "{page}");
    let flag = format!("--marathon={}", marathon.address());
    let found = cluster.cli(&["audit", "--path=/web", "--json", &flag]).wait().expect(0).stdout;
    let found: Value = serde_json::from_str(&found).unwrap();
    let servers: Vec<&Value> =
        found["entries"].as_array().unwrap().iter().map(|entry| &entry["server"]).collect();
    assert!(servers == ["agent", "marathon"] && found["missing"][0]["components"][0] == "chronos", "{found}");
    assert!(
        get(cluster.master(), "/ui/audit?path=/web").expect(200).text().contains("run a command in /web")
    );
    assert!(!before.to_string().contains(SECRET));
    assert!(!fs::read_to_string(cluster.work_dir().join("audit.log")).unwrap().contains(SECRET));

    cluster.kill_master();
    cluster.start_master();
    eventually("the entries outlive the master", || {
        entries(&cluster.state("/audit")).starts_with(&entries(&before)).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn an_offer_operation_without_permission_is_recorded_as_refused() {
    needs!();
    let acls = json!({"reserve_resources": [{"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}]});
    let cluster = Cluster::start_with(Options::default().master(&format!("--acls={acls}")));
    let mut info = task::framework();
    info["roles"] = json!(["shop"]);
    let mut scheduler = Scheduler::subscribe(cluster.master(), info);
    let offer = scheduler.offer();
    let mut cpus = task::scalar("cpus", 1.0);
    cpus["reservations"] = json!([{"type": "DYNAMIC", "role": "shop"}]);
    let operation = json!({"type": "RESERVE", "reserve": {"resources": [cpus]}});
    scheduler
        .send(json!({"type": "ACCEPT", "accept": {"offer_ids": [offer["id"]], "operations": [operation]}}));
    let refused =
        eventually("the refusal is recorded", || entries(&cluster.state("/audit?state=refused")).pop());
    assert!(
        refused.starts_with(&format!("RESERVE {}", scheduler.id())) && refused.contains("shop"),
        "{refused}"
    );
}

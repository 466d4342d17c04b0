//! Runs chronos-python, the client that scripts for Chronos use, against `tepui chronos`.

use integration::third_party::{ThirdPartyClient, installed, python};
use integration::{Chronos, Cluster, needs};
use serde_json::{Value, json};

/// Calls a method of the client. Returns its result, or the reason of a refusal.
#[track_caller]
fn try_call(client: &mut ThirdPartyClient, method: &str, arguments: Value) -> Result<Value, String> {
    client.send_command(json!({"call": method, "with": arguments}));
    let line = client.wait_for(method, |line| (line["call"] == method).then(|| line.clone()));
    line["refused"].as_str().map_or_else(|| Ok(line["answer"].clone()), |why| Err(why.to_owned()))
}

#[track_caller]
fn call(client: &mut ThirdPartyClient, method: &str, arguments: Value) -> Value {
    try_call(client, method, arguments).unwrap_or_else(|why| panic!("{method} was refused: {why}"))
}

/// `version` is the one in the paths: `v1`, or none for Chronos 2.
fn run_all_calls(version: Option<&str>) {
    let clients = installed();
    let cluster = Cluster::start();
    let chronos = Chronos::start(&cluster, &[]);
    let mut command = python(&clients, "python/chronos_calls.py");
    command.arg(chronos.address().to_string()).args(version);
    let mut client = ThirdPartyClient::start(&mut command, &cluster);

    let mut job = json!({
        "name": "backup", "command": "echo done", "owner": "me@example.org", "async": false, "mem": 32,
        "schedule": "R/2099-01-01T00:00:00Z/P1D", "epsilon": "PT15M", "disabled": false,
    });
    assert_eq!(call(&mut client, "add", json!([job])), Value::Null);
    let after = json!({
        "name": "report", "command": "echo done", "owner": "", "disabled": false, "async": false,
        "parents": ["backup"], "mem": 32,
    });
    assert_eq!(call(&mut client, "add", json!([after])), Value::Null);
    assert_eq!(call(&mut client, "run", json!(["backup"])), Value::Null);
    chronos.wait_for_runs("backup", 1, "succeeded");
    chronos.wait_for_runs("report", 1, "succeeded");

    job["command"] = json!("sleep 1000");
    assert_eq!(call(&mut client, "update", json!([job])), Value::Null);
    let all = call(&mut client, "list", json!([]));
    let names: Vec<&Value> = all.as_array().into_iter().flatten().map(|job| &job["name"]).collect();
    assert_eq!(names, ["backup", "report"]);
    assert_eq!((&all[0]["command"], &all[0]["successCount"]), (&json!("sleep 1000"), &json!(1)));
    assert_eq!(call(&mut client, "search", json!(["BACK"])).as_array().map(Vec::len), Some(1));
    let stat = call(&mut client, "job_stat", json!(["backup"]));
    assert_eq!(stat["taskStatHistory"][0]["status"], "Success");
    let graph = call(&mut client, "scheduler_graph", json!([]));
    assert!(graph.as_str().is_some_and(|graph| graph.contains("link,backup,report")), "{graph}");
    for figure in ["99th", "98th", "95th", "75th", "median", "mean"] {
        let jobs = call(&mut client, &format!("scheduler_stat_{figure}"), json!([]));
        assert_eq!(jobs.as_array().map(Vec::len), Some(2), "{figure}");
    }
    assert!(call(&mut client, "metrics", json!([]))["gauges"].is_object());

    call(&mut client, "run", json!(["backup"]));
    chronos.wait_for_runs("backup", 1, "running");
    assert_eq!(call(&mut client, "delete_tasks", json!(["backup"])), Value::Null);
    chronos.wait_for_runs("backup", 1, "killed");
    assert!(try_call(&mut client, "run", json!(["other"])).is_err());
    assert_eq!(call(&mut client, "delete", json!(["report"])), Value::Null);
    assert_eq!(call(&mut client, "delete", json!(["backup"])), Value::Null);
    assert_eq!(call(&mut client, "list", json!([])), json!([]));
    client.end();
}

#[test]
#[ignore = "needs root"]
fn chronos_python_client_manages_jobs() {
    needs!("python3");
    run_all_calls(Some("v1"));
}

#[test]
#[ignore = "needs root"]
fn chronos_python_works_with_older_paths() {
    needs!("python3");
    run_all_calls(None);
}

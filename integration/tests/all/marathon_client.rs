//! Runs marathon-python, the client that most scripts for Marathon use, against `tepui marathon`.

use integration::images::busybox;
use integration::marathon::web;
use integration::third_party::{ThirdPartyClient, installed, python};
use integration::{Cluster, Marathon, needs};
use serde_json::{Value, json};

/// Calls a method of the client and returns its result.
#[track_caller]
fn call(client: &mut ThirdPartyClient, method: &str, arguments: Value, keywords: Value) -> Value {
    client.send_command(json!({"call": method, "with": arguments, "named": keywords}));
    let line = client.wait_for(method, |line| (line["call"] == method).then(|| line.clone()));
    assert!(line["refused"].is_null(), "{method} was refused: {line}");
    line["answer"].clone()
}

/// Waits for an event, unless it has arrived already.
#[track_caller]
fn wait_unless_received(client: &mut ThirdPartyClient, event: &str, about: (&str, &Value)) {
    let matches = |line: &Value| (line["event"] == event && line[about.0] == *about.1).then_some(());
    if client.events.iter().find_map(matches).is_none() {
        client.wait_for(&format!("{event} of {}", about.1), matches);
    }
}

#[test]
#[ignore = "needs root"]
fn marathon_python_client_manages_apps() {
    needs!("python3");
    let clients = installed();
    let cluster = Cluster::start();
    let layout = cluster.path("layout");
    busybox().write(&layout);
    let marathon = Marathon::start(&cluster, &[]);
    let mut command = python(&clients, "python/marathon_calls.py");
    command.arg(format!("http://{}", marathon.address()));
    let mut client = ThirdPartyClient::start(&mut command, &cluster);
    client.wait_for_event("event_stream_attached");

    let mut app = web("/shop/web", &format!("oci:{}", layout.display()));
    // The app gets no requests, so it needs no time to drain.
    app["labels"]["TEPUI_DRAIN_DELAY"] = json!("0");
    let created = call(&mut client, "create_app", json!(["/shop/web", app]), json!({}));
    wait_unless_received(&mut client, "deployment_success", ("id", &created["deployments"][0]["id"]));
    wait_unless_received(&mut client, "status_update_event", ("taskStatus", &json!("TASK_RUNNING")));
    let all = json!({
        "embed_tasks": true, "embed_counts": true, "embed_deployments": true, "embed_readiness": true,
        "embed_last_task_failure": true, "embed_failures": true, "embed_task_stats": true,
    });
    let first = call(&mut client, "get_app", json!(["/shop/web"]), all.clone());
    assert_eq!((&first["instances"], &first["tasksHealthy"]), (&json!(1), &json!(1)), "{first:#}");

    let scaled = call(&mut client, "scale_app", json!(["/shop/web"]), json!({"instances": 2}));
    wait_unless_received(&mut client, "deployment_success", ("id", &scaled["deploymentId"]));
    let before = marathon.wait_healthy("shop/web", 2);
    assert!(before.iter().any(|task| first["tasks"][0]["id"] == json!(task)), "scaling keeps what runs");
    let restarted = call(&mut client, "restart_app", json!(["/shop/web"]), json!({}));
    wait_unless_received(&mut client, "deployment_success", ("id", &restarted["deploymentId"]));
    let after = marathon.wait_healthy("shop/web", 2);
    assert!(after.iter().all(|task| !before.contains(task)), "restarting replaces all: {before:?} {after:?}");

    // The client fails on any unknown key, so this calls each method that reads something once.
    let huge = json!({"cmd": "sleep 1000", "cpus": 1000, "mem": 16});
    let waiting = call(&mut client, "create_app", json!(["/huge", huge]), json!({}));
    let versions = call(&mut client, "list_versions", json!(["/shop/web"]), json!({}));
    for (method, arguments, keywords, count) in [
        ("list_apps", json!([]), all, 2),
        ("list_tasks", json!([]), json!({}), 2),
        ("list_tasks", json!(["/shop/web"]), json!({}), 2),
        ("list_endpoints", json!([]), json!({}), 2),
        ("list_deployments", json!([]), json!({}), 1),
        ("list_queue", json!([]), json!({"embed_last_unused_offers": true}), 1),
    ] {
        let list = call(&mut client, method, arguments, keywords);
        assert_eq!(list.as_array().map(Vec::len), Some(count), "{method}: {list:#}");
    }
    for (method, arguments) in [
        ("get_version", json!(["/shop/web", versions[0]])),
        ("get_group", json!(["/"])),
        ("get_info", json!([])),
        ("get_leader", json!([])),
        ("get_metrics", json!([])),
    ] {
        assert!(call(&mut client, method, arguments, json!({})).is_object(), "{method}");
    }
    assert_eq!(call(&mut client, "ping", json!([]), json!({})), json!(r#""pong""#));
    let deployment = &waiting["deployments"][0]["id"];
    let back = call(&mut client, "delete_deployment", json!([deployment]), json!({}));
    wait_unless_received(&mut client, "deployment_success", ("id", &back["deploymentId"]));

    let deleted = call(&mut client, "delete_app", json!(["/shop/web"]), json!({}));
    wait_unless_received(&mut client, "deployment_success", ("id", &deleted["deploymentId"]));
    wait_unless_received(&mut client, "app_terminated_event", ("appId", &json!("/shop/web")));
    assert_eq!(call(&mut client, "list_apps", json!([]), json!({})), json!([]));
    let failures: Vec<&Value> = client.events.iter().filter(|line| line["event"] == "failure").collect();
    assert!(failures.is_empty(), "an event that it can't read: {failures:?}\n{}", client.transcript());
    client.end();
}

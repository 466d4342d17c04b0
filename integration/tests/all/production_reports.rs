//! Repeats, step by step, what published reports describe about Mesos and Marathon in production.

use std::net::SocketAddr;

use integration::client::{Request, get, post};
use integration::images::busybox;
use integration::{Cluster, Marathon, Nodes, Options, OrFail, Registry, eventually, needs};
use serde_json::{Value, json};

/// An app in the oldest format: numbers are strings, and the image is a URL.
const OLDEST: &str = r#"{"container": {"image": "docker:///libmesos/ubuntu"}, "id": "ubuntu",
    "instances": "1", "cpus": ".5", "mem": "512", "uris": []}"#;

#[test]
#[ignore = "needs root"]
fn one_machine_runs_apps_in_the_oldest_format() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    registry.push("libmesos/ubuntu", &busybox().config("Cmd", json!(["sleep", "1000"])));
    let cluster =
        Cluster::start_with(Options::default().agent(&format!("--docker_registry={}", registry.address())));
    let marathon = Marathon::start(&cluster, &[]);
    let created = Request::new("POST", "/v2/apps").header("Content-Type", "application/json").body(OLDEST);
    created.send(marathon.address()).or_fail("POST /v2/apps").expect(201);
    marathon.wait_running("ubuntu", 1);
    let listed = get(marathon.address(), "/v2/apps").expect(200).json()["apps"][0].clone();
    assert_eq!((&listed["id"], &listed["instances"]), (&json!("/ubuntu"), &json!(1)), "{listed:#}");
    assert_eq!((&listed["tasksStaged"], &listed["tasksRunning"]), (&json!(0), &json!(1)), "{listed:#}");
    assert!(listed["ports"].is_array() && listed["version"].is_string(), "{listed:#}");
    marathon.send("PUT", "/v2/apps/ubuntu", &json!({"instances": "2"})).expect(200);
    marathon.wait_running("ubuntu", 2);
    marathon.send("DELETE", "/v2/apps/ubuntu", &Value::Null).expect(200);
    assert_eq!(get(marathon.address(), "/v2/apps").expect(200).text(), r#"{"apps":[]}"#);

    // The effect of each method: PUT also creates; otherwise it keeps fields that aren't named, as PATCH does.
    let app = json!({"id": "/web", "cmd": "sleep 1000", "instances": 0, "cpus": 0.1, "mem": 16});
    for (method, path, body, status) in [
        ("PATCH", "/v2/apps/web", json!({"mem": 17}), 404),
        ("POST", "/v2/apps", app.clone(), 201),
        ("POST", "/v2/apps", app.clone(), 409),
        ("PUT", "/v2/apps/other", app, 201),
        ("PATCH", "/v2/apps/web", json!({"mem": 17}), 200),
        ("PUT", "/v2/apps/web", json!({"cpus": 0.2}), 200),
        ("DELETE", "/v2/apps/other", Value::Null, 200),
        ("DELETE", "/v2/apps/other", Value::Null, 404),
    ] {
        let reply = marathon.send(method, path, &body);
        assert_eq!(reply.status, status, "{method} {path} {body}: {}", reply.text());
    }
    let app = marathon.app("web");
    assert_eq!((&app["cmd"], &app["mem"], &app["cpus"]), (&json!("sleep 1000"), &json!(17), &json!(0.2)));
}

#[test]
#[ignore = "needs root"]
fn an_app_keeps_its_port_when_it_is_upgraded_and_a_node_is_lost() {
    needs!("ip", "nft", "nsenter", "unshare");
    let resources = Some("cpus:16;mem:8192;disk:10240;ports:[80-80, 31000-32000]".to_owned());
    let options = Options { resources, ..Options::default() };
    let options = options.short_ping_timeout();
    let mut nodes = Nodes::start(2, 0, options);
    let layout = nodes.master.path("layout");
    busybox().write(&layout);
    let marathon = Marathon::start(&nodes.master, &[]);

    let server = |version: &str| format!("echo {version} >index.html; exec httpd -f -p 3000");
    let mappings = json!([{"containerPort": 3000, "hostPort": 80, "protocol": "tcp"}]);
    let image = format!("oci:{}", layout.display());
    let app = json!({
        "id": "/web", "cmd": server("one"), "instances": 2, "cpus": 0.1, "mem": 32,
        "container": {
            "type": "DOCKER",
            "docker": {"image": image, "network": "BRIDGE", "requirePorts": true, "portMappings": mappings},
        },
        "constraints": [["hostname", "UNIQUE"]],
        "upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0},
        "labels": {"TEPUI_DRAIN_DELAY": "0"},
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let wait_for_version = |node: &Cluster, version: &str| {
        let at: SocketAddr = (node.agent().ip(), 80).into();
        eventually(format!("{at} responds with {version}"), || {
            let reply = Request::new("GET", "/").send(at).ok()?;
            (reply.text().trim() == version).then_some(())
        });
    };
    marathon.wait_running("web", 2);
    nodes.agents.iter().for_each(|node| wait_for_version(node, "one"));
    // No other node has the port, so the old instances must end first.
    marathon.send("PUT", "/v2/apps/web", &json!({"cmd": server("two")})).expect(200);
    marathon.wait_running("web", 2);
    nodes.agents.iter().for_each(|node| wait_for_version(node, "two"));

    marathon.send("PATCH", "/v2/apps/web", &json!({"instances": 1})).expect(200);
    let host = marathon.wait_running("web", 1)[0]["host"].clone();
    let lost = nodes.agents.iter().position(|node| host == node.agent().ip().to_string());
    // The node ends with everything that runs on it.
    drop(nodes.agents.remove(lost.or_fail(format!("the node {host}"))));
    wait_for_version(&nodes.agents[0], "two");
    assert_eq!(marathon.wait_running("web", 1)[0]["host"], nodes.agents[0].agent().ip().to_string());
}

//! Health checks and general checks that agents run.

use std::fs;

use integration::certificates::Authority;
use integration::client::post;
use integration::images::busybox;
use integration::leftovers::processes_with;
use integration::task::{shell, task};
use integration::{Cluster, Marathon, Network, OrFail, eventually, needs};
use serde_json::{Value, json};

/// A health check that Marathon leaves to the agents, run every second.
fn agent_health_check(protocol: &str) -> Value {
    json!({
        "protocol": protocol, "delaySeconds": 0, "intervalSeconds": 1, "gracePeriodSeconds": 30,
        "maxConsecutiveFailures": 2,
    })
}

#[test]
#[ignore = "needs root"]
fn tasks_that_fail_the_checks_of_their_agent_are_replaced() {
    needs!();
    let mut cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let mut check = agent_health_check("COMMAND");
    check["command"] = json!({"value": "[ -e $MESOS_SANDBOX/healthy ]"});
    let app = json!({
        "id": "/web", "cmd": "touch healthy; exec sleep 1000", "cpus": 0.1, "mem": 16, "healthChecks": [check],
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let first = marathon.wait_healthy("web", 1);
    let framework = cluster.state("/frameworks")["frameworks"][0]["id"].clone();
    let framework = framework.as_str().or_fail("an id");
    let replace = |cluster: &Cluster, old: &[String]| {
        let marker = cluster.sandbox(framework, &old[0]).join("healthy");
        fs::remove_file(&marker).or_fail(marker.display());
        eventually("another task is healthy", || {
            Some(marathon.wait_healthy("web", 1)).filter(|new| new != old)
        })
    };
    let second = replace(&cluster, &first);
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    assert_eq!(marathon.wait_healthy("web", 1), second);
    replace(&cluster, &second);
}

#[test]
#[ignore = "needs root"]
fn agents_check_ports_in_the_network_of_the_task() {
    needs!("ip", "nft", "nsenter", "openssl", "unshare");
    let _network = Network::with_hosts(1);
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &[]);
    let layout = cluster.path("layout");
    busybox().write(&layout);
    let own_network = json!({"type": "DOCKER", "docker": {
        "image": format!("oci:{}", layout.display()), "network": "BRIDGE", "portMappings": [{"containerPort": 80}],
    }});
    let server = "echo ok >index.html; exec httpd -f -p 80";
    // The certificate is signed by an unknown authority and for another host.
    let certificate = Authority::new(&cluster.path("certificates"), "nobody").issue("web", "DNS:web.example");
    let tls_server = format!(
        "exec openssl s_server -quiet -www -accept 127.0.0.1:$PORT -cert {} -key {}",
        certificate.cert.display(),
        certificate.key.display()
    );
    for (id, protocol, command, container) in [
        ("http", "MESOS_HTTP", server, &own_network),
        ("tcp", "MESOS_TCP", server, &own_network),
        ("https", "MESOS_HTTPS", tls_server.as_str(), &Value::Null),
    ] {
        let app = json!({
            "id": id, "cmd": command, "cpus": 0.1, "mem": 32, "container": container,
            "healthChecks": [agent_health_check(protocol)],
        });
        post(marathon.address(), "/v2/apps", &app).expect(201);
        marathon.wait_healthy(id, 1);
    }
}

#[test]
#[ignore = "needs root"]
fn checks_that_hang_leave_nothing_behind() {
    needs!();
    let cluster = Cluster::start();
    cluster.run(&["--", "true"]).expect(0);
    let before = cluster.inventory();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| {
        let mut task = task("t", offer, shell("exec sleep 1000"));
        task["health_check"] =
            json!({"type": "COMMAND", "command": shell("true"), "delay_seconds": 0.0, "interval_seconds": 0.1});
        let hangs = shell("echo once >&2; sleep 1000 & sleep 1000");
        task["check"] = json!({
            "type": "COMMAND", "command": {"command": hangs}, "delay_seconds": 0.0, "interval_seconds": 0.1,
            "timeout_seconds": 0.3,
        });
        task
    });
    scheduler
        .wait("that it is healthy", |event| (event["update"]["status"]["healthy"] == true).then_some(()));
    let errors = cluster.sandbox(scheduler.id(), "t").join("stderr");
    eventually("the check was often made", || {
        (fs::read_to_string(&errors).ok()?.lines().count() > 10).then_some(())
    });
    let running = processes_with(&format!("MESOS_FRAMEWORK_ID={}", scheduler.id()));
    assert!(running.len() < 10, "{running:?}");

    scheduler.send(json!({"type": "RECONCILE", "reconcile": {"tasks": [{"task_id": {"value": "t"}}]}}));
    let known = scheduler.wait("what the master knows", |event| {
        let status = &event["update"]["status"];
        (status["reason"] == "REASON_RECONCILIATION").then(|| status.clone())
    });
    // A check without a result has an empty check status.
    assert_eq!(
        (&known["healthy"], &known["check_status"]),
        (&json!(true), &json!({"type": "COMMAND", "command": {}}))
    );
    scheduler.kill("t");
    assert_eq!(scheduler.wait_for_end("t")["state"], "TASK_KILLED");
    cluster.assert_nothing_left(&before);
}

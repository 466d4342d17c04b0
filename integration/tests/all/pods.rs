//! Marathon's pods: several containers on one agent that share its network and volumes, and live and die together.

use std::fs;
use std::net::SocketAddr;

use integration::client::{Request, get, post};
use integration::images::busybox;
use integration::{Cluster, Marathon, Options, OrFail, Registry, eventually, needs};
use serde_json::{Value, json};

/// Writes a page with the id of its instance, until it is ordered to fail.
const WRITER: &str = r#"
echo begins
while [ ! -e orders/fail ]; do
    echo "$MESOS_EXECUTOR_ID" >out/new && mv out/new out/index.html
    sleep 0.1
done
rm orders/fail
exit 1
"#;

/// A web server from an image, and a helper that writes its pages with the programs of the host. `orders` is a directory of
/// the host.
fn pod(image: &str, orders: &str) -> Value {
    let check = json!({
        "exec": {"command": {"shell": "[ -e pages/index.html ]"}},
        "delaySeconds": 0, "intervalSeconds": 2, "timeoutSeconds": 1, "gracePeriodSeconds": 30,
    });
    json!({
        "id": "/shop/web",
        "containers": [
            {
                "name": "server",
                "image": {"kind": "DOCKER", "id": image},
                "exec": {"command": {"shell": "exec httpd -f -p $HOST:$ENDPOINT_HTTP -h pages"}},
                "resources": {"cpus": 0.1, "mem": 32},
                "endpoints": [{"name": "http", "hostPort": 0, "protocol": ["tcp"]}],
                "volumeMounts": [{"name": "pages", "mountPath": "pages", "readOnly": true}],
                "healthCheck": check,
            },
            {
                "name": "writer",
                "exec": {"command": {"shell": WRITER}},
                "resources": {"cpus": 0.1, "mem": 32},
                "volumeMounts": [{"name": "pages", "mountPath": "out"}, {"name": "orders", "mountPath": "orders"}],
            },
        ],
        "volumes": [{"name": "pages"}, {"name": "orders", "host": orders}],
        "scheduling": {"backoff": {"backoff": 0.1}},
    })
}

/// Waits until the pod is stable with this many instances, and returns its status.
#[track_caller]
fn wait_stable(marathon: &Marathon, count: usize) -> Value {
    eventually(format!("{count} stable instances"), || {
        let status = get(marathon.address(), "/v2/pods/shop/web::status").expect(200).json();
        let is_complete = status["instances"].as_array().is_some_and(|all| all.len() == count);
        (is_complete && status["status"] == "STABLE").then_some(status)
    })
}

/// The page of an instance.
fn page(instance: &Value) -> Option<String> {
    let port = &instance["containers"][0]["endpoints"][0]["allocatedHostPort"];
    let host = instance["agentHostname"].as_str().or_fail("a host");
    let server: SocketAddr = format!("{host}:{port}").parse().or_fail("an address");
    Request::new("GET", "/").send(server).ok().map(|reply| reply.text())
}

/// The page that the writer of an instance writes.
fn own_page(instance: &Value) -> String {
    let random = instance["id"].as_str().and_then(|id| id.split_once(".instance-")).or_fail("an id").1;
    format!("instance-shop_web.{random}\n")
}

#[track_caller]
fn check_page(instance: &Value) {
    eventually("the page of the instance", || page(instance).filter(|page| *page == own_page(instance)));
}

#[test]
#[ignore = "needs root"]
fn dead_container_kills_its_pod_instance() {
    needs!("docker-registry", "skopeo");
    let (registry, orders) = (Registry::start(), tempfile::tempdir().or_fail("a directory"));
    let image = registry.push("busybox", &busybox()).name;
    let dir = orders.path().display().to_string();
    let cluster = Cluster::start_with(Options::default().agent(&format!("--host_path_volume_dirs={dir}")));
    let mut marathon = Marathon::start(&cluster, &[]);
    let at = marathon.address();

    let created = post(at, "/v2/pods", &pod(&image, &dir)).expect(201);
    assert!(created.header("marathon-deployment-id").is_some() && created.json()["id"] == "/shop/web");
    assert_eq!(post(at, "/v2/pods", &pod(&image, &dir)).status, 409);
    let first = wait_stable(&marathon, 1)["instances"][0].clone();
    check_page(&first);

    // A new process finds the same instance.
    marathon.kill();
    marathon.resume();
    assert_eq!(wait_stable(&marathon, 1)["instances"][0]["id"], first["id"]);

    fs::write(orders.path().join("fail"), "").or_fail("writing a file");
    let status = eventually("another instance replaces it", || {
        Some(wait_stable(&marathon, 1)).filter(|status| status["instances"][0]["id"] != first["id"])
    });
    check_page(&status["instances"][0]);
    let ended = &status["terminationHistory"][0];
    assert_eq!(
        (&ended["instanceID"], &ended["containers"][0]["lastKnownState"]),
        (&first["id"], &json!("TASK_FAILED"))
    );
    assert_ne!(page(&first), Some(own_page(&first)), "its server has ended, too");

    let deleted = marathon.send("DELETE", "/v2/pods/shop/web", &Value::Null).expect(202);
    assert_eq!(deleted.header("location"), deleted.header("marathon-deployment-id"));
    eventually("its tasks have ended", || {
        let tasks = cluster.state("/tasks")["tasks"].clone();
        tasks.as_array()?.iter().all(|task| task["state"] != "TASK_RUNNING").then_some(())
    });
    assert_eq!(get(at, "/v2/pods").json(), json!([]));
}

#[test]
#[ignore = "needs root"]
fn app_commands_support_pods() {
    needs!("docker-registry", "skopeo");
    let (registry, orders) = (Registry::start(), tempfile::tempdir().or_fail("a directory"));
    let image = registry.push("busybox", &busybox()).name;
    let dir = orders.path().display().to_string();
    let cluster = Cluster::start_with(Options::default().agent(&format!("--host_path_volume_dirs={dir}")));
    let marathon = Marathon::start(&cluster, &[]);
    let flag = format!("--marathon={}", marathon.address());
    let app = |command: &str, arguments: &[&str]| {
        let all = [&["app", command, &flag][..], arguments].concat();
        cluster.tepui(&all).wait().expect(0).stdout
    };
    let file = orders.path().join("pod.json");
    fs::write(&file, pod(&image, &dir).to_string()).or_fail("writing a file");
    let created = app("create", &[&file.display().to_string()]);
    assert!(created.starts_with("/shop/web: 1 instance runs at "), "{created}");
    let list = app("list", &[]);
    assert!(list.contains("/shop/web") && list.contains("1/1") && list.contains("server, writer"), "{list}");
    let scaled = app("scale", &["shop/web", "2"]);
    assert!(scaled.starts_with("/shop/web: 2 instances run at "), "{scaled}");
    let instances = wait_stable(&marathon, 2)["instances"].clone();
    let logs = app("logs", &["shop/web"]);
    assert_eq!(logs.matches(" writer | begins").count(), 2, "{logs}");

    app("restart", &["shop/web"]);
    let now = wait_stable(&marathon, 2)["instances"].to_string();
    let ids = instances.as_array().into_iter().flatten().filter_map(|instance| instance["id"].as_str());
    assert!(ids.clone().count() == 2 && ids.into_iter().all(|id| !now.contains(id)), "{now}");
    let shown = app("show", &["shop/web"]);
    assert!(shown.contains("restarted") && shown.contains("2 of 2 run"), "{shown}");
    assert_eq!(app("delete", &["shop/web"]), "/shop/web: deleted\n");
    assert!(!app("list", &[]).contains("/shop/web"));
}

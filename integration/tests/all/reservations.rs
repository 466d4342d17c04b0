//! Reservations and persistent volumes with real processes: restarts, mounts, owners, quotas and failing disks.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use integration::client::{Request, post};
use integration::images::busybox;
use integration::{Cluster, Options, OrFail, Registry, Scheduler, eventually, needs, task};
use rustix::process::Signal;
use serde_json::{Value, json};

fn reserved(megabytes: f64) -> Value {
    let mut disk = task::scalar("disk", megabytes);
    disk["reservations"] = json!([{"type": "DYNAMIC", "role": "db"}]);
    disk
}

fn volume(id: &str, path: &str) -> Value {
    let mut volume = reserved(2.0);
    volume["disk"] = json!({"persistence": {"id": id}, "volume": {"mode": "RW", "container_path": path}});
    volume
}

fn directory(cluster: &Cluster, id: &str) -> PathBuf {
    cluster.work_dir().join("volumes/roles/db").join(id)
}

/// Sends an operator's call for the agent, and checks its status.
#[track_caller]
fn call(cluster: &Cluster, kind: &str, mut body: Value, status: u16) -> String {
    body["agent_id"] = json!({"value": cluster.agent_id()});
    post(cluster.master(), "/api/v1", &json!({"type": kind, kind.to_lowercase(): body})).expect(status).text()
}

#[track_caller]
fn create(cluster: &Cluster, volume: &Value) {
    call(cluster, "RESERVE_RESOURCES", json!({"resources": [reserved(2.0)]}), 202);
    call(cluster, "CREATE_VOLUMES", json!({"volumes": [volume]}), 202);
}

fn rows(cluster: &Cluster) -> Vec<Value> {
    cluster.state("/overview/reservations")["reservations"].as_array().cloned().or_fail("a list")
}

fn scheduler(cluster: &Cluster) -> Scheduler {
    let mut info = task::framework();
    info["roles"] = json!(["db"]);
    info["capabilities"].as_array_mut().or_fail("a list").push(json!({"type": "SHARED_RESOURCES"}));
    Scheduler::subscribe(cluster.master(), info)
}

fn accept(scheduler: &Scheduler, offer: &Value, operations: &[Value]) {
    let accept =
        json!({"offer_ids": [offer["id"]], "operations": operations, "filters": {"refuse_seconds": 0.0}});
    scheduler.send(json!({"type": "ACCEPT", "accept": accept}));
}

/// Declines offers until one has the volume.
fn offer_with(scheduler: &mut Scheduler, volume: &Value) -> Value {
    eventually("an offer with the volume", || {
        let offer = scheduler.offer();
        let id = &volume["disk"]["persistence"]["id"];
        if offer["resources"].as_array()?.iter().any(|resource| resource["disk"]["persistence"]["id"] == *id)
        {
            return Some(offer);
        }
        accept(scheduler, &offer, &[]);
        None
    })
}

fn with_resource(mut user: Value, resource: &Value) -> Value {
    user["resources"].as_array_mut().or_fail("a list").push(resource.clone());
    user
}

/// Launches a shell script with a volume, after `change` has completed its task.
fn start(scheduler: &mut Scheduler, id: &str, volume: &Value, script: &str, change: impl FnOnce(&mut Value)) {
    let offer = offer_with(scheduler, volume);
    let mut task = task::task(id, &offer, task::shell(script));
    // The next offer with the volume may have only what this task frees, and must suffice for a group.
    task["resources"] =
        json!([task::scalar("cpus", 0.2), task::scalar("mem", 96.0), task::scalar("disk", 10.0), volume]);
    change(&mut task);
    scheduler.launch(&offer, vec![task]);
}

#[track_caller]
fn expect_finished(scheduler: &mut Scheduler, id: &str) {
    let end = scheduler.wait_for_end(id);
    assert_eq!(end["state"], "TASK_FINISHED", "{end}");
}

fn operation_status(scheduler: &mut Scheduler, id: &str) -> Value {
    scheduler.wait(&format!("a status of {id}"), |event| {
        let status = &event["update_operation_status"]["status"];
        (status["operation_id"]["value"] == id).then(|| status.clone())
    })
}

#[test]
#[ignore = "needs root"]
fn a_volume_survives_kills_a_reboot_and_a_new_agent_id() {
    needs!();
    let mut cluster = Cluster::start_with(Options::default().agent("--gc_delay=1ms"));
    let (mut db, data) = (scheduler(&cluster), volume("v1", "data"));
    let offer = db.offer();
    let first = with_resource(task::task("first", &offer, task::shell("echo rows >data/table")), &data);
    let operations = [
        json!({"type": "RESERVE", "reserve": {"resources": [reserved(2.0)]}}),
        json!({"type": "CREATE", "id": {"value": "c"}, "create": {"volumes": [data]}}),
        json!({"type": "LAUNCH", "launch": {"task_infos": [first]}}),
    ];
    accept(&db, &offer, &operations);
    let created = operation_status(&mut db, "c");
    assert_eq!(created["state"], "OPERATION_FINISHED");
    expect_finished(&mut db, "first");

    cluster.kill_agent();
    cluster.kill_master();
    cluster.start_master();
    cluster.start_agent();
    let before = cluster.agent_id();
    db.resubscribe();
    assert_eq!(operation_status(&mut db, "c"), created, "a status is repeated until it is acknowledged");
    let named = json!({"agent_id": created["agent_id"], "operation_id": {"value": "c"}, "uuid": created["uuid"]["value"]});
    db.send(json!({"type": "ACKNOWLEDGE_OPERATION_STATUS", "acknowledge_operation_status": named}));
    for server in [cluster.master(), cluster.agent()] {
        let list = || post(server, "/api/v1", &json!({"type": "GET_OPERATIONS"})).json();
        eventually("the operation is forgotten", || (list()["get_operations"] == json!({})).then_some(()));
    }

    // After a reboot an agent with other resources registers as a new one.
    cluster.kill_agent();
    fs::write(cluster.work_dir().join("meta/boot_id"), "another boot").or_fail("writing the boot id");
    cluster.options().resources = Some("cpus:4;mem:1024;disk:1".to_owned());
    cluster.launch_agent();
    assert!(!cluster.agent_process().wait().success());
    let log = cluster.agent_process().log();
    assert!(log.contains("can't cover disk(reservations: [(DYNAMIC,db)])[v1:data]:2"), "{log}");
    cluster.options().resources = Some("cpus:4;mem:1024;disk:100".to_owned());
    cluster.start_agent();
    eventually("the agent has a new id", || (cluster.agent_id() != before).then_some(()));
    db.resubscribe();
    start(&mut db, "second", &data, "grep rows data/table", |_| {});
    expect_finished(&mut db, "second");

    // The same holds for an agent that has left the cluster.
    db.disconnect();
    cluster.end_agent(Signal::USR1);
    cluster.start_agent();
    eventually("the volume is back", || (rows(&cluster).len() == 1).then_some(()));
    assert_eq!(fs::read_to_string(directory(&cluster, "v1").join("table")).or_fail("the file"), "rows\n");
    call(&cluster, "DESTROY_VOLUMES", json!({"volumes": [data]}), 202);
    assert!(!directory(&cluster, "v1").exists());
    cluster.kill_agent();
    cluster.start_agent();
    let total = cluster.agent_state("/state")["reserved_resources_full"]["db"].clone();
    assert_eq!((total[0]["scalar"]["value"].as_f64(), total[0].get("disk")), (Some(2.0), None), "{total}");
}

#[test]
#[ignore = "needs root"]
fn volumes_are_mounted_for_the_users_of_tasks_and_groups() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let cluster = Cluster::start();
    let data = volume("v1", "data");
    create(&cluster, &data);
    let mut db = scheduler(&cluster);
    start(&mut db, "image", &data, "echo a >/var/lib/db/a && grep a data/a", |task| {
        task["command"]["user"] = json!("web");
        task["container"] = task::container(&image);
        task["container"]["volumes"] =
            json!([{"mode": "RW", "host_path": "data", "container_path": "/var/lib/db"}]);
    });
    expect_finished(&mut db, "image");
    assert_eq!(fs::metadata(directory(&cluster, "v1")).or_fail("the directory").uid(), 33);
    start(&mut db, "host", &volume("v1", "other"), "grep a other/a && touch other/b", |task| {
        task["command"]["user"] = json!("nobody");
    });
    expect_finished(&mut db, "host");
    for (id, path) in [("up", "../up"), ("absolute", "/tmp")] {
        start(&mut db, id, &volume("v1", path), "true", |_| {});
        let end = db.wait_for_end(id);
        assert!(end["message"].as_str().is_some_and(|why| why.contains("can't be mounted at")), "{end}");
    }

    let offer = offer_with(&mut db, &data);
    let executor = with_resource(task::executor("pod", db.id(), None), &data);
    let mut member = task::task_in("member", &offer, task::shell("test -e /db/b"), &image);
    let source = json!({"type": "SANDBOX_PATH", "sandbox_path": {"type": "PARENT", "path": "data"}});
    member["container"]["volumes"] = json!([{"mode": "RW", "container_path": "/db", "source": source}]);
    db.launch_group(&offer, &executor, vec![member]);
    expect_finished(&mut db, "member");
}

#[test]
#[ignore = "needs root"]
fn tasks_share_a_volume_only_if_it_is_a_shared_one() {
    needs!();
    let cluster = Cluster::start();
    let (exclusive, mut shared) = (volume("own", "data"), volume("shared", "data"));
    shared["shared"] = json!({});
    create(&cluster, &exclusive);
    create(&cluster, &shared);
    let mut db = scheduler(&cluster);
    start(&mut db, "reader", &shared, "until test -e data/news; do sleep 0.05; done", |_| {});
    db.wait_for_running("reader");
    assert!(call(&cluster, "DESTROY_VOLUMES", json!({"volumes": [shared]}), 400).ends_with("volumes in use"));
    start(&mut db, "writer", &shared, "touch data/news", |_| {});
    expect_finished(&mut db, "reader");

    // The volume of a removed framework is offered at once, while its task still writes to it.
    let slow = "trap 'sleep 1.5; rm data/lock; exit' TERM; touch data/lock; while :; do sleep 0.05; done";
    start(&mut db, "slow", &exclusive, slow, |_| {});
    eventually("the lock", || directory(&cluster, "own").join("lock").exists().then_some(()));
    db.send(json!({"type": "TEARDOWN"}));
    let mut next = scheduler(&cluster);
    start(&mut next, "next", &exclusive, "test ! -e data/lock", |_| {});
    expect_finished(&mut next, "next");
}

#[test]
#[ignore = "needs root"]
fn a_task_that_fills_its_volume_is_killed_and_the_files_stay() {
    needs!();
    let options = Options::default().agent("--enforce_container_disk_quota");
    let cluster = Cluster::start_with(options.agent("--container_disk_watch_interval=100ms"));
    let data = volume("v1", "data");
    create(&cluster, &data);
    let mut db = scheduler(&cluster);
    start(&mut db, "large", &data, "head -c 3000000 /dev/urandom >data/large; sleep 1000", |_| {});
    let end = db.wait_for_end("large");
    assert_eq!(end["reason"], "REASON_CONTAINER_LIMITATION_DISK", "{end}");
    assert!(
        end["message"].as_str().is_some_and(|why| why.contains("(2MB) in the persistent volume 'v1'")),
        "{end}"
    );
    assert!(directory(&cluster, "v1").join("large").exists());
}

#[test]
#[ignore = "needs root"]
fn disk_error_fails_an_operation_and_its_dependents() {
    needs!();
    let cluster = Cluster::start();
    call(&cluster, "RESERVE_RESOURCES", json!({"resources": [reserved(2.0)]}), 202);
    fs::write(cluster.work_dir().join("volumes"), "no directory").or_fail("writing a file");
    let (mut db, data) = (scheduler(&cluster), volume("v1", "data"));
    let offer = db.offer();
    let user = with_resource(task::task("user", &offer, task::shell("true")), &data);
    let create = json!({"type": "CREATE", "id": {"value": "c"}, "create": {"volumes": [data]}});
    accept(&db, &offer, &[create, json!({"type": "LAUNCH", "launch": {"task_infos": [user]}})]);
    let status = operation_status(&mut db, "c");
    assert_eq!(status["state"], "OPERATION_FAILED", "{status}");
    assert!(status["message"].as_str().is_some_and(|why| why.contains("volumes")), "{status}");
    assert_eq!(db.wait_for_end("user")["state"], "TASK_DROPPED");
    assert_eq!(rows(&cluster).iter().map(|row| row["kind"].clone()).collect::<Vec<_>>(), ["dynamic"]);
    assert_eq!(cluster.state("/metrics/snapshot")["master/operations/create/failed"], 1.0);
}

#[test]
#[ignore = "needs root"]
fn console_shows_and_releases_leftover_reservations() {
    needs!();
    let cluster = Cluster::start();
    create(&cluster, &volume("<b>", "data"));
    let path = format!("/ui/agent/{}", cluster.agent_id());
    let page = || Request::new("GET", &path).send(cluster.master()).or_fail("the page").expect(200).text();
    assert!(page().contains("Destroy the volume") && !page().contains("<b>?"));
    for kind in ["volume", "dynamic"] {
        let [row]: [Value; 1] = rows(&cluster).try_into().or_fail("one row");
        assert_eq!(row["kind"], kind);
        let form =
            Request::new("POST", &path).body(format!("release={}", row["id"].as_str().or_fail("an id")));
        let form = form.header("Origin", format!("http://{}", cluster.master()));
        form.send(cluster.master()).or_fail("the answer").expect(303);
    }
    assert!(!page().contains("Reservations and volumes"));
}

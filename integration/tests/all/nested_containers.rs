//! Containers that calls of the agent's API launch: within tasks, and standalone ones.

use std::fs;

use integration::client::{Reply, post};
use integration::leftovers::processes_with;
use integration::task::{program, scalar, shell, task};
use integration::{Cluster, OrFail, Scheduler, eventually, needs};
use serde_json::{Value, json};

/// Starts a task that runs until it is killed. Returns the id of its container, too.
#[track_caller]
fn start_long_task(cluster: &Cluster) -> (Scheduler, Value) {
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task("sleeper", offer, program(&["sleep", "86400"])));
    let status = scheduler.wait_for("sleeper", "TASK_RUNNING");
    let container = status["container_status"]["container_id"].clone();
    (scheduler, container)
}

#[track_caller]
fn call(cluster: &Cluster, kind: &str, content: &Value) -> Reply {
    post(cluster.agent(), "/api/v1", &json!({"type": kind, (kind.to_lowercase()): content}))
}

/// Launches a container with a command, which has this variable.
#[track_caller]
fn launch(cluster: &Cluster, id: &Value, mut command: Value, mark: &str) {
    command["environment"] = json!({"variables": [{"name": "MARK", "value": mark}]});
    call(cluster, "LAUNCH_CONTAINER", &json!({"container_id": id, "command": command})).expect(200);
}

/// Waits for the end of a container. Returns its status as from wait(2).
#[track_caller]
fn wait(cluster: &Cluster, id: &Value) -> Value {
    let end = call(cluster, "WAIT_CONTAINER", &json!({"container_id": id})).expect(200);
    end.json()["wait_container"]["exit_status"].clone()
}

#[test]
#[ignore = "needs root"]
fn nested_container_has_its_own_sandbox_and_exit_status() {
    needs!();
    let cluster = Cluster::start();
    let (scheduler, outer) = start_long_task(&cluster);
    let id = json!({"value": "c", "parent": outer});
    let mut command = shell("(echo $MARK; id -un) | tee shared/copy; [ $(pwd) = $MESOS_SANDBOX ] && exit 3");
    command["user"] = json!("nobody");
    command["environment"] = json!({"variables": [{"name": "MARK", "value": "red"}]});
    let source = json!({"type": "SANDBOX_PATH", "sandbox_path": {"type": "PARENT", "path": "shared"}});
    let volumes = json!([{"container_path": "shared", "mode": "RW", "source": source}]);
    let container = json!({"type": "MESOS", "volumes": volumes});
    let launch = json!({"container_id": id, "command": command, "container": container});
    call(&cluster, "LAUNCH_CONTAINER", &launch).expect(200);
    assert_eq!(wait(&cluster, &id), 3 << 8);
    // Its directory for files that others see is in the sandbox of the task.
    let copy = cluster.sandbox(scheduler.id(), "sleeper").join("shared/copy");
    assert_eq!(fs::read_to_string(&copy).or_fail(copy.display()), "red\nnobody\n");
    let nested_sandbox = cluster.sandbox(scheduler.id(), "sleeper").join("containers/c");
    assert_eq!(
        fs::read_to_string(nested_sandbox.join("stdout")).or_fail(nested_sandbox.display()),
        "red\nnobody\n"
    );
    call(&cluster, "REMOVE_CONTAINER", &json!({"container_id": id})).expect(200);
    eventually("its sandbox is deleted", || (!nested_sandbox.exists()).then_some(()));
}

#[test]
#[ignore = "needs root"]
fn nested_containers_stop_with_their_parent_task() {
    needs!();
    let cluster = Cluster::start();
    let (mut scheduler, outer) = start_long_task(&cluster);
    let inner = json!({"value": "c", "parent": outer});
    let deep = json!({"value": "d", "parent": inner});
    for (id, mark) in [(&inner, "inner"), (&deep, "deep")] {
        launch(&cluster, id, shell("trap '' TERM; sleep 1000 & wait"), mark);
    }
    let processes = || processes_with("MARK=inner").len() + processes_with("MARK=deep").len();
    eventually("both run", || (processes() >= 4).then_some(()));
    scheduler.kill("sleeper");
    assert_eq!(scheduler.wait_for_end("sleeper")["state"], "TASK_KILLED");
    assert_eq!(processes(), 0, "the end of a task is reported after that of all containers in it");
}

#[test]
#[ignore = "needs root"]
fn a_standalone_container_outlives_the_agent() {
    needs!();
    let mut cluster = Cluster::start();
    let id = json!({"value": "alone"});
    let wanted = json!({
        "container_id": id,
        "command": {"value": "sleep 1000", "environment": {"variables": [{"name": "MARK", "value": "alone"}]}},
        "resources": [scalar("cpus", 0.1), scalar("mem", 64.0)],
    });
    call(&cluster, "LAUNCH_CONTAINER", &wanted).expect(200);
    let processes = eventually("it runs", || {
        let found = processes_with("MARK=alone");
        (!found.is_empty()).then_some(found)
    });
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    let shown = call(&cluster, "GET_CONTAINERS", &json!({"show_standalone": true})).expect(200).json();
    let shown = &shown["get_containers"]["containers"];
    assert_eq!((shown.as_array().map(Vec::len), &shown[0]["container_id"]), (Some(1), &id));
    assert!(processes_with("MARK=alone").is_superset(&processes));
    call(&cluster, "LAUNCH_CONTAINER", &wanted).expect(202);
    call(&cluster, "KILL_CONTAINER", &json!({"container_id": id})).expect(200);
    assert_eq!(wait(&cluster, &id), 9);
    assert!(processes_with("MARK=alone").is_empty());
    call(&cluster, "WAIT_CONTAINER", &json!({"container_id": id})).expect(404);
}

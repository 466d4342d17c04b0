//! Attacks of a container on the agent that runs it (threats K25).

use std::time::{Duration, Instant};

use integration::client::get;
use integration::images::busybox;
use integration::task::{scalar, shell, task_in};
use integration::{Cluster, Registry, eventually, needs};
use serde_json::json;

#[test]
#[ignore = "needs root"]
fn k25_an_agent_responds_while_containers_misbehave() {
    needs!("docker-registry", "skopeo");
    let duration = Duration::from_secs(testkit::rounds(6, 600));
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    let offer = scheduler.offer();
    let tasks = [
        ("calm", "while :; do sleep 0.2; echo on; done"),
        ("bomb", "f() { f | f & }; f; while :; do sleep 1; done"),
        ("eater", "while :; do (tail /dev/zero) 2>/dev/null; done"),
        ("writer", "while :; do dd if=/dev/zero of=big bs=65536 count=400 2>/dev/null; echo written; done"),
        ("shouter", "n=0; while [ $n -lt 300000 ]; do n=$((n+1)); echo $n of what a task has to say; done; sleep 10000"),
    ]
    .map(|(id, script)| {
        let mut task = task_in(id, &offer, shell(script), &image);
        task["resources"] = json!([scalar("cpus", 0.1), scalar("mem", 128.0)]);
        task["limits"] = json!({"cpus": {"value": 0.4}});
        task["kill_policy"] = json!({"grace_period": {"nanoseconds": 0}});
        task
    });
    scheduler.launch(&offer, tasks.into());
    let count_lines = |cluster: &Cluster, id: &str| {
        let stdout = cluster.sandbox(scheduler.id(), id).join("stdout");
        std::fs::read_to_string(stdout).unwrap_or_default().lines().count()
    };
    for id in ["calm", "writer", "shouter"] {
        eventually(format!("{id} works"), || (count_lines(&cluster, id) > 0).then_some(()));
    }
    let (start, before) = (Instant::now(), count_lines(&cluster, "calm"));
    let mut rounds = 0;
    while start.elapsed() < duration || rounds < 10 {
        for path in ["/health", "/state"] {
            get(cluster.agent(), path).expect(200);
        }
        rounds += 1;
    }
    eventually("other tasks go on", || (count_lines(&cluster, "calm") > before + 2).then_some(()));
    scheduler.kill("eater");
    for id in ["calm", "bomb", "writer", "shouter"] {
        scheduler.kill(id);
        let end = scheduler.wait_for_end(id);
        // If the kernel kills only one process of a container that is out of memory, a fork bomb may lose its own first
        // process.
        let own_fault = id == "bomb" && end["reason"] == "REASON_CONTAINER_LIMITATION_MEMORY";
        assert!(end["state"] == "TASK_KILLED" || own_fault, "{id}: {end}");
    }
}

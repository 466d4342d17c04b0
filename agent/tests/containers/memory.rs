//! What the kernel kills when memory runs out.

use std::fs;
use std::path::Path;

use model::services::STACK_LABEL;
use wire::{link, v1};

use crate::common::{eventually, framework, task};
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("a_pool_dies_before_a_database_below_a_low_common_limit", |world| Box::pin(low_limit(world))),
    ("recovered_containers_get_their_oom_scores", |world| Box::pin(recovery(world))),
];

const DATABASE: &str =
    "busybox mkfifo /tmp/full; exec 3<>/tmp/full; exec dd if=/dev/zero of=/tmp/full bs=300M count=1";
/// Replaces each killed worker. From the seventh on, the containers' memory is short, and it waits to be picked.
const POOL: &str = "busybox mkfifo /tmp/full; exec 3<>/tmp/full; for i in $(busybox seq 16); do \
     (while :; do dd if=/dev/zero of=/tmp/full bs=8M count=1; echo killed; sleep 0.2; done) & \
     until sleep 0.1; [ $i -lt 7 ] || [ $(cat /proc/self/oom_score_adj) = 1000 ]; do :; done; done; wait";

/// A DOCKER task without a memory limit.
fn unlimited(world: &World, id: &str, command: &str, request: u32) -> v1::TaskInfo {
    let docker = v1::container_info::DockerInfo { image: world.image(), ..Default::default() };
    let mut container = v1::ContainerInfo { docker: Some(docker), ..Default::default() };
    container.set_type(v1::container_info::Type::Docker);
    let resources =
        model::resources::parse(&format!("cpus:0.1;mem:{request}"), &model::Role::star()).unwrap();

    let mut task =
        v1::TaskInfo { container: Some(container), resources: resources.to_wire(), ..task(id, command) };
    task.limits.insert("mem".to_owned(), v1::value::Scalar { value: f64::INFINITY });
    task
}

fn in_stack(task: v1::TaskInfo) -> v1::TaskInfo {
    let label = v1::Label { key: STACK_LABEL.to_owned(), value: Some("shop".to_owned()) };
    v1::TaskInfo { labels: Some(v1::Labels { labels: vec![label] }), ..task }
}

/// Returns the file with the OOM score of the container's first process.
async fn start(world: &mut World, task: v1::TaskInfo) -> String {
    world.master.run(&framework("F", true), task).await;
    loop {
        let status = world.master.status().await;
        if status.state() == v1::TaskState::TaskRunning {
            return format!("/proc/{}/oom_score_adj", status.container_status.unwrap().executor_pid.unwrap());
        }
        assert_eq!(status.state(), v1::TaskState::TaskStarting, "{status:?}");
    }
}

async fn kill(world: &mut World, id: &str) {
    let request = link::KillTask {
        framework_id: "F".to_owned(),
        task_id: id.to_owned(),
        grace_period_seconds: Some(0.0),
        ..Default::default()
    };
    world.master.send(request).await;

    let last = world.master.until_end().await.pop().unwrap();
    assert_eq!((last.task_id.value.as_str(), last.state()), (id, v1::TaskState::TaskKilled), "{last:?}");
}

fn number(file: impl AsRef<Path>) -> i64 {
    fs::read_to_string(file).unwrap().trim().parse().unwrap()
}

async fn low_limit(world: &mut World) {
    let cgroup = Path::new("/sys/fs/cgroup/memory").join(&world.cgroups_root);
    fs::create_dir(&cgroup).unwrap();
    fs::write(cgroup.join("memory.limit_in_bytes"), "400M").unwrap();
    fs::write(cgroup.join("memory.swappiness"), "0").unwrap();
    world.start().await;

    let database = start(world, unlimited(world, "db", DATABASE, 320)).await;
    eventually("the database is full", async || number(cgroup.join("memory.usage_in_bytes")) > 300 << 20)
        .await;

    start(world, in_stack(unlimited(world, "pool", POOL, 128))).await;
    eventually("replaced workers are killed too", async || {
        world.output("pool", "stdout").lines().count() > 20
    })
    .await;
    assert_eq!(number(&database), 0);

    kill(world, "pool").await;
    eventually("the database has Mesos' score again", async || (1..1000).contains(&number(&database))).await;
    kill(world, "db").await;
}

async fn recovery(world: &mut World) {
    world.start().await;
    let service = start(world, in_stack(unlimited(world, "service", "sleep 1000", 64))).await;
    let bounded = v1::TaskInfo { limits: [].into(), ..unlimited(world, "protected", "sleep 1000", 64) };
    let protected = start(world, in_stack(bounded)).await;
    let other = start(world, unlimited(world, "other", "sleep 1000", 64)).await;

    let files = [service, protected, other];
    let scores = || files.each_ref().map(number);
    let expected = scores();
    // The host may forbid negative scores.
    let lowest = if fs::write(&files[1], "-800").is_ok() { -800 } else { 0 };
    assert_eq!(expected[..2], [0, lowest]);
    assert!(expected[2] > 500, "{expected:?}");

    world.stop().await;
    for file in &files {
        fs::write(file, "333").unwrap();
    }
    world.start().await;

    eventually("the scores are replaced", async || scores() == expected).await;
    for id in ["service", "protected", "other"] {
        kill(world, id).await;
    }
}

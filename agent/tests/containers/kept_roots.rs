//! Kept roots in real containers.

use std::fs;
use std::path::PathBuf;

use model::replicas::ROOT_LABEL;
use security::access::PATH_LABEL;
use wire::{link, v1};

use crate::common::{eventually, post, task};
use crate::lifecycle::with_image;
use crate::loop_disk;
use crate::policies::{finish, restrict, run, start};
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("a_kept_root_serves_only_its_workload_until_it_is_released", |world| Box::pin(lifecycle(world))),
    ("synced_files_of_a_kept_root_survive_a_power_cut", |world| Box::pin(power_cut(world))),
    ("an_idle_kept_root_counts_against_its_team", |world| Box::pin(team_quota(world))),
];

const ROOT: &str = "0123456789abcdef0123456789abcdef";

fn replica(world: &World, id: &str, path: &str, command: &str) -> v1::TaskInfo {
    let labels = [(PATH_LABEL, path), (ROOT_LABEL, ROOT)]
        .map(|(key, value)| v1::Label { key: key.to_owned(), value: Some(value.to_owned()) });
    let labels = Some(v1::Labels { labels: labels.to_vec() });
    v1::TaskInfo { labels, ..with_image(task(id, command), &world.image()) }
}

fn directory(world: &World) -> PathBuf {
    world.path("work/provisioner/roots").join(ROOT)
}

/// Runs a task to its end, and returns its last status.
async fn outcome(world: &mut World, id: &str, path: &str, command: &str) -> String {
    let task = replica(world, id, path, command);
    Box::pin(finish(world, &task)).await
}

/// Appends a task's id to a file in the root, and returns that file.
async fn append(world: &mut World, id: &str) -> String {
    let status = outcome(world, id, "/shop/db", &format!("echo {id} >>/tasks; cat /tasks")).await;
    assert!(status.starts_with("TASK_FINISHED"), "{status}");
    world.output(id, "stdout")
}

async fn release(world: &World) {
    world.master.send(link::KeptRoots { recorded: Vec::new(), released: vec![ROOT.to_owned()] }).await;
    eventually("the root is deleted", async || !directory(world).exists()).await;
}

async fn layers_after_prune(world: &World) -> usize {
    let address = world.agent.as_ref().unwrap().address();
    let answer = post(address, "/api/v1", "application/json", br#"{"type": "PRUNE_IMAGES"}"#).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    fs::read_dir(world.path("work/images/layers/sha256")).unwrap().count()
}

async fn lifecycle(world: &mut World) {
    start(world).await;
    assert_eq!(append(world, "a").await, "a\n");
    assert_eq!(append(world, "b").await, "a\nb\n");

    world.stop().await;
    world.start().await;
    assert_eq!(layers_after_prune(world).await, 1);
    let status = outcome(world, "foreign", "/blog/db", "cat /tasks").await;
    assert!(status.contains("belongs to another workload"), "{status}");
    assert_eq!(append(world, "c").await, "a\nb\nc\n");

    // The policy brings a user namespace, in which the files would have no owner.
    restrict(world).await;
    assert_eq!(append(world, "d").await, "d\n");
    assert_eq!(append(world, "e").await, "d\ne\n");

    release(world).await;
    assert_eq!(fs::read_dir(world.path("work/images/snapshots")).unwrap().count(), 0);
    assert_eq!(layers_after_prune(world).await, 0);
}

async fn power_cut(world: &mut World) {
    let [before, after, mount_point] =
        ["before.img", "after.img", "work/provisioner"].map(|name| world.path(name));
    let disk = loop_disk::create(&before, 32, &mount_point);
    start(world).await;

    let command = "echo synced | dd of=/tasks conv=fsync; echo ready; \
                   until [ -e $MESOS_SANDBOX/cut ]; do sleep 0.05; done; echo late >>/tasks";
    let writer = replica(world, "writer", "/shop/db", command);
    Box::pin(run(world, &writer)).await;
    eventually("the file is synced", async || world.output("writer", "stdout") == "ready\n").await;
    fs::copy(&before, &after).unwrap();

    // The agent, which is this process, holds the overlay so that the exit doesn't start a flush.
    let is_mount_held =
        || fs::read_dir("/proc/self/fd").unwrap().flatten().any(|fd| fd.path().join("etc/marker").exists());
    assert!(is_mount_held());

    fs::write(world.sandbox("writer").join("cut"), "").unwrap();
    world.master.until_end().await;
    eventually("the overlay is released", async || !is_mount_held()).await;
    world.stop().await;
    drop(disk);

    let _disk = loop_disk::mount(&after, &mount_point);
    fs::write(world.path("work/meta/boot_id"), "an earlier boot").unwrap();
    world.start().await;
    assert_eq!(append(world, "next").await, "synced\nnext\n");
    world.stop().await;
}

/// Sets the team's quota, and waits for a report of at least `bytes`.
async fn wait_for_usage(world: &mut World, bytes: u64) {
    let quota = link::TeamDiskQuota { limit: Some(4 << 20), used_elsewhere: 0 };
    world.master.send(link::TeamDiskQuotas::default()).await;
    loop {
        if let link::from_agent::Body::TeamDiskUsage(usage) = world.master.receive().await {
            world.master.send(link::TeamDiskQuotas { teams: [("shop".to_owned(), quota)].into() }).await;
            if usage.bytes.get("shop").is_some_and(|used| *used >= bytes) {
                return;
            }
        }
    }
}

async fn team_quota(world: &mut World) {
    world.flags.push(("enforce_container_disk_quota", "true"));
    start(world).await;
    restrict(world).await;
    append(world, "small").await;
    wait_for_usage(world, 0).await;

    let status =
        outcome(world, "filler", "/shop/db", "dd if=/dev/zero of=/big bs=1M count=8; sleep 600").await;
    assert!(status.contains("Disk usage of /shop"), "{status}");
    let status = outcome(world, "again", "/shop/db", "true").await;
    assert!(status.contains("LIMITATION_DISK") && status.contains("--force_recreate"), "{status}");

    world.stop().await;
    world.start().await;
    restrict(world).await;
    // The filler may have been killed as soon as the team had 4 MiB.
    wait_for_usage(world, 3 << 20).await;
}

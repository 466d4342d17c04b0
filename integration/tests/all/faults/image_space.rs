//! Pulls and image garbage collection on a small disk.

use std::fs;

use integration::images::{Layer, busybox};
use integration::task::{shell, task_in};
use integration::{Cluster, Options, Registry, eventually, needs};
use serde_json::json;

const MB: u64 = 1 << 20;

/// An agent that keeps 16 of its 64 MB free.
fn small_cluster(headroom: f64) -> Cluster {
    let gc = json!({"image_disk_headroom": headroom, "image_disk_watch_interval": {"nanoseconds": 1}});
    let options = Options { disk_mb: Some(64), ..Options::default() };
    let options = options.agent("--min_free_disk=16MB").agent("--pulls_keep_min_free_disk");
    Cluster::start_with(options.agent(&format!("--image_gc_config={gc}")))
}

/// Pushes a small image that unpacks to this size.
fn push(registry: &Registry, name: &str, megabytes: usize) -> String {
    registry.push(name, &busybox().layer(Layer::new().file(name, vec![b'x'; megabytes << 20]))).name
}

#[test]
#[ignore = "needs root"]
fn pulls_keep_min_free_disk_and_evict_unused_images() {
    needs!("docker-registry", "skopeo", "nsenter", "unshare");
    let registry = Registry::start();
    let mut cluster = small_cluster(0.0);
    // It would fit on the disk, but not above the minimum.
    let large = push(&registry, "large", 52);
    let pulled = cluster.cli(&["image", "pull", "--agents=all", &large]).wait().expect(1).stdout;
    assert!(pulled.contains("--min_free_disk"), "{pulled}");
    let run = cluster.run(&[&format!("--image={large}"), "--command=true"]);
    assert!(run.code != 0 && run.stderr.contains("--min_free_disk"), "{}", run.stderr);
    assert!(cluster.disk().used() < 8 * MB);

    // Only one of these fits at a time.
    for name in ["first", "second"] {
        assert_eq!(cluster.run_in_image(&push(&registry, name, 25), &format!("head -c 2 /{name}")), "xx");
    }
    let log = cluster.agent_process().log();
    assert!(!log.contains("is full"), "{log}");
}

#[test]
#[ignore = "needs root"]
fn garbage_collection_removes_only_unused_images_and_reports_failures() {
    needs!("docker-registry", "skopeo", "nsenter", "unshare");
    let registry = Registry::start();
    let cluster = small_cluster(1.0);
    let used = push(&registry, "used", 1);
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task_in("user", offer, shell("exec sleep 1000"), &used));
    scheduler.wait_for("user", "TASK_RUNNING");
    let unused = push(&registry, "unused", 16);
    scheduler.start(|offer| task_in("short", offer, shell("true"), &unused));
    scheduler.wait_for("short", "TASK_FINISHED");
    eventually("the unused image is removed", || (cluster.disk().used() < 16 * MB).then_some(()));
    assert_eq!(cluster.cli(&["exec", "user", "--", "head", "-c2", "/used"]).wait().expect(0).stdout, "xx");

    let is_listed = || cluster.state("/overview/problems").to_string().contains("image_gc_failed");
    let lock = cluster.disk().host_path(&cluster.work_dir().join("images/lock"));
    // The agent may create the file again in between.
    eventually("the store can't be locked", || {
        fs::remove_file(&lock).and_then(|()| fs::create_dir(&lock)).ok()
    });
    eventually("the failure is listed", || is_listed().then_some(()));
    fs::remove_dir(&lock).unwrap();
    eventually("the problem is resolved", || (!is_listed()).then_some(()));
}

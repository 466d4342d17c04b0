//! Pulls, and the deletion of old images and sandboxes, on a small disk.

use std::fs;

use integration::client::post;
use integration::images::{Layer, busybox};
use integration::marathon::{Marathon, ids};
use integration::task::{shell, task_in};
use integration::{Cluster, Options, Registry, eventually, needs};
use serde_json::{Value, json};

use super::assert_works;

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

/// Runs `tepui image` on the agent's store.
fn image_command(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = cluster.disk().command(integration::cluster::binary());
    command
        .arg("image")
        .args(arguments)
        .arg(format!("--store={}", cluster.work_dir().join("images").display()));
    integration::TestCommand::start(&mut command, &cluster.path("")).wait().expect(0).stdout
}

fn create_app(marathon: &Marathon, id: &str, image: &str, volumes: &[Value]) {
    let container = json!({"type": "MESOS", "docker": {"image": image}, "volumes": volumes});
    let app = json!({"id": id, "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16, "container": container});
    post(marathon.address(), "/v2/apps", &app).expect(201);
}

fn wait_for_problem(cluster: &Cluster, text: &str) {
    eventually(format!("a problem has {text}"), || {
        cluster.state("/overview/problems").to_string().contains(text).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn without_flags_a_pull_evicts_the_oldest_image_that_nothing_needs() {
    needs!("docker-registry", "skopeo", "nsenter", "unshare");
    let registry = Registry::start();
    let mut cluster = Cluster::start_with(Options { disk_mb: Some(32), ..Options::default() });
    let marathon = Marathon::start(&cluster, &[]);
    create_app(&marathon, "/stopped", &push(&registry, "stopped", 1), &[]);
    marathon.wait_running("stopped", 1);
    marathon.send("PUT", "/v2/apps/stopped", &json!({"instances": 0})).expect(200);
    marathon.wait_running("stopped", 0);
    let pinned = push(&registry, "pinned", 1);
    cluster.run_in_image(&pinned, "true");
    image_command(&cluster, &["pin", &pinned]);
    busybox().layer(Layer::new().file("local", "x")).write(&cluster.path("local"));
    cluster.run_in_image(&format!("oci:{}", cluster.path("local").display()), "true");
    cluster.kill_agent();
    cluster.start_agent();

    // Two of these fit.
    for name in ["first", "second", "third"] {
        cluster.run_in_image(&push(&registry, name, 10), "true");
    }
    let listed = image_command(&cluster, &["list"]);
    for name in ["stopped", "pinned", "local", "first", "second", "third"] {
        assert_eq!(listed.contains(&format!("/{name}")), name != "first", "{name}: {listed}");
    }
}

#[test]
#[ignore = "needs root"]
fn the_oldest_sandboxes_go_before_inodes_run_out() {
    needs!("nsenter", "unshare");
    let options = Options { disk_mb: Some(16), ..Options::default() };
    let mut cluster = Cluster::start_with(options.agent("--min_free_disk=5%"));
    let mut scheduler = cluster.scheduler();
    for run in 0..14 {
        assert_works(&mut scheduler, &format!("run-{run}"));
    }
    let framework = cluster.state("/frameworks")["frameworks"][0]["id"].clone();
    let is_kept = |task: &str| {
        cluster.disk().host_path(&cluster.sandbox(framework.as_str().unwrap(), task)).is_symlink()
    };
    // About 270 are in use, so this is between a tenth and the minimum.
    cluster.disk().leave_files(22);
    eventually("the oldest sandbox is deleted", || (!is_kept("run-0")).then_some(()));
    assert!(is_kept("run-3"));
    assert_works(&mut scheduler, "next");
    let log = cluster.agent_process().log();
    assert!(!log.contains("takes no new tasks"), "{log}");
}

#[test]
#[ignore = "needs root"]
fn a_filling_disk_is_reported_and_then_takes_only_tasks_whose_volumes_it_has() {
    needs!("docker-registry", "skopeo", "nsenter", "unshare");
    let registry = Registry::start();
    let options = Options { disk_mb: Some(64), ..Options::default() };
    let cluster = Cluster::start_with(
        options.agent("--min_free_disk=5%").agent("--image_blob_cache=0").agent("--pulls_keep_min_free_disk"),
    );
    let marathon = Marathon::start(&cluster, &[]);
    let image = push(&registry, "db", 1);
    let named = json!({"containerPath": "/data", "mode": "RW", "external": {"name": "data"}});
    let persistent = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 1}});
    let databases = [("named", named), ("persistent", persistent)].map(|(id, volume)| {
        create_app(&marathon, &format!("/{id}"), &image, &[volume]);
        (id, ids(&marathon.wait_running(id, 1).into()))
    });
    let filler = cluster.disk().host_path(&cluster.work_dir().join("filler"));
    let fill = |name: &str, free: u64| {
        let bytes = 64 * MB - cluster.disk().used() - free;
        fs::write(filler.with_extension(name), vec![0; usize::try_from(bytes).unwrap()]).unwrap();
    };
    fill("most", 5 * MB);
    wait_for_problem(&cluster, "is 93% full");
    assert_eq!(cluster.run_in_image(&image, "echo runs"), "runs\n");

    fill("more", 2 * MB);
    wait_for_problem(&cluster, "except those whose volumes it has");
    create_app(&marathon, "/web", &image, &[]);
    for (id, _) in &databases {
        marathon.send("DELETE", &format!("/v2/apps/{id}/tasks"), &json!({})).expect(200);
    }
    for (id, before) in &databases {
        eventually("it runs again", || (ids(&marathon.wait_running(id, 1).into()) != *before).then_some(()));
    }
    for (id, _) in &databases {
        let before = ids(&marathon.wait_running(id, 1).into());
        marathon.send("POST", &format!("/v2/apps/{id}/restart"), &json!({})).expect(200);
        eventually("it has restarted", || {
            (ids(&marathon.wait_running(id, 1).into()) != before).then_some(())
        });
    }
    let web = marathon.app("web");
    assert!(web["tasks"] == json!([]) && web["lastTaskFailure"].is_null(), "{web}");

    fs::remove_file(filler.with_extension("most")).unwrap();
    marathon.wait_running("web", 1);
}

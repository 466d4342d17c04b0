//! Each image is pulled only once, however many tasks need it.

use std::fs;

use integration::images::{Layer, busybox};
use integration::task::{shell, task_in};
use integration::{Cluster, Registry, eventually, needs};
use serde_json::json;

#[test]
#[ignore = "needs root"]
fn second_task_uses_the_cached_image() {
    needs!("docker-registry", "skopeo");
    let mut registry = Registry::start();
    let image = registry.push("busybox", &busybox());
    let mut cluster = Cluster::start();
    cluster.run(&["--image", &image.name, "--", "true"]).expect(0);
    cluster.run(&["--image", &image.by_digest, "--", "true"]).expect(0);
    registry.stop();
    for name in [&image.name, &image.by_digest] {
        cluster.run(&["--image", name, "--", "true"]).expect(0);
    }
    // It isn't needed after a restart of the agent either.
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    cluster.run(&["--image", &image.name, "--", "true"]).expect(0);
    // `--pull` checks for a newer image, which needs the registry.
    let result = cluster.run(&["--image", &image.name, "--pull", "--", "true"]).expect(1);
    assert!(result.stderr.contains("onnection refused"), "{}", result.stderr);
    registry.resume();
    cluster.run(&["--image", &image.name, "--pull", "--", "true"]).expect(0);
    for layer in &image.layers {
        assert_eq!(registry.gets(layer), 1, "{layer}\n{}", registry.requests().join("\n"));
    }
}

#[test]
#[ignore = "needs root"]
fn concurrent_tasks_share_one_pull() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let noise: Vec<u8> = (0..3_u32 << 20).map(|i| i.wrapping_mul(2_654_435_761).to_be_bytes()[1]).collect();
    let first = registry.push("first", &busybox().layer(Layer::new().file("noise", &noise)));
    // Another image with the same layers.
    let second = registry
        .push("second", &busybox().layer(Layer::new().file("noise", &noise)).config("Cmd", json!(["true"])));
    assert_eq!(first.layers, second.layers);
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    let offer = scheduler.offer();
    let images = [&first, &second, &first, &second, &first, &second];
    let tasks = images
        .iter()
        .enumerate()
        .map(|(i, image)| task_in(&format!("t{i}"), &offer, shell("true"), &image.name));
    scheduler.launch(&offer, tasks.collect());
    for i in 0..images.len() {
        assert_eq!(scheduler.wait_for_end(&format!("t{i}"))["state"], "TASK_FINISHED");
    }
    for blob in first.layers.iter().chain([&first.config, &second.config]) {
        assert_eq!(registry.gets(blob), 1, "{blob}\n{}", registry.requests().join("\n"));
    }
    let layers = fs::read_dir(cluster.work_dir().join("images/layers/sha256")).unwrap().count();
    assert_eq!(layers, first.layers.len());
}

#[test]
#[ignore = "needs root"]
fn a_moved_tag_is_pulled_again_on_request() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let old = registry.push("moves", &busybox().config("Cmd", json!(["echo", "old"])));
    let cluster = Cluster::start();
    let run = |arguments: &[&str]| cluster.run(&[&["--quiet"], arguments].concat()).expect(0).stdout;
    assert_eq!(run(&["--image", &old.name]), "old\n");
    let new = registry.push("moves", &busybox().config("Cmd", json!(["echo", "new"])));
    assert_eq!(old.name, new.name);
    // Mesos: an image in the store is used without checking for a newer one.
    assert_eq!(run(&["--image", &old.name]), "old\n");
    assert_eq!(run(&["--image", &old.name, "--pull"]), "new\n");
    assert_eq!(run(&["--image", &old.name]), "new\n");
    assert_eq!(run(&["--image", &old.by_digest]), "old\n");
}

#[test]
#[ignore = "needs root"]
fn images_are_pulled_from_the_default_registry_and_a_local_layout() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    registry.push("library/plain", &busybox().config("Cmd", json!(["echo", "by its short name"])));
    let flag = format!("--docker_registry={}", registry.address());
    let cluster = Cluster::start_with(integration::Options::default().agent(&flag));
    let output = cluster.run(&["--image=library/plain", "--quiet"]).expect(0).stdout;
    assert_eq!(output, "by its short name\n");
    // A local OCI layout needs no registry at all.
    let layout = cluster.path("layout");
    busybox().config("Cmd", json!(["echo", "from a directory"])).write(&layout);
    let output =
        cluster.run(&[&format!("--image=oci:{}:latest", layout.display()), "--quiet"]).expect(0).stdout;
    assert_eq!(output, "from a directory\n");
}

#[test]
#[ignore = "needs root"]
fn an_image_can_be_removed_only_when_it_is_unused() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task_in("uses", offer, shell("exec sleep 1000"), &image));
    scheduler.wait_for("uses", "TASK_RUNNING");
    let work_dir = format!("--work_dir={}", cluster.work_dir().display());
    let list = cluster.tepui(&["image", "list", &work_dir]).wait().expect(0);
    assert!(list.stdout.contains(&image), "{}", list.stdout);
    let refused = cluster.tepui(&["image", "remove", &image, &work_dir]).wait().expect(1);
    assert!(refused.stderr.contains("in use") || refused.stderr.contains("uses"), "{}", refused.stderr);
    scheduler.kill("uses");
    scheduler.wait_for_end("uses");
    eventually("it can be removed", || {
        (cluster.tepui(&["image", "remove", &image, &work_dir]).wait().code == 0).then_some(())
    });
    let list = cluster.tepui(&["image", "list", "--json", &work_dir]).wait().expect(0);
    assert_eq!(list.stdout.trim(), "[]");
    assert_eq!(
        fs::read_dir(cluster.work_dir().join("images/layers/sha256")).map(Iterator::count).unwrap_or(0),
        0
    );
    scheduler.disconnect();
    cluster.run(&["--image", &image, "--", "true"]).expect(0);
}

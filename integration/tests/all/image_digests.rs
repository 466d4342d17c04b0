//! A version of an app runs one image while its tag moves, with a real registry.

use integration::images::{Layer, busybox};
use integration::marathon::ids;
use integration::{Cluster, Marathon, Registry, eventually, needs};
use serde_json::json;

#[test]
#[ignore = "needs root"]
fn versions_keep_their_digests_through_pushes_rollbacks_and_an_outage() {
    needs!("docker-registry", "skopeo");
    let mut registry = Registry::start();
    let push = |build: &str| registry.push("web", &busybox().layer(Layer::new().file("build", build)));
    let first = push("one");
    let digest = first.by_digest.split_once('@').unwrap().1;
    let cluster = Cluster::start();
    let marathon =
        Marathon::start(&cluster, &["--ready_delay=0secs", "--drain_delay=0secs"].map(str::to_owned));
    let address = format!("--marathon={}", marathon.address());
    let app =
        |words: &[&str]| cluster.tepui(&[&["app"], words, &[address.as_str()]].concat()).wait().expect(0);
    let assert_runs = |id: &str, build: &str| {
        eventually(&format!("{id} runs the build {build}"), || {
            let task = ids(&json!(marathon.wait_running(id, 1))).remove(0);
            cluster.cli(&["task", "logs", &task]).wait().stdout.contains(build).then_some(task)
        })
    };
    let image = format!("--image={}", first.name);
    let create = |id: &str| app(&["create", id, &image, "--command=cat /build; echo; exec sleep 1000"]);
    create("--id=web");
    assert!(app(&["show", "web"]).stdout.contains(digest));
    assert_eq!(registry.gets(digest), 0, "the pull has the manifest of the resolution");

    push("two");
    app(&["restart", "web"]);
    assert_runs("web", "one");
    app(&["update", "web", "--pull"]);
    assert_runs("web", "two");
    app(&["rollback", "web"]);
    assert_runs("web", "one");

    let forced = json!({"container": {"docker": {"image": first.name, "forcePullImage": true}}});
    marathon.send("PUT", "/v2/apps/web", &forced).expect(200);
    let task = assert_runs("web", "two");
    push("three");
    marathon.send("POST", "/v2/tasks/delete", &json!({"ids": [task]})).expect(200);
    assert_runs("web", "three");

    registry.stop();
    let warned = create("--id=late").stderr;
    assert!(warned.contains("may be outdated"), "{warned}");
    assert_runs("late", "three");
}

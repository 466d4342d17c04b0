//! A version of an app runs one image while its tag moves, with a real registry.

use integration::images::{Layer, busybox};
use integration::marathon::ids;
use integration::{Cluster, Marathon, Registry, eventually, needs};
use serde_json::{Value, json};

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
        eventually(format!("{id} runs the build {build}"), || {
            let task = ids(&json!(marathon.wait_running(id, 1))).remove(0);
            cluster.cli(&["task", "logs", &task]).wait().stdout.contains(build).then_some(task)
        })
    };
    let image = format!("--image={}", first.name);
    let create = |id: &str| app(&["create", id, &image, "--command=cat /build; echo; exec sleep 1000"]);
    create("--id=web");
    assert!(app(&["show", "web"]).stdout.contains(digest));
    assert_eq!(registry.gets(digest), 0, "the pull has the manifest of the resolution");

    let file = cluster.work_dir().with_file_name("compose.yaml");
    let stack = |verb: &str, services: &[&str], image: &str| {
        let command = ["sh", "-c", "cat /build; echo; exec sleep 1000"];
        let service = json!({"image": image, "command": command, "network_mode": "host"});
        let services: Value = services.iter().map(|name| (*name, service.clone())).collect();
        std::fs::write(&file, json!({"name": "shop", "services": services}).to_string()).unwrap();
        let mut words = vec!["compose", "-f", file.to_str().unwrap()];
        words.extend(verb.split(' ').chain([address.as_str()]));
        cluster.tepui(&words).wait()
    };
    let refused = stack("up -d", &["db"], &format!("{}-typo", first.name)).expect(1);
    assert!(refused.stdout.is_empty() && refused.stderr.contains("can't look up"), "{}", refused.stderr);
    stack("up -d", &["db"], &first.name).expect(0);

    push("two");
    stack("down", &["db"], &first.name).expect(0);
    stack("up -d", &["db"], &first.name).expect(0);
    stack("up -d", &["db", "added"], &first.name).expect(0);
    assert_runs("shop/added", "one");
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
    stack("up -d --pull always", &["db", "added"], &first.name).expect(1);
    let refused = marathon.send("PUT", "/v2/apps/web?pull=true", &json!({"cpus": 0.02}));
    refused.expect(422);
    let warned = create("--id=late").stderr;
    assert!(warned.contains("may be outdated"), "{warned}");
    assert_runs("late", "three");
}

//! Pulls ahead of tasks: `tepui image pull --agents`, and updates that keep old instances until the image is there.

use integration::client::post;
use integration::images::{Layer, busybox};
use integration::marathon::ids;
use integration::{Cluster, Marathon, Proxy, Registry, eventually, needs};
use serde_json::json;

#[test]
#[ignore = "needs root"]
fn an_update_in_place_pulls_first_and_a_misspelt_tag_or_profile_kills_nothing() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let proxy = Proxy::to(registry.address());
    let old = registry.push("old", &busybox()).name;
    let pushed = registry.push("new", &busybox().layer(Layer::new().file("version", "2")));
    let new = pushed.name.replace(&registry.address().to_string(), &proxy.address().to_string());
    let cluster = Cluster::start();
    let marathon = Marathon::start(&cluster, &["--ready_delay=0secs".to_owned()]);
    let app = json!({
        "id": "/web", "cmd": "exec sleep 1000", "mem": 32, "cpus": 0.1, "backoffSeconds": 0,
        "container": {"docker": {"image": old}},
        "upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0},
    });
    marathon.send("POST", "/v2/apps", &app).expect(201);
    let first = ids(&json!(marathon.wait_running("web", 1)));
    let address = format!("--marathon={}", marathon.address());
    let update = |image: &str| {
        cluster.tepui(&["app", "update", "web", "--force", &address, &format!("--image={image}")])
    };
    let assert_old_runs = || {
        let app = marathon.app("web");
        assert_eq!((ids(&app["tasks"]), &app["tasks"][0]["state"]), (first.clone(), &json!("TASK_RUNNING")));
    };

    let refused = update(&old.replace(":latest", ":lastet")).wait().expect(1).stderr;
    for words in ["its new instances can't start", ":lastet", "1 instance runs on as before"] {
        assert!(refused.contains(words), "{refused}");
    }
    assert_old_runs();

    let seccomp = json!({"seccomp": {"profileName": "absent.json"}});
    let container = json!({"type": "MESOS", "docker": {"image": old}, "linuxInfo": seccomp});
    marathon.send("PUT", "/v2/apps/web?force=true", &json!({"container": container})).expect(200);
    eventually("the agent's refusal is shown", || {
        let explained = cluster.tepui(&["app", "explain", "web", &address]).wait().expect(0).stdout;
        explained.contains("can't be launched").then_some(())
    });
    assert_old_runs();
    marathon.send("PUT", "/v2/apps/web?force=true", &app).expect(200);

    proxy.stall();
    let updating = update(&new);
    let waiting = format!("/web: waiting for {new} on 1 of 1 agent, 0 %");
    eventually("the wait is shown", || updating.stderr().contains(&waiting).then_some(()));
    let explained = cluster.tepui(&["app", "explain", "web", &address]).wait().expect(0).stdout;
    assert!(explained.starts_with(&waiting), "{explained}");
    assert_old_runs();
    proxy.release();
    updating.wait().expect(0);
    assert_ne!(ids(&json!(marathon.wait_running("web", 1))), first);
    assert_eq!(registry.gets(&pushed.layers[1]), 1);
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn an_image_that_was_pulled_on_agents_is_leased_and_listed() {
        needs!("docker-registry", "skopeo");
        let registry = Registry::start();
        let image = registry.push("busybox", &busybox()).name;
        let mut cluster = Cluster::start();
        let pull =
            |agents: &str| cluster.cli(&["image", "pull", &format!("--agents={agents}"), &image]).wait();
        let pulled = pull("all").expect(0).stdout;
        let (host, result) = pulled.split_once(": ").unwrap();
        assert!(result.starts_with("pulled "), "{pulled}");
        post(cluster.agent(), "/api/v1", &json!({"type": "PRUNE_IMAGES", "prune_images": {}})).expect(200);
        let mixed = pull(&format!("{}, typo", host.to_uppercase())).expect(1);
        assert_eq!(
            mixed.stdout,
            format!("typo: failed: no such agent is registered\n{host}: already present\n")
        );
        assert!(mixed.stderr.contains("1 of 2 agents could not pull"), "{}", mixed.stderr);

        let agent = cluster.agent_id();
        cluster.kill_master();
        cluster.start_master();
        eventually("a new leader knows the holder", || {
            let reply =
                post(cluster.master(), "/images/pull", &json!({"image": image.replace(":latest", "")}));
            (reply.status == 200 && reply.json()["holders"] == json!([agent])).then_some(())
        });
    }
}

//! Images as volumes: their layers, changes to them, credentials and pruning.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use integration::client::post;
use integration::images::{Image, Layer, busybox};
use integration::registry::{USER, basic};
use integration::task::{shell, task, task_in};
use integration::{Cluster, Options, OrFail, Registry, eventually, needs};
use serde_json::{Value, json};

fn model() -> Image {
    let first = Layer::new().file("weights", "heavy\n").file("old", "");
    Image::of(first).layer(Layer::new().without("old").owned("own", 0o600, 33, ""))
}

fn volume(path: &str, image: &str) -> Value {
    json!({"mode": "RO", "container_path": path, "image": {"type": "DOCKER", "docker": {"name": image}}})
}

fn check_volumes(options: Options) {
    needs!();
    let cluster = Cluster::start_with(options);
    busybox().write(&cluster.path("root"));
    model().write(&cluster.path("model"));
    let [root, model] = ["root", "model"].map(|name| format!("oci:{}", cluster.path(name).display()));
    let volumes = [format!("--image_volume={model}:/ro"), format!("--image_volume={model}:/rw:rw")];
    // The images stay in the store.
    cluster.run(&["--quiet", &volumes[0], &root, "true"]).expect(0);
    let before = cluster.inventory();
    let script =
        "echo light >/rw/weights; touch /ro/new 2>/dev/null; ls /ro; cat /r[ow]/weights; stat -c %u /ro/own
        grep -c ' /r[ow] .*nosuid,nodev' /proc/mounts";
    let result = cluster.run(&["--quiet", &volumes[0], &volumes[1], &root, "sh", "-c", script]).expect(0);
    assert_eq!(result.stdout, "own\nweights\nheavy\nlight\n33\n2\n");
    let result =
        cluster.run(&["--quiet", &volumes[0], "--image_volume=oci:/missing:/a", &root, "true"]).expect(1);
    assert!(result.stderr.contains("Can't pull the image 'oci:/missing'"), "{}", result.stderr);
    cluster.assert_nothing_left(&before);
}

#[test]
#[ignore = "needs root"]
fn image_volumes_are_read_only_or_private() {
    check_volumes(Options::default());
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root, idmapped mounts"]
    fn image_volumes_have_mapped_owners() {
        check_volumes(Options::default().agent("--isolation=cgroups,namespaces,namespaces/user"));
    }

    #[test]
    #[ignore = "needs root"]
    fn image_volumes_use_the_tasks_credentials_and_survive_pruning() {
        needs!("docker-registry", "skopeo");
        let (registry, password) = Registry::with_password();
        let root = registry.push("root", &busybox()).name;
        let model = registry.push("model", &model()).name;
        let auths = json!({"auths": {registry.address().to_string(): {"auth": basic(USER, &password)}}});
        let config = json!({"type": "VALUE", "value": {"data": STANDARD.encode(auths.to_string())}});
        let cluster = Cluster::start();
        let mut scheduler = cluster.scheduler();
        scheduler.start(|offer| {
            let script = "until [ -e $MESOS_SANDBOX/go ]; do sleep 0.05; done; cat /model/weights";
            let mut task = task_in("reader", offer, shell(script), &root);
            task["container"]["mesos"]["image"]["docker"]["config"] = config.clone();
            task["container"]["volumes"] = json!([volume("/model", &model)]);
            task
        });
        scheduler.wait_for_running("reader");
        post(cluster.agent(), "/api/v1", &json!({"type": "PRUNE_IMAGES"})).expect(200);
        let sandbox = cluster.sandbox(scheduler.id(), "reader");
        fs::write(sandbox.join("go"), "").or_fail("the signal");
        eventually("the task's output", || {
            (fs::read_to_string(sandbox.join("stdout")).ok()? == "heavy\n").then_some(())
        });

        // Tasks without an image of their own.
        for (id, config, state) in
            [("anonymous", None, "TASK_FAILED"), ("known", Some(config), "TASK_FINISHED")]
        {
            scheduler.start(|offer| {
                let mut task = task(id, offer, shell("test -f model/weights && ! touch model/new"));
                task["container"] = json!({"type": "MESOS", "volumes": [volume("model", &model)]});
                if let Some(config) = config {
                    task["container"]["volumes"][0]["image"]["docker"]["config"] = config;
                }
                task
            });
            let end = scheduler.wait_for_end(id);
            assert_eq!(end["state"], state, "{end}");
        }
    }
}

//! The image policy on agents, also with the real cosign. `images/tests/all/signatures.rs` covers the formats in detail.

use std::fs;

use integration::client::post;
use integration::images::{Layer, busybox, target_dir};
use integration::process::{CommandOutput, check_output, pdeathsig_command};
use integration::task::{container, shell, task};
use integration::{Cluster, Options, OrFail, Registry, needs};
use serde_json::{Value, json};

fn write_policy(cluster: &Cluster, policy: &Value) {
    fs::write(cluster.path("policy.json"), policy.to_string()).or_fail("the policy");
}

fn start_with_policy(policy: &Value) -> Cluster {
    let mut cluster = Cluster::empty(Options::default());
    write_policy(&cluster, policy);
    let flag = format!("--image_policy={}", cluster.path("policy.json").display());
    cluster.options().agent.push(flag);
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    cluster
}

#[track_caller]
fn assert_refused(result: CommandOutput, reason: &str) {
    let CommandOutput { stdout, stderr, .. } = result.expect(1);
    assert!(stdout.contains(reason) || stderr.contains(reason), "{stdout}\n{stderr}");
}

#[test]
#[ignore = "needs root"]
fn the_policy_applies_to_every_use_of_a_stored_image() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let name = registry.push("shop/web", &busybox()).name;
    let cluster = start_with_policy(&json!({"default": "accept"}));
    cluster.run_in_image(&name, "true");
    let mut scheduler = cluster.scheduler();
    scheduler.start_and_suppress(|offer| task("parent", offer, shell("exec sleep 1000")));
    let parent = scheduler.wait_for_running("parent")["container_status"]["container_id"].clone();

    let prefix = format!("{}/shop", registry.address());
    write_policy(&cluster, &json!({"default": "accept", "images": {&prefix: "reject"}}));
    let reason = format!("the image policy rejects images of {prefix}");
    assert_refused(cluster.run(&[name.as_str(), "true"]), &reason);
    busybox().write(&cluster.path("root"));
    let root = format!("oci:{}", cluster.path("root").display());
    assert_refused(cluster.run(&[format!("--image_volume={name}:/data").as_str(), &root, "true"]), &reason);
    assert_refused(cluster.cli(&["image", "pull", "--agents=all", &name]).wait(), &reason);
    let id = json!({"value": "nested", "parent": parent});
    let launch = json!({"container_id": id, "command": shell("true"), "container": container(&name)});
    let call = json!({"type": "LAUNCH_NESTED_CONTAINER", "launch_nested_container": launch});
    let reply = post(cluster.agent(), "/api/v1", &call);
    assert!(reply.status >= 400 && reply.text().contains(&reason), "{} {}", reply.status, reply.text());
}

/// Runs a version of cosign in the cluster's directory.
fn cosign(cluster: &Cluster, version: &str, arguments: &str) {
    let program = target_dir().join(format!("clients/cosign/{version}/bin/cosign"));
    assert!(program.exists(), "this test needs {}; see integration/clients/README.md", program.display());
    let mut command = pdeathsig_command(program);
    command.current_dir(cluster.path("")).env("HOME", cluster.path("")).env("COSIGN_PASSWORD", "");
    check_output(command.args(arguments.split_whitespace()));
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root, cosign"]
    fn images_that_cosign_has_signed_run_and_others_are_refused() {
        needs!("docker-registry", "skopeo");
        for (version, flags) in [("2.6.0", ""), ("3.0.4", "--use-signing-config=false")] {
            let registry = Registry::start();
            let cluster = start_with_policy(&json!({"default": "accept"}));
            let push =
                |name: &str| registry.push(name, &busybox().layer(Layer::new().file("name", name))).name;
            let [signed, unsigned, foreign] = ["shop/signed", "shop/unsigned", "shop/foreign"].map(push);
            let flags = format!("--yes --tlog-upload=false --allow-http-registry {flags}");
            for (key, image) in [("shop", &signed), ("other", &foreign)] {
                cosign(&cluster, version, &format!("generate-key-pair --output-key-prefix={key}"));
                cosign(&cluster, version, &format!("sign {flags} --key={key}.key {image}"));
            }
            cosign(
                &cluster,
                version,
                &format!("attest {flags} --key=shop.key --predicate=policy.json {unsigned}"),
            );
            let trust = |key: &str| {
                let images = json!({format!("{}/shop", registry.address()): {"keys": [key]}});
                write_policy(&cluster, &json!({"default": "reject", "images": images}));
            };
            let run = |image: &str| cluster.run(&[image, "true"]);

            for is_stored in [false, true] {
                if is_stored {
                    write_policy(&cluster, &json!({"default": "accept"}));
                    run(&unsigned).expect(0);
                    run(&foreign).expect(0);
                }
                trust("shop.pub");
                assert_eq!(cluster.run_in_image(&signed, "cat /name"), "shop/signed");
                assert_refused(run(&unsigned), "has no signature by shop.pub");
                assert_refused(run(&foreign), "has no signature by shop.pub; it has 1 by another key");
            }
            trust("other.pub");
            assert_refused(run(&signed), "has no signature by other.pub; it has 1 by another key");
            run(&foreign).expect(0);
            drop(registry);
            run(&foreign).expect(0);
        }
    }
}

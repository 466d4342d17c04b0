//! Every failure ends a task as TASK_FAILED or TASK_ERROR with a useful message, leaves nothing behind, and the agent
//! continues.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;

use integration::images::{Layer, Packing, busybox};
use integration::task::{shell, task_in};
use integration::{Cluster, Options, OrFail, Registry, needs};
use serde_json::json;

/// A cluster, a registry, and the name of an image that works.
fn setup() -> (Cluster, Registry, String) {
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    (Cluster::start(), registry, image)
}

/// Runs a task that must fail. Its message contains all these words, nothing is left behind, and the next task runs.
#[track_caller]
fn assert_failure(cluster: &Cluster, working_image: &str, arguments: &[&str], expected: &[&str]) {
    // The store keeps what one image leaves there, so that is in the inventory from the start.
    cluster.run(&["--image", working_image, "--", "true"]).expect(0);
    let before = cluster.inventory();
    let result = cluster.run(arguments).expect(1);
    assert!(
        result.stderr.contains("TASK_FAILED") || result.stderr.contains("TASK_ERROR"),
        "{}",
        result.stderr
    );
    for word in expected {
        assert!(result.stderr.contains(word), "{word:?} is not in: {}", result.stderr);
    }
    cluster.assert_nothing_left(&before);
    cluster.run(&["--image", working_image, "--", "true"]).expect(0);
}

#[test]
#[ignore = "needs root"]
fn unknown_image_fails_the_task() {
    needs!("docker-registry", "skopeo");
    let (cluster, registry, working_image) = setup();
    let at = registry.address();
    let unknown = format!("{at}/no-such-image");
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &unknown, "--", "true"],
        &["TASK_FAILED", &unknown, "has no image", "check the name"],
    );
    let tag = working_image.replace(":latest", ":no-such-tag");
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &tag, "--", "true"],
        &["TASK_FAILED", "no-such-tag", "has no image"],
    );
}

#[test]
#[ignore = "needs root"]
fn invalid_image_name_is_reported() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, working_image) = setup();
    assert_failure(&cluster, &working_image, &["--image", "UPPER/case::x", "--", "true"], &["UPPER/case::x"]);
    assert_failure(
        &cluster,
        &working_image,
        &["--image", "oci:/no/such/layout", "--", "true"],
        &["/no/such/layout"],
    );
}

#[test]
#[ignore = "needs root"]
fn unreachable_registry_fails_the_task() {
    needs!("docker-registry", "skopeo");
    let (cluster, mut registry, working_image) = setup();
    cluster.run(&["--image", &working_image, "--", "true"]).expect(0);
    let other = registry.push("other", &busybox().config("Cmd", json!(["true"]))).name;
    registry.stop();
    let address = registry.address().to_string();
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &other],
        &["TASK_FAILED", &other, &address, "onnection refused"],
    );
    registry.resume();
    cluster.run(&["--image", &other]).expect(0);
}

#[test]
#[ignore = "needs root"]
fn non_registry_server_fails_the_task() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, working_image) = setup();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let server = std::thread::spawn(move || {
        use std::io::Write as _;
        // Ends when the test itself connects.
        for socket in listener.incoming() {
            let mut socket = socket.or_fail("a connection");
            let mut first = [0];
            if socket.peek(&mut first).unwrap_or(0) == 0 {
                return;
            }
            let _ = socket.write_all(b"220 mail.example ESMTP\r\n");
        }
    });
    let image = format!("{address}/image");
    assert_failure(&cluster, &working_image, &["--image", &image, "--", "true"], &["TASK_FAILED", &image]);
    drop(std::net::TcpStream::connect(address).unwrap());
    server.join().unwrap();
}

#[test]
#[ignore = "needs root"]
fn blob_digest_mismatch_fails_the_task() {
    needs!("docker-registry", "skopeo");
    let (cluster, registry, working_image) = setup();
    for packing in [Packing::Plain, Packing::Gzip] {
        let name = format!("tampered-{packing:?}").to_lowercase();
        let layer = Layer::new().file("content", name.repeat(10_000)).packed(packing);
        let tampered = registry.push(&name, &busybox().layer(layer));
        let blob = registry.blob(&tampered.layers[1]);
        let good = fs::read(&blob).unwrap();
        let mut bad = good.clone();
        let middle = bad.len() / 2;
        bad[middle] ^= 1;
        fs::write(&blob, &bad).unwrap();
        let run = ["--image", &tampered.name, "--", "true"];
        // Compressed data may be invalid before its end is reached.
        let word = if packing == Packing::Plain { "digest" } else { "decompressed" };
        assert_failure(
            &cluster,
            &working_image,
            &run,
            &["TASK_FAILED", &tampered.name, &tampered.layers[1], word],
        );
        // Truncated, and missing.
        fs::write(&blob, &good[..good.len() / 2]).unwrap();
        assert_failure(&cluster, &working_image, &run, &["TASK_FAILED", &tampered.name, &tampered.layers[1]]);
        fs::remove_file(&blob).unwrap();
        assert_failure(&cluster, &working_image, &run, &["TASK_FAILED", &tampered.name, &tampered.layers[1]]);
        fs::write(&blob, &good).unwrap();
        cluster.run(&run).expect(0);
    }
}

#[test]
#[ignore = "needs root"]
fn config_or_manifest_digest_mismatch_fails_the_task() {
    needs!("docker-registry", "skopeo");
    let (cluster, registry, working_image) = setup();
    let image = registry.push("tampered", &busybox().config("Cmd", json!(["false"])));
    let config = registry.blob(&image.config);
    let good = fs::read_to_string(&config).unwrap();
    fs::write(&config, good.replace("false", "trueX")).unwrap();
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &image.name],
        &["TASK_FAILED", "digest", &image.config],
    );
    fs::write(&config, &good).unwrap();
    // With a digest in the name, the manifest must match it. The agent has cached that of the first image.
    let image = registry.push("tampered", &busybox().config("Cmd", json!(["true"])));
    let digest = image.by_digest.split_once('@').unwrap().1;
    let manifest = registry.blob(digest);
    let text = fs::read_to_string(&manifest).unwrap();
    fs::write(&manifest, text.replace("\"schemaVersion\":2", "\"schemaVersion\": 2")).unwrap();
    assert_failure(&cluster, &working_image, &["--image", &image.by_digest], &["TASK_FAILED", digest]);
    fs::write(&manifest, &text).unwrap();
    cluster.run(&["--image", &image.by_digest, "--", "true"]).expect(0);
}

#[test]
#[ignore = "needs root"]
fn layer_with_a_hard_link_to_a_host_file_is_rejected() {
    needs!("docker-registry", "skopeo");
    let (cluster, registry, working_image) = setup();
    let stolen = busybox().layer(Layer::new().hard_link("stolen", "../../../../../../../../etc/hostname"));
    let stolen = registry.push("stolen", &stolen).name;
    let links = fs::metadata("/etc/hostname").unwrap().nlink();
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &stolen, "--", "cat", "/stolen"],
        &["TASK_FAILED", &stolen],
    );
    assert_eq!(fs::metadata("/etc/hostname").unwrap().nlink(), links);
}

#[test]
#[ignore = "needs root"]
fn missing_program_fails_the_task() {
    needs!("docker-registry", "skopeo");
    let (cluster, registry, working_image) = setup();
    let expected = ["TASK_FAILED", "no-such-program"];
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &working_image, "--", "no-such-program", "x"],
        &expected,
    );
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &working_image, "--", "/bin/no-such-program"],
        &expected,
    );
    assert_failure(&cluster, &working_image, &["--", "no-such-program"], &expected);
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &working_image, "--", "/etc/passwd"],
        &["TASK_FAILED", "/etc/passwd"],
    );
    // An image without a shell, and one that names no command. Their layers are valid, so they stay in the store.
    let empty = registry.push("empty", &integration::images::Image::of(Layer::new().file("x", "y"))).name;
    cluster.run(&["--image", &empty, "--command", "echo x"]).expect(1);
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &empty, "--command", "echo x"],
        &["TASK_FAILED", "/bin/sh"],
    );
    assert_failure(&cluster, &working_image, &["--image", &empty], &["nothing to run"]);
}

#[test]
#[ignore = "needs root"]
fn unknown_user_or_invalid_working_directory_fails_the_task() {
    needs!("docker-registry", "skopeo");
    let (cluster, registry, working_image) = setup();
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &working_image, "--user=nobody-such", "--", "true"],
        &["nobody-such"],
    );
    let lost = registry.push("lost", &busybox().config("WorkingDir", json!("/etc/passwd"))).name;
    cluster.run(&["--image", &lost, "--", "true"]).expect(1);
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &lost, "--", "true"],
        &["TASK_FAILED", "/etc/passwd"],
    );
}

#[test]
#[ignore = "needs root"]
fn full_disk_fails_the_task_and_the_agent_recovers() {
    needs!("docker-registry", "skopeo", "unshare");
    let registry = Registry::start();
    let working_image = registry.push("busybox", &busybox()).name;
    // Random bytes can't be compressed.
    let noise: Vec<u8> = (0..20_u64 << 20)
        .scan(88172645463325252_u64, |x, _| {
            *x ^= *x << 13;
            *x ^= *x >> 7;
            *x ^= *x << 17;
            Some(x.to_le_bytes()[0])
        })
        .collect();
    let large = registry.push("large", &busybox().layer(Layer::new().file("noise", noise))).name;
    let cluster = Cluster::start_with(Options { disk_mb: Some(16), ..Options::default() });
    assert_failure(
        &cluster,
        &working_image,
        &["--image", &large, "--", "true"],
        &["TASK_FAILED", &large, "No space left on device"],
    );
    // A task that fills the disk gets the write error itself, and the agent continues.
    let fills = "head -c 30000000 /dev/zero > big && exit 1; ls -s big; rm big; echo went on; exit 9";
    let result = cluster.run(&["--image", &working_image, "--quiet", "--", "sh", "-c", fills]).expect(9);
    assert!(result.stdout.ends_with("went on\n"), "{}", result.stdout);
    cluster.run(&["--image", &working_image, "--", "true"]).expect(0);
}

#[test]
#[ignore = "needs root"]
fn unsupported_features_are_reported() {
    needs!();
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    let before = cluster.inventory();
    scheduler.start(|offer| {
        let mut task = task_in("volumes", offer, shell("true"), "x");
        let source = json!({"type": "CSI_VOLUME", "csi_volume": {"plugin_name": "p"}});
        task["container"] =
            json!({"type": "MESOS", "volumes": [{"mode": "RO", "container_path": "/x", "source": source}]});
        task
    });
    let end = scheduler.wait_for_end("volumes");
    assert_eq!(end["state"], "TASK_ERROR", "{end}");
    assert!(end["message"].as_str().is_some_and(|m| m.contains("a CSI volume")), "{end}");
    cluster.assert_nothing_left(&before);
}

#[test]
#[ignore = "needs root"]
fn many_failures_at_once_leave_nothing_behind() {
    needs!("docker-registry", "skopeo");
    let (cluster, registry, working_image) = setup();
    cluster.run(&["--image", &working_image, "--", "true"]).expect(0);
    let mut scheduler = cluster.scheduler();
    let before = cluster.inventory();
    let offer = scheduler.offer();
    let unknown = format!("{}/unknown", registry.address());
    let tasks = (0..12).map(|i| match i % 3 {
        0 => task_in(&format!("t{i}"), &offer, shell("true"), &unknown),
        1 => task_in(
            &format!("t{i}"),
            &offer,
            integration::task::program(&["no-such-program"]),
            &working_image,
        ),
        _ => task_in(&format!("t{i}"), &offer, shell("exit 2"), &working_image),
    });
    scheduler.launch(&offer, tasks.collect());
    for i in 0..12 {
        let name = format!("t{i}");
        let end = scheduler.wait_for_end(&name);
        assert_eq!(end["state"], "TASK_FAILED", "{end}");
        assert_eq!(scheduler.count_ends(&name), 1);
    }
    cluster.assert_nothing_left(&before);
}

//! Images that agents pull for tasks: registry logins, mirrors, local files, garbage collection while tasks start, and
//! images with very many layers.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use integration::client::post;
use integration::images::{Image, Layer, busybox};
use integration::process::{check_output, pdeathsig_command};
use integration::task::{shell, task_in};
use integration::{Cluster, Options, OrFail, Registry, Scheduler, eventually, needs};
use serde_json::{Value, json};

/// A task from an image with fields of `Image.Docker` and `Image` of its own.
fn with_image(id: &str, offer: &Value, name: &str, fields: impl FnOnce(&mut Value)) -> Value {
    let mut task = task_in(id, offer, shell("cat /secret 2>/dev/null; true"), name);
    fields(&mut task["container"]["mesos"]["image"]);
    task
}

/// Runs a task from an image to its end, and returns its last state and message.
#[track_caller]
fn run_to_end(
    scheduler: &mut Scheduler,
    id: &str,
    name: &str,
    fields: impl FnOnce(&mut Value),
) -> (String, String) {
    scheduler.start(|offer| with_image(id, offer, name, fields));
    let end = scheduler.wait_for_end(id);
    let text = |name: &str| end[name].as_str().unwrap_or_default().to_owned();
    (text("state"), text("message"))
}

#[track_caller]
fn assert_finishes(scheduler: &mut Scheduler, id: &str, name: &str) {
    let (state, message) = run_to_end(scheduler, id, name, |_| ());
    assert_eq!(state, "TASK_FINISHED", "{id}: {message}");
}

/// Sets `Image.Docker.config`: a secret that contains Docker's `config.json`.
fn login(registry: &Registry, user: &str, password: &str) -> impl Fn(&mut Value) + use<> {
    let auth = integration::registry::basic(user, password);
    let address = registry.address().to_string();
    let config = json!({"auths": {address: {"auth": auth}}}).to_string();
    move |image| {
        let data = STANDARD.encode(&config);
        image["docker"]["config"] = json!({"type": "VALUE", "value": {"data": data}});
    }
}

#[test]
#[ignore = "needs root"]
fn registry_credentials_are_not_shared_between_tasks() {
    needs!("docker-registry", "skopeo");
    let (registry, password) = Registry::with_password();
    let image = registry.push("private", &busybox().layer(Layer::new().file("secret", "treasure")));
    let mut cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    let right = login(&registry, integration::registry::USER, &password);
    let wrong = login(&registry, integration::registry::USER, "guessed");
    let refused = |(state, message): (String, String)| {
        assert_eq!(state, "TASK_FAILED", "{message}");
        assert!(message.contains("refuses access to private"), "{message}");
        assert!(!message.contains(&password), "{message}");
    };
    refused(run_to_end(&mut scheduler, "without", &image.name, |_| ()));
    refused(run_to_end(&mut scheduler, "wrong", &image.name, &wrong));
    let (state, message) = run_to_end(&mut scheduler, "right", &image.name, &right);
    assert_eq!(state, "TASK_FINISHED", "{message}");
    let sandbox = cluster.sandbox(scheduler.id(), "right");
    assert_eq!(std::fs::read_to_string(sandbox.join("stdout")).or_fail("its output"), "treasure");
    // The image is in the store now, by its tag and its digest, but tasks without the right login still can't use it.
    for (number, name) in [&image.name, &image.by_digest].into_iter().enumerate() {
        refused(run_to_end(&mut scheduler, &format!("cached-without-{number}"), name, |_| ()));
        refused(run_to_end(&mut scheduler, &format!("cached-wrong-{number}"), name, &wrong));
    }
    let before = registry.gets(&image.layers[1]);
    let (state, message) = run_to_end(&mut scheduler, "right-again", &image.name, &right);
    assert_eq!((state.as_str(), registry.gets(&image.layers[1])), ("TASK_FINISHED", before), "{message}");
    // The same is true for another framework and after a restart of the agent.
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    scheduler.send(json!({"type": "TEARDOWN"}));
    let mut other = cluster.scheduler();
    refused(run_to_end(&mut other, "other", &image.name, |_| ()));
    // No page, log or file that others can read contains the password.
    for path in ["/state", "/flags"] {
        let (master, agent) = (cluster.state(path).to_string(), cluster.agent_state(path).to_string());
        assert!(!master.contains(&password) && !agent.contains(&password), "{path}");
    }
    for log in ["master.log", "agent.log"] {
        let text = std::fs::read_to_string(cluster.path(log)).or_fail(log);
        assert!(!text.contains(&password), "{log}");
    }
}

#[test]
#[ignore = "needs root"]
fn mirrors_are_used_first_and_the_registry_when_they_fail() {
    needs!("docker-registry", "skopeo");
    let (mut mirror, upstream) = (Registry::start(), Registry::start());
    let image = busybox().layer(Layer::new().file("where", "the same"));
    let (expected_count, here) = (mirror.push("team/both", &image), upstream.push("team/both", &image));
    assert_eq!(expected_count.layers, here.layers);
    let only = upstream.push("team/only-upstream", &busybox().layer(Layer::new().file("x", "y"))).name;
    let later = upstream.push("team/later", &busybox().layer(Layer::new().file("z", "z"))).name;
    let flag = format!("--registry_mirrors={}=http://{}", upstream.address(), mirror.address());
    let cluster = Cluster::start_with(Options::default().agent(&flag));
    let mut scheduler = cluster.scheduler();
    assert_finishes(&mut scheduler, "mirrored", &here.name);
    for layer in &here.layers {
        assert_eq!((mirror.gets(layer), upstream.gets(layer)), (1, 0), "{layer}");
    }
    assert_finishes(&mut scheduler, "not-mirrored", &only);
    mirror.stop();
    assert_finishes(&mut scheduler, "mirror-down", &later);
}

#[test]
#[ignore = "needs root"]
fn local_images_must_be_in_allowed_directories() {
    needs!("skopeo");
    let mut cluster = Cluster::empty(Options::default());
    let (allowed, other) = (cluster.path("allowed"), cluster.path("other"));
    for dir in [&allowed, &other] {
        std::fs::create_dir_all(dir).or_fail(dir.display());
        busybox().layer(Layer::new().file("secret", "local")).write(&dir.join("layout"));
        let archive = format!("docker-archive:{}:local:v1", dir.join("image.tar").display());
        check_output(pdeathsig_command("skopeo").args([
            "copy",
            "--quiet",
            &format!("oci:{}:latest", dir.join("layout").display()),
            &archive,
        ]));
    }
    // A link that leads out of the allowed directory.
    std::os::unix::fs::symlink(&other, allowed.join("link")).or_fail("a link");
    let names = |dir: &Path| {
        [
            format!("oci:{}:latest", dir.join("layout").display()),
            format!("docker-archive:{}", dir.join("image.tar").display()),
            format!("docker-archive:{}:local:v1", dir.join("image.tar").display()),
        ]
    };
    cluster.options().agent.push(format!("--local_image_dirs={}", allowed.display()));
    cluster.options().agent.push(format!("--docker_registry={}", allowed.display()));
    cluster.options().agent.push("--cgroups_limit_swap".to_owned());
    cluster.start_master();
    cluster.start_agent();
    cluster.agent_id();
    let mut scheduler = cluster.scheduler();
    for (number, name) in names(&allowed).iter().enumerate() {
        assert_finishes(&mut scheduler, &format!("allowed-{number}"), name);
        let sandbox = cluster.sandbox(scheduler.id(), &format!("allowed-{number}"));
        assert_eq!(std::fs::read_to_string(sandbox.join("stdout")).or_fail("its output"), "local");
    }
    let dots = allowed.join("../other");
    for (number, name) in
        [names(&other), names(&dots), names(&allowed.join("link"))].iter().flatten().enumerate()
    {
        let (state, message) = run_to_end(&mut scheduler, &format!("refused-{number}"), name, |_| ());
        assert!(["TASK_FAILED", "TASK_ERROR"].contains(&state.as_str()), "{name}: {state} {message}");
        assert!(message.contains("local_image_dirs"), "{name}: {message}");
    }

    // Plain names are archives in the directory of --docker_registry, under the same rule.
    fs::copy(allowed.join("image.tar"), allowed.join("local:v1.tar")).or_fail("a copy");
    assert_finishes(&mut scheduler, "plain", "local:v1");
    for (id, name, why) in
        [("linked", "link/image", "local_image_dirs"), ("missing", "local:v2", "local:v2.tar")]
    {
        let (state, message) = run_to_end(&mut scheduler, id, name, |_| ());
        assert!(message.contains(why), "{name}: {state} {message}");
    }

    // Without the flag, local images may lie anywhere.
    cluster.kill_agent();
    cluster.options().agent.clear();
    cluster.start_agent();
    cluster.agent_id();
    for (number, name) in names(&other).iter().enumerate() {
        assert_finishes(&mut scheduler, &format!("anywhere-{number}"), name);
    }
}

/// Stops a thread when dropped, so also when a test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The agent never collects an image that a launch was given (threat I15): a shorter run of the long test in
/// images/tests.
#[test]
#[ignore = "needs root"]
fn gc_does_not_break_concurrent_launches_of_the_image() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let base = busybox();
    let shared = Layer::new().file("secret", "kept");
    let images = [
        registry.push("one", &base.layer(shared)),
        registry.push(
            "two",
            &busybox().layer(Layer::new().file("secret", "kept")).layer(Layer::new().file("b", "b")),
        ),
    ];
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    let (stop, agent) = (AtomicBool::new(false), cluster.agent());
    let pruned = std::thread::scope(|threads| {
        let pruning = threads.spawn(|| {
            let mut times = 0;
            while !stop.load(Ordering::Relaxed) {
                post(agent, "/api/v1", &json!({"type": "PRUNE_IMAGES"})).expect(200);
                times += 1;
            }
            times
        });
        let stop_guard = StopOnDrop(&stop);
        for round in 0..12 {
            let ids: Vec<String> = (0..4).map(|number| format!("t{round}-{number}")).collect();
            for (id, image) in ids.iter().zip(images.iter().cycle()) {
                scheduler.start(|offer| with_image(id, offer, &image.name, |_| ()));
            }
            for id in ids {
                let end = scheduler.wait_for_end(&id);
                assert_eq!(end["state"], "TASK_FINISHED", "{end}");
                let sandbox = cluster.sandbox(scheduler.id(), &id);
                assert_eq!(
                    std::fs::read_to_string(sandbox.join("stdout")).or_fail("its output"),
                    "kept",
                    "{id}"
                );
            }
        }
        drop(stop_guard);
        pruning.join().or_fail("pruning")
    });
    // So images were collected and pulled again.
    let pulls = registry.gets(&images[0].layers[0]);
    println!("{pruned} times pruned, {pulls} times pulled");
    assert!(pruned > 12 && pulls > 2, "{pruned} times pruned, {pulls} times pulled");
    let layers = cluster.work_dir().join("images/layers/sha256");
    // The layers of the last tasks are kept until their containers are cleaned up.
    eventually("no layer is left", || {
        post(agent, "/api/v1", &json!({"type": "PRUNE_IMAGES"})).expect(200);
        (std::fs::read_dir(&layers).or_fail("layers").count() == 0).then_some(())
    });
}

mod system {
    use super::*;

    /// More layers than one overlay can have on any kernel: the lowest ones are copied into one.
    #[test]
    #[ignore = "needs root"]
    fn image_with_520_layers_runs() {
        needs!();
        // Linux: OVL_MAX_STACK is 500.
        const LAYERS: usize = 520;
        let mut image: Image =
            busybox().layer(Layer::new().dir("t").file("t/first", "first").file("t/changed", "0"));
        for number in 1..LAYERS {
            let mut layer = Layer::new().file(&format!("t/{number}"), number.to_string());
            layer = layer.file("t/changed", number.to_string());
            if number % 10 == 0 {
                layer = layer.without(&format!("t/{}", number - 1));
            }
            if number == LAYERS - 1 {
                // Removes a file of a layer that was merged.
                layer = layer.without("t/5");
            }
            image = image.layer(layer);
        }
        // A local image, since pushing so many layers takes longer than the rest of the test.
        let cluster = Cluster::start();
        let layout = cluster.path("tall");
        image.write(&layout);
        let name = format!("oci:{}:latest", layout.display());
        let output = cluster.run_in_image(&name, "cat /t/first /t/changed; echo; ls /t | wc -l; for gone in 5 9; do test -e /t/$gone || echo gone; done; cat /t/8; echo x > /t/new && rm /t/1 && ls /t | wc -l");
        // One file of every ten layers is missing, and the one that the topmost layer removes.
        let expected_count = LAYERS - 1 - (LAYERS - 1) / 10 - 1 + 2;
        assert_eq!(output, format!("first{}\n{expected_count}\ngone\ngone\n8{expected_count}\n", LAYERS - 1));
        let layers = cluster.path("agent/images/layers/sha256");
        eventually("all layers are sealed", || {
            let mut layers = fs::read_dir(&layers).ok()?.flatten();
            layers.all(|layer| layer.path().join("seal").exists()).then_some(())
        });
        let before = cluster.inventory();
        // Nothing stays behind: the overlay is unmounted, and another container gets a fresh one.
        assert_eq!(cluster.run_in_image(&name, "test ! -e /t/new && cat /t/1"), "1");
        cluster.assert_nothing_left(&before);
    }
}

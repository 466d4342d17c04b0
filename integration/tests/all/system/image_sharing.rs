//! Agents that get images from each other: with parents that fail, and with a registry that is down.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use integration::client::{Next, Request};
use integration::images::{Image, Layer, Packing, busybox};
use integration::registry::{USER, basic};
use integration::task::{shell, task_in};
use integration::{
    Cluster, Marathon, Options, OrFail, Proxy, Registry, Scheduler, eventually, needs, within,
};
use serde_json::{Value, json};

const MB: usize = 1_000_000;
const MARKER: &str = "the middle of the layer";

/// A master with agents on this host, whose host names are `a0`, `a1` and so on.
struct Swarm {
    agents: Vec<Cluster>,
    master: Cluster,
}

impl Swarm {
    fn start(agents: usize, options: Options) -> Swarm {
        needs!("docker-registry", "skopeo");
        let mut master = Cluster::empty(options);
        master.start_master();
        let mut swarm = Swarm { agents: Vec::new(), master };
        (0..agents).for_each(|_| swarm.add_agent(Options::default()));
        swarm
    }

    fn add_agent(&mut self, options: Options) {
        let options = options.agent(&format!("--hostname=a{}", self.agents.len()));
        let mut agent = Cluster::empty(Options { leader_address: Some(self.master.master()), ..options });
        agent.start_agent();
        self.agents.push(agent);
    }

    fn metric(&self, agent: usize, name: &str) -> usize {
        let value =
            self.agents[agent].agent_state("/metrics/snapshot")[format!("tepui/images/{name}")].as_f64();
        value.or_fail(name).to_string().parse().or_fail(name)
    }

    /// Waits until an agent has reported its first image, which it does together with measuring its cache.
    fn wait_until_shared(&self, agent: usize) {
        eventually("the agent offers its image", || {
            (self.metric(agent, "blob_cache_bytes") > 0).then_some(())
        });
    }

    fn cached_blob(&self, agent: usize, digest: &str) -> Option<PathBuf> {
        let layers = fs::read_dir(self.agents[agent].work_dir().join("images/layers/sha256")).ok()?;
        let name = digest.replace("sha256:", "blob-");
        layers.flatten().map(|layer| layer.path().join(&name)).find(|path| path.exists())
    }
}

/// Launches tasks on chosen agents.
struct Launcher {
    scheduler: Scheduler,
    offers: Vec<Value>,
}

impl Launcher {
    fn new(swarm: &Swarm) -> Launcher {
        Launcher { scheduler: swarm.master.scheduler(), offers: Vec::new() }
    }

    /// `fields` changes the task's `Image`.
    fn launch(&mut self, id: &str, agent: usize, image: &str, fields: impl FnOnce(&mut Value)) {
        let offer = loop {
            match self.offers.iter().position(|offer| offer["hostname"] == format!("a{agent}")) {
                Some(found) => break self.offers.remove(found),
                None => self.offers.push(self.scheduler.offer()),
            }
        };
        let mut task = task_in(id, &offer, shell("test -s /data"), image);
        fields(&mut task["container"]["mesos"]["image"]);
        self.scheduler.launch(&offer, vec![task]);
    }

    #[track_caller]
    fn expect_end(&mut self, id: &str, state: &str, words: &str) {
        // A pull retries a registry that is down for almost the default timeout.
        within(Duration::from_secs(90), format!("the end of {id}"), || {
            while let Next::Record(_) = self.scheduler.next(Duration::ZERO) {}
            (self.scheduler.count_ends(id) > 0).then_some(())
        });
        let end = self.scheduler.wait_for_end(id);
        assert!(
            end["state"] == state && end["message"].as_str().unwrap_or_default().contains(words),
            "{end}"
        );
    }

    #[track_caller]
    fn run(&mut self, id: &str, agent: usize, image: &str, fields: impl FnOnce(&mut Value)) {
        self.launch(id, agent, image, fields);
        self.expect_end(id, "TASK_FINISHED", "");
    }
}

/// Busybox of about 1 MB, and an uncompressed layer of 4 MB with a marker in the middle.
fn image() -> Image {
    let half = "x".repeat(2 * MB);
    // Twice, since a proxy finds it only within one read.
    busybox().layer(Layer::new().packed(Packing::Plain).file("data", format!("{half}{MARKER}{MARKER}{half}")))
}

fn login(registry: &Registry, password: &str) -> impl Fn(&mut Value) + use<> {
    let config = json!({"auths": {registry.address().to_string(): {"auth": basic(USER, password)}}});
    let data = STANDARD.encode(config.to_string());
    move |image| image["docker"]["config"] = json!({"type": "VALUE", "value": {"data": data}})
}

#[test]
#[ignore = "needs root"]
fn children_resume_when_their_parent_dies_in_the_middle_of_a_layer() {
    let mut swarm = Swarm::start(3, Options::default());
    let registry = Registry::start();
    registry.push("web", &image());
    let proxy = Proxy::to(registry.address());
    let name = format!("{}/web", proxy.address());
    proxy.stall_at(MARKER.as_bytes());
    let mut launcher = Launcher::new(&swarm);
    launcher.launch("parent", 0, &name, |_| ());
    eventually("half of the layer is sent", || proxy.is_stalled().then_some(()));
    proxy.stall_open();
    proxy.release();
    for agent in [1, 2] {
        launcher.launch(&format!("child-{agent}"), agent, &name, |_| ());
        eventually("the child follows the download", || {
            (swarm.metric(agent, "bytes_from_agents") > 19 * MB / 10).then_some(())
        });
    }
    swarm.agents[0].kill_agent();
    launcher.expect_end("child-1", "TASK_FINISHED", "");
    launcher.expect_end("child-2", "TASK_FINISHED", "");
    let rest = swarm.metric(1, "bytes_from_registries");
    assert!((2 * MB..4 * MB).contains(&rest), "{rest} bytes");
    assert_eq!(swarm.metric(2, "bytes_from_registries"), 0);
    let requests = registry.requests();
    assert_eq!(requests.iter().filter(|line| line.starts_with("GET /v2/web/manifests/")).count(), 1);
}

#[test]
#[ignore = "needs root"]
fn corrupt_peer_blob_is_removed_and_retried() {
    let swarm = Swarm::start(2, Options::default());
    let registry = Registry::start();
    let pushed = registry.push("web", &image());
    let mut launcher = Launcher::new(&swarm);
    launcher.run("first", 0, &pushed.name, |_| ());
    swarm.wait_until_shared(0);
    let layer = &pushed.layers[1];
    let (_, digest) = pushed.by_digest.split_once('@').or_fail("a digest");
    let path = format!("/images/{digest}/blobs/{layer}?repository={}/web", registry.address());
    for request in
        [Request::new("GET", &path), Request::new("GET", &path).header("Tepui-Ticket", "00".repeat(32))]
    {
        request.send(swarm.agents[0].agent()).or_fail(&path).expect(403);
    }

    let blob = swarm.cached_blob(0, layer).or_fail("the cached blob");
    let mut content = fs::read(&blob).or_fail("reading the blob");
    content[MB] = b'y';
    fs::write(&blob, content).or_fail("damaging the blob");
    launcher.run("second", 1, &pushed.name, |_| ());
    assert!(swarm.metric(1, "bytes_from_agents") > 4 * MB);
    eventually("only the damaged layer is downloaded again", || {
        ((registry.gets(&pushed.layers[0]), registry.gets(layer)) == (1, 2)).then_some(())
    });
    eventually("the parent has removed the blob", || (!blob.exists()).then_some(()));
}

#[test]
#[ignore = "needs root"]
fn an_app_scales_onto_a_new_agent_while_the_registry_is_down() {
    let mut swarm = Swarm::start(1, Options::default());
    let mut registry = Registry::start();
    let pushed = registry.push("web", &image());
    let marathon = Marathon::start(&swarm.master, &[]);
    let app = json!({
        "id": "web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 32, "instances": 1,
        "constraints": [["hostname", "UNIQUE"]],
        "container": {"type": "MESOS", "docker": {"image": pushed.name}},
    });
    marathon.send("POST", "/v2/apps", &app).expect(201);
    marathon.wait_running("web", 1);
    swarm.wait_until_shared(0);
    registry.stop();
    swarm.add_agent(Options::default().agent("--image_blob_cache=0"));
    marathon.send("PUT", "/v2/apps/web", &json!({"instances": 2})).expect(200);
    marathon.wait_running("web", 2);
    assert_eq!(swarm.metric(1, "bytes_from_agents"), swarm.metric(0, "bytes_from_registries"));
    assert_eq!(swarm.cached_blob(1, &pushed.layers[1]), None);
    assert!(swarm.agents[1].agent_process().log().contains("using the digest that agent a0 resolved"));
}

#[test]
#[ignore = "needs root"]
fn a_private_image_goes_only_to_tasks_with_its_credentials() {
    let mut swarm = Swarm::start(2, Options::default());
    let (mut registry, password) = Registry::with_password();
    let pushed = registry.push("private", &image());
    let right = login(&registry, &password);
    let wrong = login(&registry, "mistyped");
    let mut launcher = Launcher::new(&swarm);
    launcher.run("first", 0, &pushed.name, &right);
    swarm.wait_until_shared(0);
    launcher.launch("without", 1, &pushed.name, |_| ());
    launcher.launch("wrong", 1, &pushed.by_digest, &wrong);
    for id in ["without", "wrong"] {
        launcher.expect_end(id, "TASK_FAILED", "refuses access to private");
    }

    // A new leader knows nothing but what the agents report.
    registry.stop();
    launcher.scheduler.send(json!({"type": "TEARDOWN"}));
    swarm.master.kill_master();
    swarm.master.start_master();
    let mut launcher = Launcher::new(&swarm);
    launcher.launch("down-without", 1, &pushed.name, |_| ());
    launcher.launch("down-by-digest", 1, &pushed.by_digest, |_| ());
    launcher.launch("down-wrong", 1, &pushed.name, &wrong);
    launcher.launch("down-forced", 1, &pushed.name, |image| {
        right(image);
        image["cached"] = false.into();
    });
    for id in ["down-without", "down-by-digest", "down-wrong", "down-forced"] {
        launcher.expect_end(id, "TASK_FAILED", "cannot reach registry");
    }
    assert_eq!(swarm.metric(0, "bytes_to_agents"), 0);
    launcher.run("down-right", 1, &pushed.name, &right);

    registry.resume();
    launcher.launch("stored-without", 1, &pushed.name, |_| ());
    launcher.expect_end("stored-without", "TASK_FAILED", "refuses access to private");
}

/// Rewrites an agent's image records as a release without grants has left them.
fn remove_app_grants(agent: &Cluster) {
    for file in fs::read_dir(agent.work_dir().join("images/names")).or_fail("the records").flatten() {
        let mut record: Value =
            serde_json::from_slice(&fs::read(file.path()).or_fail("a record")).or_fail("JSON");
        record.as_object_mut().or_fail("an object").remove("app_grants");
        fs::write(file.path(), record.to_string()).or_fail("rewriting a record");
    }
}

#[test]
#[ignore = "needs root"]
fn an_app_keeps_its_image_from_before_an_upgrade_until_the_logout() {
    let mut swarm = Swarm::start(1, Options::default());
    let (registry, password) = Registry::with_password();
    let pushed = registry.push("private", &image());
    let address = registry.address().to_string();
    let log_in = |master: &Cluster, password: &str| {
        let file = master.path("config.json");
        let config = json!({"auths": {address.as_str(): {"auth": basic(USER, password)}}});
        fs::write(&file, config.to_string()).or_fail("writing the credentials");
        let from_file = format!("--from_file={}", file.display());
        master.cli(&["image", "login", &address, "--path=/shop", &from_file]).wait().expect(0);
    };
    log_in(&swarm.master, &password);
    let marathon = Marathon::start(&swarm.master, &[]);
    let app = json!({
        "id": "shop/web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 32, "instances": 1,
        "constraints": [["hostname", "UNIQUE"]],
        "container": {"type": "MESOS", "docker": {"image": pushed.name}},
    });
    marathon.send("POST", "/v2/apps", &app).expect(201);
    marathon.wait_running("shop/web", 1);

    swarm.agents[0].kill_agent();
    remove_app_grants(&swarm.agents[0]);
    swarm.agents[0].start_agent();
    log_in(&swarm.master, "expired");
    swarm.add_agent(Options::default());
    marathon.send("PUT", "/v2/apps/shop/web?force=true", &json!({"instances": 2})).expect(200);
    marathon.wait_running("shop/web", 2);
    assert_eq!(swarm.metric(1, "bytes_from_registries"), 0);

    let pull =
        |agent: &str, path: &str| swarm.master.cli(&["image", "pull", &pushed.by_digest, agent, path]).wait();
    let assert_refused = |path: &str| {
        for agent in ["--agents=a0", "--agents=a1"] {
            let refused = pull(agent, path).expect(1);
            let output = format!("{}{}", refused.stdout, refused.stderr);
            assert!(output.contains("refuses access to private"), "{output}");
        }
    };
    pull("--agents=all", "--path=/shop/web").expect(0);
    assert_refused("--path=/shop/other");
    swarm.master.cli(&["image", "logout", &address, "--path=/shop"]).wait().expect(0);
    assert_refused("--path=/shop/web");
}

#[test]
#[ignore = "needs root"]
fn the_master_can_restrict_sharing_to_digests_or_turn_it_off() {
    let mut registry = Registry::start();
    let pushed = registry.push("web", &image());
    let off = Swarm::start(1, Options::default().master("--image_sharing=none"));
    Launcher::new(&off).run("first", 0, &pushed.name, |_| ());
    assert_eq!(off.cached_blob(0, &pushed.layers[1]), None);

    let swarm = Swarm::start(2, Options::default().master("--image_sharing=digests"));
    let mut launcher = Launcher::new(&swarm);
    launcher.run("first", 0, &pushed.name, |_| ());
    swarm.wait_until_shared(0);
    registry.stop();
    launcher.run("by-digest", 1, &pushed.by_digest, |_| ());
    launcher.launch("by-tag", 1, &pushed.name, |_| ());
    launcher.expect_end("by-tag", "TASK_FAILED", "cannot reach registry");
}

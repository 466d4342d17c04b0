//! Benchmark: eight agents pull an image of 50 MB at once from a registry at 100 Mbit/s, compared with one agent alone.
//! Also measures what sharing costs a single pull from a fast registry. The stores are on a tmpfs, since all agents
//! would otherwise share one disk.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::client::post;
use integration::images::{Image, Layer};
use integration::{Cluster, Options, Proxy, Registry};
use model::image_pull::{ALL_AGENTS, PullResponse, PullState, ROUTE};
use model::random::SeededRng;
use serde_json::json;

use crate::cluster::wait_until;
use crate::figures::{Figures, Limits, millis, percentile};

const AGENTS: usize = 8;
const IMAGE_BYTES: usize = 50_000_000;
/// 100 Mbit/s. The image has one layer, because the proxy limits each connection.
const BYTES_PER_SECOND: u64 = 12_500_000;
const SINGLE_ROUNDS: usize = 15;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub fn run(figures: &mut Figures) -> Result<()> {
    let registry = Registry::start();
    let mut random = SeededRng::new(1);
    let content: Vec<u8> = (0..IMAGE_BYTES / 8).flat_map(|_| random.next_u64().to_le_bytes()).collect();
    let pushed = registry.push("rollout", &Image::of(Layer::new().file("data", content)));
    let blob_bytes = std::fs::metadata(registry.blob(&pushed.layers[0]))?.len();

    let proxy = Proxy::to(registry.address());
    proxy.slow_down(BYTES_PER_SECOND);
    let throttled = format!("{}/rollout", proxy.address());
    let manifest_gets =
        || registry.requests().iter().filter(|it| it.starts_with("GET /v2/rollout/manifests/")).count();

    let alone = pull(1, "all", &throttled)?;
    let bytes_before = proxy.passed();
    let gets_before = manifest_gets();
    let last = pull(AGENTS, "all", &throttled)?;
    let sent = (proxy.passed() - bytes_before) as f64 / blob_bytes as f64;

    figures.note("rollout of 50 MB at 100 Mbit/s: one agent alone", &millis(alone));
    figures.note("rollout of 50 MB at 100 Mbit/s: the last of eight agents", &millis(last));
    figures.at_most(
        "rollout: ratio to one agent alone",
        last.as_secs_f64() / alone.as_secs_f64(),
        Limits { aim: 1.15, bound: 1.5 },
    );
    figures.size("rollout: bytes from the registry, in images", sent, "", 1.1);
    figures.size("rollout: GETs of the manifest", (manifest_gets() - gets_before) as f64, "", 1.0);

    let mut with = Vec::new();
    let mut without = Vec::new();
    for _ in 0..SINGLE_ROUNDS {
        with.push(pull(1, "all", &pushed.name)?);
        without.push(pull(1, "none", &pushed.name)?);
    }

    let with = percentile(&with, 50);
    let without = percentile(&without, 50);
    figures.note("single pull of 50 MB, unthrottled: with sharing", &millis(with));
    figures.note("single pull of 50 MB, unthrottled: without", &millis(without));
    figures.at_most(
        "single pull: ratio to no sharing",
        with.as_secs_f64() / without.as_secs_f64(),
        Limits { aim: 1.05, bound: 1.3 },
    );
    Ok(())
}

/// Starts a new cluster, and measures the time until all its agents have pulled the image.
fn pull(agents: usize, sharing: &str, image: &str) -> Result<Duration> {
    let stores = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/dev/shm")?;
    let mut master = Cluster::empty(Options::default().master(&format!("--image_sharing={sharing}")));
    master.start_master();

    let start_agent = |number: usize| {
        let store = format!("--docker_store_dir={}/{number}", stores.path().display());
        let options = Options { leader_address: Some(master.master()), ..Options::default() };
        let mut agent = Cluster::empty(options.agent(&store));
        agent.start_agent();
        agent
    };
    let _agents: Vec<Cluster> = (0..agents).map(start_agent).collect();
    wait_until("the agents are registered", || {
        master.state("/slaves")["slaves"].as_array().is_some_and(|all| all.len() == agents)
    })?;

    let start = Instant::now();
    let mut waiting = vec![ALL_AGENTS.to_owned()];
    while !waiting.is_empty() {
        std::thread::park_timeout(POLL_INTERVAL);
        let request = json!({"image": image, "path": "/", "agents": waiting});
        let response: PullResponse =
            serde_json::from_value(post(master.master(), ROUTE, &request).expect(200).json())?;

        waiting.clear();
        for agent in response.agents.into_iter().filter(|agent| agent.state != PullState::Present) {
            ensure!(agent.state == PullState::Pulling, "{}: {}", agent.hostname, agent.message);
            waiting.push(agent.id);
        }
    }
    Ok(start.elapsed())
}

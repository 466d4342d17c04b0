//! Benchmark of the first deploy of a built image of Debian with Python, over a slow link and on loopback. The peer is the
//! last release, as both CLI and server.
//!
//! `TEST_RELEASED_BIN` and `TEPUI_BIN` replace the release's binary and the one under test. Both must be optimised.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::FreshHost;
use integration::images::debian;
use integration::network::Network;

use crate::cluster::{tepui_binary, wait_until};
use crate::figures::{Figures, Limits, millis, percentile};
use crate::release::released_binary;

const DEPLOY_TIMEOUT: Duration = Duration::from_secs(300);
const DOCKERFILE: &str = r#"FROM localhost/python
COPY answer /
CMD ["/bin/sleep", "9999"]
"#;
/// Adds this host's Python to the layout in `debian`. That has no history, so buildah builds on it only if it is squashed.
const BUILD_BASE: &str = "set -e; mkdir base; tar -cf base/python.tar /usr/bin/python3* /usr/lib/python3.*
    buildah tag $(buildah pull --quiet oci:debian:latest) localhost/debian
    printf 'FROM localhost/debian\\nADD python.tar /\\n' >base/Dockerfile
    buildah build --squash --format=docker --tag=localhost/python base";

/// The connection between CLI and server.
struct Link {
    name: &'static str,
    /// The upload rate as `tc` spells it. Without one, CLI and server share a host's network.
    rate: Option<&'static str>,
    rounds: usize,
}

const LINKS: [Link; 2] = [
    Link { name: "20 Mbit/s", rate: Some("20mbit"), rounds: 1 },
    Link { name: "loopback", rate: None, rounds: 5 },
];
const LIMITS: Limits = Limits { aim: 1.1, bound: 1.25 };

pub fn run(figures: &mut Figures) -> Result<()> {
    let programs = [tepui_binary()?, released_binary()?];
    let storage = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    build_base(storage.path());
    for link in &LINKS {
        let mut samples: [Vec<Duration>; 2] = Default::default();
        for _ in 0..link.rounds {
            for (times, program) in samples.iter_mut().zip(&programs) {
                times.push(deploy(program, link, storage.path())?);
            }
        }
        let [ours, released] = samples.map(|times| percentile(&times, 50));
        let what = format!("first deploy, {}", link.name);
        figures.note(&what, &format!("{}; the release: {}", millis(ours), millis(released)));
        figures.at_most(&format!("{what}: ratio to the release"), ours.div_duration_f64(released), LIMITS);
    }
    Ok(())
}

/// Boots the user's machine, whose buildah keeps its images in `storage`.
fn boot_laptop(network: &Network, storage: &Path) -> FreshHost {
    let laptop = FreshHost::boot(network.host(0), "laptop");
    laptop.run(&format!(
        "mkdir -p /var/lib/containers && mount --bind '{}' /var/lib/containers",
        storage.display()
    ));
    laptop
}

fn build_base(storage: &Path) {
    // This may need the package mirror, which the test hosts can't reach.
    let layout = debian();
    let network = Network::with_hosts(1);
    let laptop = boot_laptop(&network, storage);
    laptop.run(&format!("cp -r '{}' debian", layout.display()));
    laptop.spawn(BUILD_BASE).wait_within(DEPLOY_TIMEOUT).expect(0);
}

/// Starts a new cluster, and returns how long `apply` takes to build, push and start the service.
fn deploy(program: &Path, link: &Link, storage: &Path) -> Result<Duration> {
    let network = Network::with_hosts(2);
    let laptop = boot_laptop(&network, storage);
    let mut host = FreshHost::boot(network.host(usize::from(link.rate.is_some())), "bench");
    laptop.install(program);
    host.install(program);

    let server = host.start("tepui server --agent");
    wait_until("the login", || {
        let printed = server.stdout();
        let token = printed.split_whitespace().find(|word| word.starts_with("--join=tepui-user@"));
        token.is_some_and(|token| laptop.try_run(&format!("tepui login {token}")).code == 0)
    })?;
    wait_until("the agent", || laptop.try_run("tepui run -- true").code == 0)?;

    // No round finds its last layer in the builder's cache.
    let answer = laptop.run("mkdir app && date +%s.%N | tee app/answer");
    fs::write(laptop.path("app/Dockerfile"), DOCKERFILE)?;
    fs::write(laptop.path("app/compose.yaml"), "services: {web: {build: .}}")?;
    if let Some(rate) = link.rate {
        laptop.network.shell(&format!("tc qdisc add dev eth0 root tbf rate {rate} burst 32kb latency 100ms"));
    }

    // No round pays for writing back the files of the one before.
    rustix::fs::sync();
    let began = Instant::now();
    let applied = laptop.spawn("tepui apply -f app --builder=buildah").wait_within(DEPLOY_TIMEOUT);
    let time = began.elapsed();

    ensure!(applied.code == 0, "apply has failed: {}", applied.stderr);
    ensure!(laptop.run("tepui exec /app/web /bin/cat /answer") == answer, "the service runs another image");
    Ok(time)
}

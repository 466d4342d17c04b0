//! Random networks and the spellings of a mount, on two agents that don't see the client's projects.
//!
//! `NETWORK_SEED` is the seed of the first random project, and `NETWORK_SEEDS` their number.

use std::env;

use integration::OrFail;
use integration::docker::Docker;

use super::{Comparison, DOCKER_HOST};

/// This seed and the next two have internal networks, the default network, and services in two networks.
const FIRST_SEED: u64 = 3;

fn seeds() -> String {
    let number = |name: &str| env::var(name).ok().map(|text| text.parse::<u64>().or_fail(name));
    let first = number("NETWORK_SEED").unwrap_or(FIRST_SEED);
    let count = number("NETWORK_SEEDS").unwrap_or_else(|| testkit::rounds(3, 40));
    let seeds: Vec<String> = (first..first + count).map(|seed| seed.to_string()).collect();
    seeds.join(" ")
}

#[test]
#[ignore = "needs root, Docker, current Docker"]
fn networks_and_mount_sources_mean_the_same_as_under_docker() {
    let cluster = Comparison::start(2, &[]);
    let Comparison { hosts, registry, site } = &cluster;
    let projects = site.user.path("tepui");
    site.user.run("mkdir tepui");
    for host in hosts {
        host.run(&format!("mount -t tmpfs tmpfs '{}'", projects.display()));
    }

    // `volume.subpath` needs Docker 26.
    let docker = Docker::start_current(&site.network.host(DOCKER_HOST), &["--insecure-registry", registry]);
    let agents = format!("{} {}", hosts[0].network.ip, hosts[1].network.ip);
    cluster.compare(&docker, "networks", &format!("SEEDS='{}' AGENTS='{agents}'", seeds()));
    cluster.compare(&docker, "mounts", "");
}

//! The differential test: the scenarios in `integration/docker` run on Debian's Docker and on `tepui server --agent` at
//! the same time, and must observe the same. Only what `differences.txt` lists may differ.
//!
//! Docker is unpacked into `target/`, and runs only in a sandbox. `NETWORK_SEED` and `NETWORK_SEEDS` choose the random
//! networks: `make test-applications` compares 3 projects, and `make soak` 40.

mod addresses;
mod binds;
mod generated;
mod images;
mod networks_and_mounts;
mod one_host;
mod seccomp;
mod shared_ports;
mod sharing;
mod shop;
mod volumes;

use std::fs;

use integration::docker::{Docker, assert_same_observations, scripts};
use integration::images::{Image, busybox};
use integration::{FreshHost, OrFail, needs};

use crate::server::site::{Site, Size, start_first_server};

const DOCKER_HOST: usize = 7;
const SCENARIO_SECONDS: u64 = 600;
const OBSERVATION_SECONDS: u64 = 60;

fn agent_flags(registry: &str) -> String {
    format!("--insecure_registries={registry} '--resources=cpus:8;mem:8192'")
}

/// A laptop with a registry, and a cluster whose first host is its server.
struct Comparison {
    hosts: Vec<FreshHost>,
    registry: String,
    site: Site,
}

impl Comparison {
    #[track_caller]
    fn start(agents: usize, images: &[(&str, Image)]) -> Comparison {
        needs!("docker-registry", "skopeo", "iptables");
        let mut site = Site::new();
        let registry = format!("{}:5000", site.user.network.ip);
        let storage = "{filesystem: {rootdirectory: registry}}";
        let settings = format!("{{version: 0.1, storage: {storage}, http: {{addr: '{registry}'}}}}");
        fs::write(site.user.path("registry.yml"), settings).or_fail("registry.yml");
        site.user.start("docker-registry serve registry.yml >registry.log 2>&1");

        let flags = agent_flags(&registry);
        let mut hosts = vec![site.host(1)];
        let printed = start_first_server(&mut hosts[0], &format!("tepui server --agent {flags}"));
        hosts
            .extend((2..=agents).map(|number| site.host_with(number, &format!("{} {flags}", printed.agent))));
        busybox().write(&site.user.path("images/busybox"));
        for (name, image) in images {
            image.write(&site.user.path(&format!("images/{name}")));
        }
        site.user.run(&printed.login);
        site.wait_until_healthy(Size { servers: 1, agents });
        site.wait_for(&format!("curl {registry}/v2/"), |output| output.code == 0);
        Comparison { hosts, registry, site }
    }

    /// Starts Docker, and compares a scenario with it.
    #[track_caller]
    fn run(&self, scenario: &str, variables: &str) {
        self.compare(&self.start_docker(), scenario, variables);
    }

    #[track_caller]
    fn start_docker(&self) -> Docker {
        Docker::start(&self.site.network.host(DOCKER_HOST), &["--insecure-registry", &self.registry])
    }

    /// Runs a scenario on both sides, each in a copy of its directory, with additional variables.
    #[track_caller]
    fn compare(&self, docker: &Docker, scenario: &str, variables: &str) {
        let Comparison { hosts, registry, site } = self;
        let docker_host = site.network.host(DOCKER_HOST);
        let sides = [
            ("docker", docker.compose_words().join(" "), docker_host.ip),
            ("tepui", "tepui compose".to_owned(), hosts[0].network.ip),
        ];
        let patience = testkit::timeout_secs(OBSERVATION_SECONDS).as_secs();
        let runs = sides.map(|(side, compose, host)| {
            site.user.spawn(&format!(
                "cp -rT '{}' {side} && cd {side}/{scenario} && COMPOSE='{compose}' HOST={host} IMAGES=$HOME/images \
                 REGISTRY={registry}/{side} PATIENCE={patience} {variables} ./steps.sh",
                scripts().display()
            ))
        });
        let [theirs, ours] = runs.map(|run| run.wait_within(testkit::timeout_secs(SCENARIO_SECONDS)));
        assert_same_observations(scenario, theirs, &ours);
    }
}

#[test]
#[ignore = "needs root, Docker"]
fn compose_keys_have_the_same_effects_as_under_docker() {
    let comparison = Comparison::start(1, &[("declaring", images::declaring("1"))]);
    let docker = comparison.start_docker();

    let script = scripts().join("keys/host.sh");
    let command =
        |side: &str| format!("'{}' '{}'", script.display(), comparison.site.user.path(side).display());
    docker.start_on_host(&command("docker"));
    let host = comparison.hosts[0].spawn(&command("tepui"));

    comparison.compare(&docker, "keys", "");
    assert_eq!(host.wait().code, 0);
}

#[test]
#[ignore = "needs root, Docker"]
fn crashes_edits_and_compose_commands_have_the_same_effects_as_under_docker() {
    let images = [("declaring", images::declaring("1")), ("declaring-2", images::declaring("2"))];
    Comparison::start(1, &images).run("lifecycle", "");
}

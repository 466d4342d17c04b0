//! Generated projects and commands, on Docker and on clusters of one and two agents. `integration/docker/generated`
//! makes, compares and shrinks them.
//!
//! `COMPOSE_SEED` and `COMPOSE_SEEDS` give the first seed and the number of seeds, as in
//! `COMPOSE_SEED=17 COMPOSE_SEEDS=1 make test-system ONLY='test(ten_generated)'`.

use std::env;

use integration::docker::{Docker, scripts};
use integration::{OrFail, needs};
use serde_json::Value;

use super::{Comparison, DOCKER_HOST, OBSERVATION_SECONDS, agent_flags};
use crate::server::site::start_first_server;

/// A last resort: the comparison has timeouts of its own.
const SECONDS_PER_SEED: u64 = 900;

#[track_caller]
fn compare(first: u64, count: u64) {
    needs!("python3");
    let number = |name: &str| env::var(name).ok().map(|text| text.parse::<u64>().or_fail(name));
    let (first, count) = (number("COMPOSE_SEED").unwrap_or(first), number("COMPOSE_SEEDS").unwrap_or(count));
    let single = Comparison::start(1, &[]);
    let Comparison { hosts, registry, site } = &single;

    let mut server = site.host(2);
    let printed = start_first_server(&mut server, &format!("tepui server --agent {}", agent_flags(registry)));
    let agent = site.host_with(3, &format!("{} {}", printed.agent, agent_flags(registry)));
    let second_user = format!("env HOME={}", site.user.path("second").display());
    site.user.run(&format!("mkdir second cases && {second_user} {}", printed.login));
    site.wait_for(&format!("{second_user} tepui status --json"), |output| {
        let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        output.code == 0 && status["agents"]["ready"] == 2
    });

    let docker_host = site.network.host(DOCKER_HOST);
    let name_server = format!("--dns={}", site.user.network.ip);
    let networks = "--default-address-pool=base=172.20.0.0/16,size=24";
    let docker = Docker::start(&docker_host, &["--insecure-registry", registry, &name_server, networks]);

    let run = site.user.spawn(&format!(
        "PYTHONPATH='{}' python3 -B -m generated $(seq {first} {}) --registry={registry} --directory=cases \
         --patience={} --docker {} '{}' --tepui {} 'tepui compose' --tepui {},{} '{second_user} tepui compose'",
        scripts().display(),
        first + count - 1,
        testkit::timeout_secs(OBSERVATION_SECONDS).as_secs(),
        docker_host.ip,
        docker.compose_words().join(" "),
        hosts[0].network.ip,
        server.network.ip,
        agent.network.ip,
    ));
    let output = run.wait_within(testkit::timeout_secs(count * SECONDS_PER_SEED));
    println!("{}{}", output.stdout, output.stderr);
    assert_eq!(output.code, 0, "the cases above differ, or could not be compared");
}

#[test]
#[ignore = "needs root, Docker"]
fn ten_generated_projects_behave_as_under_docker() {
    compare(1, 10);
}

#[test]
#[ignore = "needs root, Docker"]
fn many_generated_projects_behave_as_under_docker() {
    compare(9001, 300);
}

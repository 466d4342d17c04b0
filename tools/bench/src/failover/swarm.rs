//! The same power cut in Docker's Swarm mode, with three managers. Its routing mesh needs IPVS, which some kernels lack. So the
//! site publishes its port on its own host, and the time ends when any survivor answers.

use std::time::Duration;

use integration::client::Request;
use integration::docker::{Docker, is_installed};
use integration::{FreshHost, Host, Network, Registry, within};

use super::dead_host::{COMMAND, TIMEOUT, await_success, cut_off, site_image};
use crate::figures::Figures;

const PORT: u16 = 8080;

pub(super) fn run(figures: &Figures) {
    if !is_installed() {
        return figures.note("power cut in Swarm", "skipped; install micromamba for deps.sh");
    }

    for (name, is_leader) in [("follower", false), ("leader", true)] {
        let outage = measure(is_leader);
        figures
            .note(&format!("Swarm: power cut of a {name}, to its site's answer"), &format!("{outage:.1?}"));
    }
}

fn answers(host: &Host) -> bool {
    let reply = Request::new("GET", "/").timeout(Duration::from_secs(1)).send(host.socket(PORT));
    reply.is_ok_and(|reply| reply.status == 200)
}

fn measure(is_leader: bool) -> Duration {
    let network = Network::with_hosts(4);
    let user = FreshHost::boot(network.host(0), "user");
    let registry = Registry::start_at(user.network.socket(5000));
    let image = registry.push("site", &site_image()).name;

    let hosts = [1, 2, 3].map(|number| network.host(number));
    let insecure = format!("--insecure-registry={}", registry.address());
    let daemons = hosts.each_ref().map(|host| Docker::start(host, &[&insecure]));
    let docker = |index: usize, line: &str| {
        await_success(&user, &format!("env {} docker {line}", daemons[index].variables()))
    };

    docker(0, &format!("swarm init --advertise-addr={}", hosts[0].ip));
    let token = docker(0, "swarm join-token -q manager");
    for index in [1, 2] {
        docker(index, &format!("swarm join --token={} {}:2377", token.trim(), hosts[0].ip));
    }
    let nodes = [0, 1, 2].map(|index| {
        docker(index, &format!("pull {image}"));
        docker(index, "info --format '{{.Swarm.NodeID}}'")
    });

    // The first manager leads.
    let victim = usize::from(!is_leader);
    let survivors = [1 - victim, 2];
    let set_survivors = |availability: &str| {
        for index in survivors {
            docker(0, &format!("node update --availability={availability} {}", nodes[index].trim()));
        }
    };
    set_survivors("pause");
    docker(0, &format!("service create -d --publish=mode=host,published={PORT},target=80 {image} {COMMAND}"));
    within(TIMEOUT, "Swarm's site answers", || answers(&hosts[victim]).then_some(()));
    set_survivors("active");

    let death = cut_off(&hosts[victim]);
    within(TIMEOUT, "Swarm's site answers again", || {
        survivors.iter().any(|index| answers(&hosts[*index])).then_some(())
    });
    death.elapsed()
}

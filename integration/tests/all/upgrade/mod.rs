//! A rolling upgrade from the last release to this version, by the steps in `docs/operations/upgrades.md`.
//! `make test-upgrade` runs it, and names the release's binary in `TEST_RELEASED_BIN`.
//!
//! Three servers and two agents are upgraded one at a time, and then the CLI. Clients send requests and write to a volume
//! meanwhile. After each step no request has failed, no write is lost, no task has restarted, and all [`features`] work.
//! They include deploys by the CLIs of both versions. A feature that must work with mixed versions adds a row there.

mod cluster;
mod features;
mod workloads;

use integration::needs;

use self::cluster::{AGENTS, Cluster, SERVERS};
use self::workloads::Workloads;
use crate::server::site::Site;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Upgrades nothing, so a failure here is not caused by mixed versions.
    Release,
    Server(usize),
    Agent(usize),
    Cli,
}

fn take_step(cluster: &mut Cluster<'_>, workloads: &mut Workloads<'_>, step: Step) {
    cluster.begin_step(&format!("{step:?}"));
    // No systemd holds the ingress sockets of a restarting server, so clients use the others, as behind a load balancer.
    let servers =
        (0..SERVERS).filter(|server| !matches!(step, Step::Server(restarting) if restarting == *server));
    let clients = workloads.start_clients(cluster, servers);
    match step {
        Step::Release => {}
        Step::Server(server) => cluster.upgrade_server(server),
        Step::Agent(agent) => cluster.upgrade_agent(agent),
        Step::Cli => cluster.upgrade_cli(),
    }
    features::check_all(cluster);
    workloads.assert_undisturbed(cluster, clients);
}

#[test]
#[ignore = "needs root"]
fn a_rolling_upgrade_from_the_last_release_disturbs_nothing() {
    needs!("java", "restic");
    let site = Site::new();
    let mut cluster = Cluster::start(&site);
    let mut workloads = Workloads::deploy(&cluster);
    features::set_up_all(&cluster);
    site.back_up();

    take_step(&mut cluster, &mut workloads, Step::Release);
    while let Some(server) = cluster.next_server() {
        take_step(&mut cluster, &mut workloads, Step::Server(server));
    }
    for agent in 0..AGENTS {
        take_step(&mut cluster, &mut workloads, Step::Agent(agent));
    }
    take_step(&mut cluster, &mut workloads, Step::Cli);
    workloads.assert_restarts_with_its_data(&cluster);
}

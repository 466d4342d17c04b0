//! One of three servers, which are agents too, loses power while it leads and runs a site.

use std::fs;

use integration::{FreshHost, OrFail, Registry, needs};

use super::guest_book::{guest_book_image, stateless_project, wait_for_entries};
use crate::server::site::{Site, Size, start_first_server};

/// Cuts the power of the server that this `jq` condition selects, and waits for the stand-in. Returns what the others have
/// logged since.
fn lose_server(condition: &str) -> Vec<String> {
    needs!("docker-registry", "skopeo", "python3");
    let site = Site::new();
    let user = &site.user;
    let registry = Registry::start_at(user.network.socket(5000));
    let image = registry.push("guests", &guest_book_image()).name;

    let flags = format!("--agent --insecure_registries={}", registry.address());
    let mut first = site.host(1);
    let printed = start_first_server(&mut first, &format!("tepui server {flags}"));
    let line = format!("{} {flags}", printed.server);
    let mut servers = vec![first, site.host_with(2, &line), site.host_with(3, &line)];
    user.run(&printed.login);
    site.wait_until_healthy(Size { servers: 3, agents: 3 });

    let address =
        user.run(&format!("tepui status --json | jq -r '.servers[] | select({condition}).address'"));
    let position = servers.iter().position(|server| server.network.ip.to_string() == address);
    let victim = servers.remove(position.or_fail(condition));
    let for_others = |verb: &str| {
        servers
            .iter()
            .for_each(|server| drop(user.run(&format!("tepui agents {verb} {}", server.network.ip))));
    };
    fs::write(user.path("compose.yaml"), stateless_project(&image)).or_fail("compose.yaml");
    user.run(&format!("tepui image pull --agents=all {image}"));
    for_others("deactivate");
    user.run("tepui compose up -d");
    for_others("reactivate");
    wait_for_entries(user, servers[0].network.ip);

    let earlier = Vec::from_iter(servers.iter().map(|server| server.log().len()));
    victim.network.shell("ip link set eth0 down");
    drop(victim);
    site.wait_for("tepui compose ps", |output| output.stdout.contains("Stand-in that serves"));
    wait_for_entries(user, servers[0].network.ip);

    servers.iter().map(FreshHost::log).zip(earlier).map(|(log, start)| log[start..].to_owned()).collect()
}

#[test]
#[ignore = "needs root"]
fn the_next_master_finds_its_predecessor_dead() {
    lose_server(r#".state == "leader""#);
}

#[test]
#[ignore = "needs root"]
fn leaders_keep_their_places_while_zookeeper_elects() {
    for log in lose_server(r#".zookeeper == "leader""#) {
        let count = |text: &str| log.matches(text).count();
        assert!(count("contending for leadership") <= count("the ZooKeeper session was lost"), "{log}");
    }
}

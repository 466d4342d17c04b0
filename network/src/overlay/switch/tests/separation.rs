//! Tests of the separation of a stack's services.
use model::stack_networks::StackNetworks;

use super::isolation::{OUTSIDE, add_uplink, arrives};
use super::*;

/// Connects a service of a stack that has `networks`, and knows of services with the `others`.
fn start(site: &Site<'_>, address: u8, stack: &str, networks: &str, others: &[&str]) -> Container {
    let mut separation = Separation::new(stack, StackNetworks::parse(networks).unwrap());
    for other in others {
        separation.learn(stack, &StackNetworks::parse(other).unwrap());
    }
    let mut container = Container::new(address, true);
    container.interface.separation = Some(separation);
    site.connect(&container);
    container
}

fn separate(site: &mut Site<'_>, containers: &[&Container]) {
    site.switch.separate(&site.network, containers.iter().map(|container| &container.interface)).unwrap();
}

fn sends(from: &Container, to: &Container, tries: usize) -> bool {
    arrives(&from.namespace, "0.0.0.0", to.interface.address, &to.server, tries)
}

fn mac_text(site: &Site<'_>, container: &Container) -> String {
    container.interface.mac(site.network.subnet).map(|byte| format!("{byte:02x}")).join(":")
}

fn two_sites(hosts: &[NetworkNamespace; 2]) -> [Site<'_>; 2] {
    let endpoints = ["192.0.2.1:4789", "192.0.2.2:4789"];
    let sites = [Site::new(&hosts[0], 7, endpoints), Site::new(&hosts[1], 7, [endpoints[1], endpoints[0]])];
    for site in &sites {
        site.maintain(&[]).unwrap();
    }
    sites
}

#[test]
#[ignore = "needs root"]
fn the_rules_of_one_end_separate_services_without_a_common_network() {
    on_another_host(|| {
        let hosts = connected_hosts();
        let [mut here, there] = two_sites(&hosts);
        let db = start(&here, 2, "shop", "back", &["front", "back,front"]);
        let proxies = [start(&here, 3, "shop", "front", &[]), start(&there, 4, "shop", "front", &[])];
        let allowed = [
            start(&there, 5, "shop", "back,front", &[]),
            start(&here, 6, "blog", "front", &[]),
            there.start(7),
        ];
        // This also fills the ARP caches, so that the rules have to stop more than ARP.
        assert!(proxies.iter().all(|proxy| proxy.reaches(&db).is_some()));

        separate(&mut here, &[&db, &proxies[0], &allowed[1]]);
        for proxy in &proxies {
            assert!(!sends(proxy, &db, 2) && !sends(&db, proxy, 2));
        }
        for peer in &allowed {
            assert!(peer.reaches(&db).is_some() && db.reaches(peer).is_some());
        }

        // The rules stay as they are while an allowed service takes the address of a denied one.
        there.switch.disconnect(&proxies[1].interface).unwrap();
        let successor = start(&there, 4, "shop", "back", &[]);
        assert!(db.reaches(&successor).is_some());

        separate(&mut here, &[]);
        assert!(proxies[0].reaches(&db).is_some());
    });
}

#[test]
#[ignore = "needs root"]
fn forged_frames_do_not_bypass_the_separation_of_services() {
    on_another_host(|| {
        let hosts = connected_hosts();
        let [mut here, mut there] = two_sites(&hosts);
        let proxy = start(&here, 2, "shop", "front", &["back"]);
        let near = start(&here, 3, "shop", "back", &[]);
        let far = start(&there, 4, "shop", "back", &["front"]);
        let inside = &proxy.namespace;
        // Detours through this host's gateway, and through the other host's by the MAC address of its VXLAN device.
        ip(inside, "route add 10.0.0.3 via 10.0.0.1");
        ip(&there.switch.namespace, "link set vxlan address 02:00:00:00:00:77");
        ip(inside, "neighbour add 10.0.0.4 lladdr 02:00:00:00:00:77 dev eth1");
        // Without this, the gateway's redirect would end the first detour.
        inside.run(|| links::set_sysctl("ipv4", "eth1", "accept_redirects", "0")).unwrap().unwrap();
        inside.run(|| links::set_sysctl("ipv4", "all", "accept_redirects", "0")).unwrap().unwrap();
        assert!(sends(&proxy, &near, 50) && sends(&proxy, &far, 50));
        separate(&mut here, &[&proxy]);
        separate(&mut there, &[&far]);
        assert!(!sends(&proxy, &near, 2) && !sends(&proxy, &far, 2));

        let app = start(&here, 5, "shop", "back,front", &[]);
        assert!(sends(&proxy, &app, 50));
        ip(inside, "link set eth1 address 02:00:0a:00:00:02");
        ip(inside, &format!("neighbour replace 10.0.0.5 lladdr {} dev eth1", mac_text(&here, &app)));
        assert!(!sends(&proxy, &app, 2), "it can't drop its tag");
    });
}

#[test]
#[ignore = "needs root"]
fn internal_services_only_answer_the_outside() {
    on_another_host(|| {
        let hosts = connected_hosts();
        let [mut here, _] = two_sites(&hosts);
        let outside = add_uplink(&here.switch.namespace);
        let db = start(&here, 2, "shop", "back;internal", &[]);
        let app = start(&here, 3, "shop", "back,front", &["other"]);
        ip(&db.namespace, "address add 10.0.0.66/24 dev eth1");
        let attempts = |tries| {
            ["10.0.0.2", "10.0.0.66"].map(|from| arrives(&db.namespace, from, OUTSIDE, &outside, tries))
        };
        assert_eq!(attempts(50), [true; 2]);

        separate(&mut here, &[&app]);
        separate(&mut here, &[&app, &db]);
        assert_eq!(attempts(2), [false; 2]);
        assert!(arrives(&app.namespace, "10.0.0.3", OUTSIDE, &outside, 50));
        assert!(db.reaches(&app).is_some() && app.reaches(&db).is_some());
        let mapped_port = "198.51.100.9:8002".parse().unwrap();
        assert!(exchange(&outside, mapped_port, &db.server).is_some());

        // A restarted agent replaces the tables.
        here.switch.separation = SeparationTable::default();
        separate(&mut here, &[&db]);
        assert_eq!(attempts(2), [false; 2]);
    });
}

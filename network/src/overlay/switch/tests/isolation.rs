//! Tests of network isolation. Containers get the addresses and neighbours with which they could send raw frames.
use super::*;
use crate::bridge::VethNetwork;
use crate::isolation::table::IsolatedTeam;

/// Addresses of the namespace behind an uplink.
const HOST: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
pub(super) const OUTSIDE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);

/// Connects a router to a new namespace with the addresses `HOST` and `OUTSIDE`. Returns it with a server on port 80.
pub(super) fn add_uplink(router: &NetworkNamespace) -> UdpSocket {
    let beyond = NetworkNamespace::create().unwrap();
    ip(router, &format!("link add name wan type veth peer name wan netns {}", beyond.path().display()));
    ip(router, "address add 198.51.100.9/24 dev wan");
    for address in [HOST, OUTSIDE] {
        ip(&beyond, &format!("address add {address}/24 dev wan"));
    }
    ip(router, "link set wan up");
    ip(&beyond, "link set wan up");
    beyond.run(|| socket(80)).unwrap()
}

/// Whether one of some packets from an address of a container arrives.
pub(super) fn arrives(
    container: &NetworkNamespace,
    from: &str,
    to: impl Into<IpAddr>,
    server: &UdpSocket,
    tries: usize,
) -> bool {
    let client = container.run(|| UdpSocket::bind((from, 0))).unwrap().unwrap();
    let to = SocketAddr::new(to.into(), 80);
    while server.recv_from(&mut [0]).is_ok() {}
    (0..tries).any(|_| {
        // Fails after a rejection.
        let _ = client.send_to(&[0], to);
        server.recv_from(&mut [0]).is_ok()
    })
}

fn rules_for(container: Ipv4Addr) -> IsolationRules {
    let team =
        IsolatedTeam { containers: [container].into(), reaches_outside: true, ..IsolatedTeam::default() };
    IsolationRules {
        teams: [("/shop".to_owned(), team)].into(),
        hosts: [HOST].into(),
        ..IsolationRules::default()
    }
}

/// Loads the listed ruleset of a namespace into a new one.
fn assert_ruleset_loads(namespace: &NetworkNamespace) {
    let script =
        "nft list ruleset | unshare --net sh -c 'nft -f - && nft list ruleset' | grep -c '\"tepui0a'";
    let done = namespace.run(|| Command::new("sh").args(["-c", script]).output()).unwrap().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

#[test]
#[ignore = "needs root"]
fn forged_frames_do_not_bypass_isolation() {
    testkit::require_programs(&["nft", "unshare"]);
    on_another_host(|| {
        let hosts = connected_hosts();
        let endpoints = ["192.0.2.1:4789", "192.0.2.2:4789"];
        let mut here = Site::new(&hosts[0], 7, endpoints);
        let there = Site::new(&hosts[1], 7, [endpoints[1], endpoints[0]]);
        for site in [&here, &there] {
            site.maintain(&[]).unwrap();
        }
        let near = add_uplink(&here.switch.namespace);
        let far = add_uplink(&there.switch.namespace);
        let isolated = here.start(2);
        let neighbour = here.start(3);
        let remote = there.start(4);
        let inside = &isolated.namespace;
        ip(inside, "address add 10.0.0.66/24 dev eth1");
        // A second gateway, which is the other host's end of the network.
        ip(&there.switch.namespace, "link set vxlan address 02:00:00:00:00:77");
        ip(inside, "neighbour add 10.0.0.77 lladdr 02:00:00:00:00:77 dev eth1");
        let via = |gateway: &str| ip(inside, &format!("route replace {HOST} via {gateway}"));
        let attempts = |tries| {
            via("10.0.0.1");
            let direct = ["10.0.0.2", "10.0.0.66"].map(|from| arrives(inside, from, HOST, &near, tries));
            via("10.0.0.77");
            [direct[0], direct[1], arrives(inside, "10.0.0.2", HOST, &far, tries)]
        };
        assert_eq!(attempts(50), [true; 3]);

        let mut rules = rules_for(isolated.interface.address);
        here.switch.isolate(&here.network, rules.clone()).unwrap();
        assert_eq!(attempts(2), [false; 3]);
        assert!(arrives(inside, "10.0.0.2", OUTSIDE, &near, 50));
        assert!(arrives(&neighbour.namespace, "10.0.0.3", HOST, &near, 50), "it isn't isolated");
        assert!(isolated.reaches(&remote).is_some() && remote.reaches(&isolated).is_some());

        via("10.0.0.1");
        rules.open.insert(TransportAddress { address: HOST, protocol: Protocol::Udp, port: 80 });
        here.switch.isolate(&here.network, rules).unwrap();
        assert!(arrives(inside, "10.0.0.2", HOST, &near, 50));
        assert_ruleset_loads(&here.switch.namespace);

        here.switch.isolate(&here.network, IsolationRules::default()).unwrap();
        assert_eq!(attempts(50), [true; 3]);
    });
}

#[test]
#[ignore = "needs root"]
fn isolated_containers_of_the_bridge_network_reach_no_address_of_their_host() {
    testkit::require_programs(&["nft", "unshare"]);
    on_another_host(|| {
        let host_namespace = NetworkNamespace::current().unwrap();
        let beyond = add_uplink(&host_namespace);
        let mut host = HostNetwork::claim(&["10.215.0.0/16".parse().unwrap()], None).unwrap();
        ip(&host_namespace, "route add default via 198.51.100.2");
        host.maintain([]).unwrap();
        let network = VethNetwork { ipv6: true, ..host.veth(None, |_| false, Vec::new()).unwrap() };
        let container = NetworkNamespace::create().unwrap();
        network.reconnect(&container, "c").unwrap();
        let server = UdpSocket::bind("[::]:80").unwrap();
        server.set_read_timeout(beyond.read_timeout().unwrap()).unwrap();
        let attempts = |tries| {
            let gateway6 = links::in_ipv6(network.gateway);
            [
                arrives(&container, "0.0.0.0", network.gateway, &server, tries),
                arrives(&container, "0.0.0.0", [198, 51, 100, 255], &server, tries),
                arrives(&container, "::", gateway6, &server, tries),
            ]
        };
        assert_eq!(attempts(50), [true; 3]);

        let mut rules = rules_for(network.address);
        rules.block_own_host().unwrap();
        let blocks = |address: [u8; 4]| {
            rules.blocks(
                "/shop",
                TransportAddress { address: address.into(), protocol: Protocol::Tcp, port: 80 },
            )
        };
        assert_eq!([[169, 254, 0, 1], [10, 215, 0, 9], OUTSIDE.octets()].map(blocks), [true, true, false]);
        host.isolate(rules.clone()).unwrap();
        assert_eq!(attempts(2), [false; 3]);
        assert!(arrives(&container, "0.0.0.0", OUTSIDE, &beyond, 50));
        assert_ruleset_loads(&host_namespace);

        rules.teams.values_mut().for_each(|team| team.reaches_outside = false);
        host.isolate(rules).unwrap();
        assert!(!arrives(&container, "0.0.0.0", OUTSIDE, &beyond, 2));
        host.release().unwrap();
        assert_eq!(nftables::tables(&Netlink::netfilter().unwrap(), INET), Ok(Vec::new()));
    });
}

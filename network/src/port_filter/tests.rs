//! Tests with a client in another network namespace.

use std::net::UdpSocket;

use runtime::NetworkNamespace;

use super::*;
use crate::testing::{on_another_host, shell};

const INTERNAL: u16 = 1;
const UNPUBLISHED: u16 = 2;
const FIXED: u16 = 3;
const PUBLISHED: u16 = 4;
/// Not mapped, so never filtered. Its packet marks the end of a round.
const MARKER: u16 = 5;

/// A host with mapped ports, another host of the cluster (192.0.2.2), and an outsider (192.0.2.3).
struct Lan {
    namespace: NetworkNamespace,
    clients: [UdpSocket; 2],
    server: UdpSocket,
    tables: Tables,
}

impl Lan {
    fn create() -> Lan {
        testkit::require_programs(&["ip", "nft", "iptables-nft"]);
        let lan = NetworkNamespace::create().unwrap();
        shell(&format!(
            "ip link add lan up type veth peer name lan netns {}; ip address add 192.0.2.1/24 dev lan",
            lan.path().display()
        ));
        let client = |address: &str| {
            shell(&format!("ip address add {address}/24 dev lan; ip link set lan up"));
            UdpSocket::bind((address, 0)).unwrap()
        };
        let clients = lan.run(|| ["192.0.2.2", "192.0.2.3"].map(client)).unwrap();
        let server = UdpSocket::bind("192.0.2.1:9").unwrap();
        server.set_read_timeout(Some(testkit::timeout_secs(30))).unwrap();
        Lan { namespace: lan, clients, server, tables: Tables::default() }
    }

    /// Returns the ports that each client reaches behind a firewall, and a `!` for each rule that is reported.
    fn try_firewall(&mut self, commands: &str) -> String {
        // Like a container's, the server's port is behind DNAT and not subject to the input rules.
        shell(&format!(
            "nft 'flush ruleset; add table ip n; add chain ip n p {{ type nat hook prerouting priority -100; }}
            add rule ip n p udp dport 1-5 dnat to 192.0.2.1:9'; {commands}"
        ));
        let ports = |all: &[u16]| -> Ports { all.iter().map(|port| (Protocol::Udp, *port)).collect() };
        let rules = Rules {
            mapped: ports(&[INTERNAL, UNPUBLISHED, FIXED, PUBLISHED]),
            internal: ports(&[INTERNAL]),
            unpublished: ports(&[UNPUBLISHED]),
            published: ports(&[PUBLISHED]),
            hosts: [Ipv4Addr::new(192, 0, 2, 2)].into(),
            ..Rules::default()
        };
        let targets = [PortMapping { protocol: Protocol::Udp, host_port: FIXED, container_port: 80 }];
        let name = format!("{TABLES}0");
        let flaws = self.tables.update(&name, &rules, &targets).unwrap();
        let reached = self.clients.each_ref().map(|client| self.reached(client)).join("/");
        // A rewrite would reset rate limits.
        let handles = || shell("nft --handle list ruleset | grep ^table");
        let before = handles();
        self.tables.update(&name, &rules, &targets).unwrap();
        assert_eq!(handles(), before, "{commands}");
        reached + &"!".repeat(flaws.len())
    }

    fn reached(&self, client: &UdpSocket) -> String {
        for port in INTERNAL..=MARKER {
            client.send_to(&port.to_be_bytes(), ("192.0.2.1", port)).unwrap();
        }
        let receive = || {
            let mut port = [0; 2];
            self.server.recv(&mut port).unwrap();
            Some(u16::from_be_bytes(port)).filter(|port| *port != MARKER)
        };
        std::iter::from_fn(receive).map(|port| port.to_string()).collect()
    }
}

#[test]
#[ignore = "needs root"]
fn mapped_ports_obey_their_kind_and_explicit_denials() {
    on_another_host(|| {
        let mut lan = Lan::create();
        for (rules, expected) in [
            ("-P INPUT ACCEPT", "1234/234"),
            ("-P FORWARD DROP", "1234/234"),
            ("-A FORWARD -p udp --dport 80 -j DROP", "124/24"),
            ("-A FORWARD -o tepui+ -p udp --dport 3 -j DROP", "124/24"),
            ("-A FORWARD -s 192.0.2.2 -j ACCEPT; -A FORWARD -p udp --dport 80 -j DROP", "1234/24"),
            (
                "-A FORWARD -p udp --dport 80 -m mark --mark 5 -j ACCEPT; -A FORWARD -p udp --dport 80 -j DROP",
                "124/24",
            ),
            ("-A FORWARD -p udp --dport 80 -m mark --mark 5 -j DROP", "1234/234!"),
            ("-A FORWARD -p tcp --dport 80 -j DROP", "1234/234"),
            ("-A FORWARD -o lan -p udp --dport 80 -j DROP", "1234/234"),
            ("-A FORWARD -d 192.0.2.1 -p udp --dport 80 -j DROP", "1234/234"),
            ("-P INPUT DROP", "123/3"),
            ("-P INPUT DROP; -A INPUT -i lan -p udp --dport 1:2 -j ACCEPT", "123/23"),
            (
                "-P INPUT DROP; -A INPUT -p udp --dport 4 -m iprange --src-range 192.0.2.0-192.0.2.2 -j ACCEPT",
                "1234/3",
            ),
            ("-P INPUT DROP; -A INPUT -p udp --dport 4 -m mac --mac-source 2:0:0:0:0:1 -j ACCEPT", "123/3"),
            ("-A INPUT -s 192.0.2.3 -m recent --set; -A INPUT -m recent --rcheck -j DROP", "1234/"),
            ("-A INPUT -p udp -m multiport --dports 1,3 -j REJECT", "24/24"),
            ("-A INPUT -s 192.0.2.2 -j ACCEPT; -A INPUT -s 192.0.2.0/25 -j DROP", "1234/"),
            ("-A INPUT -p udp --dport 3 -m limit --limit 1/day --limit-burst 1 -j DROP", "124/234"),
            ("-N c; -A c -s 192.0.2.3 -j RETURN; -A c -j DROP; -A INPUT -p udp --dport 3 -j c", "124/234"),
            ("-A INPUT -p udp --dport 3 -j NFQUEUE", "124/24!"),
            ("-A INPUT -p udp --dport 22 -j NFQUEUE", "1234/234"),
        ] {
            let commands =
                format!("true; -A INPUT -p udp --dport 9 -j ACCEPT; {rules}").replace(';', "; iptables-nft");
            assert_eq!(lan.try_firewall(&commands), expected, "{rules}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn sets_and_maps_of_the_operator_apply_to_mapped_ports() {
    let many: Vec<String> =
        (0..600).map(|index| format!("10.{}.{}.0/25", index / 256, index % 256)).collect();
    let objects = format!(
        "set big {{ type ipv4_addr; flags interval; elements = {{ {}, 192.0.2.2 }}; }}
        set banned {{ type ipv4_addr; flags timeout; elements = {{ 192.0.2.3 timeout 1h }}; }}
        set seen {{ type ipv4_addr; flags dynamic; }}
        chain wan {{ udp dport 4 accept; udp dport 3 drop; }}",
        many.join(",")
    );
    on_another_host(|| {
        let mut lan = Lan::create();
        for (rules, expected) in [
            ("ip saddr @big udp dport 4 accept", "1234/3"),
            ("ip saddr @big drop; accept", "/234"),
            ("ip saddr @banned counter drop; accept", "1234/"),
            ("udp dport 2 add @seen { ip saddr }; ip saddr @seen udp dport 4 accept", "1234/34"),
            ("meta mark 5 udp dport 4 accept", "123/3"),
            ("udp dport vmap { 4 : accept, 3 : drop }", "124/4"),
            ("ip saddr . udp dport { 192.0.2.3 . 4 } accept", "123/34"),
            ("ip saddr . udp dport { 192.0.2.0/24 . 3-4 } drop; accept", "12/2"),
            ("iifname vmap { lan : jump wan, lo : accept }", "124/4"),
            ("ct state vmap { established : accept, new : goto wan }; accept", "124/4"),
            ("meta pkttype host limit rate 50/second reject", "123/3"),
            ("udp dport 4 quota 1 mbytes accept", "123/3!"),
        ] {
            let commands = format!(
                "nft 'table inet mine {{ {objects}
                chain in {{ type filter hook input priority 0; policy drop; udp dport 9 accept; {rules}; }}; }}'"
            );
            assert_eq!(lan.try_firewall(&commands), expected, "{rules}");
            // Operators save and load their rulesets.
            shell("(echo flush ruleset; nft list ruleset) | nft --check --file -");
        }
        lan.tables.update(&format!("{TABLES}0"), &Rules::default(), &[]).unwrap();
        assert!(!shell("nft list tables").contains(TABLES));
    });
}

#[test]
fn labels_name_only_allocated_ports_in_the_hosts_network() {
    let labels = |key: &str, value: &str| v1::Labels {
        labels: vec![v1::Label { key: key.to_owned(), value: Some(value.to_owned()) }],
    };
    let on_host = |labels: &v1::Labels| ContainerPorts::on_host(&Ranges::one(31_000, 31_001), Some(labels));
    let first = Ports::from([(Protocol::Tcp, 31_000)]);

    let restricted = on_host(&labels(INTERNAL_PORTS_LABEL, "22,31000")).unwrap();
    assert_eq!(
        [restricted.internal, restricted.direct, restricted.mapped],
        [first.clone(), first.clone(), Ports::new()]
    );
    let open = on_host(&labels(FIREWALLED_PORTS_LABEL, "31000")).unwrap();
    assert_eq!([open.internal, open.direct], [Ports::new(), first]);
    assert!(on_host(&labels(INTERNAL_PORTS_LABEL, "22")).is_none());
}

#[test]
fn agent_without_a_list_of_clients_admits_private_ones_if_it_is_private_itself() {
    let admits = |clients: &InternalClients, agent: &str, client: &str| {
        let ranges = clients.ranges(agent.parse().ok());
        ranges.is_none_or(|ranges| ranges.iter().any(|range| range.contains(client.parse().unwrap())))
    };

    assert!(admits(&InternalClients::Unknown, "10.0.0.1", "192.168.1.7"));
    assert!(!admits(&InternalClients::Unknown, "10.0.0.1", "203.0.113.7"));
    assert!(admits(&InternalClients::Unknown, "198.51.100.1", "203.0.113.7"), "that may be its gateway");
    assert!(admits(&InternalClients::Any, "10.0.0.1", "203.0.113.7"));
    assert!(!admits(&InternalClients::Ranges(Vec::new()), "10.0.0.1", "192.168.1.7"));
}

#[test]
#[ignore = "needs root"]
fn only_hosts_and_private_senders_can_ask_for_a_stand_in() {
    on_another_host(|| {
        let mut lan = Lan::create();
        let direct = Ports::from([(Protocol::Udp, 9)]);
        let rules = Rules { direct, hosts: [Ipv4Addr::new(192, 0, 2, 2)].into(), ..Rules::default() };
        lan.tables.update(&format!("{TABLES}0"), &rules, &[]).unwrap();

        for (ttl, expected) in
            [(64, "192.0.2.2"), (255, "192.0.2.2"), (190, "192.88.99.4"), (222, "192.88.99.80")]
        {
            for (sender, expected) in [("192.0.2.2", expected), ("192.0.2.3", "192.0.2.3")] {
                // Each flow has its own port.
                let client = lan.namespace.run(|| UdpSocket::bind((sender, 1000 + ttl)).unwrap()).unwrap();
                client.set_ttl(ttl.into()).unwrap();
                client.send_to(&[0], "192.0.2.1:9").unwrap();
                let (_, seen) = lan.server.recv_from(&mut [0]).unwrap();
                assert_eq!(seen.ip().to_string(), expected, "{sender} {ttl}");
            }
        }
    });
}

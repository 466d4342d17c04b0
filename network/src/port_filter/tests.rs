//! Tests with a client in another network namespace.

use std::net::UdpSocket;

use runtime::NetworkNamespace;

use super::*;
use crate::ports::Protocol;
use crate::testing::{on_another_host, shell};

const INTERNAL: u16 = 1;
const UNPUBLISHED: u16 = 2;
const PUBLISHED: u16 = 3;
/// Not mapped, so never filtered. Its packet marks the end of a round.
const MARKER: u16 = 4;

/// The ports that a client reaches.
fn reached(client: &UdpSocket, server: &UdpSocket) -> Vec<u16> {
    for port in INTERNAL..=MARKER {
        client.send_to(&port.to_be_bytes(), ("192.0.2.1", port)).unwrap();
    }
    let receive = || {
        let mut port = [0; 2];
        server.recv(&mut port).unwrap();
        Some(u16::from_be_bytes(port)).filter(|port| *port != MARKER)
    };
    std::iter::from_fn(receive).collect()
}

#[test]
#[ignore = "needs root"]
fn mapped_ports_obey_their_kind_and_explicit_denials() {
    testkit::require_programs(&["ip", "nft", "iptables-nft"]);
    on_another_host(|| {
        let lan = NetworkNamespace::create().unwrap();
        shell(&format!(
            "ip link add lan up type veth peer name lan netns {}; ip address add 192.0.2.1/24 dev lan",
            lan.path().display()
        ));
        let client = |address: &str| {
            shell(&format!("ip address add {address}/24 dev lan; ip link set lan up"));
            UdpSocket::bind((address, 0)).unwrap()
        };
        let [member, outsider] = lan.run(|| ["192.0.2.2", "192.0.2.3"].map(client)).unwrap();
        let server = UdpSocket::bind("192.0.2.1:9").unwrap();
        server.set_read_timeout(Some(testkit::timeout_secs(30))).unwrap();
        let filter = Netlink::netfilter().unwrap();
        let ports = |all: &[u16]| -> Ports { all.iter().map(|port| (Protocol::Udp, *port)).collect() };
        for (firewall, of_member, of_outsider) in [
            ("-P INPUT ACCEPT", &[1, 2, 3][..], &[2, 3][..]),
            ("-P INPUT DROP", &[1, 2, 3], &[3]),
            ("-P INPUT DROP; -A INPUT -i lan -p udp --dport 1:2 -j ACCEPT", &[1, 2, 3], &[2, 3]),
            ("-A INPUT -p udp -m multiport --dports 1,3 -j REJECT", &[2], &[2]),
            ("-A INPUT -s 192.0.2.2 -j ACCEPT; -A INPUT -s 192.0.2.0/25 -j DROP", &[1, 2, 3], &[]),
            ("-A INPUT -p udp --dport 3 -m limit --limit 1/s -j DROP", &[1, 2, 3], &[2, 3]),
            (
                "-N c; -A c -s 192.0.2.3 -j RETURN; -A c -j DROP; -A INPUT -p udp --dport 3 -j c",
                &[1, 2],
                &[2, 3],
            ),
        ] {
            // Like a container's, the server's port is behind DNAT and not subject to the input rules.
            shell(&format!(
                "nft 'flush ruleset; add table ip n; add chain ip n p {{ type nat hook prerouting priority -100; }}
                add rule ip n p udp dport 1-4 dnat to 192.0.2.1:9'
                iptables-nft -A INPUT -p udp --dport 9 -j ACCEPT; iptables-nft {}",
                firewall.replace(';', "; iptables-nft")
            ));
            let mut rules = Rules {
                mapped: ports(&[INTERNAL, UNPUBLISHED, PUBLISHED]),
                internal: ports(&[INTERNAL]),
                unpublished: ports(&[UNPUBLISHED]),
                hosts: [Ipv4Addr::new(192, 0, 2, 2)].into(),
                ..Rules::default()
            };
            firewall::input_decisions(&filter)
                .unwrap()
                .into_iter()
                .for_each(|chain| rules.add_firewall(chain));
            rules.write(&filter, TABLES, None).unwrap();
            assert_eq!(reached(&member, &server), of_member, "{firewall}");
            assert_eq!(reached(&outsider, &server), of_outsider, "{firewall}");
            // Operators save and load their rulesets.
            shell(&format!("nft list table inet {TABLES} | nft --check --file -"));
        }
    });
}

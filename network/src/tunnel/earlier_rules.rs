//! Finds a routing rule of the host that precedes the tunnel's, and takes its traffic: source routing and wg-quick add such.
//!
//! Most earlier rules are harmless. So the kernel is asked for each peer's route, and the rules are read only to name one.

use std::net::Ipv4Addr;

use model::networks::Subnet;

use super::Settings;
use super::routing::{
    Action, DUMP_HEADER, FR_ACT_TO_TBL, FRA_DST, FRA_FWMARK, FRA_PRIORITY, TUNNEL_TABLE, ipv4,
};
use crate::firewall::Finding;
use crate::kernel::netlink::{Netlink, find, native};
use crate::kernel::nftables::IPV4;
use crate::kernel::routes::GET_ROUTE;
use crate::ports::Protocol;

/// From `linux/fib_rules.h` and `linux/rtnetlink.h`.
const FRA_SRC: u16 = 2;
const FRA_TABLE: u16 = 15;
const FIB_RULE_INVERT: u32 = 2;
const RTA_IP_PROTO: u16 = 27;
const RTA_DPORT: u16 = 29;
const RTM_F_LOOKUP_TABLE: u32 = 0x1000;

/// A rule that looks up a table before the tunnel's rules apply.
struct EarlierRule {
    priority: u32,
    table: u32,
    from: Subnet,
    to: Subnet,
    mark: u32,
    is_inverted: bool,
}

impl EarlierRule {
    /// A `fib_rule_hdr` has the prefix lengths at bytes 1 and 2, the table at 4, the action at 7, and the flags at 8.
    fn read(message: &[u8]) -> Option<EarlierRule> {
        let attributes = message.get(12..)?;
        let number = |kind| find(attributes, kind).and_then(native).unwrap_or(0);
        let address = |kind| find(attributes, kind).and_then(ipv4).unwrap_or(Ipv4Addr::UNSPECIFIED);
        let priority = number(FRA_PRIORITY);
        if priority > Action::Probe.priority()
            || message[7] != FR_ACT_TO_TBL
            || [libc::RT_TABLE_LOCAL, TUNNEL_TABLE].contains(&message[4])
        {
            return None;
        }

        Some(EarlierRule {
            priority,
            table: number(FRA_TABLE),
            from: Subnet::around(address(FRA_SRC), message[2]),
            to: Subnet::around(address(FRA_DST), message[1]),
            mark: number(FRA_FWMARK),
            is_inverted: native(&message[8..])? & FIB_RULE_INVERT != 0,
        })
    }

    fn may_match(&self, from: Ipv4Addr, to: Ipv4Addr) -> bool {
        self.is_inverted || (self.from.contains(from) && self.to.contains(to) && self.mark == 0)
    }

    fn describe(&self) -> Finding {
        let priority = self.priority;
        let table = if self.table == u32::from(libc::RT_TABLE_MAIN) {
            "main".to_owned()
        } else {
            self.table.to_string()
        };
        Finding {
            cause: format!(
                "its routing rule with priority {priority} (lookup {table}) sends traffic for other hosts past the tunnel"
            ),
            remedy: format!(
                "see `ip rule show priority {priority}` there, and give that rule a priority above {}, also where it is \
                 configured",
                Action::End.priority()
            ),
        }
    }
}

/// The table that routes the tunnel's own probes to a peer. Unlike other traffic, these take the tunnel in every stage.
fn table_for(socket: &Netlink, settings: &Settings, peer: Ipv4Addr) -> Option<u32> {
    let header = [[IPV4, 32, 32, 0], [0; 4], RTM_F_LOOKUP_TABLE.to_ne_bytes()].concat();
    let route = socket.request_one(GET_ROUTE, 0, &header, |query| {
        query.bytes(libc::RTA_SRC, &settings.address.octets()).bytes(libc::RTA_DST, &peer.octets());
        query.bytes(RTA_IP_PROTO, &[Protocol::Udp.number()]).bytes(RTA_DPORT, &settings.port.to_be_bytes());
    });
    find(route.ok()?.get(12..)?, libc::RTA_TABLE).and_then(native)
}

/// The first rule that keeps a peer's traffic out of the tunnel, whose routes must exist. Blocks.
#[must_use]
pub fn find_diverting_rule(settings: &Settings) -> Option<Finding> {
    let socket = Netlink::route().ok()?;
    let rules = socket.dump(libc::RTM_GETRULE, &DUMP_HEADER, |_| (), EarlierRule::read).ok()?;
    if rules.is_empty() {
        return None;
    }

    settings.peers.iter().filter(|(_, peer)| peer.key.is_some()).find_map(|(peer, _)| {
        let table = table_for(&socket, settings, *peer)?;
        let rule =
            rules.iter().find(|rule| rule.table == table && rule.may_match(settings.address, *peer))?;
        Some(rule.describe())
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rustix::net::netdevice::name_to_index;

    use super::*;
    use crate::testing::{on_another_host, shell};
    use crate::tunnel::{Peer, routing};

    #[test]
    #[ignore = "needs root"]
    fn only_a_rule_that_takes_the_traffic_of_peers_is_named() {
        on_another_host(|| {
            shell(
                "ip link add lan up type veth peer name tunnel; ip link set tunnel up; ip address add 192.0.2.1/24 dev lan
                 ip route add default dev lan table 51820; ip rule add priority 50 from 192.0.2.9 lookup 51820",
            );
            let peer =
                Peer { key: Some("key".to_owned()), endpoints: Vec::new(), exempt_ports: BTreeSet::new() };
            let settings = Settings {
                address: [192, 0, 2, 1].into(),
                port: 51871,
                exempt_ports: BTreeSet::new(),
                peers: [([192, 0, 2, 2].into(), peer)].into(),
                smallest_mtu: None,
                routes_traffic: false,
                drops_cleartext: false,
            };
            let socket = Netlink::route().unwrap();
            routing::maintain(&socket, &settings, Some(name_to_index(&socket, "tunnel").unwrap())).unwrap();

            for (priority, rule, diverts) in [
                (100, "from 192.0.2.1 lookup 51820", true),
                (2149, "not fwmark 51820 lookup 51820", true),
                (2148, "lookup main suppress_prefixlength 0", true),
                (100, "fwmark 7 lookup main", false),
                (100, "lookup 77", false),
                (2155, "from 192.0.2.1 lookup 51820", false),
            ] {
                shell(&format!("ip rule add priority {priority} {rule}"));
                let found = find_diverting_rule(&settings);
                assert_eq!(found.is_some(), diverts, "{rule}");
                assert!(
                    found.is_none_or(|found| found.cause.contains(&format!("priority {priority} "))),
                    "{rule}"
                );
                shell(&format!("ip rule delete priority {priority}"));
            }
        });
    }
}

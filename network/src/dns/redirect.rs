//! Redirects the queries that containers send to port 53 of their gateway to a loopback address, where the forwarder
//! listens. So port 53 stays free for another DNS server, and firewalls can admit the queries by that address alone.
//!
//! The rules have a table of their own, which earlier versions remove as stale after a downgrade.
use std::net::{Ipv4Addr, SocketAddrV4};

use rustix::io::Errno;

use super::DNS_PORT;
use crate::kernel::conntrack;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, Field, Hook, INET, Transaction};
use crate::ports::Protocol;
use crate::{firewall, nat};

/// The first bytes of all forwarders' addresses.
pub(crate) const LISTENER_PREFIX: [u8; 2] = [127, 215];
/// An unused port that only root can bind.
const LISTENER_PORT: u16 = 54;
/// Before VIPs and mapped ports, since a task may map port 53.
const PRIORITY: i32 = -110;

/// The address of the forwarder for a gateway. Each agent of a host has its own.
pub(crate) fn listener(gateway: Ipv4Addr) -> SocketAddrV4 {
    let [_, b, c, d] = gateway.octets();
    SocketAddrV4::new(Ipv4Addr::new(LISTENER_PREFIX[0], LISTENER_PREFIX[1], b, c ^ d), LISTENER_PORT)
}

/// Name of the nftables table that redirects the queries to this gateway.
pub(crate) fn table(gateway: Ipv4Addr) -> String {
    format!("{}{}", nat::TABLES, listener(gateway).ip())
}

/// Creates the rules if they are missing, also those in other firewalls.
pub(crate) fn maintain(gateway: Ipv4Addr) -> Result<(), Errno> {
    let filter = Netlink::netfilter()?;
    let name = table(gateway);
    if !nftables::has_table(&filter, INET, &name)? {
        let mut transaction = Transaction::new(INET, &name);
        transaction.create_table();
        transaction.base_chain("dns", "nat", Hook::Prerouting, PRIORITY);
        // `has` takes an inclusive range, and whether the match is negated.
        let address = u128::from(gateway.to_bits());
        let port = u128::from(DNS_PORT);
        for protocol in [Protocol::Udp, Protocol::Tcp] {
            transaction.rule("dns", |rule| {
                rule.sent_by_container().has(Field::Destination4, (address, address), false).uses(protocol);
                rule.has(Field::Port, (port, port), false).translate_to(listener(gateway));
            });
        }
        transaction.commit(&filter)?;
        // Resolvers that keep their socket would never be redirected. Before the first container there are none.
        if serving::address::is_own(gateway.into()) {
            conntrack::forget_udp(&filter, &[DNS_PORT])?;
        }
    }
    firewall::admit_dns(&filter, listener(gateway))
}

//! Connection tracking: the kernel sends all packets of a connection to the receiver of the first one.
use std::net::{IpAddr, UdpSocket};

use rustix::io::Errno;

use super::netfilter::*;
use super::netlink::{Netlink, find, ignore};
use super::nftables::IPV4;
use crate::ports::Protocol;

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub protocol: Protocol,
    pub address: IpAddr,
    pub port: u16,
}

const GET: u16 = conntrack_message(IPCTNL_MSG_CT_GET);
const DELETE: u16 = conntrack_message(IPCTNL_MSG_CT_DELETE);
const GET_STATS: u16 = conntrack_message(IPCTNL_MSG_CT_GET_STATS);

/// Removes tracked UDP flows to ports of this host. Otherwise a client that continues to send from the same port would
/// never reach the container that now has the port. (TCP connections end by themselves.)
pub(crate) fn forget_udp(filter: &Netlink, ports: &[u16]) -> Result<(), Errno> {
    if ports.is_empty() {
        return Ok(());
    }
    // Collect the address family (a message's first byte) and the original tuple of each flow.
    let stale = filter.dump(
        GET,
        &header(NFPROTO_UNSPEC),
        |_| (),
        |message| {
            let original = find(body_of(message)?, CTA_TUPLE_ORIG)?;
            let End { protocol, address, port } = receiver(original)?;
            let is_stale = protocol == Protocol::Udp && ports.contains(&port) && is_own(address);
            is_stale.then(|| (message[0], original.to_vec()))
        },
    )?;
    forget(filter, stale)
}

/// Removes tracked IPv4 connections for which `is_stale(destination before DNAT, destination after DNAT)` holds. The next
/// packet begins a new connection, which resets one of TCP. `only_redirected` saves reading those without DNAT.
pub(crate) fn forget_stale(
    filter: &Netlink,
    only_redirected: bool,
    is_stale: impl Fn(End, End) -> bool,
) -> Result<(), Errno> {
    if is_empty(filter) {
        return Ok(());
    }

    let stale = filter.dump(
        GET,
        &header(IPV4),
        // Older kernels ignore this filter and list all connections.
        |to| {
            if only_redirected {
                to.big(CTA_STATUS, IPS_DST_NAT).big(CTA_STATUS_MASK, IPS_DST_NAT);
            }
        },
        |message| {
            let attributes = body_of(message)?;
            let original = find(attributes, CTA_TUPLE_ORIG)?;
            let reply = find(attributes, CTA_TUPLE_REPLY)?;
            is_stale(receiver(original)?, sender(reply)?).then(|| (message[0], original.to_vec()))
        },
    )?;
    forget(filter, stale)
}

/// Whether the namespace has no connections. Listing them takes milliseconds even then, since all share one hash table.
fn is_empty(filter: &Netlink) -> bool {
    let stats = filter.request_one(GET_STATS, 0, &header(NFPROTO_UNSPEC), |_| ()).unwrap_or_default();
    body_of(&stats)
        .and_then(|attributes| find(attributes, CTA_STATS_GLOBAL_ENTRIES))
        .is_some_and(|count| count == [0; 4])
}

/// Removes tracked connections, each named by its address family and the addresses of its first packet.
fn forget(filter: &Netlink, connections: Vec<(u8, Vec<u8>)>) -> Result<(), Errno> {
    for (family, original) in connections {
        let deleted = filter.request_one(DELETE, 0, &header(family), |to| {
            _ = to.nest(CTA_TUPLE_ORIG, |tuple| _ = tuple.header(&original));
        });
        // The connection may have expired meanwhile.
        ignore(Errno::NOENT, deleted)?;
    }
    Ok(())
}

pub(crate) fn sender(tuple: &[u8]) -> Option<End> {
    end(tuple, [CTA_IP_V4_SRC, CTA_IP_V6_SRC, CTA_PROTO_SRC_PORT])
}

pub(crate) fn receiver(tuple: &[u8]) -> Option<End> {
    end(tuple, [CTA_IP_V4_DST, CTA_IP_V6_DST, CTA_PROTO_DST_PORT])
}

/// Reads one end of a TCP or UDP connection: the attributes with its IPv4 address, IPv6 address and port.
fn end(tuple: &[u8], [ipv4, ipv6, port]: [u16; 3]) -> Option<End> {
    let addresses = find(tuple, CTA_TUPLE_IP)?;
    let ports = find(tuple, CTA_TUPLE_PROTO)?;
    let protocol = Protocol::from_number(*find(ports, CTA_PROTO_NUM)?.first()?)?;
    let port = u16::from_be_bytes(*find(ports, port)?.first_chunk()?);
    let ipv4 = || find(addresses, ipv4)?.first_chunk::<4>().map(|ip| IpAddr::from(*ip));
    let ipv6 = || find(addresses, ipv6)?.first_chunk::<16>().map(|ip| IpAddr::from(*ip));
    Some(End { protocol, address: ipv4().or_else(ipv6)?, port })
}

/// Whether the address belongs to this host.
pub(crate) fn is_own(address: IpAddr) -> bool {
    // Binding succeeds only for a local address.
    UdpSocket::bind((address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::nat;
    use crate::testing::on_another_host;

    #[test]
    #[ignore = "needs root"]
    fn only_udp_connections_to_local_ports_are_removed() {
        on_another_host(|| {
            let filter = Netlink::netfilter().unwrap();
            // Connections are only tracked if a rule needs it.
            nat::create(&filter, "tepui-test").unwrap();
            let known = || {
                let pick = |message: &[u8]| {
                    receiver(find(body_of(message)?, CTA_TUPLE_ORIG)?).map(|end| (end.address, end.port))
                };
                let mut all = filter.dump(GET, &header(NFPROTO_UNSPEC), |_| (), pick).unwrap();
                all.sort();
                all
            };
            let client = UdpSocket::bind("127.0.0.1:0").unwrap();
            let servers = [53, 54].map(|port| UdpSocket::bind(("127.0.0.1", port)).unwrap());
            for server in &servers {
                client.send_to(b"?", server.local_addr().unwrap()).unwrap();
            }
            let local = IpAddr::from(Ipv4Addr::LOCALHOST);
            assert_eq!(known(), [(local, 53), (local, 54)]);
            forget_udp(&filter, &[54, 55]).unwrap();
            assert_eq!(known(), [(local, 53)]);
        });
    }
}

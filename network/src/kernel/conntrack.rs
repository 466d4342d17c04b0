//! Connection tracking: the kernel sends all packets of a connection to the receiver of the first one.
use std::net::{IpAddr, UdpSocket};

use rustix::io::Errno;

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

/// `IPCTNL_MSG_CT_GET` and `IPCTNL_MSG_CT_DELETE`.
const GET: u16 = (1 << 8) | 1;
const DELETE: u16 = (1 << 8) | 2;

/// Removes tracked UDP flows to ports of this host. Otherwise a client that continues to send from the same port would
/// never reach the container that now has the port. (TCP connections end by themselves.)
pub(crate) fn forget_udp(filter: &Netlink, ports: &[u16]) -> Result<(), Errno> {
    if ports.is_empty() {
        return Ok(());
    }
    let stale = filter.dump(
        GET,
        &[0; 4],
        |_| (),
        |message| {
            let original = find(message.get(4..)?, 1)?;
            let End { protocol, address, port } = receiver(original)?;
            let is_stale = protocol == Protocol::Udp && ports.contains(&port) && is_own(address);
            is_stale.then(|| (message[0], original.to_vec()))
        },
    )?;
    forget(filter, stale)
}

/// Removes tracked IPv4 connections, by the receiver that their client addressed and the one that they have. The next
/// packet begins a new connection. A TCP connection is reset then. `only_redirected` saves reading those without DNAT.
pub(crate) fn forget_stale(
    filter: &Netlink,
    only_redirected: bool,
    is_stale: impl Fn(End, End) -> bool,
) -> Result<(), Errno> {
    /// `IPS_DST_NAT`
    const REDIRECTED: u32 = 0x20;
    if is_empty(filter) {
        return Ok(());
    }
    let stale = filter.dump(
        GET,
        &[IPV4, 0, 0, 0],
        // Status and mask. Older kernels ignore them and list all connections.
        |to| {
            if only_redirected {
                to.big(3, REDIRECTED).big(26, REDIRECTED);
            }
        },
        |message| {
            let attributes = message.get(4..)?;
            let original = find(attributes, 1)?;
            let reply = find(attributes, 2)?;
            is_stale(receiver(original)?, sender(reply)?).then(|| (message[0], original.to_vec()))
        },
    )?;
    forget(filter, stale)
}

/// Whether the namespace has no connections. Listing them takes milliseconds even then, since all share one hash table.
fn is_empty(filter: &Netlink) -> bool {
    /// `IPCTNL_MSG_CT_GET_STATS`, whose first attribute is their number.
    const GET_STATS: u16 = (1 << 8) | 5;
    let stats = filter.request_one(GET_STATS, 0, &[0; 4], |_| ()).unwrap_or_default();
    stats.get(4..).and_then(|attributes| find(attributes, 1)).is_some_and(|count| count == [0; 4])
}

/// Removes tracked connections, each named by its address family and the addresses of its first packet.
fn forget(filter: &Netlink, connections: Vec<(u8, Vec<u8>)>) -> Result<(), Errno> {
    for (family, original) in connections {
        let deleted = filter.request_one(DELETE, 0, &[family, 0, 0, 0], |to| {
            _ = to.nest(1, |tuple| _ = tuple.header(&original));
        });
        // The connection may have expired meanwhile.
        ignore(Errno::NOENT, deleted)?;
    }
    Ok(())
}

fn sender(tuple: &[u8]) -> Option<End> {
    end(tuple, [1, 3, 2])
}

fn receiver(tuple: &[u8]) -> Option<End> {
    end(tuple, [2, 4, 3])
}

/// Reads one end of a TCP or UDP connection: the attributes with its IPv4 address, IPv6 address and port.
fn end(tuple: &[u8], [ipv4, ipv6, port]: [u16; 3]) -> Option<End> {
    let addresses = find(tuple, 1)?;
    let ports = find(tuple, 2)?;
    let protocol = Protocol::from_number(*find(ports, 1)?.first()?)?;
    let port = u16::from_be_bytes(*find(ports, port)?.first_chunk()?);
    let ipv4 = || find(addresses, ipv4)?.first_chunk::<4>().map(|ip| IpAddr::from(*ip));
    let ipv6 = || find(addresses, ipv6)?.first_chunk::<16>().map(|ip| IpAddr::from(*ip));
    Some(End { protocol, address: ipv4().or_else(ipv6)?, port })
}

/// Whether the address belongs to this host.
pub(crate) fn is_own(address: IpAddr) -> bool {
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
                let pick =
                    |message: &[u8]| receiver(find(message.get(4..)?, 1)?).map(|end| (end.address, end.port));
                let mut all = filter.dump(GET, &[0; 4], |_| (), pick).unwrap();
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

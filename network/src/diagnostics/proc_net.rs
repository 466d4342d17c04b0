//! The tables in `/proc/net` about the network namespace of the calling thread: its servers, and its neighbours.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use procfs_core::net::{ARPFlags, ArpEntries, TcpNetEntries, TcpState, UdpNetEntries, UdpState};
use procfs_core::{ExplicitSystemInfo, FromRead as _, FromReadSI};

use super::probe::Outcome;
use crate::ports::{PortMapping, Protocol};

/// Most ports in a message.
const MAX_SHOWN: usize = 5;
const TABLES: &str = "/proc/thread-self/net";

/// Reads a table of sockets. Without IPv6 some don't exist.
fn read_sockets<T: FromReadSI>(table: &str) -> Option<T> {
    // Only the byte order matters for these tables.
    let system = ExplicitSystemInfo {
        boot_time_secs: 0,
        ticks_per_second: 0,
        page_size: 0,
        is_little_endian: cfg!(target_endian = "little"),
    };
    T::from_file(format!("{TABLES}/{table}"), &system).ok()
}

/// The sockets on which servers receive connections or packets.
#[derive(Debug)]
pub(super) struct Listeners(BTreeSet<(Protocol, u16, IpAddr)>);

impl Listeners {
    pub(super) fn read() -> Listeners {
        let mut listeners = BTreeSet::new();
        let mut add = |protocol: Protocol, local: SocketAddr| {
            listeners.insert((protocol, local.port(), local.ip().to_canonical()));
        };
        for TcpNetEntries(sockets) in ["tcp", "tcp6"].into_iter().filter_map(read_sockets::<TcpNetEntries>) {
            for socket in sockets.iter().filter(|socket| socket.state == TcpState::Listen) {
                add(Protocol::Tcp, socket.local_address);
            }
        }
        for UdpNetEntries(sockets) in ["udp", "udp6"].into_iter().filter_map(read_sockets::<UdpNetEntries>) {
            // A UDP socket without a peer is in this state.
            for socket in sockets.iter().filter(|socket| socket.state == UdpState::Close) {
                add(Protocol::Udp, socket.local_address);
            }
        }
        Listeners(listeners)
    }

    /// The addresses on which servers listen on a TCP port.
    fn addresses_of(&self, port: u16) -> impl Iterator<Item = IpAddr> {
        let on_port =
            self.0.iter().filter(move |(protocol, number, _)| (*protocol, *number) == (Protocol::Tcp, port));
        on_port.map(|(.., address)| *address)
    }

    /// An address for a TCP port whose server doesn't listen on 127.0.0.1.
    pub(super) fn address_of(&self, port: u16) -> Option<IpAddr> {
        let address = self.addresses_of(port).next()?;
        // A wildcard listener that doesn't serve 127.0.0.1 is an IPv6-only one.
        Some(if address.is_unspecified() { Ipv6Addr::LOCALHOST.into() } else { address })
    }

    /// Like [`Listeners::check`], for a TCP port in the host's network, whose other ports aren't the task's. With
    /// `allows_loopback` clients are on this host.
    pub(super) fn check_on_host(&self, port: u16, allows_loopback: bool) -> Outcome {
        let bound_addresses: Vec<IpAddr> = self.addresses_of(port).collect();
        if bound_addresses.is_empty() {
            return Outcome::failed(
                format!("nothing listens on port {port} of the host"),
                "Let the server use the port in $PORT0, or map a port to the one that it uses: --ports=0:PORT",
            );
        }
        let reachable_addresses: Vec<IpAddr> =
            bound_addresses.into_iter().filter(|address| allows_loopback || !address.is_loopback()).collect();
        self.check(
            &PortMapping { protocol: Protocol::Tcp, host_port: port, container_port: port },
            &reachable_addresses,
        )
    }

    /// Whether a server gets the connections of a published port, which arrive at one of these addresses.
    pub(super) fn check(&self, port: &PortMapping, addresses: &[IpAddr]) -> Outcome {
        let is_reached = |address: &IpAddr| address.is_unspecified() || addresses.contains(address);
        let PortMapping { protocol, container_port: target_port, .. } = *port;

        let mut unreached_addresses = Vec::new();
        let mut other_ports = BTreeSet::new();
        for (_, number, address) in self.0.iter().filter(|(other, ..)| *other == protocol) {
            if *number == target_port {
                if is_reached(address) {
                    return Outcome::Works(String::new());
                }
                unreached_addresses.push(address);
            } else if is_reached(address) {
                other_ports.insert(number);
            }
        }

        if let Some(address) = unreached_addresses.first() {
            return Outcome::failed(
                format!("the server on port {target_port} listens only on {address}"),
                format!("Let the server on port {target_port} listen on all addresses (0.0.0.0)"),
            );
        }

        let other_ports: Vec<String> =
            other_ports.into_iter().take(MAX_SHOWN).map(ToString::to_string).collect();
        let remedy = if other_ports.is_empty() {
            "`tepui task logs` shows whether the server in the task has started".to_owned()
        } else {
            format!(
                "The task listens on {}: publish that port, or let its server use port {target_port}",
                other_ports.join(", ")
            )
        };
        Outcome::failed(format!("nothing listens on port {target_port} in the container"), remedy)
    }
}

/// Whether a neighbour has answered a query for its MAC address.
pub(super) fn has_answered(neighbour: IpAddr) -> bool {
    ArpEntries::from_file(format!("{TABLES}/arp")).is_ok_and(|table| is_answered(&table, neighbour))
}

/// Whether the ARP table has a completed (`COM`) entry for a neighbour.
fn is_answered(table: &ArpEntries, neighbour: IpAddr) -> bool {
    let mut entries = table.0.iter().filter(|entry| entry.ip_address == neighbour);
    // A permanent entry was configured, not learned.
    entries.any(|entry| entry.flags.contains(ARPFlags::COM) && !entry.flags.contains(ARPFlags::PERM))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    fn port(protocol: Protocol, container_port: u16) -> PortMapping {
        PortMapping { protocol, host_port: 31_000, container_port }
    }

    fn failure(outcome: Outcome) -> String {
        match outcome {
            Outcome::Failed { cause, remedy } => format!("{cause}. {remedy}"),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn listening_sockets_of_this_process_are_found() {
        let tcp = TcpListener::bind("0.0.0.0:0").unwrap();
        let local = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("[::1]:0").or_else(|_| UdpSocket::bind("127.0.0.1:0")).unwrap();
        let listeners = Listeners::read();
        let check = |protocol, address: std::net::SocketAddr, reached: &[IpAddr]| {
            listeners.check(&port(protocol, address.port()), reached)
        };
        let works = Outcome::Works(String::new());
        assert_eq!(check(Protocol::Tcp, tcp.local_addr().unwrap(), &[]), works);
        let udp = udp.local_addr().unwrap();
        assert_eq!(check(Protocol::Udp, udp, &[udp.ip()]), works);
        let found =
            failure(check(Protocol::Tcp, local.local_addr().unwrap(), &["10.0.0.2".parse().unwrap()]));
        assert!(found.contains("listens only on 127.0.0.1. Let"), "{found}");
    }

    #[test]
    fn other_ports_of_the_task_are_reported() {
        let listeners = Listeners([80, 8080].map(|port| (Protocol::Tcp, port, [0; 4].into())).into());
        assert_eq!(listeners.check(&port(Protocol::Tcp, 80), &[]), Outcome::Works(String::new()));
        let found = failure(listeners.check(&port(Protocol::Tcp, 443), &[]));
        assert!(
            found.starts_with("nothing listens on port 443 in the container. The task listens on 80, 8080:"),
            "{found}"
        );
        let found = failure(listeners.check(&port(Protocol::Udp, 80), &[]));
        assert!(
            found.ends_with("`tepui task logs` shows whether the server in the task has started"),
            "{found}"
        );
    }

    #[test]
    fn only_responding_neighbours_are_listed() {
        let table = "IP address       HW type     Flags       HW address            Mask     Device\n\
                     10.0.0.1         0x1         0x2         02:00:0a:00:00:01     *        eth0\n\
                     10.0.0.2         0x1         0x0         00:00:00:00:00:00     *        eth0\n\
                     10.0.0.3         0x1         0x6         02:00:0a:00:00:03     *        eth0\n";
        let table = ArpEntries::from_read(table.as_bytes()).unwrap();
        let answered = |last: u8| is_answered(&table, [10, 0, 0, last].into());
        assert_eq!([1, 2, 3, 4].map(answered), [true, false, false, false]);
    }
}

//! Sets up the networks of containers through netlink, without external programs or libraries.
//!
//! ```text
//! container   eth0 10.215.0.2 ---------- tepui0ad70002   host    its routes, and a table of nftables with its ports
//! ```
//!
//! The caller reserves a range of addresses and creates the table ([`HostNetwork`]). A container's builder creates its
//! interfaces and maps its ports, as its last step as root of the host. The container's keeper reserves the ports and
//! removes their mapping at the end.
//!
//! Virtual addresses lead to one of several instances, on any host ([`VirtualAddressTable`]).
//!
//! A named network spans several hosts. On each it has a namespace, which is that of a container as above. The caller
//! connects other containers to it before they start ([`NetworkSwitch`]).
//!
//! Both kinds of networks can keep containers away from the cluster's hosts ([`IsolationRules`]).
//!
//! A namespace per overlay network keeps equal subnets apart, and hides switched traffic from the host's firewall.
//! Since that namespace is a container in the bridge network, egress and port mappings reuse the same code.
//!
//! The netlink messages are our own: crates for nftables either run `nft`, which takes 10 ms per change, or need a C
//! library.
use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use rustix::io::Errno;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::spec::{ContainerId, Network, Protocol, Published};

mod access;
mod connections;
mod devices;
pub(crate) mod dns_forwarder;
mod error;
mod firewalls;
mod forwarding;
mod host;
mod host_addresses;
mod isolation;
mod links;
mod namespace;
mod netlink;
mod nftables;
mod range;
mod routes;
mod stale_tables;
mod switch;
mod table;
mod virtual_addresses;
mod vxlan;

pub use dns_forwarder::DnsForwarder;
pub use error::NetworkError;
pub use firewalls::firewall_advice;
pub use host::{HostNetwork, HostState, interface_mtu};
pub use host_addresses::HostAddresses;
pub use isolation::{IsolatedTeam, IsolationRules};
pub use namespace::NetworkNamespace;
use netlink::Netlink;
pub use range::Ipv4Range;
pub use stale_tables::remove_stale_tables;
pub use switch::{NamedNetwork, NetworkInterface, NetworkSwitch};
pub use virtual_addresses::{VirtualAddressChanges, VirtualAddressTable, VirtualInstances, VirtualService};

/// The network namespace of the calling thread.
pub(crate) fn current() -> io::Result<File> {
    File::open("/proc/thread-self/ns/net")
}

/// Completes the network namespace that the calling process is in: creates the interfaces, if the runtime's caller has
/// not done so, and maps the ports of `home`, the host's namespace. The process must have one thread. After an error it
/// may be in either namespace.
pub(crate) fn connect(network: &Network, id: &ContainerId, home: &File) -> io::Result<()> {
    let inside = match network {
        Network::Veth(_) | Network::Prepared(_) => current()?,
        _ => return links::set_up_inside(None),
    };
    if let Network::Veth(veth) = network {
        enter(home)?;
        links::make_pair(&Netlink::route()?, veth, inside.as_fd(), id.as_str())?;
        enter(&inside)?;
        links::set_up_inside(Some(veth))?;
    }
    let Some(published) = network.published() else { return Ok(()) };
    // Only the host's namespace shows which addresses are the host's.
    enter(home)?;
    publish(&published)?;
    enter(&inside)
}

/// Moves the calling thread into a network namespace.
pub(crate) fn enter(namespace: &File) -> io::Result<()> {
    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
}

/// Maps ports of the calling thread's namespace into a container.
fn publish(published: &Published<'_>) -> io::Result<()> {
    let filter = Netlink::netfilter()?;
    table::publish(&filter, published).map_err(|errno| match errno {
        Errno::NOENT => io::Error::other(format!(
            "the table {} of nftables is gone, as after `nft flush ruleset`; the agent makes it again",
            published.table
        )),
        Errno::EXIST => io::Error::other("one of the ports of the host leads to another container already"),
        errno => errno.into(),
    })?;
    let udp = published.ports.iter().filter(|port| port.protocol == Protocol::Udp);
    let udp: Vec<u16> = udp.map(|port| port.host_port).collect();
    if let Err(errno) = connections::forget_udp(&filter, &udp) {
        tracing::warn!(%errno, "clients that sent to these UDP ports before may not reach the container");
    }
    Ok(())
}

/// Removes the mapping of the host's ports into a container.
pub(crate) fn withdraw(published: &Published<'_>) -> io::Result<()> {
    Ok(table::withdraw(&Netlink::netfilter()?, published)?)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
    use std::time::Duration;

    use super::*;

    /// Runs a test in its own network namespace, with an active loopback interface.
    pub(crate) fn on_another_host(act: impl FnOnce() + Send) {
        testkit::require_root();
        NetworkNamespace::create().unwrap().run(act).unwrap();
    }

    /// A UDP socket that gives up reading soon.
    pub(crate) fn socket(port: u16) -> UdpSocket {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap();
        socket.set_read_timeout(Some(testkit::timeout(Duration::from_millis(100)))).unwrap();
        socket
    }

    /// Sends a packet until the server has received it and the client its response. Returns the sender that the server
    /// sees.
    pub(crate) fn exchange(client: &UdpSocket, to: SocketAddr, server: &UdpSocket) -> Option<IpAddr> {
        let mut byte = [0];
        // Packets of earlier tries.
        while server.recv_from(&mut byte).is_ok() {}
        (0..50).find_map(|_| {
            // Fails as long as there is no route.
            let _ = client.send_to(&byte, to);
            let (_, sender) = server.recv_from(&mut [0]).ok()?;
            server.send_to(&[0], sender).ok()?;
            client.recv_from(&mut [0]).ok().map(|_| sender.ip())
        })
    }
}

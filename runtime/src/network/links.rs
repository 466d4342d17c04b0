//! Creates the pair of interfaces that connects a container's network to the host's, with addresses, neighbours and
//! routes.
//!
//! There is no bridge, as its behaviour changes when `br_netfilter` is loaded: each container has its own route, and
//! reaches all other addresses through the host. Both ends have a permanent entry for the other's MAC address, which
//! avoids the delay of ARP requests.
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, BorrowedFd};

use rustix::io::Errno;
use rustix::net::netdevice::name_to_index;

use super::netlink::{Batch, CREATE, EXCLUSIVE, Netlink, REPLACE, find, native};
use super::range::Ipv4Range;
use super::routes::PROTOCOL;
use crate::spec::VethNetwork;

pub(super) const NEW_LINK: u16 = 16;
const DELETE_LINK: u16 = 17;
const NEW_ADDRESS: u16 = 20;
const DELETE_ADDRESS: u16 = 21;
const GET_ADDRESS: u16 = 22;
const NEW_ROUTE: u16 = 24;
const NEW_NEIGHBOUR: u16 = 28;
const DELETE_NEIGHBOUR: u16 = 29;
/// `AF_INET`
const IPV4: u8 = 2;
/// `IFF_UP`
pub(super) const UP: u32 = 1;
/// `IFA_F_NODAD`: an IPv6 address can be used at once.
const NO_DAD: u8 = 2;
/// `RT_SCOPE_HOST`: valid on this host alone.
const SCOPE_HOST: u8 = 254;
/// `NUD_PERMANENT`
pub(super) const PERMANENT: u16 = 0x80;
/// Index of the loopback interface, which is always the first one.
pub(super) const LOOPBACK: u32 = 1;
/// Name of the interface inside the container.
const INSIDE: &str = "eth0";
/// As in Docker's containers: all users can listen on ports below 1024, and ping.
const SETTINGS: [(&str, &str); 2] =
    [("ip_unprivileged_port_start", "0"), ("ping_group_range", "0 2147483647")];
/// The MAC address of all containers' interfaces on the host, and of the gateways of named networks.
pub(super) const GATEWAY_MAC: [u8; 6] = *b"\x02tepui";

/// The header of messages about an interface, which is activated with the flag [`UP`].
pub(super) fn link_header(index: u32, flags: u32) -> [u8; 16] {
    let mut header = [0; 16];
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    header[8..12].copy_from_slice(&flags.to_ne_bytes());
    header[12..16].copy_from_slice(&flags.to_ne_bytes());
    header
}

/// Creates the pair with one end in another namespace, and activates the host's end. `about` is stored as its
/// description.
pub(super) fn make_pair(
    host: &Netlink,
    network: &VethNetwork,
    inside: BorrowedFd<'_>,
    about: &str,
) -> io::Result<()> {
    let name = network.device();
    let pair = Pair {
        name: &name,
        mac: GATEWAY_MAC,
        inside: (inside, INSIDE),
        inside_mac: network.mac(),
        mtu: network.mtu,
    };
    pair.create(host)?;
    set_sysctl("ipv4", &name, "forwarding", "1")?;
    // Allows connections from the host's 127.0.0.1 into the container. The table prevents the other direction.
    set_sysctl("ipv4", &name, "route_localnet", "1")?;
    if network.ipv6 {
        // Disables link-local addresses.
        set_sysctl("ipv6", &name, "addr_gen_mode", "1")?;
        match set_sysctl("ipv6", &name, "force_forwarding", "1") {
            // Before Linux 6.17 IPv6 forwarding can't be set for single interfaces.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other?,
        }
    }
    let index = name_to_index(host, &name)?;
    let mut batch = Batch::default();
    // The kernel ignores a description while it creates an interface.
    batch.add(NEW_LINK, 0, &link_header(index, UP), |link| _ = link.text(20, about));
    for (own, gateway) in network.pairs() {
        add_address(&mut batch, index, gateway);
        add_neighbour(&mut batch, index, own, network.mac());
        add_route(&mut batch, index, Some(own), None);
    }
    host.request(batch)?;
    Ok(())
}

/// Two connected interfaces in different namespaces.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pair<'a> {
    pub name: &'a str,
    pub mac: [u8; 6],
    /// The container's namespace, and the name of the interface there.
    pub inside: (BorrowedFd<'a>, &'a str),
    pub inside_mac: [u8; 6],
    pub mtu: u32,
}

impl Pair<'_> {
    /// Creates both, the first one in the namespace of the socket.
    ///
    /// # Errors
    /// `EXIST` when the container has an interface of this name.
    pub(super) fn create(&self, socket: &Netlink) -> Result<(), Errno> {
        match self.add(socket) {
            // The interface of a former container with this address, which the kernel has not removed yet.
            Err(Errno::EXIST) => {
                remove(socket, self.name)?;
                self.add(socket)
            }
            added => added,
        }
    }

    fn add(&self, socket: &Netlink) -> Result<(), Errno> {
        let (namespace, name) = self.inside;
        let mut batch = Batch::default();
        batch.add(NEW_LINK, CREATE | EXCLUSIVE, &link_header(0, 0), |link| {
            link.text(3, self.name).bytes(1, &self.mac).native(4, self.mtu);
            link.nest(18, |info| {
                info.text(1, "veth").nest(2, |veth| {
                    veth.nest(1, |peer| {
                        // It can't be activated yet, as its other end doesn't exist while the pair is created.
                        peer.header(&link_header(0, 0))
                            .text(3, name)
                            .bytes(1, &self.inside_mac)
                            .native(4, self.mtu)
                            .native(28, namespace.as_raw_fd().cast_unsigned());
                    });
                });
            });
        });
        socket.request(batch).map(drop)
    }
}

/// Removes an interface and its other end, if it exists.
pub(super) fn remove(host: &Netlink, name: &str) -> Result<(), Errno> {
    let mut batch = Batch::default();
    batch.add(DELETE_LINK, 0, &link_header(0, 0), |link| _ = link.text(3, name));
    match host.request(batch) {
        Err(Errno::NODEV) => Ok(()),
        removed => removed.map(drop),
    }
}

/// Activates the interfaces in the calling thread's namespace: the loopback, and the container's end.
pub(super) fn set_up_inside(network: Option<&VethNetwork>) -> io::Result<()> {
    let socket = Netlink::route()?;
    let mut batch = Batch::default();
    batch.add(NEW_LINK, 0, &link_header(LOOPBACK, UP), |_| ());
    if let Some(network) = network {
        let index = name_to_index(&socket, INSIDE)?;
        batch.add(NEW_LINK, 0, &link_header(index, UP), |_| ());
        for (own, gateway) in network.pairs() {
            add_address(&mut batch, index, own);
            add_neighbour(&mut batch, index, gateway, GATEWAY_MAC);
            add_route(&mut batch, index, Some(gateway), None);
            add_route(&mut batch, index, None, Some(gateway));
        }
    }
    for (name, value) in SETTINGS {
        // Kernels without a setting keep their behaviour.
        let _ = fs::write(format!("/proc/sys/net/ipv4/{name}"), value);
    }
    socket.request(batch)?;
    Ok(())
}

/// Changes a setting of an interface in the calling thread's namespace.
pub(super) fn set_sysctl(family: &str, device: &str, name: &str, value: &str) -> io::Result<()> {
    let path = format!("/proc/sys/net/{family}/conf/{device}/{name}");
    fs::write(&path, value).map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))
}

/// The address family, and the prefix length of a single address.
fn family(address: IpAddr) -> (u8, u8) {
    if address.is_ipv4() { (IPV4, 32) } else { (10, 128) }
}

/// Adds an address to the loopback interface. It has host scope, so it is never the sender of packets to other hosts.
///
/// # Errors
/// `EXIST` if it is there.
pub(super) fn add_to_loopback(host: &Netlink, address: IpAddr) -> Result<(), Errno> {
    change_loopback(host, NEW_ADDRESS, CREATE | EXCLUSIVE, address)
}

/// Removes an address from the loopback interface.
pub(super) fn remove_from_loopback(host: &Netlink, address: IpAddr) -> Result<(), Errno> {
    change_loopback(host, DELETE_ADDRESS, 0, address)
}

fn change_loopback(host: &Netlink, kind: u16, flags: u16, address: IpAddr) -> Result<(), Errno> {
    let mut batch = Batch::default();
    put_address(&mut batch, (kind, flags), (LOOPBACK, SCOPE_HOST), address);
    host.request(batch).map(drop)
}

fn add_address(batch: &mut Batch, index: u32, address: IpAddr) {
    put_address(batch, (NEW_ADDRESS, CREATE), (index, 0), address);
}

fn put_address(batch: &mut Batch, (kind, flags): (u16, u16), (index, scope): (u32, u8), address: IpAddr) {
    let (family, length) = family(address);
    batch.add(kind, flags, &address_header([family, length, NO_DAD, scope], index), |to| {
        _ = to.address(2, address).address(1, address);
    });
}

fn address_header(start: [u8; 4], index: u32) -> Vec<u8> {
    [start, index.to_ne_bytes()].concat()
}

/// Adds an address by which the interface reaches all of its subnet.
pub(super) fn add_subnet_address(batch: &mut Batch, index: u32, address: Ipv4Addr, subnet: Ipv4Range) {
    let header = address_header([IPV4, subnet.prefix(), 0, 0], index);
    batch.add(NEW_ADDRESS, CREATE, &header, |to| {
        // The address of the interface, that of its other end, and the broadcast address.
        _ = to.bytes(2, &address.octets()).bytes(1, &address.octets()).bytes(4, &subnet.last().octets());
    });
}

/// The IPv4 addresses of all interfaces.
pub(super) fn addresses(socket: &Netlink) -> Result<Vec<Ipv4Addr>, Errno> {
    socket.dump(
        GET_ADDRESS,
        &address_header([IPV4, 0, 0, 0], 0),
        |_| (),
        |message| find(message.get(8..)?, 2)?.first_chunk::<4>().copied().map(Ipv4Addr::from),
    )
}

/// The index of the interface that has an address.
pub(super) fn interface_of(socket: &Netlink, address: Ipv4Addr) -> Result<Option<u32>, Errno> {
    let index = |message: &[u8]| {
        let has_address = find(message.get(8..)?, 2)? == address.octets();
        native(&message[4..]).filter(|_| has_address)
    };
    Ok(socket.dump(GET_ADDRESS, &address_header([IPV4, 0, 0, 0], 0), |_| (), index)?.first().copied())
}

/// The IPv4 addresses of an interface, with their prefix lengths.
pub(super) fn subnet_addresses(socket: &Netlink, index: u32) -> Result<Vec<(Ipv4Addr, u8)>, Errno> {
    socket.dump(
        GET_ADDRESS,
        &address_header([IPV4, 0, 0, 0], 0),
        |_| (),
        |message| {
            let attributes = message.get(8..)?;
            let address = find(attributes, 2)?.first_chunk::<4>()?;
            (native(&message[4..]) == Some(index)).then(|| (Ipv4Addr::from(*address), message[1]))
        },
    )
}

pub(super) fn remove_subnet_address(batch: &mut Batch, index: u32, (address, prefix): (Ipv4Addr, u8)) {
    batch.add(DELETE_ADDRESS, 0, &address_header([IPV4, prefix, 0, 0], index), |to| {
        _ = to.bytes(2, &address.octets());
    });
}

/// Adds a permanent entry for the MAC address of a neighbour.
pub(super) fn add_neighbour(batch: &mut Batch, index: u32, address: IpAddr, mac: [u8; 6]) {
    batch.add(NEW_NEIGHBOUR, CREATE | REPLACE, &neighbour_header(index, address), |to| {
        _ = to.address(1, address).bytes(2, &mac);
    });
}

/// Removes the entry of a neighbour, if it exists.
pub(super) fn remove_neighbour(socket: &Netlink, index: u32, address: IpAddr) -> Result<(), Errno> {
    let mut batch = Batch::default();
    batch.add(DELETE_NEIGHBOUR, 0, &neighbour_header(index, address), |to| _ = to.address(1, address));
    match socket.request(batch) {
        Err(Errno::NOENT) => Ok(()),
        removed => removed.map(drop),
    }
}

fn neighbour_header(index: u32, address: IpAddr) -> Vec<u8> {
    let mut header = vec![family(address).0, 0, 0, 0];
    header.extend(index.to_ne_bytes());
    header.extend(PERMANENT.to_ne_bytes());
    header.extend([0, 0]);
    header
}

/// Adds a route to one address on the interface, or the default route through a gateway.
pub(super) fn add_route(batch: &mut Batch, index: u32, to: Option<IpAddr>, by: Option<IpAddr>) {
    let (family, length) = to.or(by).map(family).unwrap_or_default();
    let scope = if by.is_some() { 0 } else { 253 };
    // Table main, type unicast.
    let header = [family, if to.is_some() { length } else { 0 }, 0, 0, 254, PROTOCOL, scope, 1, 0, 0, 0, 0];
    batch.add(NEW_ROUTE, CREATE | EXCLUSIVE, &header, |route| {
        if let Some(to) = to {
            route.address(1, to);
        }
        if let Some(by) = by {
            route.address(5, by);
        }
        route.native(4, index);
    });
}

//! A named network on this host: a network of containers on several hosts, with a subnet of its own.
//!
//! ```text
//! elsewhere                       in the network's own namespace
//! host           tepui0ad70009 -- eth0
//! other agents   ================ vxlan -----------+
//! container      eth1 ----------- tepui0a000064 ---+-- tepui-bridge 10.0.0.1
//! ```
//!
//! So subnets of different networks may overlap, and no firewall of the host sees what containers send to each other.
//! The gateway has the same address and MAC address on all hosts, and each container uses the one of its host. To the
//! host, the namespace is a container. To its own containers it is what the host is to that one: it forwards, and has the
//! same table of nftables.
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::netdevice::name_to_index;
use serde::{Deserialize, Serialize};

use super::devices::Device;
use super::error::NetworkError;
use super::isolation::{IsolationRules, IsolationTable};
use super::links::{self, GATEWAY_MAC, NEW_LINK, Pair, UP, link_header};
use super::namespace::NetworkNamespace;
use super::netlink::{Batch, CREATE, EXCLUSIVE, Netlink};
use super::nftables::{self, INET};
use super::range::Ipv4Range;
use super::{publish, table, vxlan, withdraw};
use crate::liveness::wait_until;
use crate::spec::{PortMapping, Published, device_name, mac_address};

/// Name of the bridge. The rules for interfaces of containers apply to it, because of its prefix.
const BRIDGE: &str = "tepui-bridge";
/// Name of the nftables table in the network's namespace.
const TABLE: &str = "tepui";
const ISOLATION_TABLE: &str = "tepui-isolation";

/// Settings of the network's namespace, below `/proc/sys/net`. Those for IPv6 and `br_netfilter` may not exist.
const SETTINGS: [(&str, &str); 4] = [
    ("ipv4/ip_forward", "1"),
    // Interfaces get no IPv6 addresses by themselves.
    ("ipv6/conf/default/addr_gen_mode", "1"),
    // Otherwise the table would change packets between two ports of the bridge, and a container couldn't reach its own
    // mapped ports by the gateway's address.
    ("bridge/bridge-nf-call-iptables", "0"),
    ("bridge/bridge-nf-call-ip6tables", "0"),
];

/// For messages.
const MAP_PORTS: &str = "map the ports of a container";

/// How long the bridge may take until it forwards packets of a new port. Usually it does so at once.
const FORWARDING_TIMEOUT: Duration = Duration::from_millis(500);

/// A named network, as one agent sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedNetwork {
    pub name: String,
    /// Its number in VXLAN packets.
    pub vni: u32,
    pub subnet: Ipv4Range,
    /// The gateway's address, the same on all hosts.
    pub gateway: Ipv4Addr,
    /// Address and port of this agent's VXLAN device.
    pub endpoint: SocketAddrV4,
    /// Those of the other agents.
    pub peers: BTreeSet<SocketAddrV4>,
}

/// An interface of a container in a named network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkInterface {
    /// Its name in the container.
    pub name: String,
    pub address: Ipv4Addr,
    /// Whether the container reaches other networks through this one.
    pub is_default_route: bool,
    /// From ports of the host, which reach the network's namespace under the same number, to those of the container.
    pub ports: Vec<PortMapping>,
}

impl NetworkInterface {
    /// Its port mappings in the network's namespace.
    fn published(&self) -> Published<'_> {
        let addresses = vec![IpAddr::V4(self.address)];
        Published { table: TABLE, addresses, ports: &self.ports, is_shared: false }
    }
}

/// The devices and firewall rules of a named network on this host. All methods block, usually for milliseconds, and must
/// be called in the host's network namespace.
#[derive(Debug)]
pub struct NetworkSwitch {
    namespace: NetworkNamespace,
    isolation: IsolationTable,
}

impl NetworkSwitch {
    /// Uses the namespace of the network's own container, which has an address of the built-in network.
    #[must_use]
    pub fn new(namespace: NetworkNamespace) -> Self {
        Self { namespace, isolation: IsolationTable::new(ISOLATION_TABLE.to_owned()) }
    }

    /// Sets what the isolated containers of this network may reach. Their interfaces need not exist yet.
    pub fn isolate(&mut self, network: &NamedNetwork, rules: IsolationRules) -> Result<(), NetworkError> {
        let open = || {
            let opened = self.namespace.run(Netlink::netfilter);
            opened
                .map_err(NetworkError::of("enter the namespace of a network"))?
                .map_err(NetworkError::of_nftables)
        };
        self.isolation.write(open, Some(network.subnet), rules)
    }

    /// Calls a function in the network's namespace.
    fn run<T: Send>(&self, act: impl FnOnce() -> Result<T, NetworkError> + Send) -> Result<T, NetworkError> {
        self.namespace.run(act).map_err(NetworkError::of("enter the namespace of a network"))?
    }

    /// Creates missing parts, at first or after another program has removed them, and updates the addresses of other
    /// agents. `mtu` is that of the path to them. Interfaces of containers that are gone can't be restored here
    /// ([`NetworkSwitch::is_connected`]).
    ///
    /// # Errors
    /// If only the VXLAN device fails, the containers of this host can reach each other and the outside.
    pub fn maintain(
        &self,
        network: &NamedNetwork,
        mtu: u32,
        interfaces: &[NetworkInterface],
    ) -> Result<(), NetworkError> {
        let host = open()?;
        let mtu = inner_mtu(mtu);
        self.run(|| {
            change_settings().map_err(NetworkError::of("turn on forwarding for a network"))?;
            let socket = open()?;
            let bridge = restore_bridge(&socket, network, mtu)?;
            restore_ports(&socket, bridge, interfaces)
                .map_err(NetworkError::of("restore the interfaces of containers"))?;
            restore_table(interfaces)?;
            vxlan::restore((&host, &socket), self.namespace.as_fd(), network, mtu, bridge)
        })
    }

    /// Creates an interface in a container's namespace, with its address, routes and port mappings. `about` is the
    /// container's id.
    pub fn connect(
        &self,
        network: &NamedNetwork,
        mtu: u32,
        interface: &NetworkInterface,
        container: &NetworkNamespace,
        about: &str,
    ) -> Result<(), NetworkError> {
        let (socket, mtu) = (self.run(open)?, inner_mtu(mtu));
        let bridge = restore_bridge(&socket, network, mtu)?;
        create_interface(&socket, interface, mtu, container)?;
        let connected = attach_interface(&socket, bridge, interface, about)
            .and_then(|()| set_up_interface(&socket, network, interface, container))
            .map_err(NetworkError::of("set up the interface of a container"))
            .and_then(|()| self.publish(interface));
        if connected.is_err() {
            // The caller gets the first error.
            let _ = self.disconnect(interface);
        }
        connected
    }

    fn publish(&self, interface: &NetworkInterface) -> Result<(), NetworkError> {
        if interface.ports.is_empty() {
            return Ok(());
        }
        self.run(|| publish_ports(interface).map_err(NetworkError::of(MAP_PORTS)))
    }

    /// Whether a container's interface exists. Its end in the container and that in the network exist only together.
    #[must_use]
    pub fn is_connected(&self, interface: &NetworkInterface) -> bool {
        let device = device_name(interface.address);
        self.run(open).is_ok_and(|socket| matches!(Device::find(&socket, &device), Ok(Some(_))))
    }

    /// Removes an interface and its port mappings, if they exist.
    pub fn disconnect(&self, interface: &NetworkInterface) -> Result<(), NetworkError> {
        self.run(|| {
            if !interface.ports.is_empty() {
                let withdrawn = withdraw_ports(interface);
                withdrawn.map_err(NetworkError::of("take back the ports of a container"))?;
            }
            let removed = remove_interface(&open()?, interface);
            removed.map_err(NetworkError::of("remove the interface of a container"))
        })
    }
}

/// Opens a socket in the calling thread's namespace.
fn open() -> Result<Netlink, NetworkError> {
    Netlink::route().map_err(NetworkError::of("open a netlink socket"))
}

/// Longest packet in a named network, where the path to other agents has this MTU.
fn inner_mtu(mtu: u32) -> u32 {
    mtu.saturating_sub(vxlan::OVERHEAD)
}

/// Sets [`SETTINGS`] in the calling thread's namespace.
fn change_settings() -> io::Result<()> {
    for (name, value) in SETTINGS {
        let path = format!("/proc/sys/net/{name}");
        match fs::read_to_string(&path) {
            Ok(present) if present.trim() == value => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            _ => fs::write(&path, value)?,
        }
    }
    Ok(())
}

/// Restores the bridge with the gateway's address, and returns its index.
fn restore_bridge(socket: &Netlink, network: &NamedNetwork, mtu: u32) -> Result<u32, NetworkError> {
    find_or_create_bridge(socket, mtu)
        .and_then(|bridge| {
            bridge.restore(socket, mtu, 0)?;
            restore_gateway(socket, bridge.index, network)?;
            Ok(bridge.index)
        })
        .map_err(|errno| match errno {
            Errno::OPNOTSUPP => NetworkError::NoDevices("bridge"),
            _ => NetworkError::of("make a bridge")(errno),
        })
}

fn find_or_create_bridge(socket: &Netlink, mtu: u32) -> Result<Device, Errno> {
    if let Some(bridge) = Device::find(socket, BRIDGE)? {
        return Ok(bridge);
    }
    let mut batch = Batch::default();
    batch.add(NEW_LINK, CREATE | EXCLUSIVE, &link_header(0, 0), |link| {
        link.text(3, BRIDGE).bytes(1, &GATEWAY_MAC).native(4, mtu);
        // `IFLA_BR_MCAST_SNOOPING` is off: it needs a router that sends queries.
        link.nest(18, |info| _ = info.text(1, "bridge").nest(2, |to| _ = to.bytes(23, &[0])));
    });
    socket.request(batch)?;
    Device::find(socket, BRIDGE)?.ok_or(Errno::NODEV)
}

/// Gives the bridge the gateway's address, and no other one.
fn restore_gateway(socket: &Netlink, bridge: u32, network: &NamedNetwork) -> Result<(), Errno> {
    let wanted = (network.gateway, network.subnet.prefix());
    let present = links::subnet_addresses(socket, bridge)?;
    let mut batch = Batch::default();
    for other in present.iter().filter(|address| **address != wanted) {
        links::remove_subnet_address(&mut batch, bridge, *other);
    }
    if !present.contains(&wanted) {
        links::add_subnet_address(&mut batch, bridge, network.gateway, network.subnet);
    }
    if batch.is_empty() { Ok(()) } else { socket.request(batch).map(drop) }
}

/// Restores the network's end of existing interfaces.
fn restore_ports(socket: &Netlink, bridge: u32, interfaces: &[NetworkInterface]) -> Result<(), Errno> {
    let mut neighbours = Batch::default();
    for interface in interfaces {
        if let Some(device) = Device::find(socket, &device_name(interface.address))? {
            device.restore(socket, device.mtu, bridge)?;
            add_container(&mut neighbours, bridge, interface);
        }
    }
    if neighbours.is_empty() { Ok(()) } else { socket.request(neighbours).map(drop) }
}

/// Lets the gateway send to a container without asking for its MAC address.
fn add_container(batch: &mut Batch, bridge: u32, interface: &NetworkInterface) {
    links::add_neighbour(batch, bridge, interface.address.into(), mac_address(interface.address));
}

/// Creates the table with the ports of these interfaces in the calling thread's namespace, if it is missing.
fn restore_table(interfaces: &[NetworkInterface]) -> Result<(), NetworkError> {
    let filter = Netlink::netfilter().map_err(NetworkError::of_nftables)?;
    if nftables::has_table(&filter, INET, TABLE).map_err(NetworkError::of_nftables)? {
        return Ok(());
    }
    table::create_for_bridge(&filter, TABLE).map_err(NetworkError::of_nftables)?;
    // An error of one container must not prevent the others.
    let all: Vec<io::Result<()>> =
        interfaces.iter().filter(|interface| !interface.ports.is_empty()).map(publish_ports).collect();
    all.into_iter().collect::<io::Result<()>>().map_err(NetworkError::of(MAP_PORTS))
}

/// Maps the ports of a container in the calling thread's namespace.
fn publish_ports(interface: &NetworkInterface) -> io::Result<()> {
    publish(&interface.published())?;
    if interface.is_default_route {
        return Ok(());
    }
    // The container would respond to others through another network.
    Ok(table::mask_senders(&Netlink::netfilter()?, TABLE, interface.address, true)?)
}

fn withdraw_ports(interface: &NetworkInterface) -> io::Result<()> {
    withdraw(&interface.published())?;
    Ok(table::mask_senders(&Netlink::netfilter()?, TABLE, interface.address, false)?)
}

/// Creates a container's interface, and its other end in the network's namespace.
fn create_interface(
    socket: &Netlink,
    interface: &NetworkInterface,
    mtu: u32,
    container: &NetworkNamespace,
) -> Result<(), NetworkError> {
    let inside_mac = mac_address(interface.address);
    let [first, _, a, b, c, d] = inside_mac;
    let pair = Pair {
        name: &device_name(interface.address),
        mac: [first, 1, a, b, c, d],
        inside: (container.as_fd(), interface.name.as_str()),
        inside_mac,
        mtu,
    };
    pair.create(socket).map_err(|errno| match errno {
        Errno::EXIST => NetworkError::InterfaceExists(interface.name.clone()),
        _ => NetworkError::of("make the interface of a container")(errno),
    })
}

/// Makes the network's end of an interface a port of the bridge.
fn attach_interface(
    socket: &Netlink,
    bridge: u32,
    interface: &NetworkInterface,
    about: &str,
) -> io::Result<()> {
    let index = name_to_index(socket, &device_name(interface.address))?;
    let mut batch = Batch::default();
    batch.add(NEW_LINK, 0, &link_header(index, UP), |link| _ = link.native(10, bridge).text(20, about));
    add_container(&mut batch, bridge, interface);
    socket.request(batch)?;
    Ok(())
}

/// Changes settings of an interface in the calling thread's namespace, and returns a socket there.
fn prepare_interface(name: &str) -> io::Result<Netlink> {
    // Sends a gratuitous ARP packet when the MAC address is set.
    links::set_sysctl("ipv4", name, "arp_notify", "1")?;
    match links::set_sysctl("ipv6", name, "addr_gen_mode", "1") {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(Netlink::route()?),
    }
}

/// Activates the container's end of an interface, with its address and routes.
fn set_up_interface(
    socket: &Netlink,
    network: &NamedNetwork,
    interface: &NetworkInterface,
    container: &NetworkNamespace,
) -> io::Result<()> {
    let (name, address) = (interface.name.as_str(), interface.address);
    let inside = container.run(|| prepare_interface(name))??;
    let index = name_to_index(&inside, name)?;
    let mut batch = Batch::default();
    links::add_subnet_address(&mut batch, index, address, network.subnet);
    batch.add(NEW_LINK, 0, &link_header(index, UP), |_| ());
    inside.request(batch)?;

    let devices = [device_name(address), vxlan::DEVICE.to_owned()];
    let is_forwarding =
        |device: &String| matches!(Device::find(socket, device), Ok(Some(device)) if device.is_forwarding);
    let _ = wait_until(FORWARDING_TIMEOUT, || devices.iter().all(is_forwarding).then_some(()));
    let mut batch = Batch::default();
    // The address is announced again, now that the packet passes the bridge. Otherwise other agents would go on to send
    // to the host on which another container had this address.
    batch.add(NEW_LINK, 0, &link_header(index, 0), |link| _ = link.bytes(1, &mac_address(address)));
    links::add_neighbour(&mut batch, index, network.gateway.into(), GATEWAY_MAC);
    if interface.is_default_route {
        links::add_route(&mut batch, index, None, Some(network.gateway.into()));
    }
    inside.request(batch)?;
    Ok(())
}

/// Removes both ends of an interface, and what the network knows of the container.
fn remove_interface(socket: &Netlink, interface: &NetworkInterface) -> Result<(), Errno> {
    if let Some(bridge) = Device::find(socket, BRIDGE)? {
        links::remove_neighbour(socket, bridge.index, interface.address.into())?;
    }
    links::remove(socket, &device_name(interface.address))
}

#[cfg(test)]
mod tests;

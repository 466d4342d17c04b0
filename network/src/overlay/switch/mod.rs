//! An overlay network on this host: a network of containers on several hosts, with a subnet of its own.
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
//! same nftables table.
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::time::Duration;

use model::networks::Subnet;
use runtime::{NetworkNamespace, wait_until};
use rustix::io::Errno;
use rustix::net::netdevice::name_to_index;

use super::ipam::OverlayNetwork;
use super::vxlan;
use crate::error::Error;
use crate::isolation::{IsolationRules, IsolationTable};
use crate::kernel::links::{
    self, Address, Device, GATEWAY_MAC, NEW_LINK, Pair, UP, device_name, link_header, mac_address,
};
use crate::kernel::netlink::{Batch, CREATE, EXCLUSIVE, Netlink, filter_socket, route_socket};
use crate::kernel::nftables::{self, INET};
use crate::kernel::routes;
use crate::nat;
use crate::ports::{PortMapping, Published};
use crate::separation::table::{SeparationRules, SeparationTable};
use crate::separation::{Mac, Separation};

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

/// The action that an error names when ports can't be mapped.
const MAP_PORTS: &str = "map the ports of a container";

/// How long the bridge may take until it forwards packets of a new port. Usually it does so at once.
const FORWARDING_TIMEOUT: Duration = Duration::from_millis(500);

/// An interface of a container in an overlay network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OverlayInterface {
    /// Its name in the container.
    pub name: String,
    pub address: Ipv4Addr,
    /// Whether the container reaches other networks through this one.
    pub is_default_route: bool,
    /// From ports of the host, which reach the network's namespace under the same number, to those of the container.
    pub ports: Vec<PortMapping>,
    /// Set for a Compose service that has its networks in a label.
    pub separation: Option<Separation>,
}

impl OverlayInterface {
    /// Its MAC address in the container.
    fn mac(&self, subnet: Subnet) -> Mac {
        match &self.separation {
            Some(separation) => separation.mac(subnet, self.address),
            None => mac_address(self.address),
        }
    }

    /// Its port mappings in the network's namespace.
    fn published(&self) -> Published<'_> {
        let addresses = vec![IpAddr::V4(self.address)];
        Published { table: TABLE, addresses, ports: &self.ports, is_shared: false }
    }
}

/// The devices and firewall rules of an overlay network on this host. All methods block, usually for milliseconds, and must
/// be called in the host's network namespace.
#[derive(Debug)]
pub(crate) struct Switch {
    namespace: NetworkNamespace,
    isolation: IsolationTable,
    separation: SeparationTable,
}

impl Switch {
    /// Uses the namespace of the network's own container, which has an address of the bridge network.
    pub(crate) fn new(namespace: NetworkNamespace) -> Self {
        Self {
            namespace,
            isolation: IsolationTable::new(ISOLATION_TABLE.to_owned()),
            separation: SeparationTable::default(),
        }
    }

    /// Sets what the isolated containers of this network may reach. Their interfaces need not exist yet.
    pub(crate) fn isolate(&mut self, network: &OverlayNetwork, rules: IsolationRules) -> Result<(), Error> {
        let open_socket = || run_in(&self.namespace, filter_socket);
        self.isolation.write(open_socket, Some(network.subnet), rules)
    }

    /// Separates these interfaces from the services of their stacks with which they share no Compose network.
    pub(crate) fn separate<'a>(
        &mut self,
        network: &OverlayNetwork,
        interfaces: impl IntoIterator<Item = &'a OverlayInterface>,
    ) -> Result<(), Error> {
        let mut rules = SeparationRules::default();
        for interface in interfaces {
            if let Some(separation) = &interface.separation {
                rules.add(network.subnet, interface.address, separation);
            }
        }
        self.separation.write(|| run_in(&self.namespace, filter_socket), network.subnet, rules)
    }

    /// Creates missing parts, at first or after another program has removed them, and updates the addresses of other
    /// agents. `mtu` is that of the path to them. Interfaces of containers that are gone can't be restored here
    /// ([`Switch::is_connected`]).
    ///
    /// # Errors
    /// If only the VXLAN device fails, the containers of this host can reach each other and the outside.
    pub(crate) fn maintain(
        &self,
        network: &OverlayNetwork,
        mtu: u32,
        interfaces: &[OverlayInterface],
    ) -> Result<(), Error> {
        let host = route_socket()?;
        let mtu = inner_mtu(mtu);
        run_in(&self.namespace, || {
            change_settings().map_err(Error::of("turn on forwarding for a network"))?;
            let socket = route_socket()?;
            let bridge = restore_bridge(&socket, network, mtu)?;
            restore_ports(&socket, bridge, network.subnet, interfaces)
                .map_err(Error::of("restore the interfaces of containers"))?;
            restore_table(interfaces)?;
            vxlan::Tunnel { network, host: &host, inside: &socket, namespace: self.namespace.as_fd(), mtu }
                .restore(bridge)
        })
    }

    /// Creates an interface in a container's namespace, with its address, routes and port mappings. `container_id`
    /// becomes the interface's alias.
    pub(crate) fn connect(
        &self,
        network: &OverlayNetwork,
        mtu: u32,
        interface: &OverlayInterface,
        container: &NetworkNamespace,
        container_id: &str,
    ) -> Result<(), Error> {
        let socket = run_in(&self.namespace, route_socket)?;
        let mtu = inner_mtu(mtu);
        let bridge = restore_bridge(&socket, network, mtu)?;
        create_interface(&socket, network.subnet, interface, mtu, container)?;
        let connected = attach_interface(&socket, bridge, network.subnet, interface, container_id)
            .and_then(|()| set_up_interface(&socket, network, interface, container))
            .map_err(Error::of("set up the interface of a container"))
            .and_then(|()| self.publish(interface));
        if connected.is_err() {
            // The caller gets the first error.
            let _ = self.disconnect(interface);
        }
        connected
    }

    fn publish(&self, interface: &OverlayInterface) -> Result<(), Error> {
        if interface.ports.is_empty() {
            return Ok(());
        }
        run_in(&self.namespace, || publish_ports(interface).map_err(Error::of(MAP_PORTS)))
    }

    /// Whether a container's interface exists. Its end in the container and that in the network exist only together.
    pub(crate) fn is_connected(&self, interface: &OverlayInterface) -> bool {
        let device = device_name(interface.address);
        run_in(&self.namespace, route_socket)
            .is_ok_and(|socket| matches!(Device::find(&socket, &device), Ok(Some(_))))
    }

    /// Removes an interface and its port mappings, if they exist.
    pub(crate) fn disconnect(&self, interface: &OverlayInterface) -> Result<(), Error> {
        self.cut_off(interface, links::remove)
    }

    /// Disconnects a container that has exited. Its interface is only taken down, and disappears with its namespace:
    /// a removal would wait for the kernel's RCU grace periods.
    pub(crate) fn release(&self, interface: &OverlayInterface) -> Result<(), Error> {
        self.cut_off(interface, links::deactivate)
    }

    /// Unmaps an interface's ports and removes its neighbour entry. Then `cut` deletes the device, or takes it down.
    fn cut_off(
        &self,
        interface: &OverlayInterface,
        cut: fn(&Netlink, &str) -> Result<(), Errno>,
    ) -> Result<(), Error> {
        run_in(&self.namespace, || {
            if !interface.ports.is_empty() {
                let withdrawn = withdraw_ports(interface);
                withdrawn.map_err(Error::of("unmap the ports of a container"))?;
            }
            let socket = route_socket()?;
            let removed = forget_neighbour(&socket, interface)
                .and_then(|()| cut(&socket, &device_name(interface.address)));
            removed.map_err(Error::of("remove the interface of a container"))
        })
    }
}

/// Calls a function in a network's namespace.
fn run_in<T: Send>(
    namespace: &NetworkNamespace,
    act: impl FnOnce() -> Result<T, Error> + Send,
) -> Result<T, Error> {
    namespace.run(act).map_err(Error::of("enter the namespace of a network"))?
}

/// Longest packet in an overlay network, where the path to other agents has this MTU.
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
fn restore_bridge(socket: &Netlink, network: &OverlayNetwork, mtu: u32) -> Result<u32, Error> {
    find_or_create_bridge(socket, mtu)
        .and_then(|bridge| {
            // 0: the bridge itself is not a port of another bridge.
            bridge.restore(socket, mtu, 0)?;
            restore_gateway(socket, bridge.index, network)?;
            Ok(bridge.index)
        })
        .map_err(|errno| match errno {
            Errno::OPNOTSUPP => Error::NoDevices("bridge"),
            _ => Error::of("create a bridge")(errno),
        })
}

fn find_or_create_bridge(socket: &Netlink, mtu: u32) -> Result<Device, Errno> {
    if let Some(bridge) = Device::find(socket, BRIDGE)? {
        return Ok(bridge);
    }
    socket.request_one(NEW_LINK, CREATE | EXCLUSIVE, &link_header(0, 0), |link| {
        link.text(links::IFLA_IFNAME, BRIDGE)
            .bytes(links::IFLA_ADDRESS, &GATEWAY_MAC)
            .native(links::IFLA_MTU, mtu);
        // Attribute 23, `IFLA_BR_MCAST_SNOOPING`, is off: it needs a router that sends queries.
        link.nest(links::IFLA_LINKINFO, |info| {
            info.text(links::IFLA_INFO_KIND, "bridge")
                .nest(links::IFLA_INFO_DATA, |to| _ = to.bytes(23, &[0]));
        });
    })?;
    Device::find(socket, BRIDGE)?.ok_or(Errno::NODEV)
}

/// Gives the bridge the gateway's address, and no other one.
fn restore_gateway(socket: &Netlink, bridge: u32, network: &OverlayNetwork) -> Result<(), Errno> {
    let gateway = Address { index: bridge, address: network.gateway, prefix: network.subnet.prefix() };
    let present = links::addresses(socket)?;
    let mut batch = Batch::default();
    for stray in present.iter().filter(|address| address.index == bridge && **address != gateway) {
        links::remove_address(&mut batch, *stray);
    }
    if !present.contains(&gateway) {
        links::add_subnet_address(&mut batch, bridge, network.gateway, network.subnet);
    }
    socket.request(batch).map(drop)
}

/// Restores the network's end of existing interfaces.
fn restore_ports(
    socket: &Netlink,
    bridge: u32,
    subnet: Subnet,
    interfaces: &[OverlayInterface],
) -> Result<(), Errno> {
    let mut neighbours = Batch::default();
    for interface in interfaces {
        if let Some(device) = Device::find(socket, &device_name(interface.address))? {
            device.restore(socket, device.mtu, bridge)?;
            add_container(&mut neighbours, bridge, subnet, interface);
        }
    }
    socket.request(neighbours).map(drop)
}

/// Lets the gateway send to a container without asking for its MAC address.
fn add_container(batch: &mut Batch, bridge: u32, subnet: Subnet, interface: &OverlayInterface) {
    links::add_neighbour(batch, bridge, interface.address.into(), interface.mac(subnet));
}

/// Gives the calling thread's namespace a table with the ports of these interfaces, and no others.
fn restore_table(interfaces: &[OverlayInterface]) -> Result<(), Error> {
    let filter = filter_socket()?;
    if nftables::has_table(&filter, INET, TABLE).map_err(Error::of_nftables)? {
        // A restarted agent forgets the containers that are gone before it opens their networks.
        let kept: Vec<_> = interfaces.iter().map(OverlayInterface::published).collect();
        return nat::withdraw_others(&filter, TABLE, &kept).map_err(Error::of_nftables);
    }
    nat::create_for_bridge(&filter, TABLE).map_err(Error::of_nftables)?;
    // An error of one container must not prevent the others.
    let results: Vec<io::Result<()>> =
        interfaces.iter().filter(|interface| !interface.ports.is_empty()).map(publish_ports).collect();
    results.into_iter().collect::<io::Result<()>>().map_err(Error::of(MAP_PORTS))
}

/// Maps the ports of a container in the calling thread's namespace.
fn publish_ports(interface: &OverlayInterface) -> io::Result<()> {
    nat::publish(&interface.published())?;
    if interface.is_default_route {
        return Ok(());
    }
    // Masquerade clients as the gateway: the container would otherwise reply through its default route's network.
    Ok(nat::mask_senders(&Netlink::netfilter()?, TABLE, interface.address, true)?)
}

fn withdraw_ports(interface: &OverlayInterface) -> io::Result<()> {
    nat::withdraw(&interface.published())?;
    Ok(nat::mask_senders(&Netlink::netfilter()?, TABLE, interface.address, false)?)
}

/// Creates a container's interface, and its other end in the network's namespace.
fn create_interface(
    socket: &Netlink,
    subnet: Subnet,
    interface: &OverlayInterface,
    mtu: u32,
    container: &NetworkNamespace,
) -> Result<(), Error> {
    // The outer end has the plain MAC address of a container, but with 1 as its second byte.
    let [first, _, a, b, c, d] = mac_address(interface.address);
    let pair = Pair {
        name: &device_name(interface.address),
        mac: [first, 1, a, b, c, d],
        namespace: container.as_fd(),
        inside_name: &interface.name,
        inside_mac: interface.mac(subnet),
        mtu,
    };
    pair.create(socket).map_err(|errno| match errno {
        Errno::EXIST => Error::InterfaceExists(interface.name.clone()),
        _ => Error::of("create the interface of a container")(errno),
    })
}

/// Makes the network's end of an interface a port of the bridge.
fn attach_interface(
    socket: &Netlink,
    bridge: u32,
    subnet: Subnet,
    interface: &OverlayInterface,
    container_id: &str,
) -> io::Result<()> {
    let index = name_to_index(socket, &device_name(interface.address))?;
    let mut batch = Batch::default();
    // Attribute 20 is `IFLA_IFALIAS`.
    batch.add(NEW_LINK, 0, &link_header(index, UP), |link| {
        _ = link.native(links::IFLA_MASTER, bridge).text(20, container_id);
    });
    add_container(&mut batch, bridge, subnet, interface);
    socket.request(batch)?;
    Ok(())
}

/// Changes settings of an interface in the calling thread's namespace, and returns a socket there.
fn prepare_interface(name: &str) -> io::Result<Netlink> {
    // Sends a gratuitous ARP packet when the MAC address is set.
    links::set_sysctl("ipv4", name, "arp_notify", "1")?;
    // Disables link-local IPv6 addresses.
    links::set_optional_sysctl("ipv6", name, "addr_gen_mode", "1")?;
    Ok(Netlink::route()?)
}

/// Activates the container's end of an interface, with its address and routes.
fn set_up_interface(
    socket: &Netlink,
    network: &OverlayNetwork,
    interface: &OverlayInterface,
    container: &NetworkNamespace,
) -> io::Result<()> {
    let OverlayInterface { ref name, address, .. } = *interface;
    let inside = container.run(|| prepare_interface(name))??;
    let index = name_to_index(&inside, name)?;
    let mut batch = Batch::default();
    links::add_subnet_address(&mut batch, index, address, network.subnet);
    batch.add(NEW_LINK, 0, &link_header(index, UP), |_| ());
    inside.request(batch)?;

    // Wait until the bridge forwards on both ports that the announcement below passes. Go on after a timeout.
    let devices = [device_name(address), vxlan::DEVICE.to_owned()];
    let is_forwarding =
        |device: &String| matches!(Device::find(socket, device), Ok(Some(device)) if device.is_forwarding);
    let _ = wait_until(FORWARDING_TIMEOUT, || devices.iter().all(is_forwarding).then_some(()));

    let mut batch = Batch::default();
    // The address is announced again, now that the packet passes the bridge. Otherwise other agents would go on to send
    // to the host on which another container had this address, and peers to that container's MAC address.
    batch.add(NEW_LINK, 0, &link_header(index, 0), |link| {
        _ = link.bytes(links::IFLA_ADDRESS, &interface.mac(network.subnet));
    });
    links::add_neighbour(&mut batch, index, network.gateway.into(), GATEWAY_MAC);
    if interface.is_default_route {
        routes::add(&mut batch, index, None, Some(network.gateway.into()));
    }
    inside.request(batch)?;
    Ok(())
}

/// Removes the bridge's permanent neighbour entry for a container.
fn forget_neighbour(socket: &Netlink, interface: &OverlayInterface) -> Result<(), Errno> {
    if let Some(bridge) = Device::find(socket, BRIDGE)? {
        links::remove_neighbour(socket, bridge.index, interface.address.into())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;

//! The veth pair that connects a container to the host, with addresses, neighbours and routes.
//!
//! Despite the network's name there is no bridge device, as its behaviour changes when `br_netfilter` is loaded: each
//! container has its own route, and reaches all other addresses through the host. Both ends have a permanent entry for
//! the other's MAC address, which avoids the delay of ARP requests.
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;

use runtime::NetworkNamespace;
use rustix::net::netdevice::name_to_index;
use serde::{Deserialize, Serialize};

use crate::kernel::links::{
    self, Device, GATEWAY_MAC, NEW_LINK, Pair, UP, device_name, in_ipv6, link_header, mac_address,
};
use crate::kernel::netlink::{Batch, Netlink};
use crate::kernel::routes;
use crate::ports::{PortMapping, Published};

/// Name of the interface inside the container.
pub(crate) const INTERFACE: &str = "eth0";

/// A container's place in the bridge network. Stored as JSON in the runtime directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VethNetwork {
    /// The container's address. Its IPv6 and MAC addresses and the name of the host's interface are derived from it.
    pub address: Ipv4Addr,
    /// The host's address as the container sees it.
    pub gateway: Ipv4Addr,
    /// Whether there are IPv6 addresses as well.
    pub ipv6: bool,
    /// Longest packet in bytes.
    pub mtu: u32,
    /// The nftables table that maps ports.
    pub table: String,
    /// Ports of the host that are mapped into the container.
    pub ports: Vec<PortMapping>,
    /// Content of `/etc/resolv.conf`.
    pub resolv_conf: String,
}

impl VethNetwork {
    /// All addresses of the container, IPv4 first.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        self.pairs().into_iter().map(|(address, _)| address).collect()
    }

    /// The container's addresses, each with the host's address of the same family.
    fn pairs(&self) -> Vec<(IpAddr, IpAddr)> {
        let mut pairs = vec![(IpAddr::V4(self.address), IpAddr::V4(self.gateway))];
        if self.ipv6 {
            pairs.push((in_ipv6(self.address).into(), in_ipv6(self.gateway).into()));
        }
        pairs
    }

    /// The host's ports that are mapped into the container.
    pub(crate) fn published(&self) -> Published<'_> {
        let addresses = self.addresses();
        Published { table: &self.table, addresses, ports: &self.ports, is_shared: false }
    }

    /// Whether the host's end of the pair exists.
    pub(crate) fn has_interface(&self) -> bool {
        let device = device_name(self.address);
        Netlink::route().is_ok_and(|socket| matches!(Device::find(&socket, &device), Ok(Some(_))))
    }

    /// Creates the pair, and activates its end in the calling thread's namespace, which is the host's. The container's id
    /// is stored as its description.
    pub(crate) fn create_pair(&self, inside: &NetworkNamespace, container: &str) -> io::Result<()> {
        let host = Netlink::route()?;
        let name = device_name(self.address);
        let inside_mac = mac_address(self.address);
        let pair = Pair {
            name: &name,
            mac: GATEWAY_MAC,
            namespace: inside.as_fd(),
            inside_name: INTERFACE,
            inside_mac,
            mtu: self.mtu,
        };
        pair.create(&host)?;

        links::set_sysctl("ipv4", &name, "forwarding", "1")?;
        // Allows connections from the host's 127.0.0.1 into the container. The table prevents the other direction.
        links::set_sysctl("ipv4", &name, "route_localnet", "1")?;
        if self.ipv6 {
            // Disables link-local addresses.
            links::set_sysctl("ipv6", &name, "addr_gen_mode", "1")?;
            // Before Linux 6.17 IPv6 forwarding can't be set for single interfaces.
            links::set_optional_sysctl("ipv6", &name, "force_forwarding", "1")?;
        }

        let index = name_to_index(&host, &name)?;
        let mut batch = Batch::default();
        // The kernel ignores a description while it creates an interface.
        // Attribute 20 is `IFLA_IFALIAS`.
        batch.add(NEW_LINK, 0, &link_header(index, UP), |link| _ = link.text(20, container));
        for (address, gateway) in self.pairs() {
            links::add_address(&mut batch, index, gateway);
            links::add_neighbour(&mut batch, index, address, inside_mac);
            routes::add(&mut batch, index, Some(address), None);
        }
        host.request(batch)?;
        Ok(())
    }

    /// Activates the container's end of the pair, which is in the calling thread's namespace.
    pub(crate) fn set_up_inside(&self) -> io::Result<()> {
        let socket = Netlink::route()?;
        let index = name_to_index(&socket, INTERFACE)?;
        let mut batch = Batch::default();
        batch.add(NEW_LINK, 0, &link_header(index, UP), |_| ());
        for (address, gateway) in self.pairs() {
            links::add_address(&mut batch, index, address);
            links::add_neighbour(&mut batch, index, gateway, GATEWAY_MAC);
            // A direct route to the gateway, then the default route through it.
            routes::add(&mut batch, index, Some(gateway), None);
            routes::add(&mut batch, index, None, Some(gateway));
        }
        socket.request(batch)?;
        Ok(())
    }

    /// Connects a running container again after another program has removed the pair.
    pub(crate) fn reconnect(&self, inside: &NetworkNamespace, container: &str) -> io::Result<()> {
        self.create_pair(inside, container)?;
        inside.run(|| self.set_up_inside())?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn veth_names_are_derived_from_the_address() {
        let mut network = VethNetwork {
            address: Ipv4Addr::new(10, 215, 15, 254),
            gateway: Ipv4Addr::new(10, 215, 0, 1),
            ipv6: false,
            mtu: 1500,
            table: String::new(),
            ports: Vec::new(),
            resolv_conf: String::new(),
        };
        // The kernel allows 15 characters.
        assert_eq!(device_name(network.address), "tepui0ad70ffe");
        assert_eq!(mac_address(network.address), [2, 0, 10, 215, 15, 254]);
        assert_eq!(network.addresses(), ["10.215.15.254".parse::<IpAddr>().unwrap()]);
        network.ipv6 = true;
        let texts: Vec<String> = network.addresses().iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["10.215.15.254", "fd74:6570:7569::ad7:ffe"]);
    }
}

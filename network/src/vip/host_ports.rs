//! Ports of this host that are mapped into containers. The kernel redirects a connection only once per host. So
//! connections from here must go directly to a container, and not to the port by which other hosts reach it.
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use rustix::io::Errno;

use super::table::Instances;
use crate::kernel::links;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, INET};
use crate::nat;
use crate::ports::{Protocol, PublishedPorts};

/// Mapped ports, with those of all agents on this host.
#[derive(Debug)]
pub(crate) struct HostPorts {
    /// The addresses of all interfaces.
    addresses: BTreeSet<Ipv4Addr>,
    /// Another address by which other hosts name this one.
    advertised_address: Option<Ipv4Addr>,
    /// The address and port to which a port leads, by its key in nftables.
    mapped: BTreeMap<Vec<u8>, SocketAddrV4>,
}

impl HostPorts {
    /// `published` are ports that another program maps.
    pub(crate) fn read(
        filter: &Netlink,
        socket: &Netlink,
        advertised_address: Option<Ipv4Addr>,
        published: &[PublishedPorts],
    ) -> Result<Self, Errno> {
        let addresses = links::addresses(socket)?.iter().map(|assigned| assigned.address).collect();
        let mut mapped = BTreeMap::new();
        for table in nftables::tables(filter, INET)? {
            if table.starts_with(nat::TABLES) {
                let ports = nftables::elements(filter, INET, &table, "ports4")?.into_iter();
                mapped.extend(ports.filter_map(|(port, receiver)| Some((port, read_endpoint(&receiver)?))));
            }
        }
        for PublishedPorts { address, ports, .. } in published {
            mapped.extend(ports.iter().map(|port| {
                let key = nftables::port_key(port.protocol, port.host_port).to_vec();
                (key, SocketAddrV4::new(*address, port.container_port))
            }));
        }
        Ok(Self { addresses, advertised_address, mapped })
    }

    /// Whether an interface of this host has the address.
    pub(super) fn is_of_interface(&self, address: Ipv4Addr) -> bool {
        address.is_loopback() || self.addresses.contains(&address)
    }

    /// The addresses at which this host reaches instances.
    pub(super) fn locate_all(&self, protocol: Protocol, instances: &Instances) -> Instances {
        let locate = |addresses: &BTreeSet<SocketAddrV4>| {
            addresses.iter().map(|instance| self.locate(protocol, *instance)).collect()
        };
        Instances { backends: locate(&instances.backends), draining: locate(&instances.draining) }
    }

    /// Whether other hosts mean this one by the address.
    pub(crate) fn is_here(&self, address: Ipv4Addr) -> bool {
        self.is_of_interface(address) || self.advertised_address == Some(address)
    }

    /// The container's address and port behind a mapped port of this host. Any other address is returned unchanged.
    pub(crate) fn locate(&self, protocol: Protocol, instance: SocketAddrV4) -> SocketAddrV4 {
        if !self.is_here(*instance.ip()) {
            return instance;
        }
        let key = nftables::port_key(protocol, instance.port());
        self.mapped.get(&key[..]).copied().unwrap_or(instance)
    }
}

/// Reads an address with its port, as [`nftables::endpoint`] writes it.
fn read_endpoint(data: &[u8]) -> Option<SocketAddrV4> {
    let address = Ipv4Addr::from(*data.first_chunk::<4>()?);
    let port = u16::from_be_bytes(*data.get(4..)?.first_chunk()?);
    Some(SocketAddrV4::new(address, port))
}

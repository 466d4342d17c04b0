//! The VXLAN device of an overlay network: carries packets between the agents in UDP packets.
//!
//! It is a port of the network's bridge, and knows the other agents by entries for unknown receivers. The kernel learns
//! which agent has which container from the packets that arrive. It learns only addresses, no ports, and for agents on
//! the same host not even those. So if the agents' ports differ, each packet is sent to all of them.
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

use runtime::wait_until;
use rustix::io::Errno;

use super::ipam::OverlayNetwork;
use crate::error::Error;
use crate::kernel::links::{
    self, DELETE_NEIGHBOUR, Device, NEW_LINK, NEW_NEIGHBOUR, link_header, neighbour_header,
};
use crate::kernel::netlink::{
    APPEND, Attributes, Batch, CREATE, EXCLUSIVE, Netlink, REPLACE, find, ignore, native,
};

/// Name of the device in the network's namespace.
pub(super) const DEVICE: &str = "vxlan";
/// Length of the headers that are added to each packet.
pub(super) const OVERHEAD: u32 = 50;

/// Attributes of the device: `IFLA_VXLAN_ID`, `LOCAL`, `LEARNING`, `PORT` and `UDP_CSUM`.
const NUMBER: u16 = 1;
const LOCAL: u16 = 4;
const LEARNING: u16 = 7;
const PORT: u16 = 15;
const CHECKSUM: u16 = 18;

const GET_NEIGHBOUR: u16 = 30;
/// `AF_BRIDGE`
const BRIDGE: u8 = 7;
/// `NTF_SELF`: an entry of the device itself, not of its bridge.
const OF_DEVICE: u8 = 2;
/// The MAC address of entries for unknown receivers.
const UNKNOWN: [u8; 6] = [0; 6];

/// The action that errors about the device name.
const CREATE_DEVICE: &str = "create a VXLAN device";

/// How long a former device with the same number is waited for: the kernel removes the devices of a namespace after its
/// end.
const REMOVAL_TIMEOUT: Duration = Duration::from_millis(300);

/// The device of a network, and where it belongs.
pub(super) struct Tunnel<'a> {
    pub network: &'a OverlayNetwork,
    /// A socket in the host's namespace.
    pub host: &'a Netlink,
    /// A socket in the network's namespace.
    pub inside: &'a Netlink,
    pub namespace: BorrowedFd<'a>,
    pub mtu: u32,
}

impl Tunnel<'_> {
    /// Restores the device as a port of a bridge, and its entries.
    pub(super) fn restore(&self, bridge: u32) -> Result<(), Error> {
        let Tunnel { network, inside, mtu, .. } = *self;
        let failed = Error::of(CREATE_DEVICE);
        let mut existing = Device::find(inside, DEVICE).map_err(&failed)?;
        // A device with other settings is replaced.
        if existing.take_if(|device| !has_settings(device, network)).is_some() {
            links::remove(inside, DEVICE).map_err(&failed)?;
        }
        if existing.is_none() {
            let OverlayNetwork { vni, endpoint, .. } = *network;
            NewDevice { vni, endpoint, mtu, learns: learns(network) }.create(self.host, self.namespace)?;
            existing = Device::find(inside, DEVICE).map_err(&failed)?;
        }
        let device = existing.ok_or(Errno::NODEV).map_err(&failed)?;
        device.restore(inside, mtu, bridge).map_err(|errno| match errno {
            Errno::ADDRINUSE => Error::VxlanPortTaken(network.endpoint.port()),
            _ => failed(errno),
        })?;
        restore_entries(inside, device.index, network)
            .map_err(Error::of("set the addresses of other agents in a VXLAN device"))
    }
}

/// The settings of a VXLAN device.
pub(super) struct NewDevice {
    pub vni: u32,
    pub endpoint: SocketAddrV4,
    pub mtu: u32,
    pub learns: bool,
}

impl NewDevice {
    /// Creates the device in a namespace. Its UDP socket is opened in the host's, to which the request is sent.
    pub(super) fn create(&self, host: &Netlink, namespace: BorrowedFd<'_>) -> Result<(), Error> {
        let NewDevice { vni, endpoint, .. } = *self;
        let request = || {
            host.request_one(NEW_LINK, CREATE | EXCLUSIVE, &link_header(0, 0), |link| {
                link.text(links::IFLA_IFNAME, DEVICE)
                    .native(links::IFLA_MTU, self.mtu)
                    .native(links::IFLA_NET_NS_FD, namespace.as_raw_fd().cast_unsigned());
                link.nest(links::IFLA_LINKINFO, |info| {
                    info.text(links::IFLA_INFO_KIND, "vxlan").nest(links::IFLA_INFO_DATA, |to| {
                        to.native(NUMBER, vni).bytes(LOCAL, &endpoint.ip().octets());
                        to.bytes(LEARNING, &[u8::from(self.learns)]);
                        to.bytes(PORT, &endpoint.port().to_be_bytes());
                        // The packets inside have checksums of their own.
                        to.bytes(CHECKSUM, &[0]);
                    });
                });
            })
        };

        // Retry on `EXIST`: the kernel may still be removing a former device with this VNI.
        match wait_until(REMOVAL_TIMEOUT, || Some(request()).filter(|created| *created != Err(Errno::EXIST)))
        {
            Some(Ok(_)) => Ok(()),
            Some(Err(Errno::OPNOTSUPP)) => Err(Error::NoDevices("vxlan")),
            Some(Err(errno)) => Err(Error::of(CREATE_DEVICE)(errno)),
            None => Err(Error::VxlanNumberTaken { vni, port: endpoint.port() }),
        }
    }
}

/// The other agents of the network.
fn others(network: &OverlayNetwork) -> BTreeSet<SocketAddrV4> {
    network.peers.iter().copied().filter(|peer| *peer != network.endpoint).collect()
}

/// Whether the kernel may learn which agent has a container.
fn learns(network: &OverlayNetwork) -> bool {
    let others = others(network);
    !others.is_empty() && others.iter().all(|peer| peer.port() == network.endpoint.port())
}

fn has_settings(device: &Device, network: &OverlayNetwork) -> bool {
    let has = |kind, value: &[u8]| find(&device.settings, kind) == Some(value);
    has(NUMBER, &network.vni.to_ne_bytes())
        && has(LOCAL, &network.endpoint.ip().octets())
        && has(LEARNING, &[u8::from(learns(network))])
        && has(PORT, &network.endpoint.port().to_be_bytes())
}

/// Sends packets for unknown receivers to all other agents of the network.
fn restore_entries(socket: &Netlink, index: u32, network: &OverlayNetwork) -> Result<(), Errno> {
    let peers = others(network);
    let entries = entries(socket, index, network.endpoint.port())?;
    let is_unknown = |mac: &[u8]| mac == UNKNOWN;
    let present: BTreeSet<SocketAddrV4> =
        entries.iter().filter(|(mac, _)| is_unknown(mac)).map(|(_, peer)| *peer).collect();
    let header = neighbour_header(BRIDGE, index, OF_DEVICE);
    if present != peers {
        // Learned entries are removed as well: an agent that has joined may have a container that another one had before.
        for (mac, peer) in entries.iter().filter(|(mac, peer)| !(is_unknown(mac) && peers.contains(peer))) {
            remove_entry(socket, index, mac, *peer)?;
        }
    }
    let mut batch = Batch::default();
    for peer in peers.difference(&present) {
        batch.add(NEW_NEIGHBOUR, CREATE | APPEND, &header, |to| write_entry(to, &UNKNOWN, *peer));
    }
    socket.request(batch).map(drop)
}

/// All entries of the device: the MAC addresses of receivers, and the agents to which their packets are sent.
fn entries(socket: &Netlink, index: u32, own_port: u16) -> Result<Vec<(Vec<u8>, SocketAddrV4)>, Errno> {
    let mut header = link_header(index, 0);
    header[0] = BRIDGE;
    socket.dump(
        GET_NEIGHBOUR,
        &header,
        |_| (),
        |message| {
            // A 12-byte `ndmsg` has the index at byte 4. Attributes: 1 is `NDA_DST`, 2 `NDA_LLADDR`, 6 `NDA_PORT`.
            let attributes = message.get(12..)?;
            // Entries of the bridge have no address.
            let address = find(attributes, 1)?.first_chunk::<4>()?;
            let port = find(attributes, 6).and_then(|port| port.first_chunk::<2>());
            let port = port.map_or(own_port, |port| u16::from_be_bytes(*port));
            let is_of_device = native(&message[4..]) == Some(index);
            let peer = SocketAddrV4::new(Ipv4Addr::from(*address), port);
            is_of_device.then_some((find(attributes, 2)?.to_vec(), peer))
        },
    )
}

/// Sends the packets for a MAC address to one agent.
pub(super) fn add_entry(batch: &mut Batch, index: u32, mac: &[u8], peer: SocketAddrV4) {
    let header = neighbour_header(BRIDGE, index, OF_DEVICE);
    batch.add(NEW_NEIGHBOUR, CREATE | REPLACE, &header, |to| write_entry(to, mac, peer));
}

/// Removes an entry, unless it has expired.
pub(super) fn remove_entry(
    socket: &Netlink,
    index: u32,
    mac: &[u8],
    peer: SocketAddrV4,
) -> Result<(), Errno> {
    let header = neighbour_header(BRIDGE, index, OF_DEVICE);
    ignore(Errno::NOENT, socket.request_one(DELETE_NEIGHBOUR, 0, &header, |to| write_entry(to, mac, peer)))
}

fn write_entry(to: &mut Attributes<'_>, mac: &[u8], peer: SocketAddrV4) {
    // `NDA_DST`, `NDA_LLADDR` and `NDA_PORT`.
    to.bytes(1, &peer.ip().octets()).bytes(2, mac).bytes(6, &peer.port().to_be_bytes());
}

//! Network interfaces, with their addresses and neighbours.
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, BorrowedFd};

use model::networks::Subnet;
use rustix::io::Errno;

use super::netlink::{Batch, CREATE, EXCLUSIVE, Netlink, REPLACE, find, ignore, native};

pub(crate) const NEW_LINK: u16 = 16;
const DELETE_LINK: u16 = 17;
const GET_LINK: u16 = 18;
const NEW_ADDRESS: u16 = 20;
const DELETE_ADDRESS: u16 = 21;
const GET_ADDRESS: u16 = 22;
pub(crate) const NEW_NEIGHBOUR: u16 = 28;
pub(crate) const DELETE_NEIGHBOUR: u16 = 29;
/// Attributes of an interface, from `linux/if_link.h` and `linux/veth.h`.
pub(crate) const IFLA_ADDRESS: u16 = 1;
pub(crate) const IFLA_IFNAME: u16 = 3;
pub(crate) const IFLA_MTU: u16 = 4;
pub(crate) const IFLA_MASTER: u16 = 10;
pub(crate) const IFLA_LINKINFO: u16 = 18;
pub(crate) const IFLA_NET_NS_FD: u16 = 28;
pub(crate) const IFLA_INFO_KIND: u16 = 1;
pub(crate) const IFLA_INFO_DATA: u16 = 2;
const IFLA_INFO_SLAVE_DATA: u16 = 5;
const IFLA_BRPORT_STATE: u16 = 1;
const VETH_INFO_PEER: u16 = 1;
/// `AF_INET`
const IPV4: u8 = 2;
/// `IFF_UP`
pub(crate) const UP: u32 = 1;
/// `IFA_F_NODAD`: an IPv6 address can be used at once.
const NO_DAD: u8 = 2;
/// `RT_SCOPE_HOST`: valid on this host alone.
const SCOPE_HOST: u8 = 254;
/// `NUD_PERMANENT`
const PERMANENT: u16 = 0x80;
/// Index of the loopback interface, which is always the first one.
pub(crate) const LOOPBACK: u32 = 1;
/// `BR_STATE_FORWARDING`
const FORWARDING: u8 = 3;
/// Name prefix of all interfaces that connect the host to containers, of any agent.
pub(crate) const DEVICES: &str = "tepui";
/// Name of the WireGuard device.
pub(crate) const TUNNEL_DEVICE: &str = "wg-tepui";
/// The MAC address of all containers' interfaces on the host, and of the gateways of overlay networks.
pub(crate) const GATEWAY_MAC: [u8; 6] = *b"\x02tepui";

/// Name of the interface that leads to the container with this address.
pub(crate) fn device_name(address: Ipv4Addr) -> String {
    format!("{DEVICES}{:08x}", address.to_bits())
}

/// The MAC address of the interface with this IPv4 address.
pub(crate) fn mac_address(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    // The first byte marks a locally administered address.
    [2, 0, a, b, c, d]
}

/// The IPv6 address that corresponds to a container's IPv4 address, in a private range whose number spells "tepui".
pub(crate) fn in_ipv6(address: Ipv4Addr) -> Ipv6Addr {
    let [a, b, c, d] = address.octets();
    let [high, low] = [[a, b], [c, d]].map(u16::from_be_bytes);
    Ipv6Addr::new(0xfd74, 0x6570, 0x7569, 0, 0, 0, high, low)
}

/// The header of messages about an interface, which is activated with the flag [`UP`].
pub(crate) fn link_header(index: u32, flags: u32) -> [u8; 16] {
    // `ifinfomsg`: family and type, the index, the flags, and the mask of flags to change.
    let mut header = [0; 16];
    header[4..8].copy_from_slice(&index.to_ne_bytes());
    header[8..12].copy_from_slice(&flags.to_ne_bytes());
    header[12..16].copy_from_slice(&flags.to_ne_bytes());
    header
}

/// State of an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Device {
    pub index: u32,
    is_up: bool,
    pub mtu: u32,
    /// Index of the bridge whose port it is, or 0.
    bridge: u32,
    /// Whether that bridge forwards packets to it.
    pub is_forwarding: bool,
    /// Such as `vxlan`; empty for a physical interface.
    pub kind: String,
    /// Attributes of its kind, such as those of VXLAN devices.
    pub settings: Vec<u8>,
}

impl Device {
    /// Looks up an interface in the namespace of the socket.
    pub(crate) fn find(socket: &Netlink, name: &str) -> Result<Option<Self>, Errno> {
        match socket.request_one(GET_LINK, 0, &link_header(0, 0), |link| _ = link.text(IFLA_IFNAME, name)) {
            Ok(message) => Ok(Self::read(&message)),
            Err(Errno::NODEV) => Ok(None),
            Err(errno) => Err(errno),
        }
    }

    /// Parses a link message: a 16-byte `ifinfomsg` with the index at byte 4 and the flags at byte 8, then attributes.
    fn read(message: &[u8]) -> Option<Self> {
        let attributes = message.get(16..)?;
        let number = |kind| find(attributes, kind).and_then(native).unwrap_or(0);
        let info = find(attributes, IFLA_LINKINFO).unwrap_or_default();
        let port_info = find(info, IFLA_INFO_SLAVE_DATA).unwrap_or_default();
        Some(Self {
            index: native(&message[4..])?,
            is_up: native(&message[8..])? & UP != 0,
            mtu: number(IFLA_MTU),
            bridge: number(IFLA_MASTER),
            is_forwarding: find(port_info, IFLA_BRPORT_STATE) == Some(&[FORWARDING][..]),
            kind: find(info, IFLA_INFO_KIND).map(super::netlink::text).unwrap_or_default(),
            settings: find(info, IFLA_INFO_DATA).unwrap_or_default().to_vec(),
        })
    }

    /// Activates the interface with this MTU, as a port of a bridge unless `bridge` is 0. Changes nothing if it is so.
    pub(crate) fn restore(&self, socket: &Netlink, mtu: u32, bridge: u32) -> Result<(), Errno> {
        if (self.is_up, self.mtu, self.bridge) == (true, mtu, bridge) {
            return Ok(());
        }
        socket.request_one(NEW_LINK, 0, &link_header(self.index, UP), |link| {
            link.native(IFLA_MTU, mtu);
            if self.bridge != bridge {
                link.native(IFLA_MASTER, bridge);
            }
        })?;
        Ok(())
    }
}

/// The MTU of the interface with this index.
pub(crate) fn mtu(socket: &Netlink, index: u32) -> Option<u32> {
    let message = socket.request_one(GET_LINK, 0, &link_header(index, 0), |_| ()).ok()?;
    Some(Device::read(&message)?.mtu)
}

/// The MTU of the host's interface with this address; none for the loopback interface.
#[must_use]
pub fn interface_mtu(address: Ipv4Addr) -> Option<u32> {
    let socket = Netlink::route().ok()?;
    mtu(&socket, interface_of(&socket, address).ok()?.filter(|index| *index != LOOPBACK)?)
}

/// Two connected interfaces in different namespaces.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pair<'a> {
    pub name: &'a str,
    pub mac: [u8; 6],
    /// The container's namespace.
    pub namespace: BorrowedFd<'a>,
    pub inside_name: &'a str,
    pub inside_mac: [u8; 6],
    pub mtu: u32,
}

impl Pair<'_> {
    /// Creates both, the first one in the namespace of the socket.
    ///
    /// # Errors
    /// `EXIST` when the container has an interface of this name.
    pub(crate) fn create(&self, socket: &Netlink) -> Result<(), Errno> {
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
        socket.request_one(NEW_LINK, CREATE | EXCLUSIVE, &link_header(0, 0), |link| {
            link.text(IFLA_IFNAME, self.name).bytes(IFLA_ADDRESS, &self.mac).native(IFLA_MTU, self.mtu);
            link.nest(IFLA_LINKINFO, |info| {
                info.text(IFLA_INFO_KIND, "veth").nest(IFLA_INFO_DATA, |veth| {
                    veth.nest(VETH_INFO_PEER, |peer| {
                        // The peer can't be activated yet, as its other end doesn't exist while the pair is created.
                        peer.header(&link_header(0, 0))
                            .text(IFLA_IFNAME, self.inside_name)
                            .bytes(IFLA_ADDRESS, &self.inside_mac)
                            .native(IFLA_MTU, self.mtu)
                            .native(IFLA_NET_NS_FD, self.namespace.as_raw_fd().cast_unsigned());
                    });
                });
            });
        })?;
        Ok(())
    }
}

/// Removes an interface and its other end, if it exists.
pub(crate) fn remove(host: &Netlink, name: &str) -> Result<(), Errno> {
    ignore(
        Errno::NODEV,
        host.request_one(DELETE_LINK, 0, &link_header(0, 0), |link| _ = link.text(IFLA_IFNAME, name)),
    )
}

/// Takes an interface down, if it exists.
pub(crate) fn deactivate(socket: &Netlink, name: &str) -> Result<(), Errno> {
    let mut header = link_header(0, UP);
    // Clear the flags, but keep `UP` in the mask of flags to change.
    header[8..12].fill(0);
    ignore(Errno::NODEV, socket.request_one(NEW_LINK, 0, &header, |link| _ = link.text(IFLA_IFNAME, name)))
}

/// Changes a setting of an interface in the calling thread's namespace.
pub(crate) fn set_sysctl(family: &str, device: &str, name: &str, value: &str) -> io::Result<()> {
    let path = format!("/proc/sys/net/{family}/conf/{device}/{name}");
    fs::write(&path, value).map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))
}

/// Like [`set_sysctl`], but ignores a setting that the kernel lacks because it is older or has no IPv6.
pub(crate) fn set_optional_sysctl(family: &str, device: &str, name: &str, value: &str) -> io::Result<()> {
    match set_sysctl(family, device, name, value) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        set => set,
    }
}

/// The address family, and the prefix length of a single address.
pub(super) fn family(address: IpAddr) -> (u8, u8) {
    // 10 is `AF_INET6`.
    if address.is_ipv4() { (IPV4, 32) } else { (10, 128) }
}

/// Adds an address to the loopback interface. It has host scope, so it is never the sender of packets to other hosts.
///
/// # Errors
/// `EXIST` if it is there.
pub(crate) fn add_to_loopback(host: &Netlink, address: Ipv4Addr) -> Result<(), Errno> {
    change_loopback(host, NEW_ADDRESS, CREATE | EXCLUSIVE, address)
}

pub(crate) fn remove_from_loopback(host: &Netlink, address: Ipv4Addr) -> Result<(), Errno> {
    change_loopback(host, DELETE_ADDRESS, 0, address)
}

fn change_loopback(host: &Netlink, kind: u16, flags: u16, address: Ipv4Addr) -> Result<(), Errno> {
    let header = address_header([IPV4, 32, NO_DAD, SCOPE_HOST], LOOPBACK);
    let address = address.into();
    // Attribute 2 is `IFA_LOCAL`, and 1 is `IFA_ADDRESS`.
    host.request_one(kind, flags, &header, |to| _ = to.address(2, address).address(1, address)).map(drop)
}

/// Adds an address without a subnet.
pub(crate) fn add_address(batch: &mut Batch, index: u32, address: IpAddr) {
    let (family, length) = family(address);
    let header = address_header([family, length, NO_DAD, 0], index);
    // Attribute 2 is `IFA_LOCAL`, and 1 is `IFA_ADDRESS`.
    batch.add(NEW_ADDRESS, CREATE, &header, |to| _ = to.address(2, address).address(1, address));
}

/// An `ifaddrmsg`. `start` holds the family, prefix length, flags and scope.
fn address_header(start: [u8; 4], index: u32) -> Vec<u8> {
    [start, index.to_ne_bytes()].concat()
}

/// Adds an address by which the interface reaches all of its subnet.
pub(crate) fn add_subnet_address(batch: &mut Batch, index: u32, address: Ipv4Addr, subnet: Subnet) {
    let header = address_header([IPV4, subnet.prefix(), 0, 0], index);
    batch.add(NEW_ADDRESS, CREATE, &header, |to| {
        // The address of the interface, that of its other end, and the broadcast address.
        _ = to.bytes(2, &address.octets()).bytes(1, &address.octets()).bytes(4, &subnet.broadcast().octets());
    });
}

/// An IPv4 address of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    /// Index of the interface.
    pub index: u32,
    pub address: Ipv4Addr,
    pub prefix: u8,
}

/// The IPv4 addresses of all interfaces.
pub(crate) fn addresses(socket: &Netlink) -> Result<Vec<Address>, Errno> {
    let read = |message: &[u8]| {
        // An 8-byte `ifaddrmsg` has the prefix length at byte 1 and the index at byte 4. Attribute 2 is `IFA_LOCAL`.
        let address = Ipv4Addr::from(*find(message.get(8..)?, 2)?.first_chunk::<4>()?);
        Some(Address { index: native(&message[4..])?, address, prefix: message[1] })
    };
    socket.dump(GET_ADDRESS, &address_header([IPV4, 0, 0, 0], 0), |_| (), read)
}

/// The index of the interface that has an address. The tunnel's copy of the host's address doesn't count.
pub(crate) fn interface_of(socket: &Netlink, address: Ipv4Addr) -> Result<Option<u32>, Errno> {
    let tunnel = Device::find(socket, TUNNEL_DEVICE)?.map(|device| device.index);
    let holders = addresses(socket)?.into_iter().filter(|assigned| assigned.address == address);
    Ok(holders.map(|assigned| assigned.index).find(|index| Some(*index) != tunnel))
}

pub(crate) fn remove_address(batch: &mut Batch, address: Address) {
    let header = address_header([IPV4, address.prefix, 0, 0], address.index);
    // Attribute 2 is `IFA_LOCAL`.
    batch.add(DELETE_ADDRESS, 0, &header, |to| _ = to.bytes(2, &address.address.octets()));
}

/// Adds a permanent entry for the MAC address of a neighbour.
pub(crate) fn add_neighbour(batch: &mut Batch, index: u32, address: IpAddr, mac: [u8; 6]) {
    let header = neighbour_header(family(address).0, index, 0);
    // Attribute 1 is `NDA_DST`, and 2 is `NDA_LLADDR`.
    batch.add(NEW_NEIGHBOUR, CREATE | REPLACE, &header, |to| _ = to.address(1, address).bytes(2, &mac));
}

/// Removes the entry of a neighbour, if it exists.
pub(crate) fn remove_neighbour(socket: &Netlink, index: u32, address: IpAddr) -> Result<(), Errno> {
    let header = neighbour_header(family(address).0, index, 0);
    // Attribute 1 is `NDA_DST`.
    ignore(Errno::NOENT, socket.request_one(DELETE_NEIGHBOUR, 0, &header, |to| _ = to.address(1, address)))
}

/// The `ndmsg` of a permanent neighbour entry: family with padding, interface index, state, flags and type.
pub(crate) fn neighbour_header(family: u8, index: u32, flags: u8) -> Vec<u8> {
    [&[family, 0, 0, 0][..], &index.to_ne_bytes(), &PERMANENT.to_ne_bytes(), &[flags, 0]].concat()
}

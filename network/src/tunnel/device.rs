//! The WireGuard device. One that exists already is used as it is, so `wireguard-go` can stand in for the kernel's.

use rustix::io::Errno;
use rustix::net::netdevice::index_to_name;

use super::{Settings, TunnelError, wg};
use crate::bridge::forwarding;
use crate::error::Error;
use crate::kernel::links::{self, Address, Device, NEW_LINK, TUNNEL_DEVICE, link_header};
use crate::kernel::netlink::{Batch, CREATE, EXCLUSIVE, Netlink, route_socket};

const KIND: &str = "wireguard";
/// The headers of IPv4, UDP and WireGuard.
const OVERHEAD: u32 = 20 + 8 + 32;
/// Jumbo frames rarely reach another provider, and fragments are often dropped.
const MAX_OUTER_MTU: u32 = 1500;
/// What every IPv4 host must accept.
const MIN_OUTER_MTU: u32 = 576;

/// Creates the device, and gives it its MTU and the host's address, from which masqueraded packets are then sent.
pub(super) fn restore(socket: &Netlink, settings: &Settings) -> Result<Device, TunnelError> {
    let failed = Error::of::<Errno>("set up the WireGuard device");
    let Some(underlay) = links::interface_of(socket, settings.address).map_err(&failed)? else {
        forget_former_address()?;
        return Err(TunnelError::LostAddress(settings.address));
    };

    let addresses = links::addresses(socket).map_err(&failed)?;
    let is_peer =
        |assigned: &&Address| settings.peers.get(&assigned.address).is_some_and(|peer| peer.key.is_some());
    if let Some(shared) = addresses.iter().filter(|assigned| assigned.index == underlay).find(is_peer)
        && !settings.routes_traffic
    {
        return Err(TunnelError::SharedAddress(shared.address));
    }

    let mut device = match Device::find(socket, TUNNEL_DEVICE).map_err(&failed)? {
        Some(device) => device,
        None => create(socket).map_err(|errno| match errno {
            Errno::OPNOTSUPP => TunnelError::NoModule,
            _ => failed(errno).into(),
        })?,
    };

    let limits = links::mtu(socket, underlay).into_iter().chain(settings.smallest_mtu);
    let mtu = limits.fold(MAX_OUTER_MTU, u32::min).max(MIN_OUTER_MTU) - OVERHEAD;
    device.restore(socket, mtu, 0).map_err(&failed)?;
    device.mtu = mtu;

    if !addresses.contains(&Address { index: device.index, address: settings.address, prefix: 32 }) {
        remove_addresses(socket, device.index).map_err(&failed)?;
        let mut batch = Batch::default();
        links::add_address(&mut batch, device.index, settings.address.into());
        socket.request(batch).map_err(&failed)?;
    }

    let underlay = index_to_name(socket, underlay).map_err(&failed)?;
    forwarding::copy_setting(&underlay, TUNNEL_DEVICE).map_err(Error::of("turn on forwarding"))?;
    Ok(device)
}

fn create(socket: &Netlink) -> Result<Device, Errno> {
    socket.request_one(NEW_LINK, CREATE | EXCLUSIVE, &link_header(0, 0), |link| {
        link.text(links::IFLA_IFNAME, TUNNEL_DEVICE)
            .nest(links::IFLA_LINKINFO, |info| _ = info.text(links::IFLA_INFO_KIND, KIND));
    })?;
    Device::find(socket, TUNNEL_DEVICE)?.ok_or(Errno::NODEV)
}

fn remove_addresses(socket: &Netlink, index: u32) -> Result<(), Errno> {
    let mut batch = Batch::default();
    for assigned in links::addresses(socket)?.into_iter().filter(|assigned| assigned.index == index) {
        links::remove_address(&mut batch, assigned);
    }
    socket.request(batch).map(drop)
}

/// Removes the device's copy of an address that the host has lost, which would hide that it has moved.
pub fn forget_former_address() -> Result<(), Error> {
    let socket = route_socket()?;
    let forget = || -> Result<(), Errno> {
        let Some(device) = Device::find(&socket, TUNNEL_DEVICE)? else { return Ok(()) };
        for assigned in links::addresses(&socket)? {
            if assigned.index == device.index && links::interface_of(&socket, assigned.address)?.is_none() {
                return remove_addresses(&socket, device.index);
            }
        }
        Ok(())
    };
    forget().map_err(Error::of("remove an address of the WireGuard device"))
}

/// Removes the kernel's device. Another program's only loses its address and keys, since that program would exit.
pub(super) fn remove(socket: &Netlink) -> Result<(), Error> {
    let failed = Error::of("remove the WireGuard device");
    let Some(device) = Device::find(socket, TUNNEL_DEVICE).map_err(&failed)? else { return Ok(()) };
    if device.kind == KIND {
        return links::remove(socket, TUNNEL_DEVICE).map_err(failed);
    }
    // If `wg` fails, it hasn't configured the device either.
    let _ = wg::clear();
    remove_addresses(socket, device.index).map_err(failed)
}

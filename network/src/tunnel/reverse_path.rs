//! Loosens a strict `rp_filter` on the interfaces that lead to peers.
//!
//! A peer's route points into the tunnel, but its ARP requests and WireGuard packets arrive beside it, and a strict filter
//! would drop them. The tunnel's own table drops forged packets of peers instead.

use std::net::Ipv4Addr;

use rustix::net::netdevice::index_to_name;

use crate::bridge::forwarding;
use crate::error::Error;
use crate::kernel::links::{self, TUNNEL_DEVICE};
use crate::kernel::netlink::Netlink;
use crate::kernel::routes;

const STRICT: u8 = 1;
/// The kernel takes every value above 1 for loose. So adding this marks the interface, and remembers its former value.
const OFFSET: u8 = 10;

fn read(device: &str) -> Option<u8> {
    std::fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{device}/rp_filter")).ok()?.trim().parse().ok()
}

fn write(device: &str, value: u8) -> Result<(), Error> {
    links::set_optional_sysctl("ipv4", device, "rp_filter", &value.to_string())
        .map_err(Error::of("change rp_filter"))
}

pub(super) fn loosen(socket: &Netlink, address: Ipv4Addr) -> Result<(), Error> {
    let failed = Error::of("read the host's routes");
    let underlay = links::interface_of(socket, address).map_err(&failed)?;
    let outside = routes::outside_device(&routes::all(socket).map_err(&failed)?);
    let names =
        [underlay, outside].into_iter().flatten().filter_map(|index| index_to_name(socket, index).ok());
    for device in names.chain([TUNNEL_DEVICE.to_owned()]) {
        // The larger of the two settings applies.
        if let Some(value) = read(&device)
            && value.max(read("all").unwrap_or(0)) == STRICT
        {
            write(&device, value + OFFSET)?;
        }
    }
    Ok(())
}

pub(super) fn restore() -> Result<(), Error> {
    for device in forwarding::names().map_err(Error::of("list the network devices"))? {
        if let Some(former) = read(&device).and_then(|value| value.checked_sub(OFFSET))
            && former <= STRICT
        {
            write(&device, former)?;
        }
    }
    Ok(())
}

//! Tells the machine that has joined from one with a copy of its disk, by the MAC address. That outlasts a reboot and a
//! new lease, and a clone needs another one to run beside its original.

use std::net::IpAddr;

use authority::files;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use serde::{Deserialize, Serialize};

use super::is_local;
use crate::{Layout, Membership};

const RECORD_FILE: &str = "machine.json";

/// The machine on which a work directory was first used at an address.
#[derive(Serialize, Deserialize)]
struct Machine {
    address: IpAddr,
    mac: [u8; 6],
}

fn read(member: &Membership) -> Option<Machine> {
    let machine: Machine = files::read_json(&member.layout.root().join(RECORD_FILE)).ok()??;
    (machine.address == member.address).then_some(machine)
}

/// Records this machine, once for each address: a clone may first boot with the address of its original.
pub(super) fn remember(member: &Membership) {
    let address = member.address;
    if read(member).is_none()
        && let Some(mac) = find_mac(address)
        && let Err(error) =
            files::replace_json(&member.layout.root().join(RECORD_FILE), &Machine { address, mac })
    {
        // A host must start on a full disk. The next start tries again.
        tracing::debug!("failed to record the MAC address: {}", model::error_chain(&error));
    }
}

/// The address with which the work directory has joined, if it was this machine's, which now has `address`.
pub(super) fn former_address(layout: &Layout, address: IpAddr) -> Option<IpAddr> {
    let member = Membership::read(layout).ok()??;
    let has_same_mac = read(&member).is_some_and(|machine| find_mac(address) == Some(machine.mac));
    (has_same_mac || is_local(member.address)).then_some(member.address)
}

/// The MAC address of the interface with this address. Tunnels have none.
fn find_mac(address: IpAddr) -> Option<[u8; 6]> {
    let is_wanted = |socket: SockaddrStorage| match address {
        IpAddr::V4(ip) => socket.as_sockaddr_in().is_some_and(|socket| socket.ip() == ip),
        IpAddr::V6(ip) => socket.as_sockaddr_in6().is_some_and(|socket| socket.ip() == ip),
    };
    let entries: Vec<_> = getifaddrs().ok()?.collect();
    let name = &entries.iter().find(|entry| entry.address.is_some_and(is_wanted))?.interface_name;
    entries
        .iter()
        .filter(|entry| entry.interface_name == *name)
        .find_map(|entry| entry.address.as_ref()?.as_link_addr()?.addr())
        .filter(|mac| *mac != [0; 6])
}

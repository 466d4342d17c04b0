//! Removes everything that agents have added to the host's network, for `tepui uninstall`.

use rustix::io::Errno;

use crate::bridge::forwarding;
use crate::error::{Error, lacks_nftables};
use crate::isolation::egress;
use crate::kernel::links::{self, DEVICES};
use crate::kernel::netlink::{Netlink, route_socket};
use crate::kernel::nftables::{self, BRIDGE, INET, IPV4, IPV6};
use crate::kernel::routes;
use crate::{firewall, nat, port_filter};

/// Removes the devices, routes, nftables tables and firewall rules of all agents on this host, and turns off the
/// forwarding that they have turned on. Agents and containers must have stopped; network namespaces end with them.
pub fn clean_host() -> Result<(), Error> {
    crate::tunnel::remove()?;
    let socket = route_socket()?;
    links::remove(&socket, links::TUNNEL_DEVICE).map_err(Error::of("remove a network device"))?;
    // The agents' devices are named with the prefix and an IPv4 address in hex.
    let is_tepui_device = |name: &&String| {
        name.strip_prefix(DEVICES)
            .is_some_and(|rest| rest.len() == 8 && u32::from_str_radix(rest, 16).is_ok())
    };
    for device in
        forwarding::names().map_err(Error::of("list the network devices"))?.iter().filter(is_tepui_device)
    {
        links::remove(&socket, device).map_err(Error::of("remove a network device"))?;
    }
    // Forwarding must be off before the rules that keep the host from routing are removed.
    forwarding::turn_off().map_err(Error::of("turn off forwarding"))?;
    routes::remove_all(&socket).map_err(Error::of("remove a route"))?;
    match remove_rules() {
        Err(errno) if lacks_nftables(errno) => Ok(()),
        removed => removed.map_err(Error::of("remove firewall rules")),
    }
}

fn remove_rules() -> Result<(), Errno> {
    let filter = Netlink::netfilter()?;
    for family in [INET, IPV4, IPV6, BRIDGE] {
        for table in nftables::tables(&filter, family)? {
            if [nat::TABLES, port_filter::TABLES, egress::TABLES]
                .iter()
                .any(|prefix| table.starts_with(prefix))
            {
                nftables::delete_table(&filter, family, &table)?;
            }
        }
    }
    firewall::remove_exceptions(&filter)
}

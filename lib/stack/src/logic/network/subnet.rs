//! The addresses that a new network must avoid.

use core::net::SocketAddr;
use model::networks::Subnet;
use model::overview::Networks;

use crate::logic::planner::probes::Addresses;

/// The subnets of the networks, the range of the VIPs, and the agents' addresses.
pub fn taken(networks: &Networks, addresses: &Addresses) -> Vec<Subnet> {
    let Addresses { vip_range, agents } = addresses;
    let ranges = networks.networks.iter().map(|network| network.subnet.as_str()).chain([vip_range.as_str()]);

    // An agent's pid has the form `name@ip:port`.
    let hosts = agents.iter().filter_map(|agent| match agent.pid.rsplit('@').next()?.parse().ok()? {
        SocketAddr::V4(address) => Some(Subnet::around(*address.ip(), 32)),
        SocketAddr::V6(_) => None,
    });
    ranges.filter_map(|range| range.parse().ok()).chain(hosts).collect()
}

//! The addresses that the networks of a stack must avoid.

use std::net::SocketAddr;

use client::{Master, Vips};
use model::networks::Subnet;
use model::overview::Networks;

/// The subnets of the networks, the range of the VIPs, and the agents' addresses.
pub(crate) async fn taken(master: &Master, networks: &Networks) -> anyhow::Result<Vec<Subnet>> {
    let vips: Vips = master.get("/virtual_addresses").await?;
    let ranges = networks.networks.iter().map(|network| network.subnet.as_str()).chain([vips.range.as_str()]);
    let agents = master.agents().await?;
    // An agent's pid has the form `name@ip:port`.
    let hosts = agents.iter().filter_map(|agent| match agent.pid.rsplit('@').next()?.parse().ok()? {
        SocketAddr::V4(address) => Some(Subnet::around(*address.ip(), 32)),
        SocketAddr::V6(_) => None,
    });
    Ok(ranges.filter_map(|range| range.parse().ok()).chain(hosts).collect())
}

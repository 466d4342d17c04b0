//! Chooses the subnet of a team's overlay network.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::Context as _;
use model::networks::Subnet;
use model::overview::Networks;

use crate::api::{Master, Vips};
use crate::commands::policy::workloads::Workloads;

/// Prefix length of a team's subnet: 4,094 addresses.
const PREFIX: u8 = 20;
/// The ranges from which subnets are taken, in this order. The first one follows the bridge network's 10.215.0.0/16.
const POOLS: [(Ipv4Addr, u8); 3] = [
    (Ipv4Addr::new(10, 216, 0, 0), 13),
    (Ipv4Addr::new(10, 224, 0, 0), 11),
    (Ipv4Addr::new(100, 64, 0, 0), 10),
];

/// A subnet that overlaps no other network and no VIP, and contains no agent's address.
pub(super) async fn choose(
    master: &Master,
    networks: &Networks,
    workloads: &Workloads,
) -> anyhow::Result<Subnet> {
    let vips: Vips = master.get("/virtual_addresses").await?;
    let ranges = networks.networks.iter().map(|network| network.subnet.as_str()).chain([vips.range.as_str()]);
    let hosts =
        workloads.agents().filter_map(|agent| match agent.pid().rsplit('@').next()?.parse().ok()? {
            SocketAddr::V4(address) => Some(Subnet::around(*address.ip(), 32)),
            SocketAddr::V6(_) => None,
        });
    let taken: Vec<Subnet> = ranges.filter_map(|range| range.parse().ok()).chain(hosts).collect();
    first_free(&taken).context("no subnet is free for the team's network; give one with --subnet")
}

fn first_free(taken: &[Subnet]) -> Option<Subnet> {
    let mut candidates = POOLS.into_iter().flat_map(|(first, prefix)| {
        let starts =
            (0..1 << (PREFIX - prefix)).map(move |index: u32| first.to_bits() + (index << (32 - PREFIX)));
        starts.map(|start| Subnet::around(Ipv4Addr::from_bits(start), PREFIX))
    });
    candidates.find(|candidate| !taken.iter().any(|other| other.overlaps(*candidate)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_subnet_without_an_overlap_is_chosen() {
        let free = |taken: &[&str]| {
            let taken: Vec<Subnet> = taken.iter().map(|text| text.parse().unwrap()).collect();
            first_free(&taken).map(|subnet| subnet.to_string())
        };
        assert_eq!(free(&["11.0.0.0/8"]).unwrap(), "10.216.0.0/20");
        assert_eq!(free(&["10.216.0.0/20", "10.216.17.5/32"]).unwrap(), "10.216.32.0/20");
        assert_eq!(free(&["10.0.0.0/8"]).unwrap(), "100.64.0.0/20");
        assert_eq!(free(&["0.0.0.0/1"]), None);
    }
}

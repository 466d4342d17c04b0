//! Chooses the subnet of a team's or a stack's overlay network.

use core::net::Ipv4Addr;

use model::networks::Subnet;

/// Prefix length of a team's subnet: 4,094 addresses.
pub const TEAM_PREFIX: u8 = 20;
/// The ranges from which subnets are taken, in this order. The first one follows the bridge network's 10.215.0.0/16.
const POOLS: [(Ipv4Addr, u8); 3] = [
    (Ipv4Addr::new(10, 216, 0, 0), 13),
    (Ipv4Addr::new(10, 224, 0, 0), 11),
    (Ipv4Addr::new(100, 64, 0, 0), 10),
];

/// The first subnet of the pools with this prefix length that overlaps none of `taken`.
pub fn first_free(taken: &[Subnet], prefix_length: u8) -> Option<Subnet> {
    // Each pool is split into subnets of the requested size, in ascending order.
    let mut candidates = POOLS.into_iter().flat_map(|(pool_start, pool_prefix)| {
        let starts = (0..1 << (prefix_length - pool_prefix))
            .map(move |index: u32| pool_start.to_bits() + (index << (32 - prefix_length)));
        starts.map(move |start| Subnet::around(Ipv4Addr::from_bits(start), prefix_length))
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
            first_free(&taken, TEAM_PREFIX).map(|subnet| subnet.to_string())
        };
        assert_eq!(free(&["11.0.0.0/8"]).unwrap(), "10.216.0.0/20");
        assert_eq!(free(&["10.216.0.0/20", "10.216.17.5/32"]).unwrap(), "10.216.32.0/20");
        assert_eq!(free(&["10.0.0.0/8"]).unwrap(), "100.64.0.0/20");
        assert_eq!(free(&["0.0.0.0/1"]), None);
    }
}

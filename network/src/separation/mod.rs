//! Separates the services of a stack that share no Compose network. Does no I/O; [`table`] has the rules.
//!
//! A container's MAC address begins with a tag: a hash of its stack and its networks. Its switch port drops frames from
//! and to the tags that it shares no network with. Unlike an address, a tag never changes its meaning. So no list can
//! become stale and refuse allowed traffic, and a denial is never withdrawn, not even if a new leader omits instances.
//!
//! Either end's rules separate a pair. The master launches one of the two later, and its agent knows the other's
//! networks before it starts the container (`services/separated.rs`). A container without denials needs no rules.

pub(crate) mod table;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use model::networks::Subnet;
use model::stack_networks::StackNetworks;
use serde::{Deserialize, Serialize};

pub(crate) type Mac = [u8; 6];

/// 2^64 divided by the golden ratio. FNV alone leaves the high bits alike for names that differ at the end.
const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The place of one container among the networks of its stack. Stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Separation {
    pub networks: StackNetworks,
    tag: Mac,
    /// The tags of the services that it shares no network with.
    denied: BTreeSet<Mac>,
}

impl Separation {
    pub(crate) fn new(stack: &str, networks: StackNetworks) -> Separation {
        Separation { tag: tag(stack, &networks), networks, denied: BTreeSet::new() }
    }

    /// Takes note of the networks of another service of its stack.
    pub(crate) fn learn(&mut self, stack: &str, other: &StackNetworks) {
        if !self.networks.shares_network_with(other) {
            self.denied.insert(tag(stack, other));
        }
    }

    /// Whether any of its traffic has to be refused.
    pub(crate) fn needs_rules(&self) -> bool {
        self.networks.is_internal() || !self.denied.is_empty()
    }

    /// The MAC address of its interface: the tag, with the host bits of the IP address at the end.
    pub(crate) fn mac(&self, subnet: Subnet, address: Ipv4Addr) -> Mac {
        let mut mac = cut(self.tag, subnet);
        for (byte, host_bits) in mac[2..].iter_mut().zip((address & !subnet.netmask()).octets()) {
            *byte |= host_bits;
        }
        mac
    }
}

/// The tag of all services of a stack that have the same networks. Agents must agree on it, so it must never change.
fn tag(stack: &str, networks: &StackNetworks) -> Mac {
    let hash = const_fnv1a_hash::fnv1a_hash_str_64(&format!("{stack} {networks}")).wrapping_mul(MIXER);
    let [first, a, b, c, d, e, ..] = hash.to_be_bytes();
    // A local unicast address. Unlike those of other containers and of devices, it doesn't begin with 2.
    [(first & 0xf8) | 0x06, a, b, c, d, e]
}

/// The bits of a MAC address that hold the tag.
fn tag_mask(subnet: Subnet) -> Mac {
    let [a, b, c, d] = subnet.netmask().octets();
    [0xff, 0xff, a, b, c, d]
}

/// The part of a tag that has room in a network's MAC addresses.
fn cut(tag: Mac, subnet: Subnet) -> Mac {
    let mask = tag_mask(subnet);
    std::array::from_fn(|index| tag[index] & mask[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn networks(text: &str) -> StackNetworks {
        StackNetworks::parse(text).unwrap()
    }

    #[test]
    fn mac_addresses_of_services_never_change() {
        let separation = Separation::new("shop", networks("back,front"));
        let mac = separation.mac("10.0.0.0/22".parse().unwrap(), Ipv4Addr::new(10, 0, 1, 7));
        assert_eq!(mac, [0x2e, 0xa7, 0xa7, 0x86, 0x5d, 0x07]);
    }

    #[test]
    fn similar_names_have_different_tags_even_in_the_largest_subnet() {
        let subnet = "10.0.0.0/8".parse().unwrap();
        let mut tags = BTreeSet::new();
        for stack in 0..10 {
            for network in 0..10 {
                tags.insert(cut(tag(&format!("shop{stack}"), &networks(&format!("net{network}"))), subnet));
            }
        }
        assert_eq!(tags.len(), 100);
    }

    #[test]
    fn rules_are_needed_only_for_internal_networks_and_disjoint_ones() {
        let mut separation = Separation::new("shop", networks("default"));
        for other in ["default", "back,default"] {
            separation.learn("shop", &networks(other));
        }
        assert!(!separation.needs_rules());
        separation.learn("shop", &networks("back"));
        assert!(separation.needs_rules());
        assert!(Separation::new("shop", networks("back;internal")).needs_rules());
    }
}

//! Addresses of instances: reported by status updates, or chosen by an app in an overlay network.
//!
//! An app chooses the address of its first instance, and further instances get the following addresses. An instance
//! holds its address until it has terminated, even while it is being killed or its agent is lost.

use api::{InstanceId, PathId};
use core::net::Ipv4Addr;
use std::collections::BTreeMap;

use model::CowMap;

use super::spec::Spec;
use super::state::{Instance, InstanceState, State};

/// The instances with chosen addresses, by network and address.
pub type HeldAddresses = CowMap<(String, Ipv4Addr), InstanceId>;

/// The `count` consecutive addresses that start at `first`.
pub(super) fn addresses_from(first: Ipv4Addr, count: u32) -> impl Iterator<Item = Ipv4Addr> {
    (0..count).map_while(move |i| u32::from(first).checked_add(i)).map(Ipv4Addr::from)
}

/// The free addresses in a network for an app with `count` instances.
fn free_addresses(
    held: &HeldAddresses,
    network: &str,
    first: Ipv4Addr,
    count: u32,
) -> impl Iterator<Item = Ipv4Addr> {
    // The key is reused, so that the name is allocated only once.
    let mut key = (network.to_owned(), first);
    addresses_from(first, count).filter(move |address| {
        key.1 = *address;
        !held.contains(&key)
    })
}

/// How many more instances an app with `count` instances has addresses for; `None` if it chooses none.
pub(super) fn free_places(held: &HeldAddresses, spec: &Spec, count: u32) -> Option<u32> {
    let free = spec.chosen_addresses().map(|(name, first)| free_addresses(held, name, first, count).count());
    free.min().map(|free| u32::try_from(free).unwrap_or(u32::MAX))
}

impl State {
    /// The addresses for the next instance of an app with `count` instances, by network. `None` if all are taken.
    ///
    /// The first free address is chosen per network. If the offset had to be equal in all networks, two old instances
    /// could block every new one.
    pub(super) fn next_addresses(&self, spec: &Spec, count: u32) -> Option<BTreeMap<String, Ipv4Addr>> {
        let first_free = |(name, first): (&str, Ipv4Addr)| {
            let mut free = free_addresses(&self.held_addresses, name, first, count);
            Some((name.to_owned(), free.next()?))
        };
        spec.chosen_addresses().map(first_free).collect()
    }

    /// How many of an app's missing instances can be launched now. If addresses are missing, the app is reconciled
    /// again when an instance releases some.
    pub(super) fn limit_to_places(&mut self, id: &PathId, spec: &Spec, count: u32, missing: u32) -> u32 {
        let places = free_places(&self.held_addresses, spec, count).unwrap_or(u32::MAX);
        if missing > places {
            self.awaiting_addresses.insert(id.clone());
        } else {
            self.awaiting_addresses.remove(id);
        }
        missing.min(places)
    }

    pub(super) fn hold_addresses(&mut self, id: &InstanceId, instance: &Instance) {
        for (network, address) in &instance.chosen_addresses {
            self.held_addresses.insert((network.clone(), *address), id.clone());
        }
    }

    /// Releases the addresses of an instance that has terminated.
    pub(super) fn release_addresses(&mut self, id: &InstanceId, instance: &Instance) {
        for (network, address) in &instance.chosen_addresses {
            let key = (network.clone(), *address);
            if self.held_addresses.get(&key).is_some_and(|holder| **holder == *id) {
                self.held_addresses.remove(&key);
            }
        }
        if !instance.chosen_addresses.is_empty() {
            self.dirty.extend(self.awaiting_addresses.iter().cloned());
        }
    }
}

impl InstanceState {
    /// The addresses of the container itself, those of its first interface first.
    pub fn addresses(&self) -> impl Iterator<Item = &String> {
        self.networks.iter().flat_map(|network| &network.addresses)
    }

    /// The container's addresses by network. Other agent versions don't report network names; the definition's order is
    /// assumed then.
    pub fn addresses_by_network(&self) -> impl Iterator<Item = (Option<&str>, &[String])> {
        let names = self.spec.networks.iter().map(|network| network.name.as_deref());
        let names = names.chain(std::iter::repeat(None));
        let networks = self.networks.iter().zip(names);
        networks.map(|(reported, name)| (reported.network.as_deref().or(name), reported.addresses.as_slice()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::Settings;
    use crate::logic::spec::{IP_ADDRESS, Network, NetworkMode};

    fn address(last: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, last)
    }

    fn network(name: &str, first: &str) -> Network {
        let labels = [(IP_ADDRESS.to_owned(), first.to_owned())].into();
        Network { mode: NetworkMode::Container, name: Some(name.to_owned()), labels }
    }

    #[test]
    fn each_network_has_its_own_free_addresses() {
        let mut state = State::new(Settings::default(), 1);
        let networks = vec![network("blue", "10.0.0.5"), network("green", "10.0.0.5")];
        let spec = Spec { networks, ..Spec::default() };
        let holder = InstanceId::of_task("web.2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58").unwrap();
        let mut hold = |network: &str, last| {
            state.held_addresses.insert((network.to_owned(), address(last)), holder.clone());
            let next = state.next_addresses(&spec, 3);
            let next =
                next.map(|all| all.into_values().map(|address| address.octets()[3]).collect::<Vec<u8>>());
            (free_places(&state.held_addresses, &spec, 3), next)
        };
        assert_eq!(hold("red", 5), (Some(3), Some(vec![5, 5])));
        assert_eq!(hold("blue", 5), (Some(2), Some(vec![6, 5])));
        assert_eq!(hold("green", 6), (Some(2), Some(vec![6, 5])));
        assert_eq!(hold("blue", 7), (Some(1), Some(vec![6, 5])));
        assert_eq!(hold("blue", 6), (Some(0), None));
        assert_eq!(state.next_addresses(&Spec::default(), 3), Some(BTreeMap::new()));
        assert_eq!(free_places(&state.held_addresses, &Spec::default(), 3), None);
    }

    #[test]
    fn address_iteration_stops_at_the_last_address() {
        assert_eq!(addresses_from(Ipv4Addr::BROADCAST, 3).count(), 1);
    }
}

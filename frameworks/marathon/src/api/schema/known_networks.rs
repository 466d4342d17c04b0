//! Checks the overlay networks of apps against those that the master knows.

use core::net::Ipv4Addr;
use std::ops::RangeInclusive;

use model::networks::{Subnet, WantedInterface, check};
use model::overview::{Networks, OverlayNetwork};

use crate::logic::spec::{BRIDGE_NAME, Network};
use crate::logic::{Count, PathId, Spec, View};

/// The overlay networks of the cluster, and the apps with addresses in them.
#[derive(Clone, Debug)]
pub struct KnownNetworks {
    networks: Networks,
    view: View,
}

impl KnownNetworks {
    /// Networks as the master describes them, and apps as this scheduler knows them.
    pub fn new(networks: Networks, view: View) -> KnownNetworks {
        KnownNetworks { networks, view }
    }

    fn find(&self, name: &str) -> Option<&OverlayNetwork> {
        self.networks.networks.iter().find(|network| network.name == name)
    }

    /// Why an interface can't have this `netmask` or `gateway`; `None` if the network has the same.
    pub(super) fn difference(&self, name: &str, key: &str, requested: &str) -> Option<String> {
        let network = self.find(name)?;
        let actual = match key {
            "gateway" => network.gateway.clone(),
            _ => network.subnet.parse::<Subnet>().ok()?.netmask().to_string(),
        };
        (actual != requested)
            .then(|| format!("the network {name} ({}) has the {key} {actual}", network.subnet))
    }

    /// Refuses networks that no agent can give an app, and addresses that others have.
    pub(in crate::api) fn check_networks(
        &self,
        app: &PathId,
        spec: &Spec,
        count: Count,
    ) -> Result<(), String> {
        let interfaces: Vec<WantedInterface> = spec.networks.iter().filter_map(Network::wanted).collect();
        let is_bridge = matches!(interfaces.as_slice(), [only] if only.network == BRIDGE_NAME);
        if !is_bridge {
            check(&interfaces, &self.networks)?;
        }
        for (name, first) in spec.chosen_addresses() {
            if let Some(network) = self.find(name) {
                self.check_holders(app, network, &addresses(first, count))?;
            }
        }
        Ok(())
    }

    /// Refuses addresses held by tasks of other apps, unless these are stopping. Addresses that the app chose earlier
    /// were already accepted.
    fn check_holders(
        &self,
        app: &PathId,
        network: &OverlayNetwork,
        requested: &RangeInclusive<Ipv4Addr>,
    ) -> Result<(), String> {
        let current = self.view.run_spec(app).and_then(|(_, goal)| {
            let (_, first) = goal.spec.chosen_addresses().find(|(name, _)| *name == network.name)?;
            Some(addresses(first, goal.count))
        });
        let is_new = |address: &Ipv4Addr| !current.as_ref().is_some_and(|current| current.contains(address));
        let key = |address: &Ipv4Addr| (network.name.clone(), *address);
        let conflict = |address: &Ipv4Addr, owner: &str, host: &str| {
            format!(
                "{address} in the network {} belongs to {owner} on {host}; choose another one",
                network.name
            )
        };

        let held = self.view.held_addresses.range(key(requested.start())..=key(requested.end()));
        for ((_, address), holder) in held.filter(|((_, address), _)| is_new(address)) {
            let Some(instance) = self.view.instances.get(&**holder) else { continue };
            if holder.app != *app && !instance.record.is_stopping() {
                let owner = format!("an instance of {}", holder.app);
                return Err(conflict(address, &owner, &instance.record.agent.host));
            }
        }

        // Addresses that agents report as chosen, but that no instance of this scheduler holds.
        for agent in &network.agents {
            let chosen = agent.chosen.iter().filter_map(|address| address.parse::<Ipv4Addr>().ok());
            let mut new = chosen.filter(|address| requested.contains(address) && is_new(address));
            if let Some(address) = new.find(|address| !self.view.held_addresses.contains(&key(address))) {
                return Err(conflict(&address, "a task", &agent.hostname));
            }
        }
        Ok(())
    }

    /// Refuses more instances than there are addresses, counting from the chosen one. Call only after
    /// [`KnownNetworks::check_networks`] has passed.
    pub(in crate::api) fn check_count(&self, spec: &Spec, count: Count) -> Result<(), String> {
        for (name, first) in spec.chosen_addresses() {
            let Some(network) = self.find(name) else { continue };
            let Ok(subnet) = network.subnet.parse::<Subnet>() else { continue };
            let (range, last_usable) = (addresses(first, count), subnet.last());
            let needed =
                || format!("{count} instances need {count} consecutive addresses starting at {first}");
            if *range.end() > last_usable {
                return Err(format!("{}, but the last one in the network {name} is {last_usable}", needed()));
            }
            let gateway = network.gateway.parse::<Ipv4Addr>().ok();
            if let Some(gateway) = gateway.filter(|gateway| range.contains(gateway)) {
                return Err(format!("{}, but {gateway} is the gateway of the network {name}", needed()));
            }
        }
        Ok(())
    }
}

/// The address range of an app's instances, starting at the chosen address. An app on all agents needs at least one.
fn addresses(first: Ipv4Addr, count: Count) -> RangeInclusive<Ipv4Addr> {
    let additional = count.number().unwrap_or(1).saturating_sub(1);
    first..=Ipv4Addr::from(u32::from(first).saturating_add(additional))
}

//! Gives each Compose service the [addresses](ReplicaAddresses) to which its replicas return after a restart. They are part
//! of its definition, and the stack's record keeps them after `down`. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::Count;
use api::definition::{Definition, Network};
use api::labels::{START_FIRST, UPDATE_ORDER_LABEL};
use api::networks::NewNetwork;
use compose::stack::{Kind, Stack};
use core::net::Ipv4Addr;
use model::networks::{AddressRange, IP_ADDRESS, REPLICA_ADDRESSES, ReplicaAddresses, Subnet};
use model::services::ONE_HOST_LABEL;
use ring::digest::{SHA256, digest};

use crate::logic::planner::findings::Findings;
use crate::logic::planner::snapshot::{Key, Snapshot};

/// A network's range is divided so that each service has this many addresses.
const REPLICAS: u32 = 16;
/// A small network has fewer addresses per service, to leave room for up to this many services.
const MIN_SERVICES: u32 = 32;
const MAX_REMEMBERED: usize = 128;

/// See [`model::stacks::StackSettings::addresses`].
pub type Remembered = BTreeMap<String, String>;

/// What the stack's record keeps for the next `up` after a `down`.
pub fn remember(stack: &Stack, snapshot: &Snapshot) -> Remembered {
    let mut remembered = Remembered::new();
    for object in &stack.objects {
        for name in object.definition.networks().iter().filter_map(|network| network.name.get()) {
            let Some(addresses) = addresses_of(&object.definition, name) else { continue };
            remembered.insert(format!("{name}{}", object.id), addresses.to_string());
            remembered.extend(
                find_network(stack, snapshot, name).map(|network| (name.clone(), network.subnet.to_string())),
            );
        }
    }
    // The record's size is limited.
    remembered.into_iter().take(MAX_REMEMBERED).collect()
}

/// The remembered subnets. Their keys are network names, which have no slash.
pub fn subnets(remembered: &Remembered) -> impl Iterator<Item = Subnet> {
    remembered.iter().filter(|(key, _)| !key.contains('/')).filter_map(|(_, subnet)| subnet.parse().ok())
}

/// The value of a label on the definition's attachment to `network`.
fn label<'a>(definition: &'a Definition, network: &str, key: &str) -> Option<&'a str> {
    definition
        .networks()
        .iter()
        .find(|attachment| attachment.name.as_str() == network)?
        .labels
        .get()?
        .get(key)?
        .as_str()
}

fn addresses_of(definition: &Definition, network: &str) -> Option<ReplicaAddresses> {
    ReplicaAddresses::parse(label(definition, network, REPLICA_ADDRESSES)?)
}

/// Whether a service gets stable replica addresses: it runs on one host, and isn't global or updated start-first.
/// An instance that starts beside its predecessor can't have that one's address.
fn keeps_addresses(definition: &Definition) -> bool {
    definition.label(ONE_HOST_LABEL).is_some()
        && definition.count() != Count::All
        && definition.label(UPDATE_ORDER_LABEL) != Some(START_FIRST)
}

/// The settings of a network, as it exists or will be created.
fn find_network(stack: &Stack, snapshot: &Snapshot, name: &str) -> Option<NewNetwork> {
    let key = Key::new(Kind::Network, name);
    let planned = || Some(&stack.objects.iter().find(|object| Key::of(object) == key)?.definition);
    let definition = snapshot.objects.get(&key).map(|deployed| &deployed.definition).or_else(planned)?;
    NewNetwork::parse(&serde_json::from_value(definition.to_json()).ok()?).ok()
}

/// Gives the services of a release the addresses that they have now, so that it can be compared with what runs. A stack
/// without data may get another subnet after a `down`.
pub fn keep_deployed(stack: &mut Stack, snapshot: &Snapshot) {
    for object in &mut stack.objects {
        let Some(deployed) = snapshot.find(object) else { continue };
        let networks = object.definition.app_mut().and_then(|app| app.networks.get_mut());
        for attachment in networks.into_iter().flatten() {
            if attachment.labels.get().is_some_and(|labels| labels.contains_key(REPLICA_ADDRESSES))
                && let Some(addresses) = addresses_of(&deployed.definition, attachment.name.as_str())
            {
                attachment.labels.edit().insert(REPLICA_ADDRESSES.to_owned(), addresses.to_string().into());
            }
        }
    }
}

/// Writes replica addresses into the network attachments of all services that keep their addresses.
pub fn assign(stack: &mut Stack, snapshot: &Snapshot, remembered: &Remembered, findings: &mut Findings) {
    let services = stack
        .objects
        .iter()
        .map(|object| &object.definition)
        .filter(|definition| keeps_addresses(definition));
    let names: BTreeSet<String> =
        services.flat_map(Definition::networks).filter_map(|network| network.name.get().cloned()).collect();
    for name in names {
        if let Some(network) = find_network(stack, snapshot, &name) {
            assign_in(&network, stack, snapshot, remembered, findings);
        }
    }
}

/// Assigns replica addresses in one network. Its range is laid out as rows of `step` addresses, and each service gets one
/// column: the one that it has or had before, or else a free one.
fn assign_in(
    network: &NewNetwork,
    stack: &mut Stack,
    snapshot: &Snapshot,
    remembered: &Remembered,
    findings: &mut Findings,
) {
    let NewNetwork { name, range, .. } = network;
    let step = (range.size() / REPLICAS).max(MIN_SERVICES.min(range.size() / 2)).max(1);
    let column = |address: Ipv4Addr| {
        range.contains(address).then(|| (address.to_bits() - range.first.to_bits()) % step)
    };

    let deployed = || snapshot.objects.values().map(|object| &object.definition);
    let definitions = deployed().chain(stack.objects.iter().map(|object| &object.definition));
    let fixed: BTreeSet<Ipv4Addr> = definitions
        .filter_map(|definition| label(definition, name, IP_ADDRESS)?.trim().parse().ok())
        .chain([network.gateway])
        .collect();
    let used = deployed().filter_map(|definition| Some(addresses_of(definition, name)?.range.first));
    let mut taken_columns: BTreeSet<u32> = used.chain(fixed.iter().copied()).filter_map(column).collect();

    // Services that return after a `down` choose before new ones.
    let mut returning = BTreeMap::new();
    for id in stack.objects.iter().filter(|object| snapshot.find(object).is_none()).map(|object| &object.id) {
        let last = remembered.get(&format!("{name}{id}")).and_then(|text| ReplicaAddresses::parse(text));
        if let Some(last) = last
            && column(last.range.first).is_some_and(|column| taken_columns.insert(column))
        {
            returning.insert(id.clone(), last);
        }
    }

    for object in stack.objects.iter_mut().filter(|object| keeps_addresses(&object.definition)) {
        let previous = snapshot.find(object).map(|deployed| &deployed.definition);
        let is_dynamic = |attachment: &&mut Network| {
            attachment.name.as_str() == name
                && attachment.labels.get().is_none_or(|labels| !labels.contains_key(IP_ADDRESS))
        };
        let networks = object.definition.app_mut().and_then(|app| app.networks.get_mut());
        let Some(attachment) = networks.into_iter().flatten().find(is_dynamic) else { continue };

        let kept =
            previous.and_then(|previous| addresses_of(previous, name)).or(returning.remove(&object.id));
        let kept = kept.filter(|kept| range.contains(kept.range.first) && !fixed.contains(&kept.range.first));
        // Other stacks of a team may be hidden from this user, so the search starts at a hash.
        let hash = digest(&SHA256, object.id.as_bytes());
        let start = hash.as_ref().first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes)) % step;
        let allocate = || {
            let free = (start..step).chain(0..start).find(|column| taken_columns.insert(*column))?;
            let first = Ipv4Addr::from_bits(range.first.to_bits() + free);
            Some(ReplicaAddresses { range: AddressRange { first, last: range.last }, step })
        };

        match kept.or_else(allocate) {
            Some(addresses) => drop(attachment.labels.edit().insert(REPLICA_ADDRESSES.to_owned(), addresses.to_string().into())),
            None if previous.is_none() => findings.notes.push(object.location.problem(format!(
                "{}: its address changes with each restart, since the network {name} keeps those of only {step} services",
                object.id
            ))),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{snapshot, stack};

    fn assigned(names: &[String], deployed: &[Definition], remembered: &mut Remembered) -> Vec<Definition> {
        let app = |id: &String| json!({"id": id, "labels": {ONE_HOST_LABEL: "true"}, "networks": [{"name": "net"}]});
        let mut stack = stack(names.iter().map(app).collect());
        let network = json!({"name": "net", "subnet": "10.0.0.0/22"});
        let deployed: Value = deployed.iter().map(Definition::to_json).chain([network]).collect();
        let snapshot = snapshot(deployed);
        assign(&mut stack, &snapshot, remembered, &mut Findings::default());
        *remembered = remember(&stack, &snapshot);
        stack.objects.into_iter().map(|object| object.definition).collect()
    }

    #[test]
    fn services_get_distinct_addresses_and_keep_them_when_others_are_added() {
        let names: Vec<String> = (0..70).map(|number| format!("/shop/s{number}")).collect();
        let mut remembered = Remembered::new();
        let first = assigned(&names[30..60], &[], &mut remembered);
        assert_eq!(Vec::from_iter(subnets(&remembered)), ["10.0.0.0/22".parse().unwrap()]);
        assert_eq!(assigned(&names, &[], &mut remembered)[30..60], first, "after `down`");
        let later = assigned(&names, &first, &mut Remembered::new());
        assert_eq!(later[30..60], first);
        let addresses: Vec<ReplicaAddresses> =
            later.iter().filter_map(|definition| addresses_of(definition, "net")).collect();
        let all: BTreeSet<Ipv4Addr> = addresses
            .iter()
            .flat_map(|service_addresses| (1..=REPLICAS).filter_map(|n| service_addresses.of_replica(n)))
            .collect();
        assert_eq!((addresses.len(), all.len()), (62, 62 * 16));
        assert!(!all.contains(&Ipv4Addr::new(10, 0, 0, 1)), "the gateway");
    }
}

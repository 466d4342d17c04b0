//! Plans the networks of a stack. A network can't be changed, so it is either created or used as it is. No I/O.

use api::definition::Definition;
use api::networks::NewNetwork;
use api::subnets::first_free;
use compose::stack::{Kind, Object, Stack};
use model::networks::Subnet;
use model::overview::OverlayNetwork;

use super::addresses::Remembered;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::snapshot::{Deployed, Key, Snapshot};

/// Prefix length of a chosen subnet: 1,022 addresses.
pub const PREFIX: u8 = 22;

pub fn needs_subnet(object: &Object, snapshot: &Snapshot) -> bool {
    object.definition.network().is_some_and(|network| !network.subnet.is_set())
        && snapshot.find(object).is_none()
}

/// What a new network's subnet is chosen by.
#[derive(Default)]
pub struct Subnets {
    pub taken: Vec<Subnet>,
    /// Those to which stacks return after a `down`.
    pub reserved: Vec<Subnet>,
    /// What this stack had.
    pub remembered: Remembered,
}

/// Checks the networks, and gives a subnet to new ones without one.
pub fn complete(
    stack: &mut Stack,
    snapshot: &Snapshot,
    Subnets { mut taken, reserved, remembered }: Subnets,
    is_compose: bool,
    findings: &mut Findings,
) {
    let explicit_subnets = stack
        .objects
        .iter()
        .filter_map(|object| object.definition.network()?.subnet.as_str().parse::<Subnet>().ok());
    taken.extend(explicit_subnets);
    if is_compose {
        note_declared_subnets(stack, snapshot, findings);
    }

    for network in stack.objects.iter_mut().filter(|object| object.kind == Kind::Network) {
        // The translation derives the range from the static addresses, which may change while the network exists.
        if let Definition::Network(definition) = &mut network.definition
            && is_compose
            && snapshot.objects.contains_key(&Key::new(Kind::Network, &network.id))
        {
            definition.range.clear();
        }

        let problem = |why: &str| network.location.problem(format!("network {}: {why}", network.id));
        if let Some(deployed) = snapshot.find(network) {
            findings.errors.extend(difference(network, deployed).as_deref().map(problem));
            if deployed.owner() != Some(&stack.name) {
                findings
                    .warnings
                    .push(problem("it exists outside of this stack, and is shared with whatever uses it"));
            }
            continue;
        }

        if needs_subnet(network, snapshot) {
            let previous = remembered.get(&network.id).and_then(|text| text.parse::<Subnet>().ok());
            let free = previous.filter(|previous| !taken.iter().any(|other| other.overlaps(*previous)));
            let Some(subnet) = free.or_else(|| first_free(&[&taken[..], &reserved].concat(), PREFIX)) else {
                findings
                    .errors
                    .push(problem("no subnet is free; create the network with `tepui network create`"));
                continue;
            };
            if let Some(previous) = previous.filter(|previous| *previous != subnet) {
                findings.warnings.push(problem(&format!(
                    "its earlier subnet {previous} is taken, so the services get new addresses"
                )));
            }
            taken.push(subnet);
            if let Definition::Network(new) = &mut network.definition {
                new.subnet = subnet.to_string().into();
            }
        }

        let parsed = serde_json::from_value::<OverlayNetwork>(network.definition.to_json());
        let checked = parsed
            .map_err(|error| error.to_string())
            .and_then(|parsed| NewNetwork::parse(&parsed).map_err(|error| error.to_string()));
        findings.errors.extend(checked.err().as_deref().map(problem));
    }
}

/// A project that declares a subnet often expects Docker's bridge, on which the host has the gateway's address.
fn note_declared_subnets(stack: &Stack, snapshot: &Snapshot, findings: &mut Findings) {
    let mut location = None;
    let mut subnets = Vec::new();
    for object in stack.objects.iter().filter(|object| snapshot.find(object).is_none()) {
        if let Some(network) = object.definition.network().filter(|network| network.subnet.is_set()) {
            location.get_or_insert(&object.location);
            subnets.push(network.subnet.as_str());
        }
    }

    let Some(location) = location else { return };
    findings.notes.push(location.problem(format!(
        "the host can't reach containers at their addresses in {}, and isn't their gateway; to reach a container, \
         publish its port on 127.0.0.1, and to reach the host, use host-gateway in extra_hosts",
        subnets.join(", ")
    )));
}

/// Describes the first given setting that the existing network doesn't have.
fn difference(network: &Object, deployed: &Deployed) -> Option<String> {
    let requested = network.definition.network()?;
    let current = deployed.definition.network()?;
    let mut desired: OverlayNetwork = match serde_json::from_value(network.definition.to_json()) {
        Ok(desired) => desired,
        Err(error) => return Some(error.to_string()),
    };
    if desired.subnet.is_empty() {
        current.subnet.as_str().clone_into(&mut desired.subnet);
    }
    let desired = match NewNetwork::parse(&desired) {
        Ok(desired) => desired,
        Err(why) => return Some(why.to_string()),
    };

    // Each entry has the field, whether the files set it, its current value, and the requested one.
    let settings = [
        ("subnet", requested.subnet.is_set(), current.subnet.text(), desired.subnet.to_string()),
        ("gateway", requested.gateway.is_set(), current.gateway.text(), desired.gateway.to_string()),
        ("range", requested.range.is_set(), current.range.text(), desired.range.to_string()),
        ("vni", requested.vni.is_set(), current.vni.text(), requested.vni.text()),
    ];
    let (field, _, current, _) =
        settings.into_iter().find(|(_, is_given, current, desired)| *is_given && current != desired)?;
    Some(format!(
        "its {field} is {current} and can't be changed; use another name, or remove the network first, for example with its stack"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{snapshot, stack};

    #[test]
    fn new_networks_get_free_subnets_and_existing_ones_stay() {
        let mut stack = stack(json!([
            {"kind": "network", "name": "a"}, {"kind": "network", "name": "b"},
            {"name": "c", "subnet": "10.216.4.0/24"}, {"kind": "network", "name": "same"},
            {"name": "changed", "subnet": "10.2.0.0/24"}, {"name": "bad", "subnet": "10.3.0.0/30"},
        ]));
        let snapshot = snapshot(
            json!([{"name": "same", "subnet": "10.0.0.0/24"}, {"name": "changed", "subnet": "10.1.0.0/24"}]),
        );
        let mut findings = Findings::default();
        let subnets = Subnets {
            taken: vec!["10.216.0.1/32".parse().unwrap()],
            reserved: vec!["10.216.8.0/22".parse().unwrap()],
            remembered: [("b".to_owned(), "10.216.8.0/22".to_owned())].into(),
        };
        complete(&mut stack, &snapshot, subnets, false, &mut findings);
        let subnets: Vec<_> = stack.objects[..2]
            .iter()
            .map(|network| network.definition.network().unwrap().subnet.as_str())
            .collect();
        assert_eq!(subnets, ["10.216.12.0/22", "10.216.8.0/22"]);
        let [changed, bad] = &findings.errors[..] else { panic!("{findings:?}") };
        assert!(changed.message.starts_with("network changed: its subnet is 10.1.0.0/24"), "{changed}");
        assert!(bad.message.contains("from /8 to /29"), "{bad}");
    }

    #[test]
    fn declared_subnets_of_new_networks_get_one_note() {
        let declared =
            json!([{"name": "a", "subnet": "10.1.0.0/24"}, {"name": "b", "subnet": "10.2.0.0/24"}]);
        let complete = |files: &serde_json::Value, deployed| {
            let mut findings = Findings::default();
            complete(&mut stack(files.clone()), &snapshot(deployed), Subnets::default(), true, &mut findings);
            assert!(findings.warnings.is_empty(), "{findings:?}");
            findings.notes
        };

        let notes = complete(&declared, json!([]));
        assert!(notes.len() == 1 && notes[0].message.contains("in 10.1.0.0/24, 10.2.0.0/24,"), "{notes:?}");
        assert!(complete(&declared, declared.clone()).is_empty());
        assert!(complete(&json!([{"kind": "network", "name": "a"}]), json!([])).is_empty());
    }
}

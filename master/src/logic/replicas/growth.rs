//! Chooses the resources of a replica's room.

use model::replicas::{Need, ReplicaRecord};
use model::resources::{Amount, Ranges};
use model::{Milli, Resource, Resources, Role};

/// What a replica keeps of its terminal task. Ports beyond its need go, or two that swap ports would wait for each other.
pub(super) fn base(record: &ReplicaRecord) -> Resources {
    let Some(need) = record.need.as_ref().filter(|need| **need != Need::default()) else {
        return record.resources.clone();
    };

    let ports = record.resources.ports();
    let mut surplus = ports.clone();
    // Dynamic ports are usually above the fixed ones.
    let dynamic = descending(&ports)
        .filter(|port| !need.ports.contains(port))
        .take(need.port_count.saturating_sub(need.ports.len()));
    surplus.subtract(&Ranges::from_pairs(
        need.ports.iter().copied().chain(dynamic).map(|port| (port, port)).collect(),
    ));
    without_ports(&record.resources, &surplus)
}

fn descending(ports: &Ranges) -> impl Iterator<Item = u64> {
    ports.pairs().iter().rev().flat_map(|(first, last)| (*first..=*last).rev())
}

/// The part of `source` that completes `present` to a need; `None` if it has too little.
pub(super) fn choose(need: &Need, role: &Role, present: &Resources, source: &Resources) -> Option<Resources> {
    // A reservation with labels belongs to one instance.
    let is_accepted = |resource: &Resource| {
        let kind = &resource.kind;
        kind.disk.is_none()
            && !kind.revocable
            && kind.reservations.last().is_none_or(|reservation| reservation.labels.is_none())
            && (need.roles.is_empty() || need.roles.contains(resource.reserved_for().as_str()))
    };
    let present = present.filter(is_accepted);
    let source = source.usable_by(role).filter(is_accepted);
    // Reservations come first, since they count against quota anyway.
    let mut candidates: Vec<&Resource> = source.iter().collect();
    candidates.sort_by_key(|resource| resource.kind.reservations.is_empty());

    let mut chosen = Resources::none();
    for (name, amount) in &need.scalars {
        let mut missing = (Milli::from_millis(*amount) - present.scalar(name)).max(Milli::ZERO);
        for &resource in candidates.iter().filter(|resource| *resource.name == **name) {
            let part = resource.size().min(missing);
            chosen.add_one(&Resource { amount: Amount::Scalar(part), ..resource.clone() });
            missing = missing - part;
        }
        if missing > Milli::ZERO {
            return None;
        }
    }

    let mut spare_ports = source.ports();
    spare_ports.subtract(&choose_ports(need, &present.ports(), &spare_ports)?);
    chosen.add(&without_ports(&source.filter(|resource| &*resource.name == "ports"), &spare_ports));
    Some(chosen)
}

fn without_ports(resources: &Resources, ports: &Ranges) -> Resources {
    let mut rest = Resources::none();
    for mut resource in resources.iter().cloned() {
        if &*resource.name == "ports"
            && let Amount::Ranges(ranges) = &mut resource.amount
        {
            ranges.subtract(ports);
        }
        rest.add_one(&resource);
    }
    rest
}

/// The fixed ports that are missing, and as many others as the need has beyond those present.
fn choose_ports(need: &Need, present: &Ranges, free: &Ranges) -> Option<Ranges> {
    let mut chosen = Ranges::from_pairs(need.ports.iter().map(|port| (*port, *port)).collect());
    chosen.subtract(present);
    if !free.contains(&chosen) {
        return None;
    }

    let missing = need.port_count - present.numbers().chain(chosen.numbers()).take(need.port_count).count();
    // The highest ports are the least likely to be another app's fixed ones.
    let others: Vec<(u64, u64)> = descending(free)
        .filter(|port| !need.ports.contains(port))
        .take(missing)
        .map(|port| (port, port))
        .collect();
    if others.len() < missing {
        return None;
    }

    chosen.add(&Ranges::from_pairs(others));
    Some(chosen)
}

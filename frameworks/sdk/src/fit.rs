//! Picks the resources for a task from an offer, reserved ones first.

use model::resources::{Amount, Milli, Ranges, Resource, Resources};

/// Picks resources from `offered` that add up to `wanted`, each in the kind in which it is offered; none if something
/// is missing. Revocable and shared resources, disks with a volume or source, and sets are never picked.
pub fn pick(offered: &Resources, wanted: &Resources) -> Option<Resources> {
    let mut plain: Vec<&Resource> = offered
        .iter()
        .filter(|r| !r.kind.revocable && !r.kind.shared && r.kind.disk.is_none() && r.kind.provider.is_none())
        .collect();
    plain.sort_by_key(|r| std::cmp::Reverse(r.kind.reservations.len()));
    let mut picked = Resources::none();
    for want in wanted.iter() {
        let candidates = plain.iter().copied().filter(|resource| resource.name == want.name);
        match &want.amount {
            Amount::Scalar(amount) => pick_scalar(candidates, *amount, &mut picked)?,
            Amount::Ranges(ranges) => pick_ranges(candidates, ranges, &mut picked)?,
            Amount::Set(_) => return None,
        }
    }
    Some(picked)
}

/// Adds parts of the candidates to `picked`, in order, until they make up `amount`; `None` if they don't suffice.
fn pick_scalar<'a>(
    candidates: impl Iterator<Item = &'a Resource>,
    amount: Milli,
    picked: &mut Resources,
) -> Option<()> {
    let mut missing = amount;
    for resource in candidates {
        let Amount::Scalar(available) = resource.amount else { continue };
        let part = available.min(missing);
        picked.add_one(&Resource { amount: Amount::Scalar(part), ..resource.clone() });
        missing = missing - part;
        if missing <= Milli::ZERO {
            return Some(());
        }
    }
    None
}

/// Picks ranges, which must all come from one resource.
fn pick_ranges<'a>(
    mut candidates: impl Iterator<Item = &'a Resource>,
    ranges: &Ranges,
    picked: &mut Resources,
) -> Option<()> {
    let source =
        candidates.find(|r| matches!(&r.amount, Amount::Ranges(available) if available.contains(ranges)))?;
    picked.add_one(&Resource { amount: Amount::Ranges(ranges.clone()), ..source.clone() });
    Some(())
}

#[cfg(test)]
mod tests {
    use model::Role;
    use model::resources::parse;

    use super::*;

    #[test]
    fn reserved_resources_are_used_first() {
        let check = |offered: &str, wanted: &str, expect: Option<&str>| {
            let text = |t| parse(t, &Role::star()).unwrap();
            let picked = pick(&text(offered), &text(wanted)).map(|r| r.to_string());
            assert_eq!(picked.as_deref(), expect, "{wanted} of {offered}");
        };
        check("cpus:4;mem:100", "cpus:1;mem:100", Some("cpus:1; mem:100"));
        check("cpus:4;mem:100", "cpus:1;mem:101", None);
        check("cpus:4", "mem:1", None);
        check("cpus:1;cpus(web):0.5", "cpus:0.7", Some("cpus(web):0.5; cpus:0.2"));
        check("cpus:1;cpus(web):0.5", "cpus:1.6", None);
        check("ports:[80-80,100-200]", "ports:[80-80,150-151]", Some("ports:[80-80, 150-151]"));
        check("ports:[80-80]", "ports:[81-81]", None);
    }
}

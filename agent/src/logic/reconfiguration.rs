//! Checks whether an agent may keep its id after a restart with a different configuration.
//!
//! Mesos: with `--reconfiguration_policy=equal` nothing may change; with `additive` it may gain resources and
//! attributes, its scalars may grow and its ranges and sets may get more, while its hostname, its port and a domain
//! that it once had stay. A host that has joined a server may also shrink across a reboot, and its reservations with it.

use model::resources::{Amount, Ranges};
use model::{Resource, Resources};
use wire::v1;

/// Allowed changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Reconfiguration {
    /// No changes.
    #[default]
    Equal,
    /// Larger amounts, and additional resources and attributes.
    Additive,
}

impl Reconfiguration {
    /// Checks that this policy allows the change from the `previous` to the `current` info. The error names the change.
    pub(super) fn allow(self, previous: &v1::AgentInfo, current: &v1::AgentInfo) -> Result<(), String> {
        // An agent that was registered under the name of the loopback address had no real host name yet.
        let was_unnamed =
            matches!(&*previous.hostname, "localhost" | "::1") || previous.hostname.starts_with("127.");
        if previous.hostname != current.hostname && !was_unnamed {
            return Err(format!("its hostname changed from {} to {}", previous.hostname, current.hostname));
        }
        if previous.port() != current.port() {
            return Err(format!("its port changed from {} to {}", previous.port(), current.port()));
        }

        let previous = &v1::AgentInfo {
            attributes: previous.attributes.iter().map(reparse).collect(),
            ..previous.clone()
        };
        let old = Resources::from_wire(&previous.resources).unwrap_or_default();
        let new = Resources::from_wire(&current.resources).unwrap_or_default();

        match self {
            Reconfiguration::Equal => {
                same(previous.domain == current.domain, "its domain changed".to_owned())?;
                // Resources are compared in any order.
                let equal = old.contains(&new) && new.contains(&old);
                same(equal, format!("its resources changed from {old} to {new}"))?;

                // Mesos: attributes are also compared in any order, and their number must not change.
                let old = &previous.attributes;
                let new = &current.attributes;
                let equal = old.len() == new.len() && all_of(old, new) && all_of(new, old);
                same(equal, attributes(previous, current))
            }
            Reconfiguration::Additive => {
                let kept = previous.domain.is_none() || previous.domain == current.domain;
                same(kept, "its domain changed".to_owned())?;
                same(new.contains(&old), format!("its resources shrank from {old} to {new}"))?;
                let kept = |old: &v1::Attribute| current.attributes.iter().any(|new| extends(new, old));
                same(previous.attributes.iter().all(kept), attributes(previous, current))
            }
        }
    }
}

/// What an agent that may have shrunk keeps of its reservations and volumes.
#[derive(Default)]
pub(super) struct Remainder {
    pub(super) checkpointed: Resources,
    /// The disk that the volumes take beyond the agent's.
    pub(super) missing_disk: Resources,
}

/// Cuts reservations down to the `configured` amounts. Volumes come first, and keep their size, since they have data.
/// Ports and further disks are never detected, so they are left as they are.
pub(super) fn fit_reservations(configured: &Resources, checkpointed: &Resources) -> Remainder {
    let mut free = configured.clone();
    let mut remainder = Remainder::default();
    let reservations = checkpointed.iter().filter(|resource| resource.volume_id().is_none());

    for mut resource in checkpointed.volumes().chain(reservations).cloned() {
        let part = resource.clone().as_configured();
        let available = free.filter(|other| other.kind == part.kind).scalar(&part.name);
        if let Amount::Scalar(size) = part.amount
            && size > available
            && part.disk_source().is_none()
        {
            if resource.volume_id().is_some() {
                let amount = Amount::Scalar(size - available);
                remainder.missing_disk.add_one(&Resource { amount, ..part.clone() });
            } else if resource.kind.reservations.iter().any(|reservation| reservation.labels.is_some()) {
                // It belongs to one instance, which a part is of no use to. Marathon reserves what it lacks again.
                continue;
            } else {
                resource.amount = Amount::Scalar(available);
            }
        }

        free.subtract_up_to(&Resources::from_iter([part]));
        remainder.checkpointed.add_one(&resource);
    }
    remainder
}

/// Parses an old attribute as the flag is parsed today: earlier versions kept blanks in texts, and read `-1` as a
/// number.
fn reparse(old: &v1::Attribute) -> v1::Attribute {
    if old.text.is_none() && old.scalar.is_none() {
        return old.clone();
    }
    let reparsed =
        model::attributes::parse(&format_attribute(old)).ok().and_then(|mut attributes| attributes.pop());
    reparsed.unwrap_or_else(|| old.clone())
}

/// Whether each attribute of one list is in the other; the order of a set's items doesn't matter.
fn all_of(attributes: &[v1::Attribute], others: &[v1::Attribute]) -> bool {
    attributes
        .iter()
        .all(|attribute| others.iter().any(|other| extends(attribute, other) && extends(other, attribute)))
}

/// Fails with `error` unless the condition holds.
fn same(condition: bool, error: String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(error) }
}

/// Whether one attribute includes the whole value of another.
fn extends(new: &v1::Attribute, old: &v1::Attribute) -> bool {
    if new.name != old.name || new.r#type != old.r#type {
        return false;
    }
    match (new, old) {
        (v1::Attribute { scalar: Some(new), .. }, v1::Attribute { scalar: Some(old), .. }) => {
            new.value >= old.value
        }
        (v1::Attribute { ranges: Some(new), .. }, v1::Attribute { ranges: Some(old), .. }) => {
            ranges(new).contains(&ranges(old))
        }
        (v1::Attribute { set: Some(new), .. }, v1::Attribute { set: Some(old), .. }) => {
            old.item.iter().all(|item| new.item.contains(item))
        }
        _ => new == old,
    }
}

fn ranges(message: &v1::value::Ranges) -> Ranges {
    Ranges::from_pairs(message.range.iter().map(|range| (range.begin, range.end)).collect())
}

/// The error message for changed attributes.
fn attributes(previous: &v1::AgentInfo, current: &v1::AgentInfo) -> String {
    let names = |info: &v1::AgentInfo| {
        let formatted: Vec<String> = info.attributes.iter().map(format_attribute).collect();
        formatted.join("; ")
    };
    format!("its attributes changed from [{}] to [{}]", names(previous), names(current))
}

/// Formats an attribute as in `--attributes`: `name:value`.
fn format_attribute(attribute: &v1::Attribute) -> String {
    let value = match attribute {
        v1::Attribute { scalar: Some(scalar), .. } => scalar.value.to_string(),
        v1::Attribute { ranges: Some(message), .. } => ranges(message).to_string(),
        v1::Attribute { set: Some(set), .. } => format!("{{{}}}", set.item.join(", ")),
        v1::Attribute { text, .. } => text.as_ref().map_or_else(String::new, |text| text.value.clone()),
    };
    format!("{}:{value}", attribute.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Role;

    fn agent(resources: &str, attributes: &str) -> v1::AgentInfo {
        v1::AgentInfo {
            hostname: "a".to_owned(),
            port: Some(5051),
            resources: model::resources::parse(resources, &Role::star()).unwrap().to_wire(),
            attributes: model::attributes::parse(attributes).unwrap(),
            ..Default::default()
        }
    }

    /// The results of both policies: `equal` and `additive`.
    fn allowed(before: (&str, &str), now: (&str, &str)) -> (bool, bool) {
        let (before, now) = (agent(before.0, before.1), agent(now.0, now.1));
        let allows = |policy: Reconfiguration| policy.allow(&before, &now).is_ok();
        (allows(Reconfiguration::Equal), allows(Reconfiguration::Additive))
    }

    #[test]
    fn equal_and_additive_policies_match_mesos() {
        let before =
            ("cpus:2;mem(web):100;ports:[10-20];disks:{a,b}", "rack:r1;level:3;ids:[1-5];tags:{x,y}");
        for (now, expected) in [
            (before, (true, true)),
            (("ports:[10-20];cpus:2;disks:{b,a};mem(web):100", before.1), (true, true)),
            (("cpus:3;mem(web):100;ports:[10-20];disks:{a,b}", before.1), (false, true)),
            (("cpus:2;mem(web):100;ports:[5-20];disks:{a,b,c};gpus:1", before.1), (false, true)),
            (("cpus:1;mem(web):100;ports:[10-20];disks:{a,b}", before.1), (false, false)),
            (("cpus:2;mem:100;ports:[10-20];disks:{a,b}", before.1), (false, false)),
            (("cpus:2;mem(web):100;ports:[11-20];disks:{a,b}", before.1), (false, false)),
            (("cpus:2;mem(web):100;ports:[10-20];disks:{a}", before.1), (false, false)),
            ((before.0, "rack:r1;level:3;ids:[1-5];tags:{x,y};new:1"), (false, true)),
            ((before.0, "rack:r1;level:4;ids:[1-9];tags:{x,y,z}"), (false, true)),
            ((before.0, "tags:{y,x};level:3;rack:r1;ids:[1-5]"), (true, true)),
            ((before.0, "rack:r2;level:3;ids:[1-5];tags:{x,y}"), (false, false)),
            ((before.0, "level:3;ids:[1-5];tags:{x,y}"), (false, false)),
            ((before.0, "rack:r1;level:2;ids:[1-5];tags:{x,y}"), (false, false)),
            ((before.0, "rack:r1;level:3;ids:[2-5];tags:{x,y}"), (false, false)),
            ((before.0, "rack:r1;level:x;ids:[1-5];tags:{x,y}"), (false, false)),
        ] {
            assert_eq!(allowed(before, now), expected, "{now:?}");
        }
    }

    #[test]
    fn attributes_parsed_by_an_earlier_version_compare_equal() {
        let now = agent("cpus:1", "team:blue green;shift:-1;rack:r1;level:0.1");
        let mut before = now.clone();
        before.attributes[0].text = Some(v1::value::Text { value: "blue green".to_owned() });
        before.attributes[1].set_type(v1::value::Type::Scalar);
        before.attributes[1].text = None;
        before.attributes[1].scalar = Some(v1::value::Scalar { value: -1.0 });
        let others = agent("cpus:1", "team:blue red;shift:-1;rack:r1;level:0.1");
        for policy in [Reconfiguration::Equal, Reconfiguration::Additive] {
            assert_eq!(policy.allow(&before, &now), Ok(()));
            assert_eq!(policy.allow(&now, &now), Ok(()));
            assert!(policy.allow(&before, &others).is_err());
        }
    }

    #[test]
    fn hostname_port_and_domain_cannot_change() {
        let before = agent("cpus:1", "");
        let domain = |name: &str| {
            let region = v1::domain_info::fault_domain::RegionInfo { name: name.to_owned() };
            let zone = v1::domain_info::fault_domain::ZoneInfo { name: "z".to_owned() };
            Some(v1::DomainInfo { fault_domain: Some(v1::domain_info::FaultDomain { region, zone }) })
        };
        let with = |name| v1::AgentInfo { domain: domain(name), ..before.clone() };
        for policy in [Reconfiguration::Equal, Reconfiguration::Additive] {
            let other = v1::AgentInfo { hostname: "b".to_owned(), ..before.clone() };
            assert_eq!(policy.allow(&before, &other).unwrap_err(), "its hostname changed from a to b");
            let other = v1::AgentInfo { port: Some(1), ..before.clone() };
            assert_eq!(policy.allow(&before, &other).unwrap_err(), "its port changed from 5051 to 1");
            assert!(policy.allow(&with("r1"), &with("r2")).is_err());
            assert!(policy.allow(&with("r1"), &before).is_err());
        }
        assert!(Reconfiguration::Equal.allow(&before, &with("r1")).is_err());
        assert!(Reconfiguration::Additive.allow(&before, &with("r1")).is_ok());
    }
}

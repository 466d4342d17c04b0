//! Resources of agents, offers and tasks, with exact arithmetic.
//!
//! A [`Resource`] is a name, a value and a kind, which distinguishes it from others of the same name: reservations, disk,
//! revocability, sharing, provider and the role it is allocated to. [`Resources`] holds at most one entry of each name and
//! kind. Adding and subtracting never loses a thousandth (Mesos keeps three decimals) and never goes below zero.
//!
//! Persistent volumes and MOUNT disks are indivisible: each is an entry of its own, and is subtracted whole or not at
//! all. A shared volume that is added several times is counted, so that it stays until each copy is subtracted. Sums,
//! iteration and messages have it once, as in Mesos.

mod conversion;
mod convert;
mod kind;
mod parse;
mod ranges;
mod rules;
mod scalar;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use conversion::{Conversion, resources_of_operation};
pub use convert::BadResource;
pub use parse::{ParseResourcesError, names, parse};
pub use ranges::Ranges;
pub use rules::validate_message;
pub use scalar::Milli;
pub use text::message_text;

use crate::role::Role;

/// Value of a resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Amount {
    /// A quantity such as cpus or megabytes.
    Scalar(Milli),
    /// Ranges of numbers such as ports.
    Ranges(Ranges),
    /// A set of names.
    Set(BTreeSet<String>),
}

/// A reservation. Refined reservations are stacked on a resource.
#[derive(Clone, Debug)]
pub struct Reservation {
    /// Whether it is dynamic (made by a call) or static (by the agent's flags).
    pub dynamic: bool,
    /// Role that the resource is reserved for.
    pub role: Role,
    /// Principal that has made the reservation.
    pub principal: Option<String>,
    /// Labels of the reservation.
    pub labels: Option<wire::v1::Labels>,
}

/// Kind of a resource: its reservations, disk, sharing and the role it is allocated to. Only resources of the same name and
/// kind add up.
#[derive(Clone, Debug, Default)]
pub struct ResourceKind {
    /// Outermost first; empty means unreserved.
    pub reservations: Vec<Reservation>,
    /// Volume, persistence and source of a disk.
    pub disk: Option<Box<wire::v1::resource::DiskInfo>>,
    /// Whether the agent may take it back at any time.
    pub revocable: bool,
    /// Whether several tasks can use it at once.
    pub shared: bool,
    /// The resource provider it comes from.
    pub provider: Option<String>,
    /// The role to which it is offered or allocated; none in an agent's total resources.
    pub allocated_to: Option<Role>,
}

/// A named amount of one kind.
#[derive(Clone, PartialEq, Debug)]
pub struct Resource {
    /// `cpus`, `mem`, `disk`, `ports`, `gpus` or any other name.
    pub name: Arc<str>,
    /// The value.
    pub amount: Amount,
    /// The kind.
    pub kind: Arc<ResourceKind>,
}

impl Resource {
    /// An unreserved scalar resource.
    pub fn scalar(name: &str, amount: Milli) -> Resource {
        Resource { name: name.into(), amount: Amount::Scalar(amount), kind: Arc::default() }
    }

    fn is_empty(&self) -> bool {
        match &self.amount {
            Amount::Scalar(amount) => *amount <= Milli::ZERO,
            Amount::Ranges(ranges) => ranges.is_empty(),
            Amount::Set(set) => set.is_empty(),
        }
    }

    /// Whether both are of the same name, type of value and kind, so that their amounts can be compared.
    fn is_like(&self, other: &Resource) -> bool {
        self.name == other.name
            && (Arc::ptr_eq(&self.kind, &other.kind) || self.kind == other.kind)
            && std::mem::discriminant(&self.amount) == std::mem::discriminant(&other.amount)
    }

    /// Whether `other` can be subtracted from this entry. An indivisible entry requires exactly the same amount.
    fn is_source_of(&self, other: &Resource) -> bool {
        self.is_like(other) && (!self.is_indivisible() || self.amount == other.amount)
    }

    /// Role of the innermost reservation, or `*`.
    pub fn reserved_for(&self) -> Role {
        self.kind.reservations.last().map_or_else(Role::star, |r| r.role.clone())
    }

    /// The same resource, allocated to `role` or unallocated.
    #[must_use]
    pub fn allocated_to(mut self, role: Option<&Role>) -> Resource {
        if self.kind.allocated_to.as_ref() != role {
            Arc::make_mut(&mut self.kind).allocated_to = role.cloned();
        }
        self
    }
}

/// A collection of resources: at most one of each name and kind, unless that is indivisible; none empty. The order
/// doesn't matter for equality.
#[derive(Clone, Debug, Default)]
pub struct Resources(
    /// Further copies of shared volumes come last.
    Vec<Resource>,
);

impl PartialEq for Resources {
    fn eq(&self, other: &Resources) -> bool {
        // Divisible resources appear at most once, so equal lengths and containment mean equality.
        let is_in_other = |resource: &Resource| {
            other.0.contains(resource)
                && (!resource.is_indivisible() || self.copies_of(resource) == other.copies_of(resource))
        };
        self.0.len() == other.0.len() && self.0.iter().all(is_in_other)
    }
}

impl Resources {
    /// An empty collection.
    pub fn none() -> Resources {
        Resources::default()
    }

    /// Whether the collection is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All resources, one by one.
    pub fn iter(&self) -> std::slice::Iter<'_, Resource> {
        self.distinct().iter()
    }

    /// The entries without further copies of shared volumes.
    fn distinct(&self) -> &[Resource] {
        let mut entries = self.0.as_slice();
        // Further copies are always at the end of the list.
        while let [before @ .., last] = entries
            && last.kind.shared
            && before.contains(last)
        {
            entries = before;
        }
        entries
    }

    fn copies_of(&self, resource: &Resource) -> usize {
        self.0.iter().filter(|entry| *entry == resource).count()
    }

    /// The same resources with one copy of each shared volume.
    #[must_use]
    pub fn without_copies(&self) -> Resources {
        Resources(self.distinct().to_vec())
    }

    /// Adds one resource.
    pub fn add_one(&mut self, resource: &Resource) {
        if resource.is_empty() {
            return;
        }
        let Some(entry) =
            self.0.iter_mut().find(|entry| entry.is_like(resource) && !resource.is_indivisible())
        else {
            // There is no entry to merge with. Further copies of shared volumes go last, and anything else before them.
            let is_copy = resource.kind.shared && self.0.contains(resource);
            let at = if is_copy { self.0.len() } else { self.distinct().len() };
            self.0.insert(at, resource.clone());
            return;
        };
        match (&mut entry.amount, &resource.amount) {
            (Amount::Scalar(a), Amount::Scalar(b)) => *a = *a + *b,
            (Amount::Ranges(a), Amount::Ranges(b)) => a.add(b),
            (Amount::Set(a), Amount::Set(b)) => a.extend(b.iter().cloned()),
            _ => unreachable!("is_like compares the type of value"),
        }
    }

    /// Adds all of `other`.
    pub fn add(&mut self, other: &Resources) {
        for resource in &other.0 {
            self.add_one(resource);
        }
    }

    /// Subtracts `other` and returns true. If `other` is not contained, it changes nothing and returns false.
    #[must_use]
    pub fn try_subtract(&mut self, other: &Resources) -> bool {
        if !self.contains(other) {
            return false;
        }
        self.subtract_up_to(other);
        true
    }

    /// Subtracts `other` as far as it is contained.
    pub fn subtract_up_to(&mut self, other: &Resources) {
        for resource in &other.0 {
            self.subtract_one(resource);
        }
    }

    /// Subtracts as much of `resource` as is there. It searches from the end, so further copies of a shared volume go first.
    fn subtract_one(&mut self, resource: &Resource) {
        let Some(at) = self.0.iter().rposition(|entry| entry.is_source_of(resource)) else { return };
        match (&mut self.0[at].amount, &resource.amount) {
            (Amount::Scalar(a), Amount::Scalar(b)) => *a = (*a - *b).max(Milli::ZERO),
            (Amount::Ranges(a), Amount::Ranges(b)) => a.subtract(b),
            (Amount::Set(a), Amount::Set(b)) => a.retain(|item| !b.contains(item)),
            _ => unreachable!("is_like compares the type of value"),
        }
        if self.0[at].is_empty() {
            self.0.remove(at);
        }
    }

    /// Whether all of `other` is contained, kind by kind.
    pub fn contains(&self, other: &Resources) -> bool {
        other.0.iter().all(|needed| {
            if needed.is_indivisible() {
                return self.copies_of(needed) >= other.copies_of(needed);
            }
            self.0.iter().find(|entry| entry.is_like(needed)).is_some_and(|entry| {
                match (&entry.amount, &needed.amount) {
                    (Amount::Scalar(a), Amount::Scalar(b)) => a >= b,
                    (Amount::Ranges(a), Amount::Ranges(b)) => a.contains(b),
                    (Amount::Set(a), Amount::Set(b)) => b.is_subset(a),
                    _ => false,
                }
            })
        })
    }

    /// The same resources, allocated to `role` or unallocated.
    #[must_use]
    pub fn allocated_to(&self, role: Option<&Role>) -> Resources {
        let mut allocated = Resources(Vec::with_capacity(self.0.len()));
        // Caches the previous resource's kind before and after the change, so that resources of one kind share an `Arc`.
        let mut last: Option<(&Arc<ResourceKind>, Arc<ResourceKind>)> = None;
        for resource in &self.0 {
            let cached =
                last.as_ref().filter(|(before, _)| before.disk.is_none() && **before == resource.kind);
            let moved = match cached {
                Some((_, kind)) => Resource { kind: kind.clone(), ..resource.clone() },
                None => resource.clone().allocated_to(role),
            };
            last = Some((&resource.kind, moved.kind.clone()));
            allocated.add_one(&moved);
        }
        allocated
    }

    /// Allocates unallocated resources to `role`. Faster than [`Resources::allocated_to`], since nothing is copied.
    #[must_use]
    pub fn allocate(mut self, role: &Role) -> Resources {
        // The last converted kind, before and after allocation. Resources that shared a kind keep sharing one.
        let mut last: Option<(Arc<ResourceKind>, Arc<ResourceKind>)> = None;
        for resource in &mut self.0 {
            debug_assert!(resource.kind.allocated_to.is_none(), "entries of two roles would become one");
            if let Some((_, kind)) = last.as_ref().filter(|(before, _)| Arc::ptr_eq(before, &resource.kind)) {
                resource.kind = kind.clone();
                continue;
            }
            let kind =
                Arc::new(ResourceKind { allocated_to: Some(role.clone()), ..(*resource.kind).clone() });
            last = Some((std::mem::replace(&mut resource.kind, kind.clone()), kind));
        }
        self
    }

    /// The role that they are allocated to; none if they are unallocated.
    pub fn allocated_role(&self) -> Option<&Role> {
        self.0.iter().find_map(|resource| resource.kind.allocated_to.as_ref())
    }

    /// Sum of a scalar over all kinds; zero when absent.
    pub fn scalar(&self, name: &str) -> Milli {
        self.iter().filter(|r| &*r.name == name).fold(Milli::ZERO, |sum, r| sum + r.size())
    }

    /// CPUs, in thousandths.
    pub fn cpus(&self) -> Milli {
        self.scalar("cpus")
    }

    /// Memory in thousandths of MB.
    pub fn mem(&self) -> Milli {
        self.scalar("mem")
    }

    /// The ports, over all kinds.
    pub fn ports(&self) -> Ranges {
        let mut ports = Ranges::default();
        for resource in self.0.iter().filter(|r| &*r.name == "ports") {
            if let Amount::Ranges(ranges) = &resource.amount {
                ports.add(ranges);
            }
        }
        ports
    }

    /// Scalar quantities by name, over all kinds.
    pub fn quantities(&self) -> BTreeMap<Arc<str>, Milli> {
        let mut sum = BTreeMap::new();
        for resource in self {
            if let Amount::Scalar(amount) = resource.amount {
                let entry = sum.entry(resource.name.clone()).or_insert(Milli::ZERO);
                *entry = *entry + amount;
            }
        }
        sum
    }

    /// The resources for which `keep` returns true.
    #[must_use]
    pub fn filter(&self, keep: impl Fn(&Resource) -> bool) -> Resources {
        Resources(self.0.iter().filter(|r| keep(r)).cloned().collect())
    }

    /// The unreserved resources.
    #[must_use]
    pub fn unreserved(&self) -> Resources {
        self.filter(|r| r.kind.reservations.is_empty())
    }

    /// The resources that frameworks of `role` may get: unreserved, or reserved for the role or an ancestor of it.
    #[must_use]
    pub fn usable_by(&self, role: &Role) -> Resources {
        self.filter(|r| r.kind.reservations.is_empty() || role.is_within(&r.reserved_for()))
    }
}

impl FromIterator<Resource> for Resources {
    fn from_iter<I: IntoIterator<Item = Resource>>(items: I) -> Self {
        let mut resources = Resources::none();
        for item in items {
            resources.add_one(&item);
        }
        resources
    }
}

impl<'a> IntoIterator for &'a Resources {
    type Item = &'a Resource;
    type IntoIter = std::slice::Iter<'a, Resource>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Amount::Scalar(amount) => write!(f, "{amount}"),
            Amount::Ranges(ranges) => write!(f, "{ranges}"),
            Amount::Set(set) => write!(f, "{{{}}}", set.iter().cloned().collect::<Vec<_>>().join(", ")),
        }
    }
}

impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, resource) in self.iter().enumerate() {
            if i > 0 {
                f.write_str("; ")?;
            }
            write!(f, "{}", resource.name)?;
            let owner = resource.reserved_for();
            if owner != Role::star() {
                write!(f, "({owner})")?;
            }
            if let Some(id) = resource.volume_id() {
                write!(f, "[{}]", id.escape_default())?;
            }
            write!(f, ":{}", resource.amount)?;
            if resource.kind.revocable {
                f.write_str("{REV}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn of(text: &str) -> Resources {
        parse(text, &Role::star()).unwrap()
    }

    #[test]
    fn resources_add_and_subtract() {
        let mut have = of("cpus:4;mem:1024;ports:[31000-31009]");
        assert!(have.try_subtract(&of("cpus:0.1;ports:[31003-31004]")));
        assert_eq!(have.to_string(), "cpus:3.9; mem:1024; ports:[31000-31002, 31005-31009]");
        assert!(!have.try_subtract(&of("cpus:3.901")));
        assert!(!have.try_subtract(&of("ports:[31003-31003]")));
        have.add(&of("cpus:0.1;ports:[31003-31004]"));
        assert_eq!(have, of("cpus:4;mem:1024;ports:[31000-31009]"));
    }

    #[test]
    fn reserved_and_unreserved_resources_are_distinct() {
        let mut have = of("cpus:4;cpus(web):2");
        assert_eq!(have.cpus(), Milli::from_f64(6.0).unwrap());
        assert!(!have.contains(&of("cpus:5")));
        assert!(have.contains(&of("cpus(web):2")));
        assert_eq!(have.unreserved(), of("cpus:4"));
        assert_eq!(have.usable_by(&Role::new("web/front").unwrap()), have);
        assert_eq!(have.usable_by(&Role::new("webby").unwrap()), of("cpus:4"));
        have.subtract_up_to(&of("cpus:9"));
        assert_eq!(have, of("cpus(web):2"));
    }

    #[test]
    fn repeated_arithmetic_has_no_rounding_drift() {
        let mut have = of("cpus:1");
        for _ in 0..10 {
            assert!(have.try_subtract(&of("cpus:0.1")));
        }
        assert!(have.is_empty());
    }

    fn some_resources() -> impl Strategy<Value = Resources> {
        let resource = prop_oneof![
            (0u8..3, 1i64..5000).prop_map(|(name, n)| {
                let name = ["cpus", "mem", "disk"][usize::from(name)];
                Resource::scalar(name, Milli::from_millis(n))
            }),
            (0u64..40, 0u64..10).prop_map(|(begin, len)| Resource {
                name: "ports".into(),
                amount: Amount::Ranges(Ranges::one(begin, begin + len)),
                kind: Arc::default(),
            }),
        ];
        proptest::collection::vec(resource, 0..6).prop_map(|all| all.into_iter().collect())
    }

    proptest! {
        #[test]
        fn subtracting_then_adding_restores_resources(a in some_resources(), b in some_resources()) {
            let mut sum = a.clone();
            sum.add(&b);
            prop_assert!(sum.contains(&a) && sum.contains(&b));
            let mut rest = sum.clone();
            prop_assert!(rest.try_subtract(&b));
            rest.add(&b);
            prop_assert!(rest.contains(&sum) && sum.contains(&rest));
        }

        #[test]
        fn resources_round_trip_through_protobuf(a in some_resources()) {
            let back = Resources::from_wire(&a.to_wire()).unwrap();
            prop_assert_eq!(back, a);
        }
    }
}

//! Conditions for an offer: the settings of the master, and the capabilities and wishes of a framework.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::resources::Amount;
use model::{Milli, Resources, Role};

use super::constraints::RoleConstraints;
use super::quantities::Quantities;

/// The default of Mesos' `--min_allocatable_resources`: resources below both minimums are not offered.
pub(crate) const MIN_CPUS: Milli = Milli::from_millis(10);
pub(crate) const MIN_MEM: Milli = Milli::from_millis(32_000);

#[derive(Clone, Debug)]
pub struct AllocatorSettings {
    /// The minimum of frameworks that have none of their own.
    pub minimum: Minimum,
    /// Names of resources that don't count in shares.
    pub excluded_from_shares: Vec<String>,
    /// Whether agents with GPUs are offered only to frameworks with GPU_RESOURCES.
    pub filter_gpus: bool,
}

impl Default for AllocatorSettings {
    fn default() -> AllocatorSettings {
        let minimum = Minimum::new([[("cpus", MIN_CPUS)], [("mem", MIN_MEM)]]);
        AllocatorSettings { minimum, excluded_from_shares: Vec::new(), filter_gpus: true }
    }
}

impl AllocatorSettings {
    /// The part of the cluster's resources by which shares are measured.
    pub fn counted_in_shares(&self, capacity: Quantities) -> Quantities {
        capacity.with(self.excluded_from_shares.iter().map(|name| (&**name, Milli::ZERO)))
    }
}

/// The minimum size of an offer: all amounts of one of the alternatives. Mesos: without any there is no minimum.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Minimum(Vec<Quantities>);

impl Minimum {
    pub fn new<'a, A: IntoIterator<Item = (&'a str, Milli)>>(
        alternatives: impl IntoIterator<Item = A>,
    ) -> Minimum {
        Minimum(alternatives.into_iter().map(|amounts| Quantities::default().with(amounts)).collect())
    }

    pub fn alternatives(&self) -> &[Quantities] {
        &self.0
    }

    /// Whether resources with these scalars are enough.
    pub(super) fn is_met(&self, resources: &Resources, scalars: &Quantities) -> bool {
        let is_enough = |alternative: &Quantities| {
            // Ranges and sets are counted only if the scalars alone fall short, and the four usual ones suffice.
            alternative.fits_in(scalars)
                || (alternative.usual_fit_in(scalars) && alternative.fits_in(&counted(resources)))
        };
        !resources.is_empty() && (self.0.is_empty() || self.0.iter().any(is_enough))
    }

    /// A quick check of only cpus, mem, disk and gpus: false if resources with at most these scalars can't meet the minimum.
    pub(super) fn may_be_met(&self, scalars: &Quantities) -> bool {
        self.0.is_empty() || self.0.iter().any(|alternative| alternative.usual_fit_in(scalars))
    }

    /// Whether some resources meet this minimum and not the other.
    pub(super) fn is_below(&self, other: &Minimum) -> bool {
        let is_below = |quantities: &Quantities| !other.0.iter().any(|least| least.fits_in(quantities));
        !other.0.is_empty() && (self.0.is_empty() || self.0.iter().any(is_below))
    }
}

/// The amounts of resources. Mesos: ranges and sets count with the number of their items.
pub fn counted<'a>(resources: impl IntoIterator<Item = &'a model::Resource>) -> Quantities {
    let mut sum = Quantities::default();
    for resource in resources {
        let millis = match &resource.amount {
            Amount::Scalar(amount) => amount.millis().into(),
            Amount::Ranges(ranges) => {
                ranges.pairs().iter().map(|(first, last)| (i128::from(last - first) + 1) * 1000).sum()
            }
            Amount::Set(items) => i128::try_from(items.len()).unwrap_or_default() * 1000,
        };
        sum.add_one(&resource.name, millis);
    }
    sum
}

/// Capabilities of a framework that decide which resources it is offered.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Capabilities {
    /// Accepts agents with GPUs (GPU_RESOURCES).
    pub gpus: bool,
    /// Accepts revocable resources (REVOCABLE_RESOURCES).
    pub revocable: bool,
    /// Accepts shared volumes (SHARED_RESOURCES).
    pub shared: bool,
    /// Supports refined reservations (RESERVATION_REFINEMENT).
    pub refinement: bool,
    /// Accepts agents in another region than the master's (REGION_AWARE).
    pub regions: bool,
    /// Places its tasks by the records of named volumes, which also name the agents that are low on disk space.
    pub named_volumes: bool,
}

/// Requirements of a framework for offers, from its capabilities, `offer_filters` and `offer_constraints`.
#[derive(Clone, Debug, Default)]
pub struct OfferRequirements {
    pub capabilities: Capabilities,
    /// The framework's own minimums, by role.
    pub minimums: BTreeMap<Role, Minimum>,
    /// The agents that the framework wants, by role.
    pub constraints: BTreeMap<Role, Arc<RoleConstraints>>,
    /// Whether the framework is a team's own, which takes turns with others.
    pub takes_turns: bool,
}

/// Requirements of a framework for the offers of one role.
#[derive(Clone, Debug)]
pub(super) struct RoleRequirements {
    pub(super) capabilities: Capabilities,
    pub(super) minimum: Option<Minimum>,
    pub(super) constraints: Option<Arc<RoleConstraints>>,
    /// The team, if the framework takes turns.
    pub(super) team: Option<Role>,
}

impl OfferRequirements {
    pub(super) fn of_role(&self, role: &Role) -> RoleRequirements {
        RoleRequirements {
            capabilities: self.capabilities,
            minimum: self.minimums.get(role).cloned(),
            constraints: self.constraints.get(role).cloned(),
            team: self.takes_turns.then(|| super::team_of(role)),
        }
    }
}

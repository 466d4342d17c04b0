//! Selects the resources of an agent that a framework is offered for a role. Rounds and explanations both use this.

use std::borrow::Cow;

use model::resources::Amount;
use model::{Instant, Milli, Resource, Resources, Role};
use wire::v1::resource::disk_info::source::Type as SourceType;

use super::Allocator;
use super::accounts::{AgentSlot, is_unreserved};
use super::quantities::Quantities;
use super::requirements::{Capabilities, RoleRequirements};
use super::roles::{Member, MemberId};

/// Why a framework is offered nothing of an agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Refusal {
    Disconnected,
    Suppressed,
    Gpus,
    Region,
    DiskFull,
    Constraints,
    /// The resources that the framework may have are less than its minimum.
    TooLittle,
    /// A filter hides the resources until then.
    Declined(Instant),
}

/// Resources for an offer.
#[derive(Debug)]
pub(super) struct Selection<'a> {
    /// Borrowed if they are all that is free.
    pub(super) exclusive: Cow<'a, Resources>,
    pub(super) shared: Resources,
    /// The scalars of `exclusive`.
    pub(super) scalars: Quantities,
}

impl Allocator {
    /// Selects the reservations of a member's role and its parents, and unreserved resources up to `allowance`.
    pub(super) fn select(
        &self,
        agent: AgentSlot,
        member: MemberId,
        allowance: &Quantities,
        now: Instant,
    ) -> Result<Selection<'_>, Refusal> {
        let account = &self.agents.rows[agent];
        let row = &self.roles.members[member];
        let requirements = wanted(row)?;
        let capabilities = requirements.capabilities;
        let settings = &self.roles.settings;

        if account.has_gpus && settings.filter_gpus && !capabilities.gpus {
            return Err(Refusal::Gpus);
        }
        if account.is_remote && !capabilities.regions {
            return Err(Refusal::Region);
        }

        // Mesos: a filter hides an offer only if all of it was declined.
        let filters = self.filters.of(agent, member);
        let check_filters = |exclusive: &Resources, shared: &Resources| {
            for filter in filters.iter().rev().take_while(|filter| filter.until > now) {
                if filter.refused.contains(exclusive) && filter.refused.contains(shared) {
                    return Err(Refusal::Declined(filter.until));
                }
            }
            Ok(())
        };
        // Fast path for the most frequent case: the framework has declined everything that is free.
        check_filters(&account.free, &account.shared)?;

        if let Some(constraints) = &requirements.constraints
            && !constraints.accepts(account.described.info())
        {
            return Err(Refusal::Constraints);
        }

        let role = &self.roles.rows[row.role].name;
        let minimum = requirements.minimum.as_ref().unwrap_or(&settings.minimum);
        let is_usable = |resource: &Resource| {
            is_for(resource, role) && missing_capability(resource, capabilities).is_none()
        };
        let has_persistent_volume = || account.free.volumes().chain(account.shared.volumes()).any(is_usable);
        if account.is_low_on_disk && !capabilities.named_volumes && !has_persistent_volume() {
            return Err(Refusal::DiskFull);
        }

        let may_have_all = account.unreserved.fits_in(allowance) && account.free.iter().all(is_usable);
        let has_reservation =
            || account.free.iter().any(|resource| !is_unreserved(resource) && is_usable(resource));
        let may_meet_minimum = || minimum.may_be_met(&account.unreserved.clone().at_most(allowance));
        // Either all that is free, without a copy, or the usable part reduced to the allowance, if that can be enough.
        let exclusive = if may_have_all {
            Cow::Borrowed(&account.free)
        } else if has_reservation() || may_meet_minimum() {
            Cow::Owned(cut(account.free.iter().filter(|resource| is_usable(resource)), allowance.clone()))
        } else {
            return Err(Refusal::TooLittle);
        };

        // Shared volumes don't count here. They are always free, so alone they would be offered again and again.
        let scalars = Quantities::of(&*exclusive);
        if !minimum.is_met(&exclusive, &scalars) {
            return Err(Refusal::TooLittle);
        }

        let shared = account.shared.filter(is_usable);
        check_filters(&exclusive, &shared)?;
        Ok(Selection { exclusive, shared, scalars })
    }
}

/// The requirements of a member that wants offers.
pub(super) fn wanted(member: &Member) -> Result<&RoleRequirements, Refusal> {
    let requirements = member.requirements.as_ref().ok_or(Refusal::Disconnected)?;
    if member.order.is_open { Ok(requirements) } else { Err(Refusal::Suppressed) }
}

/// Whether a resource is unreserved, or reserved for a role or one of its parents.
pub(super) fn is_for(resource: &Resource, role: &Role) -> bool {
    resource.kind.reservations.last().is_none_or(|reservation| role.is_within(&reservation.role))
}

/// The capability that a framework lacks for a resource, if any.
pub(super) fn missing_capability(resource: &Resource, capabilities: Capabilities) -> Option<&'static str> {
    let kind = &resource.kind;
    if kind.revocable && !capabilities.revocable {
        Some("REVOCABLE_RESOURCES")
    } else if kind.shared && !capabilities.shared {
        Some("SHARED_RESOURCES")
    } else {
        (kind.reservations.len() > 1 && !capabilities.refinement).then_some("RESERVATION_REFINEMENT")
    }
}

/// Reduces the unreserved scalars among these resources to an allowance.
fn cut<'a>(resources: impl Iterator<Item = &'a Resource>, mut allowance: Quantities) -> Resources {
    let reduce = |resource: &Resource| {
        let (Amount::Scalar(amount), true) = (&resource.amount, is_unreserved(resource)) else {
            return Some(resource.clone());
        };
        let part = allowance.get(&resource.name).min(*amount);
        if part <= Milli::ZERO || (part < *amount && !is_divisible(resource)) {
            return None;
        }
        allowance.add_one(&resource.name, -i128::from(part.millis()));
        Some(Resource {
            name: resource.name.clone(),
            amount: Amount::Scalar(part),
            kind: resource.kind.clone(),
        })
    };
    resources.filter_map(reduce).collect()
}

/// Mesos: a disk that is a device or a mount of its own is offered whole or not at all.
fn is_divisible(resource: &Resource) -> bool {
    let source = resource.kind.disk.as_ref().and_then(|disk| disk.source.as_ref());
    source.is_none_or(|source| source.r#type() == SourceType::Path)
}

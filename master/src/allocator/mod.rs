//! Resource allocator: decides which resources are offered to which framework.
//!
//! Roles form a tree with weights and quota (`roles`), in which the smallest share is served first (`order`). For each
//! agent a round first asks roles with an unmet guarantee, then all others (`round`). `selection` decides what one
//! framework gets of one agent, and `obstacles` explains it.
//!
//! A round looks at the agents that have changed. It looks again at agents that quota held back only if quota has
//! eased, and after a REVIVE it asks only the framework that sent it. So its work grows with the changes, not with the
//! cluster.
//!
//! Agents on which a task has terminated get an early round of their own. All other changes wait for the next batch, as
//! in Mesos, so that a framework that declines without a filter isn't offered the same again and again.

mod accounts;
mod constraints;
mod filters;
mod obstacles;
mod order;
mod pattern;
mod places;
mod quantities;
mod requirements;
mod roles;
mod round;
mod selection;
mod slots;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::{AgentId, FrameworkId, Instant, Resources, Role};

pub use accounts::{AgentState, Described};
pub use constraints::{RoleConstraints, parse_constraints};
pub use obstacles::Obstacle;
pub use quantities::Quantities;
pub use requirements::{AllocatorSettings, Capabilities, Minimum, OfferRequirements, counted};
pub(crate) use requirements::{MIN_CPUS, MIN_MEM};
pub use roles::Quota;
pub use turns::team_of;

use accounts::{Accounts, AgentSlot, is_unreserved, set_contains, unreserved_scalars};
use filters::Filters;
use roles::{MemberId, RoleTree};

/// Delay between a task's exit and the round that offers its resources. Tasks that exit meanwhile share the round.
const EARLY_ROUND_DELAY: Duration = Duration::from_millis(10);

/// Decision of a round to offer resources to a framework.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    pub agent: AgentId,
    pub framework: FrameworkId,
    pub role: Role,
    /// Allocated to that role.
    pub resources: Resources,
}

/// Resource allocator. Rounds run in batches, or at once when they are urgent.
#[derive(Clone, Debug)]
pub struct Allocator {
    /// Time from which the intervals between batches are counted.
    origin: Instant,
    interval: Duration,
    roles: RoleTree,
    agents: Accounts,
    filters: Filters,
    turns: turns::Turns,
    /// Number of members that want offers.
    open_members: usize,
    /// Open members that accept less than the usual minimum.
    modest: BTreeSet<MemberId>,
    /// Open members that want offers anew since the last round.
    revived: BTreeSet<MemberId>,
    /// Free unreserved resources beyond all promises, after the last round.
    last_spare: Quantities,
    /// Promised resources that were not free after offers were last checked against quota.
    checked_shortage: Quantities,
    batch: Option<Instant>,
    urgent: bool,
    /// Time of the early round, and its agents.
    early: Option<(Instant, BTreeSet<AgentSlot>)>,
    /// Time since which agents wait for the planned batch.
    waits_since: Option<Instant>,
    /// Time that agents waited for the last round.
    pub latency: Duration,
    /// Number of agents that the last round looked at.
    pub visited_agents: usize,
}

impl Allocator {
    /// Creates an empty allocator that runs a batch every `interval` since `origin`.
    pub fn new(origin: Instant, interval: Duration, settings: AllocatorSettings) -> Allocator {
        Allocator {
            origin,
            interval,
            roles: RoleTree::new(settings),
            agents: Accounts::default(),
            filters: Filters::default(),
            turns: turns::Turns::default(),
            open_members: 0,
            modest: BTreeSet::new(),
            revived: BTreeSet::new(),
            last_spare: Quantities::default(),
            checked_shortage: Quantities::default(),
            batch: None,
            urgent: false,
            early: None,
            waits_since: None,
            latency: Duration::ZERO,
            visited_agents: 0,
        }
    }

    pub fn configure_role(&mut self, role: &Role, weight: f64, quota: Quota) {
        self.roles.configure(role, weight, quota);
        self.urgent = true;
    }

    /// Counts resources that a framework uses, for the roles that they are allocated to.
    pub fn hold(&mut self, framework: &FrameworkId, resources: &Resources) {
        for (role, scalars, unreserved) in by_role(resources) {
            let member = self.roles.member(framework, role);
            self.roles.change_held(member, &scalars, &unreserved);
        }
    }

    /// Stops counting resources that a framework was offered or has used.
    pub fn release(&mut self, framework: &FrameworkId, resources: &Resources) {
        for (role, scalars, unreserved) in by_role(resources) {
            let Some(member) = self.roles.find_member(framework, role) else { continue };
            // A release is counted as holding negative amounts.
            let [scalars, unreserved] = [scalars, unreserved].map(|part| Quantities::default().minus(&part));
            self.roles.change_held(member, &scalars, &unreserved);
            self.roles.prune_member(member);
        }
    }

    /// Starts offers to a connected framework, or changes its roles and requirements. Mesos: a role that is no longer
    /// suppressed loses its filters.
    pub fn set_framework(
        &mut self,
        framework: &FrameworkId,
        requirements: &OfferRequirements,
        roles: &[Role],
        suppressed: &[Role],
    ) {
        let suppressed: BTreeSet<&Role> = suppressed.iter().collect();
        // This creates the members for new roles, so the loop below sees both current and former ones.
        let members: BTreeSet<MemberId> =
            roles.iter().map(|role| self.roles.member(framework, role)).collect();

        for member in self.roles.members_of(framework) {
            if !members.contains(&member) {
                self.disconnect(member);
                continue;
            }

            let role = &self.roles.rows[self.roles.members[member].role].name;
            let is_open = !suppressed.contains(role);
            let row = &mut self.roles.members[member];
            row.requirements = Some(requirements.of_role(role));
            if is_open && !row.order.is_open {
                self.filters.forget_member(member);
            }
            self.set_open(member, is_open);
        }

        self.urgent = true;
    }

    /// Stops offers to a framework. Mesos: its filters are removed.
    pub fn deactivate_framework(&mut self, framework: &FrameworkId) {
        self.roles.members_of(framework).into_iter().for_each(|member| self.disconnect(member));
    }

    /// Stops offers to a member and drops its filters and requirements. It is removed unless it still holds resources.
    fn disconnect(&mut self, member: MemberId) {
        self.set_open(member, false);
        self.filters.forget_member(member);
        self.roles.members[member].requirements = None;
        self.roles.prune_member(member);
    }

    /// Sets whether a member wants offers, and updates the counters, the sets and the DRF order that depend on that.
    fn set_open(&mut self, member: MemberId, is_open: bool) {
        let row = &mut self.roles.members[member];
        let was_open = std::mem::replace(&mut row.order.is_open, is_open);
        self.open_members -= usize::from(was_open);
        self.open_members += usize::from(is_open);
        let minimum = row.requirements.as_ref().and_then(|requirements| requirements.minimum.as_ref());
        let is_modest = minimum.is_some_and(|minimum| minimum.is_below(&self.roles.settings.minimum));
        set_contains(&mut self.modest, member, is_open && is_modest);
        set_contains(&mut self.revived, member, is_open);
        let role = row.role;
        self.roles.place_member(member);
        self.roles.update(role);
    }

    fn connected_member(&self, framework: &FrameworkId, role: &Role) -> Option<MemberId> {
        let member = self.roles.find_member(framework, role);
        member.filter(|member| self.roles.members[*member].requirements.is_some())
    }

    /// Whether a framework is connected, has a role and doesn't suppress it.
    pub fn wants_offers(&self, framework: &FrameworkId, role: &Role) -> bool {
        self.connected_member(framework, role).is_some_and(|member| self.roles.members[member].order.is_open)
    }

    /// Stops offers to a framework for one role, until [`Allocator::revive_role`].
    pub fn suppress_role(&mut self, framework: &FrameworkId, role: &Role) {
        if let Some(member) = self.connected_member(framework, role) {
            self.set_open(member, false);
        }
    }

    /// Starts offers to a connected framework for one role, and removes its filters for the role.
    pub fn revive_role(&mut self, framework: &FrameworkId, role: &Role) {
        if let Some(member) = self.connected_member(framework, role) {
            self.filters.forget_member(member);
            self.set_open(member, true);
            self.urgent = true;
        }
    }

    /// Adds a filter: before `until`, the framework isn't offered these resources, or a part of them, for the role.
    pub fn refuse(&mut self, refused: &Grant, until: Instant) {
        let member = self.connected_member(&refused.framework, &refused.role);
        if let (Some(member), Some(agent)) = (member, self.agents.ids.get(&refused.agent)) {
            self.filters.add(*agent, member, refused.resources.allocated_to(None), until);
        }
    }

    pub fn filters_by_role(&self) -> BTreeMap<Role, usize> {
        let mut counts = BTreeMap::new();
        for (member, count) in self.filters.counts() {
            let role = &self.roles.rows[self.roles.members[member].role].name;
            *counts.entry(role.clone()).or_default() += count;
        }
        counts
    }

    /// Scalars that are offered to frameworks or used by them, where there are any.
    pub fn allocations(&self) -> impl Iterator<Item = (&Role, &FrameworkId, &Quantities)> {
        let held = self.roles.frameworks.iter().flat_map(move |(framework, roles)| {
            roles
                .iter()
                .map(move |(role, member)| (role, framework, &self.roles.members[*member].held.scalars))
        });
        held.filter(|(.., scalars)| !scalars.is_zero())
    }

    /// Scalars that count against the quota of a role: its reservations, and unreserved ones that are offered or used.
    pub fn consumed(&self, role: &Role) -> Quantities {
        self.roles.names.get(role).map(|role| self.roles.rows[*role].consumed.clone()).unwrap_or_default()
    }

    /// Scalars of the agents that aren't back after a failover. They count against every limit.
    pub fn missing(&self) -> &Quantities {
        &self.roles.missing
    }

    /// The unreserved scalars that the guarantees of others leave to a role, if an agent had these free resources.
    pub fn unpromised(&self, role: &Role, agent: &AgentId, free: &Resources) -> Quantities {
        let mut available = unreserved_scalars(free).plus(&self.agents.available);
        if let Some(slot) = self.agents.ids.get(agent) {
            available.subtract(&self.agents.rows[*slot].unreserved);
        }

        let role = self.roles.names.get(role).copied().unwrap_or(roles::ROOT);
        let claim = self.roles.allowance(role, &available).claim;
        available.minus(&self.roles.visit_quotas(role, |_, _, _| {})).at_least(&claim)
    }

    /// Promised resources that are not free.
    fn shortage(&self) -> Quantities {
        self.roles.all_promised().clone().minus(&self.agents.available).or_zero()
    }

    /// Whether offers may have come into conflict with quota since [`Allocator::mark_offers_checked`].
    pub fn must_check_offers(&self) -> bool {
        self.roles.has_tightened
            || (!self.roles.all_promised().is_zero() && !self.shortage().fits_in(&self.checked_shortage))
    }

    /// Whether an offer must be rescinded, because it passes a limit or has resources that a guarantee needs.
    pub fn is_excess(&self, role: &Role, offered: &Resources) -> bool {
        let is_excess =
            |role: &usize| self.roles.is_excess(*role, &unreserved_scalars(offered), &self.agents.available);
        self.roles.names.get(role).is_some_and(is_excess)
    }

    /// Notes that no offer is in conflict with quota.
    pub fn mark_offers_checked(&mut self) {
        self.roles.has_tightened = false;
        self.checked_shortage = self.shortage();
    }

    /// Requests a round now, without waiting for the next batch.
    pub fn request_round(&mut self) {
        self.urgent = true;
    }

    /// Plans an early round for an agent on which resources are no longer used.
    pub fn plan_early_round(&mut self, agent: &AgentId, now: Instant) {
        if self.open_members > 0
            && let Some(agent) = self.agents.ids.get(agent)
        {
            let (_, agents) = self.early.get_or_insert_with(|| (now + EARLY_ROUND_DELAY, BTreeSet::new()));
            agents.insert(*agent);
        }
    }

    /// When the early round is due.
    pub fn next_early_round(&self) -> Option<Instant> {
        self.early.as_ref().map(|(due, _)| *due)
    }

    /// Whether a round was requested that must not wait for the next batch.
    pub fn is_urgent(&self) -> bool {
        self.urgent
    }

    /// Sets the time of the next batch if there is work for one.
    pub fn plan_batch(&mut self, now: Instant) {
        let has_agents = || self.open_members > 0 && (!self.agents.candidates.is_empty() || self.has_eased());
        if self.batch.is_none() && (has_agents() || self.must_check_offers()) {
            self.batch = Some(self.after(now));
            self.waits_since.get_or_insert(now);
        }
    }

    /// When the next batch is due.
    pub fn next_batch(&self) -> Option<Instant> {
        // An expired filter takes effect at the next batch, so that many of them cause only one round.
        // One microsecond less, so that a filter which expires exactly at a batch time takes effect in that batch.
        let expiry = self.filters.next_expiry().map(|expires| self.after(expires - Duration::from_micros(1)));
        self.batch.into_iter().chain(expiry).min()
    }

    /// The first batch time after `now`.
    fn after(&self, now: Instant) -> Instant {
        let step = i64::try_from(self.interval.as_micros()).unwrap_or(i64::MAX).max(1);
        let elapsed = now.micros().saturating_sub(self.origin.micros()).max(0);
        let next_offset = (elapsed / step).saturating_add(1).saturating_mul(step);
        Instant::from_micros(self.origin.micros().saturating_add(next_offset))
    }
}

/// The scalars of resources for each role that they are allocated to: all of them, and the unreserved ones. Shared
/// volumes don't count in shares.
fn by_role(resources: &Resources) -> Vec<(&Role, Quantities, Quantities)> {
    let mut sums: Vec<(&Role, Quantities, Quantities)> = Vec::new();
    for resource in resources.iter().filter(|resource| !resource.kind.shared) {
        let scalar = Quantities::of([resource]);
        if scalar.is_zero() {
            continue;
        }
        let Some(role) = &resource.kind.allocated_to else { continue };
        let at = sums.iter().position(|(listed, ..)| *listed == role).unwrap_or_else(|| {
            sums.push((role, Quantities::default(), Quantities::default()));
            sums.len() - 1
        });
        sums[at].1.add(&scalar);
        if is_unreserved(resource) {
            sums[at].2.add(&scalar);
        }
    }
    sums
}

#[cfg(test)]
mod tests;

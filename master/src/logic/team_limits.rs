//! Limits that keep one team from using up what all teams share: offers, frameworks, reservations.
//!
//! They apply to members: clients without the role `edit` for the whole cluster. So Marathon and Chronos are exempt, and
//! so is everyone in an open cluster. A team is a top-level path or role.

use std::collections::BTreeMap;
use std::time::Duration;

use model::resources::{Conversion, Ranges};
use model::{AgentId, Resource, Resources, Role};
use prost::Message as _;
use security::access::{AccessPolicy, Action, Object, Path, Restrictions, Rule, Subject, Violation};

use super::offers;
use super::roles::role_usage;
use super::state::State;
use super::tables::{Agent, Framework, FrameworkSpec, OfferLease};
use crate::allocator::{Quantities, team_of};

/// How long a team's frameworks may hold offers of an agent.
const OFFER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of a team's frameworks. One with several roles counts once for each.
pub(super) const MAX_FRAMEWORKS: usize = 256;
/// Maximum number of a team's reserved resources and volumes on one agent.
pub(super) const MAX_RESERVATIONS: usize = 400;
/// Maximum size of their descriptions in bytes.
const MAX_RESERVATION_BYTES: usize = 400 << 10;
/// Number of an agent's ports that a team may always have, even if that is more than half of them.
const MIN_PORT_SHARE: u64 = 100;

/// Whether the limits of teams apply to a client.
pub(super) fn is_member(policy: &AccessPolicy, subject: &Subject) -> bool {
    let grants = AccessPolicy { acls: None, grants: policy.grants.clone() };
    !grants.may(subject, Action::EditApp, &Object::cluster())
}

impl State {
    /// Whether a member has subscribed this framework.
    pub(super) fn is_team_framework(&self, framework: &Framework) -> bool {
        is_member(&self.policy, &self.subject_of(framework))
    }
}

/// The lease of a new offer to a team's framework. A team's offers of one agent expire together, so that it can't keep
/// part of the agent at all times by overlapping them.
pub(super) fn offer_lease(state: &State, agent: &AgentId, role: &Role) -> OfferLease {
    let team = team_of(role);
    let offers = state.agents.get(agent).into_iter().flat_map(|row| state.offers.on(row));
    let held = offers.filter(|offer| offer.role.is_within(&team));
    let earliest = held.filter_map(|offer| Some(offer.lease?.deadline)).min();
    OfferLease { start: state.now.instant, deadline: earliest.unwrap_or(state.now + OFFER_TIMEOUT) }
}

/// Limits the frameworks of each team in which a member's subscription has a role.
pub(super) fn check_frameworks(state: &State, subject: &Subject, spec: &FrameworkSpec) -> Result<(), String> {
    if !is_member(&state.policy, subject) {
        return Ok(());
    }

    let roles = spec.roles.iter().map(Role::as_str).chain(spec.roles.is_empty().then_some("*"));
    let mut added: BTreeMap<Path, usize> = BTreeMap::new();
    for role in roles {
        *added.entry(Path::of_role(role, spec.info.principal.as_deref()).top_level()).or_default() += 1;
    }

    for (team, requested) in added {
        let roles_in_team = |row: &Framework| row.paths().filter(|path| path.top_level() == team).count();
        let existing = state.frameworks.named_in(&spec.info).map_or(0, |row| roles_in_team(row));
        let rows =
            state.frameworks.values().filter(|row| roles_in_team(row) > 0 && state.is_team_framework(row));
        // The sum includes this framework's `existing` roles, which the `requested` ones replace.
        if requested > existing
            && rows.map(|row| roles_in_team(row)).sum::<usize>() + requested > MAX_FRAMEWORKS + existing
        {
            return Err(format!(
                "The members of {team} may have at most {MAX_FRAMEWORKS} frameworks, counted once for each role. Wait \
                 for some to finish, or tear them down; tepui frameworks lists them"
            ));
        }
    }
    Ok(())
}

/// Limits the reservations and volumes that each team has on an agent after an operation.
pub(super) fn check_reservation_count(agent: &Agent, steps: &[Conversion]) -> Result<(), String> {
    // Missing resources are reported later.
    let Ok(total) = agent.total.converted(steps) else { return Ok(()) };
    for team in reserved_roles(steps).iter().map(team_of) {
        let sizes = |total: &Resources| -> Vec<usize> {
            let reserved = total
                .iter()
                .filter(|resource| resource.is_checkpointed() && resource.reserved_for().is_within(&team));
            reserved.map(|resource| resource.to_wire().encoded_len()).collect()
        };
        let old_sizes = sizes(&agent.total);
        let new_sizes = sizes(&total);

        // A team that is already above a limit is refused only if it grows further.
        if new_sizes.len() > MAX_RESERVATIONS.max(old_sizes.len())
            || new_sizes.iter().sum::<usize>() > MAX_RESERVATION_BYTES.max(old_sizes.iter().sum())
        {
            return Err(format!(
                "The role {team} may have at most {MAX_RESERVATIONS} different reserved resources and volumes on one \
                 agent, whose descriptions have {} KiB; release some",
                MAX_RESERVATION_BYTES >> 10
            ));
        }
    }
    Ok(())
}

/// Limits the ports that the team of a policy's role uses and reserves on an agent, since quota counts only scalars.
/// Unlike the other limits, this one holds for every client.
pub(super) fn check_port_share(
    restrictions: Restrictions<'_>,
    agent: &Agent,
    role: &Role,
    requested: &Ranges,
) -> Result<(), Violation> {
    if requested.is_empty() || restrictions.policy.role.is_none() {
        return Ok(());
    }

    let count = |ports: &Ranges| {
        ports
            .pairs()
            .iter()
            .fold(0, |sum: u64, (first, last)| sum.saturating_add(last - first).saturating_add(1))
    };

    let team = team_of(role);
    let mut held = agent.total.filter(|resource| resource.reserved_for().is_within(&team)).ports();
    for used in agent.used.values() {
        held.add(
            &used
                .filter(|resource| resource.kind.allocated_to.as_ref().is_some_and(|to| to.is_within(&team)))
                .ports(),
        );
    }

    let share = (count(&agent.total.ports()) / 2).max(MIN_PORT_SHARE);
    let held_before = count(&held);
    held.add(requested);
    // A team that is already above its share may still use the ports that it holds.
    if count(&held) <= share.max(held_before) {
        return Ok(());
    }
    restrictions.require(
        Rule::BeyondQuota,
        format_args!("the role {team} would have more than {share} ports of one agent"),
    )
}

/// Requires that a reservation through the operator API stays within the quota limits. Offers do that for schedulers.
/// Returns the limited roles that it adds to.
pub(super) fn check_reservation_quota(state: &State, steps: &[Conversion]) -> Result<Vec<Role>, String> {
    // The limits of all ancestors apply, too.
    let mut roles = reserved_roles(steps);
    roles = roles.into_iter().flat_map(|role| std::iter::successors(Some(role), Role::parent)).collect();
    roles.sort();
    roles.dedup();

    let mut limited = Vec::new();
    for role in roles {
        let Some(quota) = state.roles.stored.get(&role).and_then(|config| config.quota.as_ref()) else {
            continue;
        };

        let is_in_role = |resource: &&Resource| resource.reserved_for().is_within(&role);
        let produced = Quantities::of(steps.iter().flat_map(|step| &step.given).filter(is_in_role));
        let added =
            produced.minus(&Quantities::of(steps.iter().flat_map(|step| &step.taken).filter(is_in_role)));
        if added.positive().is_empty() {
            continue;
        }

        let usage = role_usage(&state.agents, &state.replicas.absent_holds, std::iter::empty())
            .remove(&role)
            .unwrap_or_default();
        let consumed = usage.consumed().plus(state.allocator.missing());
        let room = quota.quantities().limit.minus(&consumed).or_zero();
        if let Some((name, _)) = added.clone().minus(&room).positive().first() {
            return Err(format!(
                "The reservation needs {name}:{}, but the quota of role {role} has only {name}:{} left. Release \
                 resources, or ask an admin to raise the limit: tepui quota set {role} --limit=…",
                added.get(name),
                room.get(name)
            ));
        }
        limited.push(role);
    }
    Ok(limited)
}

/// Rescinds the offers of roles that have just reserved resources, since the two together may exceed the limit.
pub(super) fn rescind_offers_of(state: &mut State, roles: &[Role]) {
    for (id, offer) in state.offers.clone().iter() {
        if roles.iter().any(|role| offer.role.is_within(role)) {
            offers::rescind(state, id);
        }
    }
}

/// The roles for which the results of an operation are reserved.
pub(super) fn reserved_roles(steps: &[Conversion]) -> Vec<Role> {
    let reserved =
        steps.iter().flat_map(|step| &step.given).filter(|resource| !resource.kind.reservations.is_empty());
    let mut roles: Vec<Role> = reserved.map(Resource::reserved_for).collect();
    roles.sort();
    roles.dedup();
    roles
}

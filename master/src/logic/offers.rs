//! Offers: creates, declines and rescinds them, and suppresses and revives roles.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{AgentId, FrameworkId, OfferId, Role};
use wire::v1::framework_info::capability::Type as Capability;

use super::counters::CounterName;
use super::effect::{OfferOut, SchedulerEvent};
use super::state::State;
use super::tables::{Offer, executor_ids};
use super::timers::Timer;
use super::{roles, subscription, team_limits};
use crate::allocator::Grant;

/// Default duration of a filter. Mesos: 5 s, and at most 365 days.
const DEFAULT_REFUSAL: Duration = Duration::from_secs(5);
const MAX_REFUSAL: Duration = Duration::from_secs(365 * 24 * 3600);

/// Maximum number of offers in one OFFERS event, so that a large cluster doesn't cause messages of many megabytes.
const MAX_OFFERS_PER_EVENT: usize = 1000;

/// Runs a round of the allocator and sends its offers.
pub(super) fn run_round(state: &mut State) {
    roles::rescind_excess_offers(state);
    let mut grants = state.allocator.round(state.now.instant, &mut state.generators.allocation);
    super::replicas::add_empty_grants(state, &mut grants);
    send_offers(state, grants);
}

/// Offers the agents on which tasks have just terminated.
pub(super) fn run_early_round(state: &mut State) {
    let grants = state.allocator.early_round(state.now.instant, &mut state.generators.allocation);
    send_offers(state, grants);
}

fn send_offers(state: &mut State, grants: Vec<Grant>) {
    let mut by_framework: BTreeMap<FrameworkId, Vec<OfferOut>> = BTreeMap::new();
    for grant in grants {
        if let Some(offer) = offer(state, grant) {
            by_framework.entry(offer.offer.framework.clone()).or_default().push(offer);
        }
    }
    state.counters.increment(CounterName::AllocationRuns);
    for (framework, mut offers) in by_framework {
        let sent = u64::try_from(offers.len()).unwrap_or(u64::MAX);
        state.counters.framework(&framework, |counters| counters.offers_sent += sent);
        while !offers.is_empty() {
            let rest = offers.split_off(offers.len().min(MAX_OFFERS_PER_EVENT));
            state.send_to_framework(&framework, SchedulerEvent::Offers(offers));
            offers = rest;
        }
    }
}

/// Turns a grant of the allocator into an offer: stores it and sets its expiry. None if its agent or framework is gone.
fn offer(state: &mut State, grant: Grant) -> Option<OfferOut> {
    let agent = state.agents.get(&grant.agent)?.facts.clone();
    let framework = state.frameworks.get(&grant.framework)?;
    let multi_role = framework.has(Capability::MultiRole);
    let refinement = framework.has(Capability::ReservationRefinement);
    let is_of_team = state.is_team_framework(framework);
    let lease = is_of_team.then(|| team_limits::offer_lease(state, &grant.agent, &grant.role));
    let Grant { agent: agent_id, framework, role, resources } = grant;
    let offer = Offer { id: state.next_offer_id(), framework, agent: agent_id, role, resources, lease };
    let timeout = state.settings.offer_timeout.map(|timeout| state.now + timeout);
    if let Some(due) = timeout.into_iter().chain(lease.map(|lease| lease.deadline)).min() {
        state.timers.set(due, Timer::OfferExpires(offer.id.clone()));
    }
    // The allocator has counted the offer already.
    state.offers.insert(offer.clone(), &mut state.agents);
    let executors = executor_ids(&state.executors, &offer.framework, &offer.agent);
    let unavailability = state.unavailability_of(&agent);
    Some(OfferOut { offer, agent, unavailability, executors, multi_role, refinement })
}

/// Executes DECLINE for whole offers. Unknown offers and those of other frameworks are ignored.
pub(super) fn decline(
    state: &mut State,
    framework: &FrameworkId,
    offers: &[OfferId],
    refuse_seconds: Option<f64>,
) {
    for id in offers {
        if let Some(offer) = take(state, framework, id) {
            state.counters.framework(framework, |counters| counters.offers_declined += 1);
            refuse(state, offer, refuse_seconds);
        }
    }
}

/// Removes and returns an offer of this framework.
pub(super) fn take(state: &mut State, framework: &FrameworkId, id: &OfferId) -> Option<Offer> {
    let is_holder = state.offers.get(id).is_some_and(|offer| offer.framework == *framework);
    if is_holder { state.drop_offer(id) } else { None }
}

/// Adds a filter for resources that a framework refused and that were returned already.
pub(super) fn refuse(state: &mut State, offer: Offer, refuse_seconds: Option<f64>) {
    let Some(duration) = refusal(refuse_seconds) else { return };
    // Mesos: a filter lasts at least until after the next batch.
    let until = state.now + duration.max(state.settings.allocation_interval);
    let Offer { framework, role, agent, resources, .. } = offer;
    if !resources.is_empty() {
        state.allocator.refuse(&Grant { agent, framework, role, resources }, until);
    }
}

/// Duration of a filter; none if the call wants no filter.
pub(super) fn refusal(seconds: Option<f64>) -> Option<Duration> {
    match seconds {
        None => Some(DEFAULT_REFUSAL),
        Some(0.0) => None,
        Some(seconds) if seconds > 0.0 => {
            Some(Duration::try_from_secs_f64(seconds).unwrap_or(MAX_REFUSAL).min(MAX_REFUSAL))
        }
        // Mesos: negative or not a number becomes the default.
        Some(_) => Some(DEFAULT_REFUSAL),
    }
}

/// Executes REVIVE: removes the filters of these roles (all when none is named) and offers again. Mesos: a call that
/// names a role that the framework doesn't have is ignored.
pub(super) fn revive(state: &mut State, framework: &FrameworkId, names: &[String]) {
    let Some(roles) = named_roles(state, framework, names) else { return };
    state.frameworks.update(framework, |row| row.suppressed.retain(|role| !roles.contains(role)));
    for role in &roles {
        state.allocator.revive_role(framework, role);
    }
}

/// Executes SUPPRESS: stops offers for these roles (all when none is named) until they are revived.
pub(super) fn suppress(state: &mut State, framework: &FrameworkId, names: &[String]) {
    let Some(roles) = named_roles(state, framework, names) else { return };
    for role in &roles {
        state.allocator.suppress_role(framework, role);
    }
    state.frameworks.update(framework, |row| {
        row.suppressed.extend(roles);
        row.suppressed.sort();
        row.suppressed.dedup();
    });
}

/// The framework's roles with these names, or all of them for an empty list. None if it lacks any of the named ones.
fn named_roles(state: &State, framework: &FrameworkId, names: &[String]) -> Option<Vec<Role>> {
    let roles = &state.frameworks.get(framework)?.roles;
    if names.is_empty() {
        return Some(roles.clone());
    }
    names.iter().map(|name| roles.iter().find(|role| role.as_str() == name).cloned()).collect()
}

/// Starts offers to a subscribed framework, except for the roles that it suppresses, or applies its new description.
pub(super) fn start_offers(state: &mut State, id: &FrameworkId) {
    let Some(row) = state.frameworks.get(id).filter(|row| row.active) else { return };
    let requirements = subscription::offer_requirements(row, state.is_team_framework(row));
    state.allocator.set_framework(id, &requirements, &row.roles, &row.suppressed);
}

/// Removes all offers of a framework without a RESCIND event.
pub(super) fn drop_of_framework(state: &mut State, id: &FrameworkId) {
    for offer in state.offers.ids_of(id) {
        state.drop_offer(&offer);
    }
}

pub(super) fn rescind_of_agent(state: &mut State, agent: &AgentId) {
    let offers: Vec<OfferId> =
        state.agents.get(agent).into_iter().flat_map(|row| row.offers.keys()).cloned().collect();
    for offer in offers {
        rescind(state, &offer);
    }
}

/// Removes an offer and sends RESCIND to its framework.
pub(super) fn rescind(state: &mut State, id: &OfferId) {
    let Some(offer) = state.drop_offer(id) else { return };
    state.counters.framework(&offer.framework, |counters| counters.offers_rescinded += 1);
    state.send_to_framework(&offer.framework, SchedulerEvent::Rescind(offer.id));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_durations_are_defaulted_and_clamped() {
        let seconds = |given| refusal(given).map(|length| length.as_secs_f64());
        assert_eq!(seconds(None), Some(5.0));
        assert_eq!(seconds(Some(0.0)), None);
        assert_eq!(seconds(Some(-0.0)), None);
        assert_eq!(seconds(Some(-1.0)), Some(5.0));
        assert_eq!(seconds(Some(f64::NAN)), Some(5.0));
        assert_eq!(seconds(Some(f64::NEG_INFINITY)), Some(5.0));
        assert_eq!(seconds(Some(60.5)), Some(60.5));
        for long in [1e9, 1e300, f64::INFINITY] {
            assert_eq!(seconds(Some(long)), Some(365.0 * 86400.0));
        }
    }
}

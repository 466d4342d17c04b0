//! Inverse offers: they ask frameworks to leave an agent that is scheduled for maintenance, or whose tasks are to move.
//!
//! Mesos: a framework gets one for each such agent on which it has resources, used or offered, also while it suppresses
//! offers. After an answer it gets the next one when the answer's filter is over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{AgentId, FrameworkId, Instant, OfferId, Timestamp};
use wire::v1;
use wire::v1::allocator::inverse_offer_status::Status;

use super::drain::{drain_of, is_moving};
use crate::logic::effect::SchedulerEvent;
use crate::logic::offers;
use crate::logic::state::State;
use crate::logic::status::time_info;
use crate::logic::tables::{AgentFacts, DrainPhase, Framework};

/// Maximum number of inverse offers in one event.
const MAX_PER_EVENT: usize = 1000;

type Key = (FrameworkId, AgentId);

#[derive(Clone, Debug)]
pub struct InverseOffer {
    pub id: OfferId,
    pub framework: FrameworkId,
    pub agent: Arc<AgentFacts>,
    pub unavailability: v1::Unavailability,
    pub sent: Instant,
}

/// The inverse offers of one agent to one framework.
#[derive(Clone, Debug, Default)]
pub struct InverseOfferState {
    /// The last one, until it is answered or rescinded.
    pub(super) outstanding: Option<InverseOffer>,
    /// The subscription that got the last one. Mesos: inverse offers and their filters expire with it.
    generation: u64,
    /// Expiry of the filter of the last answer.
    refused_until: Instant,
    /// The last answer, with its time.
    pub answer: Option<(Status, Timestamp)>,
}

impl InverseOfferState {
    /// The inverse offer that the framework can answer now.
    pub fn held_by(&self, framework: &Framework) -> Option<&InverseOffer> {
        if self.is_current(framework) { self.outstanding.as_ref() } else { None }
    }

    /// Whether this row belongs to the framework's current subscription.
    fn is_current(&self, framework: &Framework) -> bool {
        framework.stream.is_some() && framework.generation == self.generation
    }
}

/// The time for which frameworks are asked to leave an agent. Mesos: not while it is disconnected or deactivated.
fn requested_absence(state: &State, agent: &AgentId) -> Option<v1::Unavailability> {
    if let Some(drain) = drain_of(state, agent).filter(|drain| drain.phase == DrainPhase::Moving) {
        // The clock may have been set back since the request.
        return Some(v1::Unavailability {
            start: time_info(drain.since.min(state.now.wall)),
            duration: None,
        });
    }
    state.unavailability_of(&state.agents.get(agent).filter(|row| row.is_active())?.facts)
}

/// Sends the inverse offers of these agents that are due, and rescinds those that are outdated.
pub(super) fn send<'a>(state: &mut State, agents: impl IntoIterator<Item = &'a AgentId>) {
    remove_outdated(state);
    let mut by_framework: BTreeMap<FrameworkId, Vec<InverseOffer>> = BTreeMap::new();
    for agent in agents {
        let Some(row) = state.agents.get(agent).cloned() else { continue };
        let Some(unavailability) = requested_absence(state, agent) else { continue };
        let offered = state.offers.on(&row).map(|offer| &offer.framework);
        let holding = row.holds.keys().map(|replica| &replica.framework);
        let frameworks: BTreeSet<FrameworkId> =
            row.used.keys().chain(offered).chain(holding).cloned().collect();
        for framework in frameworks {
            let key = (framework.clone(), agent.clone());
            let Some(generation) = generation_if_due(state, &key) else { continue };
            remove_outstanding(state, &key);

            let id = state.next_offer_id();
            let agent = row.facts.clone();
            let sent = state.now.instant;
            let offer = InverseOffer { id, framework: framework.clone(), agent, unavailability, sent };

            state.maintenance.queue.inverse_offers.insert(offer.id.clone(), key.1.clone());
            let table = &mut state.maintenance.inverse_offers;
            let answer = table.get(&key).and_then(|before| before.answer);
            let outstanding = Some(offer.clone());
            table.insert(key, InverseOfferState { outstanding, generation, refused_until: sent, answer });
            by_framework.entry(framework).or_default().push(offer);
        }
    }

    for (framework, offers) in by_framework {
        for batch in offers.chunks(MAX_PER_EVENT) {
            state.send_to_framework(&framework, SchedulerEvent::InverseOffers(batch.to_vec()));
        }
    }
}

/// The generation of the framework's subscription, if an inverse offer for this agent is due.
fn generation_if_due(state: &State, key: &Key) -> Option<u64> {
    let framework = state.frameworks.get(&key.0).filter(|framework| framework.stream.is_some())?;
    let last = state.maintenance.inverse_offers.get(key).filter(|last| last.is_current(framework));
    let is_due = last.is_none_or(|last| last.outstanding.is_none() && last.refused_until <= state.now);
    is_due.then_some(framework.generation)
}

/// Forgets removed frameworks, and rescinds inverse offers that have expired or whose agent is disconnected. Inverse
/// offers for tasks that must move don't expire, because their frameworks hold them while they move.
fn remove_outdated(state: &mut State) {
    // Iterates over a copy, since rows are removed on the way.
    let table = state.maintenance.inverse_offers.clone();
    for (key, row) in table.iter() {
        let (framework, agent) = key;
        if !state.frameworks.contains(framework) {
            remove(state, key);
        } else if let Some(offer) = &row.outstanding
            && !is_moving(state, agent)
        {
            let has_expired =
                state.settings.offer_timeout.is_some_and(|timeout| offer.sent + timeout <= state.now);
            if has_expired || state.agents.get(agent).is_none_or(|agent| !agent.is_active()) {
                rescind(state, key);
            }
        }
    }
}

/// Rescinds the inverse offers of an agent, and forgets their answers.
pub(super) fn withdraw(state: &mut State, agent: &AgentId) {
    // The table is ordered by framework, so this visits one row of each.
    let mut next_framework = state.maintenance.inverse_offers.keys().next().map(|key| key.0.clone());
    while let Some(framework) = next_framework {
        remove(state, &(framework.clone(), agent.clone()));
        // Appending NUL gives the smallest id that sorts after this framework's.
        let after = (FrameworkId::new(format!("{framework}\0")), AgentId::from(""));
        next_framework = state.maintenance.inverse_offers.range(after..).next().map(|(key, _)| key.0.clone());
    }
}

fn remove(state: &mut State, key: &Key) {
    rescind(state, key);
    state.maintenance.inverse_offers.remove(key);
}

/// Removes the outstanding inverse offer, and tells the framework if it still holds it. The row with its answer stays.
fn rescind(state: &mut State, key: &Key) {
    let was_held = is_held(state, key);
    let removed = remove_outstanding(state, key);
    if was_held && let Some(id) = removed {
        state.send_to_framework(&key.0, SchedulerEvent::RescindInverseOffer(id));
    }
}

fn is_held(state: &State, key: &Key) -> bool {
    let row_and_framework = state.maintenance.inverse_offers.get(key).zip(state.frameworks.get(&key.0));
    row_and_framework.is_some_and(|(row, framework)| row.held_by(framework).is_some())
}

/// Takes the outstanding inverse offer out of its row and the index, without telling the framework.
fn remove_outstanding(state: &mut State, key: &Key) -> Option<OfferId> {
    let offer = state.maintenance.inverse_offers.get_mut(key)?.outstanding.take()?;
    state.maintenance.queue.inverse_offers.remove(&offer.id);
    Some(offer.id)
}

/// Executes ACCEPT_INVERSE_OFFERS or DECLINE_INVERSE_OFFERS. Mesos: unknown ids are ignored, and the answer has no effect
/// but on the maintenance status.
pub(in crate::logic) fn answer_inverse_offers(
    state: &mut State,
    framework: &FrameworkId,
    ids: &[OfferId],
    status: Status,
    refuse_seconds: Option<f64>,
) {
    let now = state.now;
    for id in ids {
        let Some(agent) = state.maintenance.queue.inverse_offers.get(id) else { continue };
        let key = (framework.clone(), agent.clone());
        let outstanding = state.maintenance.inverse_offers.get(&key).and_then(|row| row.outstanding.as_ref());
        if outstanding.is_none_or(|offer| offer.id != *id) || !is_held(state, &key) {
            continue;
        }
        remove_outstanding(state, &key);
        if let Some(row) = state.maintenance.inverse_offers.get_mut(&key) {
            row.answer = Some((status, now.wall));
            row.refused_until = now + offers::refusal(refuse_seconds).unwrap_or_default();
        }
    }
}

/// Removes the filters of a framework's answers. Mesos: each REVIVE does that, whatever its roles.
pub(in crate::logic) fn revive_inverse_offers(state: &mut State, framework: &FrameworkId) {
    let table = &mut state.maintenance.inverse_offers;
    // Keys are (framework, agent), and the empty agent id sorts first.
    let framework_rows =
        table.range((framework.clone(), AgentId::from(""))..).take_while(|(key, _)| key.0 == *framework);
    let refused = framework_rows.filter(|(_, row)| row.refused_until > state.now).map(|(key, _)| key.clone());
    for key in refused.collect::<Vec<_>>() {
        if let Some(row) = table.get_mut(&key) {
            row.refused_until = state.now.instant;
        }
    }
}

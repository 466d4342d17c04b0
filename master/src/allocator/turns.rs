//! Round-robin access of teams to an agent.
//!
//! DRF serves the smallest share first, so a framework that uses nothing could get an agent back each time it returns
//! it, and starve all others. So after an offer its team yields: for a time it is asked last for that agent. The time
//! grows with the number of offers and with how long they were held, so a team that answers promptly hardly notices.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{AgentId, Instant, Role};

use super::Allocator;
use super::accounts::AgentSlot;

/// How long a team yields for each offer, and again for each second that it holds one.
const YIELD_SECS: u32 = 3;
/// Maximum time for which a team yields after its last offer.
const MAX_YIELD: Duration = Duration::from_secs(60);

/// For each agent, the time until which each team yields. A team is a top-level role.
#[derive(Clone, Debug, Default)]
pub(super) struct Turns(BTreeMap<AgentSlot, BTreeMap<Role, Instant>>);

impl Turns {
    pub(super) fn count_offer(&mut self, agent: AgentSlot, team: &Role, now: Instant) {
        // Each offer counts like holding one for a second.
        self.count(agent, team, Duration::from_secs(1), now);
    }

    /// Extends the time for which a team yields on an agent, in proportion to how long it `held` an offer.
    fn count(&mut self, agent: AgentSlot, team: &Role, held: Duration, now: Instant) {
        let teams = self.0.entry(agent).or_default();
        teams.retain(|_, until| *until > now);
        let until = teams.entry(team.clone()).or_insert(now);
        *until = (*until + held.min(MAX_YIELD) * YIELD_SECS).min(now + MAX_YIELD);
    }

    /// Until when a team is asked last for an agent; none if it isn't.
    pub(super) fn yields_until(&self, agent: AgentSlot, team: &Role, now: Instant) -> Option<Instant> {
        self.0.get(&agent)?.get(team).copied().filter(|until| *until > now)
    }
}

impl Allocator {
    /// Counts the time for which a framework that takes turns has held an offer.
    pub fn count_held_offer(&mut self, agent: &AgentId, role: &Role, since: Instant, now: Instant) {
        if let Some(agent) = self.agents.ids.get(agent) {
            self.turns.count(*agent, &team_of(role), now.since(since), now);
        }
    }
}

/// The top-level role that contains a role.
pub fn team_of(role: &Role) -> Role {
    std::iter::successors(Some(role.clone()), Role::parent).last().unwrap_or_else(|| role.clone())
}

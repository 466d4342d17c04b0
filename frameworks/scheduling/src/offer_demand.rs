//! Decides when to request offers from the master: REVIVE when more are needed, SUPPRESS when none are.

use std::time::Duration;

use model::Instant;

use crate::Effect;

/// The minimum average interval between two REVIVE calls.
const MIN_REVIVE_INTERVAL: Duration = Duration::from_secs(1);
/// How far a burst may get ahead of that average, so that apps that start after each other don't wait.
const MAX_BURST: Duration = Duration::from_secs(100);
/// The minimum interval in a burst, and while a scheduler searches the agents one by one.
const MIN_SEARCH_INTERVAL: Duration = Duration::from_millis(40);

/// A scheduler's need for offers during a session with the master.
#[derive(Clone, Copy, Debug, Default)]
pub struct OfferDemand {
    /// Whether demand has increased since the last REVIVE.
    has_increased: bool,
    /// Whether the next REVIVE is for the offer of another agent.
    is_searching: bool,
    last_revive: Instant,
    /// When the revives so far would have been sent at the average rate; `None` before the first of a session.
    paced_until: Option<Instant>,
    is_suppressed: bool,
}

impl OfferDemand {
    /// A new session begins. The master then offers everything, as after a REVIVE, but may still receive a SUPPRESS
    /// that was sent before.
    pub fn new(now: Instant) -> OfferDemand {
        OfferDemand { has_increased: true, last_revive: now, ..OfferDemand::default() }
    }

    /// Requests offers again, also those that were declined.
    pub fn increase(&mut self) {
        self.has_increased = true;
    }

    /// Requests the offer of another agent soon. A role with a quota limit may get only one agent at a time, a random one
    /// after each REVIVE.
    pub fn search(&mut self) {
        self.has_increased = true;
        self.is_searching = true;
    }

    /// Whether no offers were requested since the last SUPPRESS.
    pub fn is_suppressed(&self) -> bool {
        self.is_suppressed
    }

    /// Requests or suppresses offers if necessary. Returns when to try again if it is too early for a REVIVE.
    pub fn update<L, R, A, N>(
        &mut self,
        now: Instant,
        needs_offers: bool,
        out: &mut Vec<Effect<L, R, A, N>>,
    ) -> Option<Instant> {
        if !needs_offers {
            if !std::mem::replace(&mut self.is_suppressed, true) {
                out.push(Effect::Suppress);
            }
            return None;
        }
        if !(self.has_increased || self.is_suppressed) {
            return None;
        }

        // Rate limit: `lead` is how far the revives so far are ahead of the average rate.
        let lead = self.paced_until.map(|until| until.since(now).min(MAX_BURST));
        let is_fast = self.is_searching || lead.is_some_and(|lead| lead < MAX_BURST);
        let when = self.last_revive + if is_fast { MIN_SEARCH_INTERVAL } else { MIN_REVIVE_INTERVAL };
        if now < when {
            return Some(when);
        }

        let paced_until = Some(now + lead.unwrap_or_default() + MIN_REVIVE_INTERVAL);
        *self = OfferDemand { last_revive: now, paced_until, ..OfferDemand::default() };
        out.push(Effect::Revive);
        None
    }
}

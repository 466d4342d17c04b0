//! Spreads instances across agents when their role has a quota limit.
//!
//! Offers count against the limit, so the first agent of a round usually uses it up, and there is no other offer to
//! compare with. Marathon compares with the agents that it knows instead, and asks for another offer if one is better.

use std::sync::Arc;
use std::time::Duration;

use api::PathId;
use model::{Instant, Moment};

use super::constraints::Spread;
use super::event::Agent;
use super::roles::limited_role;
use super::spec::Spec;
use super::state::{PendingLaunch, State, instances_of};

/// How long an app expects agents that were never offered.
const EXPLORATION_TIME: Duration = Duration::from_secs(1);
/// Time without a launch after which any offer is accepted: better agents may be full.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);

/// An app's search for the agents with the fewest of its instances.
pub(super) struct AgentSearch {
    /// Known agents that are large enough.
    agents: Vec<Arc<Agent>>,
    /// Maximum number of instances on one agent.
    share: u32,
    is_exploring: bool,
}

impl AgentSearch {
    /// Whether the next instance should wait for another agent than this one.
    pub(super) fn skips(&self, spec: &Spec, spread: &Spread, agent: &Agent) -> bool {
        let sharing = spread.sharing(spec, agent);
        let on_agent = spread.current_on(agent);
        if self.is_exploring {
            return sharing > 0 || on_agent > 0;
        }
        let is_better = |other: &Arc<Agent>| {
            let other_sharing = spread.sharing(spec, other);
            let has_fewer =
                other_sharing == sharing && on_agent >= self.share && spread.current_on(other) < on_agent;
            (other_sharing < sharing || has_fewer) && spread.mismatch(spec, other).is_none()
        };
        self.agents.iter().any(is_better)
    }
}

impl State {
    /// The search of an app whose role or a parent of it has a limit; `None` for other apps, and after the timeout.
    pub(super) fn agent_search(
        &self,
        now: Moment,
        id: &PathId,
        launch: &PendingLaunch,
    ) -> Option<AgentSearch> {
        let spec = &*launch.goal.spec;
        limited_role(&self.quotas, self.settings.role_of(spec))?;
        let app = self.apps.get(id)?;
        let since = launch.search_start(app);
        let launches = instances_of(&self.instances, id).map(|(_, instance)| instance.launched_at);
        if now >= launches.fold(since, Instant::max) + SEARCH_TIMEOUT {
            return None;
        }
        let fitting =
            self.last_offers.values().filter(|last| last.unfit(now, &self.settings, spec).is_none());
        let agents: Vec<_> = fitting.map(|last| last.offer.agent.clone()).collect();
        let share = launch.goal.count.number()?.div_ceil(u32::try_from(agents.len()).ok()?.max(1));
        // Launches beside drains follow one that has explored.
        let is_exploring = app.missing.is_some() && now < since + EXPLORATION_TIME;
        Some(AgentSearch { agents, share, is_exploring })
    }
}

//! Sums the disk space that each team uses on all agents, so that each agent can enforce the team's disk quota.
//!
//! Nothing here is in the registry: agents repeat their reports every few seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{AgentId, Instant, Role};
use wire::link::{TeamDiskQuota, TeamDiskQuotas, TeamDiskUsage};

use super::ids::LinkId;
use super::state::State;

/// Interval at which the reports of removed agents are dropped.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of teams that are read from one report.
const MAX_TEAMS: usize = 10_000;

#[derive(Clone, Debug, Default)]
pub(super) struct TeamDisk {
    reports: BTreeMap<AgentId, BTreeMap<String, u64>>,
    totals: BTreeMap<String, u64>,
    next_prune: Instant,
}

impl TeamDisk {
    /// Drops an agent's report, and subtracts it from the totals.
    fn remove(&mut self, agent: &AgentId) {
        for (team, bytes) in self.reports.remove(agent).unwrap_or_default() {
            let rest = self.totals.remove(&team).unwrap_or(0).saturating_sub(bytes);
            if rest > 0 {
                self.totals.insert(team, rest);
            }
        }
    }

    /// Replaces an agent's report. Returns what its teams use on the other agents.
    fn replace(&mut self, agent: &AgentId, report: BTreeMap<String, u64>) -> BTreeMap<String, u64> {
        self.remove(agent);
        let mut elsewhere = BTreeMap::new();
        for (team, bytes) in &report {
            let total = self.totals.entry(team.clone()).or_default();
            elsewhere.insert(team.clone(), *total);
            *total = total.saturating_add(*bytes);
        }
        self.reports.insert(agent.clone(), report);
        elsewhere
    }
}

impl State {
    /// The bytes that each team stores on all agents.
    pub fn stored_by_team(&self) -> BTreeMap<String, u64> {
        self.team_disk.totals.clone()
    }
}

/// Stores a report, and answers with the quotas of its teams.
pub(super) fn on_usage(state: &mut State, link: LinkId, usage: TeamDiskUsage) {
    let Some(agent) = state.agents.on_link(link).cloned() else { return };
    if state.now >= state.team_disk.next_prune {
        state.team_disk.next_prune = state.now + PRUNE_INTERVAL;
        let removed = state.team_disk.reports.keys().filter(|agent| !state.agents.contains(*agent));
        for agent in removed.cloned().collect::<Vec<_>>() {
            state.team_disk.remove(&agent);
        }
    }
    let elsewhere = state.team_disk.replace(&agent, usage.bytes.into_iter().take(MAX_TEAMS).collect());
    let teams = elsewhere.into_iter().map(|(team, used_elsewhere)| {
        let limit = limit_of(&state.roles.stored, &team);
        (team, TeamDiskQuota { limit, used_elsewhere })
    });
    let quotas = TeamDiskQuotas { teams: teams.collect() };
    state.send_to_agent(&agent, quotas);
}

/// The disk limit of a role in bytes.
pub(super) fn limit_of(roles: &model::CowMap<Role, super::RoleConfig>, role: &str) -> Option<u64> {
    let quota = roles.get(&Role::new(role).ok()?)?.quota.as_ref()?;
    // Converts thousandths of a megabyte to bytes. An unlimited amount overflows `u64`, which gives `None`.
    u64::try_from(i128::from(quota.quantities().limit.get("disk").millis()) * (1 << 20) / 1000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_learns_what_its_teams_use_on_other_agents() {
        let mut disk = TeamDisk::default();
        let mut report = |agent: &str, bytes| {
            disk.replace(&AgentId::new(agent), [("shop".to_owned(), bytes)].into())["shop"]
        };
        assert_eq!([report("a", 5), report("b", 7), report("a", 1), report("c", 0)], [0, 5, 7, 8]);
        for agent in ["a", "b", "c"] {
            disk.remove(&AgentId::new(agent));
        }
        assert!(disk.totals.is_empty());
    }
}

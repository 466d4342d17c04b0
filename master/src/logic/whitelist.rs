//! `--whitelist`: the hosts whose agents are offered. Mesos: other agents register, and keep their tasks and offers.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::AgentId;

use super::state::State;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Whitelist {
    /// Host names in lower case. `None` allows all.
    hosts: Option<Arc<BTreeSet<String>>>,
}

impl Whitelist {
    /// Mesos: an empty list allows no host.
    pub fn of<'a>(hosts: impl IntoIterator<Item = &'a str>) -> Whitelist {
        let hosts = hosts.into_iter().map(str::trim).filter(|host| !host.is_empty());
        Whitelist { hosts: Some(Arc::new(hosts.map(str::to_lowercase).collect())) }
    }

    fn allows(&self, host: &str) -> bool {
        self.hosts.as_ref().is_none_or(|hosts| hosts.contains(&host.to_lowercase()))
    }
}

pub(super) fn on_changed(state: &mut State, whitelist: Whitelist) {
    state.whitelist = whitelist;
    for agent in Vec::from_iter(state.agents.keys().cloned()) {
        apply_to(state, &agent);
    }
}

/// Records in an agent's row whether the list lacks its host.
pub(super) fn apply_to(state: &mut State, agent: &AgentId) {
    let Some(row) = state.agents.get(agent) else { return };
    let is_listed = state.whitelist.allows(&row.facts.info.hostname);
    if is_listed == row.unlisted_since.is_none() {
        return;
    }

    let since = if is_listed { None } else { Some(state.now.wall) };
    state.agents.update(agent, |row| row.unlisted_since = since);
    state.changed_agents.insert(agent.clone());
    state.allocator.request_round();
}

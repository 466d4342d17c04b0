//! The agents of the cluster with their named volumes and settings.

use std::path::Path;

use client::{Agent, AgentFlags, AgentList, AgentSettings, Master};
use futures_util::future::join_all;
use serde_json::Value;

use super::MAX_PARALLEL;
use crate::volume::named::Records;

#[derive(Clone, Debug, Default)]
pub(super) struct AgentState {
    pub agent: Agent,
    /// The paths of its named volumes; `None` if it is unreachable.
    pub volumes: Option<Vec<String>>,
    /// `None` if it is unreachable, or the user may not view its flags.
    pub settings: Option<AgentSettings>,
}

impl AgentState {
    pub fn has_volume(&self, path: &str) -> bool {
        self.volumes.iter().flatten().any(|own| own == path)
    }

    pub fn attribute(&self, name: &str) -> Option<String> {
        self.agent.attributes.get(name).map(|value| match value {
            Value::String(text) => text.clone(),
            Value::Number(number) => command_line::print::plain(number.as_f64().unwrap_or_default()),
            other => other.to_string(),
        })
    }

    /// Whether tasks may mount this path of the host; `None` if that is unknown.
    pub fn allows_host_path(&self, path: &str) -> Option<bool> {
        let mut dirs = self.settings.as_ref()?.host_path_volume_dirs.split(',').map(str::trim);
        Some(dirs.any(|dir| !dir.is_empty() && Path::new(path).starts_with(dir)))
    }

    /// Whether its containers get the cluster's DNS; `None` if that is unknown.
    pub fn has_dns(&self) -> Option<bool> {
        let settings = self.settings.as_ref()?;
        Some(!settings.dns.is_empty() || !settings.default_container_dns.is_empty())
    }
}

/// All agents, including unreachable ones.
pub(super) async fn fetch(master: &Master, records: &Records) -> anyhow::Result<Vec<AgentState>> {
    let AgentList { slaves, recovered_slaves, lost_slaves } = master.get("/slaves").await?;
    let mut all = Vec::new();
    for agents in slaves.chunks(MAX_PARALLEL) {
        all.extend(join_all(agents.iter().map(|agent| ask(master, agent, records))).await);
    }
    let away = recovered_slaves.into_iter().chain(lost_slaves);
    all.extend(away.map(|agent| AgentState { agent, ..AgentState::default() }));
    Ok(all)
}

async fn ask(master: &Master, agent: &Agent, records: &Records) -> AgentState {
    let mut state = AgentState { agent: agent.clone(), ..AgentState::default() };
    let is_connected = (agent.active || agent.deactivated) && !records.list.down.contains(&agent.id);
    let Some(client) = master.client_for(agent).ok().filter(|_| is_connected) else { return state };
    let own = records.all().filter(|record| record.agent_id == agent.id && !record.is_lost());
    state.volumes = Some(own.map(|record| record.path.clone()).collect());
    state.settings = client.get::<AgentFlags>("/flags").await.ok().map(|answer| answer.flags);
    state
}

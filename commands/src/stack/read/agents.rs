//! The agents of the cluster with their named volumes and settings.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use api::definition::Definition;
use client::{Agent, AgentFlags, AgentList, AgentSettings, App, Master};
use command_line::print::{self, visible};
use futures_util::future::{join, join_all};
use model::services::PortReport;
use model::volumes::VolumeList;

use crate::stack::MAX_PARALLEL;
use crate::volume::named::Records;

/// How often the master is asked about an agent that doesn't respond.
const SILENCE_INTERVAL: Duration = Duration::from_secs(3);
/// After how many such intervals its instances count as down.
const MAX_SILENT_INTERVALS: usize = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct AgentState {
    pub agent: Agent,
    /// The paths of its named volumes; `None` if it is unreachable.
    pub volumes: Option<Vec<String>>,
    /// `None` if it is unreachable, or the user may not view its flags.
    pub settings: Option<AgentSettings>,
    /// Whether it or its master is too old for published ports.
    pub is_old: bool,
    /// See [`PortReport::platform`]; `None` if it is unreachable.
    pub platform: Option<String>,
    /// See [`PortReport::keeps_files`]; `None` if it is unreachable.
    pub keeps_files: Option<bool>,
    /// Why it doesn't separate services by their networks; `None` if it does, or is unreachable.
    pub separation_problem: Option<String>,
    /// See [`PortReport::mounts_subpaths`]; `None` if it is unreachable.
    pub mounts_subpaths: Option<bool>,
    /// See [`PortReport::creates_dockerenv`]; `None` if it is unreachable.
    pub creates_dockerenv: Option<bool>,
}

impl AgentState {
    pub fn has_volume(&self, path: &str) -> bool {
        self.volumes.iter().flatten().any(|volume| volume == path)
    }

    /// Whether tasks may mount this path of the host; `None` if that is unknown.
    pub fn allows_host_path(&self, path: &str) -> Option<bool> {
        let mut dirs = self.settings.as_ref()?.host_path_volume_dirs.split(',').map(str::trim);
        Some(
            self.settings.as_ref()?.host_access.contains("paths")
                || dirs.any(|dir| !dir.is_empty() && Path::new(path).starts_with(dir)),
        )
    }

    /// Whether its containers get the cluster's DNS; `None` if that is unknown.
    pub fn has_dns(&self) -> Option<bool> {
        let settings = self.settings.as_ref()?;
        Some(!settings.dns.is_empty() || !settings.default_container_dns.is_empty())
    }
}

/// All agents, including unreachable ones.
pub(crate) async fn fetch(master: &Master, records: &Records) -> anyhow::Result<Vec<AgentState>> {
    let AgentList { slaves, recovered_slaves, lost_slaves } = master.get("/slaves").await?;
    let mut states = Vec::new();
    for agents in slaves.chunks(MAX_PARALLEL) {
        states.extend(join_all(agents.iter().map(|agent| ask(master, agent, records))).await);
    }
    let away = recovered_slaves.into_iter().chain(lost_slaves);
    states.extend(away.map(|agent| AgentState { agent, ..AgentState::default() }));
    Ok(states)
}

/// The agents that don't respond, by id; none if the master doesn't list them.
pub(crate) async fn silent_agents(master: &Master) -> BTreeMap<String, Agent> {
    // `down` decides, not the agent's `problem`, which may also be one that a responsive agent reports itself.
    let VolumeList { down, .. } = master.get("/volumes").await.unwrap_or_default();
    if down.is_empty() {
        return BTreeMap::new();
    }
    let list: AgentList = master.get("/slaves").await.unwrap_or_default();
    let agents = list.slaves.into_iter().chain(list.recovered_slaves).chain(list.lost_slaves);
    agents.filter(|agent| down.contains(&agent.id)).map(|agent| (agent.id.clone(), agent)).collect()
}

/// Collects an agent's volumes, flags and port report. The fields stay `None` if it is disconnected or goes down.
async fn ask(master: &Master, agent: &Agent, records: &Records) -> AgentState {
    let mut state = AgentState { agent: agent.clone(), ..AgentState::default() };
    let is_connected = (agent.active || agent.deactivated) && !records.list.down.contains(&agent.id);
    if !is_connected {
        return state;
    }
    let Ok(client) = master.client_for(agent) else { return state };

    let agent_records = records.all().filter(|record| record.agent_id == agent.id && !record.is_lost());
    state.volumes = Some(agent_records.map(|record| record.path.clone()).collect());
    let (flags, ports) = tokio::select! {
        both = join(client.get::<AgentFlags>("/flags"), client.get::<PortReport>("/ports")) => both,
        () = Box::pin(wait_until_down(master, agent)) => return AgentState { volumes: None, ..state },
    };

    state.settings = flags.ok().map(|answer| answer.flags);
    state.platform = ports.as_ref().ok().map(|report| report.platform.clone());
    state.is_old =
        matches!(ports, Err(client::Error::Refused { status, .. }) if status == http::StatusCode::NOT_FOUND);
    state.mounts_subpaths =
        ports.as_ref().ok().map(|report| report.mounts_subpaths).or(state.is_old.then_some(false));
    state.creates_dockerenv =
        ports.as_ref().ok().map(|report| report.creates_dockerenv).or(state.is_old.then_some(false));
    state.separation_problem = match &ports {
        Ok(report) if report.separates_networks => None,
        Ok(report) if !report.separation_problem.is_empty() => Some(report.separation_problem.clone()),
        Err(_) if !state.is_old => None,
        _ => Some("it or its master is too old; upgrade them".to_owned()),
    };
    state.keeps_files = ports.map(|report| report.keeps_files).ok().or(state.is_old.then_some(false));
    state
}

/// The ids of the agents that the master doesn't hear from. Empty if the master is too old to report them.
async fn list_down(master: &Master) -> Vec<String> {
    master.get::<VolumeList>("/volumes?path=/").await.into_iter().flat_map(|list| list.down).collect()
}

/// Returns once the master lists the agent as down. The master notices a dead host long before a request to it times out.
async fn wait_until_down(master: &Master, agent: &Agent) {
    tokio::time::sleep(SILENCE_INTERVAL).await;
    print::note(format_args!("tepui: waiting for the agent {}", visible(&agent.hostname)));
    while !list_down(master).await.contains(&agent.id) {
        tokio::time::sleep(SILENCE_INTERVAL).await;
    }
}

/// Fails if an instance is on an agent that stays silent, or if one of the apps that are `starting` can run only there.
/// Marathon lists such an instance as running until the agent is declared lost.
pub(crate) async fn require_responsive(
    master: &Master,
    apps: &[App],
    starting: &[Definition],
) -> anyhow::Result<()> {
    for round in 0.. {
        if list_down(master).await.is_empty() {
            break;
        }
        let volumes: VolumeList = master.get("/volumes").await.unwrap_or_default();
        let list: AgentList = master.get("/slaves").await.unwrap_or_default();
        let agents = [list.slaves, list.recovered_slaves, list.lost_slaves].concat();
        let Some(text) = find_silent_agent(apps, starting, &agents, &volumes) else { break };
        anyhow::ensure!(round < MAX_SILENT_INTERVALS, "{text}; see `tepui status`");
        if round == 0 {
            print::note(format_args!("{text}; waiting"));
        }
        tokio::time::sleep(SILENCE_INTERVAL).await;
    }
    Ok(())
}

/// Names the first app that depends on an agent that is down, and that agent.
fn find_silent_agent(
    apps: &[App],
    starting: &[Definition],
    agents: &[Agent],
    volumes: &VolumeList,
) -> Option<String> {
    let describe = |id: &str, host: &str| visible(&format!("{id}: its agent {host} doesn't answer"));
    for app in apps {
        if let Some(task) =
            app.tasks.iter().find(|task| task.is_running() && volumes.down.contains(&task.slave_id))
        {
            return Some(describe(&app.id, &task.host));
        }
    }

    for app in starting {
        if let Some(host) = app.pinned_host() {
            // A host that has registered again is also listed under its former id.
            let host_agents: Vec<&Agent> = agents.iter().filter(|agent| agent.hostname == host).collect();
            if !host_agents.is_empty() && host_agents.iter().all(|agent| volumes.down.contains(&agent.id)) {
                return Some(describe(app.id(), host));
            }
        }

        for path in app.named_volumes() {
            let records = volumes.volumes.iter().map(|listed| &listed.record);
            let copies: Vec<_> = records.filter(|copy| copy.path == path && !copy.is_lost()).collect();
            if let Some(first) = copies.first()
                && copies.iter().all(|copy| volumes.down.contains(&copy.agent_id))
            {
                return Some(describe(app.id(), &first.host));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn silent_agent_is_named_for_running_and_pinned_apps() {
        let volumes = VolumeList { down: ["lost".to_owned()].into(), ..VolumeList::default() };
        let agents: Vec<Agent> =
            view(&json!([{"id": "lost", "hostname": "a1"}, {"id": "new", "hostname": "a1"}]));
        let expected = Some("/web: its agent a1 doesn't answer".to_owned());
        let app = |state: &str| -> [App; 1] {
            [view(&json!({"id": "/web", "tasks": [{"slaveId": "lost", "host": "a1", "state": state}]}))]
        };
        assert_eq!(find_silent_agent(&app("TASK_RUNNING"), &[], &agents, &volumes), expected);
        assert_eq!(find_silent_agent(&app("TASK_UNREACHABLE"), &[], &agents, &volumes), None);
        let pinned = [Definition::of_app(&json!({"id": "/web", "constraints": [["hostname", "IS", "a1"]]}))];
        assert_eq!(find_silent_agent(&[], &pinned, &agents[..1], &volumes), expected);
        assert_eq!(find_silent_agent(&[], &pinned, &agents, &volumes), None);
    }
}

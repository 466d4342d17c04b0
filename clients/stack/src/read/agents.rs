//! Asks the agents. One that fails must not block a deploy, which may be the way around it. So a warning says what is
//! unknown, and the plan is made without its answer.

use std::collections::BTreeMap;
use std::time::Duration;

use client::text::visible;
use client::{Agent, AgentClient, AgentFlags, AgentList, Master, Optional as _, decoration};
use futures_util::future::{join, join_all};
use model::services::PortReport;
use model::volumes::VolumeList;

use crate::MAX_PARALLEL;
use crate::logic::planner::agents::AgentState;
use crate::logic::volumes::records::Records;
use crate::progress::{self, warn};

/// How often the master is asked about an agent that doesn't respond.
const SILENCE_INTERVAL: Duration = Duration::from_secs(3);

/// All agents, including unreachable ones.
pub async fn fetch(master: &Master, records: &Records) -> anyhow::Result<Vec<AgentState>> {
    let AgentList { slaves, recovered_slaves, lost_slaves } = master.get("/slaves").await?;
    let mut states: Vec<AgentState> =
        slaves.into_iter().map(|agent| AgentState { agent, ..AgentState::default() }).collect();

    let mut failures = Vec::new();
    for batch in states.chunks_mut(MAX_PARALLEL) {
        let results = join_all(batch.iter_mut().map(|state| inspect(master, state, records))).await;
        for (state, result) in batch.iter().zip(results) {
            if let Err(error) = result {
                failures.push((state.agent.hostname.clone(), error));
            }
        }
    }
    warn_unknown("settings and ports", &failures);

    let away = recovered_slaves.into_iter().chain(lost_slaves);
    states.extend(away.map(|agent| AgentState { agent, ..AgentState::default() }));
    Ok(states)
}

/// Fills in an agent's volumes, flags and features. They stay unknown if it is disconnected or goes down.
async fn inspect(master: &Master, state: &mut AgentState, records: &Records) -> client::Result<()> {
    let agent = &state.agent;
    let is_connected = (agent.active || agent.deactivated) && !records.list.down.contains(&agent.id);
    if !is_connected {
        return Ok(());
    }

    let client = master.client_for(agent)?;
    let (flags, ports) = tokio::select! {
        both = join(client.get::<AgentFlags>("/flags"), client.get::<PortReport>("/ports")) => both,
        () = Box::pin(wait_until_down(master, agent)) => return Ok(()),
    };

    let agent_records = records.all().filter(|record| record.agent_id == agent.id && !record.is_lost());
    state.volumes = Some(agent_records.map(|record| record.path.clone()).collect());

    // Each answer counts even if the other request has failed.
    let features = ports.map(|report| state.learn_features(report));
    state.settings = flags.if_available()?.map(|answer| answer.flags);
    features.if_available().map(drop)
}

/// Asks the agents about a `subject` in parallel. Returns the answers of those that may and can give one.
pub(super) async fn ask_each<'a, T, F: Future<Output = client::Result<T>>>(
    master: &Master,
    agents: impl IntoIterator<Item = &'a AgentState>,
    subject: &str,
    ask: impl Fn(&'a Agent, AgentClient) -> F,
) -> Vec<(&'a Agent, T)> {
    let agents: Vec<&Agent> =
        agents.into_iter().filter(|state| state.has_answered()).map(|state| &state.agent).collect();
    let ask = &ask;

    let mut answers = Vec::new();
    let mut failures = Vec::new();
    for batch in agents.chunks(MAX_PARALLEL) {
        let requests = batch.iter().map(|&agent| async move { ask(agent, master.client_for(agent)?).await });
        for (&agent, result) in batch.iter().zip(join_all(requests).await) {
            match result.if_available() {
                Ok(Some(answer)) => answers.push((agent, answer)),
                Ok(None) => {}
                Err(error) => failures.push((agent.hostname.clone(), error)),
            }
        }
    }

    warn_unknown(subject, &failures);
    answers
}

/// Prints one line, however many hosts have failed.
fn warn_unknown(subject: &str, failures: &[(String, client::Error)]) {
    let Some(((host, error), others)) = failures.split_first() else { return };
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    warn(format_args!("the {subject} of the agent {host}{more} are unknown: {}", model::error_chain(error)));
}

/// The registered, recovered and lost agents.
async fn list_all(master: &Master) -> client::Result<Vec<Agent>> {
    let list: AgentList = master.get("/slaves").await?;
    Ok([list.slaves, list.recovered_slaves, list.lost_slaves].concat())
}

/// The ids of the agents that the master doesn't hear from. Empty under Mesos, which doesn't report them.
pub(super) async fn list_down(master: &Master) -> client::Result<Vec<String>> {
    let list = master.get::<VolumeList>("/volumes?path=/").await.if_available()?;
    Ok(list.into_iter().flat_map(|list| list.down).collect())
}

/// The agents that don't respond, by id.
pub async fn silent_agents(master: &Master) -> client::Result<BTreeMap<String, Agent>> {
    // The master's list decides, not the agent's `problem`, which may also be one that a responsive agent reports itself.
    let down = list_down(master).await?;
    if down.is_empty() {
        return Ok(BTreeMap::new());
    }

    let agents = list_all(master).await?.into_iter();
    Ok(agents.filter(|agent| down.contains(&agent.id)).map(|agent| (agent.id.clone(), agent)).collect())
}

/// Returns once the master lists the agent as down. The master notices a dead host long before a request to it times out.
async fn wait_until_down(master: &Master, agent: &Agent) {
    tokio::time::sleep(SILENCE_INTERVAL).await;
    progress::note(format_args!("tepui: waiting for the agent {}", visible(&agent.hostname)));
    while !decoration(list_down(master).await).is_some_and(|down| down.contains(&agent.id)) {
        tokio::time::sleep(SILENCE_INTERVAL).await;
    }
}

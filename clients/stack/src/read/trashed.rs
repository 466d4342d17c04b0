//! Reads the agents' trash.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::anyhow;
use client::text::visible;
use client::{Agent, AgentClient, Master, Optional as _, Trash};
use futures_util::future::join_all;
use model::volumes::VolumeList;
use tokio::time::timeout;

use super::named_volumes::MAX_PARALLEL;
use crate::logic::volumes::records::TrashedCopy;
use crate::progress::{self, warn_if_unknown};

/// A host may have failed before the master has noticed it.
const TRASH_TIMEOUT: Duration = Duration::from_secs(5);

/// The records in an agent's trash. One of Mesos has none.
pub async fn fetch_trash(agent: &AgentClient) -> anyhow::Result<Trash> {
    Ok(agent.get("/trash").await.if_supported()?.unwrap_or_default())
}

/// Fetches the trash of the agents that are up, with a note for each that doesn't answer.
pub async fn fetch_all(master: &Master, list: &VolumeList) -> anyhow::Result<Vec<(Agent, Trash)>> {
    let mut agents = master.agents().await?;
    // Reports may be some seconds old, so they are relied on only where asking all agents would take long.
    let asks_all = agents.len() <= MAX_PARALLEL;
    agents
        .retain(|agent| !list.down.contains(&agent.id) && (asks_all || list.with_trash.contains(&agent.id)));

    let mut found = Vec::new();
    for agents in agents.chunks(MAX_PARALLEL) {
        let clients = agents.iter().map(|agent| master.client_for(agent)).collect::<Result<Vec<_>, _>>()?;
        let answers =
            join_all(clients.iter().map(|client| timeout(TRASH_TIMEOUT, fetch_trash(client)))).await;

        for (agent, answer) in agents.iter().zip(answers) {
            match answer.unwrap_or_else(|_| Err(anyhow!("the agent doesn't answer"))) {
                Ok(trash) => found.push((agent.clone(), trash)),
                Err(error) => {
                    progress::note(visible(&format!(
                        "failed to list the trash on {}: {error:#}",
                        agent.hostname
                    )));
                }
            }
        }
    }
    Ok(found)
}

/// The copy of each of these volumes that went to the trash last. Agents that don't answer are left out.
pub async fn find_last(
    master: &Master,
    list: &VolumeList,
    paths: &BTreeSet<String>,
) -> BTreeMap<String, TrashedCopy> {
    if paths.is_empty() || list.with_trash.is_empty() {
        return BTreeMap::new();
    }
    let found = warn_if_unknown("the volumes in the trash", Box::pin(fetch_all(master, list)).await);

    let mut entries = Vec::new();
    for (agent, trash) in found.unwrap_or_default() {
        entries.extend(trash.volumes.into_iter().map(|entry| (entry, agent.hostname.clone())));
    }
    entries.retain(|(entry, _)| entry.is_named && !entry.is_restored && paths.contains(&entry.volume));
    // A deleted copy outranks a replaced one, which may reach the trash long after its last use.
    entries.sort_by(|(a, _), (b, _)| {
        let by_time = a.destroyed.unwrap_or_default().total_cmp(&b.destroyed.unwrap_or_default());
        b.is_kept.cmp(&a.is_kept).then(by_time)
    });

    entries.into_iter().map(|(entry, host)| (entry.volume, TrashedCopy { id: entry.id, host })).collect()
}

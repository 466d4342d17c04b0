//! Reads the records of named volumes from the master, or from the agents if it is too old to keep them.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use client::{Agent, AgentList, Master, NamedVolumes, parse};
use futures_util::future::join_all;
use http::StatusCode;
use http_client::HttpRequest;
use model::volumes::{ListedVolume, Presence, VolumeList, VolumeRecord};
use ring::digest::{SHA256, digest};
use tokio::time::{Instant, sleep};
use wire::query::encode;

use crate::logic::volumes::records::Records;
use crate::progress::warn_if_unknown;

/// Maximum number of agents whose volumes are listed in parallel.
pub const MAX_PARALLEL: usize = 64;
/// How long a command waits for an agent's next report to the master.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Records {
    /// Fetches the records, waiting briefly for connected agents that haven't reported yet. Falls back to asking the agents.
    pub async fn fetch(master: &Master) -> anyhow::Result<Records> {
        let is_settled = |list: &VolumeList| list.unlisted.keys().all(|agent| list.down.contains(agent));
        Ok(match wait_for(master, "/volumes", is_settled).await? {
            Some(list) => Records { list, is_tracked: true },
            None => Records { list: Box::pin(ask_agents(master)).await?, is_tracked: false },
        })
    }

    /// Also waits for the agents that are reconnecting after an upgrade or a restore, and for the first scan of the
    /// backup target. No volume is created before that.
    pub async fn fetch_complete(master: &Master) -> anyhow::Result<Records> {
        loop {
            let records = Records::fetch(master).await?;
            let is_complete = records.list.unlisted.is_empty() && !records.list.awaits_scan;
            if is_complete || !records.list.expects_reports {
                return Ok(records);
            }
            sleep(POLL_INTERVAL * 5).await;
        }
    }
}

/// The master's list, once a condition holds or the wait is over; `None` from an older master.
async fn wait_for(
    master: &Master,
    page: &str,
    is_done: impl Fn(&VolumeList) -> bool,
) -> anyhow::Result<Option<VolumeList>> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        let reply = master.request(&HttpRequest::get(page)).await?;
        if reply.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        ensure!(
            reply.status.is_success(),
            "/volumes at {}: {} {}",
            reply.from,
            reply.status,
            reply.message()
        );

        let list = serde_json::from_slice(&reply.body).context("/volumes: unexpected response")?;
        if is_done(&list) || Instant::now() >= deadline {
            return Ok(Some(list));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Builds the list from the agents' own answers, for a master without records. Agents that don't answer count as down.
async fn ask_agents(master: &Master) -> anyhow::Result<VolumeList> {
    let AgentList { slaves, recovered_slaves, lost_slaves } = master.get("/slaves").await?;
    let mut list = VolumeList::default();
    let mut away: Vec<&Agent> = recovered_slaves.iter().chain(&lost_slaves).collect();
    for agents in slaves.chunks(MAX_PARALLEL) {
        let answers = join_all(agents.iter().map(|agent| ask_agent(master, agent))).await;
        for (agent, answer) in agents.iter().zip(answers) {
            match answer {
                Ok(volumes) => list.volumes.extend(volumes),
                Err(_) => away.push(agent),
            }
        }
    }
    list.with_trash = slaves.iter().map(|agent| agent.id.clone()).collect();
    list.unlisted = away.into_iter().map(|agent| (agent.id.clone(), agent.hostname.clone())).collect();
    list.down = list.unlisted.keys().cloned().collect();
    Ok(list)
}

async fn ask_agent(master: &Master, agent: &Agent) -> anyhow::Result<Vec<ListedVolume>> {
    let reply = master.client_for(agent)?.send(&HttpRequest::get("/volumes")).await?;
    if reply.status == StatusCode::NOT_FOUND {
        return Ok(Vec::new());
    }
    ensure!(reply.status.is_success(), "{} {}", reply.status, reply.message());
    let rows = parse::<NamedVolumes>(&reply.body).context("its answer is not JSON")?.volumes;
    let records = rows.into_iter().map(|row| VolumeRecord {
        id: id_of(&agent.id, &row.volume),
        agent_id: agent.id.clone(),
        host: agent.hostname.clone(),
        containers: u32::try_from(row.containers).unwrap_or(u32::MAX),
        path: row.volume,
        ..VolumeRecord::default()
    });
    Ok(records.map(|record| ListedVolume { record, ..ListedVolume::default() }).collect())
}

/// The id that `tepui volume list` shows. It predates the records' ids, and scripts rely on it.
pub fn id_of(agent_id: &str, path: &str) -> String {
    let hash = digest(&SHA256, format!("{agent_id} {path}").as_bytes());
    hash.as_ref()[..6].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Waits until the master knows whether an agent has a volume, so that the next command sees a change.
pub async fn await_report(master: &Master, agent_id: &str, path: &str, exists: bool) -> anyhow::Result<()> {
    let is_there =
        |row: &ListedVolume| row.record.agent_id == agent_id && row.record.state == Presence::Present;
    let page = format!("/volumes?path={}", encode(path));
    wait_for(master, &page, |list| list.volumes.iter().any(is_there) == exists).await.map(drop)
}

/// Waits until the master knows the copies of a volume that were just made by hand. If the original were removed before
/// that, the next launch would create an empty volume.
pub async fn await_copies(master: &Master, path: &str) -> anyhow::Result<()> {
    for agents in master.agents().await?.chunks(MAX_PARALLEL) {
        let requests =
            agents.iter().map(|agent| tokio::time::timeout(REPORT_TIMEOUT, ask_agent(master, agent)));
        for (agent, answer) in agents.iter().zip(join_all(requests).await) {
            let answer = answer.unwrap_or_else(|_| Err(anyhow::anyhow!("the agent doesn't answer")));
            let rows = warn_if_unknown(&format!("new copies on {}", agent.hostname), answer);
            if rows.iter().flatten().any(|row| row.record.path == path) {
                await_report(master, &agent.id, path, true).await?;
            }
        }
    }
    Ok(())
}

//! Reads the records of named volumes from the master.

use std::time::Duration;

use anyhow::Context as _;
use client::{Agent, Master, NamedVolumes, Optional as _};
use futures_util::future::join_all;
use model::volumes::{ListedVolume, Presence, VolumeList};
use ring::digest::{SHA256, digest};
use tokio::time::{Instant, sleep, timeout};
use wire::query::encode;

use crate::logic::volumes::records::Records;
use crate::progress::warn_if_unknown;

/// Maximum number of agents whose volumes are listed in parallel.
pub const MAX_PARALLEL: usize = 64;
/// How long a command waits for an agent's next report to the master.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Records {
    /// Fetches the records, waiting briefly for connected agents that haven't reported yet.
    pub async fn fetch(master: &Master) -> anyhow::Result<Records> {
        let is_settled = |list: &VolumeList| list.unlisted.keys().all(|agent| list.down.contains(agent));
        let list = wait_for(master, "/volumes", is_settled).await?;
        Ok(Records { is_tracked: list.is_some(), list: list.unwrap_or_default() })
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

/// The master's list, once a condition holds or the wait is over; `None` from Mesos, which has no named volumes.
async fn wait_for(
    master: &Master,
    page: &str,
    is_done: impl Fn(&VolumeList) -> bool,
) -> anyhow::Result<Option<VolumeList>> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        let Some(list) = master.get(page).await.if_supported()? else { return Ok(None) };
        if is_done(&list) || Instant::now() >= deadline {
            return Ok(Some(list));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn has_volume(master: &Master, agent: &Agent, path: &str) -> anyhow::Result<bool> {
    let client = master.client_for(agent)?;
    let answer = timeout(REPORT_TIMEOUT, client.get::<NamedVolumes>("/volumes")).await;
    Ok(answer.context("the agent doesn't answer")??.volumes.iter().any(|row| row.volume == path))
}

/// The id that `tepui volume list` shows. It predates the records' ids, and scripts rely on it.
pub fn id_of(agent_id: &str, path: &str) -> String {
    let hash = digest(&SHA256, format!("{agent_id} {path}").as_bytes());
    hex::encode(&hash.as_ref()[..6])
}

/// Whether the master has a record of a volume, on any agent.
pub async fn is_recorded(master: &Master, path: &str) -> anyhow::Result<bool> {
    let list: VolumeList = master.get(&format!("/volumes?path={}", encode(path))).await?;
    Ok(!list.volumes.is_empty())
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
        let requests = agents.iter().map(|agent| has_volume(master, agent, path));
        for (agent, answer) in agents.iter().zip(join_all(requests).await) {
            if warn_if_unknown(&format!("new copies on {}", agent.hostname), answer) == Some(true) {
                await_report(master, &agent.id, path, true).await?;
            }
        }
    }
    Ok(())
}

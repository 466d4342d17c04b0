//! Asks older agents for their named volumes, since they don't report them. So the records are complete during an
//! upgrade, whichever hosts come first.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use model::AgentId;
use serde::Deserialize;
use wire::link::{HeldVolume, HeldVolumes};

use super::agent_messages::valid_volumes;
use super::{Handle, TunnelError, Tunnels};
use crate::logic::{Event, LinkId};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_PARALLEL: usize = 16;

/// An agent's `/volumes` or `/trash`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Listing {
    volumes: Vec<Row>,
    /// Set by agents that send reports.
    is_reported: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Row {
    volume: String,
    containers: u32,
}

/// Polls while this master leads. Never returns.
pub(super) async fn run(handle: Handle, tunnels: Tunnels) -> Infallible {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let agents = if handle.epoch().is_some() { silent_agents(&handle).await } else { Vec::new() };
        let poll = |(agent, link)| poll(&handle, &tunnels, agent, link);
        stream::iter(agents).for_each_concurrent(MAX_PARALLEL, poll).await;
    }
}

/// The responding agents that have sent no report of their own.
async fn silent_agents(handle: &Handle) -> Vec<(AgentId, LinkId)> {
    let Ok(view) = handle.view().await else { return Vec::new() };
    let table = &view.volumes;
    let polled =
        table.inventories.iter().filter(|(agent, known)| known.is_polled && !table.awaited.contains(*agent));
    let rows =
        table.awaited.keys().chain(polled.map(|(agent, _)| agent)).filter_map(|agent| view.agents.get(agent));
    rows.filter(|row| row.silent_since.is_none())
        .filter_map(|row| Some((row.facts.id.clone(), row.link?)))
        .collect()
}

/// Asks one agent for its volumes, and passes them to the event loop. After a failure the next round asks again.
async fn poll(handle: &Handle, tunnels: &Tunnels, agent: AgentId, link: LinkId) {
    let fetched = Box::pin(tunnels.fetch(handle, agent, &["/volumes", "/trash"]));
    let event = match tokio::time::timeout(REQUEST_TIMEOUT, fetched).await {
        Ok(Ok(bodies)) => {
            report_of(&bodies).map(|report| Event::VolumesHeld { link, report, is_polled: true })
        }
        // Named volumes are newer than tunnels, so there is no need to ask again.
        Ok(Err(TunnelError::Older)) => {
            Some(Event::VolumesHeld { link, report: Box::default(), is_polled: false })
        }
        _ => None,
    };
    if let Some(event) = event {
        // Fails only if this master no longer leads.
        let _ = handle.send(event).await;
    }
}

/// Builds a report from the bodies of `/volumes` and `/trash`. None if one is invalid, or the agent sends reports itself.
fn report_of(bodies: &[Option<Vec<u8>>]) -> Option<Box<HeldVolumes>> {
    let parse = |body: &Option<Vec<u8>>| match body {
        Some(json) => serde_json::from_slice::<Listing>(json).ok(),
        None => Some(Listing::default()),
    };
    let listed = parse(bodies.first()?).filter(|listed| !listed.is_reported)?.volumes;
    let trash = parse(bodies.get(1)?)?.volumes;
    let held =
        |row: Row| HeldVolume { path: row.volume, containers: row.containers, ..HeldVolume::default() };
    Some(valid_volumes(HeldVolumes {
        volumes: listed.into_iter().map(held).collect(),
        has_trash: !trash.is_empty(),
        deleted: trash.into_iter().map(|row| row.volume).collect(),
        ..HeldVolumes::default()
    }))
}

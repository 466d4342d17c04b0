//! Requests about the named volumes of agents, which only each agent knows.

use anyhow::{Context as _, ensure};
use client::{AgentClient, NamedVolumes, parse};
use http::StatusCode;
use ring::digest::{SHA256, digest};
use sdk::http::HttpRequest;
use wire::query::encode;

use super::{Kind, Volume, post};

/// The named volumes of an agent. An older agent has none.
pub(super) async fn fetch(agent: &AgentClient, place: &Volume) -> anyhow::Result<Vec<Volume>> {
    let reply = agent.send(&HttpRequest::get("/volumes")).await?;
    if reply.status == StatusCode::NOT_FOUND {
        return Ok(Vec::new());
    }
    ensure!(reply.status.is_success(), "{} {}", reply.status, reply.message());
    let rows = parse::<NamedVolumes>(&reply.body).context("its answer is not JSON")?.volumes;
    let volumes = rows.into_iter().map(|row| Volume {
        id: id_of(&place.agent_id, &row.volume),
        kind: Kind::Named,
        state: if row.containers == 0 { "unused" } else { "in use" }.to_owned(),
        role: row.role,
        volume: row.volume,
        ..place.clone()
    });
    Ok(volumes.collect())
}

/// The paths of an agent's named volumes.
pub(crate) async fn paths_on(agent: &AgentClient) -> anyhow::Result<Vec<String>> {
    Ok(fetch(agent, &Volume::default()).await?.into_iter().map(|one| one.volume).collect())
}

/// Twelve hexadecimal digits, like the ids of other volumes.
fn id_of(agent_id: &str, path: &str) -> String {
    let hash = digest(&SHA256, format!("{agent_id} {path}").as_bytes());
    hash.as_ref()[..6].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Creates or deletes a volume.
pub(crate) async fn change(agent: &AgentClient, action: &str, path: &str) -> anyhow::Result<()> {
    post(agent, format!("/api/volumes?action={action}&volume={}", encode(path))).await
}

//! Changes named volumes. Each agent creates and deletes its own, and the master has their records.

use client::text::visible;
use client::{AgentClient, Master};
use http::StatusCode;
use http_client::HttpRequest;
use hyper::body::Bytes;
use model::volumes::VolumeRecord;
use serde_json::json;
use wire::media;
use wire::query::encode;

use crate::read::named_volumes::await_report;

/// Creates a volume unless the agent has it.
pub async fn create(master: &Master, agent_id: &str, path: &str) -> anyhow::Result<()> {
    post(&master.agent(agent_id).await?, format!("/api/volumes?action=create&volume={}", encode(path)))
        .await?;
    await_report(master, agent_id, path, true).await
}

/// Moves a volume to its agent's trash, and fails if the disk has no room for that.
pub async fn move_to_trash(master: &Master, agent_id: &str, path: &str) -> anyhow::Result<()> {
    let request = format!("/api/volumes?action=delete&erase=false&volume={}", encode(path));
    post(&master.agent(agent_id).await?, request).await?;
    await_report(master, agent_id, path, false).await
}

/// Moves a volume to its agent's trash, or erases it if the disk has no room for that.
pub async fn delete(master: &Master, agent_id: &str, path: &str) -> anyhow::Result<()> {
    post(&master.agent(agent_id).await?, format!("/api/volumes?action=delete&volume={}", encode(path)))
        .await?;
    await_report(master, agent_id, path, false).await
}

/// Drops the record of a volume whose data is out of reach.
pub async fn forget(master: &Master, record: &VolumeRecord) -> anyhow::Result<()> {
    let body = json!({"forget": {"path": record.path, "id": record.id, "agent_id": record.agent_id}});
    let request = HttpRequest::post("/volumes", media::JSON, Bytes::from(body.to_string()));
    master.send(&request, "records of volumes").await?;
    Ok(())
}

pub async fn post(agent: &AgentClient, path: String) -> anyhow::Result<()> {
    let reply = agent.send(&HttpRequest::post(path, media::JSON, Bytes::new())).await?;
    anyhow::ensure!(reply.status != StatusCode::CONFLICT, "{}", visible(&reply.message()));
    anyhow::ensure!(
        reply.status.is_success(),
        "agent {agent}: {} {}",
        reply.status,
        visible(&reply.message())
    );
    Ok(())
}

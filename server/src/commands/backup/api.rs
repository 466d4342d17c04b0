//! The routes of the cluster service that `tepui backup` calls. Both need the admin role for the whole cluster, which
//! can also get all keys with a server token.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Extension, Router};
use cluster::{Backup, Handle};
use commands::backup::archive::MAX_CONTENT;
use commands::backup::{RECORD_PATH, SNAPSHOT_PATH, snapshot_request};
use coordination::HostPort;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use model::limits::Usage;
use model::problems::Subject;
use security::Caller;
use serde_json::Value;
use serving::{ErrorResponse, Json};
use wire::media::JSON;

use super::snapshot::Snapshot;
use crate::commands::server::Stores;

const READ_TIMEOUT: Duration = Duration::from_secs(60);

pub fn routes(stores: Stores) -> Router {
    Router::new().route(SNAPSHOT_PATH, post(snapshot)).route(RECORD_PATH, post(record)).with_state(stores)
}

/// Returns an encoded [`Snapshot`], from this server or from the one with the embedded stores.
pub(super) async fn fetch_snapshot(handle: &Handle, stores: &Stores) -> anyhow::Result<Bytes> {
    let embedded = handle.view().borrow().storage.embedded_server();
    let Some(holder) = embedded.filter(|server| *server != handle.address()) else {
        let snapshot = tokio::time::timeout(READ_TIMEOUT, Snapshot::take(handle, stores)).await;
        let snapshot = snapshot.context("reading the stores timed out; see `tepui status`")??;
        let json = serde_json::to_vec(&snapshot)?;
        let usage = Usage::bytes("backups of the cluster", json.len() as u64, MAX_CONTENT as u64);
        let problem = usage.problem(Subject::cluster(), "delete unused apps, jobs and secrets");
        serving::problems::set("size of backups", problem);
        return Ok(json.into());
    };
    let unreachable =
        || format!("the server {holder}, which has the cluster's state, doesn't answer; start it");
    // Probe first, or a lost host would be noticed only after the long timeout of a snapshot.
    ensure!(handle.is_reachable(holder).await, unreachable());
    let holder_address = HostPort { host: holder.to_string(), port: handle.ports().cluster };
    let response =
        handle.client().send_request(&holder_address, &snapshot_request()).await.with_context(unreachable)?;
    if !response.status.is_success() {
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        bail!("{holder}: {}", body["message"].as_str().unwrap_or(response.status.as_str()));
    }
    Ok(response.body)
}

async fn snapshot(
    State(stores): State<Stores>,
    Extension(handle): Extension<Handle>,
    Extension(caller): Extension<Caller>,
) -> Result<Response, ErrorResponse> {
    serving::audit::set_summary("download a backup with all keys");
    handle.require_admin(&caller, "back up the cluster").await?;
    let json = fetch_snapshot(&handle, &stores).await;
    let json =
        json.map_err(|error| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &format!("{error:#}")))?;
    tracing::info!(by = caller.name, bytes = json.len(), "sent a snapshot for a backup");
    Ok(([(CONTENT_TYPE, JSON), (CACHE_CONTROL, "no-store")], json).into_response())
}

/// Notes the time of a backup that a client has made, for `tepui status`.
async fn record(
    Extension(handle): Extension<Handle>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Backup>, cluster::ApiError> {
    handle.require_admin(&caller, "back up the cluster").await?;
    let backup = Backup { time: authority::now(), server: handle.address(), interval: None };
    handle.record_backup(backup.clone()).await?;
    Ok(Json(backup))
}

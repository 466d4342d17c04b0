//! The monitoring routes of the cluster service: the status, its metrics, and Prometheus' HTTP service discovery.

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use client::status::{STATUS_PATH, Status, is_serving};
use cluster::{ClusterView, Handle};
use coordination::HostPort;
use http::header::CONTENT_TYPE;
use model::overview::Agent;
use security::Caller;
use security::access::Action;
use serde_json::{Value, json};
use serving::metrics::{Descriptions, PROMETHEUS, Snapshot, add_process};
use serving::{ErrorResponse, Json};

use super::components::Component;
use super::{probe, report};
use crate::commands::server::ensemble::Access;

const DESCRIPTIONS: &Descriptions = &[
    ("tepui/cluster/servers", "Servers of the cluster."),
    ("tepui/cluster/leading", "1 if this server leads the cluster service, else 0."),
    ("ensemble/servers", "Servers of the ensemble."),
    ("ensemble/servers_serving", "Servers of the ensemble that accept clients."),
    ("tepui/backup/last_secs", "Time of the last backup in seconds since 1970, or 0 if there is none."),
    ("tepui/backup/max_age_secs", "Age at which the last backup is overdue, or 0 if there is none."),
];

/// The routes expect the [`Handle`], the [`Access`] and the [`Caller`] in the request's extensions.
pub fn routes() -> Router {
    Router::new()
        .route(STATUS_PATH, get(status))
        .route(Component::Cluster.metrics_path(), get(metrics))
        .route("/cluster/targets", get(discover))
        .route_layer(from_fn(authorize))
}

async fn authorize(
    Extension(handle): Extension<Handle>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Result<Response, ErrorResponse> {
    handle.require(&caller, Action::ViewServers).await?;
    Ok(next.run(request).await)
}

async fn status(
    Extension(handle): Extension<Handle>,
    Extension(zookeeper): Extension<Access>,
) -> Json<Status> {
    Json(report::status(&probe::collect(&handle, &zookeeper).await, authority::now()))
}

async fn metrics(
    Extension(handle): Extension<Handle>,
    Extension(zookeeper): Extension<Access>,
) -> impl IntoResponse {
    let ensemble = zookeeper.status().await;
    let view = handle.view().borrow().clone();
    let backup = view.last_backup.as_ref();
    let mut all = Snapshot::default();
    add_process(&mut all, Some(handle.layout().root()));
    all.gauge_count("tepui/cluster/servers", view.servers.len());
    all.gauge_count("tepui/cluster/leading", usize::from(handle.leader() == Some(handle.address())));
    all.gauge("tepui/backup/last_secs", backup.map_or(0, |backup| backup.time) as f64);
    all.gauge("tepui/backup/max_age_secs", backup.map_or(0, report::max_backup_age) as f64);
    if let Some(ensemble) = ensemble {
        let serving = ensemble.servers.iter().filter(|member| is_serving(member.state));
        all.gauge_count("ensemble/servers", ensemble.servers.len());
        all.gauge_count("ensemble/servers_serving", serving.count());
    }
    ([(CONTENT_TYPE, PROMETHEUS)], all.prometheus(DESCRIPTIONS))
}

async fn discover(Extension(handle): Extension<Handle>) -> Json<Vec<Value>> {
    let mut targets = server_targets(&handle.view().borrow());
    if let Some(master) = probe::leading_master(&handle) {
        let agents = probe::fetch_agents(handle.client(), &master).await.unwrap_or_default();
        targets.extend(agents.iter().map(|agent| agent_target(agent, &master)));
    }
    Json(targets)
}

pub(super) fn server_targets(view: &ClusterView) -> Vec<Value> {
    let mut targets = Vec::new();
    for server in &view.servers {
        for component in Component::on(server, view) {
            let labels = json!({
                "__metrics_path__": component.metrics_path(),
                "component": component.name(),
                "host": server.name,
            });
            targets.push(json!({"targets": [component.address(server.address, view.settings.ports)], "labels": labels}));
        }
    }
    targets
}

/// Agents can't verify a user's token, so they are scraped through the leading master.
pub(super) fn agent_target(agent: &Agent, master: &HostPort) -> Value {
    let labels = json!({
        "__metrics_path__": format!("/agent/{}/metrics", agent.id),
        "component": "agent",
        "host": agent.hostname,
        "instance": agent.address,
    });
    json!({"targets": [master.to_string()], "labels": labels})
}

//! The monitoring routes of the cluster service: the status, its metrics, and Prometheus' HTTP service discovery.

use std::collections::BTreeMap;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use client::status::{STATUS_PATH, Status, is_serving};
use cluster::{ClusterView, Handle};
use coordination::HostPort;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use model::overview::Agent;
use model::problems::{Problem, Severity};
use security::Caller;
use security::access::{Action, Object, SERVER_PRINCIPAL};
use serde_json::{Value, json};
use serving::metrics::{Descriptions, MetricKind, PROMETHEUS, Snapshot, add_process};
use serving::{ErrorResponse, Json};

use super::components::Component;
use super::local::{self, LOCAL_PROBLEMS_PATH};
use super::notify::{self, Notifier};
use super::probe::{self, Collector};
use super::problems;
use super::report::{self, Reader};
use crate::commands::server::ensemble::Access;

const DESCRIPTIONS: &Descriptions = &[
    ("tepui/problems", "Problems that `tepui status` lists, by kind and severity."),
    ("tepui/cluster/servers", "Servers of the cluster."),
    ("tepui/cluster/leading", "1 if this server leads the cluster service, else 0."),
    ("ensemble/servers", "Servers of the ensemble."),
    ("ensemble/servers_serving", "Servers of the ensemble that accept clients."),
    ("tepui/backup/last_secs", "Time of the last backup in seconds since 1970, or 0 if there is none."),
    ("tepui/backup/max_age_secs", "Age at which the last backup is overdue, or 0 if there is none."),
];

/// The routes expect the [`Handle`], the [`Access`] and the [`Caller`] in the request's extensions.
pub fn routes(notifier: Notifier) -> Router {
    Router::new()
        .route(LOCAL_PROBLEMS_PATH, get(local_problems))
        .route(Component::Cluster.metrics_path(), get(metrics))
        .route("/cluster/targets", get(discover))
        .route_layer(from_fn(authorize))
        .route(STATUS_PATH, get(status))
        .layer(Extension(Collector::default()))
        .merge(notify::api::routes(notifier))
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
    Extension(collector): Extension<Collector>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Status>, ErrorResponse> {
    let reader = reader_of(&handle, &caller).await?;
    let facts = collector.collect(&handle, &zookeeper).await;
    Ok(Json(report::status(&facts, &reader, authority::now())))
}

/// Decides how much of the status the caller may see. Fails if the caller may not view the cluster at all.
async fn reader_of(handle: &Handle, caller: &Caller) -> Result<Reader, ErrorResponse> {
    if caller.principal.as_deref() == Some(SERVER_PRINCIPAL) {
        return Ok(Reader::Operator);
    }
    let Some(rights) = handle.rights(caller).await else { return Ok(Reader::Unverified) };
    rights.require(Action::ViewCluster, &Object::cluster())?;
    let is_operator = rights.may(Action::ViewServers, &Object::cluster());
    Ok(if is_operator { Reader::Operator } else { Reader::Member(Box::new(rights)) })
}

async fn local_problems(Extension(handle): Extension<Handle>) -> Result<Json<Value>, ErrorResponse> {
    let problems = serving::responses::blocking(move || local::problems(handle.layout().root())).await?;
    let mut body = json!(problems);
    body["version"] = serving::version::with_commit().into();
    body["time"] = authority::now().into();
    Ok(Json(body))
}

/// Adds gauges that count the problems by severity and kind. Each severity also has a series of 0 with an empty kind, so
/// that the metric exists in a healthy cluster.
pub(super) fn add_problems(snapshot: &mut Snapshot, problems: &[Problem]) {
    let mut counts = BTreeMap::from([((Severity::Warning, ""), 0.0), ((Severity::Critical, ""), 0.0)]);
    for problem in problems.iter().filter(|problem| !problem.is_advice()) {
        *counts.entry((problem.severity, problem.kind.as_str())).or_default() += 1.0;
    }
    for ((severity, kind), count) in counts {
        let key = format!("tepui/problems/{}/{kind}", severity.as_str());
        let labels = [("kind", kind), ("severity", severity.as_str())];
        snapshot.labelled(key, (MetricKind::Gauge, count), "tepui/problems", &labels);
    }
}

async fn metrics(
    Extension(handle): Extension<Handle>,
    Extension(zookeeper): Extension<Access>,
    Extension(collector): Extension<Collector>,
) -> impl IntoResponse {
    let facts = collector.collect(&handle, &zookeeper).await;
    let view = &facts.view;
    let backup = view.last_backup.as_ref();
    let mut snapshot = Snapshot::default();
    add_process(&mut snapshot, Some(handle.layout().root()));
    snapshot.gauge_count("tepui/cluster/servers", view.servers.len());
    snapshot.gauge_count("tepui/cluster/leading", usize::from(handle.leader() == Some(handle.address())));
    snapshot.gauge("tepui/backup/last_secs", backup.map_or(0, |backup| backup.time) as f64);
    snapshot.gauge("tepui/backup/max_age_secs", backup.map_or(0, problems::max_backup_age) as f64);
    add_problems(&mut snapshot, &problems::list(&facts, authority::now()));
    if let Some(ensemble) = &facts.ensemble {
        let serving = ensemble.servers.iter().filter(|member| is_serving(member.state));
        snapshot.gauge_count("ensemble/servers", ensemble.servers.len());
        snapshot.gauge_count("ensemble/servers_serving", serving.count());
    }
    ([(CONTENT_TYPE, PROMETHEUS)], snapshot.prometheus(DESCRIPTIONS))
}

/// Lists the scrape targets of all servers and agents, for Prometheus' HTTP service discovery.
async fn discover(Extension(handle): Extension<Handle>) -> Result<Json<Vec<Value>>, ErrorResponse> {
    // Prometheus keeps its targets after an error. A shorter list would drop the agents, and their alerts with them.
    let unknown = || ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, "No master lists the agents");
    let master = probe::leading_master(&handle).ok_or_else(unknown)?;
    let agents = probe::fetch_agents(handle.client(), &master).await.ok_or_else(unknown)?;

    let mut targets = server_targets(&handle.view().borrow());
    targets.extend(agents.iter().map(|agent| agent_target(agent, &master)));
    Ok(Json(targets))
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

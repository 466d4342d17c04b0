//! The HTTP API: health, metrics, and Exhibitor's read-only status routes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;
use http::header::ACCEPT;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use serving::metrics::{Descriptions, PROMETHEUS, Snapshot, add_process};
use serving::responses::with_type;
use serving::{ErrorResponse, Json};
use tokio::sync::{Mutex, watch};

use crate::config::Config;
use crate::logic::{Answer, Mode, Server, answers};
use crate::service::MemberState;
use crate::service::probe::{self, Probe};

/// How long the servers' responses are cached.
const MAX_AGE: Duration = Duration::from_secs(1);
const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

const DESCRIPTIONS: &Descriptions = &[
    ("ensemble/serving", "Whether this server accepts clients."),
    ("ensemble/leading", "Whether this server leads the ensemble."),
    ("ensemble/servers", "Servers of the ensemble."),
    ("ensemble/servers_serving", "Servers of the ensemble that accept clients."),
    ("ensemble/restarts", "Number of times this server was restarted."),
    ("ensemble/connections", "Client connections to this server."),
    ("ensemble/outstanding_requests", "Requests queued in this server."),
    ("ensemble/nodes", "Number of znodes."),
    ("ensemble/data_bytes", "Size of the data."),
    ("ensemble/latency_*", "Request latency since this server started."),
];

pub(crate) struct Api {
    state: watch::Receiver<MemberState>,
    probe: Probe,
    data_dir: PathBuf,
    client_port: u16,
    makes_backups: bool,
    /// The last answers of all servers.
    answers: Mutex<Option<(Instant, Vec<ServerAnswer>)>>,
}

type Shared = State<Arc<Api>>;

#[derive(Clone, Debug)]
struct ServerAnswer {
    server: Server,
    answer: Option<Answer>,
}

impl ServerAnswer {
    fn mode(&self) -> Option<Mode> {
        self.answer.as_ref().and_then(Answer::statistics).map(|statistics| statistics.mode)
    }

    /// Exhibitor: code and description of the state.
    fn state(&self) -> (u8, &'static str) {
        match &self.answer {
            None | Some(Answer::Failed(_)) => (1, "down"),
            Some(Answer::Serving(_)) => (3, "serving"),
            Some(_) => (2, "not serving"),
        }
    }
}

impl Api {
    pub(crate) fn new(config: &Config, state: watch::Receiver<MemberState>) -> Api {
        Api {
            state,
            probe: Probe { tls: config.tls.clone() },
            data_dir: config.data_dir.clone(),
            client_port: config.client.port(),
            makes_backups: config.backups.is_some(),
            answers: Mutex::new(None),
        }
    }

    pub(crate) fn router(self) -> Router {
        Router::new()
            .route("/health", get(health))
            .route("/metrics", get(prometheus))
            .route("/metrics/snapshot", get(metrics))
            .route("/exhibitor/v1/cluster/status", get(status))
            .route("/exhibitor/v1/cluster/list", get(list))
            .route("/exhibitor/v1/cluster/state", get(own_state))
            .route("/exhibitor/v1/cluster/state/{host}", get(state))
            .with_state(Arc::new(self))
    }

    fn member(&self) -> MemberState {
        self.state.borrow().clone()
    }

    /// Queries all servers unless the cache is fresh. Concurrent requests share one round of queries.
    async fn answers(&self) -> Vec<ServerAnswer> {
        let mut cache = self.answers.lock().await;
        if let Some((_, answers)) = cache.as_ref().filter(|(time, _)| time.elapsed() < MAX_AGE) {
            return answers.clone();
        }
        let members = self.member().members;
        let statuses = self.probe.statuses(members.servers.iter().collect()).await;
        let answers: Vec<ServerAnswer> = statuses
            .into_iter()
            .map(|(server, answer)| ServerAnswer { server: server.clone(), answer })
            .collect();
        *cache = Some((Instant::now(), answers.clone()));
        answers
    }

    /// Exhibitor: a server's state, including its feature switches.
    fn state_of(&self, server: &ServerAnswer) -> Value {
        let (code, description) = server.state();
        let leads = server.mode().is_some_and(Mode::leads);
        let switches = json!({"restarts": true, "cleanup": true, "backups": self.makes_backups});
        json!({"switches": switches, "state": code, "description": description, "isLeader": leads})
    }

    async fn snapshot(&self) -> Snapshot {
        let (member, servers) = (self.member(), self.answers().await);
        let mut metrics = Snapshot::default();
        add_process(&mut metrics, Some(&self.data_dir));

        metrics.gauge_count("ensemble/serving", usize::from(member.mode.is_some()));
        metrics.gauge_count("ensemble/leading", usize::from(member.mode.is_some_and(Mode::leads)));
        metrics.gauge_count("ensemble/servers", servers.len());
        metrics.gauge_count(
            "ensemble/servers_serving",
            servers.iter().filter(|server| server.mode().is_some()).count(),
        );
        metrics.counter("ensemble/restarts", member.restarts);

        let Some(local) = servers.iter().find(|reply| reply.server.id == member.id) else { return metrics };
        if let Some(statistics) = local.answer.as_ref().and_then(Answer::statistics) {
            let mut count = |key: &str, count: u64| {
                metrics.gauge_count(key, usize::try_from(count).unwrap_or(usize::MAX));
            };
            count("ensemble/connections", statistics.connections);
            count("ensemble/outstanding_requests", statistics.outstanding);
            count("ensemble/nodes", statistics.nodes);
            let monitored = self.probe.command(&probe::address_of(&local.server), "mntr").await;
            if let Some(bytes) = monitored.as_deref().and_then(answers::data_size) {
                count("ensemble/data_bytes", bytes);
            }
            metrics.gauge("ensemble/latency_avg_ms", statistics.latency_ms.0);
            metrics.gauge("ensemble/latency_max_ms", statistics.latency_ms.1);
        }
        metrics
    }
}

/// 200 while this server accepts clients; otherwise 503 with the reason.
async fn health(State(api): Shared) -> Result<(), ErrorResponse> {
    let member = api.member();
    if member.mode.is_some() {
        return Ok(());
    }
    let why = member.problem.unwrap_or_else(|| "this server is not serving".to_owned());
    Err(ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &why))
}

async fn metrics(State(api): Shared) -> Response {
    let json = api.snapshot().await.json();
    with_type(StatusCode::OK, JSON, json.into()).map(axum::body::Body::new)
}

async fn prometheus(State(api): Shared) -> Response {
    let text = api.snapshot().await.prometheus(DESCRIPTIONS);
    with_type(StatusCode::OK, PROMETHEUS, text.into()).map(axum::body::Body::new)
}

async fn status(State(api): Shared) -> Json<Value> {
    let servers = api.answers().await;
    let row = |reply: &ServerAnswer| {
        let (code, description) = reply.state();
        let leads = reply.mode().is_some_and(Mode::leads);
        json!({"hostname": reply.server.host, "code": code, "description": description, "isLeader": leads})
    };
    Json(servers.iter().map(row).collect())
}

/// Exhibitor: JSON, or a form for clients that accept only that, such as Curator.
async fn list(State(api): Shared, headers: HeaderMap) -> Response {
    let members = api.member().members;
    let hosts: Vec<&str> = members.servers.iter().map(|server| server.host.as_str()).collect();
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (media, text) = if accepted.contains(FORM) {
        (FORM, list_form(&hosts, api.client_port))
    } else {
        (JSON, json!({"servers": hosts, "port": api.client_port}).to_string())
    };
    with_type(StatusCode::OK, media, text.into()).map(axum::body::Body::new)
}

fn list_form(hosts: &[&str], port: u16) -> String {
    let server = |(n, host): (usize, &&str)| format!("&server{n}={}", host.replace(':', "%3A"));
    let servers: String = hosts.iter().enumerate().map(server).collect();
    format!("count={}{servers}&port={port}", hosts.len())
}

async fn own_state(State(api): Shared) -> Json<Value> {
    let id = api.member().id;
    let servers = api.answers().await;
    Json(servers.iter().find(|reply| reply.server.id == id).map_or(Value::Null, |reply| api.state_of(reply)))
}

/// Exhibitor: the state of a server is wrapped in a result.
async fn state(State(api): Shared, Path(host): Path<String>) -> Json<Value> {
    let servers = api.answers().await;
    Json(match servers.iter().find(|reply| reply.server.host == host) {
        Some(server) => json!({"response": api.state_of(server), "errorMessage": "", "success": true}),
        None => {
            let why = format!("{host} is not a server of this ensemble");
            json!({"response": {}, "errorMessage": why, "success": false})
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_match_exhibitor() {
        assert_eq!(list_form(&["a", "b"], 2181), "count=2&server0=a&server1=b&port=2181");
        assert_eq!(list_form(&["fd00::1"], 1), "count=1&server0=fd00%3A%3A1&port=1");
    }

    #[test]
    fn states_use_exhibitor_codes() {
        let server = Server::new(1, "m1", crate::logic::Ports::default());
        let state = |answer| ServerAnswer { server: server.clone(), answer }.state();
        assert_eq!(state(None), (1, "down"));
        assert_eq!(state(Some(Answer::NotServing)), (2, "not serving"));
    }
}

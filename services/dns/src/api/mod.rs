//! HTTP API of Mesos-DNS, with the same response fields.

mod lists;

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use http::StatusCode;
use sdk::grants::{GrantsCopy, UnknownGrants};
use security::access::{Action, Object};
use serde::Serialize;
use serde_json::{Value, json};
use serving::metrics::PROMETHEUS;
use serving::responses::{Encoders, with_type};
use serving::{Caller, ErrorResponse, Json};
use tokio::sync::watch;

use crate::config::Config;
use crate::logic::{Data, Directory, Node};
use crate::metrics::{Counters, DESCRIPTIONS};

/// Maximum number of full listings built concurrently, since each may need a lot of memory.
const MAX_LISTS: usize = 2;

pub(crate) struct Api {
    directory: watch::Receiver<Directory>,
    config: Value,
    enumerates: bool,
    lists: Encoders,
    counters: Arc<Counters>,
    grants: GrantsCopy,
}

type Shared = State<Arc<Api>>;

impl Api {
    pub(crate) fn new(
        config: &Config,
        directory: watch::Receiver<Directory>,
        counters: Arc<Counters>,
        grants: GrantsCopy,
    ) -> Api {
        Api {
            directory,
            config: config.shown.clone(),
            enumerates: config.enumerates,
            lists: Encoders::new(MAX_LISTS),
            counters,
            grants,
        }
    }

    pub(crate) fn router(self) -> Router {
        let mut router = Router::new()
            .route("/health", get(|| async {}))
            .route("/metrics", get(prometheus))
            .route("/metrics/snapshot", get(metrics))
            .route("/v1/version", get(version))
            .route("/v1/config", get(config))
            .route("/v1/hosts/{host}", get(host))
            .route("/v1/hosts/{host}/ports", get(ports))
            .route("/v1/services/{service}", get(service));
        if self.enumerates {
            router = router.route("/v1/enumerate", get(enumerate)).route("/v1/axfr", get(axfr));
        }
        router.with_state(Arc::new(self))
    }

    /// The current names.
    fn directory(&self) -> Result<Directory, ErrorResponse> {
        let directory = self.directory.borrow().clone();
        if directory.is_known() {
            return Ok(directory);
        }
        let why = "No master has sent its state yet; the log says why";
        Err(ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why))
    }

    /// Builds a full listing on a blocking thread. It shows all teams' tasks, so an authenticated client
    /// needs a cluster-wide role. Without authentication it is public.
    async fn list<F>(&self, caller: &Caller, write: F) -> Result<Response, ErrorResponse>
    where
        F: FnOnce(&Directory) -> serde_json::Result<Vec<u8>> + Send + 'static,
    {
        if caller.principal.is_some() {
            let unknown =
                |why: UnknownGrants| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &why.to_string());
            let policy = self.grants.access_policy().await.map_err(unknown)?;
            policy.require(&caller.subject(), Action::ViewServers, &Object::cluster())?;
        }
        let permit = self.lists.permit().await;
        let directory = self.directory()?;
        let json = background::spawn_blocking(move || write(&directory)).await;
        let failed = || ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, "Failed to build the response");
        let json = json.ok().and_then(Result::ok).ok_or_else(failed)?;
        let response = with_type(StatusCode::OK, wire::media::JSON, json.into());
        Ok(permit.held_by(response).map(axum::body::Body::new))
    }
}

async fn version() -> Json<Value> {
    let url = "https://github.com/mesosphere/mesos-dns";
    Json(json!({ "Service": "Mesos-DNS", "URL": url, "Version": env!("CARGO_PKG_VERSION") }))
}

async fn config(State(api): Shared) -> Json<Value> {
    let mut config = api.config.clone();
    config["SOASerial"] = api.directory.borrow().serial().into();
    Json(config)
}

async fn metrics(State(api): Shared) -> Response {
    let json = api.counters.snapshot(&api.directory.borrow().clone()).json();
    with_type(StatusCode::OK, wire::media::JSON, json.into()).map(axum::body::Body::new)
}

async fn prometheus(State(api): Shared) -> Response {
    let text = api.counters.snapshot(&api.directory.borrow().clone()).prometheus(DESCRIPTIONS);
    with_type(StatusCode::OK, PROMETHEUS, text.into()).map(axum::body::Body::new)
}

async fn host(State(api): Shared, Path(host): Path<String>) -> Result<Json<Vec<HostRow>>, ErrorResponse> {
    Ok(Json(hosts(&api.directory()?, &host)))
}

async fn ports() -> ErrorResponse {
    ErrorResponse::new(
        StatusCode::NOT_IMPLEMENTED,
        "Mesos-DNS doesn't implement this endpoint; see /v1/services",
    )
}

async fn service(
    State(api): Shared,
    Path(service): Path<String>,
) -> Result<Json<Vec<ServiceRow>>, ErrorResponse> {
    Ok(Json(services(&api.directory()?, &service)))
}

async fn enumerate(
    State(api): Shared,
    Extension(caller): Extension<Caller>,
) -> Result<Response, ErrorResponse> {
    api.list(&caller, lists::enumeration).await
}

async fn axfr(State(api): Shared, Extension(caller): Extension<Caller>) -> Result<Response, ErrorResponse> {
    let config = api.config.clone();
    api.list(&caller, move |directory| lists::transfer(directory, &config)).await
}

#[derive(Default, Serialize)]
struct HostRow {
    host: String,
    ip: String,
}

fn hosts(directory: &Directory, host: &str) -> Vec<HostRow> {
    let name = name_in(host);
    let ips = directory.zone().get(&name).into_iter().flat_map(|node| addresses(node.records()));
    let row = |address: IpAddr| HostRow { host: name.clone(), ip: address.to_string() };
    or_empty(ips.map(row).collect())
}

#[derive(Default, Serialize)]
struct ServiceRow {
    service: String,
    host: String,
    ip: String,
    port: String,
}

fn services(directory: &Directory, service: &str) -> Vec<ServiceRow> {
    let zone = directory.zone();
    let mut rows = Vec::new();
    for data in zone.get(&name_in(service)).into_iter().flat_map(Node::records) {
        let Data::Service { target, port } = data else { continue };
        let Some(host) = zone.get(target) else { continue };
        // Mesos-DNS: one address of each type.
        let first = [host.a().first(), host.aaaa().first()].into_iter().flatten();
        rows.extend(addresses(first.map(|(data, _)| data)).map(|address| ServiceRow {
            service: service.to_owned(),
            host: target.to_string(),
            ip: address.to_string(),
            port: port.to_string(),
        }));
    }
    or_empty(rows)
}

/// Normalises a requested name to the form of the zone. Mesos-DNS: `.*` is removed.
fn name_in(text: &str) -> String {
    let name = text.to_ascii_lowercase().replace(".*", "");
    format!("{}.", name.strip_suffix('.').unwrap_or(&name))
}

fn addresses<'a>(records: impl Iterator<Item = &'a Data>) -> impl Iterator<Item = IpAddr> {
    records.filter_map(|data| match data {
        Data::Address(address) => Some(*address),
        Data::Service { .. } => None,
    })
}

/// Mesos-DNS: without a match, the response is one record with empty fields.
fn or_empty<T: Default>(mut rows: Vec<T>) -> Vec<T> {
    if rows.is_empty() {
        rows.push(T::default());
    }
    rows
}

/// A record's type and data in the notation of Mesos-DNS.
fn described(data: &Data) -> (&'static str, String) {
    match data {
        Data::Address(address) => (if address.is_ipv4() { "A" } else { "AAAA" }, address.to_string()),
        Data::Service { target, port } => ("SRV", format!("{target}:{port}")),
    }
}

#[cfg(test)]
mod tests;

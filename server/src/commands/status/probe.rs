//! Collects the facts about a cluster. The components report them in the same metrics that Prometheus gets.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::ensure;
use cluster::{ClusterView, Handle, HostInfo};
use coordination::HostPort;
use ensemble::EnsembleStatus;
use model::overview::{Agent, Agents};
use sdk::http::{HttpClient, HttpRequest, HttpResponse};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::components::Component;
use crate::commands::server::ensemble::Access;

/// Timeout of each probe. All of them run in parallel.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Metrics without labels, by name.
pub(super) type Metrics = BTreeMap<String, f64>;

/// The response of a component.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) server: IpAddr,
    pub(super) component: Component,
    /// Its metrics, or why there are none.
    pub(super) metrics: Result<Metrics, String>,
}

impl Probe {
    pub(super) fn get(&self, name: &str) -> Option<f64> {
        self.metrics.as_ref().ok()?.get(name).copied()
    }
}

#[derive(Debug)]
pub(super) struct Facts {
    pub(super) view: ClusterView,
    pub(super) probes: Vec<Probe>,
    /// None if the cluster service has no leader.
    pub(super) hosts: Option<Vec<HostInfo>>,
    /// None if no leading master has answered.
    pub(super) agents: Option<Vec<Agent>>,
    /// None unless the servers run ZooKeeper.
    pub(super) ensemble: Option<EnsembleStatus>,
}

pub(super) async fn collect(handle: &Handle, zookeeper: &Access) -> Facts {
    let view = handle.view().borrow().clone();
    let mut probes = JoinSet::new();
    for server in &view.servers {
        for component in Component::on(server, &view) {
            if let Some(path) = component.probe_path() {
                probes.spawn(probe(handle.clone(), server.address, component, path));
            }
        }
    }
    let hosts = async { timeout(PROBE_TIMEOUT, handle.hosts()).await.ok()?.ok() };
    let agents = async { fetch_agents(handle.client(), &leading_master(handle)?).await };
    let (mut probes, hosts, agents, ensemble) =
        tokio::join!(probes.join_all(), hosts, agents, zookeeper.status());
    probes.sort_by_key(|probe| (probe.server, probe.component));
    Facts { view, probes, hosts, agents, ensemble }
}

pub(super) fn leading_master(handle: &Handle) -> Option<HostPort> {
    let leader = handle.detector().leader().borrow().clone();
    leader.map(|leader| leader.address)
}

/// All agents that a master knows; none if it doesn't answer in time.
pub(super) async fn fetch_agents(http: &HttpClient, master: &HostPort) -> Option<Vec<Agent>> {
    let pages = async {
        let mut all = Vec::new();
        loop {
            let path = format!("/overview/agents?limit=1000&offset={}", all.len());
            let page: Agents = serde_json::from_slice(&get(http, master, &path).await.ok()?.body).ok()?;
            let is_last = page.agents.is_empty() || all.len() + page.agents.len() >= page.found;
            all.extend(page.agents);
            if is_last {
                return Some(all);
            }
        }
    };
    timeout(PROBE_TIMEOUT, pages).await.ok()?
}

async fn probe(handle: Handle, server: IpAddr, component: Component, path: &'static str) -> Probe {
    let to = HostPort { host: server.to_string(), port: component.address(server, handle.ports()).port() };
    let metrics = match get(handle.client(), &to, path).await {
        Ok(response) => Ok(parse(&String::from_utf8_lossy(&response.body))),
        Err(error) => Err(format!("{error:#}")),
    };
    Probe { server, component, metrics }
}

async fn get(http: &HttpClient, to: &HostPort, path: &str) -> anyhow::Result<HttpResponse> {
    let request = HttpRequest { timeout: PROBE_TIMEOUT, ..HttpRequest::get(path) };
    let response = http.send_request(to, &request).await?;
    ensure!(response.status.is_success(), "{path} at {to}: {} {}", response.status, response.message());
    Ok(response)
}

/// Parses Prometheus' text format.
pub(super) fn parse(text: &str) -> Metrics {
    let sample = |line: &str| {
        let (name, value) = line.split_once(' ').filter(|(name, _)| !name.contains(['#', '{']))?;
        Some((name.to_owned(), value.parse().ok()?))
    };
    text.lines().filter_map(sample).collect()
}

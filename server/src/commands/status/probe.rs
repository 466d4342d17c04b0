//! Collects the facts about a cluster. Components report their roles as metrics, and their problems as lists.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use background::JoinSet;
use client::status::AgentCounts;
use cluster::{ClusterView, Ensemble, Handle, HostInfo, Server};
use coordination::HostPort;
use ensemble::EnsembleStatus;
use model::overview::{Agent, Agents};
use model::problems::{PROBLEMS_PATH, Problem, ProblemList};
use sdk::http::{HttpClient, HttpRequest, HttpResponse};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::components::Component;
use super::local::LOCAL_PROBLEMS_PATH;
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
    pub(super) listing: Listing,
    /// The version of tepui. Only the cluster service tells it.
    pub(super) version: Option<String>,
}

/// The problems that a component has listed. Of those that elect a leader, only the leader is asked.
#[derive(Debug)]
pub(super) enum Listing {
    Listed(Vec<Problem>),
    Failed(String),
}

impl Probe {
    pub(super) fn get(&self, name: &str) -> Option<f64> {
        self.metrics.as_ref().ok()?.get(name).copied()
    }

    /// Whether it leads its component. A scheduler counts only while it is connected to the master.
    pub(super) fn is_leader(&self) -> bool {
        let metric = match self.component {
            Component::Master => "mesos_master_elected",
            Component::Marathon => "marathon_master_connected_gauge",
            Component::Chronos => "chronos_master_connected",
            Component::Cluster | Component::Dns | Component::Gateway => return false,
        };
        self.get(metric) == Some(1.0)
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
    pub(super) secret_problems: Vec<Problem>,
}

impl Facts {
    pub(super) fn probes_of(&self, server: IpAddr) -> impl Iterator<Item = &Probe> {
        self.probes.iter().filter(move |probe| probe.server == server)
    }

    pub(super) fn is_reachable(&self, server: IpAddr) -> bool {
        self.probes_of(server).any(|probe| probe.metrics.is_ok())
    }

    pub(super) fn leader_of(&self, component: Component) -> Option<&Probe> {
        self.probes.iter().find(|probe| probe.component == component && probe.is_leader())
    }

    /// The ZooKeeper server that a server runs.
    pub(super) fn member_of(&self, server: &Server) -> Option<&ensemble::ServerStatus> {
        let Some(Ensemble::Own { members }) = self.view.storage.ensemble() else { return None };
        let member = members.iter().find(|member| member.server == server.number)?;
        self.ensemble.as_ref()?.servers.iter().find(|status| status.id == member.id)
    }

    pub(super) fn agent_counts(&self) -> Option<AgentCounts> {
        let agents = self.agents.as_ref()?;
        let ready = agents.iter().filter(|agent| agent.problem.is_none() && agent.maintenance.is_none());
        Some(AgentCounts { ready: ready.count(), total: agents.len() })
    }
}

/// Lets concurrent requests share one round of probes, since every user and open console can ask for it.
#[derive(Clone, Default)]
pub(super) struct Collector(Arc<Mutex<Option<Round>>>);

struct Round {
    finished: Instant,
    facts: Arc<Facts>,
}

impl Collector {
    pub(super) async fn collect(&self, handle: &Handle, zookeeper: &Access) -> Arc<Facts> {
        let requested = Instant::now();
        let mut last = self.0.lock().await;
        // A round that finished while this request waited for the lock is fresh enough.
        if let Some(round) = last.as_ref().filter(|round| round.finished > requested) {
            return round.facts.clone();
        }
        let facts = Arc::new(Box::pin(collect(handle, zookeeper)).await);
        *last = Some(Round { finished: Instant::now(), facts: facts.clone() });
        facts
    }
}

async fn collect(handle: &Handle, zookeeper: &Access) -> Facts {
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
    Box::pin(super::deploys::excuse_running(handle, &mut probes)).await;
    let secret_problems = Box::pin(super::secrets::problems(handle, &probes)).await;
    Facts { view, probes, hosts, agents, ensemble, secret_problems }
}

pub(super) fn component_address(handle: &Handle, server: IpAddr, component: Component) -> HostPort {
    HostPort { host: server.to_string(), port: component.address(server, handle.ports()).port() }
}

pub(super) fn leading_master(handle: &Handle) -> Option<HostPort> {
    let leader = handle.detector().leader().borrow().clone();
    leader.map(|leader| leader.address)
}

/// All agents that a master knows; none if it doesn't answer in time.
pub(super) async fn fetch_agents(http: &HttpClient, master: &HostPort) -> Option<Vec<Agent>> {
    let pages = async {
        let mut agents = Vec::new();
        loop {
            let path = format!("/overview/agents?limit=1000&offset={}", agents.len());
            let page: Agents = serde_json::from_slice(&get(http, master, &path).await.ok()?.body).ok()?;
            let is_last = page.agents.is_empty() || agents.len() + page.agents.len() >= page.found;
            agents.extend(page.agents);
            if is_last {
                return Some(agents);
            }
        }
    };
    timeout(PROBE_TIMEOUT, pages).await.ok()?
}

/// Fetches a component's metrics from `path`. A cluster service or a leader is then also asked for its problems.
async fn probe(handle: Handle, server: IpAddr, component: Component, path: &'static str) -> Probe {
    let address = component_address(&handle, server, component);
    let metrics = match get(handle.client(), &address, path).await {
        Ok(response) => Ok(parse(&String::from_utf8_lossy(&response.body))),
        Err(error) => Err(format!("{error:#}")),
    };
    let mut probe = Probe { server, component, metrics, listing: Listing::Listed(Vec::new()), version: None };

    let is_server = component == Component::Cluster && probe.metrics.is_ok();
    if is_server || probe.is_leader() {
        let path = if is_server { LOCAL_PROBLEMS_PATH } else { PROBLEMS_PATH };
        let listing = fetch_json(handle.client(), &address, path).await.and_then(|body| {
            probe.version = body["version"].as_str().map(str::to_owned);
            listing_with_clock_skew(body, handle.address())
        });
        probe.listing = listing.unwrap_or_else(|error| Listing::Failed(format!("{error:#}")));
    }
    probe
}

/// Parses a component's problems, and adds one if its clock differs from that of this server.
fn listing_with_clock_skew(body: Value, this_server: IpAddr) -> anyhow::Result<Listing> {
    let peer = format!("that of the server {this_server}");
    let skew = body["time"].as_u64().and_then(|time| Problem::clock_skew(time, authority::now(), &peer));

    let mut problems = serde_json::from_value::<ProblemList>(body)?.problems;
    // The server's agent may have reported the skew already.
    if let Some(skew) = skew
        && problems.iter().all(|problem| problem.kind != skew.kind)
    {
        problems.push(skew);
    }
    Ok(Listing::Listed(problems))
}

pub(super) async fn fetch_json(http: &HttpClient, address: &HostPort, path: &str) -> anyhow::Result<Value> {
    Ok(serde_json::from_slice(&get(http, address, path).await?.body)?)
}

async fn get(http: &HttpClient, address: &HostPort, path: &str) -> anyhow::Result<HttpResponse> {
    let request = HttpRequest { timeout: PROBE_TIMEOUT, ..HttpRequest::get(path) };
    let response = http.send_request(address, &request).await?;
    ensure!(response.status.is_success(), "{path} at {address}: {} {}", response.status, response.message());
    Ok(response)
}

/// Parses Prometheus' text format, skipping comments and metrics with labels.
pub(super) fn parse(text: &str) -> Metrics {
    let sample = |line: &str| {
        let (name, value) = line.split_once(' ').filter(|(name, _)| !name.contains(['#', '{']))?;
        Some((name.to_owned(), value.parse().ok()?))
    };
    text.lines().filter_map(sample).collect()
}

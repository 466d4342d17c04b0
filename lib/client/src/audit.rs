//! Searches the audit logs of all servers and agents, for `tepui audit` and the console.
//!
//! Every request has the user's credentials, and each component decides what the user sees. The cluster service collects
//! the logs of the servers, and the master's tunnels lead to the agents, so one reachable gateway is enough.

use std::time::Duration;

use background::JoinSet;
use http::StatusCode;
use model::audit::{AuditFilter, AuditResults, LogSource, SearchFailure};
use model::overview::{Agent, Agents};
use wire::query::encode;

use crate::delegated::{RequestError, Server};

/// Longer than the time for which the cluster service waits for a server, and the master for a tunnel.
const TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum number of agents that are searched in parallel.
const MAX_PARALLEL: usize = 32;

/// The servers at which a search begins.
#[derive(Debug)]
pub struct AuditServers {
    pub master: Server,
    /// The cluster service of `tepui server`.
    pub cluster: Option<Server>,
    /// Marathon and Chronos by name, for clusters without a cluster service that searches them.
    pub schedulers: Vec<(&'static str, Server)>,
}

impl AuditServers {
    /// Searches all logs. It fails if the user may read none, or if neither cluster service nor master answers.
    pub async fn search(&self, filter: &AuditFilter) -> Result<AuditResults, RequestError> {
        let mut results = self.search_servers(filter).await?;
        match self.agents().await {
            Ok(agents) => self.search_agents(&agents, filter, &mut results).await,
            Err(why) => {
                let problem = format!("can't list the agents, so their entries are missing. {}", why.text());
                results.add_missing(&source_at(&self.master, "master"), &problem);
            }
        }
        Ok(results)
    }

    /// Searches the log of the agent with this id.
    pub async fn search_agent(&self, id: &str, filter: &AuditFilter) -> Result<AuditResults, RequestError> {
        let entries = self.master.get_within(&agent_path(id, filter), TIMEOUT).await?;
        let source = LogSource { host: id.to_owned(), address: String::new(), component: "agent" };
        let mut results = AuditResults::default();
        results.add(&source, Ok(entries), filter);
        Ok(results)
    }

    /// Searches the servers' logs through the cluster service. If that fails, asks the master and each scheduler.
    async fn search_servers(&self, filter: &AuditFilter) -> Result<AuditResults, RequestError> {
        let path = format!("/audit?{}", filter.to_query());
        let mut results = AuditResults::default();
        if let Some(cluster) = &self.cluster {
            match cluster.get_within::<AuditResults>(&format!("/cluster{path}"), TIMEOUT).await {
                Ok(response) => return Ok(response),
                Err(why) if is_refusal(&why) => return Err(why),
                Err(why) => results.add(&source_at(cluster, "cluster"), Err(failure(why)), filter),
            }
        }
        match self.master.get_within(&path, TIMEOUT).await {
            // A 404 only means that the master's audit log is turned off; any other error fails the search.
            Err(why) if why.status() != StatusCode::NOT_FOUND => return Err(why),
            response => results.add(&source_at(&self.master, "master"), response.map_err(failure), filter),
        }
        for (name, scheduler) in &self.schedulers {
            let response = scheduler.get_within(&path, TIMEOUT).await;
            results.add(&source_at(scheduler, name), response.map_err(failure), filter);
        }
        Ok(results)
    }

    /// Reads all pages of the master's list of agents. `found` in a page is the total number.
    async fn agents(&self) -> Result<Vec<Agent>, RequestError> {
        let mut agents = Vec::new();
        loop {
            let page: Agents =
                self.master.get(&format!("/overview/agents?limit=1000&offset={}", agents.len())).await?;
            let is_last = page.agents.is_empty() || agents.len() + page.agents.len() >= page.found;
            agents.extend(page.agents);
            if is_last {
                return Ok(agents);
            }
        }
    }

    /// Searches the active agents in parallel. The others are reported as not answering.
    async fn search_agents(&self, agents: &[Agent], filter: &AuditFilter, results: &mut AuditResults) {
        let (active, absent): (Vec<&Agent>, Vec<&Agent>) =
            agents.iter().partition(|agent| agent.state == "active");
        // An agent that has come back with a new id still has its log.
        let is_back = |absent_agent: &Agent| {
            active
                .iter()
                .any(|agent| agent.hostname == absent_agent.hostname && agent.address == absent_agent.address)
        };
        for agent in absent.into_iter().filter(|agent| !is_back(agent)) {
            results.add(&source_of(agent), Err(SearchFailure::NoAnswer), filter);
        }

        let mut waiting = active.into_iter();
        let mut requests = JoinSet::new();
        loop {
            while requests.len() < MAX_PARALLEL
                && let Some(agent) = waiting.next()
            {
                let master = self.master.clone();
                let path = agent_path(&agent.id, filter);
                let source = source_of(agent);
                requests.spawn(async move { (source, master.get_within(&path, TIMEOUT).await) });
            }

            let Some(finished) = requests.join_next().await else { break };
            if let Ok((source, response)) = finished {
                results.add(&source, response.map_err(failure), filter);
            }
        }

        results.missing.sort_by(|a, b| a.host.cmp(&b.host));
    }
}

fn agent_path(id: &str, filter: &AuditFilter) -> String {
    format!("/agent/{}/audit?{}", encode(id), filter.to_query())
}

fn source_at(server: &Server, component: &'static str) -> LogSource {
    let host = server.address().map_or_else(|_| "the leader".to_owned(), |address| address.host);
    LogSource { host, address: String::new(), component }
}

fn source_of(agent: &Agent) -> LogSource {
    let address = agent.address.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
    LogSource { host: agent.hostname.clone(), address, component: "agent" }
}

fn is_refusal(error: &RequestError) -> bool {
    matches!(error.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// Classifies why one log could not be searched.
fn failure(error: RequestError) -> SearchFailure {
    match error {
        RequestError::NoLeader
        | RequestError::Unreachable(_)
        | RequestError::Refused(StatusCode::GATEWAY_TIMEOUT | StatusCode::BAD_GATEWAY, _) => {
            SearchFailure::NoAnswer
        }
        RequestError::Refused(StatusCode::FORBIDDEN, _) => SearchFailure::Forbidden,
        other => SearchFailure::Other(other.text()),
    }
}

//! Decides from the agents' probes which paths of overlay networks are broken.
//!
//! A probe is a round trip, so a broken path fails those of both ends, and only that counts. An agent that is down,
//! restarting or of an earlier version answers no probes either, but it reports none. Where two hosts' MTUs differ, the
//! smaller probe decides, as TCP agrees on that size.

use core::net::SocketAddr;
use std::collections::BTreeMap;

use model::AgentId;
use model::problems::{OverlayRoute, PathFault, Problem};
use wire::link::{FailedProbe, NetworkNeeds};

use crate::logic::state::State;

/// The most broken pairs that are listed.
const MAX_PAIRS: usize = 50;

/// An agent that answers the master, and has failed probes.
struct Reporter<'a> {
    id: &'a AgentId,
    hostname: &'a str,
    needs: &'a NetworkNeeds,
}

/// By their endpoints.
struct Reporters<'a>(BTreeMap<&'a str, Reporter<'a>>);

impl<'a> Reporters<'a> {
    fn new(state: &'a State) -> Reporters<'a> {
        let mut reporters = BTreeMap::new();
        for (id, needs) in state.networks.needs.iter() {
            if !needs.message.failed_probes.is_empty()
                && let Some(agent) = state.agents.get(id)
                && state.agents.link_of(id) == Some(needs.link)
                && agent.silent_since.is_none()
            {
                let reporter = Reporter { id, hostname: &agent.facts.info.hostname, needs: &needs.message };
                reporters.insert(needs.message.endpoint.as_str(), reporter);
            }
        }
        Reporters(reporters)
    }

    /// The peer of a probe from `endpoint`, if it reports the same.
    fn confirm(&self, endpoint: &str, probe: &FailedProbe) -> Option<&Reporter<'a>> {
        let is_reverse =
            |other: &FailedProbe| other.peer == endpoint && other.answers_small == probe.answers_small;
        self.0.get(probe.peer.as_str()).filter(|peer| peer.needs.failed_probes.iter().any(is_reverse))
    }
}

/// Queues a message for the peers whose verdict an agent's new needs may change. Precedes storing these.
pub(super) fn on_needs(state: &mut State, agent: &AgentId, needs: &NetworkNeeds) {
    let before = state.networks.needs.get(agent).map_or(&[][..], |needs| &needs.message.failed_probes);
    if before == needs.failed_probes {
        return;
    }

    let reporters = Reporters::new(state);
    let probes = before.iter().chain(&needs.failed_probes);
    let peers: Vec<AgentId> = probes
        .filter_map(|probe| reporters.confirm(&needs.endpoint, probe))
        .map(|peer| peer.id.clone())
        .collect();
    state.networks.queue.outdated.extend(peers);
}

/// The endpoints of the peers that confirm an agent's failed probes.
pub(super) fn broken_paths(state: &State, needs: &NetworkNeeds) -> Vec<String> {
    if needs.failed_probes.is_empty() {
        return Vec::new();
    }

    let reporters = Reporters::new(state);
    let confirmed =
        needs.failed_probes.iter().filter(|probe| reporters.confirm(&needs.endpoint, probe).is_some());
    confirmed.map(|probe| probe.peer.clone()).collect()
}

pub(in crate::logic) fn problems(state: &State) -> Vec<Problem> {
    let reporters = Reporters::new(state);

    let mut problems = Vec::new();
    for (endpoint, reporter) in &reporters.0 {
        for probe in reporter.needs.failed_probes.iter().filter(|probe| *endpoint < probe.peer.as_str()) {
            if problems.len() == MAX_PAIRS {
                return problems;
            }
            if let Some(peer) = reporters.confirm(endpoint, probe) {
                problems.extend(describe(reporter, peer, probe));
            }
        }
    }
    problems
}

fn describe(reporter: &Reporter<'_>, peer: &Reporter<'_>, probe: &FailedProbe) -> Option<Problem> {
    let ends: [SocketAddr; 2] = [reporter.needs.endpoint.parse().ok()?, probe.peer.parse().ok()?];
    let names = [host_name(reporter, ends[0]), host_name(peer, ends[1])];

    let fault = if probe.answers_small { PathFault::DropsLarge } else { PathFault::Blocked };
    let route = if probe.is_encrypted {
        OverlayRoute::Encrypted
    } else {
        OverlayRoute::Direct(ends.map(|end| end.port()))
    };
    Some(fault.problem(&names, route).at_addresses(&ends.map(|end| end.ip())))
}

fn host_name(reporter: &Reporter<'_>, endpoint: SocketAddr) -> String {
    let address = endpoint.ip().to_string();
    if reporter.hostname == address { address } else { format!("{} ({address})", reporter.hostname) }
}

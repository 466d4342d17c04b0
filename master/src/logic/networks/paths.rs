//! Decides from the agents' probes which paths of overlay networks are broken.
//!
//! A probe is a round trip, so a broken path fails those of both ends, and only that counts. An agent that is down
//! or restarting answers no probes either, but it reports none. Where two hosts' MTUs differ, the
//! smaller probe decides, as TCP agrees on that size.

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};

use model::AgentId;
use model::problems::{OverlayRoute, PathFault, Problem, ProblemKind, Subject};
use model::services::{STACK_LABEL, label};
use wire::link::{FailedProbe, NetworkNeeds};

use crate::logic::state::State;

/// The most broken pairs that are listed.
const MAX_PAIRS: usize = 50;
/// The most stacks that get a warning.
const MAX_STACKS: usize = 1000;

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
    let mut warnings = BTreeMap::new();
    'pairs: for (endpoint, reporter) in &reporters.0 {
        for probe in reporter.needs.failed_probes.iter().filter(|probe| *endpoint < probe.peer.as_str()) {
            if problems.len() == MAX_PAIRS {
                break 'pairs;
            }
            if let Some(peer) = reporters.confirm(endpoint, probe) {
                problems.extend(describe(reporter, peer, probe));
                for &(stack, _) in stacks_on(state, reporter.id).intersection(&stacks_on(state, peer.id)) {
                    warnings.entry(stack).or_insert_with(|| stack_warning(stack, reporter, peer, probe));
                }
            }
        }
    }

    problems.extend(warnings.into_values().take(MAX_STACKS));
    problems
}

/// The stacks with tasks on an agent, paired with each overlay network of those tasks.
fn stacks_on<'a>(state: &'a State, agent: &AgentId) -> BTreeSet<(&'a str, String)> {
    let mut stacks = BTreeSet::new();
    for task in state.tasks.on(agent).filter(|task| !task.latest_state.is_terminal()) {
        let Some(stack) = label(task.info.labels.as_ref(), STACK_LABEL) else { continue };
        for interface in model::networks::wanted(task.info.container.as_deref()) {
            if state.networks.table.contains_key(&interface.network) {
                stacks.insert((stack, interface.network));
            }
        }
    }
    stacks
}

/// A stack's team sees neither the pair's problem nor its cause. So this has no addresses, by which a cause would hide it.
fn stack_warning(stack: &str, reporter: &Reporter<'_>, peer: &Reporter<'_>, probe: &FailedProbe) -> Problem {
    let effect = if probe.answers_small { "lose large packets to" } else { "can't reach" };
    let cause = format!("its containers on {} and {} {effect} each other", reporter.hostname, peer.hostname);
    let remedy =
        "have the network between these hosts repaired, as an administrator's `tepui status` advises";
    Problem::warning(ProblemKind::OverlayDown, Subject::new("stack", stack), cause, remedy).owned_by(stack)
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

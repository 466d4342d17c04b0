//! Tells agents the addresses of the cluster's hosts, the only clients of ports that exist for ingress or VIPs.
//!
//! An agent that asks gets a snapshot, and then the changes. A new leader knows a host's addresses only when its agent is
//! back, so until all are, a snapshot only adds.

use core::net::{Ipv4Addr, SocketAddrV4};
use std::collections::BTreeSet;
use std::mem::take;
use std::time::Duration;

use model::{AgentId, Instant};
use wire::link;

use crate::logic::state::State;
use crate::logic::timers::Timer;

/// Minimum interval between two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default)]
pub(in crate::logic) struct ClusterHosts {
    /// The addresses of this master's host.
    local_addresses: BTreeSet<Ipv4Addr>,
    /// The addresses that subscribers have.
    sent: BTreeSet<u32>,
    subscribers: BTreeSet<AgentId>,
    /// Agents that get a snapshot in the next round.
    waiting: BTreeSet<AgentId>,
    is_outdated: bool,
    next_round: Instant,
    has_timer: bool,
}

impl ClusterHosts {
    pub(super) fn set_local_addresses(&mut self, addresses: BTreeSet<Ipv4Addr>) {
        self.local_addresses = addresses;
        self.is_outdated = true;
    }

    /// Handles an agent that has registered or was removed. Its subscription on an earlier link no longer counts.
    pub(super) fn on_agent_changed(&mut self, agent: &AgentId) {
        self.subscribers.remove(agent);
        self.waiting.remove(agent);
        self.is_outdated = true;
    }

    pub(super) fn on_needs(&mut self, agent: &AgentId, wants_hosts: bool) {
        if wants_hosts && !self.subscribers.contains(agent) {
            self.waiting.insert(agent.clone());
        }
        self.is_outdated = true;
    }
}

/// Sends changed addresses to subscribers and a snapshot to new ones, at most once per [`ROUND_INTERVAL`].
pub(super) fn finish_step(state: &mut State) {
    let hosts = &mut state.networks.hosts;
    let has_recipients = !hosts.subscribers.is_empty() || !hosts.waiting.is_empty();
    if !hosts.is_outdated || !has_recipients {
        return;
    }
    if state.now < hosts.next_round {
        if !std::mem::replace(&mut hosts.has_timer, true) {
            state.timers.set(hosts.next_round, Timer::Isolation);
        }
        return;
    }

    // Moved out, so that `state` can be borrowed for sending. It is put back at the end.
    let mut hosts = take(hosts);
    let mut current = agent_addresses(state);
    current.extend(hosts.local_addresses.iter().map(|address| address.to_bits()));
    if current != hosts.sent {
        let added = current.difference(&hosts.sent).copied().collect();
        let removed = hosts.sent.difference(&current).copied().collect();
        send(state, &hosts.subscribers, &link::ClusterHosts { added, removed, replaces: false });
    }

    // While agents of the registry are missing, the list is incomplete and may only add addresses.
    let replaces = state.agents.recovered().is_empty();
    let snapshot =
        link::ClusterHosts { added: current.iter().copied().collect(), removed: Vec::new(), replaces };
    send(state, &hosts.waiting, &snapshot);

    hosts.subscribers.append(&mut hosts.waiting);
    let next_round = state.now + ROUND_INTERVAL;
    state.networks.hosts =
        ClusterHosts { sent: current, is_outdated: false, next_round, has_timer: false, ..hosts };
}

fn send(state: &mut State, agents: &BTreeSet<AgentId>, hosts: &link::ClusterHosts) {
    for agent in agents {
        state.send_to_agent(
            agent,
            link::Isolation { hosts: Some(hosts.clone()), ..link::Isolation::default() },
        );
    }
}

/// All IPv4 addresses of agents, as bits: a host may connect from any of them.
/// Unreachable agents count, since their tasks may still run.
fn agent_addresses(state: &State) -> BTreeSet<u32> {
    let mut addresses = BTreeSet::new();
    for agent in state.agents.keys().chain(state.agents.unreachable().keys()) {
        let registered = state.agents.get(agent).map(|row| &row.facts.address);
        let address = registered.or_else(|| state.agents.unreachable().get(agent).map(|row| &row.address));
        addresses.extend(address.and_then(|text| Some(text.parse::<SocketAddrV4>().ok()?.ip().to_bits())));
        let stated = state.networks.needs.get(agent).and_then(|needs| needs.message.isolation.as_deref());
        addresses.extend(stated.into_iter().flat_map(|needs| needs.addresses.iter().copied()));
    }
    addresses
}

//! Network isolation: tells agents with isolated containers which addresses to block, and which ports stay open.
//!
//! Agents, tasks, VIPs and servers each contribute entries to one [`Table`]. An agent names the teams of its isolated
//! containers, gets a snapshot, and then the changes that concern these teams. Nothing happens in a cluster whose
//! policies isolate nobody.
//!
//! A new leader knows a host's addresses and a task's ports only when the agent is back. So agents unblock an address
//! only when they are told to, and close unlisted ports only once the leader has recovered.

mod sources;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use model::{AgentId, Instant};
use security::access::Rule;
use wire::link;

pub(in crate::logic) use sources::Source;
pub use sources::{ClusterServers, GatewayPorts};
use table::Table;

use crate::logic::state::State;
use crate::logic::timers::Timer;
use crate::logic::vips::RECOVERY_PAUSE;

/// Minimum interval between the starts of two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// Work budget of one step, in message entries. Each message also has a fixed cost.
const MAX_STEP_ENTRIES: usize = 20_000;
const MESSAGE_ENTRIES: usize = 60;
/// Pause before a round continues with the next agents.
const STEP_PAUSE: Duration = Duration::from_millis(5);
/// Time that gateways have to announce their ports to a new leader.
const GATEWAY_PAUSE: Duration = Duration::from_secs(5);

/// The master's state of network isolation.
#[derive(Clone, Debug, Default)]
pub(in crate::logic) struct Isolation {
    /// None until the service has reported them. No agent gets a snapshot without them.
    servers: Option<ClusterServers>,
    /// None while no policy isolates containers.
    active: Option<Box<Active>>,
}

#[derive(Clone, Debug, Default)]
struct Active {
    table: Table,
    /// Sources whose entries may have changed since the round began.
    touched: BTreeSet<Source>,
    /// Agents with isolated containers, with their subscription on the current link.
    subscribers: BTreeMap<AgentId, Subscription>,
    /// Subscribers that get a snapshot in the next round.
    waiting: BTreeSet<AgentId>,
    /// The agents that still get a message of this round.
    recipients: BTreeMap<AgentId, Content>,
    /// The changes of this round, by team.
    changes: BTreeMap<String, link::Isolation>,
    /// Whether this leader knows all open ports.
    is_recovered: bool,
    /// Whether the next round replaces the ports of all subscribers.
    replaces_ports: bool,
    /// Earliest time of the next round, and of the next message.
    next_round: Instant,
    due: Instant,
    timer: Option<Instant>,
}

/// The kind of a message.
#[derive(Clone, Copy, Debug)]
enum Content {
    Changes,
    /// All open ports, but only the changes of hosts: all hosts for all agents would take quadratic time.
    Ports,
    Snapshot,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Subscription {
    teams: BTreeSet<String>,
    generation: u64,
}

impl Isolation {
    /// Marks the entries of a source as outdated.
    pub(in crate::logic) fn touch(&mut self, source: impl FnOnce() -> Source) {
        if let Some(active) = &mut self.active {
            active.touched.insert(source());
        }
    }
}

impl Isolation {
    /// Whether an address is that of a master or a ZooKeeper server.
    pub(in crate::logic) fn has_server(&self, address: core::net::Ipv4Addr) -> bool {
        self.servers.as_ref().is_some_and(|servers| servers.hosts.contains(&address))
    }

    pub(super) fn server_hosts(&self) -> impl Iterator<Item = core::net::Ipv4Addr> {
        self.servers.iter().flat_map(|servers| servers.hosts.iter().copied())
    }
}

/// Handles the service's report of masters, ZooKeeper servers and gateways.
pub(in crate::logic) fn on_servers(state: &mut State, mut servers: ClusterServers) {
    state.networks.hosts.set_local_addresses(servers.local_addresses.clone());
    // A master that is down for a moment still has its host.
    servers.hosts.extend(state.networks.isolation.servers.take().into_iter().flat_map(|before| before.hosts));
    state.networks.isolation.servers = Some(servers);
    state.networks.isolation.touch(|| Source::Servers);
}

/// Handles an agent that has registered or was removed. Its subscription on an earlier link no longer counts.
pub(in crate::logic) fn on_agent_changed(state: &mut State, agent: &AgentId) {
    state.networks.hosts.on_agent_changed(agent);
    if let Some(active) = &mut state.networks.isolation.active {
        active.subscribers.remove(agent);
        active.touched.insert(Source::Agent(agent.clone()));
    }
}

/// Updates an agent's subscription from the needs that it has reported. A new or changed one gets a snapshot.
pub(super) fn on_needs(state: &mut State, agent: &AgentId) {
    let wants_hosts = sources::stated_needs(state, agent).is_some_and(|needs| needs.wants_hosts);
    state.networks.hosts.on_needs(agent, wants_hosts);
    if state.networks.isolation.active.is_none() {
        return;
    }
    let subscription =
        sources::stated_needs(state, agent).filter(|needs| !needs.teams.is_empty()).map(|needs| {
            Subscription { teams: needs.teams.iter().cloned().collect(), generation: needs.generation }
        });
    let Some(active) = &mut state.networks.isolation.active else { return };
    active.touched.insert(Source::Agent(agent.clone()));
    let old_subscription = active.subscribers.remove(agent);
    if let Some(subscription) = subscription {
        if old_subscription.as_ref() != Some(&subscription) {
            active.waiting.insert(agent.clone());
        }
        active.subscribers.insert(agent.clone(), subscription);
    }
}

/// Clears an expired timer. `finish_step` does the work.
pub(in crate::logic) fn on_timer(state: &mut State) {
    if let Some(active) = &mut state.networks.isolation.active {
        active.timer.take_if(|due| *due <= state.now);
    }
}

/// Turns isolation on or off as the policies require, and sends agents the messages that are due.
pub(in crate::logic) fn finish_step(state: &mut State) {
    if !state.has_stepped_down() {
        super::cluster_hosts::finish_step(state);
    }
    let mut policies = state.policy.grants.policies.values();
    if state.has_stepped_down() || policies.all(|policy| policy.allow.contains(&Rule::ClusterAccess)) {
        state.networks.isolation.active = None;
        return;
    }
    if state.networks.isolation.active.is_none() {
        state.networks.isolation.active =
            Some(Box::new(Active { touched: sources::all(state), ..Active::default() }));
        let agents: Vec<AgentId> = state.networks.needs.keys().cloned().collect();
        agents.iter().for_each(|agent| on_needs(state, agent));
    }
    if state.networks.isolation.servers.is_some()
        && let Some(mut active) = state.networks.isolation.active.take()
    {
        active.proceed(state);
        state.networks.isolation.active = Some(active);
    }
}

impl Active {
    /// Starts or continues a round if one is due, and sets the timer for the next work.
    fn proceed(&mut self, state: &mut State) {
        // Recovery ends after a pause for gateways or, while agents of the registry are missing, after `RECOVERY_PAUSE`.
        let recovery_end =
            state.elected + if state.agents.recovered().is_empty() { GATEWAY_PAUSE } else { RECOVERY_PAUSE };
        if !self.is_recovered && recovery_end <= state.now {
            self.is_recovered = true;
            self.replaces_ports = true;
        }
        if !self.is_idle() && self.due <= state.now {
            if self.recipients.is_empty() {
                self.begin_round(state);
            }
            self.send_some(state);
        }
        let deadlines = [(!self.is_idle()).then_some(self.due), (!self.is_recovered).then_some(recovery_end)];
        if let Some(due) = deadlines.into_iter().flatten().min()
            && self.timer.is_none_or(|timer| due < timer)
        {
            self.timer = Some(due);
            state.timers.set(due, Timer::Isolation);
        }
    }

    fn is_idle(&self) -> bool {
        self.touched.is_empty()
            && self.waiting.is_empty()
            && self.recipients.is_empty()
            && !self.replaces_ports
    }

    /// Recomputes the entries of the touched sources, and decides which agents get which kind of message.
    fn begin_round(&mut self, state: &State) {
        // The ports of a gateway depend on the addresses of the agent on its host.
        if self.touched.iter().any(|source| matches!(source, Source::Agent(_))) {
            self.touched.insert(Source::Servers);
        }
        for source in take(&mut self.touched) {
            let entries = sources::entries(state, &source, self.table.entries_of(&source));
            self.table.set(source, entries);
        }
        self.changes = self.table.take_changes();
        if take(&mut self.replaces_ports) {
            self.recipients = self.subscribers.keys().map(|agent| (agent.clone(), Content::Ports)).collect();
        } else if !self.changes.is_empty() {
            let is_for_all = self.changes.contains_key(table::ALL_TEAMS);
            let concerned = self.subscribers.iter().filter(|(_, subscription)| {
                is_for_all || subscription.teams.iter().any(|team| self.changes.contains_key(team))
            });
            self.recipients = concerned.map(|(agent, _)| (agent.clone(), Content::Changes)).collect();
        }
        self.recipients.extend(take(&mut self.waiting).into_iter().map(|agent| (agent, Content::Snapshot)));
        self.next_round = state.now + ROUND_INTERVAL;
    }

    /// Sends the messages of the round to the next agents.
    fn send_some(&mut self, state: &mut State) {
        let mut budget = MAX_STEP_ENTRIES;
        let vip_range = state.settings.virtual_addresses;
        while budget > 0 {
            let Some((agent, content)) = self.recipients.pop_first() else { break };
            let Some(Subscription { teams, .. }) = self.subscribers.get(&agent) else { continue };
            let message = match content {
                Content::Snapshot => link::Isolation {
                    replaces_ports: self.is_recovered,
                    vip_range: vip_range.map(|range| range.to_string()).unwrap_or_default(),
                    ..self.table.snapshot(teams)
                },
                Content::Ports => link::Isolation {
                    replaces_ports: true,
                    opened: self.table.open_ports(teams),
                    closed: Vec::new(),
                    ..self.changes_for(teams)
                },
                Content::Changes => self.changes_for(teams),
            };

            let size =
                message.blocked.len() + message.unblocked.len() + message.opened.len() + message.closed.len();
            budget = budget.saturating_sub(MESSAGE_ENTRIES + size);
            state.send_to_agent(&agent, message);
        }

        self.due = if self.recipients.is_empty() { self.next_round } else { state.now + STEP_PAUSE };
    }

    /// Merges this round's changes for all teams with the port changes of these teams.
    fn changes_for(&self, teams: &BTreeSet<String>) -> link::Isolation {
        let mut message = self.changes.get(table::ALL_TEAMS).cloned().unwrap_or_default();
        for team_changes in teams.iter().filter_map(|team| self.changes.get(team)) {
            message.opened.extend_from_slice(&team_changes.opened);
            message.closed.extend_from_slice(&team_changes.closed);
        }
        message
    }
}

//! Sends agents the VIPs with their instances: all after a registration, and then what changes.
//!
//! Messages are sent in rounds. The first change begins one at once. Later changes wait for the next round, so that an
//! agent gets only a few messages a second.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use model::virtual_addresses::VirtualPort;
use model::{AgentId, Instant};
use wire::link;
use wire::link::from_master::Body;

use super::table::address_in;
use super::wake_up;
use crate::logic::networks::isolation::Source;
use crate::logic::state::State;

/// Minimum interval between the starts of two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(300);
/// Work budget of one step, in message entries. Each message also has a fixed cost.
const MAX_STEP_TEXTS: usize = 10_000;
const MESSAGE_TEXTS: usize = 30;
/// Pause before a round continues with the next agents.
const STEP_PAUSE: Duration = Duration::from_millis(5);

/// Messages that wait, and the current round.
#[derive(Clone, Debug, Default)]
pub(super) struct Messages {
    /// Ports that have changed since the round began.
    changed: BTreeSet<VirtualPort>,
    /// Agents that have registered since. They get everything.
    registered: BTreeSet<AgentId>,
    /// The agents that still get a message of the round, and whether it is the one with everything.
    recipients: BTreeMap<AgentId, bool>,
    /// The round's message about changes, and the one with everything.
    changes: link::VirtualAddresses,
    everything: link::VirtualAddresses,
    /// Earliest time of the next round.
    next_round: Instant,
    /// Earliest time of the next message.
    due: Instant,
}

impl Messages {
    pub(super) fn is_idle(&self) -> bool {
        self.changed.is_empty() && self.registered.is_empty() && self.recipients.is_empty()
    }

    /// Queues an update of a port's instances for all agents.
    pub(super) fn add_change(&mut self, port: &VirtualPort) {
        if !self.changed.contains(port) {
            self.changed.insert(port.clone());
        }
    }
}

/// Queues the full table for an agent that has registered. If no VIP has ever been in use, the agent has none to replace.
pub(in crate::logic) fn on_registered(state: &mut State, agent: &AgentId) {
    let messages = &mut state.vips.messages;
    messages.recipients.remove(agent);
    if !state.vips.addresses.is_empty() || !state.vips.ports.is_empty() {
        messages.registered.insert(agent.clone());
    }
}

/// Continues the current round, or begins the next one, as soon as that is due.
pub(super) fn send(state: &mut State) {
    let messages = &state.vips.messages;
    if messages.is_idle() {
        return;
    }
    if messages.due <= state.now {
        if messages.recipients.is_empty() {
            begin_round(state);
        }
        send_some(state);
    }
    if !state.vips.messages.is_idle() {
        let due = state.vips.messages.due;
        wake_up(state, due);
    }
}

/// Sends the messages of the round to the next agents.
fn send_some(state: &mut State) {
    let mut budget = MAX_STEP_TEXTS;
    while budget > 0 {
        let messages = &mut state.vips.messages;
        let Some((agent, gets_everything)) = messages.recipients.pop_first() else { break };
        let message = if gets_everything { &messages.everything } else { &messages.changes };
        budget = budget.saturating_sub(MESSAGE_TEXTS + texts_in(message));
        let message = message.clone();
        state.send_to_agent(&agent, Body::VirtualAddresses(message));
    }
    let messages = &mut state.vips.messages;
    let is_over = messages.recipients.is_empty();
    messages.due = if is_over { messages.next_round } else { state.now + STEP_PAUSE };
}

/// Builds the round's two messages: the changes for all connected agents, and everything for newly registered ones.
fn begin_round(state: &mut State) {
    let messages = &mut state.vips.messages;
    let changed = take(&mut messages.changed);
    let registered = take(&mut messages.registered);
    changed.iter().for_each(|port| log_problems(state, port));
    changed.iter().for_each(|port| state.networks.isolation.touch(|| Source::Vip(port.clone())));
    let changes = message(state, changed.iter(), false);
    let everything = if registered.is_empty() {
        link::VirtualAddresses::default()
    } else {
        message(state, state.vips.ports.keys(), true)
    };
    let has_changes = !changes.addresses.is_empty();
    // The flag of a recipient tells whether it gets everything.
    let linked = state.agents.iter().filter(|(_, row)| has_changes && row.link.is_some());
    let mut recipients: BTreeMap<AgentId, bool> = linked.map(|(agent, _)| (agent.clone(), false)).collect();
    recipients.extend(registered.into_iter().map(|agent| (agent, true)));
    let next_round = if recipients.is_empty() { state.now.instant } else { state.now + ROUND_INTERVAL };
    state.vips.messages = Messages { recipients, changes, everything, next_round, ..Messages::default() };
}

/// The message about some ports, or about all.
fn message<'a>(
    state: &'a State,
    ports: impl Iterator<Item = &'a VirtualPort>,
    complete: bool,
) -> link::VirtualAddresses {
    let range = state.settings.virtual_addresses.map(|range| range.to_string()).unwrap_or_default();
    link::VirtualAddresses {
        complete,
        range,
        addresses: ports.filter_map(|port| entry(state, port)).collect(),
    }
}

/// Describes a port; none until the registry has its address.
fn entry(state: &State, port: &VirtualPort) -> Option<link::VirtualAddress> {
    let vip = address_in(&state.vips.addresses, state.settings.virtual_addresses, &port.name)?;
    let row = state.vips.ports.get(port);
    let (backends, draining) = row.map(|row| row.backends(port, vip)).unwrap_or_default();
    Some(link::VirtualAddress {
        address: vip.address.to_string(),
        port: port.port.into(),
        protocol: port.protocol().to_owned(),
        backends,
        draining,
        removed: row.is_none(),
    })
}

/// The size of a message in units of the step's budget: two for each port, and one for each backend.
fn texts_in(message: &link::VirtualAddresses) -> usize {
    message.addresses.iter().map(|entry| 2 + entry.backends.len() + entry.draining.len()).sum()
}

/// Logs which tasks can't be behind a port.
fn log_problems(state: &mut State, port: &VirtualPort) {
    let vip = address_in(&state.vips.addresses, state.settings.virtual_addresses, &port.name);
    let (Some(vip), Some(row)) = (vip, state.vips.ports.get(port)) else { return };
    for (task, instance) in row.instances.iter() {
        if let Some(why) = vip.refusal(&task.framework, instance) {
            state.vips.decisions.log_problem(&port.name, &task.framework, &why);
        }
    }
}

//! Tells agents the instances of Compose services, from which they derive names, service addresses and published ports.
//!
//! Nothing is stored: every row follows from a task. An agent that asks gets a snapshot, and then the changes. A new
//! leader knows an agent's tasks only when that is back, so until it has recovered a snapshot only adds.

mod instances;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use model::{AgentId, Instant};
use wire::link;

use super::ids::LinkId;
use super::state::State;
use super::tables::{Task, TaskKey};
use super::timers::Timer;
use super::vips::RECOVERY_PAUSE;
pub(super) use instances::check_launch;

/// Sets the pause between two rounds of messages, so that a small cluster has none.
const AGENTS_PER_MILLISECOND: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Services {
    rows: BTreeMap<TaskKey, link::ServiceInstance>,
    /// The rows with published ports.
    publishers: BTreeSet<TaskKey>,
    /// Tasks that changed in this step.
    touched: BTreeSet<TaskKey>,
    /// Rows that changed since the last round.
    unsent: BTreeSet<TaskKey>,
    /// Agents that start an instance, which must find its dependencies and be separated from others. They don't wait for
    /// the round.
    urgent: BTreeSet<AgentId>,
    subscribers: BTreeMap<AgentId, LinkId>,
    /// Subscribers whose snapshot only added.
    incomplete: BTreeSet<AgentId>,
    next_round: Instant,
    timer: Option<Instant>,
}

impl Services {
    /// Follows a task that is added to the table, if it is an instance.
    pub(super) fn watch(&mut self, task: &Task) {
        if instances::is_instance(task) {
            self.touched.insert(task.key());
            if !task.is_reported {
                self.urgent.insert(task.agent.clone());
            }
        }
    }

    pub(super) fn touch(&mut self, key: &TaskKey) {
        if self.contains(key) {
            self.touched.insert(key.clone());
        }
    }

    pub(super) fn contains(&self, key: &TaskKey) -> bool {
        self.rows.contains_key(key)
    }

    /// A message with all instances. With `replaces` the agent drops those that are not in it.
    fn snapshot(&self, replaces: bool) -> link::Services {
        link::Services { instances: self.rows.values().cloned().collect(), replaces, ..Default::default() }
    }

    fn changes(&self) -> link::Services {
        link::Services {
            instances: self.unsent.iter().filter_map(|key| self.rows.get(key)).cloned().collect(),
            removed: self.unsent.iter().filter(|key| !self.contains(key)).map(instances::id_of).collect(),
            ..Default::default()
        }
    }
}

/// Whether this leader considers its rows complete: all agents are back, or it has waited long enough for them.
fn is_recovered(state: &State) -> bool {
    state.agents.recovered().is_empty() || state.now >= state.elected + RECOVERY_PAUSE
}

/// Sends a snapshot once on each link.
pub(super) fn subscribe(state: &mut State, agent: &AgentId, link: LinkId) {
    if state.networks.services.subscribers.insert(agent.clone(), link) == Some(link) {
        return;
    }
    update_rows(state);
    let replaces = is_recovered(state);
    if !replaces {
        state.networks.services.incomplete.insert(agent.clone());
    }
    let snapshot = state.networks.services.snapshot(replaces);
    state.send_to_agent(agent, snapshot);
}

/// Recomputes the rows of the touched tasks, and marks those that have changed as unsent.
fn update_rows(state: &mut State) {
    for key in take(&mut state.networks.services.touched) {
        let row = instances::of_task(state, &key);
        let services = &mut state.networks.services;
        if services.rows.get(&key) == row.as_ref() {
            continue;
        }
        services.publishers.remove(&key);
        services.rows.remove(&key);
        if let Some(row) = row {
            if !row.ports.is_empty() {
                services.publishers.insert(key.clone());
            }
            services.rows.insert(key.clone(), row);
        }
        services.unsent.insert(key);
    }
}

/// Sends subscribers the changed instances when a round is due, and urgent agents at once. After the recovery, those
/// with an incomplete snapshot get a complete one.
pub(super) fn finish_step(state: &mut State) {
    if state.has_stepped_down() {
        return;
    }

    update_rows(state);
    if !state.networks.services.incomplete.is_empty() {
        if is_recovered(state) {
            let agents = take(&mut state.networks.services.incomplete);
            let snapshot = state.networks.services.snapshot(true);
            send(state, &agents, &snapshot);
        } else {
            let due = state.elected + RECOVERY_PAUSE;
            wake_up(state, due);
        }
    }

    let services = &mut state.networks.services;
    let urgent = take(&mut services.urgent);
    if services.unsent.is_empty() {
        return;
    }

    let due = services.next_round;
    if state.now < due {
        if !urgent.is_empty() {
            let changes = services.changes();
            send(state, &urgent, &changes);
        }
        return wake_up(state, due);
    }

    let changes = services.changes();
    services.unsent.clear();
    services.subscribers.retain(|agent, link| state.agents.link_of(agent) == Some(*link));
    let agents: BTreeSet<AgentId> = services.subscribers.keys().cloned().collect();
    services.next_round = state.now + Duration::from_millis((agents.len() / AGENTS_PER_MILLISECOND) as u64);
    send(state, &agents, &changes);
}

/// Sends a message to those of the agents that have subscribed on their current link.
fn send(state: &mut State, agents: &BTreeSet<AgentId>, message: &link::Services) {
    for agent in agents {
        let subscribed = state.networks.services.subscribers.get(agent).copied();
        if subscribed.is_some() && subscribed == state.agents.link_of(agent) {
            state.send_to_agent(agent, message.clone());
        }
    }
}

/// Sets the timer, unless an earlier one is pending.
fn wake_up(state: &mut State, due: Instant) {
    if state.networks.services.timer.is_none_or(|timer| due < timer) {
        state.networks.services.timer = Some(due);
        state.timers.set(due, Timer::Services);
    }
}

/// Clears an expired timer. `finish_step` does the work.
pub(super) fn on_timer(state: &mut State) {
    state.networks.services.timer = None;
}

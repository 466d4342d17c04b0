//! Virtual addresses: keeps the instances behind each virtual port in step with the tasks, and sends them to the agents.
//!
//! Only tasks with labels of virtual addresses are watched. When the row of one changes, its instances are found anew at
//! the end of the step. A name has its address, and a framework its fixed one, only after the registry has stored that.
//!
//! A new leader knows the tasks of an agent only when that agent is back. A table without the tasks of missing agents
//! would lead no connections to them. So for a while agents keep what they have from the leader before.

mod addresses;
mod instances;
mod messages;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use model::virtual_addresses::{VirtualPort, may_have_labels};
use model::{AgentId, FrameworkId, TaskId, Timestamp};

use super::networks::isolation::Source;
use super::state::{State, Task, TaskKey};
use super::timers::Timer;

pub(super) use addresses::{on_written, prune};
pub(super) use instances::mappings_of;
pub(super) use messages::on_registered;
pub(crate) use table::address_in;
pub use table::{AddressOwner, KeptAddress, PortInstances, VirtualAddressChange, VirtualAddressTable};

use addresses::Decisions;
use messages::Messages;
use table::Instance;

/// Longest time after an election for which agents keep what they have while others are still away.
pub(super) const RECOVERY_PAUSE: Duration = Duration::from_secs(30);

/// Watched tasks, and work on virtual addresses that waits.
#[derive(Clone, Debug, Default)]
pub(super) struct VirtualQueue {
    /// Tasks with labels of virtual addresses, and their ports in the table.
    watched: BTreeMap<TaskKey, BTreeSet<VirtualPort>>,
    /// Watched tasks that changed in this step.
    changed: BTreeSet<TaskKey>,
    decisions: Decisions,
    messages: Messages,
    /// Time of the next timer.
    timer: Option<Timestamp>,
}

impl State {
    /// Watches a task that is added to the table, if its labels may ask for virtual addresses.
    pub(super) fn watch_virtual_ports(&mut self, task: &Task) {
        let (discovery, labels) = (task.info.discovery.as_deref(), task.info.labels.as_ref());
        if self.settings.virtual_addresses.is_some() && may_have_labels(discovery, labels) {
            let key = (task.framework.clone(), task.id.clone());
            self.virtual_queue.changed.insert(key.clone());
            self.virtual_queue.watched.entry(key).or_default();
        }
    }

    /// Has the instances of a task found anew at the end of this step, if it is watched.
    pub(super) fn update_virtual_ports(&mut self, key: &TaskKey) {
        let queue = &mut self.virtual_queue;
        if queue.watched.contains_key(key) {
            queue.changed.insert(key.clone());
        }
    }

    /// The same for all tasks of an agent.
    pub(super) fn update_virtual_ports_on(&mut self, agent: &AgentId) {
        let queue = &mut self.virtual_queue;
        if !queue.watched.is_empty() {
            let own = self.tasks_of_agent.get(agent).into_iter().flatten();
            queue.changed.extend(own.filter(|key| queue.watched.contains_key(*key)).cloned());
        }
    }

    /// The same for all tasks of a framework.
    pub(super) fn update_virtual_ports_of(&mut self, framework: &FrameworkId) {
        let queue = &mut self.virtual_queue;
        // The empty id sorts before all others.
        let own = queue.watched.range((framework.clone(), TaskId::from(""))..);
        let own = own.map(|(key, _)| key).take_while(|key| key.0 == *framework);
        queue.changed.extend(own.cloned());
    }

    /// Checks that the table has exactly the instances of the tasks.
    pub(super) fn check_virtual_ports(&self) -> Result<(), String> {
        if self.settings.virtual_addresses.is_none() {
            return Ok(());
        }
        let labelled =
            self.tasks.iter().chain(self.unreachable_tasks.iter()).filter(|(_, task)| {
                may_have_labels(task.info.discovery.as_deref(), task.info.labels.as_ref())
            });
        let mut count = 0;
        for (key, _) in labelled {
            let Some(ports) = self.virtual_queue.watched.get(key) else {
                return Err(format!("task {key:?} has virtual ports and isn't watched"));
            };
            let expected = instances::of_task(self, key).unwrap_or_default();
            let known =
                |port: &VirtualPort| self.virtual_ports.get(port).and_then(|row| row.instances.get(key));
            let is_known =
                expected.iter().all(|(port, instance)| known(port).is_some_and(|row| **row == *instance));
            if !is_known || !expected.keys().eq(ports) {
                return Err(format!(
                    "task {key:?} has the virtual ports {expected:?}, and {ports:?} are known"
                ));
            }
            count += ports.len();
        }
        let listed: usize = self.virtual_ports.values().map(|row| row.instances.len()).sum();
        if listed != count {
            return Err(format!("{listed} instances are behind virtual ports, and tasks have {count}"));
        }
        Ok(())
    }
}

/// Handles all tasks that changed in this step, and sends agents what is due.
pub(super) fn finish_step(state: &mut State) {
    if state.stepped_down {
        return;
    }
    for key in take(&mut state.virtual_queue.changed) {
        update_task(state, &key);
    }
    if state.virtual_queue.decisions.is_idle() && state.virtual_queue.messages.is_idle() {
        return;
    }
    let end = state.elected + RECOVERY_PAUSE;
    if !state.recovered.is_empty() && state.now < end {
        return wake_up(state, end);
    }
    addresses::run_round(state);
    messages::send(state);
}

/// Handles the end of a timer. The end of the step does the rest.
pub(super) fn on_timer(state: &mut State) {
    if state.virtual_queue.timer.is_some_and(|due| due <= state.now) {
        state.virtual_queue.timer = None;
    }
}

/// Sets a timer, unless there is an earlier one.
fn wake_up(state: &mut State, due: Timestamp) {
    if state.virtual_queue.timer.is_none_or(|timer| due < timer) {
        state.virtual_queue.timer = Some(due);
        state.timers.set(due, Timer::VirtualAddresses);
    }
}

/// Updates the instances of a watched task, and stops watching it if it is gone.
fn update_task(state: &mut State, key: &TaskKey) {
    let found = instances::of_task(state, key);
    let is_watched = found.is_some();
    let mut found = found.unwrap_or_default();
    let ports: BTreeSet<VirtualPort> = found.keys().cloned().collect();
    let before = state.virtual_queue.watched.remove(key).unwrap_or_default();
    for port in before.union(&ports) {
        update_instance(state, port, key, found.remove(port));
    }
    if is_watched {
        state.virtual_queue.watched.insert(key.clone(), ports);
    }
}

/// Puts a task behind a port, or takes it away.
fn update_instance(state: &mut State, port: &VirtualPort, key: &TaskKey, instance: Option<Instance>) {
    let known = state.virtual_ports.get(port).and_then(|row| row.instances.get(key));
    if known.map(|known| &**known) == instance.as_ref() {
        return;
    }
    if !state.virtual_ports.contains(port) {
        state.virtual_ports.insert(port.clone(), PortInstances::default());
    }
    let Some(row) = state.virtual_ports.get_mut(port) else { return };
    match instance {
        Some(instance) => drop(row.instances.insert(key.clone(), instance)),
        None => drop(row.instances.remove(key)),
    }
    row.unused_since = row.instances.is_empty().then_some(state.now);
    state.virtual_queue.decisions.reconsider(&port.name);
    state.virtual_queue.messages.add_change(port);
    state.isolation.touch(|| Source::Vip(port.clone()));
}

#[cfg(test)]
mod tests;

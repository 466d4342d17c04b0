//! VIPs: keeps the instances behind each virtual port in step with the tasks, and sends them to the agents.
//!
//! Only tasks with labels of VIPs are watched. When the row of one changes, its instances are re-evaluated at the end
//! of the step. A name has its address, and a framework its fixed one, only after the registry has stored that.
//!
//! A new leader knows the tasks of an agent only when that agent is back. A table without the tasks of missing agents
//! would send no traffic to them. So for a while agents keep the previous leader's table.

mod addresses;
mod instances;
mod messages;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use model::virtual_addresses::{VirtualPort, may_have_labels};
use model::{AgentId, CowMap, FrameworkId, Instant};

use super::networks::isolation::Source;
use super::state::State;
use super::tables::{Task, TaskKey};
use super::timers::Timer;

pub(super) use addresses::{on_written, prune};
pub(super) use instances::mappings_of;
pub(super) use messages::on_registered;
pub(crate) use table::address_in;
pub use table::{PortInstances, StoredVip, VipChange, VipOwner, VipTable};

use addresses::Decisions;
use messages::Messages;
use table::Instance;

/// Maximum time after an election for which agents keep their VIP table while others are still disconnected.
pub(super) const RECOVERY_PAUSE: Duration = Duration::from_secs(30);

/// VIPs, the tasks behind them, and queued work.
#[derive(Debug, Default)]
pub struct VipState {
    /// The addresses as the registry has them.
    pub addresses: Arc<VipTable>,
    /// Their ports, with the tasks behind them.
    pub ports: CowMap<VirtualPort, PortInstances>,
    /// Tasks with labels of VIPs, and their ports in the table.
    watched: BTreeMap<TaskKey, BTreeSet<VirtualPort>>,
    /// Watched tasks that changed in this step.
    changed: BTreeSet<TaskKey>,
    decisions: Decisions,
    messages: Messages,
    timer: Option<Instant>,
}

impl State {
    /// Watches a task that is added to the table, if its labels may ask for VIPs.
    pub(super) fn watch_virtual_ports(&mut self, task: &Task) {
        let discovery = task.info.discovery.as_deref();
        let labels = task.info.labels.as_ref();
        if self.settings.virtual_addresses.is_some() && may_have_labels(discovery, labels) {
            let key = task.key();
            self.vips.changed.insert(key.clone());
            self.vips.watched.entry(key).or_default();
        }
    }

    /// Schedules a task's instances for re-evaluation at the end of this step, if it is watched.
    pub(super) fn update_virtual_ports(&mut self, key: &TaskKey) {
        let queue = &mut self.vips;
        if queue.watched.contains_key(key) {
            queue.changed.insert(key.clone());
        }
    }

    /// Schedules the watched tasks of an agent for re-evaluation.
    pub(super) fn update_virtual_ports_on(&mut self, agent: &AgentId) {
        let queue = &mut self.vips;
        if !queue.watched.is_empty() {
            let keys = self.tasks.keys_on(agent).into_iter();
            queue.changed.extend(keys.filter(|key| queue.watched.contains_key(key)));
        }
    }

    /// Schedules the watched tasks of a framework for re-evaluation.
    pub(super) fn update_virtual_ports_of(&mut self, framework: &FrameworkId) {
        let queue = &mut self.vips;
        // The empty id sorts before all others.
        let following = queue.watched.range(TaskKey::new(framework, "")..);
        let keys = following.map(|(key, _)| key).take_while(|key| key.framework == *framework);
        queue.changed.extend(keys.cloned());
    }

    /// Checks that the table has exactly the instances of the tasks.
    pub(super) fn check_virtual_ports(&self) -> Result<(), String> {
        if self.settings.virtual_addresses.is_none() {
            return Ok(());
        }

        let labelled =
            self.tasks.iter().chain(self.tasks.unreachable().iter()).filter(|(_, task)| {
                may_have_labels(task.info.discovery.as_deref(), task.info.labels.as_ref())
            });
        let mut count = 0;
        for (key, _) in labelled {
            let Some(ports) = self.vips.watched.get(key) else {
                return Err(format!("task {key:?} has virtual ports and isn't watched"));
            };
            let expected = instances::of_task(self, key).unwrap_or_default();
            let known = |port: &VirtualPort| self.vips.ports.get(port).and_then(|row| row.instances.get(key));
            let is_known =
                expected.iter().all(|(port, instance)| known(port).is_some_and(|row| **row == *instance));
            if !is_known || !expected.keys().eq(ports) {
                return Err(format!(
                    "task {key:?} has the virtual ports {expected:?}, and {ports:?} are known"
                ));
            }
            count += ports.len();
        }

        let listed: usize = self.vips.ports.values().map(|row| row.instances.len()).sum();
        if listed != count {
            return Err(format!("{listed} instances are behind virtual ports, and tasks have {count}"));
        }
        Ok(())
    }
}

/// Handles all tasks that changed in this step, and sends agents what is due.
pub(super) fn finish_step(state: &mut State) {
    if state.has_stepped_down() {
        return;
    }
    for key in take(&mut state.vips.changed) {
        update_task(state, &key);
    }
    if state.vips.decisions.is_idle() && state.vips.messages.is_idle() {
        return;
    }
    // While agents of the registry are missing, their tasks are too, so nothing is decided or sent for a while.
    let recovery_end = state.elected + RECOVERY_PAUSE;
    if !state.agents.recovered().is_empty() && state.now < recovery_end {
        return wake_up(state, recovery_end);
    }
    addresses::run_round(state);
    messages::send(state);
}

/// Clears an expired timer. `finish_step` does the work.
pub(super) fn on_timer(state: &mut State) {
    state.vips.timer.take_if(|due| *due <= state.now);
}

/// Sets a timer, unless there is an earlier one.
fn wake_up(state: &mut State, due: Instant) {
    if state.vips.timer.is_none_or(|timer| due < timer) {
        state.vips.timer = Some(due);
        state.timers.set(due, Timer::Vips);
    }
}

/// Updates the instances of a watched task, and stops watching it if it is gone.
fn update_task(state: &mut State, key: &TaskKey) {
    let current = instances::of_task(state, key);
    let is_watched = current.is_some();
    let mut current = current.unwrap_or_default();
    let ports: BTreeSet<VirtualPort> = current.keys().cloned().collect();
    let old_ports = state.vips.watched.remove(key).unwrap_or_default();
    // A port that the task no longer has gets `None`, which removes its instance.
    for port in old_ports.union(&ports) {
        update_instance(state, port, key, current.remove(port));
    }
    if is_watched {
        state.vips.watched.insert(key.clone(), ports);
    }
}

/// Puts a task behind a port, or takes it away.
fn update_instance(state: &mut State, port: &VirtualPort, key: &TaskKey, instance: Option<Instance>) {
    let stored = state.vips.ports.get(port).and_then(|row| row.instances.get(key));
    if stored.map(|stored| &**stored) == instance.as_ref() {
        return;
    }
    if !state.vips.ports.contains(port) {
        state.vips.ports.insert(port.clone(), PortInstances::default());
    }
    let Some(row) = state.vips.ports.get_mut(port) else { return };
    match instance {
        Some(instance) => drop(row.instances.insert(key.clone(), instance)),
        None => drop(row.instances.remove(key)),
    }
    row.unused_since = row.instances.is_empty().then_some(state.now.instant);
    state.vips.decisions.reconsider(&port.name);
    state.vips.messages.add_change(port);
    state.networks.isolation.touch(|| Source::Vip(port.clone()));
}

#[cfg(test)]
mod tests;

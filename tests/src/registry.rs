//! Simulates the registry on the disk of a single master, and its failures.

use std::collections::VecDeque;
use std::time::Duration;

use master::logic::{Event, RegistryOperation, RegistryState, WriteId};
use model::Instant;

use crate::faults::Fault;
use crate::network::delay;
use crate::world::{SimEvent, World};

#[derive(Default)]
pub struct Registry {
    pub contents: RegistryState,
    /// Writes are slow until this time.
    pub slow_until: Instant,
    /// The next write fails.
    pub fails_next: bool,
    writes: VecDeque<(WriteId, RegistryOperation)>,
    last: Instant,
}

impl Registry {
    /// Ends the master: the first `count` pending writes are done, the others are lost.
    pub fn crash(&mut self, count: usize) {
        let pending: Vec<_> = self.writes.drain(..).take(count).collect();
        pending.iter().for_each(|(_, change)| self.contents.apply(change));
    }

    /// Number of pending writes.
    pub fn pending(&self) -> u64 {
        self.writes.len() as u64
    }
}

impl World {
    pub(crate) fn write_registry(&mut self, instance: u64, write_id: WriteId, change: RegistryOperation) {
        self.note(|| format!("registry: {write_id:?} {change:?}"));
        self.registry.writes.push_back((write_id, change));
        // Mesos: a store may take up to 20 s.
        let pause =
            if self.registry.slow_until > self.now { self.within(20) } else { delay(&mut self.random) };
        let when = self.registry.last.max(self.now + pause);
        self.registry.last = when;
        self.at(when, SimEvent::RegistryWrote(instance));
    }

    pub(crate) fn on_registry_write_done(&mut self, instance: u64) {
        if self.masters.get(&instance).is_none_or(|master| master.has_registry_failed) {
            return;
        }
        let Some((write_id, change)) = self.registry.writes.pop_front() else { return };
        let done = !std::mem::take(&mut self.registry.fails_next);
        // A write with an unknown result may have been done.
        if done || self.percent(50) {
            self.registry.contents.apply(&change);
        }
        match self.masters.get_mut(&instance) {
            Some(master) if done => master.registry_checker.contents.apply(&change),
            _ => self.registry_failed(instance),
        }
        self.step_master(instance, Event::Persisted { write_id, done });
        if !done && self.masters.get(&instance).is_some_and(|master| !master.stepped_down) {
            self.report_violation("the registry failed and the master leads on");
        }
    }

    /// The registry has failed: the master must step down, and do nothing more until its process ends.
    fn registry_failed(&mut self, instance: u64) {
        self.faults.add(Fault::WriteRefused);
        self.note(|| "the registry fails".to_owned());
        if let Some(master) = self.masters.get_mut(&instance) {
            master.has_registry_failed = true;
        }
        let pause = self.within(3) + Duration::from_millis(1);
        self.after(pause, SimEvent::MasterEnds(instance));
    }

    /// Injects a fault into the disk of an agent or into the registry.
    pub(crate) fn break_storage(&mut self, agent: usize) {
        let until = self.now + self.within(60);
        // The ensemble has disks of its own.
        let kind = self.random.below(if self.multi_master.is_some() { 2 } else { 4 });
        if matches!(kind, 1 | 2) {
            self.faults.add(Fault::StorageSlow);
        }
        match kind {
            0 => self.agents[agent].disk_broken_until = until,
            1 => self.agents[agent].disk_slow_until = until,
            2 => self.registry.slow_until = until,
            _ => self.registry.fails_next = true,
        }
        self.note(|| format!("storage fails, agent {agent}"));
    }
}

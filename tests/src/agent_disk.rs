//! Simulates the disk of an agent: writes are slow at times, and some are refused.

use std::time::Duration;

use agent::logic::{Event, Ticket, Write};

use crate::faults::Fault;
use crate::world::{SimEvent, World};

impl World {
    pub(crate) fn write_to_disk(&mut self, index: usize, ticket: Ticket, write: Write) {
        if let Write::Resources { .. } = write {
            self.plan_fault_at_write(index);
        }
        let now = self.now;
        let longest = if self.agents[index].disk_slow_until > now { 10_000_000 } else { 5000 };
        let pause = Duration::from_micros(self.random.below(longest));
        let node = &mut self.agents[index];
        let when = node.disk_busy_until.max(now + pause);
        node.disk_busy_until = when;
        node.host.writes.push_back((ticket, write));
        let process = node.process;
        self.at(when, SimEvent::DiskWrote(index, process));
    }

    pub(crate) fn on_disk_written(&mut self, index: usize, process: u64) {
        let now = self.now;
        let refuses =
            self.chaotic && (self.agents[index].disk_broken_until > now || self.random.below(300) == 0);
        let node = &mut self.agents[index];
        if node.process != process || node.state.is_none() {
            return;
        }
        let Some((ticket, write)) = node.host.take_write() else { return };
        let outcome = if refuses && node.host.may_refuse(&write) {
            node.is_id_unsaved |= matches!(write, Write::Agent(_));
            self.faults.add(Fault::WriteRefused);
            self.note(|| format!("the disk of agent {index} refuses {ticket:?}"));
            self.agents[index].host.refuse(&write);
            Err("no space left on device".to_owned())
        } else {
            node.host.apply(now, &write);
            Ok(())
        };
        self.step_agent(index, Event::Checkpointed { ticket, outcome });
    }
}

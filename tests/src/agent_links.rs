//! Simulates the links between agents and masters, at the agents' ends.

use std::time::Duration;

use agent::logic::{Event, LinkId};
use wire::link::{from_agent, from_master};

use crate::detectors::DetectorClient;
use crate::faults::Fault;
use crate::network::{Peer, delay};
use crate::world::{SimEvent, World};

impl World {
    pub(crate) fn send_to_master(&mut self, index: usize, link: LinkId, body: Box<from_agent::Body>) {
        if self.agents[index].connection != Some(link.0) {
            return;
        }
        self.check_agent_message(index, &body);
        let Some(when) = self.network.arrival_at_master(link.0, self.now, &mut self.random) else {
            return self.faults.add(Fault::MessageDropped);
        };
        self.faults.count_if_late(self.now, when);
        // Simulates a sender that repeats a message because it is unsure whether it arrived.
        if self.chaotic && self.percent(1) {
            self.faults.add(Fault::MessageDuplicated);
            self.at(when, SimEvent::ToMaster(link.0, body.clone()));
        }
        self.at(when, SimEvent::ToMaster(link.0, body));
    }

    /// Connects an agent after a pause.
    pub(crate) fn dial(&mut self, index: usize) {
        // The delay keeps agents from overloading a new master.
        let pause = delay(&mut self.random) + self.within(1);
        let process = self.agents[index].process;
        self.after(pause, SimEvent::AgentConnects(index, process));
    }

    pub(crate) fn connect_agent(&mut self, index: usize, process: u64) {
        let now = self.now;
        let node = &self.agents[index];
        if node.process != process || node.state.is_none() || node.connection.is_some() {
            return;
        }
        let reaches = node.partitioned_until <= now;
        match self.find_leader(DetectorClient::Agent(index)) {
            Some(instance) if reaches => {
                let id = self.network.connect(Peer::Agent(index, process), instance);
                self.agents[index].connection = Some(id);
                self.step_agent(index, Event::LinkUp { link: LinkId(id) });
            }
            _ => {
                let pause = self.within(5) + Duration::from_millis(100);
                self.after(pause, SimEvent::AgentConnects(index, process));
            }
        }
    }

    pub(crate) fn on_agent_link_lost(&mut self, index: usize, process: u64, id: u64) {
        let node = &mut self.agents[index];
        if node.process != process || node.connection != Some(id) {
            return;
        }
        node.connection = None;
        self.step_agent(index, Event::LinkLost { link: LinkId(id) });
        self.dial(index);
    }

    pub(crate) fn deliver_to_agent(&mut self, id: u64, epoch: u64, body: Box<from_master::Body>) {
        let Some(connection) = self.network.get(id).filter(|c| !c.broken && !c.is_peer_notified) else {
            return self.faults.add(Fault::MessageDropped);
        };
        let Peer::Agent(index, process) = connection.peer else { return };
        if self.agents[index].process != process || self.agents[index].connection != Some(id) {
            return;
        }
        if let from_master::Body::Shutdown(shutdown) = &*body
            && !std::mem::replace(&mut self.agents[index].leaving, true)
        {
            self.agents[index].is_machine_down = shutdown.message.contains("down for maintenance");
        }
        self.step_agent(index, Event::MasterMessage { link: LinkId(id), epoch, body });
        self.check_epoch(index, id, epoch);
    }

    /// Checks that an agent leaves a master with a lower epoch than it has seen before.
    fn check_epoch(&mut self, index: usize, id: u64, epoch: u64) {
        let node = &mut self.agents[index];
        let before = node.last_epoch;
        node.last_epoch = before.max(epoch);
        if epoch >= before {
            return;
        }
        self.faults.add(Fault::EpochRefused);
        if self.agents[index].connection == Some(id) {
            self.report_violation(format!(
                "agent {index} accepts a master of epoch {epoch} after one of epoch {before}"
            ));
        }
    }
}

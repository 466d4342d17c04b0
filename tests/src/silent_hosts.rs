//! Simulates agents that fall silent without closing their links, and the master's probes of their hosts.

use std::time::Duration;

use master::logic::{Event, HostProbe, LinkId, PROBE_INTERVAL, ProbeResult};
use model::Resources;

use crate::network::Peer;
use crate::world::{SimEvent, World};

impl World {
    /// Pauses a whole host, which then answers no handshake.
    pub fn pause_host(&mut self, host: usize, duration: Duration) {
        self.agents[host].partitioned_until = self.now + duration;
        self.silence_agent(host, duration);
    }

    /// Delays all messages of an agent, as if its process were stopped.
    pub fn silence_agent(&mut self, host: usize, duration: Duration) {
        self.note(|| format!("agent {host} is silent for {duration:?}"));
        let links =
            self.network.open_connections(|peer| matches!(peer, Peer::Agent(index, _) if index == host));

        for id in links {
            let Some(instance) = self.network.get(id).map(|connection| connection.instance) else { continue };
            self.network.stall(id, self.now + duration);

            // The last heartbeat came up to three seconds ago.
            let overdue_after = Duration::from_millis(500) + self.within(3);
            if overdue_after < duration {
                for (delay, is_overdue) in [(overdue_after, true), (duration, false)] {
                    let event = Event::LinkOverdue { link: LinkId(id), is_overdue };
                    self.after(delay, SimEvent::MasterReceives(instance, event.into()));
                }
            }
        }
    }

    pub(crate) fn probe_host(&mut self, instance: u64, probe: HostProbe) {
        let address = probe.address.to_string();
        let address_of = |host| crate::agent_node::settings(host, 0, &Resources::none()).address;
        let host = (0..self.agents.len()).find(|host| address_of(*host) == address);

        let (delay, result) = match host.map(|host| &self.agents[host]) {
            Some(node) if node.partitioned_until <= self.now && node.state.is_some() => {
                (Duration::from_millis(1), ProbeResult::Accepted)
            }
            Some(node) if node.partitioned_until <= self.now => {
                (Duration::from_millis(1), ProbeResult::Refused)
            }
            _ => (PROBE_INTERVAL, ProbeResult::Unanswered),
        };
        let event = Event::HostProbed { probe: probe.into(), result };
        self.after(delay, SimEvent::MasterReceives(instance, event.into()));
    }
}

//! Overlay networks: passes the agent's needs to the master, and the master's assignments to the service.

use wire::link;
use wire::link::from_agent::Body;

use super::effect::Effect;
use super::state::State;

impl State {
    /// Sends the service's new overlay network needs to the master. The service awaits the answer before its next change.
    pub(super) fn networks_needed(&mut self, needs: link::NetworkNeeds) {
        self.network_needs = Some(needs);
        self.send_network_needs();
    }

    /// Passes assignments on, and keeps them for the next master, whose registry may be from a backup.
    pub(super) fn networks_assigned(&mut self, message: link::NetworkAssignments) {
        // Only the answer to the latest needs is kept. A network without blocks or chosen addresses is no longer held.
        if let Some(needs) = self.network_needs.as_mut().filter(|needs| needs.sequence == message.sequence) {
            for assigned in message.networks.iter().filter(|assigned| !assigned.subnet.is_empty()) {
                needs.held.retain(|held| held.network != assigned.network);
                if !assigned.blocks.is_empty() || !assigned.chosen.is_empty() {
                    needs.held.push(link::NetworkAssignment { peers: Vec::new(), ..assigned.clone() });
                }
            }
        }
        self.effects.push(Effect::AssignNetworks(Box::new(message)));
    }

    /// Sends the latest needs if the agent is registered. A master knows them only after each registration.
    pub(super) fn send_network_needs(&mut self) {
        if let (Some(link), Some(needs)) = (self.registered_link(), self.network_needs.clone()) {
            self.send_to_master(link, Body::NetworkNeeds(needs));
        }
    }
}

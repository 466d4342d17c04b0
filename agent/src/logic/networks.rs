//! Overlay networks: passes the agent's needs to the master, and the master's assignments to the service.

use wire::link;
use wire::link::from_agent::Body;

use super::state::State;

impl State {
    /// The service needs something else in overlay networks. It waits for the answer before it changes its needs again.
    pub(super) fn networks_needed(&mut self, needs: link::NetworkNeeds) {
        self.network_needs = Some(needs);
        self.send_network_needs();
    }

    /// Sends the latest needs if the agent is registered. A master knows them only after each registration.
    pub(super) fn send_network_needs(&mut self) {
        if let (Some(link), Some(needs)) = (self.registered_link(), self.network_needs.clone()) {
            self.send_to_master(link, Body::NetworkNeeds(needs));
        }
    }
}

//! Presents the agent's probes of the other hosts in a container's overlay networks.

use model::problems::OverlayRoute;

use super::probe::{Outcome, Probe};
use crate::connections::Interface;
use crate::manager::Networks;
use crate::overlay::PathState;
use crate::tunnel;

/// The most peers that are shown. Those with a fault come first.
const MAX_PEERS: usize = 10;
const DOUBTFUL: &str = "the last probe was lost, but that agent reports no fault so far; it may be down";

/// Blocks.
pub(super) fn results(networks: &Networks, interfaces: &[Interface]) -> Vec<Probe> {
    let vnis: Vec<u32> = interfaces.iter().filter_map(|interface| interface.vni).collect();
    let mut paths = networks.overlay.paths_in(&vnis);
    paths.sort_by_key(|(_, state)| {
        (!matches!(state, PathState::Broken(_)), matches!(state, PathState::Works))
    });

    let mut results = Vec::new();
    for (peer, state) in paths.into_iter().take(MAX_PEERS) {
        let outcome = match state {
            PathState::Works => Outcome::Works(String::new()),
            PathState::Untried => Outcome::Untested("it has not been probed yet".to_owned()),
            PathState::Doubtful => Outcome::Untested(DOUBTFUL.to_owned()),
            PathState::Broken(fault) => {
                let ports = [networks.config.settings.vxlan_port, peer.port()];
                let route = if tunnel::carries_traffic() {
                    OverlayRoute::Encrypted
                } else {
                    OverlayRoute::Direct(ports)
                };
                Outcome::failed(
                    fault.cause(),
                    format!("To repair the overlay of these hosts, {}", fault.remedy(route)),
                )
            }
        };
        results.push(Probe::new("overlay", format!("agent {}", peer.ip()), move || outcome));
    }
    results
}

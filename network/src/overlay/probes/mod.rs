//! Tries the overlay itself: pings the agents in this one's networks through VXLAN, with a small and a full-size packet.
//!
//! An agent can't tell a broken path from a peer that is down. So it only reports its failed
//! probes, and the master compares those of both ends.

mod device;
mod logic;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use locking::lock;
use model::error_chain;
use model::problems::{MAX_FAILED_PROBES, PathFault};
use serving::logging::warn_once;
use wire::link;

use super::Overlay;
use crate::error::Error;
use crate::kernel::links::interface_mtu;
use crate::tunnel;
use device::{Pings, ProbeDevice};
use logic::{Answers, Paths};

/// The pause between two rounds, and so the timeout of a ping.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// For an agent whose address is on the loopback interface.
const DEFAULT_MTU: u32 = 1500;

/// The results of an agent's probes. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct OverlayPaths(Arc<Mutex<Paths>>);

impl OverlayPaths {
    /// The peers that the probes since an instant don't show to work, each with its fault once that is decided.
    #[must_use]
    pub fn unproven(&self, since: Instant) -> BTreeMap<Ipv4Addr, Option<PathFault>> {
        lock(&self.0).unproven(since)
    }

    /// The peers that have not answered their last probe at all.
    pub(crate) fn silent(&self) -> Vec<Ipv4Addr> {
        let paths = lock(&self.0);
        let silent = paths.last_answers().filter(|(_, answers)| *answers == Some(Answers::None));
        silent.map(|(peer, _)| *peer.ip()).collect()
    }
}

/// What is known of the path to a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PathState {
    Untried,
    Works,
    /// The last probe has failed, but the peer hasn't confirmed a fault.
    Doubtful,
    Broken(PathFault),
}

/// A round whose answers are awaited.
pub(crate) struct Round {
    device: ProbeDevice,
    sent_at: Instant,
    pings: Vec<Pings>,
}

impl Overlay {
    /// Reports the results of the last round, and starts the next one if there are peers. Blocks.
    pub(crate) fn probe(&self, last: Option<Round>) -> Option<Round> {
        let paths = &self.config.settings.paths.0;
        if let Some(round) = &last {
            for pings in &round.pings {
                lock(paths).record(pings.peer, round.sent_at, pings.answers());
            }
        }

        let next = self.start_round(last.map(|round| round.device)).unwrap_or_else(|error| {
            warn_once(&format!("can't probe the other agents of overlay networks: {}", error_chain(&error)));
            *lock(paths) = Paths::default();
            None
        });

        let faults: Vec<_> = lock(paths).faults().take(MAX_FAILED_PROBES).collect();
        let is_encrypted = !faults.is_empty() && tunnel::carries_traffic();
        let failed = faults.into_iter().map(|(peer, fault)| link::FailedProbe {
            peer: peer.to_string(),
            answers_small: fault == PathFault::DropsLarge,
            is_encrypted,
        });
        lock(&self.addresses).ipam.failed_probes = failed.collect();
        self.report_needs();
        next
    }

    fn start_round(&self, device: Option<ProbeDevice>) -> Result<Option<Round>, Error> {
        let settings = &self.config.settings;
        let Some(address) = self.config.address else { return Ok(None) };
        let peers = lock(&self.addresses).ipam.remote_peers(Instant::now());
        let targets = lock(&settings.paths.0).choose(&peers);
        if targets.is_empty() {
            return Ok(None);
        }

        let mut device = match device {
            Some(device) => device,
            None => {
                // Like containers, it keeps this MTU if the interface's changes.
                let mtu = settings.mtu.or_else(|| interface_mtu(address)).unwrap_or(DEFAULT_MTU);
                ProbeDevice::create(SocketAddrV4::new(address, settings.vxlan_port), mtu)?
            }
        };
        device.set_peers(&peers).map_err(Error::of("set the addresses of other agents in a VXLAN device"))?;

        let sent_at = Instant::now();
        let pings = device.send(&targets)?;
        Ok(Some(Round { device, sent_at, pings }))
    }

    /// The paths to the other hosts of some networks.
    pub(crate) fn paths_in(&self, vnis: &[u32]) -> Vec<(SocketAddrV4, PathState)> {
        let networks = self.networks().into_iter().filter(|network| vnis.contains(&network.vni));
        let peers: BTreeSet<SocketAddrV4> = networks.flat_map(|network| network.peers).collect();
        let broken = lock(&self.addresses).ipam.broken_paths.clone();
        let paths = lock(&self.config.settings.paths.0);
        let faults: BTreeMap<_, _> = paths.faults().filter(|(peer, _)| broken.contains(peer)).collect();

        let mut states = Vec::new();
        for (peer, answers) in paths.last_answers().filter(|(peer, _)| peers.contains(peer)) {
            let state = match (faults.get(&peer), answers) {
                (Some(fault), _) => PathState::Broken(*fault),
                (None, Some(Answers::FullSize)) => PathState::Works,
                (None, Some(_)) => PathState::Doubtful,
                (None, None) => PathState::Untried,
            };
            states.push((peer, state));
        }
        states
    }
}

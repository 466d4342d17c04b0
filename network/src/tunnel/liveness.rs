//! Tells from WireGuard's counters which peers are heard, and tries the next address of those that aren't. No I/O.
//!
//! The age of a handshake would show a broken tunnel only after three minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use super::Peer;
use super::wg::PeerState;

/// A peer whose tepui is stopped still answers probes with a keepalive, after 10 seconds. One that has restarted behind
/// NAT is found again after 15.
const SILENCE_LIMIT: Duration = Duration::from_secs(24);
/// WireGuard repeats a handshake every five seconds.
const ENDPOINT_TIME: Duration = Duration::from_secs(6);

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reception {
    pub heard: BTreeSet<Ipv4Addr>,
    /// The peers that have been silent for too long. A new peer is in neither set.
    pub unheard: BTreeSet<Ipv4Addr>,
    /// Whether this host has been up for so long that peers should have heard it.
    pub is_settled: bool,
}

#[derive(Default)]
pub(super) struct Liveness {
    started: Option<Instant>,
    peers: BTreeMap<Ipv4Addr, Contact>,
}

struct Contact {
    key: String,
    received: u64,
    was_heard: bool,
    /// When it was last heard, or else added.
    silent_since: Instant,
    attempts: usize,
    next_attempt: Instant,
}

impl Liveness {
    /// Takes the device's state. Returns the endpoints to set, by peer.
    pub fn update(
        &mut self,
        now: Instant,
        peers: &BTreeMap<Ipv4Addr, Peer>,
        states: &BTreeMap<String, PeerState>,
    ) -> BTreeMap<Ipv4Addr, Ipv4Addr> {
        self.started.get_or_insert(now);
        self.peers.retain(|address, contact| {
            peers.get(address).is_some_and(|peer| peer.key.as_ref() == Some(&contact.key))
        });

        let mut endpoints = BTreeMap::new();
        for (address, peer) in peers {
            let Some(key) = &peer.key else { continue };
            let received = states.get(key).map_or(0, |state| state.received);
            let contact = self.peers.entry(*address).or_insert_with(|| Contact {
                key: key.clone(),
                received,
                was_heard: false,
                silent_since: now,
                attempts: 0,
                // A tunnel that has outlived the last process keeps its endpoint.
                next_attempt: if received > 0 { now + SILENCE_LIMIT } else { now },
            });

            if received > contact.received {
                contact.was_heard = true;
                contact.silent_since = now;
                contact.next_attempt = now + SILENCE_LIMIT;
                contact.attempts = 0;
            }
            contact.received = received;

            if (now >= contact.next_attempt || !states.contains_key(key)) && !peer.endpoints.is_empty() {
                // Each change of the configuration can cost the other peers a packet.
                if contact.attempts == 0 || peer.endpoints.len() > 1 || !states.contains_key(key) {
                    endpoints.insert(*address, peer.endpoints[contact.attempts % peer.endpoints.len()]);
                }
                contact.attempts += 1;
                contact.next_attempt = now + ENDPOINT_TIME;
            }
        }
        endpoints
    }

    pub fn reception(&self, now: Instant) -> Reception {
        let is_settled = self.started.is_some_and(|started| now >= started + SILENCE_LIMIT);
        let mut reception = Reception { is_settled, ..Reception::default() };
        for (address, contact) in &self.peers {
            if now >= contact.silent_since + SILENCE_LIMIT {
                reception.unheard.insert(*address);
            } else if contact.was_heard {
                reception.heard.insert(*address);
            }
        }
        reception
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_tried_in_turn_only_while_a_peer_is_silent() {
        let [address, router] = [1, 2].map(|last| Ipv4Addr::new(10, 0, 0, last));
        let peer = Peer {
            key: Some("key".to_owned()),
            endpoints: vec![router, address],
            exempt_ports: BTreeSet::new(),
        };
        let peers = BTreeMap::from([(address, peer)]);
        let start = Instant::now();
        let mut liveness = Liveness::default();
        let mut step = |seconds, received| {
            let now = start + Duration::from_secs(seconds);
            let states =
                BTreeMap::from([("key".to_owned(), PeerState { allowed_ips: String::new(), received })]);
            let endpoint = liveness.update(now, &peers, &states).remove(&address);
            let reception = liveness.reception(now);
            (endpoint, reception.heard.len(), reception.unheard.len())
        };
        assert_eq!(step(0, 0), (Some(router), 0, 0));
        assert_eq!(step(3, 0), (None, 0, 0));
        assert_eq!(step(6, 0), (Some(address), 0, 0));
        assert_eq!(step(12, 64), (None, 1, 0));
        assert_eq!(step(30, 64), (None, 1, 0));
        assert_eq!(step(36, 64), (Some(router), 0, 1));
        assert_eq!(step(42, 128), (None, 1, 0));
    }
}

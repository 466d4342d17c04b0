//! Simulates connections: messages arrive in order after a delay, or not at all after the connection has broken.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Instant;
use model::random::SeededRng;

/// The other end of a master's connection. The master's end has the number of its instance, so that no message reaches
/// a later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Peer {
    /// An agent by index, with the number of its process.
    Agent(usize, u64),
    /// A scheduler by index, with the number of its subscription.
    Scheduler(usize, u64),
    /// A process of the only framework's scheduler, which identifies its connections by their numbers.
    Framework,
}

#[derive(Clone, Debug)]
pub struct Connection {
    pub peer: Peer,
    /// Instance of the master.
    pub instance: u64,
    /// Nothing passes any more.
    pub broken: bool,
    /// Whether the master was notified of the end.
    pub is_master_notified: bool,
    /// Whether the other end was notified.
    pub is_peer_notified: bool,
    to_master: Instant,
    to_peer: Instant,
}

/// All connections, by number.
#[derive(Clone, Debug, Default)]
pub struct Network {
    connections: BTreeMap<u64, Connection>,
    last: u64,
}

/// A random delay as in real networks: mostly short, sometimes long.
pub fn delay(random: &mut SeededRng) -> Duration {
    let limit = if random.below(20) == 0 { 3_000 } else { 30 };
    Duration::from_micros(random.below(limit * 1000) + 50)
}

impl Network {
    /// Opens a connection and returns its number.
    pub fn connect(&mut self, peer: Peer, instance: u64) -> u64 {
        self.last += 1;
        let connection = Connection {
            peer,
            instance,
            broken: false,
            is_master_notified: false,
            is_peer_notified: false,
            to_master: Instant::ZERO,
            to_peer: Instant::ZERO,
        };
        self.connections.insert(self.last, connection);
        self.last
    }

    pub fn get(&self, id: u64) -> Option<&Connection> {
        self.connections.get(&id)
    }

    pub fn get_mut(&mut self, id: u64) -> Option<&mut Connection> {
        self.connections.get_mut(&id)
    }

    /// Open connections to peers for which `of` holds.
    pub fn open_connections(&self, of: impl Fn(Peer) -> bool) -> Vec<u64> {
        let open = self.connections.iter().filter(|(_, c)| !c.broken && of(c.peer));
        open.map(|(id, _)| *id).collect()
    }

    /// Open connections to this master instance.
    pub fn connections_to(&self, instance: u64) -> Vec<u64> {
        let open = self.connections.iter().filter(|(_, c)| !c.broken && c.instance == instance);
        open.map(|(id, _)| *id).collect()
    }

    /// Arrival time at the master of a message sent now, which never overtakes an earlier one.
    pub fn arrival_at_master(&mut self, id: u64, now: Instant, random: &mut SeededRng) -> Option<Instant> {
        let connection = self.connections.get_mut(&id).filter(|c| !c.broken)?;
        connection.to_master = connection.to_master.max(now + delay(random));
        Some(connection.to_master)
    }

    /// Arrival time at the peer of a message sent now.
    pub fn arrival_at_peer(&mut self, id: u64, now: Instant, random: &mut SeededRng) -> Option<Instant> {
        let connection = self.connections.get_mut(&id).filter(|c| !c.broken)?;
        connection.to_peer = connection.to_peer.max(now + delay(random));
        Some(connection.to_peer)
    }

    /// Holds back the messages of a connection in both directions, without breaking it.
    pub fn stall(&mut self, id: u64, until: Instant) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.to_master = connection.to_master.max(until);
            connection.to_peer = connection.to_peer.max(until);
        }
    }

    /// Whether a connection is open, and all messages on it have arrived.
    pub fn is_idle(&self, id: u64, now: Instant) -> bool {
        self.connections.get(&id).is_some_and(|c| {
            !(c.broken || c.is_master_notified || c.is_peer_notified) && c.to_master < now && c.to_peer < now
        })
    }

    /// Removes connections whose end both sides know.
    pub fn sweep(&mut self) {
        self.connections.retain(|_, c| !(c.broken && c.is_master_notified && c.is_peer_notified));
    }
}

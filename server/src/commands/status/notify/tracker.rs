//! Decides which problems this server announces or resolves, and when. No I/O; time is an argument.
//!
//! The sender is the server with the lowest address among those that answer and whose deliveries work. Only it announces
//! problems. Whoever has announced a problem resolves it, and the others take it over if that process disappears.
//!
//! ```text
//!   Nobody ── delivery fails ──▶ Pending ── delivered ──▶ ThisServer ── resolved ──▶ (forgotten)
//!     │  └─────────────────── delivered ───────────────────▶ ▲   │
//!     │                                     the peer is gone │   │ a lower peer has announced it too
//!     └── a peer has announced it ──▶ Peer ──────────────────┘◀──┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use model::problems::Problem;
use serde::{Deserialize, Serialize};

use super::observation::{Finding, Gravity, Observation, Topic};

/// Most problems that are remembered after they began and ended while the receiver was down.
const MAX_MISSED: usize = 1000;

/// What a server with a webhook shows to the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PeerState {
    /// A random id, by which a restart is told from a resolution.
    pub(super) process: u64,
    pub(super) is_failing: bool,
    pub(super) announced: BTreeSet<Topic>,
}

/// The content of one message.
#[derive(Debug, Default)]
pub(super) struct Change {
    pub(super) problems: Vec<Problem>,
    pub(super) resolved: Vec<Problem>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Announcer {
    Nobody,
    /// This server has tried in vain.
    Pending,
    /// A peer may have announced it just before it disappeared. So it is announced if it lasts, and resolved either way.
    Uncertain,
    ThisServer,
    Peer {
        address: IpAddr,
        process: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Listed,
    /// It isn't listed, but one of its sources has not answered.
    Unknown,
    GoneSince(Instant),
}

#[derive(Debug)]
struct Entry {
    finding: Finding,
    first_seen: Instant,
    presence: Presence,
    announcer: Announcer,
    /// The gravest state up to its announcement.
    gravity: Gravity,
    /// Since when it is graver than that, which is announced as well.
    graver_since: Option<Instant>,
    /// Whether it is to be announced although a peer has done that: in the summary after this server's start, or because
    /// that peer may have resolved it just before it disappeared.
    needs_summary: bool,
    /// Whether it was gone when a peer last had it among its announced ones.
    was_gone: bool,
}

#[derive(Debug)]
pub(super) struct Tracker {
    address: IpAddr,
    delay: Duration,
    started: Instant,
    is_sender: bool,
    /// The peers of the last update.
    processes: BTreeSet<u64>,
    entries: BTreeMap<Topic, Entry>,
}

impl Tracker {
    pub(super) fn new(address: IpAddr, delay: Duration, now: Instant) -> Tracker {
        Tracker {
            address,
            delay,
            started: now,
            is_sender: false,
            processes: BTreeSet::new(),
            entries: BTreeMap::new(),
        }
    }

    /// The open topics that this server has to resolve.
    pub(super) fn announced(&self) -> BTreeSet<Topic> {
        let announced = self.entries.iter().filter(|(_, entry)| entry.announcer == Announcer::ThisServer);
        announced.map(|(topic, _)| topic.clone()).collect()
    }

    /// Merges an observation into the entries, then reconciles their announcers with `peers`: the other servers with a
    /// webhook that have answered.
    pub(super) fn update(
        &mut self,
        now: Instant,
        observation: Observation,
        peers: &BTreeMap<IpAddr, PeerState>,
    ) {
        // This server sends if the deliveries of all peers with a lower address fail.
        self.is_sender = peers.range(..self.address).all(|(_, peer)| peer.is_failing);

        let Observation { mut findings, silent } = observation;
        for (topic, entry) in &mut self.entries {
            if let Some(finding) = findings.remove(topic) {
                entry.finding = finding;
                entry.presence = Presence::Listed;
            } else if !entry.finding.sources.is_disjoint(&silent) {
                entry.presence = Presence::Unknown;
            } else if !matches!(entry.presence, Presence::GoneSince(_)) {
                entry.presence = Presence::GoneSince(now);
            }
        }

        let needs_summary = now < self.started + self.delay;
        // The findings that are left are new topics.
        for (topic, finding) in findings {
            let entry = Entry {
                first_seen: now,
                presence: Presence::Listed,
                announcer: Announcer::Nobody,
                gravity: Gravity::new(&finding.problem),
                graver_since: None,
                needs_summary,
                was_gone: false,
                finding,
            };
            self.entries.insert(topic, entry);
        }

        let processes = peers.values().map(|peer| peer.process).collect();
        let has_lost_peer = !self.processes.is_subset(&processes);
        self.processes = processes;

        let mut missed_count = 0;
        self.entries.retain(|topic, entry| {
            entry.follow_peers(self.address, topic, peers);
            entry.needs_summary &= self.is_sender;
            entry.follow_gravity(now);
            // The peer may have seen the problem one poll earlier.
            let was_due = now >= entry.first_seen + self.delay * 3 / 4;
            if has_lost_peer && was_due && matches!(entry.announcer, Announcer::Nobody | Announcer::Pending) {
                entry.announcer = Announcer::Uncertain;
            }

            // A problem that is gone before anyone tried to announce it is forgotten.
            match (entry.presence, entry.announcer) {
                (Presence::GoneSince(_), Announcer::Nobody) => false,
                (Presence::GoneSince(_), Announcer::Pending) => {
                    missed_count += 1;
                    self.is_sender && missed_count <= MAX_MISSED
                }
                _ => true,
            }
        });
    }

    /// The message to send now. It stays due until [`Tracker::record_delivery`] is told of a success.
    pub(super) fn due(&self, now: Instant) -> Option<Change> {
        let deadlines: Vec<(Instant, &Entry)> = self
            .entries
            .values()
            .filter_map(|entry| Some((self.changed_at(entry)? + self.delay, entry)))
            .collect();
        // One cause, such as a dead host, shows in several problems within seconds. They share a message.
        let batch_end = deadlines.iter().map(|(deadline, _)| *deadline).min()? + self.delay / 4;
        if deadlines.iter().any(|(deadline, _)| now < *deadline && *deadline <= batch_end) {
            return None;
        }
        let mut change = Change::default();
        for (_, entry) in deadlines.into_iter().filter(|(deadline, _)| *deadline <= now) {
            let list =
                if entry.presence == Presence::Listed { &mut change.problems } else { &mut change.resolved };
            list.push(entry.finding.problem.clone());
        }
        Some(change)
    }

    /// The time of the change that this server has yet to report.
    fn changed_at(&self, entry: &Entry) -> Option<Instant> {
        match (entry.presence, entry.announcer) {
            (Presence::Listed, _) if entry.needs_summary => Some(entry.first_seen),
            (Presence::Listed, Announcer::Nobody | Announcer::Pending | Announcer::Uncertain)
                if self.is_sender =>
            {
                Some(entry.first_seen)
            }
            (Presence::Listed, Announcer::ThisServer) => entry.graver_since,
            (
                Presence::GoneSince(time),
                Announcer::ThisServer | Announcer::Pending | Announcer::Uncertain,
            ) => Some(time),
            _ => None,
        }
    }

    /// Records an attempt to send `change`. A success marks its problems as announced and forgets the resolved ones.
    pub(super) fn record_delivery(&mut self, change: &Change, is_delivered: bool) {
        for problem in &change.problems {
            let Some(entry) = self.entries.get_mut(&Topic::new(problem)) else { continue };
            // After a failure, a peer's announcement is enough.
            entry.needs_summary = false;
            if is_delivered {
                entry.announcer = Announcer::ThisServer;
                entry.gravity = entry.gravity.max(Gravity::new(problem));
                entry.graver_since = None;
            } else if entry.announcer == Announcer::Nobody {
                entry.announcer = Announcer::Pending;
            }
        }
        if is_delivered {
            for problem in &change.resolved {
                self.entries.remove(&Topic::new(problem));
            }
        }
    }
}

impl Entry {
    /// Updates the announcer of this topic. If several servers have announced it, the lowest address wins.
    fn follow_peers(&mut self, this_server: IpAddr, topic: &Topic, peers: &BTreeMap<IpAddr, PeerState>) {
        let lowest_claim = peers.iter().find(|(_, peer)| peer.announced.contains(topic));
        self.announcer = match (self.announcer, lowest_claim) {
            (Announcer::ThisServer, Some((address, _))) if *address > this_server => Announcer::ThisServer,
            (_, Some((address, peer))) => Announcer::Peer { address: *address, process: peer.process },
            (Announcer::Peer { address, process }, None) => {
                // The peer has dropped its claim. If the same process still answers, it has resolved the topic.
                let has_resolved = peers.get(&address).is_some_and(|peer| peer.process == process);
                self.needs_summary |= self.was_gone && !has_resolved;
                if has_resolved { Announcer::Nobody } else { Announcer::ThisServer }
            }
            (announcer, None) => announcer,
        };
        self.was_gone = lowest_claim.is_some() && matches!(self.presence, Presence::GoneSince(_));
    }

    /// Tracks since when the problem has been graver than this server announced it.
    fn follow_gravity(&mut self, now: Instant) {
        let current = Gravity::new(&self.finding.problem);
        if self.announcer != Announcer::ThisServer {
            self.gravity = self.gravity.max(current);
        }
        if self.presence == Presence::Listed && current > self.gravity {
            self.graver_since.get_or_insert(now);
        } else {
            self.graver_since = None;
        }
    }
}

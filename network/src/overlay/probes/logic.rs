//! Chooses the peers of each round of probes, and judges their answers. No I/O.
//!
//! Faults are counted in rounds, not in seconds, so an agent that was paused draws no conclusion from that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Instant;

use model::problems::PathFault;

/// The most peers of one round. More take turns.
const MAX_TARGETS: usize = 16;
/// A peer has a fault after this many rounds in a row without a full-size answer.
const FAULT_ROUNDS: u32 = 7;
/// The fault concerns all sizes if this many of the last rounds had no answer at all.
const SILENT_ROUNDS: u32 = 4;
/// Pings of each size in a round after a loss, so that random loss doesn't add up to a fault.
const ATTEMPTS_AFTER_LOSS: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub peer: SocketAddrV4,
    pub attempts: u32,
}

/// The largest ping that a peer has answered in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answers {
    None,
    Small,
    FullSize,
}

#[derive(Debug, Default)]
pub(super) struct Paths(BTreeMap<SocketAddrV4, Path>);

#[derive(Debug, Default)]
struct Path {
    probed_at: Option<Instant>,
    passed_at: Option<Instant>,
    failed_rounds: u32,
    silent_rounds: u32,
}

impl Path {
    fn fault(&self) -> Option<PathFault> {
        if self.failed_rounds < FAULT_ROUNDS {
            return None;
        }
        Some(if self.silent_rounds >= SILENT_ROUNDS { PathFault::Blocked } else { PathFault::DropsLarge })
    }
}

impl Paths {
    /// Takes the current peers, and returns those to probe next.
    pub(super) fn choose(&mut self, peers: &BTreeSet<SocketAddrV4>) -> Vec<Target> {
        self.0.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            self.0.entry(*peer).or_default();
        }

        // A loss is followed up until it is decided. After that, a dead peer takes its turn like any other.
        let mut queue = Vec::from_iter(&self.0);
        queue.sort_by_key(|(_, path)| (!(1..FAULT_ROUNDS).contains(&path.failed_rounds), path.probed_at));
        let targets = queue.into_iter().take(MAX_TARGETS).map(|(peer, path)| Target {
            peer: *peer,
            attempts: if path.failed_rounds == 0 { 1 } else { ATTEMPTS_AFTER_LOSS },
        });
        targets.collect()
    }

    pub(super) fn record(&mut self, peer: SocketAddrV4, sent_at: Instant, answers: Answers) {
        let Some(path) = self.0.get_mut(&peer) else { return };

        path.probed_at = Some(sent_at);
        path.silent_rounds = if answers == Answers::None { path.silent_rounds.saturating_add(1) } else { 0 };
        if answers == Answers::FullSize {
            path.passed_at = Some(sent_at);
            path.failed_rounds = 0;
        } else {
            path.failed_rounds = path.failed_rounds.saturating_add(1);
        }
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = (SocketAddrV4, PathFault)> {
        self.0.iter().filter_map(|(peer, path)| Some((*peer, path.fault()?)))
    }

    /// The last result of each peer. It is `None` before the first one.
    pub(super) fn last_answers(&self) -> impl Iterator<Item = (SocketAddrV4, Option<Answers>)> {
        self.0.iter().map(|(peer, path)| {
            let answers = match (path.failed_rounds, path.silent_rounds) {
                (0, _) => Answers::FullSize,
                (_, 0) => Answers::Small,
                _ => Answers::None,
            };
            (*peer, path.probed_at.and(Some(answers)))
        })
    }

    pub(super) fn unproven(&self, since: Instant) -> BTreeMap<Ipv4Addr, Option<PathFault>> {
        let mut unproven = BTreeMap::new();
        for (peer, path) in &self.0 {
            if path.probed_at < Some(since) {
                unproven.insert(*peer.ip(), None);
            } else if path.passed_at < Some(since) || path.fault().is_some() {
                unproven.insert(*peer.ip(), path.fault());
            }
        }
        unproven
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::random::SeededRng;

    use super::*;

    struct Agent {
        paths: Paths,
        peers: BTreeSet<SocketAddrV4>,
        now: Instant,
    }

    fn peer(number: u8) -> SocketAddrV4 {
        SocketAddrV4::new([10, 0, 0, number].into(), 4789)
    }

    impl Agent {
        fn new(peers: u8) -> Agent {
            Agent { paths: Paths::default(), peers: (1..=peers).map(peer).collect(), now: Instant::now() }
        }

        /// Returns the faults after these rounds.
        fn run(&mut self, rounds: u32, mut answer: impl FnMut(Target) -> Answers) -> Vec<PathFault> {
            for _ in 0..rounds {
                let targets = self.paths.choose(&self.peers);
                assert!(targets.len() <= MAX_TARGETS);
                for target in targets {
                    self.paths.record(target.peer, self.now, answer(target));
                }
                self.now += Duration::from_secs(1);
            }
            self.paths.faults().map(|(_, fault)| fault).collect()
        }
    }

    #[test]
    fn a_fault_takes_several_rounds_and_one_answer_clears_it() {
        let mut agent = Agent::new(1);
        assert_eq!(agent.run(FAULT_ROUNDS - 1, |_| Answers::Small), []);
        assert_eq!(agent.run(1, |_| Answers::None), [PathFault::DropsLarge]);
        assert_eq!(agent.run(SILENT_ROUNDS, |_| Answers::None), [PathFault::Blocked]);
        assert_eq!(agent.run(1, |_| Answers::FullSize), []);

        agent.run(FAULT_ROUNDS, |_| Answers::None);
        agent.peers.clear();
        assert_eq!(agent.run(1, |_| Answers::None), []);
    }

    #[test]
    fn dead_peers_do_not_keep_others_from_their_turn() {
        let faults = Agent::new(250).run(50, |target| match target.peer.ip().octets()[3] {
            ..=40 => Answers::None,
            250 => Answers::Small,
            _ => Answers::FullSize,
        });
        assert_eq!(faults[39..], [PathFault::Blocked, PathFault::DropsLarge]);
    }

    #[test]
    fn losing_half_of_all_round_trips_is_not_a_fault() {
        let mut random = SeededRng::new(1);
        let mut agent = Agent::new(2);
        for _ in 0..10_000 {
            let faults = agent.run(1, |target| {
                if (0..target.attempts).any(|_| random.below(2) == 0) {
                    Answers::FullSize
                } else {
                    Answers::None
                }
            });
            assert_eq!(faults, []);
        }
    }

    #[test]
    fn results_from_before_a_switch_prove_nothing() {
        for (answers, after) in [(Answers::FullSize, vec![]), (Answers::None, vec![Some(PathFault::Blocked)])]
        {
            let mut agent = Agent::new(1);
            agent.run(FAULT_ROUNDS, |_| answers);
            let switch = agent.now;
            assert_eq!(Vec::from_iter(agent.paths.unproven(switch).into_values()), [None]);

            agent.run(1, |_| answers);
            assert_eq!(Vec::from_iter(agent.paths.unproven(switch).into_values()), after);
        }
    }
}

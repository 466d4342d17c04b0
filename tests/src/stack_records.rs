//! A stack's record under the real master, with clients that compete for its lease, stall and seize it.
//!
//! Registry writes are late, and a failover loses the pending ones. Only the holder of the lease may change the record,
//! and no acknowledged change is lost. Exactly the listed releases have content.
//! `SIM_SEEDS` sets the number of seeds, and `SIM_SEED` selects one.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use master::logic::{
    CallId, Effect, Event, OperatorAction, RegistryOperation, RegistryState, ReleaseKey, State, WriteId,
};
use model::random::SeededRng;
use model::releases::NewRelease;
use model::stacks::{LEASE_TIME, Origin, StackChange, StackRequest, StackSettings};
use model::{Instant, Moment};

use crate::clocks::steady;
use crate::master_node;

const STACK: &str = "shop";
const CLIENTS: u64 = 3;
const STEPS: u64 = 500;
const DEFAULT_SEEDS: u64 = 50;

/// What clients read from the record.
#[derive(Clone, PartialEq, Debug, Default)]
struct Facts {
    holder: Option<String>,
    directory: String,
    pull_secret: Option<String>,
    is_success: Option<bool>,
    has_begun: bool,
    /// The digests of the releases, newest first.
    releases: Vec<String>,
}

struct Cluster {
    now: Instant,
    master: State,
    registry: RegistryState,
    writes: VecDeque<(WriteId, RegistryOperation)>,
    expected: Facts,
    renewed: Instant,
    /// The facts after each change that awaits its answer, and after the last answered one.
    unanswered: VecDeque<Facts>,
    acknowledged: Facts,
}

impl Cluster {
    fn new() -> Cluster {
        Cluster {
            now: Instant::ZERO,
            master: State::new(master_node::settings(0, 0), 0, Moment::ZERO),
            registry: RegistryState::default(),
            writes: VecDeque::new(),
            expected: Facts::default(),
            renewed: Instant::ZERO,
            unanswered: VecDeque::new(),
            acknowledged: Facts::default(),
        }
    }

    /// Returns whether a call has succeeded, if one is answered.
    fn step(&mut self, event: Event) -> Option<bool> {
        let mut effects = Vec::new();
        self.master.step(steady(self.now), event, &mut effects);
        let mut answer = None;
        for effect in effects {
            match effect {
                Effect::Persist { write_id, change } => self.writes.push_back((write_id, change)),
                Effect::Answer { outcome, .. } => answer = Some(outcome.is_ok()),
                _ => {}
            }
        }
        answer
    }

    fn elect(&mut self, term: u64) {
        self.writes.clear();
        self.unanswered.clear();
        self.expected = self.acknowledged.clone();
        self.renewed = self.now;
        self.master = State::new(master_node::settings(term, term), term, steady(self.now));
        self.step(Event::Elected(self.registry.clone().into()));
    }

    fn store(&mut self) {
        let Some((write_id, change)) = self.writes.pop_front() else { return };
        self.registry.apply(&change);
        if self.step(Event::Persisted { write_id, done: true }) == Some(true) {
            self.acknowledged = self.unanswered.pop_front().expect("a change awaits this answer");
        }
    }

    fn send(&mut self, client: String, change: StackChange) {
        let is_free = self.expected.holder.is_none() || self.now >= self.renewed + LEASE_TIME;
        let is_holder = self.expected.holder.as_ref() == Some(&client);
        let is_too_early = matches!(change, StackChange::KeepRelease(_)) && !self.expected.has_begun;
        let is_allowed = is_holder && !is_too_early
            || matches!(change, StackChange::Seize)
            || matches!(change, StackChange::Acquire) && is_free;
        let request = StackRequest { name: STACK.to_owned(), lease: client.clone(), change: change.clone() };
        let action = OperatorAction::Stack(Box::new(request));
        let answer = self.step(Event::Operator { call: CallId(0), caller: Default::default(), action });
        // Only refusals and renewals are answered before a write.
        let is_immediate = !is_allowed || matches!(change, StackChange::Renew);
        assert_eq!(answer, is_immediate.then_some(is_allowed), "{client}: {change:?}");
        if !is_allowed {
            return;
        }
        self.renewed = self.now;
        let facts = &mut self.expected;
        facts.holder = Some(client);
        facts.has_begun &= is_holder;
        match change {
            StackChange::Begin { origin, settings } => {
                facts.directory = origin.directory;
                facts.pull_secret = settings.pull_secret;
                facts.is_success = Some(false);
                facts.has_begun = true;
            }
            StackChange::KeepRelease(release) => {
                facts.releases.retain(|digest| *digest != release.digest);
                facts.releases.insert(0, release.digest);
            }
            StackChange::Finish { is_success, .. } => {
                facts.is_success = Some(is_success);
                facts.holder = None;
            }
            StackChange::Release => facts.holder = None,
            StackChange::Delete(_) => *facts = Facts::default(),
            _ => {}
        }
        facts.has_begun &= facts.holder.is_some();
        if !is_immediate {
            self.unanswered.push_back(facts.clone());
        }
    }

    fn facts(&self) -> Facts {
        let Some(record) = self.master.stacks.get(&STACK.to_owned()) else { return Facts::default() };
        Facts {
            holder: record.lease.as_ref().map(|lease| lease.id.clone()),
            directory: record.origin.directory.clone(),
            pull_secret: record.settings.pull_secret.clone(),
            is_success: record.last_result.as_ref().map(|result| result.is_success),
            has_begun: record.lease.as_ref().is_some_and(|lease| lease.has_begun),
            releases: record.releases.iter().map(|summary| summary.digest.clone()).collect(),
        }
    }

    fn check_releases(&self) {
        assert_eq!(self.master.releases.len(), self.expected.releases.len());
        for summary in self.master.stacks.values().flat_map(|record| &record.releases) {
            let stored = self.master.releases.get(&ReleaseKey::new(STACK, summary.number));
            assert_eq!(stored.map(|release| &release.json), Some(&summary.digest));
        }
    }
}

fn random_change(random: &mut SeededRng, step: u64) -> StackChange {
    match random.below(18) {
        0..3 => StackChange::Acquire,
        3 => StackChange::Seize,
        4..6 => StackChange::Renew,
        6..9 => StackChange::Begin {
            origin: Origin { directory: format!("/project{step}"), ..Origin::default() },
            settings: StackSettings { pull_secret: Some(format!("/key{step}")), ..StackSettings::default() },
        },
        9..11 => StackChange::Finish { is_success: random.below(2) == 0, message: String::new() },
        11 => StackChange::Release,
        12..17 => {
            let content = random.below(5);
            let digest = content.to_string();
            StackChange::KeepRelease(NewRelease { digest, is_good: true, content: content.into() })
        }
        _ => StackChange::Delete(BTreeSet::new()),
    }
}

#[test]
fn only_the_lease_holder_changes_a_record_and_acknowledged_changes_survive_failovers() {
    for seed in crate::seeds::selected(DEFAULT_SEEDS) {
        println!("SIM_SEED={seed}");
        let mut random = SeededRng::new(seed);
        let mut cluster = Cluster::new();
        cluster.elect(1);
        for step in 2..STEPS {
            match random.below(30) {
                0 => cluster.elect(step),
                1..5 => cluster.now = cluster.now + Duration::from_secs(random.below(25)),
                5..13 => cluster.store(),
                _ => cluster.send(random.below(CLIENTS).to_string(), random_change(&mut random, step)),
            }
            assert_eq!(cluster.facts(), cluster.expected, "step {step}");
            cluster.check_releases();
        }
        while !cluster.writes.is_empty() {
            cluster.store();
        }
        assert_eq!(cluster.acknowledged, cluster.expected);
        assert!(cluster.registry.releases.keys().eq(cluster.master.releases.keys()));
    }
}

//! Seeded simulation of agents that pull one image while pulls are cancelled, parents fail and agents restart. No agents
//! may wait for each other in a cycle, and every pull must finish once the faults stop.

use model::random::SeededRng;

use super::tests::{ask, finish, id, peer};
use super::*;

const AGENTS: u64 = 12;
const SEEDS: u64 = 200;
const STEPS: usize = 300;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Agent {
    Idle,
    /// The parent, with the number of its pull or stored copy; none for the registry.
    Pulling(Option<(u64, u64)>),
    Holding,
}

struct World {
    tracker: Tracker,
    agents: BTreeMap<u64, Agent>,
    /// Counts how often each agent has lost what it had. A request that waits at an agent ends then.
    resets: BTreeMap<u64, u64>,
}

impl World {
    fn join(&mut self, number: u64) {
        let zone = Some(["a", "b", "c"][(number % 3) as usize].into());
        self.tracker.join(LinkId(number), Peer { zone, ..peer(number) });
        self.reset(number);
    }

    fn reset(&mut self, number: u64) {
        self.agents.insert(number, Agent::Idle);
        *self.resets.entry(number).or_default() += 1;
    }

    fn ask(&mut self, number: u64, not_from: &[u64]) {
        let parent = ask(&mut self.tracker, number, not_from);
        assert!(
            parent.is_none_or(|parent| !not_from.contains(&parent) && self.agents[&parent] != Agent::Idle)
        );
        self.agents.insert(number, Agent::Pulling(parent.map(|parent| (parent, self.resets[&parent]))));
    }

    /// The agent for whose pull this one is waiting.
    fn awaited(&self, number: u64) -> Option<u64> {
        let Agent::Pulling(Some((parent, resets))) = self.agents[&number] else { return None };
        (self.resets[&parent] == resets && self.agents[&parent] != Agent::Holding).then_some(parent)
    }

    /// Finishes a pull if its source has the image, and asks again if its parent has lost it.
    fn advance(&mut self, number: u64) {
        match self.agents[&number] {
            Agent::Pulling(Some((parent, resets))) if self.resets[&parent] != resets => {
                self.ask(number, &[parent]);
            }
            Agent::Pulling(_) if self.awaited(number).is_none() => {
                let stage = if number.is_multiple_of(4) { Stage::Partial } else { Stage::Complete };
                finish(&mut self.tracker, number, Some(stage));
                self.agents.insert(number, Agent::Holding);
            }
            Agent::Idle | Agent::Pulling(_) | Agent::Holding => {}
        }
    }

    /// Applies a random `choice` to an agent: 0 restarts it, 1 cancels its pull, 2 to 4 fail its parent, others go on normally.
    fn step(&mut self, number: u64, choice: u64) {
        match (self.agents[&number], choice) {
            (_, 0) => self.join(number),
            (Agent::Idle, _) => self.ask(number, &[]),
            (Agent::Pulling(_), 1) => {
                finish(&mut self.tracker, number, None);
                self.reset(number);
            }
            (Agent::Pulling(Some((parent, _))), 2..=4) => self.ask(number, &[parent]),
            (Agent::Pulling(_), _) => self.advance(number),
            (Agent::Holding, _) => {
                let report = link::SharedImages { removed: vec![id("d")], ..Default::default() };
                self.tracker.report(LinkId(number), report);
                self.reset(number);
            }
        }
    }
}

#[test]
fn no_cycle_forms_and_every_pull_finishes() {
    for seed in 0..SEEDS {
        let mut random = SeededRng::new(seed);
        let mut world =
            World { tracker: Tracker::default(), agents: BTreeMap::new(), resets: BTreeMap::new() };
        (0..AGENTS).for_each(|number| world.join(number));
        for _ in 0..STEPS {
            let number = random.next_u64() % AGENTS;
            world.step(number, random.next_u64() % 8);
            // Only this agent has got a new parent, so a new cycle would pass through it.
            let mut chain = std::iter::successors(Some(number), |number| world.awaited(*number));
            assert_eq!(chain.nth(AGENTS as usize), None, "seed {seed}: {:?}", world.agents);
        }
        world.tracker.swarms.values().for_each(Swarm::assert_consistent);
        (0..AGENTS * AGENTS * 2).for_each(|turn| world.advance(turn % AGENTS));
        let is_pulling = |agent: &Agent| matches!(agent, Agent::Pulling(_));
        assert!(!world.agents.values().any(is_pulling), "seed {seed}: {:?}", world.agents);
        (0..AGENTS).for_each(|number| world.tracker.leave(LinkId(number)));
        assert!(world.tracker.swarms.is_empty(), "seed {seed}");
    }
}

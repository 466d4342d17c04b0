//! Simulates masters that only contend for leadership and act under their epoch; one seed is one world.
//!
//! Invariants: once a leader has acted, none with a lower epoch acts any more. No two leaders have the same epoch. A
//! write with a lower epoch never follows one with a higher. After the last fault one master leads, and all know which.
//! In forced worlds, where sessions are ended from outside, only writes and messages to agents are bound to the epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use master::logic::{RegistryOperation, WriteId};
use model::random::SeededRng;

use super::{Election, ElectionEvent, MASTERS};

const AGENTS: u64 = 4;
/// How long faults are injected, and how long the election may take after that.
const FAULT_TIME: Duration = Duration::from_secs(400);
const ELECTION_TIME: Duration = Duration::from_secs(90);
/// Longest pause between two faults, and until a killed master starts again.
const MAX_FAULT_PAUSE: Duration = Duration::from_secs(12);
const MAX_DOWNTIME: Duration = Duration::from_secs(5);

#[derive(Debug)]
enum Event {
    /// A master acts if it leads with this epoch.
    Act(usize, u64),
    /// A message of a leader arrives at an agent.
    MessageArrives(u64, u64),
}

struct ElectionSimulation {
    election: Election,
    random: SeededRng,
    queue: BTreeMap<(Duration, u64), Event>,
    scheduled: u64,
    /// The epoch in which each master leads, or believes to lead.
    leading: [Option<u64>; MASTERS],
    /// The highest epoch that each agent has accepted.
    agents: BTreeMap<u64, u64>,
    /// Master and instance that act with each epoch.
    actors: BTreeMap<u64, (usize, u64)>,
    acts: u64,
    /// One in this many acts is a write. A write that waits for an answer delays the session's reads, and so ends the
    /// lease.
    write_rarity: u64,
    refused: u64,
    last_act: Option<(usize, Duration)>,
}

impl ElectionSimulation {
    fn new(seed: u64) -> ElectionSimulation {
        ElectionSimulation {
            election: Election::new(seed, MAX_FAULT_PAUSE, MAX_DOWNTIME),
            random: SeededRng::new(seed ^ 0xA10E),
            queue: BTreeMap::new(),
            scheduled: 0,
            leading: [None; MASTERS],
            agents: BTreeMap::new(),
            actors: BTreeMap::new(),
            acts: 0,
            write_rarity: if seed.is_multiple_of(2) { 3 } else { 300 },
            refused: 0,
            last_act: None,
        }
    }

    fn after(&mut self, millis: u64, event: Event) {
        let pause = Duration::from_micros(self.random.below(millis * 1000));
        self.scheduled += 1;
        self.queue.insert((self.election.now + pause, self.scheduled), event);
    }

    fn run(&mut self, until: Duration) -> Result<(), String> {
        loop {
            let next_queued = self.queue.first_key_value().map_or(Duration::MAX, |((when, _), _)| *when);
            if next_queued.min(self.election.next()) > until {
                self.election.now = until;
                return Ok(());
            }
            if next_queued < self.election.next() {
                self.election.now = next_queued;
                let event = self.queue.pop_first().map(|(_, event)| event);
                event.into_iter().for_each(|event| self.handle_event(event));
            } else {
                self.election.step();
            }
            self.handle_election_events();
            if let Some(why) = self.election.violation.take() {
                return Err(why);
            }
        }
    }

    fn handle_election_events(&mut self) {
        for event in std::mem::take(&mut self.election.events) {
            match event {
                ElectionEvent::Leads(master, contents) => {
                    self.leading[master] = Some(contents.epoch);
                    self.after(300, Event::Act(master, contents.epoch));
                }
                ElectionEvent::Lost(master, _) | ElectionEvent::Killed(master) => self.leading[master] = None,
                ElectionEvent::Written(..)
                | ElectionEvent::Stopped(..)
                | ElectionEvent::Forced(_)
                | ElectionEvent::Candidates(_) => {}
            }
        }
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Act(master, epoch) if self.leading[master] == Some(epoch) => self.act(master, epoch),
            Event::Act(..) => {}
            Event::MessageArrives(agent, epoch) => {
                let highest = self.agents.entry(agent).or_default();
                self.refused += u64::from(epoch < *highest);
                *highest = epoch.max(*highest);
            }
        }
    }

    /// A leader sends a message to an agent or writes to the registry.
    fn act(&mut self, master: usize, epoch: u64) {
        let left = self.election.stopped_until(master).saturating_sub(self.election.now);
        if left > Duration::ZERO {
            self.scheduled += 1;
            let when = self.election.now + left;
            self.queue.insert((when, self.scheduled), Event::Act(master, epoch));
            return;
        }
        if !self.election.may_act(master) {
            return self.election.check_lease(master);
        }
        self.acts += 1;
        self.last_act = Some((master, self.election.now));
        self.check_epoch(master, epoch);
        let (agent, slow) = (self.random.below(AGENTS), self.random.below(20) == 0);
        self.after(if slow { 30_000 } else { 50 }, Event::MessageArrives(agent, epoch));
        if self.random.below(self.write_rarity) == 0 {
            let change = RegistryOperation::Remove(format!("S{agent}").as_str().into());
            self.election.write(master, vec![(WriteId(self.acts), change)]);
        }
        self.after(300, Event::Act(master, epoch));
    }

    fn check_epoch(&mut self, master: usize, epoch: u64) {
        let higher =
            self.actors.last_key_value().map(|(highest, _)| *highest).filter(|highest| *highest > epoch);
        if let (Some(higher), false) = (higher, self.election.forced) {
            self.report_violation(format!(
                "master {master} acts with epoch {epoch} after one with epoch {higher}"
            ));
        }
        let actor = (master, self.election.instance_of(master));
        if *self.actors.entry(epoch).or_insert(actor) != actor {
            self.report_violation(format!("epoch {epoch} is master {master}'s and another's"));
        }
    }

    fn report_violation(&mut self, why: String) {
        self.election.violation.get_or_insert(why);
    }

    /// Ends all faults, and checks that one master leads and all know which.
    fn finish(&mut self) -> Result<(), String> {
        self.election.end_faults();
        self.run(self.election.now + ELECTION_TIME)?;
        let leader = self.election.agreed_leader()?;
        let recently = |(who, when)| who == leader && self.election.now - when < Duration::from_secs(1);
        match self.last_act {
            Some(act) if recently(act) => Ok(()),
            other => Err(format!("{leader} leads and doesn't act: {other:?}")),
        }
    }
}

/// Numbers of acts, writes, messages refused by agents, and epochs.
type Sums = [u64; 4];

fn simulate(seed: u64, tracing: bool) -> Result<Sums, String> {
    let mut world = ElectionSimulation::new(seed);
    world.election.tracing = tracing;
    let result = world.run(FAULT_TIME).and_then(|()| world.finish());
    let trace = &world.election.trace;
    let start = trace.len().saturating_sub(120);
    result.map_err(|why| format!("{}\n\nseed {seed}: {why}", trace[start..].join("\n")))?;
    Ok([world.acts, world.election.written, world.refused, world.actors.len() as u64])
}

/// `SIM_ELECTIONS` sets the number of seeds, and `SIM_FIRST` the first.
#[test]
fn at_most_one_master_leads_and_one_is_eventually_elected() {
    let wanted: u64 = std::env::var("SIM_ELECTIONS").ok().and_then(|text| text.parse().ok()).unwrap_or(300);
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let first = number("SIM_FIRST").unwrap_or(0);
    let seeds = number("SIM_ELECTION").map_or(first..first + wanted, |seed| seed..seed + 1);
    let mut sums = [0; 4];
    for seed in seeds {
        match simulate(seed, false).or_else(|_| simulate(seed, true)) {
            Ok(sum) => sums.iter_mut().zip(sum).for_each(|(all, count)| *all += count),
            Err(trace) => panic!("{trace}\nto repeat: SIM_ELECTION={seed}"),
        }
    }
    let [acts, written, refused, epochs] = sums;
    println!("{acts} acts with {epochs} epochs, {written} writes, {refused} messages refused by agents");
    assert!(
        number("SIM_ELECTION").is_some()
            || (acts > 1000 && written > 100 && refused > 10 && epochs > wanted * 3)
    );
}

//! Verdicts on hosts that are dead, paused or only slow.

use std::collections::VecDeque;

use model::Moment;

use super::*;
use crate::logic::registry::RegistryState;
use crate::logic::report::AgentReport;
use crate::logic::{Event, Settings, fixture};

/// A leader with the agents a1 to aN.
struct Cluster {
    state: State,
    second: u32,
    /// How each host answers; the others accept.
    answers: BTreeMap<AgentId, ProbeResult>,
    /// The probes that are reported at the next second.
    unanswered: Vec<HostProbe>,
    probes: usize,
}

fn id(number: u64) -> AgentId {
    AgentId::new(format!("a{number}"))
}

impl Cluster {
    fn new(agents: u64) -> Cluster {
        Cluster::with(agents, true, BTreeMap::new())
    }

    fn with(agents: u64, stand_ins: bool, answers: BTreeMap<AgentId, ProbeResult>) -> Cluster {
        let mut registry = RegistryState::default();
        for number in 1..=agents {
            registry.admitted.insert(id(number), fixture::registration(number).info.into());
        }
        let never = Duration::from_secs(100_000);
        let settings = Settings {
            stand_ins,
            agent_ping_timeout: never,
            agent_reregister_timeout: never,
            ..fixture::settings()
        };
        let state = State::new(settings, 1, Moment::ZERO);

        let mut cluster = Cluster { state, second: 0, answers, unanswered: Vec::new(), probes: 0 };
        cluster.step(Event::Elected(Box::new(registry)));
        (1..=agents).for_each(|number| cluster.reregister(number, LinkId(number)));
        cluster.wait(1);
        cluster
    }

    fn reregister(&mut self, number: u64, link: LinkId) {
        let report = Box::new(AgentReport::new(fixture::registration(number)));
        self.step(Event::AgentReregisters { link, agent: id(number), report });
    }

    fn step(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let mut effects = Vec::new();
            self.state.step(Moment::ZERO.after(self.second * PROBE_INTERVAL), event, &mut effects);

            for effect in effects {
                match effect {
                    Effect::Persist { write_id, .. } => {
                        events.push_back(Event::Persisted { write_id, done: true });
                    }
                    Effect::ProbeHost(probe) => events.extend(self.answer(probe)),
                    _ => {}
                }
            }
        }
    }

    fn answer(&mut self, probe: HostProbe) -> Option<Event> {
        self.probes += 1;
        let result = self.answers.get(&probe.agent).copied().unwrap_or(ProbeResult::Accepted);
        if result == ProbeResult::Unanswered {
            self.unanswered.push(probe);
            return None;
        }
        Some(Event::HostProbed { probe: probe.into(), result })
    }

    fn wait(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.second += 1;
            for probe in std::mem::take(&mut self.unanswered) {
                self.step(Event::HostProbed { probe: probe.into(), result: ProbeResult::Unanswered });
            }
            self.step(Event::Tick);
        }
    }

    /// The agent's heartbeat becomes overdue, and its host answers like this.
    fn silence(&mut self, number: u64, answer: ProbeResult) {
        self.answers.insert(id(number), answer);
        self.step(Event::LinkOverdue { link: LinkId(number), is_overdue: true });
    }

    fn resume(&mut self, number: u64) {
        self.answers.remove(&id(number));
        self.step(Event::LinkOverdue { link: LinkId(number), is_overdue: false });
    }

    fn dead(&self) -> Vec<&str> {
        self.state.dead_hosts.dead.iter().map(AgentId::as_str).collect()
    }
}

#[test]
fn three_unanswered_handshakes_are_the_verdict_and_a_message_revokes_it() {
    let mut cluster = Cluster::new(3);
    cluster.silence(2, ProbeResult::Unanswered);
    cluster.wait(2);
    assert!(cluster.dead().is_empty());

    cluster.wait(1);
    assert_eq!(cluster.dead(), ["a2"]);
    assert!(cluster.state.agents.get(&id(2)).is_some_and(|row| row.is_host_dead && row.link.is_some()));

    cluster.resume(2);
    assert!(cluster.dead().is_empty());
    cluster.wait(1);
    let probes = cluster.probes;
    cluster.wait(10);
    assert_eq!(cluster.probes, probes, "it is no longer probed");
}

#[test]
fn a_stopped_agent_on_a_live_host_is_not_dead() {
    for answer in [ProbeResult::Accepted, ProbeResult::Refused] {
        let mut cluster = Cluster::new(3);
        cluster.silence(2, answer);
        cluster.wait(40);
        assert!(cluster.dead().is_empty());

        cluster.answers.insert(id(2), ProbeResult::Unanswered);
        cluster.wait(4);
        assert_eq!(cluster.dead(), ["a2"], "it is still watched");
    }
}

#[test]
fn silence_means_nothing_behind_nat() {
    let mut cluster = Cluster::with(3, true, [(id(2), ProbeResult::Unanswered)].into());
    cluster.silence(2, ProbeResult::Unanswered);
    cluster.wait(40);
    assert!(cluster.dead().is_empty());
}

#[test]
fn an_agent_that_closes_its_link_lives() {
    let mut cluster = Cluster::new(3);
    cluster.silence(2, ProbeResult::Unanswered);
    cluster.step(Event::LinkLost { link: LinkId(2) });
    cluster.wait(40);
    assert!(cluster.dead().is_empty());
}

#[test]
fn nobody_is_dead_while_most_agents_are_overdue_and_then_the_count_restarts() {
    let mut cluster = Cluster::new(5);
    (1..=5).for_each(|number| cluster.silence(number, ProbeResult::Unanswered));
    cluster.wait(10);
    (1..=3).for_each(|number| cluster.resume(number));
    cluster.wait(2);
    assert!(cluster.dead().is_empty());

    cluster.resume(4);
    cluster.wait(1);
    assert_eq!(cluster.dead(), ["a5"]);
}

#[test]
fn two_wrong_verdicts_in_ten_minutes_prevent_more_for_an_hour() {
    let mut cluster = Cluster::new(3);
    let cut = |cluster: &mut Cluster, pause| {
        cluster.silence(2, ProbeResult::Unanswered);
        cluster.wait(5);
        let is_dead = !cluster.dead().is_empty();
        cluster.resume(2);
        cluster.wait(pause);
        is_dead
    };

    assert!(cut(&mut cluster, 601) && cut(&mut cluster, 20));
    assert!(problems(&cluster.state).is_empty());
    assert!(cut(&mut cluster, 20));
    assert_eq!(problems(&cluster.state).len(), 1);

    assert!(!cut(&mut cluster, 3500) && !cut(&mut cluster, 100));
    assert!(problems(&cluster.state).is_empty());
    assert!(cut(&mut cluster, 1));
}

#[test]
fn five_minutes_on_a_lossy_link_cause_at_most_two_verdicts() {
    // A tenth of the packets is lost in each direction. The worse link shows that the limit, not luck, ends the verdicts.
    for (percent, expected) in [(19, 0..=2), (60, 2..=2)] {
        for seed in 0..50 {
            let mut random = model::random::SeededRng::new(seed);
            let mut cluster = Cluster::new(3);
            let mut verdicts = 0;
            for _ in 0..300 {
                let was_dead = !cluster.dead().is_empty();
                if random.below(100) < percent {
                    cluster.silence(2, ProbeResult::Unanswered);
                } else {
                    cluster.resume(2);
                }
                cluster.wait(1);
                verdicts += u32::from(!was_dead && !cluster.dead().is_empty());
            }

            assert!(expected.contains(&verdicts), "{verdicts} verdicts with seed {seed} at {percent} %");
        }
    }
}

#[test]
fn a_rebooted_host_stays_dead_until_its_agent_is_back_and_is_not_unstable() {
    let mut cluster = Cluster::new(3);
    let mut link = LinkId(2);
    for next in 10..13 {
        cluster.answers.insert(id(2), ProbeResult::Unanswered);
        cluster.step(Event::LinkOverdue { link, is_overdue: true });
        cluster.wait(10);
        cluster.answers.insert(id(2), ProbeResult::Refused);
        cluster.wait(5);
        cluster.step(Event::LinkLost { link });
        cluster.wait(5);
        assert_eq!(cluster.dead(), ["a2"]);

        link = LinkId(next);
        cluster.answers.clear();
        cluster.reregister(2, link);
        assert!(cluster.dead().is_empty());
    }
}

#[test]
fn without_the_flag_nothing_is_probed() {
    let mut cluster = Cluster::with(3, false, BTreeMap::new());
    cluster.silence(2, ProbeResult::Unanswered);
    cluster.wait(10);
    assert_eq!((cluster.probes, cluster.dead().len()), (0, 0));
}

//! The faults of the chaos test: a random plan made from a seed, and how each fault begins and ends.

use std::time::Duration;

use integration::Host;
use model::random::SeededRng;
use rustix::process::Signal;

use super::cluster::{ChaosCluster, SERVERS};
use super::drills::Drill;

/// Time after which a killed master is started again.
const RESTART_DELAY: Duration = Duration::from_secs(3);
/// Time without other faults after a leader was killed, so that another master can take over.
const TAKEOVER_TIME: Duration = Duration::from_secs(4);
/// Schedulers hold back offers for this long before a fault, and use them when it begins.
const HOLD_TIME: Duration = Duration::from_secs(1);
/// Duration of a fault: more than twice a session, and longer than an agent may be silent.
pub const FAULT_DURATION: Duration = Duration::from_millis(4500);
/// Pause between two faults.
const PAUSE: Duration = Duration::from_millis(500);
/// Planned duration of a drill. A drill ends by itself; one that needs more tries delays the rest of the plan.
const DRILL_DURATION: Duration = Duration::from_secs(3);
/// Number of leaders that are killed in a run that has the main faults once.
pub const KILLS: usize = 2;
/// Number of faults after each killed leader.
const FAULTS_PER_KILL: usize = 3;

/// A temporary fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The leader's process is stopped until its session has ended.
    LeaderStopped,
    /// The leader and the ensemble don't reach each other.
    LeaderWithoutEnsemble,
    /// The leader and the agents don't reach each other.
    LeaderWithoutAgents,
    /// The agents and the ensemble don't reach each other.
    AgentsWithoutEnsemble,
    /// Packets from the leader don't arrive at agents and ensemble.
    LeaderSendsNothing,
    /// Packets from agents and ensemble don't arrive at the leader.
    LeaderReceivesNothing,
    /// Two agents are cut off from all other hosts.
    AgentsPartitioned,
    /// The masters don't reach each other.
    MastersPartitioned,
    /// The leader, a server and two agents on one side, all others on the other.
    LeaderInMinority,
    /// The leader of the ensemble is cut off from the other servers, but not from its clients.
    EnsembleSplit,
    /// No server of the ensemble reaches another: there is no majority.
    QuorumLost,
    /// The leader of the ensemble is killed.
    ServerKilled,
    /// A fault that only one fence can stop.
    Drill(Drill),
}

impl Fault {
    /// Whether it cuts off agents that are connected to a leader.
    pub fn disconnects_agents(self) -> bool {
        matches!(self, Fault::LeaderWithoutAgents | Fault::AgentsPartitioned)
    }
}

/// The faults of a short run: the leader is cut off from the ensemble and from the agents, the ensemble loses its
/// majority, and all drills.
pub const MAIN: [Fault; 6] = [
    Fault::LeaderWithoutEnsemble,
    Fault::LeaderWithoutAgents,
    Fault::QuorumLost,
    Fault::Drill(Drill::LoopContinuesFirst),
    Fault::Drill(Drill::LateWrite),
    Fault::Drill(Drill::AgentReturns),
];

/// The faults of a long run.
pub const ALL: [Fault; 15] = [
    Fault::LeaderStopped,
    Fault::LeaderWithoutEnsemble,
    Fault::LeaderWithoutAgents,
    Fault::AgentsWithoutEnsemble,
    Fault::LeaderSendsNothing,
    Fault::LeaderReceivesNothing,
    Fault::AgentsPartitioned,
    Fault::MastersPartitioned,
    Fault::LeaderInMinority,
    Fault::EnsembleSplit,
    Fault::QuorumLost,
    Fault::ServerKilled,
    Fault::Drill(Drill::LoopContinuesFirst),
    Fault::Drill(Drill::LateWrite),
    Fault::Drill(Drill::AgentReturns),
];

/// A step of the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Kills the leader.
    Kill,
    /// Starts the killed master again.
    Start,
    /// Schedulers begin to hold back offers.
    Hold,
    Begin(Fault),
    End,
}

/// All steps with their times: the leader is killed this many times, and some faults follow each time. Every fault
/// happens once before one is repeated.
pub fn plan(
    random: &mut SeededRng,
    faults: &[Fault],
    kills: usize,
    quorum_lost: Duration,
) -> Vec<(Duration, Step)> {
    let (mut plan, mut deck, mut now) = (Vec::new(), Vec::new(), Duration::ZERO);
    for _ in 0..kills {
        plan.extend([(now, Step::Kill), (now + RESTART_DELAY, Step::Start)]);
        let mut next = now + TAKEOVER_TIME;
        for _ in 0..FAULTS_PER_KILL {
            if deck.is_empty() {
                deck = faults.to_vec();
                random.shuffle(&mut deck);
            }
            let Some(fault) = deck.pop() else { continue };
            let length = match fault {
                Fault::QuorumLost => quorum_lost,
                Fault::Drill(_) => DRILL_DURATION,
                _ => FAULT_DURATION,
            };
            let begins = next + HOLD_TIME;
            plan.extend([(next, Step::Hold), (begins, Step::Begin(fault)), (begins + length, Step::End)]);
            next = begins + length + PAUSE;
        }
        now = next;
    }
    plan
}

/// The current faults, which must be undone.
#[derive(Debug, Default)]
pub struct ActiveFaults {
    killed: Option<u16>,
    stopped: Option<u16>,
    server: Option<u16>,
}

impl ActiveFaults {
    /// Kills the leader.
    pub fn kill(&mut self, cluster: &mut ChaosCluster, leader: u16) {
        cluster.masters.kill(leader);
        self.killed = Some(leader);
    }

    /// Starts the killed master again.
    pub fn start(&mut self, cluster: &mut ChaosCluster) {
        if let Some(master) = self.killed.take() {
            cluster.masters.resume(master);
        }
    }

    /// Begins a fault.
    pub fn begin(&mut self, cluster: &mut ChaosCluster, random: &mut SeededRng, fault: Fault, leader: u16) {
        let (servers, masters, agents) = (cluster.servers(), cluster.masters(), cluster.agents());
        let lead = [masters[usize::from(leader)].clone()];
        let all_others = [servers.clone(), agents.clone()].concat();
        let network = &cluster.network;
        match fault {
            Fault::LeaderStopped => {
                cluster.masters.signal(leader, Signal::STOP);
                self.stopped = Some(leader);
            }
            Fault::LeaderWithoutEnsemble => network.partition(&lead, &servers),
            Fault::LeaderWithoutAgents => network.partition(&lead, &agents),
            Fault::AgentsWithoutEnsemble => network.partition(&agents, &servers),
            Fault::LeaderSendsNothing => network.drop_packets(&lead, &all_others),
            Fault::LeaderReceivesNothing => network.drop_packets(&all_others, &lead),
            Fault::AgentsPartitioned => {
                let (alone, others) = split_hosts(random, &agents, 2);
                network.partition(&alone, &[servers, masters, others].concat());
            }
            Fault::MastersPartitioned => partition_all(cluster, &masters),
            Fault::LeaderInMinority => {
                let (server, servers) = split_hosts(random, &servers, 1);
                let (few, most) = split_hosts(random, &agents, 2);
                let others = masters.iter().filter(|host| host.ip != lead[0].ip).cloned().collect();
                network.partition(&[lead.to_vec(), server, few].concat(), &[others, servers, most].concat());
            }
            Fault::EnsembleSplit => {
                let leads = usize::from(leading_server(cluster, random));
                let others: Vec<Host> =
                    servers.iter().filter(|host| host.ip != servers[leads].ip).cloned().collect();
                cluster.network.partition(&servers[leads..=leads], &others);
            }
            Fault::QuorumLost => partition_all(cluster, &servers),
            Fault::ServerKilled => {
                let leads = leading_server(cluster, random);
                cluster.masters.ensemble.kill(leads);
                self.server = Some(leads);
            }
            Fault::Drill(_) => {}
        }
    }

    /// Ends all faults, but doesn't start a killed master.
    pub fn end(&mut self, cluster: &mut ChaosCluster) {
        cluster.network.heal();
        if let Some(master) = self.stopped.take() {
            cluster.masters.signal(master, Signal::CONT);
        }
        if let Some(server) = self.server.take() {
            cluster.masters.ensemble.resume(server);
        }
    }
}

/// Splits the hosts randomly into a group of `some` hosts and the others.
fn split_hosts(random: &mut SeededRng, hosts: &[Host], some: usize) -> (Vec<Host>, Vec<Host>) {
    let mut hosts = hosts.to_vec();
    random.shuffle(&mut hosts);
    let others = hosts.split_off(some);
    (hosts, others)
}

/// Cuts all connections between these hosts.
fn partition_all(cluster: &ChaosCluster, hosts: &[Host]) {
    for (number, host) in hosts.iter().enumerate() {
        cluster.network.partition(std::slice::from_ref(host), &hosts[number + 1..]);
    }
}

/// The server that leads the ensemble, or a random one if none does.
fn leading_server(cluster: &ChaosCluster, random: &mut SeededRng) -> u16 {
    let leads = |server: &u16| cluster.masters.ensemble.mode(*server).is_some_and(|mode| mode == "leader");
    (0..SERVERS).find(leads).unwrap_or_else(|| random_below(random, SERVERS))
}

/// A random number below `count`.
pub fn random_below(random: &mut SeededRng, count: u16) -> u16 {
    u16::try_from(random.below(u64::from(count))).unwrap_or(0)
}

#[test]
fn a_plan_has_every_fault_and_kills_leaders_regularly() {
    for (faults, wanted) in [(&MAIN[..], KILLS), (&ALL[..], 5)] {
        let plan_of = |seed| plan(&mut SeededRng::new(seed), faults, wanted, FAULT_DURATION);
        let plan = plan_of(7);
        let kills: Vec<Duration> =
            plan.iter().filter(|(_, step)| *step == Step::Kill).map(|(at, _)| *at).collect();
        assert_eq!(kills.len(), wanted);
        assert!(kills.windows(2).all(|two| two[1] - two[0] >= Duration::from_secs(17)), "{kills:?}");
        for fault in faults {
            assert!(plan.iter().any(|(_, step)| *step == Step::Begin(*fault)), "{fault:?}");
        }
        assert_eq!(plan, plan_of(7));
        assert_ne!(plan, plan_of(8));
        assert!(plan.windows(2).all(|two| two[0].0 <= two[1].0), "in order: {plan:?}");
    }
}

//! Simulates leader detection: which master agents and schedulers consider the leader, and which ones they can reach.
//!
//! Most request it from a server of the ensemble. That may be outdated, and they keep the last answer while they reach
//! no server. Some request it from a master (in forced worlds all do at times), which may not know that it no longer
//! leads. Three parts of the network are partitioned independently: between masters and servers (`election`), between
//! masters and agents or schedulers, and between these and the servers.

use std::time::Duration;

use model::random::SeededRng;

use crate::election::{Election, MASTERS, SERVERS};
use crate::faults::Fault;
use crate::network::Peer;
use crate::world::{SimEvent, World};

/// An agent or scheduler that looks for the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DetectorClient {
    /// An agent, by index.
    Agent(usize),
    /// A scheduler, by index.
    Scheduler(usize),
}

#[derive(Clone, Debug)]
struct Detector {
    /// Whether it requests the leader from masters instead of servers.
    uses_masters: bool,
    server: usize,
    leader: Option<usize>,
    /// Its side of the partitioned network to the servers, and of that to the masters.
    server_side: usize,
    master_side: usize,
}

pub struct Detectors {
    agents: Vec<Detector>,
    schedulers: Vec<Detector>,
    /// The masters' sides of the network to agents and schedulers.
    masters: [usize; MASTERS],
}

impl Detectors {
    /// Detectors for this many agents and schedulers.
    pub fn new(agents: usize, schedulers: usize) -> Detectors {
        let detector = |index: usize| Detector {
            uses_masters: index % 3 == 2,
            server: index % SERVERS,
            leader: None,
            server_side: 0,
            master_side: 0,
        };
        Detectors {
            agents: (0..agents).map(detector).collect(),
            schedulers: (0..schedulers).map(detector).collect(),
            masters: [0; MASTERS],
        }
    }

    fn of(&self, client: DetectorClient) -> &Detector {
        match client {
            DetectorClient::Agent(index) => &self.agents[index],
            DetectorClient::Scheduler(index) => &self.schedulers[index],
        }
    }

    fn of_mut(&mut self, client: DetectorClient) -> &mut Detector {
        match client {
            DetectorClient::Agent(index) => &mut self.agents[index],
            DetectorClient::Scheduler(index) => &mut self.schedulers[index],
        }
    }

    fn all(&self) -> impl Iterator<Item = DetectorClient> + use<> {
        let (agents, schedulers) = (self.agents.len(), self.schedulers.len());
        (0..agents).map(DetectorClient::Agent).chain((0..schedulers).map(DetectorClient::Scheduler))
    }

    /// Whether the network connects a client with a master.
    pub fn reaches(&self, client: DetectorClient, master: usize) -> bool {
        self.of(client).master_side == self.masters[master]
    }

    /// Requests the leader from a master or a server.
    fn query_leader(
        &mut self,
        client: DetectorClient,
        election: &Election,
        random: &mut SeededRng,
    ) -> Option<usize> {
        let any = |count: usize, random: &mut SeededRng| {
            usize::try_from(random.below(count as u64)).unwrap_or_default()
        };
        let (master, server) = (any(MASTERS, random), any(SERVERS, random));
        let is_reachable = self.reaches(client, master);
        // In forced worlds masters may not know that they were replaced, so they get more of these requests.
        let ask_master = election.forced && random.below(2) == 0;
        let detector = self.of_mut(client);
        if detector.uses_masters || ask_master {
            let is_running = election.stopped_until(master) <= election.now;
            if is_reachable && is_running {
                detector.leader =
                    if election.leads(master) { Some(master) } else { election.leader_for(master) };
            }
        } else if election.serves(detector.server, detector.server_side) {
            detector.leader = election.leader_at(detector.server);
        } else {
            detector.server = server;
        }
        detector.leader
    }

    /// Ends all partitions.
    pub fn heal(&mut self) {
        self.masters = [0; MASTERS];
        for detector in self.agents.iter_mut().chain(&mut self.schedulers) {
            (detector.server_side, detector.master_side) = (0, 0);
        }
    }
}

impl World {
    /// The instance of the master that a client connects to, if it leads and is reachable.
    pub(crate) fn find_leader(&mut self, client: DetectorClient) -> Option<u64> {
        if self.multi_master.is_none() {
            return self.leading();
        }
        let process = self.known_leader(client)?;
        let instance = self.reachable_instance(client, process);
        if instance.is_none() {
            self.faults.add(Fault::WrongLeader);
        }
        instance
    }

    /// The master instance of a process, if it leads and is reachable.
    pub(crate) fn reachable_instance(&self, client: DetectorClient, process: usize) -> Option<u64> {
        let multi_master =
            self.multi_master.as_ref().filter(|multi_master| multi_master.detectors.reaches(client, process));
        multi_master.and_then(|_| self.node_of(process)).map(|master| master.instance)
    }

    fn known_leader(&mut self, client: DetectorClient) -> Option<usize> {
        let multi_master = self.multi_master.as_mut()?;
        multi_master.election.now = multi_master.election.now.max(self.now.since(crate::world::START));
        multi_master.detectors.query_leader(client, &multi_master.election, &mut self.random)
    }

    /// A server has learned of other candidates, and notifies its clients.
    pub(crate) fn candidates_changed(&mut self, server: usize) {
        let Some(multi_master) = &self.multi_master else { return };
        let detectors = &multi_master.detectors;
        let watches = |client: &DetectorClient| {
            let detector = detectors.of(*client);
            detector.server == server && !detector.uses_masters
        };
        for client in detectors.all().filter(watches).collect::<Vec<_>>() {
            let pause = Duration::from_micros(self.random.below(500_000));
            self.after(pause, SimEvent::Detects(client));
        }
    }

    /// A client learns the leader, and disconnects from a master that doesn't lead.
    pub(crate) fn follow_leader(&mut self, client: DetectorClient) {
        let leader = self.known_leader(client);
        let (connection, keeps_connection) = match client {
            DetectorClient::Agent(index) => (self.agents[index].connection, false),
            // Without a known leader, tepui's schedulers disconnect, as those of Mesos do; others may stay.
            DetectorClient::Scheduler(index) => (self.schedulers[index].connection, index % 2 == 1),
        };
        let Some((id, instance)) = connection.and_then(|id| Some((id, self.network.get(id)?.instance)))
        else {
            return;
        };
        let process = self.masters.get(&instance).and_then(|master| master.process);
        if process != leader && !(keeps_connection && leader.is_none()) {
            self.note(|| format!("{client:?} leaves master {instance}: {leader:?} leads"));
            self.end_at_peer(id);
        }
    }

    /// Partitions the network to masters or to servers at random, or repairs it.
    pub(crate) fn partition_clients(&mut self) {
        let kind = self.random.below(4);
        let Some(multi_master) = &mut self.multi_master else { return };
        let detectors = &mut multi_master.detectors;
        match kind {
            0 | 1 => {
                detectors.masters = [0; MASTERS].map(|_: usize| usize::from(self.random.below(2) == 0));
                for detector in detectors.agents.iter_mut().chain(&mut detectors.schedulers) {
                    detector.master_side = usize::from(self.random.below(2) == 0);
                }
                self.faults.add(Fault::ClientsPartitioned);
            }
            2 => {
                for detector in detectors.agents.iter_mut().chain(&mut detectors.schedulers) {
                    detector.server_side = usize::from(self.random.below(2) == 0);
                }
                self.faults.add(Fault::DetectorsPartitioned);
            }
            _ => detectors.heal(),
        }
        self.note(|| format!("the network to masters and servers changes: {kind}"));
        self.break_partitioned_connections();
    }

    fn break_partitioned_connections(&mut self) {
        let Some(multi_master) = &self.multi_master else { return };
        let is_partitioned = |id: &u64| {
            let connection = self.network.get(*id);
            let to = connection.and_then(|it| Some((it.peer, self.masters.get(&it.instance)?.process?)));
            to.and_then(|(peer, process)| Some((client_of(peer)?, process)))
                .is_some_and(|(client, process)| !multi_master.detectors.reaches(client, process))
        };
        let partitioned: Vec<u64> =
            self.network.open_connections(|_| true).into_iter().filter(is_partitioned).collect();
        partitioned.into_iter().for_each(|id| self.break_connection(id));
    }
}

fn client_of(peer: Peer) -> Option<DetectorClient> {
    match peer {
        Peer::Agent(index, _) => Some(DetectorClient::Agent(index)),
        Peer::Scheduler(index, _) => Some(DetectorClient::Scheduler(index)),
        // Masters don't contend in simulations with a single framework.
        Peer::Framework => None,
    }
}

//! The simulated cluster: masters (one at a time, or several that contend), agents on hosts, schedulers, a registry,
//! and one event queue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use master::logic::{Event as MasterEvent, SchedulerEvent};
use model::random::SeededRng;
use model::{ContainerId, FrameworkId, Instant, TaskId};
use wire::link::{from_agent, from_master};

use crate::agent_node::AgentNode;
use crate::containers::ContainerEvent;
use crate::custom_executor::ExecutorEvent;
use crate::detectors::DetectorClient;
use crate::faults::{Fault, Faults};
use crate::framework;
use crate::launches::Launches;
use crate::master_node::MasterNode;
use crate::multi_master::MultiMaster;
use crate::network::{Network, Peer};
use crate::registry::Registry;
use crate::scheduler::{Call, Scheduler};

/// Limit of lines in the trace.
const MAX_TRACE_LINES: usize = 60_000;
/// Limit of steps at the same time. More mean an endless loop.
const MAX_STEPS_AT_ONCE: u32 = 20_000;

/// Time at which every simulation begins.
pub const START: Instant = Instant::from_micros(1_700_000_000_000_000);

/// An event in the simulation's queue. Masters are identified by their instance.
#[derive(Clone, Debug)]
pub enum SimEvent {
    /// A master is elected.
    Elected,
    /// An operator subscribes to this master.
    OperatorWatches(u64),
    /// A master handles an event that arrived while it was stopped.
    MasterReceives(u64, Box<MasterEvent>),
    /// A master checks its timers.
    MasterTick(u64),
    /// A master that stepped down ends.
    MasterEnds(u64),
    /// The registry has completed the first pending write of this master.
    RegistryWrote(u64),
    /// A message of an agent arrives at the master.
    ToMaster(u64, Box<from_agent::Body>),
    /// A message of the master arrives at an agent.
    ToAgent(u64, u64, Box<from_master::Body>),
    /// An event arrives at a scheduler.
    ToScheduler(u64, Box<SchedulerEvent>),
    /// The master notices that a connection has ended.
    EndsAtMaster(u64),
    /// The other end notices that a connection has ended.
    EndsAtPeer(u64),
    /// A connection breaks.
    ConnectionBreaks(u64),
    /// An agent or scheduler may learn of a new leader.
    Detects(DetectorClient),
    /// An agent's process starts.
    AgentStarts(usize),
    /// An agent's process connects to the master.
    AgentConnects(usize, u64),
    /// An agent's process checks its timers.
    AgentTick(usize, u64),
    /// The disk has completed the first pending write of an agent's process.
    DiskWrote(usize, u64),
    /// An event of a container.
    Container(usize, ContainerId, ContainerEvent),
    /// An event of a custom executor in this container.
    Executor(usize, ContainerId, ExecutorEvent),
    /// A call of a custom executor arrives at an agent's process.
    ExecutorCall(usize, u64, ContainerId, Box<agent::logic::Event>),
    /// A scheduler connects to the master and subscribes.
    Subscribes(usize, u64),
    /// A scheduler uses offers, reconciles or kills tasks.
    SchedulerTick(usize),
    /// A call of a scheduler arrives.
    Call(Box<Call>),
    /// The refusal of a call arrives.
    Refusal(Box<Call>),
    /// All links of an agent break.
    LinksBreak(usize),
    /// All streams of a scheduler break.
    StreamsBreak(usize),
    /// An event of a world with operations on reservations and volumes.
    Operation(crate::operations::OperationEvent),
    /// A fault is injected.
    Chaos,
    /// An event for the only framework.
    Framework(Box<framework::FrameworkEvent>),
}

pub struct World {
    /// The seed that decides all events.
    pub seed: u64,
    /// Virtual time.
    pub now: Instant,
    /// The only source of randomness.
    pub random: SeededRng,
    /// Whether faults are injected.
    pub chaotic: bool,
    /// Whether masters probe silent hosts, and have their usual timeouts.
    pub has_stand_ins: bool,
    queue: BTreeMap<(Instant, u64), SimEvent>,
    scheduled: u64,
    at_once: u32,
    /// Masters that lead, or believe to lead, by instance.
    pub masters: BTreeMap<u64, MasterNode>,
    /// Number of master instances so far.
    pub last_instance: u64,
    /// The registry of a single master, which survives it.
    pub registry: Registry,
    /// The ensemble and the election, if masters contend.
    pub multi_master: Option<Box<MultiMaster>>,
    pub network: Network,
    /// All hosts with their agents.
    pub agents: Vec<AgentNode>,
    /// All simple schedulers.
    pub schedulers: Vec<Scheduler>,
    /// Events for the only framework. Its simulation takes them after each step.
    pub framework_events: Vec<framework::FrameworkEvent>,
    /// Tasks that the only framework wants to be killed.
    pub unwanted: BTreeSet<TaskId>,
    /// Number of the last call.
    pub last_call: u64,
    /// Number of the last event stream of a custom executor.
    pub last_connection: u64,
    /// All tasks that were ever started, with their names.
    pub started: BTreeSet<(FrameworkId, TaskId, String)>,
    /// All launches of tasks, and what became of them.
    pub launches: Launches,
    /// What clients were told about operations; none in worlds without operations.
    pub outcomes: Option<crate::ledger::Outcomes>,
    /// Number of handled events.
    pub steps: u64,
    /// Number of events between two audits of the master.
    pub audit_every: u64,
    /// Number of updates that agents repeated.
    pub repeated: u64,
    /// Counts of the injected faults.
    pub faults: Faults,
    /// Number of successful comparisons between a host's containers and the master's state.
    pub compared: u64,
    /// The first violation of an invariant, if any.
    pub violation: Option<String>,
    /// Whether to fill `trace`.
    pub tracing: bool,
    /// Log of the last events.
    pub trace: VecDeque<String>,
}

impl World {
    /// A cluster without hosts.
    pub fn new(seed: u64) -> World {
        World {
            seed,
            now: START,
            random: SeededRng::new(seed),
            chaotic: false,
            has_stand_ins: false,
            queue: BTreeMap::new(),
            scheduled: 0,
            at_once: 0,
            masters: BTreeMap::new(),
            last_instance: 0,
            registry: Registry::default(),
            multi_master: None,
            network: Network::default(),
            agents: Vec::new(),
            schedulers: Vec::new(),
            framework_events: Vec::new(),
            unwanted: BTreeSet::new(),
            last_call: 0,
            last_connection: 0,
            started: BTreeSet::new(),
            launches: Launches::default(),
            outcomes: None,
            steps: 0,
            audit_every: 1,
            repeated: 0,
            faults: Faults::default(),
            compared: 0,
            violation: None,
            tracing: false,
            trace: VecDeque::new(),
        }
    }

    /// Whether the cluster has a single framework with its whole scheduler.
    pub fn has_framework(&self) -> bool {
        self.schedulers.is_empty()
    }

    /// Numbers of events, started tasks, repeated updates and compared hosts.
    pub fn counts(&self) -> [u64; 4] {
        [self.steps, self.started.len() as u64, self.repeated, self.compared]
    }

    /// Schedules an event after this time.
    pub fn after(&mut self, delay: Duration, event: SimEvent) {
        self.at(self.now + delay, event);
    }

    /// Schedules an event at this time.
    pub fn at(&mut self, when: Instant, event: SimEvent) {
        self.scheduled += 1;
        self.queue.insert((when.max(self.now), self.scheduled), event);
    }

    /// A random time below `seconds`.
    pub fn within(&mut self, seconds: u64) -> Duration {
        Duration::from_micros(self.random.below(seconds * 1_000_000))
    }

    /// True with this probability in percent.
    pub fn percent(&mut self, chance: u64) -> bool {
        self.random.below(100) < chance
    }

    /// Reports the violation of an invariant.
    pub fn report_violation(&mut self, why: impl Into<String>) {
        let why = why.into();
        self.note(|| format!("BROKEN: {why}"));
        self.violation.get_or_insert(why);
    }

    /// Writes a line of the trace.
    pub fn note(&mut self, line: impl FnOnce() -> String) {
        if self.tracing {
            if self.trace.len() == MAX_TRACE_LINES {
                self.trace.pop_front();
            }
            self.trace.push_back(format!("{:?} {}", self.now, line()));
        }
    }

    /// Runs the simulation until this time. Returns the first violation.
    pub fn run(&mut self, until: Instant) -> Result<(), String> {
        while self.step(until)? {}
        self.now = until;
        Ok(())
    }

    /// Handles the next event, unless it is later than `until`. Returns whether it did.
    pub fn step(&mut self, until: Instant) -> Result<bool, String> {
        let queued = self.queue.first_key_value().map(|((when, _), _)| *when);
        let elected = self.next_election_event();
        let Some(when) = queued.into_iter().chain(elected).min().filter(|when| *when <= until) else {
            return Ok(false);
        };
        if queued == Some(when) {
            let event = self.queue.pop_first().map(|(_, event)| event);
            self.at_once = if when == self.now { self.at_once + 1 } else { 0 };
            self.now = when;
            self.steps += 1;
            event.into_iter().for_each(|event| self.handle_event(event));
            self.check_deadlines();
        } else {
            self.now = self.now.max(when);
            self.step_election();
        }
        if self.at_once > MAX_STEPS_AT_ONCE {
            self.report_violation("an endless loop: some timer expires at once, again and again");
        }
        self.violation.clone().map_or(Ok(true), Err)
    }

    fn handle_event(&mut self, event: SimEvent) {
        if let Some(until) = self.stopped_until(&event) {
            return self.at(until, event);
        }
        match event {
            SimEvent::Elected => self.elect(),
            SimEvent::OperatorWatches(instance) => self.subscribe_operator(instance),
            SimEvent::MasterReceives(instance, event) => self.step_master(instance, *event),
            SimEvent::MasterTick(instance) => self.master_tick(instance),
            SimEvent::MasterEnds(instance) => self.end_stepped_down_master(instance),
            SimEvent::RegistryWrote(instance) => self.on_registry_write_done(instance),
            SimEvent::ToMaster(connection, body) => self.deliver_to_master(connection, *body),
            SimEvent::ToAgent(connection, epoch, body) => self.deliver_to_agent(connection, epoch, body),
            SimEvent::ToScheduler(connection, event) => self.deliver_to_scheduler(connection, *event),
            SimEvent::EndsAtMaster(connection) => self.end_at_master(connection),
            SimEvent::EndsAtPeer(connection) => self.end_at_peer(connection),
            SimEvent::ConnectionBreaks(connection) => self.break_connection(connection),
            SimEvent::Detects(client) => self.follow_leader(client),
            SimEvent::AgentStarts(agent) => self.start_agent(agent),
            SimEvent::AgentConnects(agent, process) => self.connect_agent(agent, process),
            SimEvent::AgentTick(agent, process) => self.agent_tick(agent, process),
            SimEvent::DiskWrote(agent, process) => self.on_disk_written(agent, process),
            SimEvent::Container(agent, container, event) => self.container(agent, &container, event),
            SimEvent::Executor(agent, container, event) => self.on_executor_event(agent, &container, event),
            SimEvent::ExecutorCall(agent, process, container, event) => {
                self.executor_call_arrives((agent, process), &container, *event);
            }
            SimEvent::Subscribes(scheduler, attempt) => self.connect_scheduler(scheduler, attempt),
            SimEvent::SchedulerTick(scheduler) => self.scheduler_tick(scheduler),
            SimEvent::Call(call) => self.call_arrives(*call),
            SimEvent::Refusal(call) => self.on_refusal(&call),
            SimEvent::LinksBreak(agent) => self.break_links(agent),
            SimEvent::StreamsBreak(scheduler) => self.break_streams(scheduler),
            SimEvent::Operation(event) => self.on_operation_event(&event),
            SimEvent::Chaos => self.chaos(),
            SimEvent::Framework(event) => self.framework_events.push(*event),
        }
    }

    /// Breaks a connection: messages in transit are lost, and each end notices it later.
    pub fn break_connection(&mut self, id: u64) {
        let Some(connection) = self.network.get_mut(id).filter(|c| !c.broken) else { return };
        connection.broken = true;
        let peer = connection.peer;
        self.faults.add(Fault::ConnectionBroken);
        self.note(|| format!("connection {id} to {peer:?} breaks"));
        let limit = if self.percent(30) { 60 } else { 1 };
        let (master, other) = (self.within(limit), self.within(limit));
        self.after(master, SimEvent::EndsAtMaster(id));
        self.after(other, SimEvent::EndsAtPeer(id));
    }

    /// Closes a connection from one end after its earlier messages. The other end notices it in order.
    pub fn close_connection(&mut self, id: u64) {
        let Some(when) = self.network.arrival_at_peer(id, self.now, &mut self.random) else { return };
        self.at(when, SimEvent::EndsAtPeer(id));
        self.after(Duration::from_millis(1), SimEvent::EndsAtMaster(id));
    }

    fn end_at_master(&mut self, id: u64) {
        let Some(connection) = self.network.get_mut(id).filter(|c| !c.is_master_notified) else { return };
        connection.is_master_notified = true;
        let (peer, instance) = (connection.peer, connection.instance);
        self.network.sweep();
        self.on_connection_lost(instance, peer, id);
    }

    /// Ends a connection at the end that is not the master's.
    pub fn end_at_peer(&mut self, id: u64) {
        let Some(connection) = self.network.get_mut(id).filter(|c| !c.is_peer_notified) else { return };
        connection.is_peer_notified = true;
        connection.broken = true;
        let (peer, is_master_notified) = (connection.peer, connection.is_master_notified);
        if !is_master_notified {
            self.after(Duration::from_millis(1), SimEvent::EndsAtMaster(id));
        }
        self.network.sweep();
        match peer {
            Peer::Agent(agent, process) => self.on_agent_link_lost(agent, process, id),
            Peer::Scheduler(scheduler, attempt) => self.stream_ends(scheduler, attempt),
            Peer::Framework => self.framework_events.push(framework::FrameworkEvent::StreamEnds(id)),
        }
    }
}

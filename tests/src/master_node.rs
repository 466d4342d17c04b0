//! Simulates a master's process: runs the real logic, applies its effects and checks them.

use std::collections::BTreeMap;
use std::time::Duration;

use master::logic::{
    Agent, CallError, CallId, CheckedTables, Effect, Event, LinkId, OperatorEvent, RegistryState,
    SchedulerEvent, Settings, State, StreamId,
};
use model::networks::Subnet;
use model::{AgentId, CowMap, Instant, MasterId};
use wire::link::{from_agent, from_master};

use crate::clocks::{Process, steady};
use crate::election::Batch;
use crate::endpoint_checker::EndpointChecker;
use crate::faults::Fault;
use crate::framework;
use crate::messages::event_of;
use crate::network::{Connection, Peer};
use crate::registry_checker::RegistryChecker;
use crate::scheduler::Call;
use crate::subscriber_checker::SubscriberChecker;
use crate::world::{SimEvent, World};

/// Snapshots are slow, so endpoints are compared in one of this many worlds, after one of this many steps.
const ENDPOINT_WORLDS: u64 = 4;
const ENDPOINT_STEPS: u64 = 32;

/// A running master.
pub struct MasterNode {
    /// The master's real logic.
    pub state: State,
    /// Number of the master instance; never used again.
    pub instance: u64,
    /// Index of the process, if masters contend.
    pub process: Option<usize>,
    /// The epoch in all messages of the master.
    pub epoch: u64,
    /// Writes for the ensemble, sent at the end of the step.
    pub writes: Batch,
    /// Checks that the master reports nothing before it is in the registry.
    pub registry_checker: RegistryChecker,
    /// Checks the events for a subscribed operator.
    pub subscriber_checker: SubscriberChecker,
    endpoint_checker: EndpointChecker,
    /// Calls without an answer yet.
    pub calls: BTreeMap<CallId, Call>,
    /// Agents that operators want to mark as gone.
    pub gone_calls: BTreeMap<CallId, AgentId>,
    /// The last stream of each scheduler.
    pub streams: BTreeMap<usize, Subscribed>,
    /// Whether the registry has refused a write, after which the master must do nothing more.
    pub has_registry_failed: bool,
    /// Whether the master has announced that it steps down.
    pub stepped_down: bool,
    tick: Option<Instant>,
    checked_tables: CheckedTables,
    checked_agents: CowMap<AgentId, Agent>,
}

/// The last stream of a scheduler that a master accepted.
#[derive(Clone, Copy, Default)]
pub struct Subscribed {
    pub stream: u64,
    /// Time at which the master learned that the stream ended.
    pub lost: Option<Instant>,
}

impl MasterNode {
    /// A master that takes over these contents of the registry.
    pub fn new(
        state: State,
        (instance, process): (u64, Option<usize>),
        contents: RegistryState,
    ) -> MasterNode {
        MasterNode {
            state,
            instance,
            process,
            epoch: contents.epoch,
            writes: Batch::new(),
            registry_checker: RegistryChecker::new(contents),
            subscriber_checker: SubscriberChecker::default(),
            endpoint_checker: EndpointChecker::default(),
            calls: BTreeMap::new(),
            gone_calls: BTreeMap::new(),
            streams: BTreeMap::new(),
            has_registry_failed: false,
            stepped_down: false,
            tick: None,
            checked_tables: CheckedTables::default(),
            checked_agents: CowMap::new(),
        }
    }

    /// Checks the invariants of the master's state.
    fn audit(&mut self) -> Result<(), String> {
        self.state.check_invariants_since(&mut self.checked_tables)?;
        let mut changed = self.state.agents.iter().filter(|(id, row)| {
            self.checked_agents.get(*id).is_none_or(|before| !std::sync::Arc::ptr_eq(before, row))
        });
        if let Some((agent, _)) = changed.find(|(_, row)| row.is_overcommitted()) {
            return Err(format!("more is used and offered of agent {agent} than it has"));
        }
        self.checked_agents = self.state.agents.clone();
        Ok(())
    }
}

/// A master's default settings.
pub fn settings(instance: u64, epoch: u64) -> Settings {
    Settings {
        // Each term has a new id, because a process that leads again doesn't know which ids it assigned before.
        master: MasterId::new(format!("m{instance}")),
        epoch,
        agent_ping_timeout: Duration::from_secs(15),
        max_agent_ping_timeouts: 5,
        agent_reregister_timeout: Duration::from_secs(600),
        shortens_recovery: false,
        stand_ins: false,
        allocation_interval: Duration::from_secs(1),
        heartbeat_interval: Duration::from_secs(15),
        offer_timeout: None,
        sharing: Default::default(),
        max_completed_frameworks: 50,
        max_completed_tasks: 1000,
        max_unreachable_tasks: 1000,
        root_submissions: true,
        domain: None,
        require_agent_domain: false,
        agent_removal_interval: None,
        recovery_agent_removal_limit: 1.0,
        max_operator_subscribers: 1000,
        registry_gc_interval: Duration::from_secs(15 * 60),
        registry_max_agent_age: Duration::from_secs(14 * 24 * 3600),
        registry_max_agent_count: 102_400,
        backup_purge_delay: Duration::from_secs(3600),
        server_ports: None,
        moved_ports: [].into(),
        cluster_id: None,
        is_rehearsal: false,
        virtual_addresses: Some(Subnet::around([11, 0, 0, 0].into(), 8)),
        image_sharing: master::logic::ImageSharing::All,
    }
}

impl World {
    /// Elects a master, if masters don't contend.
    pub fn elect(&mut self) {
        if self.masters.is_empty() && self.multi_master.is_none() {
            self.registry.contents.epoch += 1;
            self.lead(None, self.registry.contents.clone());
        }
    }

    /// Starts a leading master with these contents of the registry.
    pub fn lead(&mut self, process: Option<usize>, contents: RegistryState) {
        self.last_instance += 1;
        let instance = self.last_instance;
        let mut settings = settings(instance, contents.epoch);
        settings.offer_timeout = self.seed.is_multiple_of(3).then_some(Duration::from_secs(30));
        settings.agent_removal_interval = self.seed.is_multiple_of(5).then_some(Duration::from_secs(20));
        settings.stand_ins = self.has_stand_ins;
        if self.has_framework() && !self.has_stand_ins {
            framework::cluster::shorten_timeouts(self.seed, &mut settings);
        }
        let state = State::new(settings, self.random.next_u64(), steady(self.now));
        self.note(|| format!("master {instance} elected"));
        self.masters.insert(instance, MasterNode::new(state, (instance, process), contents.clone()));
        self.step_master(instance, Event::Elected(Box::new(contents)));
        // In half of the worlds an operator subscribes at once, in the others later.
        let pause = if self.seed.is_multiple_of(2) { Duration::ZERO } else { self.within(300) };
        self.after(pause, SimEvent::OperatorWatches(instance));
    }

    /// The master with the highest epoch.
    pub fn leader(&self) -> Option<&MasterNode> {
        self.masters.values().max_by_key(|master| master.epoch)
    }

    /// Instance number of the master with the highest epoch.
    pub fn leading(&self) -> Option<u64> {
        self.leader().map(|master| master.instance)
    }

    /// Passes an event to the leading master.
    pub fn pass_to_leader(&mut self, event: Event) {
        let Some(instance) = self.leading() else { return };
        self.pass_to_master(instance, event);
    }

    /// Passes an event to a master, after it continues if it is stopped.
    pub fn pass_to_master(&mut self, instance: u64, event: Event) {
        let later = SimEvent::MasterReceives(instance, event.into());
        match (self.stopped_until(&later), later) {
            (Some(until), later) => self.at(until, later),
            (None, SimEvent::MasterReceives(instance, event)) => self.step_master(instance, *event),
            (None, _) => {}
        }
    }

    pub(crate) fn subscribe_operator(&mut self, instance: u64) {
        // Connections get their numbers from the network. This stream has none, so its number can't collide.
        let stream = StreamId(u64::MAX);
        self.step_master(instance, Event::Watch { stream, caller: Default::default() });
    }

    fn check_operator_event(&mut self, instance: u64, event: OperatorEvent) {
        let Some(master) = self.masters.get_mut(&instance) else { return };
        if self.seed.is_multiple_of(ENDPOINT_WORLDS) {
            master.endpoint_checker.apply(&event, &master.state);
        }
        if let Err(why) = master.subscriber_checker.apply(&event, &master.state) {
            self.report_violation(format!("an operator receives {event:?}: {why}"));
        }
    }

    /// Kills the leading master. Some of the pending writes are still done.
    pub fn kill_leader(&mut self) {
        let Some(instance) = self.leading() else { return };
        self.faults.add(Fault::MasterKilled);
        self.note(|| "master dies".to_owned());
        let done = usize::try_from(self.random.below(self.registry.pending() + 1)).expect("small");
        self.registry.crash(done);
        self.masters.remove(&instance);
        for connection in self.network.connections_to(instance) {
            self.break_connection(connection);
        }
        let pause = self.within(60);
        self.after(pause, SimEvent::Elected);
    }

    /// Passes an event to the master's logic, applies the effects and checks them.
    pub fn step_master(&mut self, instance: u64, event: Event) {
        let now = self.clocks(Process::Master(instance));
        let Some(master) = self.masters.get_mut(&instance) else { return };
        let description = if self.tracing { format!("{event:?}") } else { String::new() };
        let mut out = Vec::new();
        master.state.step(now, event, &mut out);
        let is_audited = self.steps.is_multiple_of(self.audit_every);
        let checked = if is_audited { master.audit() } else { Ok(()) };
        let agrees = if is_audited && !master.has_registry_failed {
            master.registry_checker.check_state(&master.state)
        } else {
            Ok(())
        };
        self.note(|| format!("master {instance} <- {}", shorten(description)));
        if let Err(why) = checked.and(agrees) {
            self.report_violation(why);
        }
        if !out.is_empty() && !self.may_act(instance) {
            return;
        }
        for effect in out {
            self.apply_master_effect(instance, effect);
        }
        self.flush(instance);
        if let Some(master) = self.masters.get(&instance)
            && is_audited
            && let Err(why) = master.subscriber_checker.check_state(&master.state)
        {
            self.report_violation(format!("the events for an operator differ from the state: {why}"));
        }
        if let Some(master) = self.masters.get(&instance)
            && self.steps.is_multiple_of(ENDPOINT_STEPS)
            && let Err(why) = master.endpoint_checker.check_state(&master.state)
        {
            self.report_violation(format!("endpoints differ: {why}"));
        }
        self.schedule_master_tick(instance);
    }

    /// Ends a master that stepped down.
    pub(crate) fn end_stepped_down_master(&mut self, instance: u64) {
        if self.masters.contains_key(&instance) {
            self.kill_leader();
        }
    }

    fn schedule_master_tick(&mut self, instance: u64) {
        let now = self.now;
        let Some(master) = self.masters.get_mut(&instance) else { return };
        let Some(wakeup) = master.state.next_wakeup().map(|at| at.max(now)) else { return };
        if master.tick.is_none_or(|tick| wakeup < tick) {
            master.tick = Some(wakeup);
            self.at(wakeup, SimEvent::MasterTick(instance));
        }
    }

    pub(crate) fn master_tick(&mut self, instance: u64) {
        let now = self.now;
        let Some(master) = self.masters.get_mut(&instance) else { return };
        if master.tick.is_some_and(|tick| tick <= now) {
            master.tick = None;
            self.step_master(instance, Event::Tick);
        }
    }

    pub(crate) fn deliver_to_master(&mut self, id: u64, body: from_agent::Body) {
        let is_open =
            |c: &&Connection| !c.broken && !c.is_master_notified && self.masters.contains_key(&c.instance);
        match self.network.get(id).filter(is_open) {
            Some(_) if self.has_seen_newer(id, &body) => {
                self.faults.add(Fault::EpochRefused);
                self.close_connection(id);
            }
            Some(&Connection { instance, .. }) => self.step_master(instance, event_of(LinkId(id), body)),
            None => self.faults.add(Fault::MessageDropped),
        }
    }

    /// Whether an agent that reregisters has seen a newer master, so that this one must refuse it.
    fn has_seen_newer(&self, id: u64, body: &from_agent::Body) -> bool {
        let from_agent::Body::Reregister(message) = body else { return false };
        let master = self.network.get(id).and_then(|connection| self.masters.get(&connection.instance));
        master.is_some_and(|master| message.epoch > master.epoch)
    }

    pub(crate) fn on_connection_lost(&mut self, instance: u64, peer: Peer, id: u64) {
        let Some(master) = self.masters.get_mut(&instance) else { return };
        if let Peer::Scheduler(index, _) = peer
            && let Some(subscribed) = master.streams.get_mut(&index).filter(|last| last.stream == id)
        {
            subscribed.lost = Some(self.now);
        }
        let event = match peer {
            Peer::Agent(..) => Event::LinkLost { link: LinkId(id) },
            Peer::Scheduler(..) | Peer::Framework => Event::StreamLost { stream: StreamId(id) },
        };
        self.step_master(instance, event);
    }

    pub(crate) fn apply_master_effect(&mut self, instance: u64, effect: Effect) {
        let master = self.masters.get_mut(&instance).expect("only a master does something");
        if let Effect::StepDown { why } = &effect {
            if !master.has_registry_failed || std::mem::replace(&mut master.stepped_down, true) {
                self.report_violation(format!("the master stepped down: {why}"));
            }
            return;
        }
        if master.has_registry_failed {
            return self
                .report_violation(format!("the registry failed and the master goes on with {effect:?}"));
        }
        if let Effect::Persist { change, .. } = &effect {
            self.check_maintenance_write(instance, change);
            self.record_machine_down(instance, change);
        }
        let master = self.masters.get_mut(&instance).expect("only a master does something");
        match effect {
            Effect::Persist { write_id, change } if master.process.is_some() => {
                master.writes.push((write_id, change));
            }
            Effect::Persist { write_id, change } => self.write_registry(instance, write_id, change),
            Effect::ToAgent { link, message } => self.send_to_agent(instance, link, message),
            Effect::CloseLink { link } => self.close_connection(link.0),
            Effect::ToFramework { stream, event } => self.send_to_scheduler(instance, stream, event),
            Effect::CloseStream { stream } => self.close_connection(stream.0),
            Effect::ToOperator { event, .. } => self.check_operator_event(instance, event),
            Effect::ToOperators(event) => self.check_operator_event(instance, event),
            Effect::Answer { call, outcome } => self.check_answer(instance, call, outcome),
            Effect::ProbeHost(probe) => self.probe_host(instance, probe),
            Effect::StepDown { .. } | Effect::RecordDenial { .. } => {}
        }
    }

    /// Checks that an operator learns that an agent is gone only after that is in the registry.
    fn check_answer(&mut self, instance: u64, call: CallId, outcome: Result<(), CallError>) {
        let Some(master) = self.masters.get_mut(&instance) else { return };
        if let Some(agent) = master.gone_calls.remove(&call)
            && outcome.is_ok()
            && !master.registry_checker.contents.gone.contains_key(&agent)
        {
            self.report_violation(format!("agent {agent} is reported as gone but the registry hasn't it"));
        }
        self.check_operator_answer(call, &outcome);
        self.on_answer(instance, call, outcome);
    }

    fn send_to_agent(&mut self, instance: u64, link: LinkId, message: Box<from_master::Body>) {
        let Some(master) = self.masters.get_mut(&instance) else { return };
        let epoch = master.epoch;
        if let Err(why) = master.registry_checker.check_agent_message(link, &message) {
            self.report_violation(why);
        }
        self.launches.on_sent(self.now, &message);
        self.record_drain_kill(instance, &message);
        let Some(when) = self.network.arrival_at_peer(link.0, self.now, &mut self.random) else {
            return self.faults.add(Fault::MessageDropped);
        };
        self.faults.count_if_late(self.now, when);
        // Simulates a sender that repeats a message because it is unsure whether it arrived.
        if self.chaotic && self.percent(1) {
            self.faults.add(Fault::MessageDuplicated);
            self.at(when, SimEvent::ToAgent(link.0, epoch, message.clone()));
        }
        self.at(when, SimEvent::ToAgent(link.0, epoch, message));
    }

    fn send_to_scheduler(&mut self, instance: u64, stream: StreamId, event: SchedulerEvent) {
        let Some(master) = self.masters.get_mut(&instance) else { return };
        let checked = master.registry_checker.check_framework_event(&event);
        if let (SchedulerEvent::Subscribed { .. }, Some(connection)) = (&event, self.network.get(stream.0))
            && let Peer::Scheduler(index, _) = connection.peer
        {
            master.streams.entry(index).or_default().stream = stream.0;
        }
        if let Err(why) = checked {
            self.report_violation(why);
        }
        self.check_framework_event(instance, &event);
        if let Some(when) = self.network.arrival_at_peer(stream.0, self.now, &mut self.random) {
            self.faults.count_if_late(self.now, when);
            self.at(when, SimEvent::ToScheduler(stream.0, event.into()));
        }
    }
}

fn shorten(mut text: String) -> String {
    const MAX_LENGTH: usize = 700;
    if text.len() > MAX_LENGTH {
        let end = (0..=MAX_LENGTH).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
        text.truncate(end);
        text.push('…');
    }
    text
}

//! The master of a large cluster, its agents and frameworks, on virtual time in steps of 10 ms. Disks, registry and
//! messages have no delay, so that memory holds only the cluster's state; `seeds` simulates slow and broken ones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use agent::logic::{Event as AgentEvent, LinkId as AgentLink};
use master::logic::{
    CallId, Effect, Event, LinkId, OperatorAction, RegistryState, SchedulerAction, State, StreamId,
    Subscription,
};
use model::{AgentId, Instant, Resources, TaskState};

use super::fleet::{AgentEffects, Fleet};
use super::framework::Framework;
use crate::clocks::steady;
use crate::master_node::settings;
use crate::messages::event_of;

/// Length of a time step in microseconds.
const STEP_MICROS: i64 = 10_000;
/// Longest step in which time passes.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Limit of offers that a framework uses in one step, so that not all tasks start at once.
const MAX_OFFERS_PER_STEP: usize = 50;
/// Limit of message rounds in one step. More mean an endless loop.
const MAX_ROUNDS: u32 = 1000;

pub struct Cluster {
    /// Virtual time.
    pub now: Instant,
    /// The master's real logic.
    pub master: Option<State>,
    /// The registry's contents, which survive masters.
    pub registry: RegistryState,
    pub fleet: Fleet,
    pub frameworks: Vec<Framework>,
    /// Partitioned hosts.
    pub partitioned: BTreeSet<usize>,
    /// Number of agents that ended by themselves.
    pub exited: usize,
    /// Number of the master's steps, and the duration of the longest since the last [`Cluster::longest`].
    pub steps: u64,
    longest: Duration,
    dialing: BTreeSet<usize>,
    links: BTreeMap<u64, usize>,
    inbox: BTreeMap<usize, VecDeque<AgentEvent>>,
    /// The last number of a link, stream or call.
    last: u64,
    last_instance: u64,
}

impl Cluster {
    /// A cluster in which no process runs yet.
    pub fn new(agents: usize, total: &Resources, frameworks: usize, tasks: usize) -> Cluster {
        Cluster {
            now: Instant::from_micros(1_700_000_000_000_000),
            master: None,
            registry: RegistryState::default(),
            fleet: Fleet::new(agents, total),
            frameworks: (0..frameworks).map(|n| Framework::new(n, tasks / frameworks)).collect(),
            partitioned: BTreeSet::new(),
            exited: 0,
            steps: 0,
            longest: Duration::ZERO,
            dialing: BTreeSet::new(),
            links: BTreeMap::new(),
            inbox: BTreeMap::new(),
            last: 0,
            last_instance: 0,
        }
    }

    fn number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Starts a master, to which all frameworks subscribe.
    pub fn elect(&mut self) {
        self.last_instance += 1;
        self.registry.epoch += 1;
        let settings = settings(self.last_instance, self.registry.epoch);
        self.master = Some(State::new(settings, self.last_instance, steady(self.now)));
        self.step_master(Event::Elected(Box::new(self.registry.clone())));
        for at in 0..self.frameworks.len() {
            self.subscribe(at);
        }
    }

    fn subscribe(&mut self, at: usize) {
        let stream = StreamId(self.number());
        let framework = &mut self.frameworks[at];
        framework.stream = stream;
        framework.offers.clear();
        let mut info = framework.info.clone();
        info.id = framework.id.as_ref().map(Into::into);
        let suppressed_roles = if framework.is_full() { vec!["*".to_owned()] } else { Vec::new() };
        let event = Event::Subscribe {
            stream,
            stream_token: framework.token().into(),
            caller: Default::default(),
            subscription: Subscription { constraints: None, info: Box::new(info), suppressed_roles },
        };
        self.step_master(event);
    }

    /// Ends the master's process and all its connections.
    pub fn lose_master(&mut self) {
        self.master = None;
        for (link, index) in std::mem::take(&mut self.links) {
            self.post(index, AgentEvent::LinkLost { link: AgentLink(link) });
        }
    }

    /// Starts an agent's process.
    pub fn start(&mut self, index: usize) {
        let event = self.fleet.start(index);
        self.post(index, event);
    }

    /// Kills an agent's process.
    pub fn kill(&mut self, index: usize) {
        if let Some(link) = self.fleet.kill(index) {
            self.on_master_link_lost(link);
        }
    }

    /// Partitions a host. `is_master_notified` decides whether the master is notified of the broken link.
    pub fn partition(&mut self, index: usize, is_master_notified: bool) {
        self.partitioned.insert(index);
        if is_master_notified && let Some(link) = self.fleet.members[index].link {
            self.post(index, AgentEvent::LinkLost { link });
            self.on_master_link_lost(link);
        }
    }

    /// Ends the partition of a host.
    pub fn end_partition(&mut self, index: usize) {
        self.partitioned.remove(&index);
    }

    fn on_master_link_lost(&mut self, link: AgentLink) {
        if self.links.remove(&link.0).is_some() && self.master.is_some() {
            self.step_master(Event::LinkLost { link: LinkId(link.0) });
        }
    }

    fn post(&mut self, index: usize, event: AgentEvent) {
        self.inbox.entry(index).or_default().push_back(event);
    }

    /// Sends a framework's call to the master.
    pub fn call(&mut self, at: usize, action: SchedulerAction) {
        let event = self.call_event(at, action);
        self.step_master(event);
    }

    fn call_event(&mut self, at: usize, action: SchedulerAction) -> Event {
        let call = CallId(self.number());
        let framework = &self.frameworks[at];
        let stream_token = Some(framework.token());
        let framework = framework.id.clone().expect("it is subscribed");
        Event::Scheduler { call, framework, caller: Default::default(), stream_token, action }
    }

    /// An operator marks an agent as gone.
    pub fn mark_gone(&mut self, agent: AgentId) {
        let call = CallId(self.number());
        self.step_master(Event::Operator {
            call,
            caller: Default::default(),
            action: OperatorAction::MarkAgentGone { agent },
        });
    }

    /// Passes an event to the master, and applies all effects.
    fn step_master(&mut self, event: Event) {
        let mut todo = VecDeque::from([event]);
        let mut out = Vec::new();
        while let Some(event) = todo.pop_front() {
            let master = self.master.as_mut().expect("a master leads");
            let started = std::time::Instant::now();
            master.step(steady(self.now), event, &mut out);
            self.longest = self.longest.max(started.elapsed());
            self.steps += 1;
            for effect in out.drain(..) {
                self.apply_effect(effect, &mut todo);
            }
        }
    }

    fn apply_effect(&mut self, effect: Effect, todo: &mut VecDeque<Event>) {
        match effect {
            Effect::Persist { write_id, change } => {
                self.registry.apply(&change);
                todo.push_back(Event::Persisted { write_id, done: true });
            }
            Effect::ToAgent { link, message } => {
                let agent = self.links.get(&link.0).copied();
                if let Some(index) = agent.filter(|index| !self.partitioned.contains(index)) {
                    let (link, epoch) = (AgentLink(link.0), self.registry.epoch);
                    self.post(index, AgentEvent::MasterMessage { link, epoch, body: message });
                }
            }
            Effect::CloseLink { link } => {
                if let Some(index) =
                    self.links.remove(&link.0).filter(|index| !self.partitioned.contains(index))
                {
                    self.post(index, AgentEvent::LinkLost { link: AgentLink(link.0) });
                }
            }
            Effect::ToFramework { stream, event } => {
                let at = self.frameworks.iter().position(|framework| framework.stream == stream);
                let at = at.expect("a stream that stands");
                match self.frameworks[at].handle_event(event, self.last_instance) {
                    Ok(answer) => todo.extend(answer.map(|action| self.call_event(at, action))),
                    Err(why) => panic!("{why}"),
                }
            }
            Effect::Answer { outcome, .. } => assert_eq!(outcome, Ok(()), "a call is refused"),
            Effect::CloseStream { stream } => panic!("{stream:?} is closed"),
            Effect::StepDown { why } => panic!("the master steps down: {why}"),
            Effect::ToOperators(_)
            | Effect::ToOperator { .. }
            | Effect::RecordDenial { .. }
            | Effect::ProbeHost(_) => {}
        }
    }

    /// Handles everything that is due now.
    fn run_due_events(&mut self) {
        for _ in 0..MAX_ROUNDS {
            let inbox = std::mem::take(&mut self.inbox);
            for (index, effects) in self.fleet.step(self.now, inbox) {
                self.apply_agent_effects(index, effects);
            }
            self.dial();
            let mut ticks = 0..MAX_ROUNDS;
            while self.master.as_ref().and_then(State::next_wakeup).is_some_and(|due| due <= self.now)
                && ticks.next().is_some()
            {
                self.step_master(Event::Tick);
            }
            let due = self.fleet.next_due().is_some_and(|due| due <= self.now);
            if self.inbox.is_empty() && !due {
                return;
            }
        }
        panic!("an endless loop: some timer expires at once, again and again");
    }

    fn apply_agent_effects(&mut self, index: usize, effects: AgentEffects) {
        if let Some(why) = effects.violation {
            panic!("host {index}: {why}");
        }
        for (link, body) in effects.messages {
            let is_connected = self.links.contains_key(&link.0) && !self.partitioned.contains(&index);
            if is_connected && self.master.is_some() {
                self.step_master(event_of(LinkId(link.0), *body));
            }
        }
        if let Some(link) = effects.closed_link
            && !self.partitioned.contains(&index)
        {
            self.on_master_link_lost(link);
        }
        self.exited += usize::from(effects.exit_reason.is_some());
        if effects.connects {
            self.dialing.insert(index);
        }
    }

    /// Connects the agents that want a link and can reach the master.
    fn dial(&mut self) {
        if self.master.is_none() {
            return;
        }
        let ready: Vec<usize> = self.dialing.difference(&self.partitioned).copied().collect();
        for index in ready {
            self.dialing.remove(&index);
            if self.fleet.members[index].state.is_none() {
                continue;
            }
            let link = self.number();
            self.links.insert(link, index);
            self.post(index, AgentEvent::LinkUp { link: AgentLink(link) });
        }
    }

    /// Lets frameworks use some of their offers. Returns whether any have more.
    fn use_offers(&mut self) -> bool {
        for at in 0..self.frameworks.len() {
            for _ in 0..MAX_OFFERS_PER_STEP {
                let full = self.frameworks[at].is_full();
                let Some(action) = self.frameworks[at].use_next() else { break };
                self.call(at, action);
                if !full && self.frameworks[at].is_full() {
                    self.call(at, SchedulerAction::Suppress { roles: Vec::new() });
                }
            }
        }
        self.frameworks.iter().any(|framework| !framework.offers.is_empty())
    }

    /// Lets time pass until a condition holds.
    pub fn until(&mut self, what: &str, limit: Duration, holds: impl Fn(&Cluster) -> bool) {
        let end = self.now + limit;
        loop {
            self.run_due_events();
            let busy = self.master.is_some() && self.use_offers() || !self.inbox.is_empty();
            if holds(self) {
                return;
            }
            let master = self.master.as_ref().and_then(State::next_wakeup);
            let due = [master, self.fleet.next_due()].into_iter().flatten().min().unwrap_or(end);
            let next = if busy { self.now } else { due.clamp(self.now, self.now + MAX_PAUSE) };
            self.now = Instant::from_micros((next.micros() / STEP_MICROS + 1) * STEP_MICROS);
            assert!(self.now < end, "not within {limit:?} of virtual time: {what}\n{}", self.describe());
        }
    }

    /// Lets time pass.
    pub fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        self.until("time passes", time + Duration::from_secs(3600), |cluster| cluster.now >= end);
    }

    /// Number of tasks in a state, as far as their frameworks know.
    pub fn count(&self, state: TaskState) -> usize {
        self.frameworks.iter().map(|framework| framework.count(state)).sum()
    }

    /// Describes the state according to frameworks and master.
    pub fn describe(&self) -> String {
        let states = TaskState::ALL.into_iter().map(|state| (state, self.count(state)));
        let known: Vec<_> = states.filter(|(_, count)| *count > 0).collect();
        let Some(master) = &self.master else { return format!("known {known:?}; no master") };
        format!(
            "known {known:?}; {} agents, {} unreachable, {} gone, {} tasks, {} unreachable, {} offers",
            master.agents.len(),
            master.agents.unreachable().len(),
            master.agents.gone().len(),
            master.tasks.len(),
            master.tasks.unreachable().len(),
            master.offers.len()
        )
    }

    /// Duration of the master's longest step since the last call.
    pub fn longest(&mut self) -> Duration {
        std::mem::take(&mut self.longest)
    }
}

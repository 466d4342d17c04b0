//! Runs a scripted scenario: the real logic of the master, with agents and schedulers that follow the script.

use std::collections::BTreeMap;
use std::time::Duration;

use master::logic::{
    CallId, Caller, CounterName, Effect, Event, LinkId, OperatorAction, OperatorEvent, RegistryOperation,
    RegistryState, SchedulerAction, SchedulerEvent, State, StreamId, WriteId,
};
use model::{AgentId, FrameworkId, Instant};
use wire::link::from_master::Body;
use wire::v1;

use crate::clocks::steady;
use crate::effect_text::{change_text, event_text, message_text, operator_event_text, seconds};
use crate::master_node::settings;
use crate::scripted_agent::ScriptedAgent;

/// A scheduler of the script.
#[derive(Clone, Debug)]
pub struct ScriptedScheduler {
    /// The last description.
    pub info: v1::FrameworkInfo,
    /// The stream, while subscribed.
    pub stream: Option<StreamId>,
    /// The token in its calls.
    pub token: String,
    /// The framework's id, once registered.
    pub id: Option<FrameworkId>,
    /// The last unacknowledged update of each task.
    pub unacknowledged: BTreeMap<String, (AgentId, Vec<u8>)>,
}

pub struct Scenario {
    state: State,
    now: Instant,
    start: Instant,
    masters: u64,
    contents: RegistryState,
    writes: Vec<(WriteId, RegistryOperation)>,
    /// Whether writes are done only when the script orders it.
    pub registry_waits: bool,
    /// Whether to show pings and heartbeats.
    pub verbose: bool,
    /// Agents by name.
    pub agents: BTreeMap<String, ScriptedAgent>,
    /// Schedulers by name.
    pub schedulers: BTreeMap<String, ScriptedScheduler>,
    /// Streams of subscribed operators, by name.
    pub operators: BTreeMap<String, StreamId>,
    last: u64,
    lines: Vec<String>,
    closed: Vec<Event>,
}

impl Scenario {
    /// Prints the counters of removed agents, and of their operations.
    pub fn show_removals(&mut self) {
        let counters = &self.state.counters;
        for (counter, key) in CounterName::ALL.iter().filter(|(_, key)| key.contains("_removals")) {
            self.lines.push(format!("{key} {}", counters.get(*counter)));
        }
        for ((kind, state), count) in &counters.operations {
            self.lines.push(format!("{} {} {count}", kind.as_str_name(), state.as_str_name()));
        }
    }

    /// Prints the states in the stored statuses of each task.
    pub fn show_statuses(&mut self) {
        for task in self.state.tasks.values() {
            let states = Vec::from_iter(task.statuses.iter().map(|status| status.state().as_str_name()));
            self.lines.push(format!("{}: {}", task.id, states.join(", ")));
        }
    }

    /// A scenario with a newly elected master and an empty registry.
    pub fn new() -> Scenario {
        let now = Instant::from_micros(1_700_000_000_000_000);
        let mut scenario = Scenario {
            state: State::new(settings(1, 1), 1, steady(now)),
            now,
            start: now,
            masters: 0,
            contents: RegistryState::default(),
            writes: Vec::new(),
            registry_waits: false,
            verbose: false,
            agents: BTreeMap::new(),
            schedulers: BTreeMap::new(),
            operators: BTreeMap::new(),
            last: 0,
            lines: Vec::new(),
            closed: Vec::new(),
        };
        scenario.restart(|_| {});
        scenario
    }

    /// Elects another master: links and streams end, and the registry stays.
    pub fn restart(&mut self, change: impl FnOnce(&mut master::logic::Settings)) {
        self.masters += 1;
        self.contents.epoch += 1;
        self.writes.clear();
        self.agents.values_mut().for_each(|agent| agent.link = None);
        self.schedulers.values_mut().for_each(|scheduler| scheduler.stream = None);
        self.operators.clear();
        let mut settings = settings(self.masters, self.contents.epoch);
        change(&mut settings);
        self.state = State::new(settings, self.masters, steady(self.now));
        self.step(Event::Elected(Box::new(self.contents.clone())));
    }

    /// Returns the output since the last call.
    pub fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }

    /// A new number.
    pub fn next(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// The id of an agent of the script.
    pub fn agent_id(&self, name: &str) -> AgentId {
        let known = self.agents.get(name).and_then(|agent| agent.id.clone());
        known.unwrap_or_else(|| AgentId::from(name))
    }

    /// Passes an event to the master, and records its effects.
    pub fn step(&mut self, event: Event) {
        let mut out = Vec::new();
        self.state.step(steady(self.now), event, &mut out);
        if let Err(why) = self.state.check_invariants() {
            self.lines.push(format!("BROKEN: {why}"));
        }
        for effect in out {
            self.show(effect);
        }
        // The service also reports the end of connections that the master closes.
        for event in std::mem::take(&mut self.closed) {
            self.step(event);
        }
        if !self.registry_waits {
            self.registry_writes(true);
        }
    }

    /// Completes or fails the pending writes to the registry.
    pub fn registry_writes(&mut self, done: bool) {
        for (write_id, change) in std::mem::take(&mut self.writes) {
            if done {
                self.contents.apply(&change);
            }
            self.step(Event::Persisted { write_id, done });
        }
    }

    /// Lets time pass.
    pub fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(wakeup) = self.state.next_wakeup().filter(|wakeup| *wakeup <= end) {
            self.now = self.now.max(wakeup);
            let before = self.lines.len();
            self.step(Event::Tick);
            let stamp = format!("[{}] ", seconds(self.now.since(self.start)));
            for line in &mut self.lines[before..] {
                line.insert_str(0, &stamp);
            }
        }
        self.now = end;
    }

    /// Records the list of terminal tasks, as pages show it.
    pub fn list_ended(&mut self, name: &str) {
        let framework = self.schedulers[name].id.clone().expect("an id");
        let row = self.state.frameworks.get(&framework).expect("a framework");
        let ended = row.completed.iter().map(|task| format!(" {} {}", task.id, task.latest_state.name()));
        self.lines.push(format!("{name} has ended:{}", ended.collect::<Vec<_>>().join(",")));
    }

    /// A call of a scheduler with the token of its stream.
    pub fn call(&mut self, name: &str, action: SchedulerAction) {
        let token = Some(self.schedulers[name].token.clone());
        self.call_with(name, token, action);
    }

    /// A call of a scheduler.
    pub fn call_with(&mut self, name: &str, stream_token: Option<String>, action: SchedulerAction) {
        let id = self.schedulers[name].id.clone();
        let framework = id.unwrap_or_else(|| FrameworkId::from(name));
        let call = CallId(self.next());
        self.step(Event::Scheduler { call, framework, caller: Box::default(), stream_token, action });
    }

    /// A call of an operator.
    pub fn operator(&mut self, action: OperatorAction) {
        let call = CallId(self.next());
        let caller = Caller { name: "ops".to_owned(), ..Caller::default() };
        self.step(Event::Operator { call, caller, action });
    }

    fn show(&mut self, effect: Effect) {
        let line = match effect {
            Effect::Persist { write_id, change } => {
                let line = format!("registry: {}", change_text(&change));
                self.writes.push((write_id, change));
                line
            }
            Effect::ToAgent { link, message } => return self.show_agent_message(link, *message),
            Effect::CloseLink { link } => {
                let name = self.agent_of(link);
                self.forget_link(&name, link);
                self.closed.push(Event::LinkLost { link });
                format!("{name}: link closed")
            }
            Effect::ToFramework { stream, event } => return self.show_scheduler_event(stream, event),
            Effect::ToOperators(event) if event.is_for_endpoints() => return,
            Effect::ToOperators(event) => format!("operators <- {}", operator_event_text(&event)),
            Effect::ToOperator { event: OperatorEvent::Heartbeat, .. } if !self.verbose => return,
            Effect::ToOperator { stream, event } => {
                format!("{} <- {}", self.operator_of(stream), operator_event_text(&event))
            }
            Effect::CloseStream { stream } if self.operators.values().any(|known| *known == stream) => {
                let name = self.operator_of(stream);
                self.operators.remove(&name);
                self.closed.push(Event::StreamLost { stream });
                format!("{name}: stream closed")
            }
            Effect::CloseStream { stream } => {
                let name = self.scheduler_of(stream);
                self.closed.push(Event::StreamLost { stream });
                if let Some(scheduler) =
                    self.schedulers.get_mut(&name).filter(|scheduler| scheduler.stream == Some(stream))
                {
                    scheduler.stream = None;
                }
                format!("{name}: stream closed")
            }
            Effect::Answer { outcome: Ok(()), .. } => "answer: ok".to_owned(),
            Effect::Answer { outcome: Err(refused), .. } => {
                format!("answer: {} {refused}", refused.status())
            }
            Effect::ProbeHost(probe) => format!("probe of {}", probe.address),
            Effect::RecordDenial { action, .. } => format!("audit log: {action} is denied"),
            Effect::StepDown { why } => format!("the master steps down: {why}"),
        };
        self.lines.push(line);
    }

    fn operator_of(&self, stream: StreamId) -> String {
        let found = self.operators.iter().find(|(_, known)| **known == stream);
        found.map_or_else(|| "an older stream".to_owned(), |(name, _)| name.clone())
    }

    fn forget_link(&mut self, name: &str, link: LinkId) {
        if let Some(agent) = self.agents.get_mut(name).filter(|agent| agent.link == Some(link)) {
            agent.link = None;
        }
    }

    fn agent_of(&self, link: LinkId) -> String {
        let found = self.agents.iter().find(|(_, agent)| agent.link == Some(link));
        found.map_or_else(|| "an older link".to_owned(), |(name, _)| name.clone())
    }

    fn scheduler_of(&self, stream: StreamId) -> String {
        let found = self.schedulers.iter().find(|(_, scheduler)| scheduler.stream == Some(stream));
        found.map_or_else(|| "an older stream".to_owned(), |(name, _)| name.clone())
    }

    fn show_agent_message(&mut self, link: LinkId, message: Body) {
        let name = self.agent_of(link);
        if let Body::Ping(_) = &message {
            if self.verbose {
                self.lines.push(format!("{name} <- Ping"));
            }
            if self.agents.get(&name).is_some_and(|agent| !agent.silent) {
                let mut out = Vec::new();
                self.state.step(steady(self.now), Event::Pong { link, problem: None }, &mut out);
                assert!(out.is_empty(), "a pong has no effect that shows");
            }
            return;
        }
        // Each leader requests this once from each agent, which few scenarios are about.
        if matches!(message, Body::TellHistory(_)) && !self.verbose {
            return;
        }
        let mut launch = String::new();
        if let Some(agent) = self.agents.get_mut(&name) {
            agent.receive(&message);
            launch = agent.launch_text(&message);
        }
        self.lines.push(format!("{name} <- {}{launch}", message_text(&message)));
    }

    fn show_scheduler_event(&mut self, stream: StreamId, event: SchedulerEvent) {
        let name = self.scheduler_of(stream);
        if matches!(event, SchedulerEvent::Heartbeat) && !self.verbose {
            return;
        }
        if let Some(scheduler) = self.schedulers.get_mut(&name) {
            match &event {
                SchedulerEvent::Subscribed { framework } => scheduler.id = Some(framework.clone()),
                SchedulerEvent::Update(status, _) => {
                    let agent = status.agent_id.as_ref().map(AgentId::from);
                    if let (Some(uuid), Some(agent)) = (&status.uuid, agent) {
                        scheduler.unacknowledged.insert(status.task_id.value.clone(), (agent, uuid.to_vec()));
                    }
                }
                _ => {}
            }
        }
        self.lines.push(format!("{name} <- {}", event_text(&event)));
    }
}

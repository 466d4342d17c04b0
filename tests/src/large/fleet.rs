//! Tens of thousands of agents, each with its real logic and a host of its own, stepped in parallel on all processors.
//! They affect each other only through the master, so the order of their steps doesn't matter.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use agent::logic::{ContainerExit, Effect, Event, ExitStatus, KillCause, LinkId, State};
use model::random::SeededRng;
use model::{ContainerId, Instant, Resources};
use wire::link::from_agent;

use crate::agent_node::settings;
use crate::clocks::steady;
use crate::containers::ContainerEvent;
use crate::host::Host;

/// Fewer agents than this aren't worth another thread.
const MIN_AGENTS_PER_THREAD: usize = 64;

/// A host, and its agent while that runs.
pub struct Member {
    index: usize,
    /// Disk and containers.
    pub host: Host,
    /// The agent's real logic.
    pub state: Option<State>,
    /// The link to the master, as far as the agent knows.
    pub link: Option<LinkId>,
    total: Resources,
    process: u64,
    random: SeededRng,
    container_events: BTreeMap<(Instant, u64), (ContainerId, ContainerEvent)>,
    last_event: u64,
    due: Option<Instant>,
    /// Number of containers that were started on the host.
    pub launched: u64,
}

/// Effects of an agent's step on the rest of the cluster.
#[derive(Default)]
pub struct AgentEffects {
    /// Whether it requests a link to the leading master.
    pub connects: bool,
    /// The link to close.
    pub closed_link: Option<LinkId>,
    /// Messages to the master, in order.
    pub messages: Vec<(LinkId, Box<from_agent::Body>)>,
    /// Why the agent has exited.
    pub exit_reason: Option<String>,
    /// The violation of an invariant, if any.
    pub violation: Option<String>,
}

pub struct Fleet {
    /// All hosts by index.
    pub members: Vec<Member>,
    agenda: BTreeSet<(Instant, usize)>,
    threads: usize,
}

impl Member {
    fn new(index: usize, total: &Resources) -> Member {
        Member {
            index,
            host: Host::default(),
            state: None,
            link: None,
            total: total.clone(),
            process: 0,
            random: SeededRng::new(index as u64),
            container_events: BTreeMap::new(),
            last_event: 0,
            due: None,
            launched: 0,
        }
    }

    fn start(&mut self) -> Event {
        self.process += 1;
        self.link = None;
        let settings = settings(self.index, self.process, &self.total);
        self.state = Some(State::new(settings, self.random.next_u64()));
        Event::Recovered(Box::new(self.host.recovered()))
    }

    fn schedule_event(&mut self, when: Instant, container: ContainerId, event: ContainerEvent) {
        self.last_event += 1;
        self.container_events.insert((when, self.last_event), (container, event));
    }

    fn within(&mut self, time: Duration) -> Duration {
        time.mul_f64(self.random.unit())
    }

    /// Handles events and expired timers.
    fn step(&mut self, now: Instant, mut todo: VecDeque<Event>) -> AgentEffects {
        let mut effects = AgentEffects::default();
        while let Some(entry) = self.container_events.first_entry().filter(|entry| entry.key().0 <= now) {
            let (container, event) = entry.remove();
            todo.extend(self.host.apply_event(&container, event));
        }
        if self.state.as_ref().and_then(State::next_wakeup).is_some_and(|due| due <= now) {
            todo.push_back(Event::Tick);
        }
        let (mut out, launched) = (Vec::new(), self.launched);
        while let Some(event) = todo.pop_front() {
            let Some(state) = &mut self.state else { break };
            match &event {
                Event::LinkUp { link } => self.link = Some(*link),
                Event::LinkLost { link } if self.link == Some(*link) => {
                    self.link = None;
                    effects.connects = true;
                }
                _ => {}
            }
            state.step(steady(now), event, &mut out);
            for effect in out.drain(..) {
                self.apply_effect(now, effect, &mut todo, &mut effects);
            }
        }
        if self.launched > launched
            && let Err(why) = self.host.check_capacity(&self.total, |_| false)
        {
            effects.violation = Some(why);
        }
        effects
    }

    fn apply_effect(
        &mut self,
        now: Instant,
        effect: Effect,
        todo: &mut VecDeque<Event>,
        effects: &mut AgentEffects,
    ) {
        match effect {
            Effect::Connect => effects.connects = true,
            Effect::Reconnect { link } => {
                self.link = None;
                (effects.connects, effects.closed_link) = (true, Some(link));
            }
            Effect::ToMaster { link, body } if self.link == Some(link) => effects.messages.push((link, body)),
            // No task asks for an overlay network or a VIP.
            Effect::AssignNetworks(_)
            | Effect::SetVirtualAddresses(_)
            | Effect::Isolate(_)
            | Effect::SetServices(_) => {}
            // These agents only get command tasks.
            Effect::Resize { .. } | Effect::ToExecutor { .. } | Effect::CloseExecutor { .. } => {}
            Effect::Release { .. } | Effect::DeleteSandbox { .. } | Effect::DeleteRoot { .. } => {}
            Effect::ToMaster { .. } | Effect::Warn(_) => {}
            Effect::Checkpoint { ticket, write } => {
                self.host.apply(now, &write);
                todo.push_back(Event::Checkpointed { ticket, outcome: Ok(()) });
            }
            Effect::Launch(launch) => {
                if !self.host.has_run(&launch.run) {
                    effects.violation = Some(format!("{:?} is started but it is not on disk", launch.run));
                }
                let container = launch.run.container.clone();
                self.launched += 1;
                self.host.create_container(*launch);
                let started = now + self.within(Duration::from_secs(2));
                self.schedule_event(started, container, ContainerEvent::Started);
            }
            Effect::Reattach { run, .. } => {
                if let Some(event) = self.host.last_event(&run.container) {
                    self.schedule_event(now, run.container.clone(), event);
                }
            }
            Effect::Kill { container, .. } | Effect::Evict { container, .. } => {
                let killed = Some(KillCause::Requested);
                let exit = ContainerExit { status: ExitStatus::Signal(15), shortage: None, killed };
                self.schedule_event(now, container, ContainerEvent::Exited(exit));
            }
            Effect::Destroy { container } => drop(self.host.containers.remove(&container)),
            Effect::Collect { run } => self.host.collect(&run),
            Effect::ForgetAgent => self.host.forget_agent(),
            Effect::Exit { why, .. } => {
                self.state = None;
                (effects.closed_link, effects.exit_reason) = (self.link.take(), Some(why));
            }
        }
    }

    fn next_due(&self) -> Option<Instant> {
        let container = self.container_events.keys().next().map(|key| key.0);
        let agent = self.state.as_ref().and_then(State::next_wakeup);
        container.into_iter().chain(agent).min()
    }
}

impl Fleet {
    /// This many equal hosts without running agents.
    pub fn new(count: usize, total: &Resources) -> Fleet {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let members = (0..count).map(|index| Member::new(index, total)).collect();
        Fleet { members, agenda: BTreeSet::new(), threads }
    }

    /// Starts an agent's process, and returns its first event.
    pub fn start(&mut self, index: usize) -> Event {
        self.members[index].start()
    }

    /// Kills an agent's process. Its containers keep running.
    pub fn kill(&mut self, index: usize) -> Option<LinkId> {
        let member = &mut self.members[index];
        member.state = None;
        member.link.take()
    }

    /// Ends every running container on these hosts within this time, one in ten with an error.
    pub fn end_all(&mut self, now: Instant, within: Duration, hosts: impl Iterator<Item = usize>) {
        for index in hosts {
            let member = &mut self.members[index];
            let all: Vec<ContainerId> =
                member.host.running_containers().map(|c| c.run.container.clone()).collect();
            for container in all {
                let code = i32::from(member.random.below(10) == 0);
                let exit = ContainerExit { status: ExitStatus::Code(code), shortage: None, killed: None };
                let when = now + member.within(within);
                member.schedule_event(when, container, ContainerEvent::Exited(exit));
            }
            self.schedule(index);
        }
    }

    /// Time of the next timer or container end.
    pub fn next_due(&self) -> Option<Instant> {
        self.agenda.first().map(|entry| entry.0)
    }

    /// Steps all agents with events or expired timers. Returns their effects by index.
    pub fn step(
        &mut self,
        now: Instant,
        mut inbox: BTreeMap<usize, VecDeque<Event>>,
    ) -> Vec<(usize, AgentEffects)> {
        for (_, index) in self.agenda.iter().take_while(|entry| entry.0 <= now) {
            inbox.entry(*index).or_default();
        }
        let touched: Vec<usize> = inbox.keys().copied().collect();
        let effects = self.step_agents(now, inbox.into_iter().collect());
        touched.into_iter().for_each(|index| self.schedule(index));
        effects
    }

    fn step_agents(
        &mut self,
        now: Instant,
        work: Vec<(usize, VecDeque<Event>)>,
    ) -> Vec<(usize, AgentEffects)> {
        if work.len() < MIN_AGENTS_PER_THREAD {
            return work.into_iter().map(|(at, todo)| (at, self.members[at].step(now, todo))).collect();
        }
        let size = work.len().div_ceil(self.threads);
        let (mut rest, mut begin) = (&mut self.members[..], 0);
        let mut work = work.into_iter().peekable();
        std::thread::scope(|scope| {
            let mut parts = Vec::new();
            while work.peek().is_some() {
                let part: Vec<_> = work.by_ref().take(size).collect();
                let end = part.last().map_or(begin, |last| last.0 + 1);
                let (members, others) = std::mem::take(&mut rest).split_at_mut(end - begin);
                let step = move |(at, todo): (usize, _)| (at, members[at - begin].step(now, todo));
                parts.push(scope.spawn(move || part.into_iter().map(step).collect::<Vec<_>>()));
                (rest, begin) = (others, end);
            }
            parts.into_iter().flat_map(|part| part.join().expect("no turn panics")).collect()
        })
    }

    /// Saves the time of a member's next step.
    fn schedule(&mut self, index: usize) {
        let member = &mut self.members[index];
        let due = member.next_due();
        if member.due != due {
            if let Some(before) = member.due {
                self.agenda.remove(&(before, index));
            }
            self.agenda.extend(due.map(|due| (due, index)));
            member.due = due;
        }
    }
}

//! Event loop of the master: one task owns the state, handles one event after another and executes the effects in
//! order.
//!
//! The loop must not block. Its thread has the lowest real-time priority, or a nice value lower by 10 where the host
//! forbids that. It avoids locks that slower threads may hold (a few of tokio's remain): it polls its queues instead of
//! calling `try_recv`, and the binary uses mimalloc. Steps stay short: at most 64 timers fire in one, finished writes
//! are handled one by one, and old views are freed in chunks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use coordination::{LeaderTerm, Leadership};
use model::{AgentId, Moment};
use security::access::AccessRecord;
use serving::audit::AuditLog;
use serving::clock::{self, thread_cpu_time};
use tokio::sync::{mpsc, oneshot, watch};
use wire::link::{self, FromMaster, OpenTunnel, from_master};

use super::handle::{AgentConnection, EventSources, Handle, Input, LostStream, PeerConnection};
use super::operator_stream::{EncodedEvent, OperatorStreamItem};
use super::registrar::{Registrar, RegistrarContext, Written};
use super::resolutions::Resolutions;
use super::service_metrics::LoopIteration;
use super::tunnels::TunnelError;
use super::view_reclaimer::{SharedView, ViewReclaimer};
use super::wakeups::Wakeups;
use super::{host_probes, launch_log};
use crate::MasterError;
use crate::logic::{
    CallError, CallId, CounterName, Effect, Event, LinkId, OperatorEvent, RegistryOperation, RegistryState,
    SchedulerEvent, State, StreamId, WriteId,
};
use crate::view::View;

/// Maximum number of events in one iteration, and the time after which it handles no more. After each iteration, writes
/// are sent and the loop checks whether the master still leads.
const MAX_EVENTS: usize = 128;
const MAX_TIME: Duration = Duration::from_millis(1);
/// A loop that waits for less than this is woken by every single message, which delays the thread that sends it. After
/// such an iteration the loop sleeps, and then handles all messages that have arrived in one iteration.
const SHORT_WAIT: Duration = Duration::from_micros(100);
const BATCH_PAUSE: Duration = Duration::from_micros(300);
/// Duration of an iteration that causes a warning.
const LONG_ITERATION: Duration = Duration::from_millis(500);
/// Timeout while no timer is set. Any value works.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Event loop of a leading master: the one task that owns the state.
pub struct EventLoop {
    state: State,
    handle: Handle,
    sources: EventSources,
    registrar: Registrar,
    written: mpsc::UnboundedReceiver<Written>,
    /// Finished writes that the state has not handled yet. They are reported in batches and handled one by one.
    done: VecDeque<WriteId>,
    links: BTreeMap<LinkId, AgentConnection>,
    streams: BTreeMap<StreamId, PeerConnection<SchedulerEvent>>,
    operators: BTreeMap<StreamId, PeerConnection<OperatorStreamItem>>,
    calls: BTreeMap<CallId, oneshot::Sender<Result<(), CallError>>>,
    resolutions: Resolutions,
    /// Events about peers that were disconnected during a step. The state handles them after the step.
    disconnected: VecDeque<Event>,
    /// Registry writes that the current iteration has requested.
    writes: Vec<(WriteId, RegistryOperation)>,
    /// The grants as they were last published, with their message for agents.
    grants: Option<(Arc<AccessRecord>, link::Grants)>,
    /// The last view, until a table changes.
    view: Option<Arc<SharedView>>,
    /// Whether there was a step since then, which may have changed its counters.
    is_view_old: bool,
    audit: AuditLog,
    reclaimer: ViewReclaimer,
    wakeups: Wakeups,
    term: LeaderTerm,
    term_end: Option<TermEnd>,
}

/// Why a term of leadership ended.
#[derive(Debug)]
pub enum TermEnd {
    /// The master was stopped.
    Stopped,
    /// Another master leads now, or may lead, so this one must not act any more.
    Lost(String),
    /// The master has to exit.
    Failed(MasterError),
}

/// Input of an iteration.
enum LoopEvent {
    Input(Input),
    LostStream(LostStream),
    Written(Written),
    Done(WriteId),
    /// A timer may be due.
    Time,
    Stop,
    LostLeadership,
}

impl EventLoop {
    /// Creates the loop of a new leader. Call [`EventLoop::elected`] next.
    pub fn new(
        state: State,
        handle: Handle,
        sources: EventSources,
        registrar: RegistrarContext,
        term: LeaderTerm,
        audit: AuditLog,
    ) -> EventLoop {
        let (report, written) = mpsc::unbounded_channel();
        EventLoop {
            state,
            handle,
            sources,
            registrar: registrar.start(report),
            written,
            done: VecDeque::new(),
            links: BTreeMap::new(),
            streams: BTreeMap::new(),
            operators: BTreeMap::new(),
            calls: BTreeMap::new(),
            resolutions: Resolutions::default(),
            disconnected: VecDeque::new(),
            writes: Vec::new(),
            grants: None,
            view: None,
            is_view_old: false,
            audit,
            reclaimer: ViewReclaimer::new(),
            wakeups: Wakeups::start(),
            term,
            term_end: None,
        }
    }

    /// Passes the contents of the registry to the state.
    pub fn elected(&mut self, contents: RegistryState) {
        self.step(Event::Elected(Box::new(contents)));
        self.flush();
    }

    /// Runs the loop until the master is stopped, loses its leadership or fails.
    pub async fn run(
        &mut self,
        leadership: &mut watch::Receiver<Leadership>,
        stop: &mut oneshot::Receiver<()>,
    ) -> TermEnd {
        loop {
            let waiting_since = Instant::now();
            let event = self.wait(leadership, stop).await;
            let is_busy = waiting_since.elapsed() < SHORT_WAIT;
            match event {
                LoopEvent::Stop => return TermEnd::Stopped,
                LoopEvent::LostLeadership => return TermEnd::Lost("it is no longer elected".to_owned()),
                event => self.run_iteration(event),
            }
            if let Some(end) = self.term_end.take() {
                return end;
            }
            if is_busy && self.sources.inputs.is_empty() && self.done.is_empty() {
                // Allowed here: this doesn't wait for a condition, and the loop has its own thread.
                #[allow(clippy::disallowed_methods)]
                std::thread::sleep(BATCH_PAUSE);
            }
        }
    }

    /// Closes all streams and links and waits for the last write. Peers still get the messages that were sent before,
    /// unless the leadership is `lost`. Returns the queues for the next term.
    pub async fn finish(self, lost: bool) -> EventSources {
        let EventLoop { registrar, links, streams, operators, calls, sources, .. } = self;
        if lost {
            // These messages come from a leader, so they must not arrive after its term.
            links.into_values().for_each(|agent| agent.peer.force_close());
            streams.into_values().for_each(PeerConnection::force_close);
            operators.into_values().for_each(PeerConnection::force_close);
            registrar.abandon();
        } else {
            drop((links, streams, operators));
            registrar.finish().await;
        }
        drop(calls);
        sources
    }

    async fn wait(
        &mut self,
        leadership: &mut watch::Receiver<Leadership>,
        stop: &mut oneshot::Receiver<()>,
    ) -> LoopEvent {
        let due = self.state.next_wakeup().map_or(IDLE_TIMEOUT, clock::until);
        tokio::select! {
            biased;
            _ = stop => LoopEvent::Stop,
            // If the sender is gone, the leadership is never lost: the pattern doesn't match, which disables this
            // branch.
            Ok(_) = leadership.wait_for(|now| !is_in(&self.term, now)) => LoopEvent::LostLeadership,
            // The iteration handles the finished writes.
            () = std::future::ready(()), if !self.done.is_empty() => LoopEvent::Time,
            Some(written) = self.written.recv() => LoopEvent::Written(written),
            Some(stream) = self.sources.lost_streams.recv() => LoopEvent::LostStream(stream),
            Some(input) = self.sources.inputs.recv() => LoopEvent::Input(input),
            () = self.reclaimer.due() => LoopEvent::Time,
            () = tokio::time::sleep(due) => LoopEvent::Time,
        }
    }

    fn run_iteration(&mut self, event: LoopEvent) {
        let began = Instant::now();
        let ran = thread_cpu_time();
        // Another master may have taken over while this process was stopped.
        if !self.has_lease() {
            return;
        }

        self.handle_event(event);
        if self.state.next_wakeup().is_some_and(|when| when <= clock::now()) {
            self.step(Event::Tick);
        }

        let mut budget = MAX_EVENTS;
        while budget > 0 && began.elapsed() < MAX_TIME && self.term_end.is_none() {
            let Some(event) = self.next_event() else { break };
            self.handle_event(event);
            budget -= 1;
        }
        self.flush();
        self.reclaimer.reclaim();

        let took = began.elapsed();
        if took > LONG_ITERATION {
            tracing::warn!(
                events = MAX_EVENTS - budget,
                "the master's main loop was blocked for {took:?}; agents and schedulers had to wait. If this repeats, check \
                 the CPU load of this host"
            );
        }
        let ran = thread_cpu_time().saturating_sub(ran);
        self.handle.service_metrics().iteration(LoopIteration { took, ran, ended: Some(SystemTime::now()) });
    }

    /// Returns the next event if one is ready.
    fn next_event(&mut self) -> Option<LoopEvent> {
        if let Some(write_id) = self.done.pop_front() {
            return Some(LoopEvent::Done(write_id));
        }
        // `try_recv` would wait for a sender that was preempted in the middle of sending.
        let mut context = Context::from_waker(Waker::noop());
        if let Poll::Ready(Some(written)) = self.written.poll_recv(&mut context) {
            return Some(LoopEvent::Written(written));
        }
        if let Poll::Ready(Some(stream)) = self.sources.lost_streams.poll_recv(&mut context) {
            return Some(LoopEvent::LostStream(stream));
        }
        match self.sources.inputs.poll_recv(&mut context) {
            Poll::Ready(input) => input.map(LoopEvent::Input),
            Poll::Pending => None,
        }
    }

    fn handle_event(&mut self, event: LoopEvent) {
        match event {
            LoopEvent::Input(input) => self.handle_input(input),
            LoopEvent::LostStream(LostStream { stream, is_revoked }) => {
                // Streams that the loop itself has closed are no longer listed, and the state knows about them.
                if self.streams.remove(&stream).is_some() || self.operators.remove(&stream).is_some() {
                    let event = if is_revoked {
                        Event::StreamRevoked { stream }
                    } else {
                        Event::StreamLost { stream }
                    };
                    self.step(event);
                }
            }
            // Mesos: the leading master exits after a failed write. If there are other masters, this one first lets
            // them take over.
            LoopEvent::Written(Written { done: false, .. }) if self.term.session.is_some() => {
                self.term_end = Some(TermEnd::Lost("the registry could not be written".to_owned()));
            }
            LoopEvent::Written(Written { write_ids, done: true }) => self.done.extend(write_ids),
            LoopEvent::Written(Written { write_ids, done: false }) => {
                for write_id in write_ids {
                    self.step(Event::Persisted { write_id, done: false });
                }
            }
            LoopEvent::Done(write_id) => self.step(Event::Persisted { write_id, done: true }),
            LoopEvent::Time | LoopEvent::Stop | LoopEvent::LostLeadership => {}
        }
    }

    fn handle_input(&mut self, input: Input) {
        match input {
            Input::Event(Event::LinkLost { link }) => {
                if self.links.remove(&link).is_some() {
                    self.step(Event::LinkLost { link });
                }
            }
            Input::Event(Event::ImageStatus { link, status }) if self.resolutions.awaits(link, &status) => {
                self.resolutions.finish(status);
            }
            Input::ResolveImage(request, answer) => {
                let begun = self.resolutions.begin(&mut self.state, &self.links, *request, answer);
                if let Some((link, message)) = begun {
                    self.send_to_agent(link, message.into());
                }
            }
            Input::Event(event) => self.step(event),
            Input::Link(link, agent, event) => {
                self.links.insert(link, agent);
                self.step(event);
            }
            Input::Stream(stream, peer, event) => {
                // If the subscriber is gone already, the report of that comes before or after this and has no effect.
                if !peer.is_closed() {
                    self.streams.insert(stream, peer);
                    self.step(event);
                }
            }
            Input::Watch(stream, peer, caller) => {
                if !peer.is_closed() {
                    self.operators.insert(stream, peer);
                    self.step(Event::Watch { stream, caller });
                }
            }
            Input::Call(call, answer, event) => {
                self.calls.insert(call, answer);
                self.step(event);
            }
            // The callers may be gone.
            Input::View(answer) => _ = answer.send(self.view()),
            Input::Problems(answer) => _ = answer.send(self.state.problems()),
            Input::Explain(request, answer) => {
                let _ = answer.send(self.state.explain_offers(&request, clock::now().instant));
            }
            Input::OpenTunnel(agent, request, answer) => {
                let _ = answer.send(self.open_tunnel(&agent, *request));
            }
            Input::PullImage(key, agents, answer) => {
                let is_supported = |link| self.links.get(&link).is_some_and(|row| row.features.pulls_images);
                let outcome = self.state.pull_image(clock::now().instant, &key, &agents, &is_supported);
                for (link, message) in outcome.iter().flat_map(|outcome| &outcome.messages) {
                    self.send_to_agent(*link, message.clone().into());
                }
                let _ = answer.send(outcome);
            }
        }

        if let Some(event) = self.disconnected.pop_front() {
            self.step(event);
        }
    }

    fn open_tunnel(&mut self, agent: &AgentId, request: OpenTunnel) -> Result<(), TunnelError> {
        let state = &self.state;
        if !state.agents.is_member(agent) {
            return Err(TunnelError::Unknown);
        }
        let link = state.agents.link_of(agent).ok_or(TunnelError::Away)?;
        if !self.links.contains_key(&link) {
            return Err(TunnelError::Away);
        } else if state.agents.get(agent).is_some_and(|row| !row.facts.is_compatible()) {
            return Err(TunnelError::Incompatible);
        }

        self.send_to_agent(link, request.into());
        Ok(())
    }

    /// Whether this master's lease is valid; checked before anything is sent.
    fn has_lease(&mut self) -> bool {
        if self.term.lease.holds() {
            return true;
        }
        self.term_end = Some(TermEnd::Lost("its lease expired".to_owned()));
        false
    }

    fn view(&mut self) -> Arc<SharedView> {
        if !self.is_view_old
            && let Some(view) = &self.view
        {
            return view.clone();
        }
        self.is_view_old = false;
        let version = self.view.take().map(|view| view.version.clone()).unwrap_or_default();
        self.view.insert(self.reclaimer.share(View::of(&self.state), version)).clone()
    }

    /// Applies an event and executes its effects, then does the same for the disconnects that those have caused.
    fn step(&mut self, event: Event) {
        let mut pending = Some(event);
        while let Some(event) = pending {
            let now = clock::now();
            if self.state.begin_step(now, event) {
                self.finish_step(now);
            }
            // An outdated view is dropped at once, so that later changes copy rows only if a reader still holds it.
            self.view.take_if(|view| !view.is_current(&self.state));
            self.is_view_old = true;
            self.publish_grants();
            let mut effects = std::mem::take(&mut self.state.effects);
            if effects.is_empty() || self.has_lease() {
                for effect in effects.drain(..) {
                    self.execute(effect);
                }
            }
            // The next step reuses the memory.
            effects.clear();
            self.state.effects = effects;
            pending = self.disconnected.pop_front();
        }
    }

    /// Passes changed grants to the HTTP API and to the agents, before the change is answered.
    fn publish_grants(&mut self) {
        let grants = &self.state.policy.grants;
        if self.grants.as_ref().is_some_and(|(published, _)| Arc::ptr_eq(published, grants)) {
            return;
        }
        let acls = self.state.policy.acls.as_ref().map(|acls| acls.run_tasks_json()).unwrap_or_default();
        self.grants = Some((grants.clone(), link::Grants { json: grants.to_json().into(), acls }));
        self.handle.policy().send_replace(self.state.policy.clone());
        let links: Vec<LinkId> = self.state.agents.values().filter_map(|agent| agent.link).collect();
        links.into_iter().for_each(|link| self.send_grants(link));
    }

    fn send_grants(&mut self, link: LinkId) {
        if let Some((_, message)) = &self.grants {
            self.send_to_agent(link, from_master::Body::Grants(message.clone()));
        }
    }

    fn start_image_sharing(&mut self, link: LinkId) {
        if self.links.get(&link).is_some_and(|agent| agent.features.shares_images)
            && let Some(message) = self.state.start_image_sharing()
        {
            self.send_to_agent(link, message.into());
        }
    }

    /// Runs the second half of a step, which includes the allocator's rounds, and measures them.
    fn finish_step(&mut self, now: Moment) {
        let began = Instant::now();
        let rounds = self.state.counters.get(CounterName::AllocationRuns);
        self.state.finish_step();
        if self.state.counters.get(CounterName::AllocationRuns) != rounds {
            let latency = self.state.allocator.latency;
            self.handle.service_metrics().allocated(now.instant, began.elapsed(), latency);
        }
    }

    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Persist { write_id, change } => self.writes.push((write_id, change)),
            Effect::ToAgent { link, message } => {
                // The grants precede `Registered`, so that a registered agent always has the current ones.
                if matches!(*message, from_master::Body::Registered(_)) {
                    if let Some(waker) =
                        self.links.get(&link).and_then(|agent| agent.peer.outbox.as_ref()?.take_waker())
                    {
                        self.wakeups.defer(waker);
                    }
                    self.send_grants(link);
                    self.start_image_sharing(link);
                    if self.links.get(&link).is_some_and(|agent| agent.features.pulls_images) {
                        self.send_to_agent(link, link::WatchImages {}.into());
                        self.send_to_agent(link, link::TeamDiskQuotas::default().into());
                    }
                }
                self.send_to_agent(link, *message);
            }
            Effect::CloseLink { link } => {
                // The link stays listed until its connection is closed, so that the state gets an event for that.
                if let Some(agent) = self.links.get_mut(&link) {
                    agent.peer.close();
                }
            }
            Effect::ProbeHost(probe) => drop(background::spawn(host_probes::run(self.handle.clone(), probe))),
            Effect::ToFramework { stream, event } => self.send_to_framework(stream, event),
            Effect::CloseStream { stream } => self.close_stream(stream),
            Effect::ToOperators(event) => self.send_to_operators(event),
            Effect::ToOperator { stream, event } => self.send_to_operator(stream, event),
            Effect::Answer { call, outcome } => {
                if let Some(answer) = self.calls.remove(&call) {
                    // The caller may be gone.
                    let _ = answer.send(outcome);
                }
            }
            Effect::RecordDenial { caller, action, names, path } => {
                self.audit.begin(&caller, action, names).with_paths([path]).refuse();
            }
            Effect::StepDown { why } => {
                tracing::error!(why, "this master lost leadership and is exiting");
                self.term_end = Some(TermEnd::Failed(MasterError::SteppedDown(why)));
            }
        }
    }

    fn send_to_agent(&mut self, link: LinkId, body: from_master::Body) {
        let agent = self.links.get(&link);
        let Some(agent) = agent.filter(|agent| agent.peer.outbox.is_some()) else { return };
        let epoch = self.state.settings.epoch;
        launch_log::log(epoch, &body);
        let message = FromMaster { epoch, body: Some(body) };
        if agent.peer.send(Box::new(message)).is_err()
            && let Some(agent) = self.links.remove(&link)
        {
            tracing::warn!(
                link = link.0,
                peer = %agent.peer.connection.peer(),
                "disconnected an agent that stopped reading; it reconnects by itself. If this repeats, check the network \
                 and the load of its host"
            );
            agent.peer.force_close();
            self.disconnected.push_back(Event::LinkLost { link });
        }
    }

    fn send_to_framework(&mut self, stream: StreamId, event: SchedulerEvent) {
        if self.streams.get(&stream).is_some_and(|peer| peer.send(event).is_err())
            && let Some(peer) = self.streams.remove(&stream)
        {
            tracing::warn!(
                stream = stream.0,
                peer = %peer.connection.peer(),
                "disconnected a scheduler that stopped reading its events; it must subscribe again"
            );
            peer.force_close();
            self.disconnected.push_back(Event::StreamLost { stream });
        }
    }

    fn close_stream(&mut self, stream: StreamId) {
        if let Some(peer) = self.streams.get_mut(&stream) {
            peer.close();
        }
        if let Some(peer) = self.operators.get_mut(&stream) {
            peer.close();
        }
    }

    fn stream_item(&mut self, event: OperatorEvent) -> OperatorStreamItem {
        match event {
            OperatorEvent::Subscribed => OperatorStreamItem::State(self.view()),
            OperatorEvent::Heartbeat => OperatorStreamItem::Heartbeat,
            event => {
                let has_sums =
                    matches!(event, OperatorEvent::FrameworkAdded(_) | OperatorEvent::FrameworkUpdated(_));
                let view = has_sums.then(|| self.view());
                let encoded = EncodedEvent::new(event, view, self.handle.watch_growth());
                OperatorStreamItem::Event(Arc::new(encoded))
            }
        }
    }

    /// Sends an event to all operators. They share one encoded event.
    fn send_to_operators(&mut self, event: OperatorEvent) {
        let item = self.stream_item(event);
        let slow = self.operators.iter().filter(|(_, peer)| peer.send(item.clone()).is_err());
        let slow: Vec<StreamId> = slow.map(|(stream, _)| *stream).collect();
        slow.into_iter().for_each(|stream| self.disconnect_operator(stream));
    }

    fn send_to_operator(&mut self, stream: StreamId, event: OperatorEvent) {
        let item = self.stream_item(event);
        if self.operators.get(&stream).is_some_and(|peer| peer.send(item).is_err()) {
            self.disconnect_operator(stream);
        }
    }

    fn disconnect_operator(&mut self, stream: StreamId) {
        if let Some(peer) = self.operators.remove(&stream) {
            tracing::warn!(
                stream = stream.0,
                peer = %peer.connection.peer(),
                "disconnected a client of the operator event stream that stopped reading"
            );
            peer.force_close();
            self.disconnected.push_back(Event::StreamLost { stream });
        }
    }

    fn flush(&mut self) {
        self.wakeups.flush();
        if !self.writes.is_empty() {
            self.registrar.write(std::mem::take(&mut self.writes));
        }
    }
}

/// Whether this term of leadership is still the current one.
fn is_in(term: &LeaderTerm, current: &Leadership) -> bool {
    current.term().is_some_and(|current| current.lease.is(&term.lease))
}

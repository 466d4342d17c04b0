//! Simulates Chronos processes: effects wait in order for the disk, calls are sent one after another, a process may die
//! at any point, and its clock may be wrong.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use ::chronos::logic::{Effect, Event, RecordChange, Settings, State, StoredState};
use master::logic::SchedulerEvent;
use model::{FrameworkId, Moment, TaskId, Timestamp};
use scheduling::{PreparedCall, SchedulerLogic as _};

use super::mutations::Mutation;
use super::{ChronosEvent, Simulation};
use crate::framework::queue::{EffectQueue, Next};
use crate::framework::session::{self, Connection};
use crate::framework::simulation::Simulation as _;

/// A call on its way to a master.
#[derive(Clone, Debug)]
pub struct Call {
    pub(super) process: u64,
    pub(super) stream: u64,
    pub(super) instance: u64,
    pub(super) framework: FrameworkId,
    pub(super) effect: Effect,
    pub(super) call: wire::v1::scheduler::Call,
    /// Launches of the effect that were left out of the call because they were late.
    pub(super) late: BTreeSet<TaskId>,
}

pub(super) struct Process {
    pub state: State,
    /// Effects that are still to be applied.
    effects: EffectQueue<Effect>,
    /// Calls that are still to be sent.
    calls: VecDeque<Effect>,
    /// Whether a call is in progress. The next one is prepared after its answer.
    is_calling: bool,
    /// The framework's id, as far as this process knows.
    framework: Option<FrameworkId>,
    connection: Option<Connection>,
    /// Error of the clock in milliseconds.
    clock_error: i64,
}

impl Process {
    fn has_stream(&self, stream: u64) -> bool {
        self.connection.is_some_and(|connection| connection.stream == stream)
    }
}

impl Simulation {
    /// Starts a new leader. The old one may keep running without noticing that it was replaced.
    pub(super) fn elect(&mut self) {
        // An event that was left over from a fault.
        if !self.is_chaotic && self.processes.contains_key(&self.store.epoch) {
            return;
        }
        self.store.epoch += 1;
        let epoch = self.store.epoch;
        if self.percent(70) {
            for old in std::mem::take(&mut self.processes).into_values() {
                old.connection.into_iter().for_each(|connection| self.world.end_at_peer(connection.stream));
            }
        }
        let error = i64::try_from(self.below(4_000)).expect("these are seconds") - 2_000;
        let clock_error = if self.is_chaotic { error } else { 0 };
        self.log(|| format!("chronos {epoch} is leader, its clock is {clock_error} ms ahead"));
        let records = self.disk.iter().map(|(key, content)| (key.as_str(), content.as_slice()));
        let stored = StoredState::read(epoch, records).expect("the process wrote the records itself");
        assert_eq!(stored, self.store, "records are read as they were written");
        let process = Process {
            state: State::new(Settings::default()),
            effects: EffectQueue::new(|effect| matches!(effect, Effect::Store(_))),
            calls: VecDeque::new(),
            is_calling: false,
            framework: stored.framework.clone(),
            connection: None,
            clock_error,
        };
        self.processes.insert(epoch, process);
        self.checks.clock_changes(self.world.now, true);
        self.deliver(epoch, Event::Elected(Box::new(stored)));
        self.schedule(0, ChronosEvent::Tick(epoch));
        self.schedule_within(5_000, ChronosEvent::Subscribe(epoch));
        if self.is_chaotic {
            self.schedule_within(400_000, ChronosEvent::Elect);
        }
    }

    /// Ends a process. Another one leads soon.
    pub(super) fn end_process(&mut self, id: u64) {
        let connection = self.processes.remove(&id).and_then(|process| process.connection);
        connection.into_iter().for_each(|connection| self.world.end_at_peer(connection.stream));
        if id == self.store.epoch {
            self.schedule_within(60_000, ChronosEvent::Elect);
        }
    }

    /// The time on the clock of a process.
    pub(super) fn clock(&self, id: u64) -> Moment {
        let error = self.processes.get(&id).map_or(0, |process| process.clock_error);
        Moment {
            instant: self.world.now,
            wall: Timestamp::from_micros((self.time().millis() + error) * 1000),
        }
    }

    /// Corrects the leader's clock, or changes it by seconds, minutes or months.
    pub(super) fn set_clock(&mut self) {
        const MONTHS: i64 = 8_000_000_000;
        let error =
            self.one_of(&[0, 0, 0, 1_500, -1_500, 50_000, -50_000, 600_000, -600_000, MONTHS, -MONTHS]);
        let error = if self.is_chaotic { error } else { 0 };
        let epoch = self.store.epoch;
        if let Some(process) = self.processes.get_mut(&epoch) {
            let is_back = error < process.clock_error;
            process.clock_error = error;
            self.checks.clock_changes(self.world.now, is_back);
            self.log(|| format!("the leader's clock is {error} ms ahead"));
        }
        if self.is_chaotic {
            self.schedule_within(300_000, ChronosEvent::SetClock);
        }
    }

    /// The service checks the clock each second, and when a timer is due.
    pub(super) fn tick(&mut self, id: u64) {
        self.deliver(id, Event::Tick);
        let clock = self.clock(id);
        let Some(process) = self.processes.get(&id) else { return };
        let next = process.state.next_wakeup().map(|when| when.since(clock).as_millis());
        let next = next.and_then(|next| u64::try_from(next).ok()).unwrap_or(1_000);
        self.schedule(next.clamp(1, 1_000), ChronosEvent::Tick(id));
    }

    /// Passes an event to the logic of a process.
    pub(super) fn deliver(&mut self, id: u64, event: Event) {
        // Sometimes more events are applied before the process reconciles.
        let (clock, waits) = (self.clock(id), self.percent(20));
        let Some(process) = self.processes.get_mut(&id) else { return };
        let mut out = Vec::new();
        process.state.apply(clock, event, &mut out);
        if waits {
            self.schedule(1, ChronosEvent::Reconcile(id));
        } else {
            process.state.reconcile(clock, &mut out);
        }
        self.enqueue(id, out);
    }

    pub(super) fn reconcile(&mut self, id: u64) {
        let clock = self.clock(id);
        let Some(process) = self.processes.get_mut(&id) else { return };
        let mut out = Vec::new();
        process.state.reconcile(clock, &mut out);
        self.enqueue(id, out);
    }

    fn enqueue(&mut self, id: u64, out: Vec<Effect>) {
        let (at_once, queued) = self.mutate_effects(out);
        let Some(process) = self.processes.get_mut(&id) else { return };
        process.effects.extend(queued);
        at_once.into_iter().for_each(|effect| self.apply_effect(id, effect));
        self.flush(id);
    }

    /// Applies all effects up to the next record, and starts to write that.
    fn flush(&mut self, id: u64) {
        while let Some(process) = self.processes.get_mut(&id) {
            match process.effects.take_next() {
                Next::Effect(effect) => self.apply_effect(id, effect),
                Next::Write => {
                    // Without a quorum a write may take minutes.
                    let max_delay = match self.below(200) {
                        0 if self.is_chaotic => 120_000,
                        1..4 if self.is_chaotic => 5_000,
                        _ => 30,
                    };
                    return self.schedule_within(max_delay, ChronosEvent::WriteDone(id));
                }
                Next::Nothing => return,
            }
        }
    }

    pub(super) fn write_done(&mut self, id: u64) {
        if self.store.epoch != id {
            // The write is fenced: another process leads.
            return self.end_process(id);
        }
        let Some(waiting) = self.processes.get(&id).map(|process| process.effects.waiting()) else { return };
        // An early acknowledgement does harm only if the record never reaches the disk.
        if self.mutation == Some(Mutation::EarlyAcknowledge) && self.rare_fault(Mutation::EarlyAcknowledge) {
            self.log(|| "chronos dies before a write".to_owned());
            return self.end_process(id);
        }
        // A transaction writes the records of a random number of effects at the front of the queue.
        let length = 1 + self.world.pick(waiting);
        let Some(process) = self.processes.get_mut(&id) else { return };
        for effect in process.effects.written(length) {
            if let Effect::Store(change) = effect {
                self.check_write(&change);
                self.write(change);
            }
        }
        if self.rare_fault(Mutation::SplitRecords) {
            self.log(|| "chronos dies after a write".to_owned());
            return self.end_process(id);
        }
        self.flush(id);
    }

    fn write(&mut self, change: RecordChange) {
        match change.content() {
            Some(content) => drop(self.disk.insert(change.key(), content)),
            None => drop(self.disk.remove(&change.key())),
        }
        self.store.apply(change);
    }

    fn apply_effect(&mut self, id: u64, effect: Effect) {
        match effect {
            Effect::Respond(request, answer) => self.on_response(request, answer.is_ok()),
            Effect::Publish(notice) => self.log(|| format!("{}: {:?}", notice.job, notice.kind)),
            Effect::Store(_) => unreachable!("records are written by write_done"),
            call => {
                let Some(process) = self.processes.get_mut(&id) else { return };
                process.calls.push_back(call);
                self.make_calls(id);
            }
        }
    }

    /// Sends calls as the service does: each is prepared after the previous one was answered.
    fn make_calls(&mut self, id: u64) {
        let (clock, is_chaotic) = (self.clock(id).wall, self.is_chaotic);
        let in_order = self.mutation != Some(Mutation::ReorderedCalls);
        while let Some(process) = self.processes.get_mut(&id).filter(|process| !process.is_calling)
            && let Some(effect) = process.calls.pop_front()
        {
            let checked_clock =
                if self.mutation == Some(Mutation::LateLaunches) { Timestamp::ZERO } else { clock };
            let PreparedCall { call, late } = State::prepare(effect.clone(), checked_clock);
            // Delayed, because the process may be handling an event.
            for task in &late {
                self.schedule(0, ChronosEvent::Deliver(id, Event::TooLate(task.clone())));
            }
            let late = BTreeSet::from_iter(late);
            self.check_windows(clock, &effect, &late);
            let random = Duration::from_millis(self.below(50));
            let Some(process) = self.processes.get_mut(&id) else { return };
            // Without a session the call is dropped.
            let (Some(call), Some(framework)) = (call, process.framework.clone()) else { continue };
            let Some(connection) = process.connection.as_mut().filter(|connection| connection.is_subscribed)
            else {
                continue;
            };
            let Connection { stream, instance, .. } = *connection;
            let delay = if in_order {
                let Some(delay) = self.world.send_call(connection, is_chaotic) else { return };
                process.is_calling = true;
                delay
            } else {
                random
            };
            let call = Call { process: id, stream, instance, framework, effect, call, late };
            self.schedule_after(delay, ChronosEvent::CallArrives(call.into()));
        }
    }

    /// A call was answered.
    pub(super) fn on_answer(&mut self, id: u64, stream: u64) {
        let process = self.processes.get_mut(&id).filter(|process| process.has_stream(stream));
        let Some(process) = process else { return };
        // The answer to a lost call doesn't arrive, either.
        if process.connection.is_some_and(|connection| !connection.call_lost) {
            process.is_calling = false;
            self.make_calls(id);
        }
    }

    /// Subscribes a process if it leads and isn't connected.
    pub(super) fn subscribe(&mut self, id: u64) {
        let can_subscribe = |process: &Process| process.connection.is_none();
        if id != self.store.epoch || !self.processes.get(&id).is_some_and(can_subscribe) {
            return;
        }
        let Some(connection) = self.world.connect_framework() else {
            return self.schedule_within(5_000, ChronosEvent::Subscribe(id));
        };
        let Some(process) = self.processes.get_mut(&id) else { return };
        process.connection = Some(connection);
        self.world.subscribe_framework(connection, "chronos", process.framework.as_ref(), None);
    }

    /// Handles an event of the master.
    pub(super) fn on_event(&mut self, stream: u64, event: &SchedulerEvent) {
        let process = self.processes.iter_mut().find(|(_, process)| process.has_stream(stream));
        let Some((id, process)) = process else { return };
        let id = *id;
        match event {
            SchedulerEvent::Subscribed { framework } => {
                process.framework = Some(framework.clone());
                process.connection.iter_mut().for_each(|connection| connection.is_subscribed = true);
            }
            // Another process has subscribed for the framework.
            SchedulerEvent::Error(master::logic::SubscriptionError::FailedOver) if id != self.store.epoch => {
                return self.end_process(id);
            }
            SchedulerEvent::Error(why) => {
                return self.fail(format!("the master refuses chronos {id}, which leads: {why}"));
            }
            SchedulerEvent::Update(status, _) => self.check_status(status),
            _ => {}
        }
        // Chronos ignores lost agents.
        let event = session::master_event(event).filter(|event| !matches!(event, Event::AgentLost(_)));
        let Some(event) = event else { return };
        let event = self.mutate_event(event);
        self.log(|| format!("to chronos {id}: {event:?}"));
        self.deliver(id, event);
    }

    /// The connection of a process has ended.
    pub(super) fn stream_ends(&mut self, stream: u64) {
        let process = self.processes.iter_mut().find(|(_, process)| process.has_stream(stream));
        let Some((id, process)) = process else { return };
        (process.connection, process.is_calling) = (None, false);
        let id = *id;
        self.log(|| format!("stream {stream} is over"));
        self.deliver(id, Event::Disconnected);
        self.make_calls(id);
        self.schedule_within(5_000, ChronosEvent::Subscribe(id));
    }
}

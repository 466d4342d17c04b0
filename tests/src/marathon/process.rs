//! Simulates Marathon processes: effects wait in order for the disk, calls are sent one after another, and a process
//! may die at any point.

use std::collections::BTreeSet;
use std::time::Duration;

use ::marathon::logic::{
    Effect, Event, InstanceId, RecordChange, ReservationUse, Settings, State, StoredState,
};
use master::logic::SchedulerEvent;
use model::{FrameworkId, Instant};

use super::mutations::Mutation;
use super::{MarathonEvent, Simulation, logic};
use crate::clocks;
use crate::framework::queue::{EffectQueue, Next};
use crate::framework::session::Connection;
use crate::framework::simulation::Simulation as _;

/// A call on its way to a master.
#[derive(Clone, Debug)]
pub struct Call {
    pub(super) stream: u64,
    pub(super) instance: u64,
    pub(super) framework: FrameworkId,
    pub(super) effect: Effect,
}

pub(super) struct Process {
    pub state: State,
    /// Effects that are still to be applied.
    effects: EffectQueue<Effect>,
    next_tick: Instant,
    /// The framework's id, as far as this process knows.
    framework: Option<FrameworkId>,
    connection: Option<Connection>,
    /// Killed instances, for `mutations`.
    pub killed: BTreeSet<InstanceId>,
    /// Whether a reconciliation of all tasks was sent, for `mutations`.
    pub has_reconciled_all: bool,
}

impl Process {
    fn new(seed: u64, framework: Option<FrameworkId>) -> Process {
        Process {
            state: State::new(Settings::default(), seed),
            effects: EffectQueue::new(|effect| matches!(effect, Effect::Store(_))),
            next_tick: Instant::ZERO,
            framework,
            connection: None,
            killed: BTreeSet::new(),
            has_reconciled_all: false,
        }
    }

    fn has_stream(&self, stream: u64) -> bool {
        self.connection.is_some_and(|connection| connection.stream == stream)
    }
}

impl Simulation {
    /// Starts a new leader. The old one may keep running without noticing that it was replaced.
    pub(super) fn elect(&mut self) {
        self.store.epoch += 1;
        let epoch = self.store.epoch;
        if self.percent(70) {
            for old in std::mem::take(&mut self.processes).into_values() {
                old.connection.into_iter().for_each(|connection| self.world.end_at_peer(connection.stream));
            }
        }
        self.log(|| format!("marathon {epoch} is leader"));
        let mut stored = self.read_disk();
        assert_eq!(stored, self.store, "records are read as they were written");
        if self.mutation == Some(Mutation::ForgottenRoots) {
            let goals =
                stored.apps.values_mut().flat_map(|app| app.active.iter_mut().chain(&mut app.desired));
            goals.for_each(|goal| goal.roots = None);
        }
        if self.mutation == Some(Mutation::SurplusIsScaledAway) {
            for reservation in stored.reservations.values_mut() {
                if matches!(reservation.standing, ReservationUse::Contested | ReservationUse::Diverged) {
                    reservation.standing = ReservationUse::Active;
                }
            }
        }
        let mut seed = self.world.random.next_u64();
        if self.mutation == Some(Mutation::ReusedTaskIds) {
            (seed, stored.epoch) = (1, 1);
        }
        self.processes.insert(epoch, Process::new(seed, stored.framework.clone()));
        self.deliver(epoch, Event::Elected(Box::new(stored)));
        self.schedule_within(5_000, MarathonEvent::Subscribe(epoch));
        if self.is_chaotic() {
            self.schedule_within(400_000, MarathonEvent::Elect);
        }
    }

    /// Ends a process. Another one leads soon.
    fn end_process(&mut self, id: u64) {
        let connection = self.processes.remove(&id).and_then(|process| process.connection);
        connection.into_iter().for_each(|connection| self.world.end_at_peer(connection.stream));
        if id == self.store.epoch {
            self.schedule_within(20_000, MarathonEvent::Elect);
        }
    }

    /// Passes an event to the logic of a process.
    pub(super) fn deliver(&mut self, id: u64, event: Event) {
        // Sometimes more events are applied before the process reconciles.
        let now = self.world.clocks(clocks::Process::Scheduler(id));
        let waits = self.percent(20);
        let Some(process) = self.processes.get_mut(&id) else { return };
        let mut out = Vec::new();
        if waits {
            process.state.apply(now, event, &mut out);
            self.schedule(1, MarathonEvent::Reconcile(id));
        } else {
            process.state.step(now, event, &mut out);
        }
        self.enqueue(id, out);
    }

    pub(super) fn tick(&mut self, id: u64) {
        self.deliver(id, Event::Tick);
    }

    pub(super) fn reconcile(&mut self, id: u64) {
        let now = self.world.clocks(clocks::Process::Scheduler(id));
        let Some(process) = self.processes.get_mut(&id) else { return };
        let mut out = Vec::new();
        process.state.reconcile_dirty(now, &mut out);
        self.enqueue(id, out);
    }

    fn enqueue(&mut self, id: u64, out: Vec<Effect>) {
        let (at_once, queued) = self.mutate_effects(id, out);
        let now = self.world.now;
        let Some(process) = self.processes.get_mut(&id) else { return };
        process.effects.extend(queued);
        let is_new = |when: &Instant| process.next_tick <= now || *when < process.next_tick;
        if let Some(when) = process.state.next_wakeup().filter(is_new) {
            process.next_tick = when.max(now + Duration::from_millis(1));
            let delay = process.next_tick.since(now).as_micros().div_ceil(1000);
            self.schedule(u64::try_from(delay).expect("this is no eternity"), MarathonEvent::Tick(id));
        }
        at_once.into_iter().for_each(|effect| self.apply_effect(id, effect));
        self.flush(id);
    }

    /// Applies all effects up to the next record, and starts to write that.
    fn flush(&mut self, id: u64) {
        while let Some(process) = self.processes.get_mut(&id) {
            match process.effects.take_next() {
                Next::Effect(effect) => self.apply_effect(id, effect),
                Next::Write => {
                    let max_delay = if self.is_chaotic() && self.percent(2) { 5_000 } else { 30 };
                    return self.schedule_within(max_delay, MarathonEvent::WriteDone(id));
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
        let waiting = self.processes.get(&id).map_or(0, |process| process.effects.waiting());
        // A transaction writes the records of a random number of effects at the front of the queue.
        let length = 1 + self.world.pick(waiting);
        let Some(process) = self.processes.get_mut(&id) else { return };
        for effect in process.effects.written(length) {
            if let Effect::Store(change) = effect {
                self.check_write(&change);
                self.write(change);
            }
        }
        if self.is_chaotic() && self.percent(1) {
            self.log(|| "marathon dies after a write".into());
            return self.end_process(id);
        }
        self.flush(id);
    }

    fn write(&mut self, change: RecordChange) {
        let old = match change.content() {
            Some(content) => self.disk.insert(change.key(), content),
            None => self.disk.remove(&change.key()),
        };
        // Goals refer to their definition, so a late digest changes them, too.
        if old.is_some() && matches!(change, RecordChange::Spec(_, _, Some(_))) {
            self.store = self.read_disk();
        } else {
            self.store.apply(change);
        }
    }

    pub(super) fn read_disk(&self) -> StoredState {
        let records = self.disk.iter().map(|(key, content)| (key.as_str(), content.as_slice()));
        StoredState::read(self.store.epoch, records).expect("the process wrote the records itself")
    }

    fn apply_effect(&mut self, id: u64, effect: Effect) {
        match effect {
            Effect::Respond(request, result) => self.on_response(request, result.is_ok()),
            Effect::Publish(notice) => self.log(|| format!("{:?}", notice.kind)),
            Effect::Store(_) => unreachable!("records are written by write_done"),
            call => self.send_call(id, call),
        }
    }

    /// Sends a call to the master as the SDK does.
    fn send_call(&mut self, id: u64, effect: Effect) {
        // If calls aren't ordered, longer delays make more of them overtake each other.
        let limit = if self.mutation == Some(Mutation::ReorderedCalls) { 5_000 } else { 50 };
        let (is_chaotic, delay) = (self.is_chaotic(), Duration::from_millis(self.below(limit)));
        let Some(process) = self.processes.get_mut(&id) else { return };
        // Without a session the call is dropped.
        let Some(framework) = process.framework.clone() else { return };
        let Some(connection) = process.connection.as_mut().filter(|connection| connection.is_subscribed)
        else {
            return;
        };
        let Connection { stream, instance, .. } = *connection;
        let arrival = match self.mutation {
            Some(Mutation::ReorderedCalls) => Some(delay),
            _ => self.world.send_call(connection, is_chaotic),
        };
        if let Some(delay) = arrival {
            self.schedule_after(
                delay,
                MarathonEvent::CallArrives(Call { stream, instance, framework, effect }.into()),
            );
        }
    }

    /// Subscribes a process if it leads and isn't connected.
    pub(super) fn subscribe(&mut self, id: u64) {
        let can_subscribe = |process: &Process| process.connection.is_none();
        if id != self.store.epoch || !self.processes.get(&id).is_some_and(can_subscribe) {
            return;
        }
        let labels = self.framework_labels();
        let Some(connection) = self.world.connect_framework() else {
            return self.schedule_within(5_000, MarathonEvent::Subscribe(id));
        };
        let Some(process) = self.processes.get_mut(&id) else { return };
        (process.connection, process.has_reconciled_all) = (Some(connection), false);
        self.world.subscribe_framework(connection, "marathon", process.framework.as_ref(), Some(labels));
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
                return self.fail(format!("the master refuses marathon {id}, which leads: {why}"));
            }
            _ => {}
        }
        let Some(event) = logic::event_of(event) else { return };
        self.log(|| format!("to marathon {id}: {event:?}"));
        let assumed = self.assumed_healthy(&event);
        let has_subscribed = matches!(event, Event::Subscribed(_));
        self.deliver(id, event);
        if has_subscribed {
            self.send_inverse_offer(id);
        }
        assumed.into_iter().for_each(|event| self.deliver(id, event));
    }

    /// The connection of a process has ended.
    pub(super) fn stream_ends(&mut self, stream: u64) {
        let process = self.processes.iter_mut().find(|(_, process)| process.has_stream(stream));
        let Some((id, process)) = process else { return };
        process.connection = None;
        let id = *id;
        self.log(|| format!("stream {stream} is over"));
        self.schedule_within(5_000, MarathonEvent::Subscribe(id));
    }
}

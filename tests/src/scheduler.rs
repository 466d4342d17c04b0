//! Simulates careful schedulers: they record their launches, acknowledge updates, reconcile and fail over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use master::logic::{
    CallError, CallId, Event, OfferOut, SchedulerAction, SchedulerEvent, StreamId, Subscription,
};
use model::{FrameworkId, OfferId, TaskId};
use wire::v1;

use crate::detectors::DetectorClient;
use crate::faults::Fault;
use crate::framework;
use crate::known_tasks::KnownTask;
use crate::master_node::MasterNode;
use crate::network::{Peer, delay};
use crate::world::{SimEvent, World};

/// A call in transit.
#[derive(Clone, Debug)]
pub struct Call {
    /// Index of the scheduler.
    pub scheduler: usize,
    pub framework: FrameworkId,
    token: String,
    pub action: SchedulerAction,
    /// Tasks that the call launches.
    pub launches: Vec<TaskId>,
    /// Number of the call, counted by its scheduler.
    number: u64,
    /// The master's process that the call goes to, if masters contend.
    pub to: Option<usize>,
}

pub struct Scheduler {
    /// The framework's description.
    pub info: v1::FrameworkInfo,
    /// The framework's id, once it is registered.
    pub id: Option<FrameworkId>,
    /// Number of the current subscription.
    pub attempt: u64,
    /// The connection, and the master's process at its other end if masters contend.
    pub connection: Option<u64>,
    master_process: Option<usize>,
    /// Whether SUBSCRIBED has arrived on this connection.
    pub subscribed: bool,
    /// Whether the scheduler launches nothing more and kills its tasks.
    pub ending: bool,
    pub tasks: BTreeMap<TaskId, KnownTask>,
    /// Tasks of refused launches.
    pub refused: BTreeSet<TaskId>,
    /// Number of launched tasks.
    pub launched: u64,
    /// Whether it launches executors, too.
    pub runs_executors: bool,
    /// Whether it uses the ids of terminal tasks again.
    pub reuses_ids: bool,
    offers: BTreeMap<OfferId, OfferOut>,
    /// Number of sent calls, and the number of the latest that has arrived.
    called: u64,
    arrived: u64,
}

impl Scheduler {
    /// A scheduler that has never subscribed.
    pub fn new(info: v1::FrameworkInfo) -> Scheduler {
        Scheduler {
            info,
            id: None,
            attempt: 0,
            connection: None,
            master_process: None,
            subscribed: false,
            ending: false,
            tasks: BTreeMap::new(),
            refused: BTreeSet::new(),
            launched: 0,
            runs_executors: false,
            reuses_ids: false,
            offers: BTreeMap::new(),
            called: 0,
            arrived: 0,
        }
    }

    /// A scheduler that launches executors, too.
    pub fn with_executors(info: v1::FrameworkInfo) -> Scheduler {
        let reuses_ids = info.checkpoint();
        Scheduler { runs_executors: true, reuses_ids, ..Scheduler::new(info) }
    }

    /// Whether its tasks survive agents, and its failover timeout is practically unlimited.
    pub fn never_times_out(&self) -> bool {
        self.info.checkpoint() && self.info.failover_timeout() >= 1e6
    }

    fn token(&self) -> String {
        format!("token-{}", self.attempt)
    }

    /// Tasks without a reported end.
    pub fn open(&self) -> impl Iterator<Item = (&TaskId, &KnownTask)> {
        self.tasks.iter().filter(|(_, known)| !known.end.is_reported())
    }
}

impl World {
    /// Subscribes a scheduler after a pause. An older stream of it is given up.
    pub fn subscribe(&mut self, index: usize, pause: Duration) {
        let scheduler = &mut self.schedulers[index];
        scheduler.attempt += 1;
        scheduler.subscribed = false;
        scheduler.offers.clear();
        let attempt = scheduler.attempt;
        self.after(pause, SimEvent::Subscribes(index, attempt));
    }

    pub(crate) fn connect_scheduler(&mut self, index: usize, attempt: u64) {
        if self.schedulers[index].attempt != attempt {
            return;
        }
        let Some(instance) = self.find_leader(DetectorClient::Scheduler(index)) else {
            let pause = self.within(5) + Duration::from_millis(100);
            return self.after(pause, SimEvent::Subscribes(index, attempt));
        };
        self.leave_other_master(index, instance);
        let id = self.network.connect(Peer::Scheduler(index, attempt), instance);
        self.schedulers[index].connection = Some(id);
        self.schedulers[index].master_process = self.masters.get(&instance).and_then(|master| master.process);
        let scheduler = &self.schedulers[index];
        let info = v1::FrameworkInfo { id: scheduler.id.as_ref().map(Into::into), ..scheduler.info.clone() };
        let event = Event::Subscribe {
            stream: StreamId(id),
            stream_token: scheduler.token().into(),
            caller: Default::default(),
            subscription: Subscription {
                constraints: None,
                info: Box::new(info),
                suppressed_roles: Vec::new(),
            },
        };
        self.pass_to_master(instance, event);
    }

    /// Closes the connection to another master than the one it now connects to.
    fn leave_other_master(&mut self, index: usize, instance: u64) {
        let previous = self.schedulers[index].connection.take();
        let elsewhere =
            |id: &u64| self.network.get(*id).is_some_and(|connection| connection.instance != instance);
        if let (Some(previous), true) = (previous.filter(elsewhere), self.multi_master.is_some()) {
            self.end_at_peer(previous);
        }
    }

    /// Subscribes again after the stream of the current subscription has ended.
    pub(crate) fn stream_ends(&mut self, index: usize, attempt: u64) {
        if self.schedulers[index].attempt == attempt {
            let pause = self.within(5);
            self.subscribe(index, pause);
        }
    }

    pub(crate) fn deliver_to_scheduler(&mut self, id: u64, event: SchedulerEvent) {
        let Some(connection) = self.network.get(id).filter(|c| !c.broken && !c.is_peer_notified) else {
            return self.faults.add(Fault::MessageDropped);
        };
        let (index, attempt) = match connection.peer {
            Peer::Scheduler(index, attempt) => (index, attempt),
            Peer::Framework => {
                return self.framework_events.push(framework::FrameworkEvent::FromMaster(id, event));
            }
            Peer::Agent(..) => return,
        };
        let instance = connection.instance;
        if self.schedulers[index].attempt != attempt {
            return;
        }
        self.note(|| format!("scheduler {index} <- {}", describe(&event)));
        match event {
            SchedulerEvent::Subscribed { framework } => {
                self.check_framework_id(index, &framework);
                let scheduler = &mut self.schedulers[index];
                scheduler.id = Some(framework);
                scheduler.subscribed = true;
                self.reconcile(index);
            }
            SchedulerEvent::Offers(offers) => {
                offers.into_iter().for_each(|offer| self.on_offer(index, offer));
            }
            SchedulerEvent::Rescind(offer) => drop(self.schedulers[index].offers.remove(&offer)),
            SchedulerEvent::InverseOffers(offers) => {
                offers.into_iter().for_each(|offer| self.on_inverse_offer(index, offer));
            }
            SchedulerEvent::Update(status, _) => self.on_update(index, instance, &status),
            SchedulerEvent::Error(why) if why.to_string().contains("removed") => {
                self.on_removed(index, instance);
            }
            SchedulerEvent::UpdateOperation(status) => self.on_operation_status(index, &status),
            SchedulerEvent::Error(_)
            | SchedulerEvent::RescindInverseOffer(_)
            | SchedulerEvent::Message(_)
            | SchedulerEvent::Failure { .. }
            | SchedulerEvent::Heartbeat => {}
        }
    }

    /// Checks that a framework keeps its id, and that no two have the same.
    fn check_framework_id(&mut self, index: usize, framework: &FrameworkId) {
        let mut others = self.schedulers.iter().enumerate().filter(|(other, _)| *other != index);
        let taken = others.any(|(_, other)| other.id.as_ref() == Some(framework));
        let before = self.schedulers[index].id.clone().filter(|before| before != framework);
        if taken || before.is_some() {
            self.report_violation(format!(
                "scheduler {index} is {framework} now; it was {before:?}, another is so: {taken}"
            ));
        }
    }

    /// The master has removed the scheduler after its failover timeout and killed its tasks. It starts anew.
    fn on_removed(&mut self, index: usize, instance: u64) {
        let since = self.masters.get(&instance).and_then(|master| master.streams.get(&index)?.lost);
        let scheduler = &mut self.schedulers[index];
        scheduler.id = None;
        scheduler.tasks.clear();
        let disconnected_for = since.map_or(Duration::ZERO, |since| self.now.since(since));
        // A master that has ended can't be checked any more.
        if self.masters.contains_key(&instance)
            && disconnected_for.as_secs_f64() < scheduler.info.failover_timeout()
        {
            self.report_violation(format!(
                "scheduler {index} was removed although it was away for {disconnected_for:?} only"
            ));
        }
    }

    fn on_offer(&mut self, index: usize, offer: OfferOut) {
        let (ending, id) = (self.schedulers[index].ending, offer.offer.id.clone());
        if ending || self.percent(30) {
            let refuse = if ending { Some(120.0) } else { [None, Some(0.0), Some(20.0)][self.pick(3)] };
            let action = SchedulerAction::Decline { offers: vec![id], refuse_seconds: refuse };
            self.call(index, action, Vec::new());
        } else if self.percent(15) {
            // Some schedulers keep an offer for a while, and some forget it.
            self.schedulers[index].offers.insert(id, offer);
        } else {
            self.use_offers(index, vec![offer]);
        }
    }

    pub(crate) fn scheduler_tick(&mut self, index: usize) {
        let pause = self.within(15) + Duration::from_secs(1);
        self.after(pause, SimEvent::SchedulerTick(index));
        if !self.schedulers[index].subscribed {
            return;
        }
        if self.percent(40) {
            self.reconcile(index);
        }
        if self.schedulers[index].ending {
            for (task, agent) in self.reconcilable_tasks(index) {
                self.call(index, SchedulerAction::Kill { task, agent: Some(agent), grace: None }, Vec::new());
            }
            if self.schedulers[index].runs_executors {
                self.end_executors(index);
            }
            return;
        }
        let held: Vec<_> = std::mem::take(&mut self.schedulers[index].offers).into_values().collect();
        let agents: Vec<_> = held.iter().map(|offer| offer.offer.agent.clone()).collect();
        match agents.first() {
            Some(first) if agents.iter().all(|agent| agent == first) => self.use_offers(index, held),
            Some(_) if self.percent(50) => self.use_offers(index, held),
            _ => self.random_call(index),
        }
    }

    fn random_call(&mut self, index: usize) {
        if self.schedulers[index].runs_executors && self.percent(40) {
            return self.call_executor(index);
        }
        let action = match self.random.below(6) {
            0 => SchedulerAction::Revive { roles: Vec::new() },
            1 => SchedulerAction::Suppress { roles: Vec::new() },
            2 | 3 => {
                let open = self.reconcilable_tasks(index);
                if open.is_empty() {
                    return;
                }
                let task = open[self.pick(open.len())].0.clone();
                SchedulerAction::Kill { task, agent: None, grace: Some(Duration::from_secs(2)) }
            }
            4 => SchedulerAction::Reconcile { tasks: Vec::new() },
            _ => SchedulerAction::Request,
        };
        let suppressed = matches!(action, SchedulerAction::Suppress { .. });
        self.call(index, action, Vec::new());
        if suppressed && self.percent(70) {
            self.call(index, SchedulerAction::Revive { roles: Vec::new() }, Vec::new());
        }
    }

    /// Reconciles all tasks without a reported end.
    fn reconcile(&mut self, index: usize) {
        let tasks: Vec<_> =
            self.reconcilable_tasks(index).into_iter().map(|(task, agent)| (task, Some(agent))).collect();
        if !tasks.is_empty() {
            self.call(index, SchedulerAction::Reconcile { tasks }, Vec::new());
        }
    }

    /// Sends a call on a connection of its own: calls overtake each other, and some never arrive.
    pub fn call(&mut self, index: usize, action: SchedulerAction, launches: Vec<TaskId>) {
        let scheduler = &mut self.schedulers[index];
        let Some(framework) = scheduler.id.clone() else { return };
        scheduler.called += 1;
        let (token, number) = (scheduler.token(), scheduler.called);
        let to = scheduler.master_process;
        let call = Call { scheduler: index, framework, token, action, launches, number, to };
        if self.chaotic && self.percent(3) {
            self.faults.add(Fault::MessageDropped);
            self.note(|| format!("lost: {call:?}"));
            return;
        }
        // After a timeout a scheduler repeats a call. Only an ACCEPT must not be repeated.
        let once = matches!(call.action, SchedulerAction::Accept { .. });
        if self.chaotic && !once && self.percent(3) {
            let pause = delay(&mut self.random);
            self.faults.add(Fault::MessageDuplicated);
            self.after(pause, SimEvent::Call(call.clone().into()));
        }
        let mut pause = delay(&mut self.random);
        if self.chaotic && matches!(call.action, SchedulerAction::Acknowledge { .. }) && self.percent(5) {
            // Some schedulers acknowledge an update only after they have handled it.
            pause += self.within(15);
        }
        self.faults.count_if_late(self.now, self.now + pause);
        self.after(pause, SimEvent::Call(call.into()));
    }

    pub(crate) fn call_arrives(&mut self, call: Call) {
        let latest = &mut self.schedulers[call.scheduler].arrived;
        if call.number < *latest {
            self.faults.add(Fault::CallReordered);
        }
        *latest = call.number.max(*latest);
        let instance = match call.to {
            Some(process) => self.reachable_instance(DetectorClient::Scheduler(call.scheduler), process),
            None => self.leading(),
        };
        let Some(instance) = instance else { return self.faults.add(Fault::MessageDropped) };
        self.last_call += 1;
        let id = CallId(self.last_call);
        let event = Event::Scheduler {
            call: id,
            framework: call.framework.clone(),
            caller: Default::default(),
            stream_token: Some(call.token.clone()),
            action: call.action.clone(),
        };
        self.masters
            .get_mut(&instance)
            .into_iter()
            .for_each(|master| drop(master.calls.insert(id, call.clone())));
        let had_task = self.has_acknowledged_task(instance, &call);
        self.step_master(instance, event);
        if let Some(master) = self.masters.get(&instance) {
            self.launches.on_call(self.now, &master.state, &call.framework, &call.action);
        }
        if had_task && !self.has_acknowledged_task(instance, &call) {
            self.release_task_id(instance, &call);
        }
        let waits = |master: &MasterNode| !master.has_registry_failed && master.calls.contains_key(&id);
        if self.masters.get(&instance).is_some_and(waits) {
            self.report_violation(format!("call {id:?} was not answered"));
        }
    }

    /// Handles the master's answer to a call.
    pub(crate) fn on_answer(&mut self, instance: u64, id: CallId, outcome: Result<(), CallError>) {
        let call = self.masters.get_mut(&instance).and_then(|master| master.calls.remove(&id));
        let Some(call) = call else { return };
        if let Err(refused) = outcome {
            self.note(|| format!("refused: {refused:?} {call:?}"));
            // The answer always arrives, because the scheduler waits for it.
            let pause = delay(&mut self.random);
            self.after(pause, SimEvent::Refusal(call.into()));
        }
    }

    /// A random index below `count`.
    pub fn pick(&mut self, count: usize) -> usize {
        usize::try_from(self.random.below(count as u64)).expect("below a usize")
    }
}

fn describe(event: &SchedulerEvent) -> String {
    match event {
        SchedulerEvent::Offers(offers) => {
            let offer_text = |o: &OfferOut| format!("{} {} {}", o.offer.id, o.offer.agent, o.offer.resources);
            format!("OFFERS {}", offers.iter().map(offer_text).collect::<Vec<_>>().join(", "))
        }
        SchedulerEvent::Update(s, _) => {
            format!("UPDATE {} {:?} {:?} {:?}", s.task_id.value, s.state(), s.reason(), s.message)
        }
        other => format!("{other:?}"),
    }
}

//! The event loop, which owns the logic while this process leads: it applies all inputs that have arrived, reconciles
//! once, publishes a new view, and passes the effects on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::problems::{Problem, ProblemKind, ProblemList, Subject};
use security::access::Rights;
use serving::clock;
use tokio::sync::{mpsc, oneshot, watch};

use crate::master_connection::MasterConnection;
use crate::outbox::Outgoing;
use crate::{Effect, EffectOf, Event, EventOf, SchedulerLogic, TermEnd};

/// Maximum number of inputs that are applied before the next reconciliation.
const MAX_INPUTS: usize = 256;
/// Capacity of the queue of effect batches in front of a slow store. When it is full, the loop and its senders block.
pub const MAX_WAITING_BATCHES: usize = 64;

/// Channel for the response to a request.
pub type Reply<L> = oneshot::Sender<<L as SchedulerLogic>::Answer>;

pub enum Input<L: SchedulerLogic> {
    Event(EventOf<L>),
    Request(Box<L::Request>, Reply<L>),
    /// A request to give up leadership.
    Abdicate,
}

/// Access to the event loop for other parts of the process. Its requests fail once the term is over.
pub struct LoopHandle<L: SchedulerLogic> {
    inputs: mpsc::Sender<Input<L>>,
    view: watch::Receiver<Arc<L::View>>,
    connection: MasterConnection,
}

/// The term ended before there was a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoLongerLeading {
    NotApplied,
    /// The change may have been made.
    Unknown,
}

impl NoLongerLeading {
    pub fn advice(self) -> &'static str {
        match self {
            NoLongerLeading::NotApplied => "try again",
            NoLongerLeading::Unknown => {
                "the change may have been applied: check, and try again if it was not"
            }
        }
    }
}

impl<L: SchedulerLogic> Clone for LoopHandle<L> {
    fn clone(&self) -> LoopHandle<L> {
        LoopHandle {
            inputs: self.inputs.clone(),
            view: self.view.clone(),
            connection: self.connection.clone(),
        }
    }
}

impl<L: SchedulerLogic> LoopHandle<L> {
    pub(crate) fn new(
        inputs: mpsc::Sender<Input<L>>,
        view: watch::Receiver<Arc<L::View>>,
        connection: MasterConnection,
    ) -> LoopHandle<L> {
        LoopHandle { inputs, view, connection }
    }

    /// Why there is no connection to the master; `None` if there is one.
    pub fn problem(&self) -> Option<String> {
        self.connection.problem()
    }

    /// Completes the problems of a scheduler's workloads with its own, and keeps those that a client may see.
    pub fn problem_list(&self, scheduler: &str, mut problems: Vec<Problem>, rights: &Rights) -> ProblemList {
        problems.retain(|problem| rights.shows_problem(problem));
        // All users see a lost connection, since the state of their workloads is outdated.
        let remedy = "check that a master leads, and that the scheduler can reach it";
        let subject = Subject::new("scheduler", scheduler);
        let connection_problem = self
            .problem()
            .map(|cause| Problem::critical(ProblemKind::SchedulerCutOff, subject, cause, remedy));
        problems.into_iter().chain(connection_problem).collect()
    }

    pub fn view(&self) -> Arc<L::View> {
        self.view.borrow().clone()
    }

    /// The current state and each change of it.
    pub fn views(&self) -> watch::Receiver<Arc<L::View>> {
        self.view.clone()
    }

    pub fn inputs(&self) -> mpsc::Sender<Input<L>> {
        self.inputs.clone()
    }

    /// Waits until a view satisfies `condition`, and returns it; `None` on timeout or at the end of the term.
    pub async fn view_once(
        &self,
        timeout: Duration,
        condition: impl Fn(&L::View) -> bool + Send + Sync,
    ) -> Option<Arc<L::View>> {
        let mut view = self.view.clone();
        let matching = async { Some(view.wait_for(|view| condition(view)).await.ok()?.clone()) };
        tokio::time::timeout(timeout, matching).await.ok()?
    }

    /// Requests a change, and waits until it is on disk.
    pub async fn request(&self, request: L::Request) -> Result<L::Answer, NoLongerLeading> {
        let (reply, answer) = oneshot::channel();
        let input = Input::Request(Box::new(request), reply);
        self.inputs.send(input).await.map_err(|_| NoLongerLeading::NotApplied)?;
        answer.await.map_err(|_| NoLongerLeading::Unknown)
    }

    /// Sends an event to the logic. It is dropped if the term is over.
    pub async fn send_event(&self, event: EventOf<L>) {
        let _ = self.inputs.send(Input::Event(event)).await;
    }

    /// Gives up leadership, after all earlier decisions were executed.
    pub async fn abdicate(&self) {
        // The term may have ended already.
        let _ = self.inputs.send(Input::Abdicate).await;
    }
}

pub struct EventLoop<L: SchedulerLogic> {
    logic: L,
    view: watch::Sender<Arc<L::View>>,
    outbox: mpsc::Sender<Vec<Outgoing<L>>>,
    /// Pending requests by their number.
    replies: BTreeMap<u64, Reply<L>>,
    last_request: u64,
}

impl<L: SchedulerLogic> EventLoop<L> {
    /// Creates a loop for logic that has loaded the records, and the handle for access to it. `effects` are those of
    /// loading.
    pub fn new(
        logic: L,
        effects: Vec<EffectOf<L>>,
        outbox: mpsc::Sender<Vec<Outgoing<L>>>,
    ) -> (EventLoop<L>, watch::Receiver<Arc<L::View>>) {
        let (view, view_receiver) = watch::channel(Arc::new(logic.view()));
        let mut this = EventLoop { logic, view, outbox, replies: BTreeMap::new(), last_request: 0 };
        let first = this.outgoing(effects);
        // The channel is still empty.
        let _ = this.outbox.try_send(first);
        (this, view_receiver)
    }

    /// Runs until the term ends.
    pub async fn run(mut self, mut inputs: mpsc::Receiver<Input<L>>) -> TermEnd {
        let mut arrived = Vec::new();
        loop {
            let timer = self.logic.next_wakeup().map(clock::until);
            let sleep_time = timer.into_iter().chain(L::TICK_INTERVAL).min();
            tokio::select! {
                count = inputs.recv_many(&mut arrived, MAX_INPUTS) => if count == 0 {
                    return TermEnd::Lost("the event loop's input channel is closed".to_owned());
                },
                () = tokio::time::sleep(sleep_time.unwrap_or_default()), if sleep_time.is_some() => {}
            }
            let abdicates = arrived.iter().any(|input| matches!(input, Input::Abdicate));
            self.apply_inputs(&mut arrived).await;
            if abdicates {
                // Later inputs are for the next leader.
                drop(inputs);
                let _ = self.outbox.send(vec![Outgoing::EndOfTerm]).await;
                // The outbox ends the term, after it has executed all earlier effects.
                return std::future::pending().await;
            }
        }
    }

    /// One step of the loop: applies the inputs and a due tick, reconciles, publishes the view, and sends on the effects.
    async fn apply_inputs(&mut self, arrived: &mut Vec<Input<L>>) {
        let (now, mut effects) = (clock::now(), Vec::new());
        for input in arrived.drain(..) {
            let event = match input {
                Input::Event(event) => event,
                Input::Request(request, reply) => {
                    self.last_request += 1;
                    self.replies.insert(self.last_request, reply);
                    Event::Request(self.last_request, *request)
                }
                Input::Abdicate => continue,
            };
            self.logic.apply(now, event, &mut effects);
        }

        if L::TICK_INTERVAL.is_some() || self.logic.next_wakeup().is_some_and(|when| when <= now) {
            self.logic.apply(now, Event::Tick, &mut effects);
        }
        self.logic.reconcile(now, &mut effects);

        // The view is published before the responses: a client then sees the result of its request.
        self.view.send_replace(Arc::new(self.logic.view()));
        let outgoing = self.outgoing(effects);
        if !outgoing.is_empty() {
            // The outbox is only closed when the term is over.
            let _ = self.outbox.send(outgoing).await;
        }
    }

    /// Prepares effects for the outbox. A response gets the reply channel of its request.
    fn outgoing(&mut self, effects: Vec<EffectOf<L>>) -> Vec<Outgoing<L>> {
        let outgoing = effects.into_iter().filter_map(|effect| {
            Some(match effect {
                Effect::Respond(request, answer) => Outgoing::Answer(self.replies.remove(&request)?, answer),
                Effect::Store(record) => Outgoing::Record(record),
                Effect::Publish(notice) => Outgoing::Notice(notice),
                call => Outgoing::Master(call),
            })
        });
        outgoing.collect()
    }
}

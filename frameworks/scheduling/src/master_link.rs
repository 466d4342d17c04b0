//! The session with the master: converts its messages to events, and effects to calls.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use coordination::LeaderDetector;
use model::replicas::ReplicaUpdate;
use model::volumes::VolumeUpdate;
use sdk::launch;
use sdk::scheduler::{Scheduler, SchedulerEvent, error_chain};
use sdk::{Client, Notification, SessionOptions};
use serving::clock;
use tokio::sync::mpsc;
use wire::v1::framework_info::{Capability, capability};
use wire::v1::scheduler::{Call, Event as Message, event};
use wire::v1::{FrameworkInfo, OfferId};

use crate::master_connection::MasterConnection;
use crate::refused_calls::RefusedCalls;
use crate::{
    EffectOf, Event, EventOf, Input, PreparedCall, SchedulerError, SchedulerLogic, TermEnd,
    read_inverse_offer, read_offer, read_status,
};

/// How long the master withholds resources whose offers can't be parsed.
const REFUSE_UNUSABLE: Duration = Duration::from_secs(120);

/// The framework capabilities that schedulers with this link support.
pub fn capabilities() -> Vec<Capability> {
    use capability::Type::{MultiRole, PartitionAware, ReservationRefinement, TaskKillingState};
    let capabilities = [MultiRole, PartitionAware, ReservationRefinement, TaskKillingState];
    capabilities.map(|kind| Capability { r#type: Some(kind.into()) }).into()
}

/// The sessions with the master while this process leads.
pub(crate) struct MasterLink<L: SchedulerLogic> {
    pub detector: Arc<dyn LeaderDetector>,
    pub client: Client,
    pub info: FrameworkInfo,
    pub seed: u64,
    pub connection: MasterConnection,
    pub inputs: mpsc::Sender<Input<L>>,
}

/// Completes when all calls made so far have been answered.
type PendingCalls = Pin<Box<dyn Future<Output = ()> + Send>>;

// Mesos: an ERROR event has no code, so these messages are part of the protocol. Others may quote a role or a user.
const FAILED_OVER: &str = "Framework failed over";
const REMOVED: &str = "Framework has been removed";

impl<L: SchedulerLogic> MasterLink<L> {
    /// Passes events and calls on until the master removes the framework for good.
    pub(crate) async fn run(mut self, mut effects: mpsc::UnboundedReceiver<EffectOf<L>>) -> TermEnd {
        loop {
            let options = SessionOptions::new(self.info.clone(), self.seed);
            let scheduler = Scheduler::start(&*self.detector, self.client.clone(), options);
            let why = self.session(scheduler, &mut effects).await;
            // Mesos: the stream of a scheduler ends with this error when another one subscribes in its place.
            if why == FAILED_OVER {
                return TermEnd::Lost(why);
            }
            // Mesos: the id of a removed framework is never accepted again. Its tasks were killed, so everything is
            // launched again under another id.
            let was_removed = why == REMOVED && self.info.id.take().is_some();
            if !was_removed {
                return TermEnd::Failed(SchedulerError::Framework(why));
            }
            tracing::warn!(why, "the master has removed this framework; registering as a new one");
        }
    }

    /// Runs one session until it has failed for good. Returns the error.
    async fn session(
        &mut self,
        mut scheduler: Scheduler,
        effects: &mut mpsc::UnboundedReceiver<EffectOf<L>>,
    ) -> String {
        let (mut refused, mut pending) = (RefusedCalls::default(), None::<PendingCalls>);
        loop {
            tokio::select! {
                event = scheduler.next() => match event {
                    None => return "the session ended".to_owned(),
                    Some(SchedulerEvent::Notice(Notification::Failed { why })) => return why,
                    Some(SchedulerEvent::Notice(Notification::Event(message))) => {
                        let unusable = self.on_message(*message).await;
                        if !unusable.is_empty() {
                            scheduler.call(launch::decline(unusable, REFUSE_UNUSABLE)).await;
                        }
                    }
                    Some(event) => {
                        refused.add_refused(&event);
                        self.on_event(event).await;
                    }
                },
                () = async { if let Some(calls) = &mut pending { calls.await } }, if pending.is_some() => {
                    pending = None;
                }
                Some(mut call) = refused.next(), if pending.is_none() => {
                    // More roles may have been added since.
                    if let Some(update) = &mut call.update_framework {
                        update.framework_info.roles.clone_from(&self.info.roles);
                    }
                    pending = self.call(&scheduler, call).await;
                }
                Some(effect) = effects.recv(), if pending.is_none() => {
                    let PreparedCall { call, late } = L::prepare(effect, clock::now().wall);
                    for task in late {
                        self.send_event(Event::TooLate(task)).await;
                    }
                    if let Some(call) = call {
                        pending = self.call(&scheduler, call).await;
                    }
                }
            }
        }
    }

    /// Makes a call. Returns a future that the next call has to wait for, if any.
    async fn call(&mut self, scheduler: &Scheduler, call: Call) -> Option<PendingCalls> {
        scheduler.call(self.complete(call)).await;
        if L::CALLS_IN_TIME { Some(Box::pin(scheduler.flushed())) } else { None }
    }

    /// Adds the rest of the framework info to an update of its roles. Later sessions use these roles, too.
    fn complete(&mut self, mut call: Call) -> Call {
        if let Some(update) = &mut call.update_framework {
            self.info.roles = std::mem::take(&mut update.framework_info.roles);
            update.framework_info = self.info.clone();
        }
        call
    }

    async fn on_event(&mut self, event: SchedulerEvent) {
        match event {
            SchedulerEvent::Notice(Notification::Subscribed { framework_id, .. }) => {
                tracing::info!(%framework_id, "subscribed to the master");
                self.connection.on_subscribed();
                self.info.id = Some((&framework_id).into());
                self.send_event(Event::Subscribed(framework_id)).await;
                self.send_event(Event::Connected(self.master())).await;
            }
            SchedulerEvent::Notice(Notification::Disconnected { why }) => {
                tracing::warn!(why, "the connection to the master is lost; reconnecting");
                self.connection.on_lost(&why);
                self.send_event(Event::Disconnected).await;
            }
            SchedulerEvent::Notice(Notification::Unreachable { why, .. }) => {
                tracing::warn!(why, "the master can't be reached; retrying");
                self.connection.on_lost(&why);
            }
            // The logic requests everything again in the next session.
            SchedulerEvent::Notice(Notification::NotSent(call)) => {
                tracing::debug!(
                    call = call.r#type().as_str_name(),
                    "dropped a call because there is no session"
                );
            }
            SchedulerEvent::Refused { call, error } => {
                let (call, error) = (call.r#type().as_str_name(), error_chain(&error));
                tracing::warn!(call, error, "the master refused a call");
            }
            SchedulerEvent::Notice(Notification::Event(_) | Notification::Failed { .. }) => {}
        }
    }

    /// The master's host name, as the master reports it.
    fn master(&self) -> String {
        self.detector.leader().borrow().as_ref().map(|leader| leader.hostname.clone()).unwrap_or_default()
    }

    /// Handles a message. Returns offers that can't be used.
    async fn on_message(&self, message: Message) -> Vec<OfferId> {
        let mut unusable = Vec::new();
        match message.r#type() {
            event::Type::Offers => {
                let mut offers = Vec::new();
                for offer in message.offers.map(|offers| offers.offers).unwrap_or_default() {
                    match read_offer(&offer) {
                        Ok(offer) => offers.push(offer),
                        Err(error) => {
                            tracing::warn!(offer = offer.id.value, %error, "declining an offer that can't be read");
                            unusable.push(offer.id);
                        }
                    }
                }
                self.send_event(Event::Offers(offers)).await;
            }
            event::Type::InverseOffers => {
                let offers = message.inverse_offers.unwrap_or_default().inverse_offers;
                let offers = offers.iter().filter_map(read_inverse_offer).collect();
                self.send_event(Event::InverseOffers(offers)).await;
            }
            event::Type::RescindInverseOffer => {
                if let Some(rescind) = message.rescind_inverse_offer {
                    self.send_event(Event::InverseOfferRescinded((&rescind.inverse_offer_id).into())).await;
                }
            }
            event::Type::Update => {
                if let Some(update) = message.update {
                    self.send_event(Event::Status(read_status(&update.status))).await;
                }
            }
            event::Type::Message => {
                let message = message.message.unwrap_or_default();
                if let Some(update) = ReplicaUpdate::from_message(&message) {
                    self.send_event(Event::Replicas(update.into())).await;
                } else if let Some(update) = VolumeUpdate::from_message(&message) {
                    self.send_event(Event::Volumes(update.into())).await;
                }
            }
            event::Type::Failure => {
                let failure = message.failure.unwrap_or_default();
                // Mesos: a failure with an executor id concerns only that executor.
                if let (Some(agent), None) = (failure.agent_id, failure.executor_id) {
                    self.send_event(Event::AgentLost((&agent).into())).await;
                }
            }
            // A rescinded offer is refused when it is accepted. The logic then notices that the launch failed, as for
            // any lost launch.
            _ => {}
        }
        unusable
    }

    async fn send_event(&self, event: EventOf<L>) {
        // The event loop is only gone when the term is over.
        let _ = self.inputs.send(Input::Event(event)).await;
    }
}

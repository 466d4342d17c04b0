//! Response body with the event stream of a scheduler. Events are encoded only when the connection can take them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::Stream;
use wire::media::{self, ContentType};
use wire::v1::scheduler::Event;
use wire::v1::scheduler::event::{
    Error, Failure, InverseOffers, Offers, Rescind, RescindInverseOffer, Subscribed, Type, Update,
    UpdateOperationStatus,
};

use super::audit::SubscriptionAudit;
use super::{maintenance, messages};
use crate::logic::SchedulerEvent;
use crate::server_info::ServerInfo;
use crate::service::StreamReceiver;

/// The event stream of one subscription.
#[derive(Debug)]
pub struct SchedulerEventStream {
    events: StreamReceiver<SchedulerEvent>,
    media: ContentType,
    about: Arc<ServerInfo>,
    audit: SubscriptionAudit,
}

impl SchedulerEventStream {
    /// Creates a stream in a format that the scheduler accepts.
    pub fn new(
        events: StreamReceiver<SchedulerEvent>,
        media: ContentType,
        about: Arc<ServerInfo>,
        audit: SubscriptionAudit,
    ) -> SchedulerEventStream {
        SchedulerEventStream { events, media, about, audit }
    }
}

impl Stream for SchedulerEventStream {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let event = Pin::new(&mut self.events).poll_next(cx);
        if let Poll::Ready(Some(event)) = &event {
            self.audit.observe(event);
        }
        event.map(|event| event.map(|event| media::encode_record(self.media, &message(event, &self.about))))
    }
}

/// Converts an event into its message.
pub(super) fn message(event: SchedulerEvent, about: &ServerInfo) -> Event {
    let of = |kind: Type| Event { r#type: Some(kind.into()), ..Event::default() };
    match event {
        SchedulerEvent::Subscribed { framework } => {
            let subscribed = Subscribed {
                framework_id: (&framework).into(),
                heartbeat_interval_seconds: Some(about.config.settings.heartbeat_interval.as_secs_f64()),
                master_info: Some(about.master_info()),
            };
            Event { subscribed: Some(subscribed), ..of(Type::Subscribed) }
        }
        SchedulerEvent::Offers(offers) => {
            let offers = offers.iter().map(messages::offer_out).collect();
            Event { offers: Some(Offers { offers }), ..of(Type::Offers) }
        }
        SchedulerEvent::Rescind(offer) => {
            Event { rescind: Some(Rescind { offer_id: (&offer).into() }), ..of(Type::Rescind) }
        }
        SchedulerEvent::InverseOffers(offers) => {
            let inverse_offers = offers.iter().map(maintenance::inverse_offer).collect();
            Event { inverse_offers: Some(InverseOffers { inverse_offers }), ..of(Type::InverseOffers) }
        }
        SchedulerEvent::RescindInverseOffer(offer) => {
            let rescind = RescindInverseOffer { inverse_offer_id: (&offer).into() };
            Event { rescind_inverse_offer: Some(rescind), ..of(Type::RescindInverseOffer) }
        }
        SchedulerEvent::Update(status) => {
            Event { update: Some(Update { status: *status }), ..of(Type::Update) }
        }
        SchedulerEvent::UpdateOperation(status) => {
            let update = UpdateOperationStatus { status: *status };
            Event { update_operation_status: Some(update), ..of(Type::UpdateOperationStatus) }
        }
        SchedulerEvent::Message(message) => Event { message: Some(*message), ..of(Type::Message) },
        SchedulerEvent::Failure { agent, executor } => {
            let (executor, status) = executor.unzip();
            let executor_id = executor.as_ref().map(Into::into);
            let failure = Failure { agent_id: Some((&agent).into()), executor_id, status };
            Event { failure: Some(failure), ..of(Type::Failure) }
        }
        SchedulerEvent::Error(message) => Event { error: Some(Error { message }), ..of(Type::Error) },
        SchedulerEvent::Heartbeat => of(Type::Heartbeat),
    }
}

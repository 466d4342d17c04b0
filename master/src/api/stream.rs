//! Converts the events of a scheduler into v1 messages.

use wire::v1::scheduler::Event;
use wire::v1::scheduler::event::{
    Error, Failure, InverseOffers, Offers, Rescind, RescindInverseOffer, Subscribed, Type, Update,
    UpdateOperationStatus,
};

use super::{maintenance, messages};
use crate::logic::SchedulerEvent;
use crate::server_info::ServerInfo;

pub(super) fn message(event: SchedulerEvent, about: &ServerInfo) -> Event {
    let event_of_type = |kind: Type| Event { r#type: Some(kind.into()), ..Event::default() };
    match event {
        SchedulerEvent::Subscribed { framework } => {
            let subscribed = Subscribed {
                framework_id: (&framework).into(),
                heartbeat_interval_seconds: Some(about.config.settings.heartbeat_interval.as_secs_f64()),
                master_info: Some(about.master_info()),
            };
            Event { subscribed: Some(subscribed), ..event_of_type(Type::Subscribed) }
        }
        SchedulerEvent::Offers(offers) => {
            let offers = offers.iter().map(messages::offer).collect();
            Event { offers: Some(Offers { offers }), ..event_of_type(Type::Offers) }
        }
        SchedulerEvent::Rescind(offer) => {
            Event { rescind: Some(Rescind { offer_id: (&offer).into() }), ..event_of_type(Type::Rescind) }
        }
        SchedulerEvent::InverseOffers(offers) => {
            let inverse_offers = offers.iter().map(maintenance::inverse_offer).collect();
            Event {
                inverse_offers: Some(InverseOffers { inverse_offers }),
                ..event_of_type(Type::InverseOffers)
            }
        }
        SchedulerEvent::RescindInverseOffer(offer) => {
            let rescind = RescindInverseOffer { inverse_offer_id: (&offer).into() };
            Event { rescind_inverse_offer: Some(rescind), ..event_of_type(Type::RescindInverseOffer) }
        }
        SchedulerEvent::Update(status, _) => {
            Event { update: Some(Update { status: *status }), ..event_of_type(Type::Update) }
        }
        SchedulerEvent::UpdateOperation(status) => {
            let update = UpdateOperationStatus { status: *status };
            Event { update_operation_status: Some(update), ..event_of_type(Type::UpdateOperationStatus) }
        }
        SchedulerEvent::Message(message) => Event { message: Some(*message), ..event_of_type(Type::Message) },
        SchedulerEvent::Failure { agent, executor } => {
            let (executor, status) = executor.unzip();
            let executor_id = executor.as_ref().map(Into::into);
            let failure = Failure { agent_id: Some((&agent).into()), executor_id, status };
            Event { failure: Some(failure), ..event_of_type(Type::Failure) }
        }
        SchedulerEvent::Error(why) => {
            Event { error: Some(Error { message: why.to_string() }), ..event_of_type(Type::Error) }
        }
        SchedulerEvent::Heartbeat => event_of_type(Type::Heartbeat),
    }
}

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
            let offers = offers.iter().map(messages::offer).collect();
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
        SchedulerEvent::Update(status, _) => {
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
        SchedulerEvent::Error(why) => {
            Event { error: Some(Error { message: why.to_string() }), ..of(Type::Error) }
        }
        SchedulerEvent::Heartbeat => of(Type::Heartbeat),
    }
}

//! Translates between the messages of the scheduler driver and the calls and events of the v1 scheduler API.

use bytes::Bytes;
use wire::InvalidInput;
use wire::v1;
use wire::v1::scheduler::{Call, Event, call, event};
use wire::v1::task_status::Reason;

use crate::Message;
use crate::messages::{self, NO_PID, decode, decode_v1, encode_v1, message, short_name};
use crate::old_calls::{REGISTER, REREGISTER, decode_old};

const CALL: &str = "mesos.scheduler.Call";

/// A message of a scheduler driver.
#[derive(Clone, Debug, PartialEq)]
pub enum FromScheduler {
    Call {
        call: Box<Call>,
        /// For SUBSCRIBE with an id: whether this driver is new and takes the framework over.
        takes_over: bool,
    },
    /// The driver was aborted.
    Deactivate(v1::FrameworkId),
}

impl FromScheduler {
    /// Decodes a message by the full name of its type.
    ///
    /// # Errors
    /// The type is unknown, or the body is invalid.
    pub fn decode(name: &str, body: Bytes) -> Result<FromScheduler, InvalidInput> {
        match short_name(name) {
            _ if name == CALL => Ok(decode_call(&body)?),
            "DeactivateFrameworkMessage" => {
                Ok(FromScheduler::Deactivate(decode::<messages::Deactivate>(body)?.framework_id))
            }
            "FrameworkToExecutorMessage" => {
                let messages::Data { agent_id, framework_id, executor_id, data } = decode(body)?;
                let call = Call {
                    framework_id: Some(framework_id),
                    r#type: Some(call::Type::Message.into()),
                    message: Some(call::Message { agent_id, executor_id, data }),
                    ..Call::default()
                };
                Ok(FromScheduler::Call { call: call.into(), takes_over: false })
            }
            "RegisterSlaveMessage" | "ReregisterSlaveMessage" => {
                Err("agents of Mesos can't join this cluster; run tepui agent on that host".into())
            }
            other => {
                decode_old(other, body)?.ok_or_else(|| "the master doesn't know this type of message".into())
            }
        }
    }
}

/// Whether a message is SUBSCRIBE or one of its older equivalents. Nested messages are not decoded, which saves memory.
pub fn is_subscribe(name: &str, body: Bytes) -> bool {
    let kind = || decode::<messages::CallHead>(body).ok()?.kind;
    matches!(short_name(name), REGISTER | REREGISTER)
        || name == CALL && kind() == Some(call::Type::Subscribe.into())
}

/// Decodes a `mesos.scheduler.Call`. It has the encoding of v1, except for `subscribe`, whose field numbers differ.
fn decode_call(body: &Bytes) -> Result<FromScheduler, String> {
    let head: messages::CallHead = decode(body.clone())?;
    let Some(subscribe) = head.subscribe else {
        return Ok(FromScheduler::Call { call: Box::new(decode_v1(body)?), takes_over: false });
    };
    let v0_subscribe: messages::Subscribe = decode(subscribe)?;
    let subscribe = call::Subscribe {
        framework_info: decode_v1(&v0_subscribe.framework_info)?,
        suppressed_roles: v0_subscribe.suppressed_roles,
        offer_constraints: v0_subscribe.offer_constraints.as_deref().map(decode_v1).transpose()?,
    };
    let call = Call {
        framework_id: head.framework_id,
        r#type: head.kind,
        subscribe: Some(subscribe),
        ..Call::default()
    };
    Ok(FromScheduler::Call { call: call.into(), takes_over: v0_subscribe.force })
}

/// Confirms a subscription. `is_again` is only for a driver that was registered before: any other one would abort.
pub fn registered(framework: &v1::FrameworkId, master: &v1::MasterInfo, is_again: bool) -> Message {
    let name = if is_again { "FrameworkReregisteredMessage" } else { "FrameworkRegisteredMessage" };
    message(name, &messages::Registered { framework_id: framework.clone(), master_info: encode_v1(master) })
}

/// An error, after which the driver aborts.
pub fn error(text: &str) -> Message {
    message("FrameworkErrorMessage", &messages::FrameworkError { message: text.to_owned() })
}

pub fn rescind(offer_id: v1::OfferId) -> Message {
    message("RescindResourceOfferMessage", &messages::Rescind { offer_id })
}

/// The data that the messages for one driver need besides their events.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    pub framework: &'a v1::FrameworkId,
    /// The PID to which the driver sends messages for executors that it launches with these offers. Without one it
    /// sends them to whichever master leads, and logs a warning for each offer that it answers.
    pub message_receiver: Option<&'a str>,
    /// The PID of the agent that a status update or an executor's message comes from.
    pub agent: &'a str,
    /// The newest state of an update's task, which may be ahead of the update.
    pub latest_state: Option<v1::TaskState>,
}

/// The message for an event; none if the protocol has no such event. SUBSCRIBED is [`registered`].
pub fn from_event(event: Event, context: Context<'_>) -> Option<Message> {
    let framework_id = context.framework.clone();
    let offers = |name, offers: Vec<Bytes>| {
        // The driver aborts unless there is one PID for each offer.
        let pids = vec![context.message_receiver.unwrap_or(NO_PID).to_owned(); offers.len()];
        message(name, &messages::Offers { offers, pids })
    };

    Some(match event.r#type() {
        event::Type::Offers => {
            offers("ResourceOffersMessage", event.offers?.offers.iter().map(encode_v1).collect())
        }
        event::Type::InverseOffers => offers(
            "InverseOffersMessage",
            event.inverse_offers?.inverse_offers.iter().map(encode_v1).collect(),
        ),
        event::Type::Rescind => rescind(event.rescind?.offer_id),
        event::Type::RescindInverseOffer => {
            let offer_id = event.rescind_inverse_offer?.inverse_offer_id;
            message("RescindInverseOfferMessage", &messages::Rescind { offer_id })
        }
        event::Type::Update => update(&event.update?.status, context),
        event::Type::Message => {
            let event::Message { agent_id, executor_id, data } = event.message?;
            let data = messages::Data { agent_id, framework_id, executor_id, data };
            // Mesos: the agent sends it.
            Message { from: Some(context.agent.to_owned()), ..message("ExecutorToFrameworkMessage", &data) }
        }
        event::Type::Failure => {
            let failure = event.failure?;
            let (agent_id, status) = (failure.agent_id?, failure.status.unwrap_or_default());
            let Some(executor_id) = failure.executor_id else {
                return Some(message("LostSlaveMessage", &messages::OfAgent { agent_id }));
            };
            let exited = messages::ExitedExecutor { agent_id, framework_id, executor_id, status };
            message("ExitedExecutorMessage", &exited)
        }
        event::Type::Error => error(&event.error?.message),
        // The driver refuses operations with ids, so none has a status.
        event::Type::UpdateOperationStatus
        | event::Type::Subscribed
        | event::Type::Heartbeat
        | event::Type::Unknown => return None,
    })
}

/// Builds a `StatusUpdateMessage`. Mesos: the driver acknowledges any update with a UUID or a PID, and aborts if such an
/// update has no agent id. The UUID is therefore left out when the agent id is missing.
fn update(status: &v1::TaskStatus, context: Context<'_>) -> Message {
    let uuid = if status.agent_id.is_some() { status.uuid.clone() } else { None };
    let pid = match &uuid {
        Some(_) => Some(context.agent),
        None => (status.reason() != Reason::Reconciliation).then_some(NO_PID),
    };
    let update = messages::StatusUpdate {
        framework_id: context.framework.clone(),
        executor_id: if uuid.is_some() { status.executor_id.clone() } else { None },
        agent_id: status.agent_id.clone(),
        status: encode_v1(status),
        timestamp: status.timestamp(),
        latest_state: uuid.is_some().then_some(context.latest_state.map_or(status.state, Into::into)),
        uuid,
    };
    message("StatusUpdateMessage", &messages::Update { update, pid: pid.map(str::to_owned) })
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn context(framework: &v1::FrameworkId) -> Context<'_> {
        Context { framework, message_receiver: None, agent: "slave(1)@127.0.0.1:1", latest_state: None }
    }

    #[test]
    fn subscribe_field_numbers_differ_from_v1() {
        // type SUBSCRIBE; subscribe { framework_info { user "u" name "n" } force true suppressed_roles "r" }
        let body = b"\x10\x01\x1a\x0d\x0a\x06\x0a\x01u\x12\x01n\x10\x01\x1a\x01r";
        let decoded = FromScheduler::decode("mesos.scheduler.Call", Bytes::from_static(body)).unwrap();
        let FromScheduler::Call { call, takes_over: true } = decoded else { panic!("{decoded:?}") };
        let subscribe = call.subscribe.unwrap();
        assert_eq!((&*subscribe.framework_info.name, &*subscribe.suppressed_roles[0]), ("n", "r"));
        let without_name = Bytes::from_static(b"\x10\x01\x1a\x05\x0a\x03\x0a\x01u");
        assert!(
            FromScheduler::decode("mesos.scheduler.Call", without_name)
                .unwrap_err()
                .to_string()
                .contains("name")
        );
    }

    #[test]
    fn only_updates_from_agents_ask_for_an_acknowledgement() {
        let framework = v1::FrameworkId { value: "F".to_owned() };
        let sent = |uuid: bool, agent: bool| {
            let status = v1::TaskStatus {
                uuid: uuid.then(|| vec![7; 16].into()),
                agent_id: agent.then(v1::AgentId::default),
                ..v1::TaskStatus::default()
            };
            let sent = messages::Update::decode(&*update(&status, context(&framework)).body).unwrap();
            (sent.update.uuid.is_some(), sent.pid.unwrap())
        };
        assert_eq!(sent(true, true), (true, "slave(1)@127.0.0.1:1".to_owned()));
        assert_eq!(sent(false, true), (false, NO_PID.to_owned()));
        assert_eq!(sent(true, false), (false, NO_PID.to_owned()));
    }

    #[test]
    fn each_offer_has_a_pid() {
        let offers = Some(event::Offers { offers: vec![v1::Offer::default(); 3] });
        let event = Event { r#type: Some(event::Type::Offers.into()), offers, ..Event::default() };
        let sent = from_event(event, context(&v1::FrameworkId::default())).unwrap();
        let sent = messages::Offers::decode(&*sent.body).unwrap();
        assert_eq!((sent.offers.len(), sent.pids.len()), (3, 3));
    }
}

//! The messages that scheduler drivers sent before Mesos 1.0 replaced them with `Call`. The pure Go driver (mesos-go,
//! api/v0) still sends them, and Mesos 1.11 accepts them.

use bytes::Bytes;
use wire::v1::offer::{Operation, operation};
use wire::v1::scheduler::{Call, call};
use wire::{V1Message, v1};

use crate::messages::{Acknowledgement, Deactivate, KillTask, decode, decode_v1};
use crate::scheduler::FromScheduler;

pub(crate) const REGISTER: &str = "RegisterFrameworkMessage";
pub(crate) const REREGISTER: &str = "ReregisterFrameworkMessage";
/// Maximum number of tasks, and of offers, in one launch.
const MAX_PARTS: usize = 10_000;

#[derive(Clone, PartialEq, prost::Message)]
struct Register {
    #[prost(bytes = "bytes", required, tag = "1")]
    framework: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Reregister {
    #[prost(bytes = "bytes", required, tag = "2")]
    framework: Bytes,
    #[prost(bool, tag = "3")]
    failover: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct LaunchTasks {
    #[prost(message, required, tag = "1")]
    framework_id: v1::FrameworkId,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    tasks: Vec<Bytes>,
    #[prost(bytes = "bytes", required, tag = "5")]
    filters: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "6")]
    offer_ids: Vec<Bytes>,
}

/// `ReviveOffersMessage` with roles, `ReconcileTasksMessage` with statuses, and `ResourceRequestMessage` with requests.
#[derive(Clone, PartialEq, prost::Message)]
struct List {
    #[prost(message, required, tag = "1")]
    framework_id: v1::FrameworkId,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    items: Vec<Bytes>,
}

/// Converts a message, given by the short name of its type, to a call. `None` if it is not one of these messages.
pub(crate) fn decode_old(name: &str, body: Bytes) -> Result<Option<FromScheduler>, String> {
    let mut takes_over = false;
    let call = match name {
        REGISTER => subscribe(&decode::<Register>(body)?.framework)?,
        REREGISTER => {
            let Reregister { framework, failover } = decode(body)?;
            takes_over = failover;
            subscribe(&framework)?
        }
        "UnregisterFrameworkMessage" => {
            new_call(decode::<Deactivate>(body)?.framework_id, call::Type::Teardown)
        }
        "LaunchTasksMessage" => launch(decode(body)?)?,
        "KillTaskMessage" => {
            let KillTask { framework_id, task_id, kill_policy } = decode(body)?;
            let kill = Some(call::Kill { task_id, agent_id: None, kill_policy });
            Call { kill, ..new_call(framework_id, call::Type::Kill) }
        }
        "StatusUpdateAcknowledgementMessage" => {
            let Acknowledgement { agent_id, framework_id, task_id, uuid } = decode(body)?;
            let acknowledge = Some(call::Acknowledge { agent_id, task_id, uuid });
            Call { acknowledge, ..new_call(framework_id, call::Type::Acknowledge) }
        }
        "ReviveOffersMessage" => {
            let List { framework_id, items } = decode(body)?;
            let roles = items.iter().map(|role| String::from_utf8_lossy(role).into_owned()).collect();
            Call { revive: Some(call::Revive { roles }), ..new_call(framework_id, call::Type::Revive) }
        }
        "ReconcileTasksMessage" => {
            let List { framework_id, items } = decode(body)?;
            let task = |status: &Bytes| {
                let v1::TaskStatus { task_id, agent_id, .. } = decode_v1(status)?;
                Ok(call::reconcile::Task { task_id, agent_id })
            };
            let tasks = items.iter().map(task).collect::<Result<_, String>>()?;
            Call {
                reconcile: Some(call::Reconcile { tasks }),
                ..new_call(framework_id, call::Type::Reconcile)
            }
        }
        // Mesos: the allocator ignores the requests. `Deactivate` decodes only the framework id.
        "ResourceRequestMessage" => Call {
            request: Some(call::Request::default()),
            ..new_call(decode::<Deactivate>(body)?.framework_id, call::Type::Request)
        },
        _ => return Ok(None),
    };
    Ok(Some(FromScheduler::Call { call: call.into(), takes_over }))
}

fn new_call(framework: v1::FrameworkId, kind: call::Type) -> Call {
    Call { framework_id: Some(framework), r#type: Some(kind.into()), ..Call::default() }
}

/// Builds a SUBSCRIBE call from an encoded `FrameworkInfo`.
fn subscribe(framework: &[u8]) -> Result<Call, String> {
    let mut framework_info: v1::FrameworkInfo = decode_v1(framework)?;
    // Mesos: an empty id is no id.
    framework_info.id.take_if(|id| id.value.is_empty());
    Ok(Call {
        framework_id: framework_info.id.clone(),
        r#type: Some(call::Type::Subscribe.into()),
        subscribe: Some(call::Subscribe { framework_info, ..call::Subscribe::default() }),
        ..Call::default()
    })
}

/// Mesos: a launch without tasks declines its offers.
fn launch(message: LaunchTasks) -> Result<Call, String> {
    let offer_ids = decode_all(&message.offer_ids)?;
    let filters = Some(decode_v1(&message.filters)?);
    if message.tasks.is_empty() {
        let decline = Some(call::Decline { offer_ids, filters });
        return Ok(Call { decline, ..new_call(message.framework_id, call::Type::Decline) });
    }
    let operation = Operation {
        r#type: Some(operation::Type::Launch.into()),
        launch: Some(operation::Launch { task_infos: decode_all(&message.tasks)? }),
        ..Operation::default()
    };
    let accept = Some(call::Accept { offer_ids, operations: vec![operation], filters });
    Ok(Call { accept, ..new_call(message.framework_id, call::Type::Accept) })
}

fn decode_all<T: V1Message>(parts: &[Bytes]) -> Result<Vec<T>, String> {
    // `wire` limits the memory of one message, so the parts are limited by their number.
    if parts.len() > MAX_PARTS {
        return Err(format!("the message has more than {MAX_PARTS} tasks or offers"));
    }
    parts.iter().map(|part| Ok(decode_v1(part)?)).collect()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::messages::encode_v1;

    fn call_of(name: &str, message: &impl prost::Message) -> (Call, bool) {
        match decode_old(name, message.encode_to_vec().into()) {
            Ok(Some(FromScheduler::Call { call, takes_over })) => (*call, takes_over),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn registrations_become_subscriptions() {
        let info = |id: &str| {
            encode_v1(&v1::FrameworkInfo {
                id: Some(v1::FrameworkId { value: id.to_owned() }),
                ..Default::default()
            })
        };
        let (call, takes_over) = call_of(REGISTER, &Register { framework: info("") });
        assert_eq!((call.r#type(), call.framework_id, takes_over), (call::Type::Subscribe, None, false));
        let (call, takes_over) = call_of(REREGISTER, &Reregister { framework: info("F"), failover: true });
        assert_eq!((call.framework_id.unwrap().value.as_str(), takes_over), ("F", true));
    }

    #[test]
    fn launch_without_tasks_declines_the_offers() {
        let mut message =
            LaunchTasks { offer_ids: vec![encode_v1(&v1::OfferId::default())], ..Default::default() };
        assert_eq!(call_of("LaunchTasksMessage", &message).0.decline.unwrap().offer_ids.len(), 1);
        message.tasks.push(encode_v1(&v1::TaskInfo::default()));
        assert_eq!(call_of("LaunchTasksMessage", &message).0.accept.unwrap().operations.len(), 1);
        assert_eq!(decode_old("OtherMessage", message.encode_to_vec().into()), Ok(None));
    }
}

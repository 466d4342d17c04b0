//! Translates between the messages of the executor driver and the calls and events of the v1 executor API.

use bytes::Bytes;
use wire::InvalidInput;
use wire::v1;
use wire::v1::executor::{Call, Event, call, event};
use wire::v1::task_status::Source;

use crate::Message;
use crate::messages::{self, NO_PID, decode, decode_v1, encode_v1, message, short_name};

/// Maximum number of unacknowledged tasks and updates in a reregistration. Each takes memory, however short it is.
const MAX_UNACKNOWLEDGED: usize = 20_000;
/// `SlaveInfo.checkpoint = true`, a field that v1 doesn't have. Mesos: always true.
const AGENT_CHECKPOINTS: [u8; 2] = [7 << 3, 1];

/// A message of an executor driver.
#[derive(Clone, Debug, PartialEq)]
pub struct FromExecutor {
    pub call: Call,
    /// For SUBSCRIBE: whether the driver was registered before the agent was restarted.
    pub is_again: bool,
}

impl FromExecutor {
    /// Decodes a message by the full name of its type.
    ///
    /// # Errors
    /// The type is unknown, or the body is invalid.
    pub fn decode(name: &str, body: Bytes) -> Result<FromExecutor, InvalidInput> {
        let base_call = |kind: call::Type, framework_id, executor_id| Call {
            r#type: Some(kind.into()),
            framework_id,
            executor_id,
            ..Call::default()
        };

        let name = short_name(name);
        let call = match name {
            "RegisterExecutorMessage" => {
                let messages::RegisterExecutor { framework_id, executor_id } = decode(body)?;
                let subscribe = Some(call::Subscribe::default());
                Call { subscribe, ..base_call(call::Type::Subscribe, framework_id, executor_id) }
            }
            "ReregisterExecutorMessage" => {
                let reregistration: messages::ReregisterExecutor = decode(body)?;
                let subscribe = Some(unacknowledged(&reregistration)?);
                Call {
                    subscribe,
                    ..base_call(
                        call::Type::Subscribe,
                        reregistration.framework_id,
                        reregistration.executor_id,
                    )
                }
            }
            "StatusUpdateMessage" => {
                let v0_update = decode::<messages::Update>(body)?.update;
                let mut status = decode_v1(&v0_update.status)?;
                complete(&mut status, &v0_update);
                let update = Some(call::Update { status });
                Call {
                    update,
                    ..base_call(
                        call::Type::Update,
                        v0_update.framework_id,
                        v0_update.executor_id.unwrap_or_default(),
                    )
                }
            }
            "ExecutorToFrameworkMessage" => {
                let messages::Data { framework_id, executor_id, data, .. } = decode(body)?;
                Call {
                    message: Some(call::Message { data }),
                    ..base_call(call::Type::Message, framework_id, executor_id)
                }
            }
            _ => return Err("the agent doesn't know this type of message".into()),
        };
        Ok(FromExecutor { call, is_again: name == "ReregisterExecutorMessage" })
    }
}

/// Builds a SUBSCRIBE with the tasks and updates that a reregistering driver reports as unacknowledged.
fn unacknowledged(reregistration: &messages::ReregisterExecutor) -> Result<call::Subscribe, String> {
    if reregistration.tasks.len() + reregistration.updates.len() > MAX_UNACKNOWLEDGED {
        return Err(format!("more than {MAX_UNACKNOWLEDGED} tasks and updates are unacknowledged"));
    }
    let updates = reregistration.updates.iter().map(|update| decode(update.clone()));
    let updates: Vec<messages::StatusUpdate> = updates.collect::<Result<_, _>>()?;
    // All parts are decoded as one message, whose size in memory has a limit.
    let statuses =
        updates.iter().map(|update| messages::V1Update { status: update.status.clone() }).collect();
    let combined = messages::V1Subscribe { tasks: reregistration.tasks.clone(), updates: statuses };
    let mut subscribe: call::Subscribe = decode_v1(&prost::Message::encode_to_vec(&combined))?;
    for (update, v0_update) in subscribe.unacknowledged_updates.iter_mut().zip(&updates) {
        complete(&mut update.status, v0_update);
    }
    Ok(subscribe)
}

/// Copies the UUID and executor id from the enclosing v0 update into `status`, and sets its source, as Mesos' agent does.
fn complete(status: &mut v1::TaskStatus, update: &messages::StatusUpdate) {
    status.uuid.clone_from(&update.uuid);
    status.executor_id.clone_from(&update.executor_id);
    status.set_source(Source::Executor);
}

/// Makes the driver shut its executor down.
pub fn shutdown() -> Message {
    message("ShutdownExecutorMessage", &())
}

/// Asks a driver to register with an agent that was restarted.
pub fn reconnect(agent_id: v1::AgentId) -> Message {
    message("ReconnectExecutorMessage", &messages::OfAgent { agent_id })
}

/// Makes the messages for one driver, which repeat parts of the SUBSCRIBED event.
#[derive(Debug)]
pub struct ToExecutor {
    is_again: bool,
    subscribed: Option<Box<event::Subscribed>>,
}

impl ToExecutor {
    /// `is_again` is true if the driver reregisters after a restart of the agent.
    pub fn new(is_again: bool) -> ToExecutor {
        ToExecutor { is_again, subscribed: None }
    }

    /// The message for an event. `None` if the protocol has no such event, or before SUBSCRIBED (except for SHUTDOWN).
    pub fn message(&mut self, event: Event) -> Option<Message> {
        let kind = event.r#type();
        if kind == event::Type::Shutdown {
            return Some(shutdown());
        }

        if let Some(subscribed) = event.subscribed {
            self.subscribed = Some(subscribed.into());
        }
        let event::Subscribed { executor_info, framework_info, agent_info, .. } =
            self.subscribed.as_deref()?;
        let (framework_id, agent_id) = (framework_info.id.clone()?, agent_info.id.clone()?);

        Some(match kind {
            event::Type::Subscribed => {
                // Appending an encoded field to a protobuf message sets that field.
                let agent_info = [&encode_v1(agent_info)[..], &AGENT_CHECKPOINTS].concat().into();
                if self.is_again {
                    let reregistered = messages::ExecutorReregistered { agent_id, agent_info };
                    return Some(message("ExecutorReregisteredMessage", &reregistered));
                }

                let (executor_info, framework_info) = (encode_v1(executor_info), encode_v1(framework_info));
                let registered = messages::ExecutorRegistered {
                    executor_info,
                    framework_id,
                    framework_info,
                    agent_id,
                    agent_info,
                };
                message("ExecutorRegisteredMessage", &registered)
            }
            event::Type::Launch => {
                let (framework, task) = (encode_v1(framework_info), encode_v1(&event.launch?.task));
                message("RunTaskMessage", &messages::RunTask { framework, pid: NO_PID.to_owned(), task })
            }
            event::Type::Kill => {
                let event::Kill { task_id, kill_policy } = event.kill?;
                message("KillTaskMessage", &messages::KillTask { framework_id, task_id, kill_policy })
            }
            event::Type::Acknowledged => {
                let event::Acknowledged { task_id, uuid } = event.acknowledged?;
                let acknowledgement = messages::Acknowledgement { agent_id, framework_id, task_id, uuid };
                message("StatusUpdateAcknowledgementMessage", &acknowledgement)
            }
            event::Type::Message => {
                let (executor_id, data) = (executor_info.executor_id.clone(), event.message?.data);
                message(
                    "FrameworkToExecutorMessage",
                    &messages::Data { agent_id, framework_id, executor_id, data },
                )
            }
            event::Type::LaunchGroup
            | event::Type::Error
            | event::Type::Shutdown
            | event::Type::Heartbeat
            | event::Type::Unknown => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_status_gets_uuid_executor_and_source_from_its_update() {
        let update = messages::StatusUpdate {
            executor_id: Some(v1::ExecutorId { value: "x".to_owned() }),
            status: encode_v1(&v1::TaskStatus { source: Some(Source::Master.into()), ..Default::default() }),
            uuid: Some(vec![7; 16].into()),
            ..Default::default()
        };
        let body = messages::Update { update, pid: None }.encode_to_vec().into();
        let call = FromExecutor::decode("mesos.internal.StatusUpdateMessage", body).unwrap().call;
        let status = call.update.unwrap().status;
        assert_eq!((status.uuid(), status.source()), (&[7; 16][..], Source::Executor));
        assert_eq!(status.executor_id, Some(call.executor_id));
    }

    #[test]
    fn reregistration_size_is_limited() {
        let tasks = vec![encode_v1(&v1::TaskInfo::default()); MAX_UNACKNOWLEDGED + 1];
        let body = messages::ReregisterExecutor { tasks, ..Default::default() }.encode_to_vec().into();
        let refusal = FromExecutor::decode("mesos.internal.ReregisterExecutorMessage", body).unwrap_err();
        assert!(refusal.to_string().contains("more than 20000"), "{refusal}");
    }
}

//! Parses the calls of schedulers: validates everything that doesn't depend on the state, and converts them into
//! actions.

use std::time::Duration;

use model::{AgentId, FrameworkId, OfferId};
use wire::InvalidInput;
use wire::v1;
use wire::v1::allocator::inverse_offer_status::Status;
use wire::v1::scheduler::Call;
use wire::v1::scheduler::call::{self, Type};

use crate::logic::{SchedulerAction, Subscription};

/// A call that was validated as far as possible without the state.
#[derive(Debug)]
pub enum ParsedCall {
    Subscribe(Box<Subscription>),
    Act { framework: FrameworkId, action: SchedulerAction },
}

/// Parses and validates a call. The error is the body of a 400 response.
pub fn parse_call(call: Call) -> Result<ParsedCall, InvalidInput> {
    // Mesos: an unknown number counts as a missing type.
    let kind = call.r#type.and_then(|kind| Type::try_from(kind).ok()).ok_or_else(|| missing("type"))?;
    if kind == Type::Subscribe {
        return Ok(subscribe(call)?);
    }
    let framework = checked_id(&require(call.framework_id.as_ref(), "framework_id")?.value, "framework_id")?;
    if kind == Type::UpdateFramework {
        return Ok(update_framework(framework, call)?);
    }
    Ok(ParsedCall::Act { framework, action: action(kind, call)? })
}

fn update_framework(framework: FrameworkId, call: Call) -> Result<ParsedCall, String> {
    let update = require(call.update_framework, "update_framework")?;
    // Mesos: both ids must be there and equal, or both missing.
    if call.framework_id != update.framework_info.id {
        return Err("'framework_id' differs from 'update_framework.framework_info.id'".to_owned());
    }
    let constraints = update.offer_constraints.map(Box::new);
    let request = Subscription {
        info: update.framework_info.into(),
        suppressed_roles: update.suppressed_roles,
        constraints,
    };
    Ok(ParsedCall::Act { framework, action: SchedulerAction::UpdateFramework(request) })
}

fn missing(field: &str) -> String {
    format!("Expecting '{field}' to be present")
}

fn require<T>(part: Option<T>, field: &str) -> Result<T, String> {
    part.ok_or_else(|| missing(field))
}

/// Converts an id after checking its characters and length.
fn checked_id<T: for<'a> From<&'a str>>(id: &str, field: &str) -> Result<T, String> {
    model::ids::check(id).map_err(|bad| format!("Bad '{field}': {bad}"))?;
    Ok(T::from(id))
}

fn subscribe(call: Call) -> Result<ParsedCall, String> {
    let subscribe = require(call.subscribe, "subscribe")?;
    let mut info = subscribe.framework_info;
    // Mesos: an empty id counts as missing. Both ids must be there and equal, or both missing.
    info.id = info.id.filter(|id| !id.value.is_empty());
    if call.framework_id.filter(|id| !id.value.is_empty()) != info.id {
        return Err("'framework_id' differs from 'subscribe.framework_info.id'".to_owned());
    }
    if let Some(id) = &info.id {
        checked_id::<FrameworkId>(&id.value, "framework_id")?;
    }
    let constraints = subscribe.offer_constraints.map(Box::new);
    let suppressed_roles = subscribe.suppressed_roles;
    Ok(ParsedCall::Subscribe(Box::new(Subscription { info: Box::new(info), suppressed_roles, constraints })))
}

fn action(kind: Type, call: Call) -> Result<SchedulerAction, String> {
    Ok(match kind {
        Type::Teardown => SchedulerAction::Teardown,
        Type::Accept => accept(require(call.accept, "accept")?),
        Type::Decline => {
            let decline = require(call.decline, "decline")?;
            let refuse_seconds = decline.filters.and_then(|filters| filters.refuse_seconds);
            SchedulerAction::Decline { offers: offers(&decline.offer_ids), refuse_seconds }
        }
        Type::Revive => SchedulerAction::Revive { roles: call.revive.unwrap_or_default().roles },
        Type::Suppress => SchedulerAction::Suppress { roles: call.suppress.unwrap_or_default().roles },
        Type::Kill => kill(require(call.kill, "kill")?)?,
        Type::Acknowledge => acknowledge(require(call.acknowledge, "acknowledge")?)?,
        Type::Reconcile => reconcile(&require(call.reconcile, "reconcile")?)?,
        Type::Request => {
            require(call.request, "request")?;
            SchedulerAction::Request
        }
        Type::Message => {
            let message = require(call.message, "message")?;
            let executor = checked_id(&message.executor_id.value, "message.executor_id")?;
            // Copied, so that the data doesn't keep the whole body in memory.
            let data = message.data.to_vec();
            SchedulerAction::Message { agent: (&message.agent_id).into(), executor, data }
        }
        Type::Shutdown => {
            let shutdown = require(call.shutdown, "shutdown")?;
            let executor = checked_id(&shutdown.executor_id.value, "shutdown.executor_id")?;
            SchedulerAction::Shutdown { agent: (&shutdown.agent_id).into(), executor }
        }
        Type::ReconcileOperations => {
            let list = require(call.reconcile_operations, "reconcile_operations")?;
            SchedulerAction::ReconcileOperations { operations: list.operations }
        }
        Type::AcceptInverseOffers => {
            let accept = require(call.accept_inverse_offers, "accept_inverse_offers")?;
            answer_inverse_offers(&accept.inverse_offer_ids, Status::Accept, accept.filters)
        }
        Type::DeclineInverseOffers => {
            let decline = require(call.decline_inverse_offers, "decline_inverse_offers")?;
            answer_inverse_offers(&decline.inverse_offer_ids, Status::Decline, decline.filters)
        }
        Type::AcknowledgeOperationStatus => acknowledge_operation(require(
            call.acknowledge_operation_status,
            "acknowledge_operation_status",
        )?)?,
        // Mesos: refused like any other call if the framework is unknown or the stream is another one.
        Type::Unknown => SchedulerAction::Ignored(kind),
        Type::Subscribe | Type::UpdateFramework => {
            return Err(format!("{} can't be handled here", kind.as_str_name()));
        }
    })
}

fn accept(accept: call::Accept) -> SchedulerAction {
    SchedulerAction::Accept {
        offers: offers(&accept.offer_ids),
        operations: accept.operations,
        refuse_seconds: accept.filters.and_then(|filters| filters.refuse_seconds),
    }
}

fn answer_inverse_offers(
    ids: &[v1::OfferId],
    answer: Status,
    filters: Option<v1::Filters>,
) -> SchedulerAction {
    let refuse_seconds = filters.and_then(|filters| filters.refuse_seconds);
    SchedulerAction::AnswerInverseOffers { offers: offers(ids), answer, refuse_seconds }
}

fn offers(ids: &[v1::OfferId]) -> Vec<OfferId> {
    ids.iter().map(OfferId::from).collect()
}

fn kill(kill: call::Kill) -> Result<SchedulerAction, String> {
    let period = kill.kill_policy.and_then(|policy| policy.grace_period);
    let nanoseconds = period.map(|period| u64::try_from(period.nanoseconds)).transpose();
    let nanoseconds = nanoseconds.map_err(|_| "'kill.kill_policy.grace_period' must not be negative")?;
    let grace = nanoseconds.map(Duration::from_nanos);
    let agent = kill.agent_id.as_ref().map(AgentId::from);
    Ok(SchedulerAction::Kill { task: checked_id(&kill.task_id.value, "kill.task_id")?, agent, grace })
}

/// Checks only the length. The error message is the same as in Mesos.
fn check_uuid(uuid: &[u8]) -> Result<(), String> {
    if uuid.len() == 16 { Ok(()) } else { Err("Not a valid UUID".to_owned()) }
}

fn acknowledge(acknowledge: call::Acknowledge) -> Result<SchedulerAction, String> {
    check_uuid(&acknowledge.uuid)?;
    Ok(SchedulerAction::Acknowledge {
        agent: (&acknowledge.agent_id).into(),
        task: checked_id(&acknowledge.task_id.value, "acknowledge.task_id")?,
        uuid: acknowledge.uuid.to_vec(),
    })
}

fn acknowledge_operation(call: call::AcknowledgeOperationStatus) -> Result<SchedulerAction, String> {
    check_uuid(&call.uuid)?;
    let agent = AgentId::from(&require(call.agent_id, "agent_id")?);
    Ok(SchedulerAction::AcknowledgeOperation { agent, id: call.operation_id, uuid: call.uuid.to_vec() })
}

fn reconcile(reconcile: &call::Reconcile) -> Result<SchedulerAction, String> {
    let parse_task = |entry: &call::reconcile::Task| {
        let agent = entry.agent_id.as_ref().map(AgentId::from);
        Ok((checked_id(&entry.task_id.value, "reconcile.tasks.task_id")?, agent))
    };
    Ok(SchedulerAction::Reconcile {
        tasks: reconcile.tasks.iter().map(parse_task).collect::<Result<_, String>>()?,
    })
}

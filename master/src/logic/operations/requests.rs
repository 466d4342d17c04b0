//! Requests for operations: those in an ACCEPT of a framework, and calls of operators.

use std::time::Duration;

use model::resources::Conversion;
use model::{AgentId, FrameworkId, OfferId, Resources};
use security::Caller;
use security::access::{Action, Object, Path};
use wire::v1;
use wire::v1::OperationState;
use wire::v1::offer::Operation;
use wire::v1::offer::operation::Type;

use super::validate::{Refusal, Requester, validate};
use super::{feedback, start};
use crate::logic::call_error::CallError;
use crate::logic::calls::{OperatorCall, SchedulerCall};
use crate::logic::effect::{Effect, SchedulerEvent};
use crate::logic::state::State;
use crate::logic::tables::{Agent, Offer};
use crate::logic::{offers, team_limits};

/// Maximum time that an operator's call waits for the agent's confirmation. Mesos: it doesn't wait.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Executes an operation of an ACCEPT with resources of `offer`, which gets its results.
pub(in crate::logic) fn of_framework(
    state: &mut State,
    call: SchedulerCall<'_>,
    offer: &mut Offer,
    mut operation: Operation,
) {
    let framework = call.framework;
    let (Some(row), Some(agent)) = (state.frameworks.get(framework), state.agents.get(&offer.agent)) else {
        return;
    };

    let kind = operation.r#type();
    let requester = Requester::Framework { framework: row, role: &offer.role };
    let converted = convert_offer(state, agent, requester, offer, &mut operation);
    let ConvertedOffer { remaining, total, steps } = match converted {
        Ok(converted) => converted,
        Err(refusal) => {
            let why = match refusal {
                Refusal::Malformed(why) => format!("Operation attempted with invalid resources: {why}"),
                Refusal::Invalid(why) => format!("{why}; on agent {}", describe(agent)),
                Refusal::Missing(why) if matches!(kind, Type::GrowVolume | Type::ShrinkVolume) => {
                    format!("Invalid {} operation: {why}", kind.as_str_name())
                }
                Refusal::Missing(why) => why,
                Refusal::Denied(error) => {
                    let names =
                        vec![framework.to_string(), offer.agent.to_string(), error.resource.mesos_text()];
                    let caller = Box::new(call.caller.clone());
                    let path = Path::of_role(offer.role.as_str(), caller.principal.as_deref());
                    state.effects.push(Effect::RecordDenial {
                        caller,
                        action: kind.as_str_name(),
                        names,
                        path,
                    });
                    error.message()
                }
            };
            return refuse(state, framework, &operation, why);
        }
    };

    tracing::info!(framework_id = %framework, agent_id = %offer.agent, "{}", summary(kind, &steps));
    offer.resources = remaining;
    rescind_shared(state, &offer.agent, &steps);
    let key = start(state, &offer.agent, Some(framework), operation, total);

    if let (Type::GrowVolume | Type::ShrinkVolume, [step]) = (kind, steps.as_slice()) {
        // Mesos: the same ACCEPT can't use a resized volume, or the disk that it has freed.
        offer.resources.subtract_up_to(&step.given);

        // Mesos: the next offer has the freed disk, less the disk of that kind which the ACCEPT has left unused.
        let mut withheld = step.given.filter(|resource| resource.volume_id().is_none());
        let mut offered = withheld.clone();
        offered.subtract_up_to(&offer.resources);
        withheld.subtract_up_to(&offered);

        state.use_resources(&offer.agent, framework, &withheld);
        if let Some(row) = state.operations.get_mut(&key) {
            row.held = withheld;
        }
    }
    state.allocator.request_round();
}

/// The result of a framework's operation, before it is applied to the state.
struct ConvertedOffer {
    /// The offer's resources after the operation.
    remaining: Resources,
    /// The agent's total after the operation.
    total: Resources,
    /// The conversions, allocated to the offer's role.
    steps: Vec<Conversion>,
}

/// Validates a framework's operation, and computes its result.
fn convert_offer(
    state: &State,
    agent: &Agent,
    requester: Requester<'_>,
    offer: &Offer,
    operation: &mut Operation,
) -> Result<ConvertedOffer, Refusal> {
    // The conversions are applied twice: unallocated to the agent's total, and allocated to the role to the offer.
    let agent_steps = validate(state, agent, requester, operation)?;
    let steps = Conversion::of(operation, Some(&offer.role)).map_err(Refusal::Invalid)?;

    let remaining = offer.resources.converted(&steps).map_err(Refusal::Missing)?;
    let total = agent.total.converted(&agent_steps).map_err(Refusal::Missing)?;
    Ok(ConvertedOffer { remaining, total, steps })
}

/// Sends the status of a refused operation. Mesos: only if the operation has an id.
pub(in crate::logic) fn refuse(
    state: &mut State,
    framework: &FrameworkId,
    operation: &Operation,
    message: String,
) {
    tracing::warn!(framework_id = %framework, "{} refused: {message}", operation.r#type().as_str_name());
    state.counters.operation(operation.r#type(), OperationState::OperationError);
    if let Some(id) = &operation.id {
        let status = v1::OperationStatus {
            operation_id: Some(id.clone()),
            state: OperationState::OperationError.into(),
            message: Some(message),
            ..Default::default()
        };
        state.send_to_framework(framework, SchedulerEvent::UpdateOperation(Box::new(status)));
    }
}

/// Executes an operator's call. It is answered when the agent has the result on disk, at once if the agent is
/// disconnected.
pub(in crate::logic) fn of_operator(
    state: &mut State,
    call: OperatorCall<'_>,
    agent: &AgentId,
    mut operation: Operation,
) {
    let (steps, total) = match check_call(state, call.caller, agent, &mut operation) {
        Ok(checked) => checked,
        Err(error) => return state.answer(call.id, Err(error)),
    };

    if team_limits::is_member(&state.policy, &call.caller.subject()) {
        match team_limits::check_reservation_quota(state, &steps) {
            Ok(limited) => team_limits::rescind_offers_of(state, &limited),
            Err(why) => {
                return state.answer(call.id, Err(CallError::Conflict(why)));
            }
        }
    }

    tracing::info!(agent_id = %agent, "{} by {}", summary(operation.r#type(), &steps), call.caller.name);
    rescind_needed(state, agent, &total);
    rescind_shared(state, agent, &steps);
    let key = start(state, agent, None, operation, total);

    if state.agents.is_connected(agent)
        && let Some(row) = state.operations.get_mut(&key)
    {
        row.call = Some(call.id);
        feedback::set_timer(state, &key, CONFIRMATION_TIMEOUT);
    } else {
        state.answer(call.id, Ok(()));
    }
}

/// Returns the steps of an operator's operation and the agent's total after it. The errors are Mesos' messages.
fn check_call(
    state: &State,
    caller: &Caller,
    agent: &AgentId,
    operation: &mut Operation,
) -> Result<(Vec<Conversion>, Resources), CallError> {
    let Some(agent) = state.agents.get(agent) else {
        return Err(CallError::Invalid("No agent found with specified ID".to_owned()));
    };

    let kind = operation.r#type();
    let converted = validate(state, agent, Requester::Operator(caller), operation).and_then(|steps| {
        let mut unused = agent.unused();
        unused.subtract_up_to(&agent.held().allocated_to(None));
        // Only a check: the operation must not take resources that are used or held.
        unused.converted(&steps).map_err(Refusal::Missing)?;
        let total = agent.total.converted(&steps).map_err(Refusal::Missing)?;
        Ok((steps, total))
    });

    let name = kind.as_str_name();
    converted.map_err(|refusal| match (refusal, kind) {
        (Refusal::Malformed(why), _) => CallError::Invalid(why),
        (Refusal::Invalid(why), Type::Unreserve | Type::Destroy) => {
            CallError::Invalid(format!("Invalid {name} operation: {why}"))
        }
        (Refusal::Invalid(why), _) => {
            CallError::Invalid(format!("Invalid {name} operation on agent {}: {why}", describe(agent)))
        }
        // The detailed message lists all resources of the agent, which this caller may not see.
        (Refusal::Missing(_), _)
            if !state.policy.may(&caller.subject(), Action::ViewServers, &Object::cluster()) =>
        {
            CallError::Conflict(format!(
                "Agent {} doesn't have these resources, or they are in use",
                agent.facts.id
            ))
        }
        (Refusal::Missing(why), _) => CallError::Conflict(why),
        (Refusal::Denied(error), _) => error.denied.into(),
    })
}

/// Rescinds offers until they have given back all that an agent loses by its new total. Mesos: also if enough is free.
fn rescind_needed(state: &mut State, agent: &AgentId, new_total: &Resources) {
    let Some(row) = state.agents.get(agent).cloned() else { return };
    let mut needed = row.total.clone();
    needed.subtract_up_to(new_total);
    for (id, offered) in &row.offers {
        let needed_before = needed.clone();
        needed.subtract_up_to(&offered.allocated_to(None));
        if needed != needed_before {
            offers::rescind(state, id);
        }
    }
}

/// Rescinds all offers with a copy of a shared volume that an operation takes.
fn rescind_shared(state: &mut State, agent: &AgentId, steps: &[Conversion]) {
    let shared = || steps.iter().flat_map(|step| step.taken.volumes()).filter(|volume| volume.kind.shared);
    let offers = state.agents.get(agent).into_iter().flat_map(|row| &row.offers);
    let holding = offers.filter(|(_, offered)| shared().any(|volume| offered.has_volume(volume)));
    for id in holding.map(|(id, _)| id.clone()).collect::<Vec<OfferId>>() {
        offers::rescind(state, &id);
    }
}

/// Names an agent as Mesos' messages do.
fn describe(agent: &Agent) -> String {
    format!("{} at slave(1)@{} ({})", agent.facts.id, agent.facts.address, agent.facts.info.hostname)
}

/// Describes an operation for the log.
fn summary(kind: Type, steps: &[Conversion]) -> String {
    let step = |step: &Conversion| format!("{} becomes {}", step.taken, step.given);
    format!("{}: {}", kind.as_str_name(), steps.iter().map(step).collect::<Vec<_>>().join(", "))
}

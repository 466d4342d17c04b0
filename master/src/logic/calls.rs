//! Calls of schedulers and operators: checks that the caller may make them, and dispatches each to the code that
//! executes it.

use model::endpoints::READINESS_GATE;
use model::{FrameworkId, scheduler_name};
use security::Caller;
use wire::v1::scheduler::call::Type;

use super::accept::accept;
use super::call_error::CallError;
use super::counters::CounterName;
use super::effect::Effect;
use super::event::{OperatorAction, SchedulerAction};
use super::ids::CallId;
use super::state::State;
use super::tables::{ExecutorKey, TaskKey};
use super::update_framework_info::update_framework_info;
use super::{
    agent_removal, executors, frameworks, maintenance, networks, offers, operations, reconcile, tasks,
};

/// A scheduler's call that is being handled.
#[derive(Clone, Copy)]
pub(super) struct SchedulerCall<'a> {
    pub(super) id: CallId,
    pub(super) framework: &'a FrameworkId,
    pub(super) caller: &'a Caller,
}

/// An operator's call that is being handled.
#[derive(Clone, Copy)]
pub(super) struct OperatorCall<'a> {
    pub(super) id: CallId,
    pub(super) caller: &'a Caller,
}

impl State {
    pub(super) fn answer(&mut self, call: CallId, outcome: Result<(), CallError>) {
        self.effects.push(Effect::Answer { call, outcome });
    }
}

/// Handles a call of a scheduler other than SUBSCRIBE.
pub(super) fn scheduler(
    state: &mut State,
    call: SchedulerCall<'_>,
    stream_token: Option<String>,
    action: SchedulerAction,
) {
    if let Err(error) = may_call(state, call, stream_token) {
        return state.answer(call.id, Err(error));
    }
    count(state, call.framework, &action);
    // Mesos: UPDATE_FRAMEWORK is answered when it was executed. Every other call is answered after its checks, before
    // it is executed.
    if let SchedulerAction::UpdateFramework(request) = action {
        let outcome = update_framework_info(state, call.framework, request);
        state.answer(call.id, outcome);
    } else {
        state.answer(call.id, Ok(()));
        execute(state, call, action);
    }
}

/// Counts a call in the metrics of its framework and of the master.
fn count(state: &mut State, framework: &FrameworkId, action: &SchedulerAction) {
    if matches!(action, SchedulerAction::Deactivate) {
        return state.counters.increment(CounterName::DeactivateFramework);
    }
    let kind = action.kind();
    state.counters.framework(framework, |counters| *counters.calls.entry(kind).or_default() += 1);
    let counter = match kind {
        Type::Teardown => CounterName::UnregisterFramework,
        Type::Accept => CounterName::LaunchTasks,
        Type::Decline => CounterName::DeclineOffers,
        Type::Revive => CounterName::ReviveOffers,
        Type::Suppress => CounterName::SuppressOffers,
        Type::Kill => CounterName::KillTask,
        Type::Acknowledge => CounterName::StatusUpdateAcknowledgement,
        Type::Reconcile => CounterName::ReconcileTasks,
        Type::Request => CounterName::ResourceRequest,
        Type::Message => CounterName::FrameworkToExecutor,
        Type::ReconcileOperations => CounterName::ReconcileOperations,
        Type::AcknowledgeOperationStatus => CounterName::OperationAcknowledgement,
        _ => return,
    };
    state.counters.increment(counter);
}

/// Checks whether the caller may make this call. Mesos checks in this order: the framework is known, it belongs to the
/// caller, it is connected, the header is there, it names the current stream.
fn may_call(state: &State, call: SchedulerCall<'_>, stream_token: Option<String>) -> Result<(), CallError> {
    let row = state.frameworks.get(call.framework).ok_or(CallError::UnknownFramework)?;
    if let Some(principal) = call.caller.principal.clone()
        && row.info.principal.as_ref() != Some(&principal)
    {
        let owner = row.info.principal.clone().unwrap_or_default();
        return Err(CallError::OtherPrincipal { caller: principal, owner });
    }
    let current_token = match &row.stream_token {
        Some(token) if row.stream.is_some() => token,
        _ => return Err(CallError::NotSubscribed),
    };
    match stream_token {
        None => Err(CallError::NoStreamId),
        Some(sent_token) if *sent_token != **current_token => {
            Err(CallError::OtherStreamId(sent_token, row.id.clone()))
        }
        Some(_) => Ok(()),
    }
}

fn execute(state: &mut State, call: SchedulerCall<'_>, action: SchedulerAction) {
    let framework = call.framework;
    match action {
        SchedulerAction::Teardown => {
            let scheduler = state.frameworks.get(framework).map(|row| scheduler_name(&row.info));
            let why = format!("torn down by {}", scheduler.unwrap_or_default());
            frameworks::remove(state, framework, &why);
        }
        SchedulerAction::Accept { offers, operations, refuse_seconds } => {
            accept(state, call, &offers, operations, refuse_seconds);
        }
        SchedulerAction::Decline { offers, refuse_seconds } => {
            offers::decline(state, framework, &offers, refuse_seconds);
        }
        SchedulerAction::Deactivate => frameworks::deactivate(state, framework),
        SchedulerAction::AnswerInverseOffers { offers, answer, refuse_seconds } => {
            maintenance::answer_inverse_offers(state, framework, &offers, answer, refuse_seconds);
        }
        SchedulerAction::Revive { roles } => {
            maintenance::revive_inverse_offers(state, framework);
            offers::revive(state, framework, &roles);
        }
        SchedulerAction::Suppress { roles } => offers::suppress(state, framework, &roles),
        SchedulerAction::Kill { task, agent, grace } => {
            tasks::kill(state, TaskKey::new(framework, task), agent, grace);
        }
        SchedulerAction::Acknowledge { agent, task, uuid } => {
            tasks::acknowledge(state, TaskKey::new(framework, task), &agent, uuid);
        }
        SchedulerAction::Reconcile { tasks } if tasks.is_empty() => {
            reconcile::implicit(state, framework);
        }
        SchedulerAction::Reconcile { tasks } => reconcile::explicit(state, framework, &tasks),
        SchedulerAction::Message { executor, data, .. } if executor.as_str() == READINESS_GATE => {
            super::endpoints::on_readiness_report(state, framework, &data);
        }
        SchedulerAction::Message { executor, data, .. } if executor.as_str() == model::replicas::CHANNEL => {
            super::replicas::on_declarations(state, framework, &data);
        }
        SchedulerAction::Message { agent, executor, data } => {
            executors::message(state, &ExecutorKey::new(framework, &agent, executor), data);
        }
        SchedulerAction::Shutdown { agent, executor } => {
            executors::shut_down(state, &ExecutorKey::new(framework, &agent, executor));
        }
        SchedulerAction::AcknowledgeOperation { agent, id, uuid } => {
            operations::acknowledge(state, framework, &agent, &id, &uuid);
        }
        SchedulerAction::ReconcileOperations { operations } => {
            operations::reconcile(state, framework, operations);
        }
        // UPDATE_FRAMEWORK was executed above; the others have no effect.
        SchedulerAction::UpdateFramework { .. } | SchedulerAction::Request | SchedulerAction::Ignored(_) => {}
    }
}

/// Handles a call of an operator that changes something.
pub(super) fn operator(state: &mut State, call: OperatorCall<'_>, action: OperatorAction) {
    if let Err(denied) = super::permissions::check_operator(state, call.caller, &action) {
        return state.answer(call.id, Err(denied.into()));
    }

    match action {
        OperatorAction::Teardown { framework } => {
            let is_known = state.frameworks.contains(&framework);
            let outcome = if is_known { Ok(()) } else { Err(CallError::NothingToTearDown) };
            state.answer(call.id, outcome);
            if is_known {
                frameworks::remove(state, &framework, &format!("torn down by {}", call.caller.name));
            }
        }
        OperatorAction::Operation { agent, operation } => {
            operations::of_operator(state, call, &agent, *operation);
        }
        OperatorAction::Roles(action) => super::roles::on_call(state, call, action),
        OperatorAction::MarkAgentGone { agent } => {
            agent_removal::mark_gone(state, call, agent);
        }
        OperatorAction::Grants(request) => super::grants::on_call(state, call, request),
        OperatorAction::CheckGrants(request) => super::grants::on_check(state, call, &request),
        OperatorAction::Team(request) => super::teams::on_call(state, call, request),
        OperatorAction::Maintenance(action) => maintenance::on_call(state, call, action),
        OperatorAction::Stack(request) => super::stacks::on_call(state, call, *request),
        OperatorAction::Claims(action) => super::claims::on_call(state, call, *action),
        OperatorAction::Backups(change) => super::volumes::backups::on_call(state, call, *change),
        OperatorAction::ForgetVolume(volume) => super::volumes::forget(state, call.id, &volume),
        OperatorAction::Secret(change) => super::secrets::on_call(state, call, change),
        OperatorAction::Network(action) => networks::on_call(state, call, action),
    }
}

//! The read-only calls of `/api/v1`: the agent's state as messages.

use std::sync::Arc;

use http::StatusCode;
use wire::v1::agent::Response as Message;
use wire::v1::agent::call::Type;
use wire::v1::agent::response;

use super::ErrorResponse;
use super::client::ClientView;
use crate::logic::{Executor, Framework, Stage, View};

/// Fills in the response of a call that shows the state.
pub(super) fn fill_in(message: &mut Message, kind: Type, view: &ClientView) -> Result<(), ErrorResponse> {
    match kind {
        Type::GetState => {
            message.get_state = Some(response::GetState {
                get_tasks: Some(tasks(view)),
                get_executors: Some(executors(view)),
                get_frameworks: Some(frameworks(view)),
            });
        }
        Type::GetTasks => message.get_tasks = Some(tasks(view)),
        Type::GetExecutors => message.get_executors = Some(executors(view)),
        Type::GetFrameworks => message.get_frameworks = Some(frameworks(view)),
        Type::GetAgent => {
            let mut info = view.settings.info.clone();
            info.id = view.agent.as_ref().map(Into::into);
            let (drain_config, since) = view.drain.unzip();
            let estimated_drain_start_time =
                since.map(|at| wire::v1::TimeInfo { nanoseconds: at.micros().saturating_mul(1000) });
            message.get_agent =
                Some(response::GetAgent { agent_info: Some(info), drain_config, estimated_drain_start_time });
        }
        Type::GetOperations => {
            let operations = view.ended_operations.iter().chain(&view.pending_operations).cloned().collect();
            message.get_operations = Some(response::GetOperations { operations });
        }
        Type::GetResourceProviders => {
            message.get_resource_providers = Some(response::GetResourceProviders::default());
        }
        unsupported => {
            let why = format!("{} is not implemented", unsupported.as_str_name());
            return Err(ErrorResponse::new(StatusCode::NOT_IMPLEMENTED, &why));
        }
    }
    Ok(())
}

/// Sorts the tasks into the lists of GET_TASKS. A launching task counts as queued until its first status update.
fn tasks(view: &View) -> response::GetTasks {
    let mut lists = response::GetTasks::default();
    for task in view.tasks() {
        let list = match task.stage {
            Stage::Saving => &mut lists.pending_tasks,
            Stage::Queued => &mut lists.queued_tasks,
            Stage::Launching if task.statuses.is_empty() => &mut lists.queued_tasks,
            Stage::Launching | Stage::Running => &mut lists.launched_tasks,
            Stage::Ended => &mut lists.terminated_tasks,
        };
        list.push(task.to_wire());
    }
    let completed = all_frameworks(view).flat_map(|framework| framework.completed_tasks());
    lists.completed_tasks = completed.map(|task| task.to_wire()).collect();
    lists
}

fn all_frameworks(view: &View) -> impl Iterator<Item = &Framework> {
    view.frameworks.values().chain(&view.completed_frameworks)
}

fn executors(view: &View) -> response::GetExecutors {
    let executor =
        |executor: &Arc<Executor>| response::get_executors::Executor { executor_info: executor.to_wire() };
    let completed = all_frameworks(view).flat_map(|framework| &framework.completed);
    response::GetExecutors {
        executors: view.executors().map(executor).collect(),
        completed_executors: completed.map(executor).collect(),
    }
}

fn frameworks(view: &View) -> response::GetFrameworks {
    let framework = |f: &Framework| response::get_frameworks::Framework { framework_info: (*f.info).clone() };
    response::GetFrameworks {
        frameworks: view.frameworks.values().map(framework).collect(),
        completed_frameworks: view.completed_frameworks.iter().map(framework).collect(),
    }
}

//! Audit log entries for the master's requests: their actions and targets.

use http::Uri;
use model::FrameworkId;
use security::Caller;
use serving::audit::{self, AuditLog, Draft};
use serving::process_api::ProcessPage;
use wire::v1;
use wire::v1::master::Call;
use wire::v1::master::call::Type;
use wire::v1::task_status::Reason;

use super::routes::Route;
use crate::logic::{SchedulerAction, SchedulerEvent, SubscriptionError};

/// Marks the routes whose method doesn't show whether they change something. Mesos: pages accept any method.
pub fn describe_route(route: Option<Route>, uri: &Uri) {
    match route {
        Some(Route::Process(ProcessPage::Logging)) => audit::set_is_change(uri.query().is_some()),
        None
        | Some(
            Route::Legacy(_) | Route::Overview(_) | Route::Process(_) | Route::Prometheus | Route::Audit,
        )
        | Some(Route::Health | Route::Home | Route::Redirect) => audit::set_is_change(false),
        // The transfer has one entry, not one for each chunk of its stream.
        Some(Route::Agent { .. }) if is_chunk(uri) => audit::set_is_change(false),
        Some(_) => {}
    }
}

fn is_chunk(uri: &Uri) -> bool {
    super::agent_proxy::target(uri.path()).is_some_and(|(_, path)| path == "/api/volumes")
        && matches!(super::query_of(uri).get("action"), Some("read" | "write"))
}

pub fn machine_names<'a>(
    machines: impl IntoIterator<Item = &'a v1::MachineId>,
) -> impl Iterator<Item = String> {
    machines.into_iter().map(|id| id.hostname.as_ref().or(id.ip.as_ref()).cloned().unwrap_or_default())
}

pub fn scheduled_names(schedule: &v1::maintenance::Schedule) -> impl Iterator<Item = String> {
    machine_names(schedule.windows.iter().flat_map(|window| &window.machine_ids))
}

/// Names an operator call and its objects.
pub fn describe_call(kind: Type, call: &Call) {
    audit::set_call(kind.as_str_name());
    if kind == Type::Subscribe {
        audit::set_is_change(false);
    }
    audit::set_target(targets_of(kind, call).unwrap_or_default());
}

fn targets_of(kind: Type, call: &Call) -> Option<Vec<String>> {
    let agent = |id: &v1::AgentId| vec![id.value.clone()];
    Some(match kind {
        Type::Teardown => vec![call.teardown.as_ref()?.framework_id.value.clone()],
        Type::MarkAgentGone => agent(&call.mark_agent_gone.as_ref()?.agent_id),
        Type::DrainAgent => agent(&call.drain_agent.as_ref()?.agent_id),
        Type::DeactivateAgent => agent(&call.deactivate_agent.as_ref()?.agent_id),
        Type::ReactivateAgent => agent(&call.reactivate_agent.as_ref()?.agent_id),
        Type::ReserveResources => agent(&call.reserve_resources.as_ref()?.agent_id),
        Type::UnreserveResources => agent(&call.unreserve_resources.as_ref()?.agent_id),
        Type::CreateVolumes => agent(&call.create_volumes.as_ref()?.agent_id),
        Type::DestroyVolumes => agent(&call.destroy_volumes.as_ref()?.agent_id),
        Type::GrowVolume => agent(call.grow_volume.as_ref()?.agent_id.as_ref()?),
        Type::ShrinkVolume => agent(call.shrink_volume.as_ref()?.agent_id.as_ref()?),
        Type::UpdateMaintenanceSchedule => {
            scheduled_names(&call.update_maintenance_schedule.as_ref()?.schedule).collect()
        }
        Type::StartMaintenance => machine_names(&call.start_maintenance.as_ref()?.machines).collect(),
        Type::StopMaintenance => machine_names(&call.stop_maintenance.as_ref()?.machines).collect(),
        Type::UpdateWeights => {
            call.update_weights.as_ref()?.weight_infos.iter().map(|one| one.role().to_owned()).collect()
        }
        Type::UpdateQuota => {
            call.update_quota.as_ref()?.quota_configs.iter().map(|one| one.role.clone()).collect()
        }
        Type::SetQuota => vec![call.set_quota.as_ref()?.quota_request.role().to_owned()],
        Type::RemoveQuota => vec![call.remove_quota.as_ref()?.role.clone()],
        _ => return None,
    })
}

/// Begins the entry of a scheduler's call, if it launches or stops something or changes resources. It takes the place
/// of the request's entry, since calls on libmesos have none.
pub fn begin_scheduler_call(
    log: &AuditLog,
    caller: &Caller,
    framework: &FrameworkId,
    action: &SchedulerAction,
) -> Option<Draft> {
    audit::set_is_change(false);
    let names = match action {
        SchedulerAction::Accept { operations, .. } if !operations.is_empty() => {
            operations.iter().flat_map(operation_names).collect()
        }
        SchedulerAction::Kill { task, .. } => vec![task.to_string()],
        SchedulerAction::Shutdown { executor, .. } => vec![executor.to_string()],
        SchedulerAction::Teardown | SchedulerAction::UpdateFramework { .. } => Vec::new(),
        _ => return None,
    };
    Some(log.begin(caller, action.kind().as_str_name(), [framework.to_string()].into_iter().chain(names)))
}

/// The ids of the tasks that an operation launches, or else its type.
fn operation_names(operation: &v1::offer::Operation) -> Vec<String> {
    let single = operation.launch.iter().flat_map(|launch| &launch.task_infos);
    let group = operation.launch_group.iter().flat_map(|group| &group.task_group.tasks);
    let tasks: Vec<String> = single.chain(group).map(|task| task.task_id.value.clone()).collect();
    if tasks.is_empty() { vec![operation.r#type().as_str_name().to_owned()] } else { tasks }
}

/// Writes the entries for decisions that a scheduler gets as events: about its subscription, and refused launches.
#[derive(Debug)]
pub struct SubscriptionAudit {
    log: AuditLog,
    caller: Caller,
    name: String,
}

impl SubscriptionAudit {
    pub fn new(log: &AuditLog, caller: &Caller, info: &v1::FrameworkInfo) -> SubscriptionAudit {
        audit::set_is_change(false);
        SubscriptionAudit { log: log.clone(), caller: caller.clone(), name: info.name.clone() }
    }

    pub fn observe(&self, event: &SchedulerEvent) {
        let begin = |action, names: &[&str]| self.log.begin(&self.caller, action, names);
        match event {
            SchedulerEvent::Subscribed { framework } => {
                drop(begin("SUBSCRIBE", &[framework.as_str(), &self.name]));
            }
            SchedulerEvent::Error(SubscriptionError::Unauthorized(_)) => {
                begin("SUBSCRIBE", &[&self.name]).refuse();
            }
            SchedulerEvent::Update(status, _)
                if matches!(status.reason(), Reason::TaskUnauthorized | Reason::TaskGroupUnauthorized) =>
            {
                begin("LAUNCH", &[&status.task_id.value]).refuse();
            }
            _ => {}
        }
    }
}

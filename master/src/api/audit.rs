//! Audit log entries for the master's requests: their actions and targets.

use std::collections::BTreeSet;

use http::Uri;
use model::FrameworkId;
use model::audit::{RUN_FRAMEWORK_PREFIX, RUN_SUMMARY};
use security::Caller;
use security::access::Path;
use serving::audit::{self, AuditLog, Draft};
use serving::process_api::ProcessPage;
use wire::v1;
use wire::v1::master::Call;
use wire::v1::master::call::Type;
use wire::v1::task_status::Reason;

use super::routes::Route;
use super::{Api, HttpRequest, HttpResult, query_of};
use crate::logic::{SchedulerAction, SchedulerEvent, SubscriptionError};

/// Answers `GET /audit`.
pub async fn page(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    let (policy, subject) = api.policy_for(Route::Audit, request.uri(), request.headers(), &caller).await?;
    api.audit.page(&query_of(request.uri()), &policy.rights(subject), policy.grants).await
}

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

/// Whether a proxied request reads or writes a chunk of a volume transfer.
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

/// The ids or names of the objects that an operator call changes. `None` for other calls, and if a field is missing.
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
            call.update_weights.as_ref()?.weight_infos.iter().map(|weight| weight.role().to_owned()).collect()
        }
        Type::UpdateQuota => {
            call.update_quota.as_ref()?.quota_configs.iter().map(|quota| quota.role.clone()).collect()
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
    let mut summary = None;
    let names = match action {
        SchedulerAction::Accept { operations, .. } if !operations.is_empty() => {
            // A framework has a session in the log if `tepui run` has subscribed it.
            let verb = if log.is_own_session(caller, framework.as_str()) { RUN_SUMMARY } else { "launch" };
            let tasks = operations.iter().flat_map(tasks_of);
            summary = summarize(verb, &tasks.map(|task| path_of(task, caller)).collect());
            operations.iter().flat_map(operation_names).collect()
        }
        SchedulerAction::Kill { task, .. } => vec![task.to_string()],
        SchedulerAction::Shutdown { executor, .. } => vec![executor.to_string()],
        SchedulerAction::Teardown | SchedulerAction::UpdateFramework { .. } => Vec::new(),
        _ => return None,
    };
    let names = [framework.to_string()].into_iter().chain(names);
    Some(log.begin(caller, action.kind().as_str_name(), names).with_summary(summary))
}

fn summarize(verb: &str, paths: &BTreeSet<Path>) -> Option<String> {
    let paths: Vec<&str> = paths.iter().map(Path::as_str).collect();
    (!paths.is_empty()).then(|| format!("{verb} {}", paths.join(", ")))
}

fn tasks_of(operation: &v1::offer::Operation) -> impl Iterator<Item = &v1::TaskInfo> {
    let launched = operation.launch.iter().flat_map(|launch| &launch.task_infos);
    launched.chain(operation.launch_group.iter().flat_map(|group| &group.task_group.tasks))
}

fn path_of(task: &v1::TaskInfo, caller: &Caller) -> Path {
    let role = task.resources.iter().find_map(|resource| resource.allocation_info.as_ref()?.role.as_deref());
    // A framework with a single role need not repeat it. The entry of its subscription has that role.
    Path::of_task(task.labels.as_ref(), role.unwrap_or_default(), caller.principal.as_deref())
}

/// The ids of the tasks that an operation launches, or else its type.
fn operation_names(operation: &v1::offer::Operation) -> Vec<String> {
    let tasks: Vec<String> = tasks_of(operation).map(|task| task.task_id.value.clone()).collect();
    if tasks.is_empty() { vec![operation.r#type().as_str_name().to_owned()] } else { tasks }
}

/// Writes the entries for decisions that a scheduler gets as events: about its subscription, and refused launches.
#[derive(Debug)]
pub struct SubscriptionAudit {
    log: AuditLog,
    caller: Caller,
    name: String,
    /// The paths of the framework's roles.
    paths: BTreeSet<Path>,
}

impl SubscriptionAudit {
    pub fn new(log: &AuditLog, caller: &Caller, info: &v1::FrameworkInfo) -> SubscriptionAudit {
        // The request itself gets no entry: `observe` writes one when the decision arrives.
        audit::set_is_change(false);
        #[allow(deprecated)]
        let roles = info.roles.iter().chain(&info.role);
        let paths = roles.map(|role| Path::of_role(role, caller.principal.as_deref())).collect();
        SubscriptionAudit { log: log.clone(), caller: caller.clone(), name: info.name.clone(), paths }
    }

    /// Writes an entry if the event confirms or refuses the subscription, or refuses a launch as unauthorized.
    pub fn observe(&self, event: &SchedulerEvent) {
        let begin = |action, names: &[&str]| {
            let verb = if action == "LAUNCH" { "launch a task at" } else { "register a framework at" };
            self.log.begin(&self.caller, action, names).with_summary(summarize(verb, &self.paths))
        };
        match event {
            SchedulerEvent::Subscribed { framework } => {
                if self.name.starts_with(RUN_FRAMEWORK_PREFIX) {
                    self.log.open_session(&self.caller, framework.as_str());
                }
                // Dropping a draft writes its entry.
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

//! Audit log entries for the master's requests: their actions, targets and paths.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use http::{StatusCode, Uri};
use locking::lock;
use model::audit::{RUN_FRAMEWORK_PREFIX, RUN_SUMMARY};
use model::named_volumes::VolumeError;
use model::volumes::named_in;
use model::{FrameworkId, Resources};
use security::Caller;
use security::access::{Action, Object, Path};
use serving::audit::{self, AuditLog, Draft};
use serving::process_api::ProcessPage;
use tokio::sync::oneshot;
use wire::v1;
use wire::v1::master::Call;
use wire::v1::master::call::Type;
use wire::v1::task_status::Reason;

use super::access::AccessPage;
use super::routes::{self, Route};
use super::{Api, HttpRequest, HttpResult, query_of};
use crate::logic::{SchedulerAction, SchedulerEvent, SubscriptionError};

/// How long the entry of a `tepui run` waits to learn whether its task starts.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Answers `GET /audit`.
pub async fn page(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    let (policy, subject) = api.policy_for(Route::Audit, request.uri(), request.headers(), &caller).await?;
    api.audit.page(&query_of(request.uri()), &policy.rights(subject), policy.grants).await
}

/// The path of a request whose handler adds none. The other routes' handlers always add theirs.
fn default_path(route: Route, uri: &Uri) -> Option<Path> {
    match route {
        Route::Secrets => Some(Path::of(&routes::subpath(uri.path()).ok()?.join("/"))),
        Route::Access(AccessPage::Tokens)
        | Route::AcmeChallenges
        | Route::Drain
        | Route::DrainReport
        | Route::Ingress
        | Route::Maintenance(_)
        | Route::Networks
        | Route::Offers
        | Route::Problems
        | Route::Traffic
        | Route::Process(ProcessPage::Logging) => Some(Path::root()),
        _ => None,
    }
}

/// Sets a request's default path, and marks the routes whose method doesn't show whether they change something. Mesos:
/// pages accept any method.
pub fn describe_route(route: Option<Route>, uri: &Uri) {
    if let Some(path) = route.and_then(|route| default_path(route, uri)) {
        audit::set_default_path(path);
    }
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
    let targets = targets_of(kind, call).unwrap_or_default();
    let has_roles =
        matches!(kind, Type::UpdateWeights | Type::UpdateQuota | Type::SetQuota | Type::RemoveQuota);
    if has_roles {
        audit::add_paths(targets.iter().map(|role| Path::of(role.trim())));
    } else {
        audit::set_default_path(Path::root());
    }
    audit::set_target(targets);
}

/// Adds the paths of the roles whose reservations or volumes an operator changes.
pub fn describe_operation(operation: &v1::offer::Operation) {
    let lists = [
        operation.reserve.as_ref().map(|reserve| reserve.resources.as_slice()),
        operation.reserve.as_ref().map(|reserve| reserve.source.as_slice()),
        operation.unreserve.as_ref().map(|unreserve| unreserve.resources.as_slice()),
        operation.create.as_ref().map(|create| create.volumes.as_slice()),
        operation.destroy.as_ref().map(|destroy| destroy.volumes.as_slice()),
        operation.grow_volume.as_ref().map(|grow| std::slice::from_ref(&grow.volume)),
        operation.shrink_volume.as_ref().map(|shrink| std::slice::from_ref(&shrink.volume)),
    ];
    for list in lists.into_iter().flatten() {
        let resources = Resources::from_wire(list).unwrap_or_default();
        audit::add_paths(resources.iter().map(|resource| Path::of(resource.reserved_for().as_str())));
    }
}

/// Adds the paths of a framework that an operator tears down.
pub async fn describe_teardown(api: &Api, id: &FrameworkId) {
    if let Ok(view) = api.handle.view().await
        && let Some(framework) = view.frameworks.get(id)
    {
        audit::add_paths(role_paths(&framework.info, framework.info.principal.as_deref()));
    }
}

fn role_paths(info: &v1::FrameworkInfo, principal: Option<&str>) -> BTreeSet<Path> {
    #[allow(deprecated)]
    let roles = info.roles.iter().chain(&info.role);
    roles.map(|role| Path::of_role(role, principal)).collect()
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

/// The entry of a scheduler's call.
pub struct CallAudit {
    draft: Draft,
    /// For a `tepui run`: whether its task starts.
    start: Option<oneshot::Receiver<Start>>,
}

impl CallAudit {
    /// Records the status of the call. The entry of an accepted run is written when its task has started or failed.
    pub fn finish(self, status: StatusCode) {
        let CallAudit { mut draft, start } = self;
        draft.finish(status);
        if status.is_success()
            && let Some(start) = start
        {
            // A crash of the master would lose the waiting entry. Searches hide the copy as routine.
            draft.write_copy();
            background::spawn(async move {
                if let Ok(Ok(start)) = tokio::time::timeout(START_TIMEOUT, start).await {
                    start.write(draft);
                }
            });
        }
    }
}

/// Begins the entry of a scheduler's call, if it launches or stops something or changes resources. It takes the place
/// of the request's entry, since calls on libmesos have none.
pub fn begin_scheduler_call(
    api: &Api,
    caller: &Caller,
    framework: &FrameworkId,
    action: &SchedulerAction,
) -> Option<CallAudit> {
    audit::set_is_change(false);
    let mut tasks = Vec::new();
    let names = match action {
        SchedulerAction::Accept { operations, .. } if !operations.is_empty() => {
            tasks.extend(operations.iter().flat_map(tasks_of));
            operations.iter().flat_map(operation_names).collect()
        }
        SchedulerAction::Kill { task, .. } => vec![task.to_string()],
        SchedulerAction::Shutdown { executor, .. } => vec![executor.to_string()],
        SchedulerAction::Teardown | SchedulerAction::UpdateFramework { .. } => Vec::new(),
        _ => return None,
    };

    let subscriber = api.subscribers.find(framework, caller).unwrap_or_default();
    let task_paths: BTreeSet<Path> = tasks.iter().map(|task| path_of(task, caller)).collect();
    let summary = summarize(if subscriber.is_run { RUN_SUMMARY } else { "launch" }, &task_paths);
    let paths = if task_paths.is_empty() {
        subscriber.paths_of_call(caller, names.first().map(String::as_str))
    } else {
        let rights = api.policy().rights(caller.subject());
        subscriber.paths_of_launch(task_paths, &|path| rights.may(Action::EditApp, &Object::at(path.clone())))
    };

    let start = tasks.first().and_then(|task| subscriber.await_start(task, caller));
    let names = [framework.to_string()].into_iter().chain(names);
    let draft = api.audit.begin(caller, action.kind().as_str_name(), names);
    Some(CallAudit { draft: draft.with_summary(summary).with_paths(paths), start })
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

/// Whether a task names a volume that its path may not use.
fn has_foreign_volume(task: &v1::TaskInfo, caller: &Caller) -> bool {
    let path = path_of(task, caller);
    // A name without a directory is never foreign, so the task's path can stand in for its default directory.
    named_in(task.container.as_ref())
        .iter()
        .any(|volume| matches!(volume.path(path.as_str(), path.as_str()), Err(VolumeError::Foreign { .. })))
}

/// The ids of the tasks that an operation launches, or else its type.
fn operation_names(operation: &v1::offer::Operation) -> Vec<String> {
    let tasks: Vec<String> = tasks_of(operation).map(|task| task.task_id.value.clone()).collect();
    if tasks.is_empty() { vec![operation.r#type().as_str_name().to_owned()] } else { tasks }
}

/// The result of a launch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Start {
    Started,
    Refused,
    Failed(Reason),
}

impl Start {
    /// `None` while the task is still starting.
    fn of(status: &v1::TaskStatus) -> Option<Start> {
        match (status.state(), status.reason.map(|_| status.reason())) {
            (_, Some(Reason::TaskUnauthorized | Reason::TaskGroupUnauthorized)) => Some(Start::Refused),
            (v1::TaskState::TaskStaging | v1::TaskState::TaskStarting, _) => None,
            // A command that exits with an error has started.
            (v1::TaskState::TaskRunning | v1::TaskState::TaskFinished, _)
            | (_, None | Some(Reason::CommandExecutorFailed)) => Some(Start::Started),
            (_, Some(reason)) => Some(Start::Failed(reason)),
        }
    }

    fn write(self, draft: Draft) {
        match self {
            Start::Started => drop(draft),
            Start::Refused => draft.refuse(),
            Start::Failed(reason) => draft.fail(reason.as_str_name()),
        }
    }
}

/// The task of a `tepui run` whose entry waits for its start.
#[derive(Debug)]
struct PendingRun {
    task: String,
    has_foreign_volume: bool,
    sender: oneshot::Sender<Start>,
}

/// What the entries of a scheduler's calls need from its subscription.
#[derive(Debug, Default)]
struct Subscriber {
    principal: Option<String>,
    /// The paths of the framework's roles.
    paths: BTreeSet<Path>,
    /// Whether it is the framework of a `tepui run`.
    is_run: bool,
    pending_run: Mutex<Option<PendingRun>>,
}

impl Subscriber {
    /// The paths of a launch. The scheduler chooses those of its tasks, so its roles replace any that it may not edit.
    fn paths_of_launch(&self, mut paths: BTreeSet<Path>, may_edit: &dyn Fn(&Path) -> bool) -> BTreeSet<Path> {
        let count = paths.len();
        paths.retain(|path| !path.is_root() && may_edit(path));
        if paths.len() < count {
            paths.extend(self.paths.iter().cloned());
        }
        paths
    }

    /// The paths of any other call, which may be about a task.
    fn paths_of_call(&self, caller: &Caller, task: Option<&str>) -> BTreeSet<Path> {
        if caller.subject().is_server() {
            // The cluster's own Marathon derives the ids of tasks from their apps.
            let instance = task.and_then(api::InstanceId::of_task);
            return instance.iter().map(|instance| Path::of(instance.app.as_str())).collect();
        }
        // With several roles it is unknown which one the call concerns.
        if self.paths.len() == 1 { self.paths.clone() } else { BTreeSet::new() }
    }

    /// For a `tepui run`, returns the receiver of a task's result.
    fn await_start(&self, task: &v1::TaskInfo, caller: &Caller) -> Option<oneshot::Receiver<Start>> {
        if !self.is_run {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        *lock(&self.pending_run) = Some(PendingRun {
            task: task.task_id.value.clone(),
            has_foreign_volume: has_foreign_volume(task, caller),
            sender,
        });
        Some(receiver)
    }

    /// Passes a task's result to the entry that waits for it. Returns it if it needs a separate entry instead.
    fn report_start(&self, status: &v1::TaskStatus) -> Option<Start> {
        let mut start = Start::of(status)?;
        let run = lock(&self.pending_run).take_if(|run| run.task == status.task_id.value);
        // The agent reports a volume of another path as invalid, although it is a matter of permission.
        if start == Start::Failed(Reason::TaskInvalid)
            && run.as_ref().is_some_and(|run| run.has_foreign_volume)
        {
            start = Start::Refused;
        }
        let needs_entry = match run {
            Some(run) => run.sender.send(start).is_err() && start != Start::Started,
            None => start == Start::Refused,
        };
        needs_entry.then_some(start)
    }
}

/// The subscribed schedulers. Each lives as long as its event stream.
#[derive(Debug, Default)]
pub struct Subscribers(Mutex<BTreeMap<FrameworkId, Weak<Subscriber>>>);

impl Subscribers {
    fn add(&self, framework: &FrameworkId, subscriber: &Arc<Subscriber>) {
        let mut subscribers = lock(&self.0);
        subscribers.retain(|_, other| other.strong_count() > 0);
        subscribers.insert(framework.clone(), Arc::downgrade(subscriber));
    }

    /// The subscription of a framework, if this client has made it.
    fn find(&self, framework: &FrameworkId, caller: &Caller) -> Option<Arc<Subscriber>> {
        let subscriber = lock(&self.0).get(framework)?.upgrade();
        subscriber.filter(|subscriber| subscriber.principal == caller.principal)
    }
}

/// Writes the entries for decisions that a scheduler gets as events: about its subscription, and refused launches.
#[derive(Debug)]
pub struct SubscriptionAudit {
    log: AuditLog,
    caller: Caller,
    name: String,
    subscriber: Arc<Subscriber>,
    subscribers: Arc<Subscribers>,
}

impl SubscriptionAudit {
    pub fn new(api: &Api, caller: &Caller, info: &v1::FrameworkInfo) -> SubscriptionAudit {
        // The request itself gets no entry: `observe` writes one when the decision arrives.
        audit::set_is_change(false);
        let subscriber = Subscriber {
            principal: caller.principal.clone(),
            paths: role_paths(info, caller.principal.as_deref()),
            is_run: info.name.starts_with(RUN_FRAMEWORK_PREFIX),
            pending_run: Mutex::default(),
        };
        SubscriptionAudit {
            log: api.audit.clone(),
            caller: caller.clone(),
            name: info.name.clone(),
            subscriber: Arc::new(subscriber),
            subscribers: api.subscribers.clone(),
        }
    }

    /// Writes an entry if the event confirms or refuses the subscription, or tells that a launch was refused.
    pub fn observe(&self, event: &SchedulerEvent) {
        let subscription = |names: &[&str]| {
            let paths = &self.subscriber.paths;
            let draft = self.log.begin(&self.caller, "SUBSCRIBE", names);
            draft.with_summary(summarize("register a framework at", paths)).with_paths(paths.clone())
        };
        match event {
            SchedulerEvent::Subscribed { framework } => {
                self.subscribers.add(framework, &self.subscriber);
                // Dropping a draft writes its entry.
                drop(subscription(&[framework.as_str(), &self.name]));
            }
            SchedulerEvent::Error(SubscriptionError::Unauthorized(_)) => subscription(&[&self.name]).refuse(),
            SchedulerEvent::Update(status, _) => {
                if let Some(start) = self.subscriber.report_start(status) {
                    start.write(self.begin_launch(&status.task_id.value));
                }
            }
            _ => {}
        }
    }

    fn begin_launch(&self, task: &str) -> Draft {
        let mut paths = self.subscriber.paths_of_call(&self.caller, Some(task));
        if paths.is_empty() && !self.caller.subject().is_server() {
            paths.clone_from(&self.subscriber.paths);
        }
        let draft = self.log.begin(&self.caller, "LAUNCH", [task]);
        draft.with_summary(summarize("launch a task at", &paths)).with_paths(paths)
    }
}

#[cfg(test)]
mod tests {
    use model::named_volumes::NamedVolume;
    use security::access::PATH_LABEL;

    use super::*;

    /// A task at `/shop` that mounts a named volume.
    fn task(volume: &str) -> v1::TaskInfo {
        let mount = NamedVolume::new(volume).unwrap().to_wire("/data", v1::volume::Mode::Rw);
        let label = v1::Label { key: PATH_LABEL.to_owned(), value: Some("/shop".to_owned()) };
        v1::TaskInfo {
            task_id: v1::TaskId { value: "t1".to_owned() },
            labels: Some(v1::Labels { labels: vec![label] }),
            container: Some(v1::ContainerInfo { volumes: vec![mount], ..Default::default() }),
            ..Default::default()
        }
    }

    fn run_in_shop() -> Subscriber {
        Subscriber { paths: [Path::of("shop")].into(), is_run: true, ..Subscriber::default() }
    }

    fn status(state: v1::TaskState, reason: Option<Reason>) -> v1::TaskStatus {
        let mut status = v1::TaskStatus { reason: reason.map(Into::into), ..Default::default() };
        status.task_id.value = "t1".to_owned();
        status.set_state(state);
        status
    }

    #[test]
    fn label_of_a_task_cannot_move_its_entry_to_another_team() {
        let may_edit = |path: &Path| Path::of("shop").covers(path);
        for (label, expected) in [("/shop/web", "/shop/web"), ("/blog/web", "/shop"), ("..", "/shop")] {
            let paths = run_in_shop().paths_of_launch([Path::of(label)].into(), &may_edit);
            assert_eq!(paths, BTreeSet::from([Path::of(expected)]), "{label}");
        }
    }

    #[test]
    fn entry_of_a_run_gets_the_result_of_its_start() {
        let launch_failed = Reason::ContainerLaunchFailed;
        for (state, reason, expected) in [
            (v1::TaskState::TaskError, Some(Reason::TaskUnauthorized), Start::Refused),
            (v1::TaskState::TaskFailed, Some(launch_failed), Start::Failed(launch_failed)),
            (v1::TaskState::TaskFailed, None, Start::Started),
            (v1::TaskState::TaskRunning, None, Start::Started),
        ] {
            let subscriber = run_in_shop();
            let mut start = subscriber.await_start(&task("data"), &Caller::default()).unwrap();
            assert_eq!(subscriber.report_start(&status(v1::TaskState::TaskStarting, None)), None);
            assert_eq!(subscriber.report_start(&status(state, reason)), None);
            assert_eq!(start.try_recv(), Ok(expected));
        }
    }

    #[test]
    fn run_with_a_volume_of_another_path_is_refused() {
        let invalid = Start::Failed(Reason::TaskInvalid);
        for (volume, expected) in [("blog/data", Start::Refused), ("shop/data", invalid), ("data", invalid)] {
            let subscriber = run_in_shop();
            let mut start = subscriber.await_start(&task(volume), &Caller::default()).unwrap();
            subscriber.report_start(&status(v1::TaskState::TaskError, Some(Reason::TaskInvalid)));
            assert_eq!(start.try_recv(), Ok(expected), "{volume}");
        }
    }

    #[test]
    fn late_failure_of_a_run_gets_a_separate_entry() {
        let subscriber = run_in_shop();
        drop(subscriber.await_start(&task("data"), &Caller::default()));
        let failure = status(v1::TaskState::TaskFailed, Some(Reason::ContainerLaunchFailed));
        assert_eq!(subscriber.report_start(&failure), Some(Start::Failed(Reason::ContainerLaunchFailed)));
    }
}

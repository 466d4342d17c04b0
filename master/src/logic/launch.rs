//! LAUNCH and LAUNCH_GROUP: validates tasks, adds them and their executor to the tables, and sends them to their agent.

use std::sync::Arc;

use model::docker::{resolve_network, resolve_volume_driver};
use model::{AgentId, FrameworkId, Resources, TaskState, cluster_images};
use security::access::Path;
use wire::link;
use wire::link::from_master::Body;
use wire::v1;
use wire::v1::offer::operation::LaunchGroup;
use wire::v1::task_status::Reason;

use super::accept::fail_task;
use super::claims;
use super::ids::LaunchId;
use super::permissions::check_launch;
use super::policies::{self, Workload};
use super::replicas::{self, ReplicaLaunch};
use super::secrets::Resolver;
use super::state::State;
use super::status::StatusUpdate;
use super::tables::{Executor, ExecutorKey, Framework, LaunchKey, Offer, Task, TaskKey};
use super::validate::{self, LaunchContext, LaunchExecutor};
use super::volumes;
use super::watch::OperatorEvent;

/// A launch into an executor of the framework, validated.
struct ExecutorLaunch {
    info: v1::ExecutorInfo,
    executor: LaunchExecutor,
    /// The tasks with their resources.
    tasks: Vec<(v1::TaskInfo, Resources)>,
    /// Whether the tasks are a group.
    group: bool,
}

/// Launches a task of a LAUNCH with resources of `offer`.
pub(super) fn task(state: &mut State, framework: &FrameworkId, offer: &mut Offer, mut info: v1::TaskInfo) {
    let (Some(row), Some(agent)) = (state.frameworks.get(framework), state.agents.get(&offer.agent)) else {
        return;
    };
    if let Some(executor) = &mut info.executor {
        // Mesos: only LAUNCH_GROUP requires that schedulers set this field.
        executor.framework_id.get_or_insert_with(|| framework.into());
    }

    replicas::remove_root_labels(&mut info);
    let mut context = LaunchContext { state, framework: row, agent: &agent.facts, offer };
    let replica = ReplicaLaunch::read(context, &info);
    if let Some(replica) = &replica {
        if let Err(update) = replica.check_room(&info) {
            return fail_task(state, framework, &info, update);
        }
        context.offer = &replica.offer;
    }

    let (resources, executor) = match admit_task(context, &mut info) {
        Ok(admitted) => admitted,
        Err(update) => return fail_task(state, framework, &info, update),
    };
    let demands = match volumes::check_launch(context, std::slice::from_ref(&info)) {
        Ok(demands) => demands,
        Err(update) => return fail_task(state, framework, &info, update),
    };

    let row = row.clone();
    demands.iter().for_each(|demand| volumes::bind(state, &offer.agent, demand, &mut info));
    volumes::on_launched(state, &row, offer, std::slice::from_ref(&info), &demands);
    match &replica {
        Some(replica) => replica.bind(state, offer, &mut info, &resources),
        None => replicas::on_plain_launch(state, &row, &offer.role, &info),
    }

    if let (Some(executor), Some(executor_info)) = (executor, info.executor.clone()) {
        let tasks = vec![(info, resources)];
        let launch = ExecutorLaunch { info: executor_info, executor, tasks, group: false };
        return into_executor(state, &row, offer, launch);
    }

    // A task without an executor is sent by itself.
    let launch = LaunchId::random(&mut state.generators.uuids);
    take(offer, &resources);
    complete(&mut info, &resources);
    let task = new_task(&row, &info, launch, resources);

    let message = link::RunTask {
        framework: Some((*row.info).clone()),
        task: Some(info),
        launch_id: launch.to_string(),
    };
    state.send_to_agent(&task.row.agent, message);
    let key = task.row.key();
    add(state, task);
    if let Some(replica) = replica {
        replica.finish(state, &key);
    }
}

/// Launches a task group with resources of `offer`, or none of its tasks.
pub(super) fn group(state: &mut State, framework: &FrameworkId, offer: &mut Offer, mut launch: LaunchGroup) {
    let (Some(row), Some(agent)) = (state.frameworks.get(framework), state.agents.get(&offer.agent)) else {
        return;
    };
    if launch.task_group.tasks.is_empty() {
        tracing::warn!(framework_id = %framework, "LAUNCH_GROUP without tasks ignored");
        return;
    }

    for task in &mut launch.task_group.tasks {
        task.executor.get_or_insert_with(|| launch.executor.clone());
        replicas::remove_root_labels(task);
    }
    let context = LaunchContext { state, framework: row, agent: &agent.facts, offer };
    let (resources, executor) = match admit_group(context, &mut launch) {
        Ok(admitted) => admitted,
        Err(update) => return fail_group(state, framework, &launch, &update),
    };
    let demands = match volumes::check_launch(context, &launch.task_group.tasks) {
        Ok(demands) => demands,
        Err(update) => return fail_group(state, framework, &launch, &update),
    };

    let row = row.clone();
    for (task, demand) in launch.task_group.tasks.iter_mut().zip(&demands) {
        volumes::bind(state, &offer.agent, demand, task);
    }
    volumes::on_launched(state, &row, offer, &launch.task_group.tasks, &demands);

    let tasks = launch.task_group.tasks.into_iter().zip(resources).collect();
    let launch = ExecutorLaunch { info: launch.executor, executor, tasks, group: true };
    into_executor(state, &row, offer, launch);
}

/// Fails all tasks of a refused group with the same status.
fn fail_group(state: &mut State, framework: &FrameworkId, launch: &LaunchGroup, update: &StatusUpdate) {
    for info in &launch.task_group.tasks {
        fail_task(state, framework, info, update.clone());
    }
}

/// Authorizes and validates a task, and resolves its secrets. The error is the task's status.
fn admit_task(
    context: LaunchContext<'_>,
    info: &mut v1::TaskInfo,
) -> Result<(Resources, Option<LaunchExecutor>), StatusUpdate> {
    let framework = &context.framework.id;
    let invalid = |task: &v1::TaskId, why: String| {
        tracing::info!(framework_id = %framework, task = %task.value.escape_default(), "task refused: {why}");
        StatusUpdate::new(TaskState::Error, Reason::TaskInvalid, why)
    };

    let executor = info.executor.iter_mut().map(|executor| (&mut executor.container, &executor.resources));
    for (container, resources) in std::iter::once((&mut info.container, &info.resources)).chain(executor) {
        let Some(container) = container else { continue };
        resolve_network(container, |name| has_network(context, name))
            .map_err(|why| invalid(&info.task_id, why.to_string()))?;
        resolve_volume_driver(container, resources).map_err(|why| {
            invalid(&info.task_id, format!("The task's docker.volume_driver can't be used: {why}"))
        })?;
    }

    let workload = Workload { context, executor: info.executor.as_ref(), tasks: std::slice::from_ref(info) };
    authorize(&workload).map_err(|why| {
        tracing::info!(framework_id = %framework, "task refused: {}", why.escape_debug());
        StatusUpdate::new(TaskState::Error, Reason::TaskUnauthorized, why)
    })?;
    let validated = validate::task(context, info).map_err(|why| invalid(&info.task_id, why))?;
    resolve_secrets(context, std::slice::from_mut(info)).map(|()| validated)
}

/// Whether the agent of a launch has an overlay or CNI network with this name.
fn has_network(context: LaunchContext<'_>, name: &str) -> bool {
    let networks = &context.state.networks;
    let needs = networks.needs.get(&context.agent.id);
    networks.table.contains_key(name)
        || needs.is_some_and(|needs| needs.cni_networks().iter().any(|cni| cni == name))
}

/// Like [`admit_task`], for a group. The error is the status of all its tasks.
fn admit_group(
    context: LaunchContext<'_>,
    launch: &mut LaunchGroup,
) -> Result<(Vec<Resources>, LaunchExecutor), StatusUpdate> {
    let refuse = |reason, why| {
        tracing::info!(framework_id = %context.framework.id, "task group refused: {why}");
        StatusUpdate::new(TaskState::Error, reason, why)
    };
    let workload = Workload { context, executor: Some(&launch.executor), tasks: &launch.task_group.tasks };
    authorize(&workload).map_err(|why| refuse(Reason::TaskGroupUnauthorized, why))?;
    let validated = validate::group(context, launch).map_err(|why| refuse(Reason::TaskGroupInvalid, why))?;
    resolve_secrets(context, &mut launch.task_group.tasks).map(|()| validated)
}

/// Checks permissions, workload policies and claims.
fn authorize(workload: &Workload<'_>) -> Result<(), String> {
    workload.tasks.iter().try_for_each(|task| check_launch(workload.context, task))?;
    policies::check_launch(workload)?;
    check_images(workload)?;
    workload.tasks.iter().try_for_each(|task| claims::check_launch(workload.context, task))?;
    workload.tasks.iter().try_for_each(|task| super::services::check_launch(workload.context, task))
}

/// Checks images from the cluster's own registry: the task's path must be allowed to use them.
fn check_images(workload: &Workload<'_>) -> Result<(), String> {
    let executor_container = workload.executor.and_then(|executor| executor.container.as_ref());
    for task in workload.tasks {
        for image in task.container.iter().chain(executor_container).flat_map(cluster_images::used_by) {
            cluster_images::check_use(image, workload.context.path_of(task).as_str())?;
        }
    }
    Ok(())
}

/// Resolves the tasks' references to secrets in place, each at its task's path. The error is the status of a refusal.
fn resolve_secrets(context: LaunchContext<'_>, tasks: &mut [v1::TaskInfo]) -> Result<(), StatusUpdate> {
    let mut resolver = Resolver::new(&context.state.secrets, &context.state.policy.grants);
    let resolved = tasks.iter_mut().try_for_each(|task| resolver.resolve(task, context.path_of(task)));
    Resolver::label_group(tasks);
    resolved.inspect_err(|update| tracing::info!("task refused: {}", update.message))
}

/// Sends tasks to an executor, which the agent starts first if it doesn't run yet.
fn into_executor(state: &mut State, framework: &Framework, offer: &mut Offer, launch: ExecutorLaunch) {
    let ExecutorLaunch { mut info, executor: LaunchExecutor { resources, is_new }, tasks, group } = launch;
    info.resources = resources.to_wire();
    if is_new {
        take(offer, &resources);
        let key = ExecutorKey::new(&framework.id, &offer.agent, &info.executor_id);
        let launched_over = state.agents.link_of(&offer.agent);
        let labels = tasks.first().and_then(|(task, _)| task.labels.as_ref());
        // The executor belongs to the path of its first task.
        let path = Some(Path::of_task(labels, offer.role.as_str(), framework.info.principal.as_deref()));
        state.add_executor(key, Executor { launched_over, path, ..Executor::new(info.clone(), resources) });
    }

    let mut rows = Vec::new();
    let mut infos = Vec::new();
    let mut launch_ids = Vec::new();
    for (mut task, resources) in tasks {
        let launch = LaunchId::random(&mut state.generators.uuids);
        take(offer, &resources);
        complete(&mut task, &resources);
        task.executor = Some(info.clone());
        rows.push(new_task(framework, &task, launch, resources));
        launch_ids.push(launch.to_string());
        infos.push(task);
    }

    let message = link::RunTasks {
        framework: Some((*framework.info).clone()),
        executor: Some(info),
        new_executor: is_new,
        tasks: infos,
        launch_ids,
        group,
    };
    state.send_to_agent(&offer.agent, Body::RunTasks(Box::new(message)));
    rows.into_iter().for_each(|task| add(state, task));
}

/// Takes resources out of an offer. A shared volume stays there for further tasks.
fn take(offer: &mut Offer, resources: &Resources) {
    if resources.iter().any(|resource| resource.kind.shared) {
        offer.resources.subtract_up_to(&resources.filter(|resource| !resource.kind.shared));
    } else {
        offer.resources.subtract_up_to(resources);
    }
}

/// Fills in optional fields: the role of the resources and the type of a health check.
fn complete(info: &mut v1::TaskInfo, resources: &Resources) {
    info.resources = resources.to_wire();
    if let Some(check) = &mut info.health_check {
        check.r#type = validate::implied_type(check).map(Into::into);
    }
}

/// Adds a launched task to the table, and publishes TASK_ADDED.
fn add(state: &mut State, task: NewTask) {
    let key = task.row.key();
    state.add_task(task.row);
    state.publish(|state| {
        let mut row = state.tasks.get(&key)?.clone();
        if !task.names_user {
            // Mesos: the event omits a user that the task inherits from its framework.
            Arc::make_mut(&mut Arc::make_mut(&mut row).info).user = None;
        }
        Some(OperatorEvent::TaskAdded(row))
    });
}

struct NewTask {
    row: Task,
    /// Whether its command or executor names a user.
    names_user: bool,
}

/// Builds the master's row of a launched task, with its secrets redacted.
fn new_task(framework: &Framework, info: &v1::TaskInfo, launch: LaunchId, resources: Resources) -> NewTask {
    let executor = info.executor.as_ref();
    let commands = [info.command.as_ref(), executor.and_then(|executor| executor.command.as_ref())];
    let user = commands.into_iter().flatten().find_map(|command| command.user.as_deref());

    let mut message = v1::Task {
        name: info.name.clone(),
        executor_id: executor.map(|executor| executor.executor_id.clone()),
        labels: info.labels.clone(),
        discovery: info.discovery.clone().map(Box::new),
        container: info.container.clone().map(Box::new),
        health_check: info.health_check.clone().map(Box::new),
        kill_policy: info.kill_policy,
        user: Some(model::user::of_task(user, &framework.info.user).to_owned()),
        limits: info.limits.clone(),
        ..Default::default()
    };
    // Only the master's copy, for display: the agent gets the original task with its secrets.
    model::secrets::redact_task(&mut message);

    let is_withheld = super::endpoints::has_readiness_gate(&message);
    let launch = LaunchKey { task: TaskKey::new(&framework.id, &info.task_id), id: Some(launch) };
    let row = Task::new(launch, AgentId::from(&info.agent_id), message.into(), resources);
    NewTask { row: Task { is_withheld, ..row }, names_user: user.is_some() }
}

//! Validation of task groups. The errors are Mesos' messages; one of them refuses the whole group.

use std::collections::BTreeSet;

use model::Resources;
use wire::v1;
use wire::v1::container_info::Type as ContainerType;
use wire::v1::executor_info::Type;
use wire::v1::health_check::Type as HealthCheckType;
use wire::v1::offer::operation::LaunchGroup;

use super::{LaunchContext, LaunchExecutor, checks, container, enough, executor, fields};
use crate::allocator::{MIN_CPUS, MIN_MEM};
use crate::logic::tables::Task;

/// Validates a LAUNCH_GROUP. Returns the resources of each task, allocated to the role, and the executor.
pub(in crate::logic) fn group(
    context: LaunchContext<'_>,
    launch: &LaunchGroup,
) -> Result<(Vec<Resources>, LaunchExecutor), String> {
    let mut task_resources = Vec::new();
    let mut ids = BTreeSet::new();
    for task in &launch.task_group.tasks {
        let resources = member(context, task).and_then(|resources| {
            let is_new = ids.insert(&task.task_id.value);
            if is_new { Ok(resources) } else { Err("Task has duplicate ID in its group".to_owned()) }
        });
        let id = task.task_id.value.escape_default();
        task_resources.push(resources.map_err(|why| format!("Task '{id}' is invalid: {why}"))?);
    }

    let info = &launch.executor;
    let validated_executor = executor::common(context, info)?;
    match info.r#type() {
        _ if info.r#type.is_none() => return Err("'ExecutorInfo.type' must be set".to_owned()),
        Type::Unknown => return Err("Unknown executor type".to_owned()),
        Type::Default | Type::Custom => {}
    }
    if info.container.as_ref().is_some_and(|container| container.r#type() == ContainerType::Docker) {
        return Err("Docker ContainerInfo is not supported on the executor".to_owned());
    }
    same_executor(launch)?;
    minimum(info, &validated_executor.resources)?;

    // The resources of a running executor are not taken from the offer again.
    let parts =
        task_resources.iter().chain(validated_executor.is_new.then_some(&validated_executor.resources));
    let required_by = "required by task group and its executor are";
    enough(&parts.collect::<Vec<_>>(), &context.offer.resources, required_by)?;

    executor::own_cgroups(info)?;
    let running = if validated_executor.is_new { Vec::new() } else { tasks_in(context, info) };
    same_cgroups(launch, &running)?;
    Ok((task_resources, validated_executor))
}

/// Validates a task of a group. Returns its resources.
fn member(context: LaunchContext<'_>, info: &v1::TaskInfo) -> Result<Resources, String> {
    let resources = fields(context, info)?;
    if let Some(container) = &info.container {
        let kind = info.health_check.as_ref().and_then(checks::implied_type);
        let needs_network = matches!(kind, Some(HealthCheckType::Http | HealthCheckType::Tcp));
        if needs_network && !container.network_infos.is_empty() {
            let text = "HTTP and TCP health checks are not supported for nested containers not joining parent's \
                        network";
            return Err(text.to_owned());
        }
        if container.r#type() == ContainerType::Docker {
            return Err("Docker ContainerInfo is not supported on the task".to_owned());
        }
    }
    if !info.limits.is_empty() && container::shares_cgroups(info.container.as_ref()) {
        let text = "Resource limits may only be set for tasks within a task group when the 'share_cgroups' field is \
                    set to 'false'.";
        return Err(text.to_owned());
    }
    Ok(resources)
}

/// Checks that tasks which name an executor name that of the group.
fn same_executor(launch: &LaunchGroup) -> Result<(), String> {
    let group = &launch.executor;
    let differs = |info: &v1::ExecutorInfo| {
        executor::different_field(info, group).is_some() || info.resources != group.resources
    };
    match launch.task_group.tasks.iter().find(|task| task.executor.as_ref().is_some_and(differs)) {
        Some(task) => Err(format!(
            "The `ExecutorInfo` of task '{}' is different from executor '{}'",
            task.task_id.value, group.executor_id.value
        )),
        None => Ok(()),
    }
}

/// Checks the minimum resources of a group's executor.
fn minimum(info: &v1::ExecutorInfo, resources: &Resources) -> Result<(), String> {
    let id = &info.executor_id.value;
    let has = |name: &str| resources.iter().any(|resource| &*resource.name == name);
    for (label, name, unit, min) in [("CPUs", "cpus", "", MIN_CPUS), ("memory", "mem", "MB", MIN_MEM)] {
        let amount = resources.scalar(name);
        if amount < min {
            let amount = if has(name) { format!("{amount}{unit}") } else { "None".to_owned() };
            return Err(format!(
                "Executor '{id}' uses less {label} ({amount}) than the minimum required ({min}{unit})"
            ));
        }
    }
    if has("disk") { Ok(()) } else { Err(format!("Executor '{id}' uses no disk")) }
}

/// The tasks of a running executor.
pub(in crate::logic) fn tasks_in<'a>(
    context: LaunchContext<'a>,
    executor: &v1::ExecutorInfo,
) -> Vec<&'a Task> {
    let framework = executor.framework_id.as_ref().map(|id| id.value.as_str());
    let tasks = context.state.tasks.on(&context.agent.id).map(|task| &**task);
    let tasks = tasks.filter(|task| Some(task.framework.as_str()) == framework);
    tasks.filter(|task| task.info.executor_id.as_ref() == Some(&executor.executor_id)).collect()
}

/// Checks that all tasks of an executor share its cgroups, or none.
fn same_cgroups(launch: &LaunchGroup, running: &[&Task]) -> Result<(), String> {
    let new = launch.task_group.tasks.iter().map(|task| container::shares_cgroups(task.container.as_ref()));
    let running = running.iter().map(|task| container::shares_cgroups(task.info.container.as_deref()));
    if new.chain(running).collect::<BTreeSet<bool>>().len() < 2 {
        return Ok(());
    }
    let text = "If set, the value of 'share_cgroups' must be the same for all tasks in each task group and under a \
                single executor";
    Err(text.to_owned())
}

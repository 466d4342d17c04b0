//! Validation of executors that frameworks bring. The errors are Mesos' messages.

use model::{ExecutorId, FrameworkId, Resources};
use wire::v1;
use wire::v1::container_info::Type as ContainerType;
use wire::v1::executor_info::Type;

use super::{LaunchContext, LaunchExecutor, container, environment, networks, resources};
use crate::logic::tables::{Executor, ExecutorKey, Framework};

/// Validates the executor of a task in a LAUNCH.
pub(super) fn of_task(context: LaunchContext<'_>, info: &v1::ExecutorInfo) -> Result<LaunchExecutor, String> {
    let executor = common(context, info)?;
    if info.r#type.is_some() && info.r#type() != Type::Custom {
        return Err("'ExecutorInfo.type' must be 'CUSTOM'".to_owned());
    }
    if info.command.is_none() {
        return Err("'ExecutorInfo.command' must be set".to_owned());
    }
    own_cgroups(info)?;
    Ok(executor)
}

/// Validates what the executors of tasks and of task groups have in common.
pub(super) fn common(context: LaunchContext<'_>, info: &v1::ExecutorInfo) -> Result<LaunchExecutor, String> {
    let LaunchContext { state, framework, agent, offer } = context;
    kind(info)?;
    let id = ExecutorId::from(&info.executor_id);
    id.check().map_err(|bad| bad.to_string())?;
    if info.shutdown_grace_period.is_some_and(|period| period.nanoseconds < 0) {
        return Err("ExecutorInfo's 'shutdown_grace_period' must be non-negative".to_owned());
    }
    if let Some(command) = &info.command {
        environment(command.environment.as_ref())
            .map_err(|why| format!("Executor's `CommandInfo` is invalid: {why}"))?;
    }
    if let Some(container) = &info.container {
        container::check(container).map_err(|why| format!("Executor's `ContainerInfo` is invalid: {why}"))?;
    }
    networks::check(state, agent, info.container.as_ref())?;
    owner(framework, info)?;

    let resources = resources("Executor", &info.resources, &offer.role)?;
    if resources.iter().any(|resource| resource.kind.shared) {
        return Err("Executor resources should not contain any shared resources".to_owned());
    }

    // An executor that already runs must be described exactly as before.
    let running = state.executors.get(&ExecutorKey::new(&framework.id, &agent.id, id));
    let Some(running) = running else { return Ok(LaunchExecutor { resources, is_new: true }) };
    let field = if running.resources == resources {
        // The stored executor is redacted, so the new one is redacted too before they are compared.
        different_field(&running.info, &Executor::new(info.clone(), Resources::none()).info)
    } else {
        Some("resources")
    };
    match field {
        Some(field) => Err(format!(
            "ExecutorInfo is not compatible with existing ExecutorInfo with same ExecutorID: its '{field}' differs"
        )),
        None => Ok(LaunchExecutor { resources, is_new: false }),
    }
}

/// Checks the rules of an executor's type. Mesos: an unknown type, also a missing one, has none.
fn kind(info: &v1::ExecutorInfo) -> Result<(), String> {
    let wrong = |text: &str| Err(text.to_owned());
    match (info.r#type(), &info.container) {
        (Type::Default, _) if info.command.is_some() => {
            wrong("'ExecutorInfo.command' must not be set for 'DEFAULT' executor")
        }
        (Type::Default, Some(container)) if container.r#type() != ContainerType::Mesos => {
            wrong("'ExecutorInfo.container.type' must be 'MESOS' for 'DEFAULT' executor")
        }
        (Type::Default, Some(container)) if container.mesos.as_ref().is_some_and(|m| m.image.is_some()) => {
            wrong("'ExecutorInfo.container.mesos.image' must not be set for 'DEFAULT' executor")
        }
        (Type::Custom, _) if info.command.is_none() => {
            wrong("'ExecutorInfo.command' must be set for 'CUSTOM' executor")
        }
        _ => Ok(()),
    }
}

/// Requires that an executor has the id of the framework that launches it.
fn owner(framework: &Framework, info: &v1::ExecutorInfo) -> Result<(), String> {
    let framework_id = info.framework_id.as_ref().map(FrameworkId::from);
    match framework_id {
        None => Err("'ExecutorInfo.framework_id' must be set".to_owned()),
        Some(framework_id) if framework_id != framework.id => Err(format!(
            "ExecutorInfo has an invalid FrameworkID (Actual: {} vs Expected: {})",
            framework_id.as_str().escape_default(),
            framework.id
        )),
        Some(_) => Ok(()),
    }
}

/// Checks that an executor doesn't ask for the cgroups of another container.
pub(super) fn own_cgroups(info: &v1::ExecutorInfo) -> Result<(), String> {
    let linux = info.container.as_ref().and_then(|container| container.linux_info.as_ref());
    match linux.and_then(|linux| linux.share_cgroups) {
        Some(true) => {
            Err("The 'share_cgroups' field cannot be set to 'true' on executor containers".to_owned())
        }
        _ => Ok(()),
    }
}

/// The first field in which two executors differ, apart from their resources; none if they are compatible. Mesos:
/// labels and grace periods may differ.
pub(super) fn different_field(a: &v1::ExecutorInfo, b: &v1::ExecutorInfo) -> Option<&'static str> {
    let fields = [
        ("executor_id", a.executor_id == b.executor_id),
        ("framework_id", a.framework_id == b.framework_id),
        ("type", a.r#type == b.r#type),
        ("command", a.command == b.command),
        ("container", a.container == b.container),
        ("name", a.name() == b.name()),
        ("source", a.source() == b.source()),
        ("data", a.data == b.data),
        ("discovery", a.discovery == b.discovery),
    ];
    fields.into_iter().find(|(_, same)| !same).map(|(name, _)| name)
}

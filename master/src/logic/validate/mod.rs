//! Validation of tasks before their launch: Mesos' rules, with Mesos' messages.

mod checks;
mod container;
mod executor;
mod group;
mod limits;
mod networks;

use std::collections::BTreeSet;

use model::resources::Resource;
use model::{Resources, Role, TaskId};
use security::access::Path;
use wire::v1;

use super::state::State;
use super::tables::{AgentFacts, Framework, Offer, TaskKey};

pub(super) use checks::implied_type;
pub(super) use group::{group, tasks_in};

/// The framework, agent and offer of a launch, and the state against which it is checked.
#[derive(Clone, Copy)]
pub(super) struct LaunchContext<'a> {
    pub(super) state: &'a State,
    pub(super) framework: &'a Framework,
    pub(super) agent: &'a AgentFacts,
    pub(super) offer: &'a Offer,
}

impl LaunchContext<'_> {
    /// The path of a task, which determines its permissions and workload policy.
    pub(super) fn path_of(self, task: &v1::TaskInfo) -> Path {
        Path::of_task(
            task.labels.as_ref(),
            self.offer.role.as_str(),
            self.framework.info.principal.as_deref(),
        )
    }
}

/// An executor that a valid launch uses.
#[derive(Debug)]
pub(super) struct LaunchExecutor {
    /// Its own resources, allocated to the role of the offers.
    pub(super) resources: Resources,
    /// Whether the launch starts it.
    pub(super) is_new: bool,
}

/// Validates a task of a LAUNCH. Returns its resources, allocated to the role, and its executor if it
/// isn't a command task. The error is the message of the TASK_ERROR.
pub(super) fn task(
    context: LaunchContext<'_>,
    info: &v1::TaskInfo,
) -> Result<(Resources, Option<LaunchExecutor>), String> {
    let resources = fields(context, info)?;
    let executor = match (&info.command, &info.executor) {
        (Some(_), None) => None,
        (None, Some(executor)) => Some(executor::of_task(context, executor)?),
        _ => {
            let text = "Task should have at least one (but not both) of CommandInfo or ExecutorInfo present";
            return Err(text.to_owned());
        }
    };
    if !container::shares_cgroups(info.container.as_ref()) {
        return Err("Only tasks in a task group may have 'share_cgroups' set to 'false'".to_owned());
    }

    let required_by = "required by task and its executor is";
    let new_executor_resources =
        executor.iter().filter(|executor| executor.is_new).map(|executor| &executor.resources);
    enough(
        &[&resources].into_iter().chain(new_executor_resources).collect::<Vec<_>>(),
        &context.offer.resources,
        required_by,
    )?;
    Ok((resources, executor))
}

/// Validates the fields of a task that don't concern its executor. Returns its resources.
fn fields(context: LaunchContext<'_>, info: &v1::TaskInfo) -> Result<Resources, String> {
    let LaunchContext { state, framework, agent, offer } = context;
    id(state, framework, &TaskId::from(&info.task_id))?;
    if info.agent_id.value != agent.id.as_str() {
        let requested_agent = info.agent_id.value.escape_default();
        return Err(format!(
            "Task uses invalid agent {requested_agent} while agent {} is expected",
            agent.id
        ));
    }

    let grace_period = info.kill_policy.as_ref().and_then(|policy| policy.grace_period.as_ref());
    not_negative("kill_policy.grace_period", grace_period)?;
    not_negative("max_completion_time", info.max_completion_time.as_ref())?;
    if let Some(check) = &info.check {
        checks::check(check).map_err(|why| format!("Task uses invalid check: {why}"))?;
    }
    if let Some(check) = &info.health_check {
        checks::health_check(check).map_err(|why| format!("Task uses invalid health check: {why}"))?;
    }

    let resources = resources("Task", &info.resources, &offer.role)?;
    if resources.is_empty() {
        return Err("Task uses no resources".to_owned());
    }

    if let Some(command) = &info.command {
        environment(command.environment.as_ref())?;
    }
    if let Some(container) = &info.container {
        container::check(container).map_err(|why| format!("Task's `ContainerInfo` is invalid: {why}"))?;
    }
    networks::check(state, agent, info.container.as_ref())?;
    limits::check(&info.limits, &resources, agent)?;
    Ok(resources)
}

/// Checks that offers have room for all parts of a launch. The message says what requires them.
fn enough(parts: &[&Resources], offered: &Resources, required_by: &str) -> Result<(), String> {
    // Shortcut for a single part, which can't overlap another.
    if let [only] = parts
        && offered.contains(only)
    {
        return Ok(());
    }

    let mut total = Resources::none();
    for part in parts {
        let earlier_parts = total.clone();
        total.add(part);
        let mut rest = total.clone();
        rest.subtract_up_to(part);
        // If adding and subtracting a part loses something, the part overlaps an earlier one, as with a repeated port.
        if !rest.contains(&earlier_parts) {
            let text = part.mesos_text();
            return Err(format!(
                "There are overlapping resources in the task resources and/or executor resources: {text}"
            ));
        }
    }

    if offered.contains(&total.without_copies()) {
        return Ok(());
    }
    // Mesos: the total is in the order of the launch.
    let total = total.iter().map(Resource::mesos_text).collect::<Vec<_>>().join("; ");
    let offered = offered.mesos_text();
    Err(format!("Total resources {total} {required_by} more than available {offered}"))
}

/// Requires a valid task id that no reachable or unreachable task of the framework has.
fn id(state: &State, framework: &Framework, id: &TaskId) -> Result<(), String> {
    id.check().map_err(|bad| format!("Task has an invalid ID: {bad}"))?;
    let key = TaskKey::new(&framework.id, id.clone());
    // Mesos: ids of completed tasks may be reused.
    if state.tasks.contains(&key) {
        return Err(format!("Task has duplicate ID: {id}"));
    }
    if state.tasks.unreachable().contains(&key) {
        return Err(format!("Task reuses the ID of an unreachable task: {id}"));
    }
    Ok(())
}

fn not_negative(name: &str, duration: Option<&v1::DurationInfo>) -> Result<(), String> {
    match duration {
        Some(duration) if duration.nanoseconds < 0 => Err(format!("Task's '{name}' must be non-negative")),
        _ => Ok(()),
    }
}

/// Validates the environment variables of a command.
fn environment(environment: Option<&v1::Environment>) -> Result<(), String> {
    use v1::environment::variable::Type;
    for variable in environment.iter().flat_map(|e| &e.variables) {
        let name = variable.name.escape_default();
        match variable.r#type() {
            Type::Unknown => return Err("Environment variable of type 'UNKNOWN' is not allowed".to_owned()),
            Type::Value if variable.secret.is_some() => {
                return Err(format!(
                    "Environment variable '{name}' of type 'VALUE' must not have a secret set"
                ));
            }
            Type::Value if variable.value.is_none() => {
                return Err(format!("Environment variable '{name}' of type 'VALUE' must have a value set"));
            }
            Type::Value => {}
            Type::Secret if variable.value.is_some() => {
                return Err(format!(
                    "Environment variable '{name}' of type 'SECRET' must not have a value set"
                ));
            }
            Type::Secret => {
                let secret = variable.secret.as_ref().ok_or_else(|| {
                    format!("Environment variable '{name}' of type 'SECRET' must have a secret set")
                })?;
                container::secret(secret).map_err(|why| {
                    format!("Environment variable '{name}' specifies an invalid secret: {why}")
                })?;
                if secret.value.as_ref().is_some_and(|value| value.data.contains(&0)) {
                    return Err(format!(
                        "Environment variable '{name}' specifies a secret containing null bytes, which is not allowed"
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Parses and validates the resources of a task or executor. Resources without a role are allocated to the role of the
/// offers.
fn resources(owner: &str, messages: &[v1::Resource], role: &Role) -> Result<Resources, String> {
    let is_negative =
        |message: &&v1::Resource| message.scalar.as_ref().is_some_and(|scalar| scalar.value < 0.0);
    if let Some(negative) = messages.iter().find(is_negative) {
        // Mesos: same message as for the resources of an operation.
        super::operations::valid_resource(negative)?;
    }

    let invalid = |bad: model::resources::BadResource| format!("{owner} uses invalid resources: {bad}");
    let parsed = messages.iter().map(Resource::from_wire).collect::<Result<Vec<_>, _>>().map_err(invalid)?;
    let mut allocations = parsed.iter().filter_map(|resource| resource.kind.allocated_to.as_ref());
    if let Some(other) = allocations.find(|other| *other != role) {
        return Err(format!(
            "{owner} uses resources allocated to role '{other}', the offers are for '{role}'"
        ));
    }

    distinct_volumes(owner, &parsed)?;
    let disks = parsed.iter().try_for_each(super::operations::disk_info);
    disks.map_err(|why| format!("{owner} uses invalid resources: {why}"))?;

    let used: Resources = parsed.into_iter().map(|resource| resource.allocated_to(Some(role))).collect();
    if used.scalar("gpus").millis() % 1000 != 0 {
        return Err("The 'gpus' resource must be an unsigned integer".to_owned());
    }
    check_uniform(owner, &used)?;
    Ok(used)
}

/// Refuses a mix of revocable and other resources of one name, and of several resource providers.
fn check_uniform(owner: &str, used: &Resources) -> Result<(), String> {
    let revocable: BTreeSet<_> =
        used.iter().filter(|resource| resource.kind.revocable).map(|resource| &resource.name).collect();
    if let Some(mixed) =
        used.iter().find(|resource| !resource.kind.revocable && revocable.contains(&resource.name))
    {
        return Err(format!("{owner} uses both revocable and non-revocable '{}'", mixed.name));
    }
    let providers: BTreeSet<_> = used.iter().map(|resource| &resource.kind.provider).collect();
    if providers.len() > 1 {
        return Err(format!("{owner} uses resources of more than one resource provider"));
    }
    Ok(())
}

/// Requires that no volume is listed twice. `owner` is "Task" or "Executor", for the error.
fn distinct_volumes(owner: &str, resources: &[Resource]) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for resource in resources {
        let volume = resource.kind.disk.as_ref().and_then(|disk| disk.persistence.as_ref());
        if let Some(volume) = volume
            && !seen.insert((resource.reserved_for(), volume.id.clone()))
        {
            return Err(format!("{owner} uses duplicate persistence ID '{}'", volume.id.escape_default()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;

//! Enforces workload policies when tasks are launched. The calls of all schedulers and protocols arrive here.

use api::labels::STACK_FORMAT_LABEL;
use model::networks::wanted;
use model::services::{Publication, STACK_LABEL};
use model::{Resource, Resources, Role};
use security::access::{PATH_LABEL, Path, Restrictions, Rule, Violation};
use wire::v1;
use wire::v1::container_info::docker_info::Network as DockerNetwork;

use super::state::State;
use super::tables::ExecutorKey;
use super::team_limits::check_port_share;
use super::validate::{LaunchContext, tasks_in};

/// One task, or a group of tasks, that a framework launches.
pub(super) struct Workload<'a> {
    pub(super) context: LaunchContext<'a>,
    /// None for a command task.
    pub(super) executor: Option<&'a v1::ExecutorInfo>,
    pub(super) tasks: &'a [v1::TaskInfo],
}

/// Checks a launch. The error is the message of its tasks' status.
pub(super) fn check_launch(workload: &Workload<'_>) -> Result<(), String> {
    let checked = workload.tasks.iter().try_for_each(|task| {
        check_default_role(workload.context, task)?;
        check_deleted_team(workload.context, task)?;
        check_task(workload, task)
    });
    let checked = checked.and_then(|()| check_ports(workload));
    checked.and_then(|()| check_executor(workload)).map_err(|why| format!("Task refused: {why}"))
}

/// Keeps members from running a team's tasks in the role `*`, which no quota covers.
fn check_default_role(context: LaunchContext<'_>, task: &v1::TaskInfo) -> Result<(), String> {
    let LaunchContext { state, framework, offer, .. } = context;
    if offer.role.as_str() != "*" || state.roles.stored.is_empty() {
        return Ok(());
    }
    let team = context.path_of(task).top_level();
    let Ok(role) = Role::new(team.as_str().trim_start_matches('/')) else { return Ok(()) };
    let quota = state.roles.stored.get(&role).and_then(|config| config.quota.as_ref());
    if quota.is_some_and(|quota| !quota.limits.is_empty()) && state.is_team_framework(framework) {
        return Err(format!(
            "the quota of {team} doesn't cover the role *. Use the role {role} or one below it"
        ));
    }
    Ok(())
}

/// Keeps the apps and jobs that a deleted team has left in a scheduler from starting without a policy.
fn check_deleted_team(context: LaunchContext<'_>, task: &v1::TaskInfo) -> Result<(), String> {
    let grants = &context.state.policy.grants;
    if grants.deleted_teams.is_empty() {
        return Ok(());
    }
    let team = Path::of(context.offer.role.as_str()).top_level();
    let path = context.path_of(task);
    // The deletion has removed the team's policies and exemptions, but not those of the whole cluster.
    let has_policy_or_exemption =
        grants.restrictions_at(&path).is_some_and(|restrictions| !restrictions.path.is_root())
            || grants.unrestricted.iter().any(|exempt| !exempt.is_root() && exempt.covers(&path));
    if grants.was_team_deleted(&team) && team.covers(&path) && !has_policy_or_exemption {
        return Err(format!(
            "the team of {team} was deleted. Use another role, or ask an admin to run: tepui team create {}",
            &team.as_str()[1..]
        ));
    }
    Ok(())
}

/// Checks one task against the workload policies: its path labels, role, networks, container, memory and ports.
fn check_task(workload: &Workload<'_>, task: &v1::TaskInfo) -> Result<(), String> {
    let LaunchContext { state, offer, .. } = workload.context;
    let grants = &state.policy.grants;
    if grants.policies.is_empty() {
        return Ok(());
    }

    let path = workload.context.path_of(task);
    check_path_labels(task.labels.as_ref(), &path)?;
    check_path_labels(workload.executor.and_then(|executor| executor.labels.as_ref()), &path)?;

    let role = offer.role.as_str();
    // The task must be below its role's policy. Otherwise a path label would let it use a team's quota and volumes
    // without that team's policy.
    if role != "*"
        && let Some(role_restrictions) = grants.restrictions_at(&Path::of(role))
        && !role_restrictions.path.covers(&path)
    {
        return Err(format!(
            "the role {role} is under the workload policy of {0}, but the task is at {path}. Use another role, or \
             move the task below {0}",
            role_restrictions.path
        ));
    }

    let containers =
        task.container.iter().chain(workload.executor.and_then(|executor| executor.container.as_ref()));
    for interface in containers.flat_map(|container| wanted(Some(container))) {
        grants.check_network(&path, &interface.network).map_err(|why| why.to_string())?;
    }

    let Some(restrictions) = grants.restrictions_at(&path) else { return Ok(()) };
    check_restrictions(restrictions, workload, task)
        .map_err(|why| with_remedy(&why, restrictions, workload, task))
}

/// Checks a task against the policy of its own path.
fn check_restrictions(
    restrictions: Restrictions<'_>,
    workload: &Workload<'_>,
    task: &v1::TaskInfo,
) -> Result<(), String> {
    let LaunchContext { state, offer, .. } = workload.context;
    let path = workload.context.path_of(task);
    let role = offer.role.as_str();
    restrictions.check_role(role).map_err(|why| why.to_string())?;
    let checked = match workload.executor {
        Some(executor) => restrictions.check_group(executor, std::slice::from_ref(task)),
        None => restrictions.check_task(task),
    };
    checked.map_err(|why| why.to_string())?;
    restrictions
        .check_memory(workload.executor, std::slice::from_ref(task))
        .map_err(|why| why.to_string())?;
    check_discovery(restrictions, workload, task).map_err(|why| why.to_string())?;
    for (published, _) in Publication::of_task(task.discovery.as_ref()) {
        check_published_port(state, &path, published.port).map_err(|why| why.to_string())?;
    }

    Ok(())
}

/// Puts the remedy for a stack first. Its scheduler has admitted the definition, so the policy is the newer of the two.
fn with_remedy(
    why: &str,
    restrictions: Restrictions<'_>,
    workload: &Workload<'_>,
    task: &v1::TaskInfo,
) -> String {
    let has_label =
        |key: &str| task.labels.iter().flat_map(|labels| &labels.labels).any(|label| label.key == key);
    if !has_label(STACK_LABEL) {
        return why.to_owned();
    }

    match restrictions.advise_beyond_defaults(task, workload.executor, has_label(STACK_FORMAT_LABEL)) {
        Some(advice) => format!("its stack is older than its workload policy, and {advice}"),
        None => format!("its stack is older than its workload policy, so run `tepui apply` again: {why}"),
    }
}

/// Keeps the servers' moved ports from restricted teams. The policy itself knows only the default ones.
pub(super) fn check_published_port(state: &State, path: &Path, port: u16) -> Result<(), Violation> {
    match state.policy.grants.restrictions_at(path) {
        Some(restrictions) if state.settings.moved_ports.contains(&port) => restrictions
            .require(Rule::HostNetwork, format_args!("the container publishes the reserved port {port}")),
        _ => Ok(()),
    }
}

/// Requires that a launch leaves ports of its agent to other teams.
fn check_ports(workload: &Workload<'_>) -> Result<(), String> {
    let LaunchContext { state, agent, offer, .. } = workload.context;
    let grants = &state.policy.grants;
    if grants.policies.is_empty() {
        return Ok(());
    }
    let Some(task) = workload.tasks.first() else { return Ok(()) };
    let Some(restrictions) = grants.restrictions_at(&workload.context.path_of(task)) else { return Ok(()) };
    let Some(agent) = state.agents.get(&agent.id) else { return Ok(()) };
    let executor_resources = workload.executor.iter().flat_map(|executor| &executor.resources);
    let messages = workload.tasks.iter().flat_map(|task| &task.resources).chain(executor_resources);
    let requested: Resources = messages.filter_map(|message| Resource::from_wire(message).ok()).collect();
    check_port_share(restrictions, agent, &offer.role, &requested.ports()).map_err(|why| why.to_string())
}

/// Requires that the host ports which a task announces are its own. Otherwise the gateway would forward requests to the
/// agent's API or to another team's port.
fn check_discovery(
    restrictions: Restrictions<'_>,
    workload: &Workload<'_>,
    task: &v1::TaskInfo,
) -> Result<(), Violation> {
    let container = workload.executor.map_or(task.container.as_ref(), |executor| executor.container.as_ref());
    // Ports of a task without an address count as those of its host.
    let has_no_address = container
        .and_then(|info| info.docker.as_ref())
        .is_some_and(|docker| docker.network() == DockerNetwork::None);
    let allocated = allocated_ports(workload);

    for port in task.discovery.iter().flat_map(|info| &info.ports).flat_map(|list| &list.ports) {
        let mut labels = port.labels.iter().flat_map(|list| &list.labels);
        let is_on_host =
            has_no_address || labels.any(|label| label.key == "network-scope" && label.value() == "host");
        let is_allocated =
            || allocated.iter().any(|range| (range.begin..=range.end).contains(&port.number.into()));
        if is_on_host && !is_allocated() {
            // Only a policy that allows access to the cluster permits such a port.
            let violation =
                format!("the task announces the host port {} but has not been allocated it", port.number);
            restrictions.require(Rule::ClusterAccess, violation)?;
        }
    }
    Ok(())
}

/// The port resources of a workload's tasks and executor.
fn allocated_ports<'a>(workload: &'a Workload<'_>) -> Vec<&'a v1::value::Range> {
    let executor_resources = workload.executor.iter().flat_map(|executor| &executor.resources);
    let resources = workload.tasks.iter().flat_map(|task| &task.resources).chain(executor_resources);
    let ports =
        resources.filter(|resource| resource.name == "ports" && resource.r#type() == v1::value::Type::Ranges);
    ports.flat_map(|resource| &resource.ranges).flat_map(|ranges| &ranges.range).collect()
}

/// Requires that each path label names the task's path. An invalid path would count as `/` and so escape its policy.
fn check_path_labels(labels: Option<&v1::Labels>, path: &Path) -> Result<(), String> {
    for label in labels.iter().flat_map(|labels| &labels.labels).filter(|label| label.key == PATH_LABEL) {
        let label_path =
            Path::parse(label.value()).map_err(|why| format!("the label {PATH_LABEL} is invalid: {why}"))?;
        if label_path != *path {
            return Err(format!(
                "the task is at {path}, but a label {PATH_LABEL} names {label_path}. Remove that label"
            ));
        }
    }
    Ok(())
}

/// Requires one policy for all tasks of an executor, since they share its namespaces and sandbox.
fn check_executor(workload: &Workload<'_>) -> Result<(), String> {
    let LaunchContext { state, framework, agent, .. } = workload.context;
    let grants = &state.policy.grants;
    if grants.policies.is_empty() {
        return Ok(());
    }
    let Some(executor) = workload.executor else { return Ok(()) };

    let mut paths: Vec<Path> = workload.tasks.iter().map(|task| workload.context.path_of(task)).collect();
    let key = ExecutorKey::new(&framework.id, &agent.id, &executor.executor_id);
    if let Some(running) = state.executors.get(&key) {
        let tasks = tasks_in(workload.context, executor);
        let first_task_path = || tasks.first().map(|task| task.object(&framework.info).path);
        // After a failover the master doesn't know what an idle executor ran. Only unrestricted tasks may join it.
        paths.push(running.path.clone().or_else(first_task_path).unwrap_or_else(Path::root));
    }

    let policies: Vec<Option<Restrictions<'_>>> =
        paths.iter().map(|path| grants.restrictions_at(path)).collect();
    if policies.windows(2).all(|pair| pair[0] == pair[1]) {
        return Ok(());
    }
    Err(format!(
        "executor '{}' would have tasks of different workload policies. Use another executor id",
        executor.executor_id.value.escape_debug()
    ))
}

#[cfg(test)]
mod tests;

//! The variables that a container's first process gets from the agent. Commands that join a container get them, too.
//! Does no I/O.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use model::time::format_duration;
use runtime::Network;
use wire::v1;

use super::docker;
use super::start::Prepared;
use crate::config::Config;
use crate::logic::{Launch, Program};

type Variables = Vec<(&'static str, String)>;

/// The `MESOS_*` and libprocess variables of a container. `sandbox_inside` is the sandbox's path in the container.
pub(super) fn variables(
    config: &Config,
    launch: &Launch,
    prepared: &Prepared<'_>,
    sandbox_inside: &Path,
) -> Vec<(String, String)> {
    let variables = match &launch.program {
        Program::Task(task) => {
            let mut variables = run(launch, prepared.sandbox, sandbox_inside, config.endpoint().to_string());
            variables.extend([
                ("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", format_duration(config.shutdown_grace)),
                ("MESOS_TASK_ID", launch.run.task.to_string()),
                ("MESOS_CONTAINER_ID", launch.run.container.to_string()),
                ("MESOS_AGENT_ID", launch.run.agent.to_string()),
            ]);
            variables.extend(role(task));
            variables
        }
        Program::Executor(executor) | Program::Shared(executor) => {
            let mut variables =
                run(launch, prepared.sandbox, sandbox_inside, agent_endpoint(config, prepared));
            variables.extend(of_executor(config, executor, prepared));
            variables
        }
        // Mesos: no variable of the executor.
        Program::GroupTask { task, .. } => {
            let address = prepared.address.unwrap_or(config.endpoint().ip());
            let mut variables = vec![
                ("MESOS_CONTAINER_IP", address.to_string()),
                ("MESOS_SANDBOX", sandbox_inside.to_string_lossy().into_owned()),
            ];
            variables.extend(role(task));
            variables
        }
        Program::Client { .. } => vec![("MESOS_SANDBOX", sandbox_inside.to_string_lossy().into_owned())],
    };

    let variables = variables.into_iter().chain(docker::name_variable(launch));
    variables.map(|(name, value)| (name.to_owned(), value)).collect()
}

/// The variables of all executors, including command executors.
fn run(launch: &Launch, sandbox: &Path, sandbox_inside: &Path, endpoint: String) -> Variables {
    let text = |path: &Path| path.to_string_lossy().into_owned();
    let run = &launch.run;
    let checkpoints = launch.framework.checkpoint();
    let mut variables = vec![
        ("MESOS_FRAMEWORK_ID", run.framework.to_string()),
        ("MESOS_EXECUTOR_ID", run.executor.to_string()),
        ("MESOS_DIRECTORY", text(sandbox)),
        ("MESOS_SANDBOX", text(sandbox_inside)),
        ("MESOS_SLAVE_ID", run.agent.to_string()),
        ("MESOS_SLAVE_PID", format!("slave(1)@{endpoint}")),
        ("MESOS_AGENT_ENDPOINT", endpoint),
        ("MESOS_CHECKPOINT", if checkpoints { "1" } else { "0" }.to_owned()),
        ("MESOS_HTTP_COMMAND_EXECUTOR", "0".to_owned()),
        ("LIBPROCESS_PORT", "0".to_owned()),
    ];
    if checkpoints {
        variables.push(("MESOS_RECOVERY_TIMEOUT", "15mins".to_owned()));
        variables.push(("MESOS_SUBSCRIPTION_BACKOFF_MAX", "2secs".to_owned()));
    }
    variables
}

/// The additional variables of custom and default executors.
fn of_executor(config: &Config, executor: &v1::ExecutorInfo, prepared: &Prepared<'_>) -> Variables {
    let executor_grace =
        executor.shutdown_grace_period.and_then(|grace| u64::try_from(grace.nanoseconds).ok());
    let grace = executor_grace.map_or(config.shutdown_grace, Duration::from_nanos);
    // Mesos: programs with libprocess listen on this address. In its own network a container has only one.
    let listen_ip = match prepared.network {
        Network::Host => config.listen.ip,
        _ => Ipv4Addr::UNSPECIFIED.into(),
    };
    let mut variables = vec![
        ("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", format_duration(grace)),
        ("LIBPROCESS_IP", listen_ip.to_string()),
    ];
    variables.extend(prepared.token.clone().map(|token| ("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", token)));
    variables
}

/// `MESOS_ALLOCATION_ROLE`, if the task's resources name a role.
fn role(task: &v1::TaskInfo) -> Option<(&'static str, String)> {
    let role = task.resources.iter().find_map(|resource| resource.allocation_info.as_ref()?.role.clone());
    role.map(|role| ("MESOS_ALLOCATION_ROLE", role))
}

/// The agent's address for an executor: in an overlay network, a socket in its namespace, see `executors/sockets.rs`. If
/// the agent listens only on a loopback address, containers in the bridge network reach it at their gateway, see
/// `executors/gateway.rs`.
fn agent_endpoint(config: &Config, prepared: &Prepared<'_>) -> String {
    match (prepared.gateway, prepared.agent_port) {
        (_, Some(port)) => format!("{}:{port}", Ipv4Addr::LOCALHOST),
        (Some(gateway), None) if config.listen.ip.is_loopback() => {
            format!("{gateway}:{}", config.listen.port)
        }
        _ => config.endpoint().to_string(),
    }
}

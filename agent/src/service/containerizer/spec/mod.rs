//! Converts a launch to the runtime's container spec: the environment, user, capabilities, limits and namespaces of all
//! processes in the container. Does no I/O.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use images::ImageConfig;
use model::{ContainerId, Milli};
use runtime::protocol::JoinRequest;
use runtime::{ContainerKind, ContainerSpec, Isolation, Network, Rootfs, SandboxMount, Stdin};
use wire::v1;
use wire::v1::linux_info::IpcMode;

use super::limits::{limits, raise_nominal_weight, rlimits};
use super::start::Prepared;
use super::user::first_user;
use super::{checks, command, docker, environment, hooks, oom_scores, parameters, privileges, process};
use crate::config::{Config, Logger, Overhead};
use crate::logic::{Launch, Program, SandboxName};
use crate::rotation;

/// Refuses options that this agent doesn't support and would otherwise ignore, and invalid ones.
pub(super) fn check(program: &Program, task: &v1::TaskInfo) -> Result<(), String> {
    let container = task.container.as_ref();
    let linux = linux_info(task);
    let is_nested = program.is_nested();
    let is_of_client = matches!(program, Program::Client { .. });

    let unsupported_options = [
        (
            !is_nested && !is_of_client && linux.is_some_and(|l| l.share_cgroups == Some(false)),
            "linux_info.share_cgroups=false outside of a task group",
        ),
        (
            is_nested && container.is_some_and(|c| c.hostname.is_some()),
            "a hostname in a task group or a nested container",
        ),
    ];
    if let Some((_, option)) = unsupported_options.iter().find(|(is_set, _)| *is_set) {
        return Err(unsupported(option));
    }

    checks::health_check(task)?;
    checks::check(task)?;
    parameters::check(program, task)
}

pub(super) fn unsupported(option: &str) -> String {
    format!("The task asks for {option}, which this agent does not support yet")
}

/// Builds the spec of a container, except for its volumes, the devices that it requests, its seccomp profile and the
/// workload policy, which the launch adds.
pub(super) fn spec(
    config: &Config,
    launch: &Launch,
    prepared: &Prepared<'_>,
) -> Result<ContainerSpec, String> {
    let task = &parameters::apply(&launch.task())?;
    let mut spec = ContainerSpec::new(runtime_id(&launch.run.container)?, Vec::new());
    add_process(config, launch, task, prepared, &mut spec)?;
    spec.stdout = Some(prepared.sandbox.join("stdout"));
    spec.stderr = Some(prepared.sandbox.join("stderr"));
    spec.rotation = rotation(&config.logger, task)?;
    spec.hostname = task.container.as_ref().and_then(|c| c.hostname.clone());

    // Mesos: the overhead is for the executor that it gives to command tasks.
    let overhead = if let Program::Task(_) = launch.program { config.overhead } else { Overhead::default() };
    spec.limits = limits(config, &launch.resources, &task.limits, overhead)?;
    raise_nominal_weight(&mut spec.limits, task, &launch.resources);

    let isolation = match launch.parent() {
        Some(parent) => {
            spec.shares_ipc_with = shared_ipc(task, parent.container())?;
            // Mesos: --disallow_sharing_agent_pid_namespace concerns only containers that aren't nested.
            if linux_info(task).is_some_and(v1::LinuxInfo::share_pid_namespace) {
                spec.shares_pids_with = Some(runtime_id(parent.container())?);
            }
            config.isolation.clone()
        }
        None => isolation(config, task)?,
    };
    spec.isolation = Isolation { network: prepared.network.clone(), ..isolation };
    if let Program::Client { parent, .. } = &launch.program {
        share_limits(launch, task, parent.as_ref(), &mut spec)?;
    }

    let options = parameters::options(task)?;
    let requested_score = options.oom_score_adj;
    hooks::add_to_spec(config, &options, &mut spec);
    parameters::add_to_spec(config, options, prepared, &mut spec)?;
    add_oom_policy(config, launch, requested_score, &mut spec);
    if config.networks.blocks_egress {
        // The host's resolvers are blocked. The network's rules lead port 53 to the servers' actual port.
        spec.host_network_dns = config.networks.dns.get().iter().map(SocketAddr::ip).collect();
    }

    privileges::grant(config, task, &mut spec)?;
    add_user_namespace(config, &mut spec)?;
    // Mesos: its isolators don't concern containers of the type DOCKER.
    if !docker::is_docker(task.container.as_ref()) {
        spec.common_devices.clone_from(&config.devices.common);
    }
    spec.rlimits = rlimits(task)?;
    add_shm(config, task, &mut spec)?;

    spec.kill_grace = launch.grace;
    spec.max_completion = task.max_completion_time.as_ref().map(|t| nanoseconds(t.nanoseconds));
    spec.health_check = checks::health_check(task)?;
    spec.check = checks::check(task)?;
    // In the host's network, both checks get the agent's address as an alternative to the loopback address.
    if prepared.network == Network::Host {
        let health = spec.health_check.iter_mut().map(|health| &mut health.check);
        health.chain(&mut spec.check).for_each(|check| check.other_address = Some(config.endpoint().ip()));
    }
    Ok(spec)
}

/// Mesos: the memory isolator scores command tasks and nested containers with their own cgroups, but no executors.
fn add_oom_policy(config: &Config, launch: &Launch, explicit: Option<u16>, spec: &mut ContainerSpec) {
    let is_task = matches!(launch.program, Program::Task(_)) || launch.program.is_nested();
    if !is_task || spec.shares_limits_with.is_some() {
        spec.oom_score_adj = explicit.unwrap_or(0).cast_signed();
        return;
    }

    let policy = oom_scores::policy(config, &launch.task(), explicit, &spec.limits);
    spec.oom_score_adj = policy.score;
    spec.survives_oom_kills = policy.survives_kills;
}

/// Adds the first process, and the files that it sees.
///
/// The image's variables are overridden by those of the agent, these by the operator's, and these by the command's.
fn add_process(
    config: &Config,
    launch: &Launch,
    task: &v1::TaskInfo,
    prepared: &Prepared<'_>,
    spec: &mut ContainerSpec,
) -> Result<(), String> {
    let image_config = prepared.image.map(|(image_config, _)| image_config);
    let no_settings = ImageConfig::default();
    let image =
        image_config.map(|settings| if config.images.ignore_runtime { &no_settings } else { settings });
    let sandbox_in_container =
        if image.is_some() { config.sandbox_directory.as_path() } else { prepared.sandbox };

    let agent_variables = environment::variables(config, launch, prepared, sandbox_in_container);
    let operator_variables: Vec<(String, String)> = config.environment.clone().into_iter().collect();
    spec.user = first_user(config, launch, image_config)?;

    if let Program::Shared(_) = launch.program {
        // The container sees no sandbox, not even its own: a symlink there could mislead the agent, which creates the
        // tasks' sandboxes inside it.
        (spec.kind, spec.hidden) = (ContainerKind::Shared, Some(prepared.sandboxes.clone()));
        spec.env = command::overlay([agent_variables.as_slice(), &operator_variables]);
        return Ok(());
    }

    let options = parameters::options(task)?;
    let workdir = options.run.workdir.map(PathBuf::from);
    let mut command = process::first_command(&launch.program, task, image);
    let overridden =
        options.entrypoint.map(|entrypoint| command::set_entrypoint(&mut command, image, entrypoint));
    let image = overridden.as_ref().or(image);
    let process = process::process(&command, task.container.as_ref(), image, workdir.clone())?;

    let JoinRequest { argv, program, env, cwd, terminal, .. } = process;
    (spec.argv, spec.program) = (argv, program);
    let image_variables = image.map(|image| image.env.as_slice()).unwrap_or_default();
    spec.env = command::overlay([image_variables, &agent_variables, &operator_variables, &env]);

    let is_docker = docker::is_docker(task.container.as_ref());
    // Whether a real image supplies the command. With `--entrypoint`, `image` is set even if the task has no image.
    let runs_image =
        image_config.and(image).is_some_and(|image| command::is_of_image(&command, image, is_docker));
    let starts_in_root = runs_image || (docker::asks_for_root_workdir(task) && image_config.is_some());
    spec.cwd = cwd.unwrap_or_else(|| {
        working_directory(image, if starts_in_root { Path::new("/") } else { sandbox_in_container })
    });

    spec.stdin = match terminal {
        Some(size) => Stdin::Terminal(size),
        // An extension of Mesos.
        None if model::task_input::is_open(task) => Stdin::Pipe,
        None => Stdin::Null,
    };

    spec.sandbox =
        Some(SandboxMount { source: prepared.sandbox.to_owned(), target: sandbox_in_container.to_owned() });
    spec.sandbox_inode = prepared.nested.map(|nested| nested.inode);
    spec.owns_sandbox_content = !command.uris.is_empty();

    if let Some((image_config, rootfs)) = prepared.image {
        spec.rootfs = rootfs.clone();
        spec.has_dockerenv = docker::asks_for_dockerenv(task);
        // Docker creates the directory that --workdir names.
        spec.directories = image_config.volumes.iter().map(PathBuf::from).chain(workdir).collect();
    } else if let Program::GroupTask { .. } = launch.program {
        // Users may not enter the parent directories, which belong to the executor.
        spec.hidden = Some(prepared.sandboxes.clone());
    } else if let Some(nested) = prepared.nested {
        spec.hidden = nested.location.top.parent().map(Path::to_owned);
    }
    Ok(())
}

/// The rotation of a task's output; `None` if the agent doesn't rotate. Mesos: the task's environment overrides it.
fn rotation(logger: &Logger, task: &v1::TaskInfo) -> Result<Option<runtime::Rotation>, String> {
    let Some(mut rotation) = logger.rotation else { return Ok(None) };
    let mut labels = task.labels.iter().flat_map(|labels| &labels.labels);
    // Stdout that is piped to a client is data, which rotation must not delete unread.
    if rotation.keeps_offsets && labels.any(|label| label.key == ::api::labels::PIPED_OUTPUT_LABEL) {
        rotation.stdout.keep = rotation::MAX_KEPT;
    }
    let task_variables = task.command.as_ref().map(command::environment).transpose()?.unwrap_or_default();
    let (rotation, ignored) = rotation::for_task(rotation, &logger.prefix, &task_variables)?;
    for option in ignored {
        tracing::warn!(task = %task.task_id.value, option, "ignoring an unsupported logrotate option");
    }
    Ok(Some(rotation))
}

fn nanoseconds(n: i64) -> Duration {
    Duration::from_nanos(u64::try_from(n).unwrap_or(0))
}

/// WORKDIR of the image, else the default: `/` for the image's own command, as in Docker, and the sandbox for others, as
/// in Mesos.
fn working_directory(image: Option<&ImageConfig>, default: &Path) -> PathBuf {
    match image.and_then(|i| i.working_dir.as_deref()).filter(|dir| !dir.is_empty()) {
        Some(dir) => Path::new("/").join(dir),
        None => default.to_owned(),
    }
}

fn linux_info(task: &v1::TaskInfo) -> Option<&v1::LinuxInfo> {
    task.container.as_ref()?.linux_info.as_ref()
}

/// The isolation of all containers, without the namespaces that the task shares with the host.
pub(super) fn isolation(config: &Config, task: &v1::TaskInfo) -> Result<Isolation, String> {
    let mut isolation = config.isolation.clone();
    let Some(linux) = linux_info(task) else { return Ok(isolation) };
    if linux.share_pid_namespace() {
        let flag = "disallow_sharing_agent_pid_namespace";
        may_share(config, config.shares_pid, "linux_info.share_pid_namespace", flag)?;
        isolation.pid = false;
    }
    // Mesos: for a container that is not nested, the parent is the agent.
    if linux.ipc_mode() == IpcMode::ShareParent {
        let flag = "disallow_sharing_agent_ipc_namespace";
        may_share(config, config.shares_ipc, "linux_info.ipc_mode SHARE_PARENT", flag)?;
        isolation.ipc = false;
    }
    Ok(isolation)
}

/// Refuses sharing that the operator doesn't allow, or that a user namespace makes impossible.
fn may_share(config: &Config, allowed: bool, option: &str, flag: &str) -> Result<(), String> {
    let prefix = format!("The task asks for {option}, which this agent");
    if config.user_namespace.is_some() {
        return Err(format!(
            "{prefix} can't provide: its tasks have user namespaces (namespaces/user in --isolation), and \
             those can't share the host's"
        ));
    }
    if allowed {
        Ok(())
    } else {
        Err(format!("{prefix} forbids; start the agent with --no-{flag} to allow it"))
    }
}

/// The container whose IPC namespace a nested one shares: its parent, unless it asks for its own.
fn shared_ipc(task: &v1::TaskInfo, parent: &ContainerId) -> Result<Option<runtime::ContainerId>, String> {
    if linux_info(task).is_some_and(|linux| linux.ipc_mode() == IpcMode::Private) {
        return Ok(None);
    }
    runtime_id(parent).map(Some)
}

fn runtime_id(container: &ContainerId) -> Result<runtime::ContainerId, String> {
    runtime::ContainerId::new(container.as_str()).map_err(|error| error.to_string())
}

/// Decides whose limits apply to an API container. Mesos: its parent's, unless it has
/// `share_cgroups=false`.
fn share_limits(
    launch: &Launch,
    task: &v1::TaskInfo,
    parent: Option<&SandboxName>,
    spec: &mut ContainerSpec,
) -> Result<(), String> {
    let shares = linux_info(task).is_none_or(v1::LinuxInfo::share_cgroups);
    if shares && let Some(parent) = parent {
        spec.shares_limits_with = Some(runtime_id(parent.container())?);
        spec.isolation.controllers.clear();
        spec.limits = runtime::Limits::default();
    } else if launch.resources.cpus() == Milli::ZERO && !task.limits.contains_key("cpus") {
        // Unlike a task, an API container may request no CPUs, and then has no CPU limit.
        spec.limits.cpu_limit_milli = None;
    }
    Ok(())
}

/// Gives the container a user namespace if the configuration has one. That requires an image; a task without one is
/// refused rather than run with less isolation.
fn add_user_namespace(config: &Config, spec: &mut ContainerSpec) -> Result<(), String> {
    spec.user_namespace = config.user_namespace;
    if spec.user_namespace.is_none() || spec.rootfs.is_image() {
        return Ok(());
    }
    if spec.kind == ContainerKind::Command {
        return Err(
            "The task has no image, and this agent runs tasks in user namespaces (namespaces/user in \
            --isolation), in which the owners of host files are unmapped: give it an image"
                .to_owned(),
        );
    }
    // The container only holds the namespaces that a group shares. Sessions in it must not see the host's files.
    spec.rootfs = Rootfs::Empty;
    spec.hidden = None;
    spec.user = None;
    Ok(())
}

/// Decides whose /dev/shm a container has, and its size. Mesos: without `namespaces/ipc`, a container with an image still
/// has its own, with the kernel's default size of half the host's memory.
fn add_shm(config: &Config, task: &v1::TaskInfo, spec: &mut ContainerSpec) -> Result<(), String> {
    let asks_to_share = linux_info(task).is_some_and(|linux| linux.ipc_mode() == IpcMode::ShareParent);
    spec.has_own_shm = spec.rootfs.is_image() && !spec.isolation.ipc && !asks_to_share;

    if let Some(bytes) = shm_bytes(config, task)? {
        spec.shm_bytes = bytes;
    } else if spec.has_own_shm {
        let host = rustix::system::sysinfo();
        spec.shm_bytes = host.totalram * u64::from(host.mem_unit) / 2;
    }
    Ok(())
}

/// Size of /dev/shm in bytes. Mesos: `shm_size` is in MB, and only allowed with a private IPC namespace.
fn shm_bytes(config: &Config, task: &v1::TaskInfo) -> Result<Option<u64>, String> {
    let Some(linux) = linux_info(task) else { return Ok(config.shm_bytes) };
    match (linux.shm_size, linux.ipc_mode()) {
        (Some(_), mode) if mode != IpcMode::Private => {
            Err("linux_info.shm_size can be set only with ipc_mode PRIVATE".to_owned())
        }
        (size, _) => Ok(size.map(|megabytes| u64::from(megabytes) << 20).or(config.shm_bytes)),
    }
}

#[cfg(test)]
pub(super) mod tests;

#[cfg(test)]
mod client_tests;

#[cfg(test)]
mod docker_tests;

#[cfg(test)]
mod executor_tests;

#[cfg(test)]
mod metadata_tests;

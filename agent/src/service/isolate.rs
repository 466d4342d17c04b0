//! Sets up the container runtime: tests at startup whether the host supports the configured isolation.

use std::fs;
use std::path::Path;

use runtime::{ContainerId, ContainerSpec, Host, LaunchError, Rootfs, Runtime, RuntimeConfig, Stage};
use serving::logging::warn_once;

use super::{Paths, host};
use crate::AgentError;
use crate::config::Config;

/// The id of the containers with which the agent tries its host.
pub(super) const TRIAL_ID: &str = "tepui-trial";

/// Probes the host and creates the runtime. Missing isolation is only a warning, unless `--isolation_strict` is set or
/// tasks couldn't run without it.
pub(super) fn runtime(config: &Config) -> Result<Runtime, AgentError> {
    let mut runtime = RuntimeConfig::new(&config.runtime_dir);
    runtime.cgroups_root.clone_from(&config.cgroups_root);
    runtime.earlier_cgroups_roots = host::earlier_cgroups_roots(&config.runtime_dir, &config.cgroups_root)?;
    if config.networks.blocks_egress {
        // Nothing below the containers' cgroup reaches other hosts, but restic has to read the backup target.
        runtime.programs_root = Some(format!("{}-programs", config.cgroups_root));
    }
    let (executable, arguments) = &config.keeper_command;
    runtime.executable.clone_from(executable);
    runtime.supervise_args = arguments.iter().map(|a| a.to_string_lossy().into_owned()).collect();

    let host = Runtime::probe(&config.isolation)?;
    host.warnings.iter().for_each(|warning| warn_once(warning));
    refuse_impossible(config, &host)?;
    if config.limits.io_weight.is_some() && !host.applies_io_weights() {
        tracing::warn!(
            "--container_io_weight has no effect now: no disk has the scheduler bfq (/sys/block/DISK/queue/scheduler), \
             nor is io.cost switched on (io.cost.qos)"
        );
    }

    let missing: Vec<String> = host.missing.iter().map(ToString::to_string).collect();
    if config.isolation_strict && !missing.is_empty() {
        return Err(AgentError::Isolation(missing.join("; ")));
    }
    missing.iter().for_each(|missing| warn_once(missing));

    let runtime = Runtime::new(runtime, host).map_err(AgentError::Runtime)?;
    try_limits(config, &runtime)?;
    Ok(runtime)
}

/// Refuses settings with which every task would fail, whether `--isolation_strict` is given or not.
fn refuse_impossible(config: &Config, host: &Host) -> Result<(), AgentError> {
    // Mesos: an agent with cgroups/blkio doesn't start on a host with cgroup v2 alone.
    if let Some(name) = config.isolation_of_v1.first()
        && !host.layout.is_hybrid()
    {
        let why = format!(
            "{name} is a cgroup v1 isolator, but this host has only cgroup v2; use cgroups/io instead"
        );
        return Err(AgentError::Isolation(why));
    }
    if let Some(missing) = host.missing.iter().find(|missing| missing.name == "cgroups/devices")
        && config.devices.offers_gpus
    {
        return Err(AgentError::Isolation(format!("{missing} (needed for GPUs)")));
    }
    if config.user_namespace.is_some()
        && let Some(missing) = host.missing_user_namespace()
    {
        return Err(AgentError::Isolation(missing.to_string()));
    }
    Ok(())
}

/// Tries a container with a user namespace. Only this shows whether kernel and filesystems
/// support idmapped mounts of images.
pub(super) fn try_user_namespace(
    config: &Config,
    runtime: &Runtime,
    paths: &Paths,
) -> Result<(), AgentError> {
    if config.user_namespace.is_none() {
        return Ok(());
    }
    try_image(config, runtime, paths).map_err(|why| {
        AgentError::Isolation(format!(
            "containers with images can't have user namespaces (namespaces/user) here: {why}. They need Linux 5.19 or newer; \
             leave it out of --isolation otherwise"
        ))
    })
}

/// Starts a test container with an empty image, so that every step but the exec of its command has to work. Returns the
/// reason of a failure, for operators.
pub(super) fn try_image(config: &Config, runtime: &Runtime, paths: &Paths) -> Result<(), String> {
    let id = ContainerId::new(TRIAL_ID).expect("the name is a plain word");
    let directory = paths.rootfs(&TRIAL_ID.into());
    let lower = config.image_dir().join("trial");

    // An interrupted trial may have left files.
    let clean = || {
        let removed = runtime.cleanup(&id).map_err(|error| model::error_chain(&error));
        let directories = images::remove_tree(&lower).and_then(|()| images::remove_tree(&directory));
        removed.and(directories.map_err(|error| error.to_string()))
    };
    let tried = clean().and_then(|()| run_trial(config, runtime, &id, &lower, &directory));
    if let Err(why) = clean() {
        tracing::warn!("can't clean up after a test container: {why}");
    }
    tried
}

/// Runs a container on an overlay of the empty directory `lower`, with its writable layer in `directory`.
fn run_trial(
    config: &Config,
    runtime: &Runtime,
    id: &ContainerId,
    lower: &Path,
    directory: &Path,
) -> Result<(), String> {
    let upper = directory.join("upper");
    let work = directory.join("work");
    for path in [lower, upper.as_path(), work.as_path()] {
        fs::create_dir_all(path).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    let mut spec = ContainerSpec::new(id.clone(), vec!["/trial".to_owned()]);
    spec.rootfs = Rootfs::Overlay { lower: vec![lower.to_owned()], upper, work };
    spec.isolation = config.isolation.clone();
    spec.user_namespace = config.user_namespace;
    match runtime.launch(&spec).and_then(|mut keeper| keeper.wait_exit()) {
        // Only the command is missing, so everything else works.
        Err(LaunchError::Failed { failure, .. }) if failure.stage == Stage::Exec => Ok(()),
        Err(LaunchError::Failed { failure, .. }) => Err(failure.message),
        Err(error) => Err(model::error_chain(&error)),
        Ok(_) => Ok(()),
    }
}

/// Applies the limits of each flag to a trial, so that an error can name the flag that the host doesn't support.
fn try_limits(config: &Config, runtime: &Runtime) -> Result<(), AgentError> {
    for setting in &config.limits_by_flag {
        let tried = runtime.try_limits(&setting.limits, &config.isolation);
        tried.map_err(|error| AgentError::Limit {
            flag: setting.flag,
            value: setting.value.to_owned(),
            why: model::error_chain(&error),
            remedy: setting.remedy,
        })?;
    }
    Ok(())
}

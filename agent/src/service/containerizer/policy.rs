//! Applies a workload policy and the `run_tasks` rules to the start of a container. Does no I/O but user lookups.
//!
//! The master has checked tasks already, but it never sees containers of API calls, and only the agent knows the
//! numeric ids of a user.

use std::borrow::Cow;
use std::path::Path;

use ::api::admission::Refusal;
use model::mount_targets::{Mount, is_system_path};
use runtime::{Capability, ContainerKind, ContainerSpec, Controller, Isolation, Missing, VolumeSource};
use security::access::{Restrictions, Rule, Violation};

use crate::config::Config;
use crate::logic::Program;
use crate::service::Confinement;

pub(super) fn refusal(violation: &Violation) -> String {
    format!("The container is refused: {violation}")
}

/// Checks what a container asks for against the workload policy, by the rules for its kind of program.
pub(super) fn check_launch(restrictions: Restrictions<'_>, program: &Program) -> Result<(), Violation> {
    match program {
        Program::Executor(executor) | Program::Shared(executor) => restrictions.check_group(executor, &[]),
        Program::Task(task) | Program::Client { parent: None, task } => {
            restrictions.check_container(task.container.as_ref(), task.command.as_ref())
        }
        Program::GroupTask { task, .. } => {
            restrictions.check_nested(task.container.as_ref(), task.command.as_ref())
        }
        Program::Client { parent: Some(_), task } => {
            restrictions.check_nested(task.container.as_ref(), task.command.as_ref())?;
            let linux = task.container.as_ref().and_then(|container| container.linux_info.as_ref());
            if linux.is_none_or(|linux| linux.share_cgroups()) {
                return Ok(());
            }
            // No offer and no quota would cover its resources.
            restrictions.require(Rule::Privileged, "the nested container leaves its parent's cgroups")
        }
    }
}

/// Requires the isolators that a policy relies on. `missing` are those that the host lacks.
pub(super) fn check_isolators(
    restrictions: Restrictions<'_>,
    isolation: &Isolation,
    missing: &[Missing],
) -> Result<(), String> {
    if restrictions.allows(Rule::Privileged) && restrictions.allows(Rule::HostUsers) {
        return Ok(());
    }

    let has = |controller| isolation.controllers.contains(&controller);
    let needed = [
        ("cgroups/cpu", has(Controller::Cpu)),
        ("cgroups/mem", has(Controller::Memory)),
        ("cgroups/pids", has(Controller::Pids)),
        ("cgroups/devices", has(Controller::Devices)),
        ("namespaces/pid", isolation.pid),
        ("namespaces/ipc", isolation.ipc),
        ("namespaces/uts", isolation.uts),
        ("namespaces/cgroup", isolation.cgroup),
        ("linux/seccomp", isolation.seccomp),
        ("linux/capabilities", isolation.capabilities),
        ("linux/nnp", isolation.no_new_privileges),
    ];

    let prefix = format!("This agent can't enforce the workload policy of {}", restrictions.path);
    let disabled: Vec<&str> = needed.iter().filter(|(_, is_on)| !is_on).map(|(name, _)| *name).collect();
    if !disabled.is_empty() {
        return Err(format!(
            "{prefix}: its --isolation lacks {}; start it with --isolation=cgroups,namespaces",
            disabled.join(", ")
        ));
    }

    // The runtime calls `cgroups/mem` by the kernel's name.
    let is_needed = |name: &str| name == "cgroups/memory" || needed.iter().any(|(needed, _)| name == *needed);
    match missing.iter().find(|missing| is_needed(&missing.name)) {
        Some(missing) => Err(format!("{prefix}: {missing}")),
        None => Ok(()),
    }
}

/// The agent's configuration as it applies to a container: widened by `--host_access` if the workload may be root on the
/// host anyway, and then narrowed by its workload policy. Flags can narrow a policy, but never widen it.
pub(super) fn config_for<'a>(config: &'a Config, confinement: &Confinement) -> Cow<'a, Config> {
    let mut widened = Cow::Borrowed(config);
    if confinement.may_be_host_root() && config.user_namespace.is_none() {
        config.host_access.iter().for_each(|access| access.allow(widened.to_mut()));
    }
    let Some(restrictions) = confinement.restrictions() else { return widened };
    let mut config = widened.into_owned();
    if !restrictions.allows(Rule::HostUsers) {
        config.user_namespace = Some(config.user_ids);
    }
    if !restrictions.allows(Rule::Capabilities) {
        let defaults = Capability::defaults();
        config.privileges.default.retain(|capability| defaults.contains(capability));
        config.privileges.bounding.retain(|capability| defaults.contains(capability));
    }
    if !restrictions.allows(Rule::Privileged) {
        // No quota covers processes, so `pids-limit` must not raise the default.
        config.host_defaults.limit_processes(&mut config.limits);
        config.devices.common.clear();
    }
    if !restrictions.allows(Rule::HostPaths) {
        config.host_volumes.dirs.clear();
        config.host_volumes.created_in.clear();
    }
    Cow::Owned(config)
}

/// Checks the user of a container's command, and adds to its spec what the runtime has to enforce.
pub(super) fn confine(spec: &mut ContainerSpec, confinement: &Confinement) -> Result<(), String> {
    spec.remaps_root = confinement.restrictions().is_some_and(|policy| !policy.allows(Rule::HostUsers));
    // Without a command nothing of the workload runs as this user. Sessions in it are checked by themselves.
    if spec.kind == ContainerKind::Command {
        confinement.check_user(spec.user.as_deref().unwrap_or("root"))?;
        spec.forbidden_users = confinement.forbidden_users();
    }
    super::hooks::confine(spec, confinement)?;
    // Whenever any user is forbidden, root is among them.
    if spec.forbidden_users.is_empty() { Ok(()) } else { keep_from_root(spec) }
}

/// Checks the volumes at `/dev`, and in `/sys` or `/proc`, and lets the runtime mount them. The spec must have all its volumes.
pub(super) fn allow_system_mounts(
    config: &Config,
    confinement: &Confinement,
    spec: &mut ContainerSpec,
) -> Result<(), String> {
    for volume in spec.volumes.iter().filter(|volume| is_system_path(&volume.target)) {
        let host_path = match &volume.source {
            VolumeSource::Host(path) => Some(path.clone()),
            _ => None,
        };
        let mount = Mount { target: volume.target.clone(), host_path };
        mount.check().map_err(|why| format!("The container is refused: {why}"))?;

        check_system_mount(config, confinement, &mount.target).map_err(|refusal| refusal.text)?;
        spec.may_cover_system = true;
    }
    Ok(())
}

/// Requires that a workload with a volume at this system path may be root on the host.
pub(super) fn check_system_mount(
    config: &Config,
    confinement: &Confinement,
    target: &Path,
) -> Result<(), Refusal> {
    if let Some(restrictions) = confinement.restrictions() {
        restrictions
            .check_mount_target(target)
            .map_err(|why| Refusal { text: refusal(&why), flag: String::new() })?;
    }

    let refuse = |flag: &str, why: &str| {
        let text = format!(
            "A volume at {} needs root on the host, but {why}; choose another path",
            target.display()
        );
        Refusal { text, flag: flag.to_owned() }
    };
    if !confinement.may_be_host_root() {
        return Err(refuse("acls", "run_tasks in the ACL file forbids root"));
    }
    if config.user_namespace.is_some() {
        return Err(refuse("isolation", "this agent's --isolation has namespaces/user"));
    }
    Ok(())
}

/// Closes the ways in which a command that starts as another user gets root's privileges.
fn keep_from_root(spec: &mut ContainerSpec) -> Result<(), String> {
    // An image can bring its own set-uid programs.
    spec.isolation.no_new_privileges |= spec.rootfs.is_image();
    // Any task may request the usual capabilities for its user. Others are allowed by the operator.
    let defaults = Capability::defaults();
    let is_harmless = |capability: &Capability| {
        matches!(capability.to_string().as_str(), "CAP_NET_BIND_SERVICE" | "CAP_AUDIT_WRITE")
    };
    let root_equivalent = spec
        .effective
        .iter()
        .flatten()
        .find(|capability| defaults.contains(capability) && !is_harmless(capability));
    let privilege = match root_equivalent {
        Some(capability) => format!("{capability} in linux_info.effective_capabilities"),
        None if spec.exposes_host => "docker.privileged".to_owned(),
        None => return Ok(()),
    };
    Err(format!(
        "The task asks for {privilege}, which is equivalent to root, and run_tasks in the ACL file forbids \
         root; leave it out"
    ))
}

//! Refuses specs that no host can run. Pure functions.
use std::path::Path;

use super::{devices, volumes};
use crate::isolators::{filesystem, lies_in, rlimits};
use crate::outcome::{Failure, FailureKind, Stage};
use crate::spec::{ContainerKind, ContainerSpec, Network, Stdin};

/// Longest argument list with environment, in bytes: well below the limit of `execve`.
const MAX_STRINGS: usize = 1 << 20;

fn refused(message: String) -> Failure {
    Failure::refused(Stage::Prepare, message)
}

/// Refuses an invalid spec.
pub(crate) fn check(spec: &ContainerSpec) -> Result<(), Failure> {
    command(spec)?;
    check_cwd(&spec.cwd)?;
    if matches!(spec.stdin, Stdin::Terminal(_)) && spec.stdout.is_none() {
        return Err(refused("a terminal needs a file for its output".to_owned()));
    }
    spec.limits.check().map_err(|why| refused(why.to_string()))?;
    rlimits::wanted(spec, None)?;
    capabilities(spec)?;
    user_namespace(spec)?;
    spec.sysctls.keys().try_for_each(|name| sysctl(spec, name))?;
    if !spec.names.is_empty() && spec.isolation.network.parent().is_some() {
        return Err(refused(
            "a container that joins another's network can't have its own DNS settings and hosts".to_owned(),
        ));
    }
    filesystem::check_sandbox(spec)?;
    volumes::check(spec)?;
    devices::check(spec)
}

/// Refuses a command that doesn't suit the kind of container, or whose arguments and environment `execve` can't take.
fn command(spec: &ContainerSpec) -> Result<(), Failure> {
    let program = spec.program().unwrap_or_default();
    let is_empty = spec.argv.is_empty() || program.is_empty();
    if spec.kind == ContainerKind::Command && is_empty {
        return Err(refused("the command is empty: name a program, and its argv[0]".to_owned()));
    }
    if spec.kind == ContainerKind::Shared && (spec.program().is_some() || spec.own_init) {
        let message =
            "a container without a command can have neither a program with arguments nor an init of its own";
        return Err(refused(message.to_owned()));
    }

    let strings = spec.argv.iter().chain(spec.env.iter().flat_map(|(name, value)| [name, value]));
    if program.contains('\0') || strings.clone().any(|text| text.contains('\0')) {
        return Err(refused("an argument or environment variable contains a NUL byte".to_owned()));
    }
    if strings.map(|text| text.len() + 1).sum::<usize>() > MAX_STRINGS {
        return Err(refused(format!(
            "arguments and environment together are longer than {MAX_STRINGS} bytes"
        )));
    }

    match spec.env.iter().find(|(name, _)| name.is_empty() || name.contains('=')) {
        Some((name, _)) => Err(refused(format!("{name:?} is not a valid environment variable name"))),
        None => Ok(()),
    }
}

/// Refuses a working directory that is relative or in `/proc`, whose descriptor links allow an escape (CVE-2024-21626).
pub(crate) fn check_cwd(cwd: &Path) -> Result<(), Failure> {
    if cwd.is_absolute() && !lies_in(cwd, Path::new("/proc")) {
        return Ok(());
    }
    let message =
        format!("{} can't be the working directory: give an absolute path outside of /proc", cwd.display());
    Err(Failure::new(Stage::Prepare, FailureKind::WorkingDirectory, message))
}

/// Refuses effective capabilities outside of the bounding set.
fn capabilities(spec: &ContainerSpec) -> Result<(), Failure> {
    let mut effective = spec.effective.iter().flatten();
    match effective.find(|capability| !spec.capabilities.contains(*capability)) {
        Some(capability) => Err(refused(format!(
            "the command can't start with {capability}, which is not in its bounding set"
        ))),
        None => Ok(()),
    }
}

/// A sysctl must belong to a namespace that only this container is in.
fn sysctl(spec: &ContainerSpec, name: &str) -> Result<(), Failure> {
    let isolation = &spec.isolation;
    let path = super::sysctl_path(name);
    if volumes::climbs(Path::new(&path)) {
        return Err(refused(format!("{name:?} is not the name of a sysctl")));
    }

    let is_ipc = ["fs/mqueue/", "kernel/msg", "kernel/sem", "kernel/shm"]
        .iter()
        .any(|prefix| path.starts_with(prefix));
    let (kind, has_private_namespace) = match path.as_str() {
        _ if is_ipc => ("IPC", isolation.ipc && spec.shares_ipc_with.is_none()),
        _ if path.starts_with("net/") => match isolation.network {
            Network::Container(_) => ("network", spec.ends_with_network_owner),
            _ => ("network", isolation.network != Network::Host),
        },
        "kernel/domainname" => ("UTS", isolation.uts && isolation.network.parent().is_none()),
        _ => return Err(refused(format!("the sysctl {name} would change the whole host"))),
    };
    if has_private_namespace {
        return Ok(());
    }
    Err(refused(format!("the sysctl {name} needs a container with its own {kind} namespace")))
}

/// Refuses a user namespace that can't work. Without an image, the host's files would have no valid owner inside. And root
/// of a user namespace can only mount filesystems of namespaces that belong to it.
fn user_namespace(spec: &ContainerSpec) -> Result<(), Failure> {
    let Some(ids) = spec.user_namespace else { return Ok(()) };
    let has_ipc = spec.isolation.ipc || spec.shares_ipc_with.is_some();
    let why = if !ids.is_usable() {
        format!(
            "its ids on the host ({} and {} more) must be 1000 or above, and below {}",
            ids.base,
            ids.length,
            u32::MAX
        )
    } else if !spec.rootfs.is_image() {
        "it needs an image: the owners of host files would be unmapped".to_owned()
    } else if spec.exposes_host {
        "it also requests the host's devices and settings, which a remapped root can't use".to_owned()
    } else if !(spec.isolation.pid && has_ipc && spec.isolation.cgroup && spec.isolation.uts) {
        "it needs pid, ipc, uts and cgroup namespaces of its own as well; don't share them".to_owned()
    } else {
        return Ok(());
    };
    Err(refused(format!("the container can't have a user namespace: {why}")))
}

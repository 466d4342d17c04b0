//! What an image declares or assumes, and gets in a container of type DOCKER: STOPSIGNAL, writable VOLUMEs, PID 1
//! and `HOSTNAME`. The task's own settings take precedence. Mesos ignores all of these for the type MESOS.
//!
//! HEALTHCHECK and lasting VOLUMEs need a scheduler, so `tepui apply` puts them into the definitions of a stack.

use std::path::{Path, PathBuf};

use images::ImageConfig;
use model::docker::signal;
use model::replicas::mount_point;
use runtime::{ContainerKind, ContainerSpec, Network, Volume, VolumeSource};
use wire::v1;

use super::super::parameters;
use super::{init, is_docker};
use crate::config::Config;

/// Adds the init, stop signal, writable VOLUMEs and `HOSTNAME` to a spec that has its command, host name and volumes.
pub(in super::super) fn apply(
    config: &Config,
    task: &v1::TaskInfo,
    image: Option<&ImageConfig>,
    spec: &mut ContainerSpec,
) -> Result<(), String> {
    if spec.kind != ContainerKind::Command {
        return Ok(());
    }

    let options = parameters::options(task)?;
    let declared_volumes = volumes(config, task, image);
    let image = if is_honoured(config, task) { image } else { None };

    let shell_line = task.command.as_ref().filter(|command| command.shell()).map(v1::CommandInfo::value);
    let ends_in_init = options.entrypoint.as_deref().is_none_or(str::is_empty)
        && shell_line.and_then(init::exec_last).is_some();
    let has_init = image.is_some() && (ends_in_init || spec.program().is_some_and(init::is_init));
    let needs_builtin_init = options.init.unwrap_or(!has_init);
    // With `own_init`, the command itself is PID 1.
    spec.own_init = spec.has_own_pids() && !needs_builtin_init;

    spec.volumes.extend(options.anonymous_volumes.iter().map(|path| writable(path.into())));
    let Some(image) = image else { return Ok(()) };

    spec.stop_signal = spec.stop_signal.or_else(|| signal(image.stop_signal.as_deref()?.trim()));
    // The shell that Mesos puts around a command passes no signal on.
    spec.stops_main_process = shell_line.is_none() || ends_in_init;
    for target in declared_volumes {
        if needs_mount(spec, &target) {
            spec.volumes.push(writable(target));
        }
    }
    add_hostname_variable(spec);
    Ok(())
}

/// Whether a declared VOLUME needs a writable mount of its own. The innermost volume around its path decides.
fn needs_mount(spec: &ContainerSpec, target: &Path) -> bool {
    let enclosing = spec.volumes.iter().filter(|volume| target.starts_with(&volume.target));
    let Some(innermost) = enclosing.max_by_key(|volume| volume.target.components().count()) else {
        return spec.read_only_rootfs;
    };
    // A tmpfs on a parent directory would hide the declared volume.
    matches!(innermost.source, VolumeSource::Memory(_)) && innermost.target != target
}

/// Sets `HOSTNAME`, unless it is set or the container is in the network of another one.
fn add_hostname_variable(spec: &mut ContainerSpec) {
    let is_set = spec.env.iter().any(|(name, _)| name == "HOSTNAME");
    if is_set || matches!(spec.isolation.network, Network::Container(_)) {
        return;
    }
    let name = match &spec.hostname {
        Some(name) if spec.isolation.uts => name.clone(),
        _ => rustix::system::uname().nodename().to_string_lossy().into_owned(),
    };
    spec.env.push(("HOSTNAME".to_owned(), name));
}

/// Whether the image's declarations apply to a task: it is of type DOCKER, and `--docker_ignore_runtime` is off.
pub(super) fn is_honoured(config: &Config, task: &v1::TaskInfo) -> bool {
    is_docker(task.container.as_ref()) && !config.images.ignore_runtime
}

/// The mount points of the image's VOLUMEs.
pub(in super::super) fn volumes(
    config: &Config,
    task: &v1::TaskInfo,
    image: Option<&ImageConfig>,
) -> Vec<PathBuf> {
    if !is_honoured(config, task) {
        return Vec::new();
    }
    let Some(image) = image else { return Vec::new() };
    image.volumes.iter().filter_map(|path| mount_point(path)).map(PathBuf::from).collect()
}

/// A writable volume that is backed by the container's root filesystem.
fn writable(target: PathBuf) -> Volume {
    Volume { target, source: VolumeSource::Rootfs, read_only: false }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::containerizer::spec::tests::defaults;

    fn spec_of(kind: &str, program: &str, parameters: &str) -> ContainerSpec {
        let json = format!(r#"{{"type":"{kind}","docker":{{"image":"a","parameters":[{parameters}]}}}}"#);
        let container: v1::ContainerInfo = wire::json::from_slice(json.as_bytes()).unwrap();
        let task = v1::TaskInfo { container: Some(container), ..Default::default() };
        let volumes = vec!["/data/".to_owned(), "/sys/fs/cgroup".to_owned()];
        let image =
            ImageConfig { stop_signal: Some("SIGQUIT".to_owned()), volumes, ..ImageConfig::default() };
        let mut spec = ContainerSpec::new(runtime::ContainerId::new("c").unwrap(), vec![program.to_owned()]);
        spec.read_only_rootfs = true;
        spec.hostname = Some("web".to_owned());
        apply(&defaults(), &task, Some(&image), &mut spec).unwrap();
        spec
    }

    #[test]
    fn only_the_type_docker_gets_what_its_image_declares() {
        let docker = spec_of("DOCKER", "/sbin/tini", "");
        assert!(docker.own_init && docker.stops_main_process);
        assert_eq!((docker.stop_signal, docker.volumes), (Some(3), vec![writable("/data".into())]));
        assert_eq!(docker.env, [("HOSTNAME".to_owned(), "web".to_owned())]);
        let mesos = spec_of("MESOS", "/sbin/tini", "");
        assert!(!mesos.own_init && !mesos.stops_main_process && mesos.stop_signal.is_none());
        assert!(mesos.volumes.is_empty() && mesos.env.is_empty());
    }

    #[test]
    fn an_init_in_a_shell_command_is_pid_1_only_in_the_type_docker() {
        for (kind, line, is_pid_1) in
            [("DOCKER", "/sbin/init", true), ("DOCKER", "nginx", false), ("MESOS", "/sbin/init", false)]
        {
            let json = format!(
                r#"{{"name":"","task_id":{{"value":"t"}},"agent_id":{{"value":"a"}},"command":{{"value":"{line}"}},
                    "container":{{"type":"{kind}","docker":{{"image":"a"}}}}}}"#
            );
            let task: v1::TaskInfo = wire::json::from_slice(json.as_bytes()).unwrap();
            let mut spec =
                ContainerSpec::new(runtime::ContainerId::new("c").unwrap(), vec!["/bin/sh".to_owned()]);
            apply(&defaults(), &task, Some(&ImageConfig::default()), &mut spec).unwrap();
            assert_eq!((spec.own_init, spec.stops_main_process), (is_pid_1, is_pid_1), "{kind} {line}");
        }
    }

    #[test]
    fn the_init_parameter_overrides_the_detection() {
        assert!(!spec_of("DOCKER", "/app/init", "").own_init);
        assert!(spec_of("DOCKER", "nginx", r#"{"key":"init","value":"false"}"#).own_init);
        assert!(!spec_of("DOCKER", "/init", r#"{"key":"init","value":"true"}"#).own_init);
    }
}

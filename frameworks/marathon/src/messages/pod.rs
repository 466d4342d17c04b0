//! Converts launches of pods to Mesos' task groups: a task for each container, and the default executor, whose network
//! and volumes they share.

use std::ops::Range;

use model::endpoints::INTERNAL_PORTS_LABEL;
use model::resources::Resource;
use model::{Milli, Resources};
use scheduling::LaunchInfo;
use scheduling::container::Fetch;
use sdk::launch::{Command, TaskDescription, labels, volume};
use wire::v1;
use wire::v1::container_info::Type;
use wire::v1::volume::{Source, source};

use super::container::{networks, port_labels};
use super::environment::{Port, container_variables, ports};
use super::task::{definition_label, discovery, health_check, routed_labels};
use crate::logic::Launch;
use crate::logic::spec::{
    ContainerType, LinuxInfo, Pod, PodCommand, PodContainer, PodResources, PodVolume, VolumeMount,
};

/// Marathon: the directory in the executor's sandbox with the volumes that aren't on the host.
const VOLUMES: &str = "volumes";

/// The default executor and a task for each container. The executor gets the resources that the containers leave.
pub(super) fn task_group(launch: &Launch, pod: &Pod) -> LaunchInfo {
    let Launch { id, instance, spec, .. } = launch;
    let ports = ports(launch);

    let mut remaining = launch.resources.clone();
    let mut resources = take(&mut remaining, &pod.executor_resources);
    let task = |(i, container): (usize, &PodContainer)| {
        let container_resources = take(&mut remaining, &container.resources);
        let description = describe(launch, pod, container, &ports, pod.endpoints_of(i));
        let mut task = description.into_task_info(&(&instance.agent.id).into(), &container_resources);
        spec.secret_uses(Some(container)).iter().for_each(|secret| secret.add_to(&mut task));
        task
    };
    let tasks = pod.containers.iter().enumerate().map(task).collect();
    // Marathon: the ports and the persistent volumes belong to the executor.
    resources.add(&remaining);

    let network_infos = networks(launch, ContainerType::Mesos, &ports);
    let linux_info = pod.linux_info.as_ref().map(LinuxInfo::to_wire);
    let container = (!network_infos.is_empty() || linux_info.is_some()).then(|| v1::ContainerInfo {
        r#type: Type::Mesos.into(),
        network_infos,
        linux_info,
        ..v1::ContainerInfo::default()
    });

    let mut executor_labels = spec.labels.clone();
    executor_labels.extend(port_labels(launch));
    let executor = v1::ExecutorInfo {
        r#type: Some(v1::executor_info::Type::Default.into()),
        executor_id: v1::ExecutorId { value: id.executor_id() },
        container,
        resources: resources.to_wire(),
        labels: labels(&executor_labels),
        ..v1::ExecutorInfo::default()
    };
    LaunchInfo { executor: Some(executor), tasks }
}

/// Takes the part of a container or of the executor from the resources of the instance, which has enough for all.
fn take(remaining: &mut Resources, requested: &PodResources) -> Resources {
    let gpus = Milli::from_millis(i64::from(requested.gpus.unwrap_or_default()) * 1000);
    let scalars =
        [("cpus", requested.cpus), ("mem", requested.mem), ("disk", requested.disk), ("gpus", gpus)];
    let requested: Resources =
        scalars.into_iter().map(|(name, amount)| Resource::scalar(name, amount)).collect();
    let taken = sdk::fit::pick(remaining, &requested).unwrap_or_default();
    remaining.subtract_up_to(&taken);
    taken
}

/// Describes the task of a container. `port_indexes` are the positions of its ports among those of the instance.
fn describe(
    launch: &Launch,
    pod: &Pod,
    container: &PodContainer,
    ports: &[Port<'_>],
    port_indexes: Range<usize>,
) -> TaskDescription {
    let (spec, image) = (&launch.spec, container.image.as_ref());
    let image = image.map(|image| spec.launched_image(&image.id, image.force_pull == Some(true)));
    let check = spec.check_of(&container.name);

    TaskDescription {
        id: launch.id.task_id_of(Some(&container.name)).as_str().to_owned(),
        name: container.name.clone(),
        command: command(container),
        pull: image.as_ref().is_some_and(|(_, force)| *force),
        image: image.map(|(name, _)| name),
        environment: container_variables(launch, container, ports).into_iter().collect(),
        user: container.user.clone().or_else(|| spec.user.clone()),
        limits: container.resource_limits.unwrap_or_default().to_wire(),
        kill_grace: spec.kill_grace(Some(container)),
        uris: container.artifacts.iter().map(Fetch::to_wire).collect(),
        container: Some(v1::ContainerInfo {
            r#type: Type::Mesos.into(),
            volumes: container
                .volume_mounts
                .iter()
                .filter(|volume_mount| pod.secret_of(&volume_mount.name).is_none())
                .map(|volume_mount| mount(pod, volume_mount))
                .collect(),
            // Mesos: otherwise the container may use the resources of the others, and can't have limits of its own.
            linux_info: Some(v1::LinuxInfo {
                share_cgroups: Some(pod.legacy_shared_cgroups),
                ..container.linux_info.as_ref().map(LinuxInfo::to_wire).unwrap_or_default()
            }),
            ..v1::ContainerInfo::default()
        }),
        labels: routed_labels(launch, &container.labels)
            .into_iter()
            .chain(launch.volume_label.clone())
            .chain([definition_label(launch)])
            // For the gateway, which doesn't see the executor's labels.
            .chain(port_labels(launch).into_iter().filter(|(key, _)| key == INTERNAL_PORTS_LABEL))
            .collect(),
        health_check: check.map(|(_, check)| health_check(check, ports)),
        discovery: Some(discovery(launch, ports.get(port_indexes).unwrap_or_default())),
        ..TaskDescription::default()
    }
}

/// Marathon: arguments go to the image's entrypoint, unless they are to replace it.
fn command(container: &PodContainer) -> Command {
    let Some(exec) = &container.exec else { return Command::Image };
    let is_program = exec.override_entrypoint == Some(true) || container.image.is_none();
    match &exec.command {
        PodCommand::Shell(line) => Command::Shell(line.clone()),
        PodCommand::Argv(arguments) if is_program => Command::Program(arguments.clone()),
        PodCommand::Argv(arguments) => Command::Arguments(arguments.clone()),
    }
}

/// The volume for a container's mount: a named volume, an absolute path on the host, or a path in the executor's sandbox.
fn mount(pod: &Pod, mount: &VolumeMount) -> v1::Volume {
    let defined = pod.volumes.iter().find(|volume| volume.name == mount.name);
    if let Some(external) = defined.and_then(|volume| volume.external.as_ref()) {
        return external.to_wire(&mount.mount_path, !mount.read_only);
    }

    // A persistent volume is in the executor's sandbox under its name.
    let path_of = |volume: &PodVolume| {
        volume.host.clone().or_else(|| volume.persistent.as_ref().map(|_| volume.name.clone()))
    };
    let path = match defined.and_then(path_of) {
        Some(path) if path.starts_with('/') => {
            return volume(&mount.mount_path, Some(path), !mount.read_only);
        }
        Some(path) => path,
        None => format!("{VOLUMES}/{}", mount.name),
    };

    let parent = source::sandbox_path::Type::Parent;
    let source = Source {
        r#type: Some(source::Type::SandboxPath.into()),
        sandbox_path: Some(source::SandboxPath { r#type: Some(parent.into()), path }),
        ..Source::default()
    };
    v1::Volume { source: Some(source), ..volume(&mount.mount_path, None, !mount.read_only) }
}

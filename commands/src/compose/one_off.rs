//! Converts the definition of a service, as an app or a job, into a task of `tepui run`. Pure.

use api::definition::{Container, Definition, External, JobDefinition, JobSecret, Parameter};
use compose::stack::Object;
use model::named_volumes::NamedVolume;
use model::project_files::{COPIED_LABEL, OWNERS_LABEL};
use model::secrets::{FileMode, SecretUse};
use model::{Milli, Resource};
use sdk::launch::{Command, CommandTask, TaskDescription, image_volume, volume};
use serde_json::Value;
use wire::v1::container_info::docker_info::Network;
use wire::v1::container_info::{DockerInfo, Type};
use wire::v1::volume::Mode;
use wire::v1::{ContainerInfo, NetworkInfo};

/// The labels that affect a container. Others would give it the service's names and traffic.
const KEPT_LABELS: [&str; 3] = [compose::stack::LABEL, COPIED_LABEL, OWNERS_LABEL];

/// The service as a job, which has all fields that a single run needs.
pub(super) fn as_job(service: &Object) -> JobDefinition {
    let Some(app) = service.definition.app().cloned() else {
        return service.definition.job().cloned().unwrap_or_default();
    };
    let docker = app.docker().cloned().unwrap_or_default();
    let secret = |name: &str| JobSecret {
        source: app
            .secrets
            .get()
            .and_then(|secrets| secrets.get(name))
            .map(|secret| secret.source.clone())
            .unwrap_or_default(),
        ..JobSecret::default()
    };
    let (files, mut volumes): (Vec<_>, Vec<_>) =
        app.container.volumes().iter().cloned().partition(|volume| volume.secret.is_set());
    // Docker: a one-off container doesn't share the anonymous volumes of a replica.
    volumes.retain(|volume| volume.external_name().and_then(model::replicas::replica_of).is_none());
    let files = files.into_iter().map(|file| JobSecret {
        file: file.container_path,
        file_mode: file.file_mode,
        ..secret(file.secret.as_str())
    });
    let secrets =
        files.chain(docker.pull_config.get().map(|config| secret(config.secret.as_str()))).collect();
    let mut container = Container {
        image: docker.image,
        parameters: docker.parameters,
        volumes: volumes.into(),
        ..Container::default()
    };
    let networks = app.networks.items();
    let mode = match networks.first().map(|network| network.mode.as_str()) {
        Some("container") => "USER",
        Some("container/bridge") => "BRIDGE",
        _ => "HOST",
    };
    container.set_job_networks(
        mode,
        &networks.iter().filter_map(|network| network.name.get()).collect::<Vec<_>>(),
    );
    let mut job = JobDefinition {
        arguments: app.args,
        labels: app.labels,
        container: container.into(),
        secrets,
        ..JobDefinition::default()
    };
    job.set_env(app.env.get().cloned().unwrap_or_default());
    if let Some(seconds) = app.kill_grace_period.get() {
        set_parameter(&mut job, "stop-timeout", &seconds.to_string());
    }
    if docker.privileged.get() == Some(&true) {
        set_parameter(&mut job, "privileged", "true");
    }
    job
}

/// Sets a Docker parameter of the job's container, replacing any with the same key.
pub(super) fn set_parameter(job: &mut JobDefinition, key: &str, value: &str) {
    let parameters = job.container.edit().parameters.edit();
    parameters.retain(|parameter| parameter.key.as_str() != key);
    parameters.push(Parameter { key: key.into(), value: value.into(), unknown: None });
}

pub(super) fn secrets(job: &JobDefinition) -> Vec<SecretUse> {
    let secrets = job.secrets.items().iter();
    secrets
        .map(|secret| SecretUse { source: secret.source.as_str().to_owned(), target: secret.target() })
        .collect()
}

/// The task, with the resources of the service's `definition`.
pub(super) fn task(job: &JobDefinition, definition: &Definition) -> anyhow::Result<TaskDescription> {
    let container = job.container.get().cloned().unwrap_or_default();
    let pairs = container
        .parameters
        .items()
        .iter()
        .map(|parameter| (parameter.key.as_str(), parameter.value.as_str()));
    // Network aliases are dropped: the service's names must resolve to the service, not to this container.
    let (options, parameters) =
        model::docker::split(pairs.filter(|(key, _)| !["network-alias", "tty"].contains(key)));
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let variables = job.env.items().iter();
    let app = definition.app();
    let limits = app.map_or(&job.resource_limits, |app| &app.resource_limits).get();
    let limits =
        limits.into_iter().flat_map(|limits| [("cpus", limits.cpus.get()), ("mem", limits.mem.get())]);
    let resolved = app.and_then(|app| app.resolved_image(job.image())).unwrap_or_default();
    let mut base = CommandTask {
        command: Command::Arguments(job.arguments.items().to_vec()),
        image: Some(resolved.pin(job.image())),
        environment: variables
            .filter_map(|variable| Some((variable.name.get()?.clone(), text(variable.value.get()?))))
            .collect(),
        limits: limits
            .filter_map(|(name, limit)| Some((name.to_owned(), limit?.as_f64().unwrap_or(f64::INFINITY))))
            .collect(),
        ..CommandTask::default()
    };
    for name in ["cpus", "mem", "gpus"] {
        if let Some(amount) = definition.amount(name).filter(|amount| *amount > 0.0).and_then(Milli::from_f64)
        {
            base.resources.add_one(&Resource::scalar(name, amount));
        }
    }
    let labels =
        job.labels.get().into_iter().flatten().filter(|(key, _)| KEPT_LABELS.contains(&key.as_str()));
    let files = job.secrets.items().iter();
    let modes = files.filter_map(|secret| {
        Some(secret.file_mode.get()?.parse::<FileMode>().ok()?.label(secret.file.get()?))
    });
    Ok(TaskDescription {
        base,
        options,
        container: Some(container_info(&container, parameters)?),
        labels: labels.map(|(key, value)| (key.clone(), text(value))).chain(modes).collect(),
        ..TaskDescription::default()
    })
}

/// Converts a job's container to Mesos' `ContainerInfo`: its volumes, networks and Docker `parameters`.
fn container_info(
    container: &Container,
    parameters: Vec<wire::v1::Parameter>,
) -> anyhow::Result<ContainerInfo> {
    let mut volumes = Vec::new();
    for mount in container.volumes.items() {
        let path = mount.container_path.as_str();
        let is_writable = mount.mode.as_str() != "RO";
        volumes.push(match (mount.external_name(), mount.image.get()) {
            (Some(name), _) => {
                let mut named = NamedVolume::new(name)?;
                named.is_file = mount.external.get().is_some_and(External::is_file);
                named.to_wire(path, if is_writable { Mode::Rw } else { Mode::Ro })
            }
            (None, Some(image)) => image_volume(path, image, false, is_writable),
            (None, None) => volume(path, mount.host_path.get().cloned(), is_writable),
        });
    }
    let network = Network::from_str_name(container.network.as_str()).map(i32::from);
    let names = container.network_infos.items().iter().map(|network| network.name.get().cloned());
    Ok(ContainerInfo {
        r#type: Type::Docker.into(),
        volumes,
        docker: Some(DockerInfo { network, parameters, ..DockerInfo::default() }),
        network_infos: names.map(|name| NetworkInfo { name, ..NetworkInfo::default() }).collect(),
        ..ContainerInfo::default()
    })
}

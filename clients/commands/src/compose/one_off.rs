//! Converts the definition of a service, as an app or a job, into a task of `tepui run`. Pure.

use api::definition::{AppDefinition, Container, Definition, JobDefinition, JobSecret, Parameter};
use compose::stack::Object;
use model::docker::HookKind;
use model::named_volumes::NamedVolume;
use model::project_files::{COPIED_LABEL, OWNERS_LABEL};
use model::replicas::is_of_app;
use model::secrets::{FileMode, SecretUse};
use model::stack_networks::NETWORKS_LABEL;
use model::{Milli, Resource};
use sdk::launch::{Command, TaskDescription, image_volume, volume};
use serde_json::Value;
use wire::v1::container_info::docker_info::Network;
use wire::v1::container_info::{DockerInfo, Type};
use wire::v1::volume::Mode;
use wire::v1::{ContainerInfo, NetworkInfo};

/// The labels that affect a container. Others would give it the service's names and traffic.
const KEPT_LABELS: [&str; 8] = [
    NETWORKS_LABEL,
    compose::stack::LABEL,
    COPIED_LABEL,
    OWNERS_LABEL,
    api::labels::PROJECT_PATHS_LABEL,
    api::labels::EXISTING_PATHS_LABEL,
    api::labels::PROPAGATION_LABEL,
    api::labels::DOCKERENV_LABEL,
];

/// The service as a job, which has all fields that a single run needs.
pub(super) fn as_job(service: &Object) -> JobDefinition {
    let Some(app) = service.definition.app().cloned() else {
        return service.definition.job().cloned().unwrap_or_default();
    };

    let docker = app.docker().cloned().unwrap_or_default();
    let mut secrets = Vec::new();
    let mut volumes = Vec::new();
    for volume in app.container.volumes().iter().cloned() {
        if volume.secret.is_set() {
            let secret = job_secret(&app, volume.secret.as_str());
            secrets.push(JobSecret { file: volume.container_path, file_mode: volume.file_mode, ..secret });
        } else {
            volumes.push(volume);
        }
    }
    let mut variables = Vec::new();
    for (name, value) in app.env.get().cloned().unwrap_or_default() {
        match value["secret"].as_str() {
            Some(secret) => secrets.push(JobSecret { variable: name.into(), ..job_secret(&app, secret) }),
            None => variables.push((name, value)),
        }
    }
    if let Some(config) = docker.pull_config.get() {
        secrets.push(job_secret(&app, config.secret.as_str()));
    }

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
    let names: Vec<_> = networks.iter().filter_map(|network| network.name.get()).collect();
    container.set_job_networks(mode, &names);

    let mut job = JobDefinition {
        arguments: app.args,
        labels: app.labels,
        container: container.into(),
        secrets: secrets.into(),
        ..JobDefinition::default()
    };
    job.set_env(variables);
    if let Some(seconds) = app.kill_grace_period.get() {
        set_parameter(&mut job, "stop-timeout", &seconds.to_string());
    }
    if docker.privileged.get() == Some(&true) {
        set_parameter(&mut job, "privileged", "true");
    }
    job
}

/// Docker: a one-off container has anonymous volumes of its own. `service` is the path of the service.
pub(super) fn renew_anonymous_volumes(job: &mut JobDefinition, service: &str) {
    let is_anonymous = |name: &str| is_of_app(&format!("/{name}"), service);
    let Container { volumes, parameters, .. } = job.container.edit();
    for volume in volumes.edit().extract_if(.., |volume| volume.external_name().is_some_and(is_anonymous)) {
        parameters.edit().push(Parameter {
            key: "volume".into(),
            value: volume.container_path,
            unknown: None,
        });
    }
}

/// A job's secret with the source of the app's secret of this name.
fn job_secret(app: &AppDefinition, name: &str) -> JobSecret {
    let secret = app.secrets.get().and_then(|secrets| secrets.get(name));
    JobSecret {
        source: secret.map(|secret| secret.source.clone()).unwrap_or_default(),
        ..JobSecret::default()
    }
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
    // Docker Compose runs no hooks in it.
    let pairs = pairs.filter(|(key, _)| HookKind::of_parameter(key).is_none());
    let (options, parameters) =
        model::docker::split(pairs.filter(|(key, _)| !["network-alias", "tty"].contains(key)));

    let resolved = definition.app().and_then(|app| app.resolved_image(job.image())).unwrap_or_default();
    let mut task = TaskDescription {
        command: Command::Arguments(job.arguments.items().to_vec()),
        image: Some(resolved.pin(job.image())),
        environment: task_environment(job),
        limits: task_limits(job, definition),
        options,
        container: Some(container_info(&container, parameters)?),
        labels: task_labels(job),
        ..TaskDescription::default()
    };
    for name in ["cpus", "mem", "gpus"] {
        if let Some(amount) = definition.amount(name).filter(|amount| *amount > 0.0).and_then(Milli::from_f64)
        {
            task.resources.add_one(&Resource::scalar(name, amount));
        }
    }

    Ok(task)
}

fn task_environment(job: &JobDefinition) -> Vec<(String, String)> {
    let mut environment = Vec::new();
    for variable in job.env.items() {
        if let (Some(name), Some(value)) = (variable.name.get(), variable.value.get())
            && !HookKind::owns_variable(name)
        {
            environment.push((name.clone(), text_of(value)));
        }
    }
    environment
}

/// The limits of the service, by resource. A limit that is not a number means unlimited.
fn task_limits(job: &JobDefinition, definition: &Definition) -> Vec<(String, f64)> {
    let field = definition.app().map_or(&job.resource_limits, |app| &app.resource_limits);
    let Some(declared) = field.get() else { return Vec::new() };
    let mut limits = Vec::new();
    for (name, limit) in [("cpus", declared.cpus.get()), ("mem", declared.mem.get())] {
        if let Some(limit) = limit {
            limits.push((name.to_owned(), limit.as_f64().unwrap_or(f64::INFINITY)));
        }
    }
    limits
}

/// The job's [`KEPT_LABELS`], and a label for the mode of each secret file.
fn task_labels(job: &JobDefinition) -> Vec<(String, String)> {
    // The service may lack this label, since it has no command of its own.
    let mut labels = vec![(api::labels::ROOT_WORKDIR_LABEL.to_owned(), "true".to_owned())];
    for (key, value) in job.labels.get().into_iter().flatten() {
        if KEPT_LABELS.contains(&key.as_str()) {
            labels.push((key.clone(), text_of(value)));
        }
    }
    for secret in job.secrets.items() {
        if let (Some(file), Some(mode)) = (secret.file.get(), secret.file_mode.get())
            && let Ok(mode) = mode.parse::<FileMode>()
        {
            labels.push(mode.label(file));
        }
    }
    labels
}

fn text_of(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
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
                let options = mount.external.get().and_then(|external| external.options.get());
                for (key, value) in options.into_iter().flatten() {
                    if let Some(key) =
                        key.strip_prefix("dvdi/").filter(|key| !["driver", "create"].contains(key))
                    {
                        named.set_option(key, &text_of(value))?;
                    }
                }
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

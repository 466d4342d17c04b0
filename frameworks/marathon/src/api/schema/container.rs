//! Reads an app's container: image, options and volumes.

use scheduling::ExternalVolume;
use scheduling::json::Field;

use super::{linux_info, volumes};
use crate::logic::spec::{Container, ContainerType, Docker, Parameter, PortMapping, Volume, VolumeMode};

pub(super) fn kind(container: &Field<'_>) -> ContainerType {
    let words = [("DOCKER", ContainerType::Docker), ("MESOS", ContainerType::Mesos)];
    container.get("type").word(&words).unwrap_or_default()
}

/// The container with these port mappings; `None` if a required part is missing.
pub(super) fn read(app: &Field<'_>, port_mappings: Option<Vec<PortMapping>>) -> Option<Container> {
    let field = app.get("container");
    if !field.is_given() {
        // Marathon creates a container for an app in another network than the host's.
        let implicit = Container { r#type: ContainerType::Mesos, port_mappings, ..Container::default() };
        return implicit.port_mappings.is_some().then_some(implicit);
    }
    if !field.expect_object() {
        return None;
    }

    let volumes = field.get("volumes").objects();
    let volumes = volumes.iter().filter_map(read_volume).collect();

    let (r#type, docker) = (kind(&field), field.get("docker"));
    let docker = if docker.is_given() {
        Some(read_docker(&docker, r#type)?)
    } else if field.get("image").is_given() {
        Some(oldest_form(&field)?)
    } else if r#type == ContainerType::Docker {
        docker.refuse_because("not defined", "a container of type DOCKER needs an image");
        return None;
    } else {
        None
    };

    let linux_info = linux_info::read(&field);
    // Marathon has this rule too, but drops the field before it checks, and so runs the app without its profile.
    if r#type == ContainerType::Docker && linux_info.is_some() {
        field
            .get("linuxInfo")
            .refuse_because("must be empty", "only containers of type MESOS can have linuxInfo");
    }
    Some(Container { r#type, docker, volumes, port_mappings, linux_info })
}

/// Marathon 0.6: `"container": {"image": "docker:///ubuntu", "options": []}`.
fn oldest_form(container: &Field<'_>) -> Option<Docker> {
    container
        .refuse_given(&["options"], "options of the oldest format are not supported; use docker.parameters");
    let field = container.get("image");
    let image = field.filled_text()?;
    let image = image.strip_prefix("docker://").unwrap_or(&image).trim_start_matches('/');
    if image.is_empty() {
        field.invalid("error.minLength", "does not specify an image");
    }
    Some(Docker { image: image.to_owned(), ..Docker::default() })
}

fn read_docker(docker: &Field<'_>, kind: ContainerType) -> Option<Docker> {
    if !docker.expect_object() {
        return None;
    }
    let image = docker.get("image").required("an image is needed");
    let credential = docker.get("credential");
    if credential.is_given() {
        credential.refuse_because("must be empty", "store registry credentials with `tepui image login`");
    }
    let docker_fields = [docker.get("network"), docker.get("portMappings")];
    for field in docker_fields.iter().filter(|field| kind == ContainerType::Mesos && field.is_given()) {
        field.refuse_because(
            "must be empty",
            "containers of type MESOS use networks and container.portMappings",
        );
    }
    Some(Docker {
        image: image.filled_text()?,
        force_pull_image: docker.get("forcePullImage").boolean().unwrap_or(false),
        privileged: docker.get("privileged").boolean().unwrap_or(false),
        pull_config: super::secrets::name(&docker.get("pullConfig")),
        parameters: read_parameters(&docker.get("parameters"), kind),
    })
}

fn read_parameters(field: &Field<'_>, kind: ContainerType) -> Vec<Parameter> {
    let items = field.objects();
    if !items.is_empty() && kind == ContainerType::Mesos {
        field.refuse_because("must be empty", "only containers of type DOCKER can have parameters");
    }
    let parameter = |item: &Field<'_>| {
        let key = item.get("key").required("a docker run option name is required");
        let text = |field: &Field<'_>| field.loose_text().unwrap_or_default();
        let parameter = Parameter { key: text(&key), value: text(&item.get("value")) };
        item.check_docker_option(&parameter.key, &parameter.value);
        parameter
    };
    items.iter().map(parameter).collect()
}

/// Reads a secret, persistent, external or image volume, or else a bind mount. `None` after an error that leaves it unusable.
fn read_volume(field: &Field<'_>) -> Option<Volume> {
    if field.get("csi").is_given() {
        field.refuse("CSI volumes are not supported yet");
        return None;
    }

    let external = ExternalVolume::read(field);
    let required = |name, why| field.get(name).required(why);
    let container_path = required("containerPath", "the path in the container is needed").filled_text();

    if field.get("secret").is_given() {
        field.refuse_given(
            &["hostPath", "persistent", "image"],
            "a secret volume can have only containerPath, secret and fileMode",
        );
        let secret = Some(super::secrets::name(field)?.secret);
        return Some(Volume {
            container_path: container_path?,
            host_path: None,
            mode: VolumeMode::Ro,
            persistent: None,
            external: None,
            image: None,
            secret,
            file_mode: field.get("fileMode").file_mode(),
        });
    }

    field.refuse_given(&["fileMode"], "only a secret volume can have a fileMode");
    let persistent = volumes::read(&field.get("persistent"));
    let image = field.get("image").filled_text();
    if image.is_some() {
        let why = "an image volume can have only containerPath, image and mode";
        field.refuse_given(&["hostPath", "persistent", "external"], why);
    }

    let is_bind_mount =
        persistent.is_none() && !field.get("external").is_given() && !field.get("image").is_given();
    let host_path = if is_bind_mount {
        required("hostPath", "the path on the host is needed").filled_text()
    } else {
        None
    };

    let mode = required("mode", "RW or RO").word(&[("RW", VolumeMode::Rw), ("RO", VolumeMode::Ro)]);
    let volume = Volume {
        container_path: container_path?,
        host_path,
        mode: mode?,
        persistent,
        external,
        image,
        secret: None,
        file_mode: None,
    };
    if volume.persistent.is_some() {
        volumes::check_mount(field, &volume.container_path, volume.mode);
    }
    Some(volume)
}

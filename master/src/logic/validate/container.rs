//! Validation of the containers of tasks and executors: image type, volumes, secrets.

use wire::v1;
use wire::v1::volume::source;
use wire::v1::{container_info, secret as secrets};

/// Whether a task shares the cgroups of its executor, which is the default.
pub(super) fn shares_cgroups(container: Option<&v1::ContainerInfo>) -> bool {
    container.and_then(|container| container.linux_info.as_ref()).is_none_or(v1::LinuxInfo::share_cgroups)
}

/// Validates the `ContainerInfo` of a task or executor. The error is Mesos' message.
pub(super) fn check(container: &v1::ContainerInfo) -> Result<(), String> {
    for (index, mount) in container.volumes.iter().enumerate() {
        volume(mount).map_err(|why| format!("Invalid volume #{}: {why}", index + 1))?;
    }
    if container.r#type() == container_info::Type::Docker {
        let docker = container.docker.as_ref();
        let docker = docker.ok_or("DockerInfo 'docker' is not set for DOCKER typed ContainerInfo")?;
        if docker.parameters.iter().any(|parameter| parameter.key == "name") {
            return Err("Parameter in DockerInfo must not be 'name'".to_owned());
        }
    }
    Ok(())
}

/// Requires that a volume has exactly one origin, and that a `source` has the field of its type.
fn volume(volume: &v1::Volume) -> Result<(), String> {
    let is_set = [volume.host_path.is_some(), volume.image.is_some(), volume.source.is_some()];
    if is_set.into_iter().filter(|is_set| *is_set).count() != 1 {
        return Err("Exactly one of 'host_path', 'image' and 'source' should be set for volume".to_owned());
    }
    let Some(origin) = &volume.source else { return Ok(()) };
    let (name, is_present) = match origin.r#type() {
        source::Type::Unknown => return Err("'source.type' is unknown".to_owned()),
        source::Type::DockerVolume => ("docker_volume", origin.docker_volume.is_some()),
        source::Type::HostPath => ("host_path", origin.host_path.is_some()),
        source::Type::SandboxPath => ("sandbox_path", origin.sandbox_path.is_some()),
        source::Type::Secret => ("secret", origin.secret.is_some()),
        source::Type::CsiVolume => ("csi_volume", origin.csi_volume.is_some()),
    };
    if !is_present {
        let kind = origin.r#type().as_str_name();
        return Err(format!("'source.{name}' is not set for {kind} volume"));
    }
    origin.secret.as_ref().map_or(Ok(()), secret)
}

/// Validates a `Secret`. The error is Mesos' message.
pub(super) fn secret(secret: &v1::Secret) -> Result<(), String> {
    let wrong = |text: &str| Err(text.to_owned());
    match (secret.r#type(), &secret.reference, &secret.value) {
        (secrets::Type::Unknown, ..) => wrong("Secret of type UNKNOWN is not allowed"),
        (secrets::Type::Reference, None, _) => {
            wrong("Secret of type REFERENCE must have the 'reference' field set")
        }
        (secrets::Type::Reference, _, Some(_)) => {
            wrong("Secret of type REFERENCE must not have the 'value' field set")
        }
        (secrets::Type::Value, _, None) => wrong("Secret of type VALUE must have the 'value' field set"),
        (secrets::Type::Value, Some(_), _) => {
            wrong("Secret of type VALUE must not have the 'reference' field set")
        }
        _ => Ok(()),
    }
}

//! Secrets of tasks: their paths, references to them, and redaction. Redaction removes the values before a task is shown
//! or saved. It stays visible that there is a secret.

pub mod copies;
mod file_mode;
mod path;
mod uses;

use wire::v1;

pub use file_mode::{FileMode, InvalidFileMode};
pub use path::SecretPath;
pub use uses::{SecretTarget, SecretUse};

/// Maximum size of a stored secret's value.
pub const MAX_SECRET_BYTES: usize = 256 << 10;

/// Removes the values of secrets from a task before it is shown.
pub fn redact_task(task: &mut v1::Task) {
    if let Some(container) = &mut task.container {
        redact_container(container);
    }
    if let Some(command) = task.health_check.as_mut().and_then(|check| check.command.as_mut()) {
        redact_command(command);
    }
}

/// Removes the values of secrets from the description of a task and its executor. The task can't be launched with it any
/// more.
pub fn redact_task_info(task: &mut v1::TaskInfo) {
    task.container.iter_mut().for_each(redact_credentials);
    secrets_of_task(task).into_iter().for_each(redact_secret);
    if let Some(executor) = &mut task.executor {
        executor.container.iter_mut().for_each(redact_container);
        executor.command.iter_mut().for_each(redact_command);
    }
}

/// Removes the values of secrets from a command's environment.
pub fn redact_command(command: &mut v1::CommandInfo) {
    secrets_of_command(command).for_each(redact_secret);
}

/// Removes the values of secrets from a container's image and volumes.
pub fn redact_container(container: &mut v1::ContainerInfo) {
    redact_credentials(container);
    secrets_of_container(container).into_iter().for_each(redact_secret);
}

/// Removes the passwords of images, which Mesos had before secrets.
fn redact_credentials(container: &mut v1::ContainerInfo) {
    let root_image = container.mesos.as_mut().and_then(|mesos| mesos.image.as_mut());
    let images =
        root_image.into_iter().chain(container.volumes.iter_mut().filter_map(|volume| volume.image.as_mut()));
    let credentials = images.filter_map(|image| image.docker.as_mut()?.credential.as_mut());
    credentials.for_each(|credential| credential.secret = None);
}

/// Removes the value of a secret. Its reference stays, since that is only a name. If the master has resolved the reference,
/// the type is reset to REFERENCE.
fn redact_secret(secret: &mut v1::Secret) {
    secret.value = None;
    if secret.reference.is_some() {
        secret.set_type(v1::secret::Type::Reference);
    }
}

/// The secrets of a task's command, checks and container, without those of its executor.
pub fn secrets_of_task(task: &mut v1::TaskInfo) -> Vec<&mut v1::Secret> {
    let health_check = task.health_check.as_mut().and_then(|check| check.command.as_mut());
    let check = task.check.as_mut().and_then(|check| check.command.as_mut());
    let commands = task.command.iter_mut().chain(health_check).chain(check.map(|check| &mut check.command));
    commands
        .flat_map(secrets_of_command)
        .chain(task.container.iter_mut().flat_map(secrets_of_container))
        .collect()
}

/// The secrets of an executor's command and container.
pub fn secrets_of_executor(executor: &mut v1::ExecutorInfo) -> Vec<&mut v1::Secret> {
    let command_secrets = executor.command.iter_mut().flat_map(secrets_of_command);
    command_secrets.chain(executor.container.iter_mut().flat_map(secrets_of_container)).collect()
}

fn secrets_of_command(command: &mut v1::CommandInfo) -> impl Iterator<Item = &mut v1::Secret> {
    let environment = command.environment.iter_mut().flat_map(|environment| &mut environment.variables);
    environment.filter_map(|variable| variable.secret.as_mut())
}

fn secrets_of_container(container: &mut v1::ContainerInfo) -> Vec<&mut v1::Secret> {
    fn of_image(image: &mut Option<v1::Image>) -> Option<&mut v1::Secret> {
        image.as_mut()?.docker.as_mut()?.config.as_mut()
    }
    let mut secrets = Vec::from_iter(container.mesos.as_mut().and_then(|mesos| of_image(&mut mesos.image)));
    for volume in &mut container.volumes {
        secrets.extend(of_image(&mut volume.image));
        let Some(source) = &mut volume.source else { continue };
        secrets.extend(source.secret.as_mut());
        if let Some(provisioned) = source.csi_volume.as_mut().and_then(|csi| csi.static_provisioning.as_mut())
        {
            secrets.extend(provisioned.node_stage_secrets.values_mut());
            secrets.extend(provisioned.node_publish_secrets.values_mut());
        }
    }
    secrets
}

/// The names of the secrets with which a container's images are pulled.
pub fn pull_references(container: &v1::ContainerInfo) -> impl Iterator<Item = &str> {
    let root_image = container.mesos.as_ref().and_then(|mesos| mesos.image.as_ref());
    let images =
        root_image.into_iter().chain(container.volumes.iter().filter_map(|volume| volume.image.as_ref()));
    images.filter_map(|image| reference_name(image.docker.as_ref()?.config.as_ref()?))
}

/// The names of the secrets that a container has as files.
pub fn file_references(container: &v1::ContainerInfo) -> impl Iterator<Item = &str> {
    container.volumes.iter().filter_map(|volume| reference_name(volume.source.as_ref()?.secret.as_ref()?))
}

/// The name of the stored secret to which a secret refers.
pub fn reference_name(secret: &v1::Secret) -> Option<&str> {
    secret.reference.as_ref().map(|reference| reference.name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CANARY: &str = "Q0FOQVJZ";

    fn read<M: wire::V1Message>(text: &str) -> M {
        wire::json::from_slice(text.replace("CANARY", CANARY).as_bytes()).unwrap()
    }

    #[test]
    fn redaction_removes_all_secret_values() {
        let container = r#"{"type":"MESOS",
            "mesos":{"image":{"type":"DOCKER","docker":{"name":"i",
                "credential":{"principal":"p","secret":"CANARY"},
                "config":{"type":"VALUE","value":{"data":"CANARY"}}}}},
            "volumes":[
                {"mode":"RO","container_path":"a","source":{"type":"SECRET",
                    "secret":{"type":"VALUE","value":{"data":"CANARY"}}}},
                {"mode":"RO","container_path":"b","image":{"type":"DOCKER","docker":{"name":"i",
                    "config":{"type":"VALUE","value":{"data":"CANARY"}}}}},
                {"mode":"RO","container_path":"c","source":{"type":"CSI_VOLUME","csi_volume":{"plugin_name":"p",
                    "static_provisioning":{"volume_id":"v","volume_capability":{"access_mode":{"mode":"SINGLE_NODE_WRITER"}},
                        "node_stage_secrets":{"k":{"type":"VALUE","value":{"data":"CANARY"}}},
                        "node_publish_secrets":{"k":{"type":"VALUE","value":{"data":"CANARY"}}}}}}}]}"#;
        let command = r#"{"value":"true","environment":{"variables":[
            {"name":"OPEN","value":"told"},
            {"name":"S","type":"SECRET","secret":{"type":"VALUE","value":{"data":"CANARY"}}},
            {"name":"R","type":"SECRET","secret":{"type":"REFERENCE","reference":{"name":"vault","key":"k"}}}]}}"#;
        let mut task = v1::Task {
            container: Some(Box::new(read(container))),
            health_check: Some(Box::new(read(&format!(r#"{{"type":"COMMAND","command":{command}}}"#)))),
            ..v1::Task::default()
        };
        let mut info = v1::TaskInfo {
            container: Some(read(container)),
            command: Some(read(command)),
            health_check: task.health_check.as_deref().cloned(),
            check: Some(read(&format!(r#"{{"type":"COMMAND","command":{{"command":{command}}}}}"#))),
            ..v1::TaskInfo::default()
        };
        let told = |task: &v1::Task| String::from_utf8(wire::json::to_vec(task)).unwrap();
        let told_info = |info: &v1::TaskInfo| String::from_utf8(wire::json::to_vec(info)).unwrap();
        assert_eq!((told(&task).matches(CANARY).count(), told_info(&info).matches(CANARY).count()), (7, 9));
        // Logs don't show the values either.
        let log = format!("{info:?}");
        assert!(!log.contains("CANARY") && !log.contains(CANARY), "{log}");
        redact_task(&mut task);
        redact_task_info(&mut info);
        let left = told(&task);
        assert!(!left.contains(CANARY) && !told_info(&info).contains(CANARY), "{left}");
        // Everything else stays.
        for kept in [r#""principal":"p""#, r#""type":"VALUE""#, r#""value":"told""#, r#""name":"vault""#] {
            assert!(left.contains(kept), "{kept} in {left}");
        }
    }
}

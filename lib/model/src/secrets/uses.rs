//! Adds references to secrets to a task. The master replaces them with the values when it launches the task.

use wire::v1;
use wire::v1::environment::{Variable, variable};
use wire::v1::volume::{Mode, Source, source};

/// How a task gets a secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SecretTarget {
    /// The environment variable with this name. It replaces another one of the same name.
    Variable(String),
    /// A read-only file in memory; a relative path is in the sandbox.
    File(String),
    /// The `config.json` with which its image is pulled.
    PullConfig,
}

/// A secret that a task uses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecretUse {
    /// The secret's path.
    pub source: String,
    /// The place in the task.
    pub target: SecretTarget,
}

impl SecretUse {
    /// Adds the reference to a task that has its command and image.
    pub fn add_to(&self, task: &mut v1::TaskInfo) {
        let secret = Some(v1::Secret {
            r#type: Some(v1::secret::Type::Reference.into()),
            reference: Some(v1::secret::Reference { name: self.source.clone(), key: None }),
            value: None,
        });

        match &self.target {
            SecretTarget::Variable(name) => {
                let environment = task.command.get_or_insert_default().environment.get_or_insert_default();
                environment.variables.retain(|variable| variable.name != *name);
                let kind = Some(variable::Type::Secret.into());
                environment.variables.push(Variable {
                    name: name.clone(),
                    r#type: kind,
                    value: None,
                    secret,
                });
            }
            SecretTarget::File(path) => {
                let kind = v1::container_info::Type::Mesos.into();
                let container = task
                    .container
                    .get_or_insert_with(|| v1::ContainerInfo { r#type: kind, ..Default::default() });
                container.volumes.push(v1::Volume {
                    mode: Mode::Ro.into(),
                    container_path: path.clone(),
                    source: Some(Source {
                        r#type: Some(source::Type::Secret.into()),
                        secret,
                        ..Default::default()
                    }),
                    ..Default::default()
                });
            }
            SecretTarget::PullConfig => {
                let Some(container) = &mut task.container else { return };
                if let Some(docker_info) = &container.docker {
                    // `DockerInfo` has no field for this secret, so it goes where other containers have it.
                    let docker =
                        Some(v1::image::Docker { name: docker_info.image.clone(), ..Default::default() });
                    let image =
                        v1::Image { r#type: v1::image::Type::Docker.into(), docker, ..Default::default() };
                    container.mesos.get_or_insert_default().image.get_or_insert(image);
                }

                let image = container.mesos.as_mut().and_then(|mesos| mesos.image.as_mut());
                if let Some(docker) = image.and_then(|image| image.docker.as_mut()) {
                    docker.config = secret;
                }
            }
        }
    }
}

//! The secrets of an app or a pod. A definition has only their paths: the master adds the values to each launch.

use std::collections::BTreeMap;

use model::secrets::{SecretTarget, SecretUse};
use serde::{Deserialize, Serialize};

use super::{PodContainer, Spec};

/// An entry of `secrets`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecretSource {
    /// The secret's path, as the user wrote it.
    pub source: String,
}

/// The name of an entry of `secrets`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SecretName {
    pub secret: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum EnvValue {
    Text(String),
    Secret(SecretName),
}

pub type Environment = BTreeMap<String, EnvValue>;

/// The variables that don't refer to secrets.
pub fn plain_variables(environment: &Environment) -> impl Iterator<Item = (String, String)> + '_ {
    environment.iter().filter_map(|(name, value)| match value {
        EnvValue::Text(text) => Some((name.clone(), text.clone())),
        EnvValue::Secret(_) => None,
    })
}

impl Spec {
    /// The secrets of an app's task, or of a container of a pod.
    pub fn secret_uses(&self, container: Option<&PodContainer>) -> Vec<SecretUse> {
        if self.secrets.is_empty() {
            return Vec::new();
        }

        let mut uses = Vec::new();
        let mut add = |name: &str, target: SecretTarget| {
            if let Some(secret) = self.secrets.get(name) {
                uses.push(SecretUse { source: secret.source.clone(), target });
            }
        };

        let container_env = container.into_iter().flat_map(|container| &container.environment);
        // Collected into a map, so that a container's variables override the pod's.
        let variables: BTreeMap<&String, &EnvValue> = self.env.iter().chain(container_env).collect();
        for (name, value) in variables {
            if let EnvValue::Secret(reference) = value {
                add(&reference.secret, SecretTarget::Variable(name.clone()));
            }
        }

        for volume in self.container.iter().flat_map(|container| &container.volumes) {
            if let Some(secret) = &volume.secret {
                add(secret, SecretTarget::File(volume.container_path.clone()));
            }
        }
        if let (Some(pod), Some(container)) = (&self.pod, container) {
            for mount in &container.volume_mounts {
                if let Some(secret) = pod.secret_of(&mount.name) {
                    add(secret, SecretTarget::File(mount.mount_path.clone()));
                }
            }
        }

        let pull = match container {
            Some(container) => container.image.as_ref().and_then(|image| image.pull_config.as_ref()),
            None => self.docker().and_then(|docker| docker.pull_config.as_ref()),
        };
        if let Some(pull) = pull {
            add(&pull.secret, SecretTarget::PullConfig);
        }
        uses
    }
}

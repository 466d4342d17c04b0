//! Writes the secrets of flags into the definition of an app, in Marathon's format.

use std::collections::BTreeMap;

use api::definition::{AppDefinition, SecretName, SecretSource, Volume};
use model::secrets::{SecretTarget, SecretUse};

/// Adds a use of a secret. Fields that the definition lacks begin as in `current`, the app as it is.
pub fn apply(secret_use: &SecretUse, definition: &mut AppDefinition, current: &AppDefinition) {
    let secret = declare(definition.secrets.edit_from(&current.secrets), &secret_use.source);
    match &secret_use.target {
        SecretTarget::Variable(name) => {
            definition.env.edit_from(&current.env).insert(name.clone(), SecretName::new(&secret).to_json());
        }
        SecretTarget::File(path) => {
            let container = definition.container.edit_from(&current.container);
            container.default_to_mesos();
            container.volumes.edit().retain(|volume| volume.container_path.as_str() != path);
            container.volumes.edit().push(Volume::secret_file(path, &secret));
        }
        SecretTarget::PullConfig => {
            let container = definition.container.edit_from(&current.container);
            container.docker.edit().pull_config = SecretName::new(&secret).into();
        }
    }
}

/// The name of a secret in `secrets`, where it is added if it is missing.
fn declare(secrets: &mut BTreeMap<String, SecretSource>, source: &str) -> String {
    if let Some((name, _)) = secrets.iter().find(|(_, secret)| secret.source.as_str() == source) {
        return name.clone();
    }
    let mut names = (0..=secrets.len()).map(|number| format!("secret{number}"));
    let name = names.find(|name| !secrets.contains_key(name)).expect("there are more names than secrets");
    secrets.insert(name.clone(), SecretSource::new(source));
    name
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unrelated_secrets_and_volumes_are_preserved() {
        let current = json!({
            "secrets": {"secret0": {"source": "/a"}},
            "container": {"type": "DOCKER", "volumes": [{"containerPath": "x"}, {"containerPath": "key"}]},
        });
        let mut definition = AppDefinition::default();
        for (source, target) in
            [("/b", SecretTarget::File("key".into())), ("/a", SecretTarget::Variable("A".into()))]
        {
            apply(
                &SecretUse { source: source.into(), target },
                &mut definition,
                &AppDefinition::from_json(&current),
            );
        }
        let volumes = json!([{"containerPath": "x"}, {"containerPath": "key", "secret": "secret1"}]);
        let expected = json!({
            "secrets": {"secret0": {"source": "/a"}, "secret1": {"source": "/b"}},
            "container": {"type": "DOCKER", "volumes": volumes},
            "env": {"A": {"secret": "secret0"}},
        });
        assert_eq!(definition.to_json(), expected);
    }
}

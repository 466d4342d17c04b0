//! Writes the secrets of flags into the definition of an app, in Marathon's format.

use model::secrets::{SecretTarget, SecretUse};
use serde_json::{Map, Value, json};

use super::definition::object;

/// Adds a use of a secret. Fields that the definition lacks begin as in `current`, the app as it is.
pub fn apply(one: &SecretUse, definition: &mut Map<String, Value>, current: &Value) {
    let secret = declare(object(definition, current, "secrets"), &one.source);
    match &one.target {
        SecretTarget::Variable(name) => {
            object(definition, current, "env").insert(name.clone(), json!({ "secret": secret }));
        }
        SecretTarget::File(path) => {
            let container = object(definition, current, "container");
            if container.is_empty() {
                container.insert("type".to_owned(), json!("MESOS"));
            }
            let mut volumes = container.get("volumes").and_then(Value::as_array).cloned().unwrap_or_default();
            volumes.retain(|volume| volume["containerPath"] != **path);
            volumes.push(json!({ "containerPath": path, "secret": secret }));
            container.insert("volumes".to_owned(), volumes.into());
        }
        SecretTarget::PullConfig => {
            let container = object(definition, current, "container");
            container.insert("type".to_owned(), json!("MESOS"));
            object(container, &Value::Null, "docker")
                .insert("pullConfig".to_owned(), json!({ "secret": secret }));
        }
    }
}

/// The name of a secret in `secrets`, where it is added if it is missing.
fn declare(secrets: &mut Map<String, Value>, source: &str) -> String {
    if let Some((name, _)) = secrets.iter().find(|(_, secret)| secret["source"] == *source) {
        return name.clone();
    }
    let mut names = (0..=secrets.len()).map(|number| format!("secret{number}"));
    let name = names.find(|name| !secrets.contains_key(name)).expect("there are more names than secrets");
    secrets.insert(name.clone(), json!({ "source": source }));
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_secrets_and_volumes_stay() {
        let current = json!({
            "secrets": {"secret0": {"source": "/a"}},
            "container": {"type": "DOCKER", "volumes": [{"containerPath": "x"}, {"containerPath": "key"}]},
        });
        let mut definition = Map::new();
        for (source, target) in
            [("/b", SecretTarget::File("key".into())), ("/a", SecretTarget::Variable("A".into()))]
        {
            apply(&SecretUse { source: source.into(), target }, &mut definition, &current);
        }
        let volumes = json!([{"containerPath": "x"}, {"containerPath": "key", "secret": "secret1"}]);
        let expected = json!({
            "secrets": {"secret0": {"source": "/a"}, "secret1": {"source": "/b"}},
            "container": {"type": "DOCKER", "volumes": volumes},
            "env": {"A": {"secret": "secret0"}},
        });
        assert_eq!(Value::Object(definition), expected);
    }
}

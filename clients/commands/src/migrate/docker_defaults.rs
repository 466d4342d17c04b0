//! Docker's default privileges as parameters of a definition. Agents grant less by default, so programs such as `ping`
//! and `sudo` would fail after a move.

use api::definition::{Definition, Parameter};

pub(super) const NAMES: &str = "Docker's default privileges (NET_RAW, MKNOD, setuid)";
const CAPABILITIES: [&str; 2] = ["NET_RAW", "MKNOD"];
const NO_NEW_PRIVILEGES: &str = "no-new-privileges";

/// A copy of the definition with each of Docker's default privileges that it neither adds nor drops itself.
/// `None` if there is nothing to add, as for a privileged container or one that isn't Docker's.
pub(super) fn add(definition: &Definition) -> Option<Definition> {
    if !definition.is_docker() || is_privileged(definition) {
        return None;
    }
    let missing = missing_defaults(definition);
    if missing.is_empty() {
        return None;
    }
    let mut widened = definition.clone();
    let container = widened.container_mut()?;
    match container.docker.get_mut() {
        Some(docker) => docker.parameters.edit().extend(missing),
        None if definition.job().is_some() => container.parameters.edit().extend(missing),
        None => return None,
    }
    Some(widened)
}

/// The values of a Docker parameter, in upper case.
fn values_of(definition: &Definition, key: &str) -> Vec<String> {
    let parameters = definition.parameters().iter().filter(|parameter| parameter.key.as_str().trim() == key);
    parameters.map(|parameter| parameter.value.text().trim().to_ascii_uppercase()).collect()
}

fn is_privileged(definition: &Definition) -> bool {
    let docker = definition.app().and_then(|app| app.docker());
    docker.is_some_and(|docker| docker.privileged.get() == Some(&true))
        || values_of(definition, "privileged").iter().any(|value| value != "FALSE")
}

/// The parameters for those of Docker's default privileges that the definition doesn't mention.
fn missing_defaults(definition: &Definition) -> Vec<Parameter> {
    let mut mentioned = values_of(definition, "cap-add");
    mentioned.extend(values_of(definition, "cap-drop"));
    let mut missing = Vec::new();
    for name in CAPABILITIES {
        if !mentioned.iter().any(|value| value == "ALL" || value.trim_start_matches("CAP_") == name) {
            missing.push(parameter("cap-add", name));
        }
    }
    let security_options = values_of(definition, "security-opt");
    if !security_options.iter().any(|value| value.to_ascii_lowercase().starts_with(NO_NEW_PRIVILEGES)) {
        missing.push(parameter("security-opt", &format!("{NO_NEW_PRIVILEGES}:false")));
    }
    missing
}

fn parameter(key: &str, value: &str) -> Parameter {
    Parameter { key: key.into(), value: value.into(), unknown: None }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn added(definition: &Definition) -> Option<String> {
        let all = add(definition)?;
        assert_eq!(add(&all), None);
        let new = &all.parameters()[definition.parameters().len()..];
        Some(new.iter().map(|parameter| parameter.value.as_str()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn defaults_never_override_what_a_definition_says() {
        let app = |docker: Value| added(&Definition::of_app(&json!({"container": {"docker": docker}})));
        let with =
            |key: &str, value: &str| app(json!({"image": "a", "parameters": [{"key": key, "value": value}]}));
        assert_eq!(with("label", "a").unwrap(), "NET_RAW MKNOD no-new-privileges:false");
        assert_eq!(with("cap-drop", "cap_net_raw").unwrap(), "MKNOD no-new-privileges:false");
        assert_eq!(with("cap-drop", "all").unwrap(), "no-new-privileges:false");
        assert_eq!(with("security-opt", "no-new-privileges").unwrap(), "NET_RAW MKNOD");
        assert_eq!(app(json!({"image": "a", "privileged": true})), None);
    }

    #[test]
    fn only_the_type_docker_has_the_defaults() {
        let job = |container: Value| added(&Definition::of_job(&json!({"container": container})));
        assert!(job(json!({"image": "a"})).is_some());
        assert_eq!(job(json!({"type": "mesos", "image": "a"})), None);
        assert_eq!(job(Value::Null), None);
    }
}

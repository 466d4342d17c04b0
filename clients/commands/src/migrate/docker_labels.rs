//! The labels with which an app or job of type DOCKER runs as it did on Mesos.
//!
//! Mesos passes neither a working directory nor a user to Docker, and Docker creates `/.dockerenv`.

use api::definition::Definition;
use api::labels::{IMAGE_USER_LABEL, MIGRATED_LABELS};

/// Adds the labels that a definition doesn't set itself. If the workload is `deployed` on tepui already, it gets only those
/// that it has there, since each can separate a program from its data.
pub(super) fn add(definition: &mut Definition, deployed: Option<&Definition>) {
    // A member of a stack was exported from tepui.
    if !definition.is_docker() || definition.label(compose::stack::LABEL).is_some() {
        return;
    }

    for key in MIGRATED_LABELS {
        if definition.label(key).is_none()
            && let Some(value) = deployed.map_or(Some("true"), |deployed| deployed.label(key))
        {
            definition.set_label(key, value);
        }
    }
}

/// Says that a definition's user has no effect, if it names one. Chronos shows root for a job without one.
pub(super) fn note_on_user(definition: &Definition) -> Option<String> {
    if !definition.is_docker() || definition.label(IMAGE_USER_LABEL) != Some("true") {
        return None;
    }

    let json = definition.to_json();
    let field = if definition.job().is_some() { "runAsUser" } else { "user" };
    let user = json[field].as_str().filter(|user| !["", "root"].contains(user))?;
    Some(format!(
        "as on Mesos, its {field} '{user}' is ignored; the label {IMAGE_USER_LABEL}=false applies it"
    ))
}

#[cfg(test)]
mod tests {
    use api::labels::DOCKERENV_LABEL;
    use serde_json::{Value, json};

    use super::*;

    fn app(kind: &str, labels: &Value) -> Definition {
        Definition::of_app(&json!({"container": {"type": kind, "docker": {"image": "a"}}, "labels": labels}))
    }

    fn values(mut definition: Definition, deployed: Option<&Definition>) -> String {
        add(&mut definition, deployed);
        MIGRATED_LABELS.map(|key| definition.label(key).unwrap_or("-")).join(" ")
    }

    #[test]
    fn only_docker_workloads_from_mesos_get_the_labels() {
        assert_eq!(values(app("DOCKER", &json!({})), None), "true true true");
        assert_eq!(values(Definition::of_job(&json!({"container": {"image": "a"}})), None), "true true true");
        assert_eq!(values(app("DOCKER", &json!({IMAGE_USER_LABEL: "false"})), None), "true false true");
        assert_eq!(values(app("DOCKER", &json!({"tepui.stack": "shop"})), None), "- - -");
        assert_eq!(values(app("MESOS", &json!({})), None), "- - -");
    }

    #[test]
    fn an_ignored_user_is_named() {
        let mut job = Definition::of_job(&json!({"container": {"image": "a"}, "runAsUser": "web"}));
        assert_eq!(note_on_user(&job), None);

        add(&mut job, None);
        assert!(note_on_user(&job).unwrap().contains("runAsUser 'web' is ignored"));
    }

    #[test]
    fn a_deployed_workload_neither_gains_nor_loses_a_label() {
        let deployed = app("DOCKER", &json!({DOCKERENV_LABEL: "true"}));
        assert_eq!(values(app("DOCKER", &json!({})), Some(&deployed)), "true - -");
    }
}

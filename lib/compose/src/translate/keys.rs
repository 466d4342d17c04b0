//! Reports the keys of a service that have no effect or can't work.

use super::service::Service;
use crate::{Node, Value};

/// The keys of a service that are translated, or that change nothing on a cluster. Keys that become Docker parameters
/// unchanged are in [`super::parameters`].
const HANDLED: &str = "attach build command configs container_name cpus depends_on deploy devices dns dns_search entrypoint \
    environment expose extends gpus healthcheck hostname image init ipc labels links mem_limit mem_reservation \
    network_mode networks oom_score_adj pid ports privileged profiles pull_policy restart runtime scale secrets \
    security_opt stdin_open stop_grace_period sysctls tmpfs ulimits volumes";

/// Keys that can't work, with advice.
const REFUSED: [(&str, &str); 3] = [
    ("volumes_from", "mount the same named volumes in both services"),
    ("use_api_socket", "agents run no Docker daemon"),
    ("provider", "run the service from an image"),
];

/// Keys without effect for which there is a specific reason.
const REASONS: [(&str, &str); 4] = [
    ("logging", "output is kept in the task's sandbox; see `tepui app logs`"),
    ("platform", "each agent pulls the image for its own platform"),
    ("memswap_limit", "containers never swap"),
    ("cpu_shares", "CPU shares are derived from deploy.resources.reservations.cpus"),
];

/// Refuses the keys of a service that can't work, and warns about those without effect.
pub(super) fn check(service: &Service<'_>) {
    let node = service.node;
    let has_image = node.text("image").is_some_and(|image| !image.is_empty());
    let has_build = node.get("build").is_some();
    if !has_image && !has_build {
        service.refuse(node, "it needs image or build");
    }
    for (key, value) in others(node, HANDLED) {
        let is_for_build = key == "platform" && has_build;
        if !super::parameters::is_copied(key) && !is_for_build {
            report_unhandled(service, key, value);
        }
    }
    if let Some(policy) = node.get("pull_policy") {
        let has_effect = match policy.as_str() {
            Some("always" | "missing" | "if_not_present") => true,
            Some("build") => has_build,
            _ => false,
        };
        if !has_effect {
            service.warn(policy, "this pull_policy has no effect: an agent pulls the image if it is missing");
        }
    }
    let values = node.map("environment").map(|(_, value)| value).chain(node.get("hostname"));
    for value in values.filter(|value| value.as_str().is_some_and(has_template)) {
        service.warn(value, "Swarm's templates such as {{.Task.Slot}} are not expanded");
    }
}

fn report_unhandled(service: &Service<'_>, key: &str, value: &Node) {
    if let Some((_, advice)) = REFUSED.iter().find(|(name, _)| *name == key) {
        service.refuse(value, &format!("{key} is not supported: {advice}"));
    } else if let Some((_, reason)) = REASONS.iter().find(|(name, _)| *name == key) {
        service.warn(value, &format!("{key} has no effect: {reason}"));
    } else {
        service.warn(value, &format!("{key} has no effect"));
    }
}

/// Warns about the keys of the mapping at a path, except for the handled ones, which are separated by spaces.
pub(super) fn warn_about_others(service: &Service<'_>, path: &[&str], handled: &str) {
    for (key, value) in service.node.find(path).into_iter().flat_map(|node| others(node, handled)) {
        service.warn(value, &format!("{}.{key} has no effect", path.join(".")));
    }
}

/// The entries that ask for something, except for the handled ones, which are separated by spaces.
pub(super) fn others<'n>(node: &'n Node, handled: &'n str) -> impl Iterator<Item = (&'n str, &'n Node)> {
    node.entries().filter(move |(key, value)| is_set(value) && !handled.split(' ').any(|known| known == *key))
}

/// Whether a value is neither false nor empty.
pub(super) fn is_set(node: &Node) -> bool {
    match &node.value {
        Value::Null | Value::Bool(false) => false,
        Value::Text(text) => !text.is_empty(),
        Value::List(items) => !items.is_empty(),
        Value::Map(entries) => !entries.is_empty(),
        _ => true,
    }
}

/// Whether a text contains one of Swarm's templates, such as `{{.Task.Slot}}`.
pub(super) fn has_template(text: &str) -> bool {
    let mut actions = text.split("{{").skip(1).map(str::trim_start);
    actions.any(|action| [".Service.", ".Node.", ".Task."].iter().any(|object| action.starts_with(object)))
}

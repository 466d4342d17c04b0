//! Checks what only the whole project shows: references, conflicting keys and dependency cycles.

use std::collections::BTreeMap;

use crate::node::Tag;
use crate::problem::{Report, quote};
use crate::project::references;
use crate::{Map, Node, Project};

/// Keys of a service that must agree with their counterpart below `deploy`.
const COUNTERPARTS: [(&str, &[&str]); 5] = [
    ("scale", &["deploy", "replicas"]),
    ("cpus", &["deploy", "resources", "limits", "cpus"]),
    ("mem_limit", &["deploy", "resources", "limits", "memory"]),
    ("pids_limit", &["deploy", "resources", "limits", "pids"]),
    ("mem_reservation", &["deploy", "resources", "reservations", "memory"]),
];

/// Reports all such errors.
pub(crate) fn validate(project: &Project, report: &mut Report) {
    let mut containers = BTreeMap::new();
    for (name, service) in project.services.iter().filter(|(_, service)| service.tag != Tag::Invalid) {
        // A node that is tagged as invalid has been reported already.
        let mut error = |node: &Node, message: String| {
            if node.tag != Tag::Invalid {
                report.error(node.at.problem(format!("services.{name}: {message}")));
            }
        };
        check_keys(service, &mut error);
        check_references(project, service, &mut error);
        if let Some(container) = service.get("container_name")
            && let Some(other) = containers.insert(container.as_str(), name)
        {
            error(container, format!("the service {other} has the same container_name"));
        }
    }

    for (section, resources) in project.resources() {
        for (name, resource) in resources.iter().filter(|(_, resource)| resource.tag != Tag::Invalid) {
            if let Some(message) = resource_error(section, resource) {
                report.error(resource.at.problem(format!("{section}.{name}: {message}")));
            }
        }
    }

    check_cycles(&project.services, report);
}

/// Reports a missing image, and keys of a service that contradict each other.
fn check_keys(service: &Node, error: &mut dyn FnMut(&Node, String)) {
    if ["image", "build", "provider"].iter().all(|key| service.entry(key).is_none()) {
        error(service, "\"image\" is missing or empty".to_owned());
    }
    if let Some(mode) = service.get("network_mode")
        && service.map("networks").next().is_some()
    {
        error(mode, "network_mode and networks are mutually exclusive".to_owned());
    }

    for (key, path) in COUNTERPARTS {
        if let Some((value, _)) =
            service.get(key).zip(service.find(path)).filter(|(value, counterpart)| value != counterpart)
        {
            error(value, format!("{key} and {} differ; keep only one", path.join(".")));
        }
    }

    if let Some(replicas) = service.get("scale").or(service.find(&["deploy", "replicas"])) {
        match replicas.as_i64() {
            Some(..0) => error(replicas, "the number of replicas is negative".to_owned()),
            Some(2..) if service.get("container_name").is_some() => {
                error(replicas, "several replicas can't share a container_name; remove it".to_owned());
            }
            _ => {}
        }
    }
}

/// Reports a service's references to undefined resources, and to undefined or disabled services.
fn check_references(project: &Project, service: &Node, error: &mut dyn FnMut(&Node, String)) {
    for (section, resources) in project.resources() {
        for (key, node) in
            references(service, section).into_iter().filter(|(key, _)| !resources.contains_key(*key))
        {
            let advice = if section == "volumes" { ", or start a path with ./" } else { "" };
            let kind = section.trim_end_matches('s');
            error(
                node,
                format!(
                    "undefined {kind} {}; declare it under the top-level key {section}{advice}",
                    quote(key)
                ),
            );
        }
    }

    for (name, dependency) in service.map("depends_on") {
        let is_disabled = project.disabled.contains(name);
        if is_disabled && dependency.flag("required") {
            error(dependency, format!("depends on {name}, which no active profile enables; use --profile"));
        } else if !is_disabled && !project.services.contains_key(name) {
            error(dependency, format!("depends on the undefined service {}", quote(name)));
        }
    }
}

/// What is wrong with the combination of keys in a volume, secret or config, if anything.
fn resource_error(section: &str, resource: &Node) -> Option<&'static str> {
    let count = |keys: &[&str]| keys.iter().filter(|key| resource.entry(key).is_some()).count();
    let is_external = resource.flag("external");
    let content_sources = count(&["file", "environment", "content"]);
    match (section, content_sources) {
        _ if resource.entries().any(|(_, value)| value.tag == Tag::Invalid) => None,
        ("volumes", _) if is_external && count(&["driver", "driver_opts", "labels"]) > 0 => {
            Some("an external volume can't have driver, driver_opts or labels")
        }
        (_, 0) if is_external || count(&["driver"]) > 0 => None,
        ("secrets", 0 | 2..) => Some("set exactly one of file, environment and external"),
        ("configs", 0 | 2..) => Some("set exactly one of file, environment, content and external"),
        _ => None,
    }
}

/// Reports dependency cycles. The depth-first search has an explicit stack, because a chain of dependencies has no limit.
fn check_cycles(services: &Map, report: &mut Report) {
    // The position in `path` of each service that was reached, or None once it is finished.
    let mut positions: BTreeMap<&str, Option<usize>> = BTreeMap::new();
    for (root, service) in services {
        if positions.contains_key(root.as_str()) {
            continue;
        }

        positions.insert(root, Some(0));
        let mut path = vec![(root.as_str(), service.map("depends_on"))];
        while !report.is_stopped()
            && let Some((current, dependencies)) = path.last_mut()
        {
            let Some((name, dependency)) = dependencies.next() else {
                positions.insert(current, None);
                path.pop();
                continue;
            };

            match (positions.get(name), services.get(name)) {
                (Some(Some(start)), _) => {
                    let names: Vec<&str> =
                        path[*start..].iter().map(|(name, _)| *name).chain([name]).collect();
                    report.error(dependency.at.problem(format!("dependency cycle: {}", names.join(" -> "))));
                }
                (None, Some(service)) => {
                    positions.insert(name, Some(path.len()));
                    path.push((name, service.map("depends_on")));
                }
                _ => {}
            }
        }
    }
}

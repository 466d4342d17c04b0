//! Copies Traefik middlewares to the services of a project whose routers use them.
//!
//! The gateway reads each app's labels alone. With a copy, a route doesn't depend on whether the defining service runs.

use std::collections::{BTreeMap, BTreeSet};

use super::definition::Workload;
use super::ports::{Labels, is_traefik_enabled};
use super::service::quoted;
use crate::Project;

const MIDDLEWARES: &str = "traefik.http.middlewares.";

/// Adds the labels of each middleware that a service uses and only other services define.
pub(super) fn share<'a>(workloads: &mut [Workload<'a>], project: &'a Project) {
    let replaced = project.stand_in.iter().flat_map(|stand_in| &stand_in.labels);
    let replaced: Labels<'a> = replaced.map(|(key, value)| (key.as_str(), value)).collect();
    let enabled =
        workloads.iter().map(|workload| &workload.labels).filter(|labels| is_traefik_enabled(labels));

    let mut shared = BTreeMap::<String, Vec<Labels<'a>>>::new();
    for labels in enabled.chain([&replaced]) {
        for (name, definition) in definitions(labels) {
            shared.entry(name).or_default().push(definition);
        }
    }

    for workload in workloads {
        if workload.service.is_job || !is_traefik_enabled(&workload.labels) {
            continue;
        }

        let local = definitions(&workload.labels);
        let mut pending = listed_names(&workload.labels, is_router_list);
        let mut seen = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if !seen.insert(name.clone()) {
                continue;
            }

            if let Some(definition) = local.get(&name) {
                pending.extend(listed_names(definition, is_chain_list));
            } else if let Some([definition, others @ ..]) = shared.get(&name).map(Vec::as_slice) {
                // Traefik drops such a middleware too.
                if others.iter().any(|other| normalized(other) != normalized(definition)) {
                    let message = format!(
                        "other services define the middleware {} in different ways; make them equal, or rename one",
                        quoted(&name)
                    );
                    workload.service.warn(workload.service.node, &message);
                    continue;
                }
                pending.extend(listed_names(definition, is_chain_list));
                workload.labels.extend(definition.clone());
            }
        }
    }
}

/// The labels of each middleware, by its name in lower case.
fn definitions<'a>(labels: &Labels<'a>) -> BTreeMap<String, Labels<'a>> {
    let mut found = BTreeMap::<String, Labels<'a>>::new();
    for (&key, &value) in labels {
        let lowercased = key.to_ascii_lowercase();
        if let Some((name, _)) = lowercased.strip_prefix(MIDDLEWARES).and_then(|rest| rest.split_once('.')) {
            found.entry(name.to_owned()).or_default().insert(key, value);
        }
    }
    found
}

/// Whether a key is meant for a router's middlewares. A misspelt one counts, since the gateway needs the definitions to tell
/// whether it must close the route.
fn is_router_list(key: &str) -> bool {
    let field = key.rsplit('.').next().unwrap_or_default();
    key.starts_with("traefik.")
        && !key.starts_with("traefik.tcp.")
        && !key.starts_with(MIDDLEWARES)
        && model::text::nearest(field, std::iter::once("middlewares")).is_some()
}

fn is_chain_list(key: &str) -> bool {
    key.ends_with(".middlewares")
}

/// The middlewares in the labels whose keys pass `is_list`, in lower case and without `@docker`.
fn listed_names(labels: &Labels<'_>, is_list: fn(&str) -> bool) -> Vec<String> {
    let mut names = Vec::new();
    for (key, list) in normalized(labels) {
        if is_list(&key) {
            let listed = list.split(',').filter_map(|name| name.split('@').next());
            names.extend(listed.map(|name| name.trim().to_ascii_lowercase()));
        }
    }
    names
}

/// Labels as the gateway reads them: with keys in lower case, and trimmed values.
fn normalized<'a>(labels: &Labels<'a>) -> BTreeMap<String, &'a str> {
    labels
        .iter()
        .map(|(key, &value)| (key.to_ascii_lowercase(), value.as_str().unwrap_or_default().trim()))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::translate::tests::stack;

    const LIST: &str = "traefik.http.routers.web.middlewares";
    const USERS: &str = "traefik.http.middlewares.Auth.basicauth.users";
    const CHAIN: &str = "traefik.http.middlewares.both.chain.middlewares";
    const PORT: &str = "traefik.http.middlewares.tls.redirectscheme.port";

    /// The middlewares' labels of the first of the services with these labels, without their prefix.
    fn middlewares(labels: &[Value]) -> String {
        let mut file = json!({"services": {}});
        for (index, labels) in labels.iter().enumerate() {
            file["services"][format!("s{index}")] = json!({"image": "app", "labels": labels});
        }
        let app = stack(&file.to_string()).objects.remove(0).definition.to_json();
        let mut found = Vec::new();
        for (key, value) in app["labels"].as_object().unwrap() {
            if let Some(key) = key.strip_prefix(MIDDLEWARES) {
                found.push(format!("{key}={}", value.as_str().unwrap()));
            }
        }
        found.sort();
        found.join(" ")
    }

    #[test]
    fn only_missing_and_unambiguous_middlewares_are_copied() {
        let other = json!({USERS: "ann", CHAIN: "auth, both", PORT: "443"});
        let copied = |labels: Value| middlewares(&[labels, other.clone(), json!({USERS: "ann"})]);
        assert_eq!(copied(json!({LIST: "x, AUTH@docker"})), "Auth.basicauth.users=ann");
        assert_eq!(
            copied(json!({LIST: "both"})),
            "Auth.basicauth.users=ann both.chain.middlewares=auth, both"
        );
        assert_eq!(copied(json!({LIST: "auth", USERS: "bob"})), "Auth.basicauth.users=bob");
        assert_eq!(copied(json!({"traefik.http.router.web.middleware": "auth"})), "Auth.basicauth.users=ann");
        assert_eq!(copied(json!({CHAIN: "auth"})), "both.chain.middlewares=auth");
        assert_eq!(copied(json!({LIST: "auth", "traefik.enable": "false"})), "");
        assert_eq!(middlewares(&[json!({LIST: "auth"}), other.clone(), json!({USERS: "bob"})]), "");
        assert_eq!(
            middlewares(&[json!({LIST: "auth"}), json!({USERS: "ann", "traefik.enable": "false"})]),
            ""
        );
    }
}

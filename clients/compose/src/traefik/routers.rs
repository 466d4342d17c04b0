//! Rewrites a service's routers, so that the ingress serves them on the ports on which its Traefik would.

use std::collections::{BTreeMap, BTreeSet};

use super::settings::{Listener, Settings};
use super::{parse_switch, remove_labels};
use crate::problem::quote;
use crate::{Location, Node, Problem, Value};

const ENABLE: &str = "traefik.enable";
const ROUTERS: &str = "traefik.http.routers.";
const SERVICES: &str = "traefik.http.services.";
const MIDDLEWARES: &str = "traefik.http.middlewares.";
/// The service of a router that only redirects.
const NOOP: &str = "noop@internal";
/// The middleware that carries Traefik's redirect.
const REDIRECT: &str = "tepui-https";

/// The labels of one router, service or middleware.
#[derive(Default)]
struct Section {
    at: Location,
    /// By the rest of their keys, in lower case.
    fields: BTreeMap<String, String>,
}

/// The sections below a prefix, by their names in lower case.
fn sections(service: &Node, prefix: &str) -> BTreeMap<String, Section> {
    let mut found = BTreeMap::<String, Section>::new();
    for (key, value) in service.map("labels") {
        if let Some((name, field)) = split_key(&key.to_ascii_lowercase(), prefix) {
            let section = found.entry(name.to_owned()).or_default();
            section.at = value.at.clone();
            section.fields.insert(field.to_owned(), value.as_str().unwrap_or_default().trim().to_owned());
        }
    }
    found
}

fn split_key<'a>(key: &'a str, prefix: &str) -> Option<(&'a str, &'a str)> {
    key.strip_prefix(prefix)?.split_once('.')
}

impl Section {
    fn get(&self, field: &str) -> &str {
        self.fields.get(field).map_or("", String::as_str)
    }

    /// The name of the section that a field refers to.
    fn reference(&self, field: &str) -> String {
        self.get(field).trim_end_matches("@docker").to_ascii_lowercase()
    }

    /// Traefik: the default is the length of the rule.
    fn priority(&self) -> usize {
        self.get("priority").parse().ok().filter(|priority| *priority > 0).unwrap_or(self.get("rule").len())
    }

    /// Traefik: a router is on all entry points unless it names some. With TLS it takes only HTTPS, and else only HTTP.
    fn listens_on(&self, listener: Listener, settings: &Settings) -> bool {
        let names = self.get("entrypoints");
        let has_tls = self
            .fields
            .iter()
            .any(|(field, value)| field.starts_with("tls") && parse_switch(value) != Some(false));
        settings.entry_points.iter().any(|(name, entry_point)| {
            entry_point.listener == Some(listener)
                && (names.is_empty()
                    || names.split(',').any(|listed| listed.trim().eq_ignore_ascii_case(name)))
                && (has_tls || entry_point.has_tls) == (listener == Listener::Https)
        })
    }
}

/// Whether Traefik reads the labels of a service.
pub(super) fn is_enabled(service: &Node, settings: &Settings) -> bool {
    match service.map("labels").find(|(key, _)| key.eq_ignore_ascii_case(ENABLE)) {
        Some((_, value)) => value.as_str().and_then(parse_switch) == Some(true),
        None => !settings.hides_by_default,
    }
}

/// Whether a service has a label with a rule, whether or not Traefik reads it.
pub(super) fn has_any(service: &Node) -> bool {
    let labels = service.get("deploy").into_iter().chain([service]).flat_map(|owner| owner.map("labels"));
    labels
        .map(|(key, _)| key.to_ascii_lowercase())
        .any(|key| key.starts_with("traefik.") && key.ends_with(".rule"))
}

/// Reads the routers of Traefik itself, which may only lead to its dashboard, or redirect all hosts to HTTPS.
pub(super) fn read_traefiks(traefik: &Node, settings: &mut Settings, obstacles: &mut Vec<Problem>) {
    let routers = sections(traefik, ROUTERS);
    let middlewares = sections(traefik, MIDDLEWARES);
    let services = sections(traefik, SERVICES);
    let is_dashboard = |router: &&Section| {
        let name = router.reference("service");
        let service = if name.is_empty() { services.values().next() } else { services.get(&name) };
        // Traefik: `--api.insecure` opens port 8080.
        let is_insecure_api =
            service.is_some_and(|service| service.get("loadbalancer.server.port") == "8080");
        is_insecure_api || (name.ends_with("@internal") && name != NOOP)
    };
    let dashboard_rules: BTreeSet<&str> =
        routers.values().filter(is_dashboard).map(|router| router.get("rule")).collect();

    for (name, router) in &routers {
        let middleware = middlewares.get(&router.reference("middlewares"));
        let redirects =
            middleware.is_some_and(|middleware| middleware.get("redirectscheme.scheme") == "https");
        if redirects && matches_all(router.get("rule")) && router.listens_on(Listener::Http, settings) {
            settings.redirect_priority = settings.redirect_priority.max(Some(router.priority()));
        } else if !dashboard_rules.contains(router.get("rule")) {
            obstacles.push(
                router.at.problem(format!("it has the router {}; move that to another service", quote(name))),
            );
        }
    }
}

/// Whether a rule is one of the usual spellings of "all requests".
fn matches_all(rule: &str) -> bool {
    let rule = rule.to_ascii_lowercase();
    let Some(pattern) = rule.strip_prefix("hostregexp(`").and_then(|rest| rest.strip_suffix("`)")) else {
        return rule == "pathprefix(`/`)";
    };
    // Traefik 2 writes `{name:pattern}`.
    let named = pattern.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')?.split_once(':'));
    matches!(named.map_or(pattern, |(_, pattern)| pattern).trim_matches(['^', '$']), ".+" | ".*")
}

/// Finds the routers of a service that the ingress would send elsewhere than Traefik. `default_name` is that of the
/// service that Traefik adds by itself, and `names` collects the routers of the project.
pub(super) fn check(
    service: &Node,
    default_name: &str,
    names: &mut BTreeSet<String>,
    obstacles: &mut Vec<Problem>,
) {
    let services = sections(service, SERVICES);
    for (name, router) in sections(service, ROUTERS) {
        // Traefik: it drops such routers, or balances between the services if they are equal.
        if !names.insert(name.clone()) {
            obstacles.push(
                router.at.problem(format!("two services have the router {}; rename one", quote(&name))),
            );
        }

        let target = router.reference("service");
        if !["", NOOP, default_name].contains(&target.as_str()) && !services.contains_key(&target) {
            let why = format!(
                "the router {} leads to {}; move it to the service that defines that",
                quote(&name),
                quote(&target)
            );
            obstacles.push(router.at.problem(why));
        }
    }

    for router in sections(service, "traefik.tcp.routers.").values() {
        obstacles.push(router.at.problem("this is a TCP router; publish the port instead"));
    }
}

/// Writes Traefik's settings into the labels of a service. Returns whether requests still reach it.
pub(super) fn adapt(service: &mut Node, settings: &Settings, is_reachable: bool) -> bool {
    // Only the ingress would read the labels for Swarm and for Traefik 1.
    if let Some(deploy) = service.entry_mut("deploy") {
        remove_labels(deploy, |key| key.starts_with("traefik."));
    }
    let is_enabled = is_enabled(service, settings);
    remove_labels(service, |key| {
        key.starts_with("traefik.")
            && (!is_enabled
                || key == ENABLE
                || (key.ends_with(".frontend.rule") && !key.starts_with(ROUTERS)))
    });

    let mut is_served = false;
    let mut dropped = BTreeSet::new();
    let mut added = BTreeMap::new();
    for (name, router) in sections(service, ROUTERS) {
        let is_redirected = settings.redirect_priority >= Some(router.priority());
        let is_on_http = is_reachable && router.listens_on(Listener::Http, settings);
        let is_on_https = is_reachable && router.listens_on(Listener::Https, settings);
        let key = |field: &str| format!("{ROUTERS}{name}.{field}");

        // The ingress redirects to a route that is only on `websecure`.
        let entry_points = match (is_on_http, is_on_https) {
            (true, true) if !is_redirected => "web,websecure",
            (_, true) => "websecure",
            (true, false) => "web",
            (false, false) => {
                dropped.insert(name);
                continue;
            }
        };
        added.insert(key("entrypoints"), entry_points);

        if is_redirected && !is_on_https {
            added.insert(key("service"), NOOP);
            added.insert(key("middlewares"), REDIRECT);
            added.insert(format!("{MIDDLEWARES}{REDIRECT}.redirectscheme.scheme"), "https");
        } else {
            is_served = true;
        }
    }

    remove_labels(service, |key| {
        added.contains_key(key) || split_key(key, ROUTERS).is_some_and(|(name, _)| dropped.contains(name))
    });
    for (key, value) in added {
        service.or_insert("labels", Value::Null).set(&key, value.into());
    }
    is_served
}

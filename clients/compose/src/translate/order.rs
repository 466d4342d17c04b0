//! Decides which services are jobs, and what each service waits for.

use std::collections::{BTreeMap, BTreeSet};

use super::service::{Context, Service, Services, app_segment, texts};
use super::{health, ids, schedule};
use crate::Node;
use crate::stack::Need;

/// The project's services, each marked as an app or a job, with its depth and aliases from `links`.
pub(super) fn services<'a>(context: &'a Context<'a>) -> Services<'a> {
    let service_nodes = &context.project.services;
    let awaited_with = |condition: &str| -> BTreeSet<&str> {
        let dependencies = service_nodes.values().flat_map(|node| node.map("depends_on"));
        dependencies
            .filter(|(_, dependency)| dependency.text("condition") == Some(condition))
            .map(|(name, _)| name)
            .collect()
    };
    let must_complete = awaited_with("service_completed_successfully");
    let must_be_healthy = awaited_with("service_healthy");

    let mut services = Services::new();
    for (name, node) in service_nodes {
        let mut service = Service { context, name, node, is_job: false, depth: 0, link_aliases: Vec::new() };
        service.is_job = schedule::is_scheduled(node)
            || must_complete.contains(name.as_str())
            || runs_once(&service, must_be_healthy.contains(name.as_str()));
        services.insert(name.as_str(), service);
    }

    let links = service_nodes.values().flat_map(|node| texts(node, "links"));
    for (target, alias) in links.filter_map(|(link, _)| link.split_once(':')) {
        if let Some(service) = services.get_mut(target) {
            service.link_aliases.push(alias);
        }
    }

    check_ids(&services);
    set_depths(&mut services);
    services
}

/// Whether the service is a job although no other waits for its end.
fn runs_once(service: &Service<'_>, must_be_healthy: bool) -> bool {
    let node = service.node;
    if node.find(&["deploy", "mode"]).and_then(Node::as_str) == Some("replicated-job") {
        return true;
    }

    let Some(deployed) = service.deployed().filter(|deployed| !deployed.is_scheduled_service()) else {
        return false;
    };
    let Some(job) = deployed.job() else { return false };
    if must_be_healthy || !node.list("ports").is_empty() {
        return false;
    }

    // A service that never restarts stays a job once it has succeeded, or it would run again.
    let policy = node.find(&["deploy", "restart_policy", "condition"]).or(node.get("restart"));
    let never_restarts = matches!(policy.and_then(Node::as_str), Some("no" | "none"));
    service.context.options.keeps_deployed || (never_restarts && !job.last_success.as_str().is_empty())
}

/// Refuses names that give an empty ID, or the same ID as another service.
fn check_ids(services: &Services<'_>) {
    let mut taken = BTreeMap::new();
    for service in services.values() {
        let segment = app_segment(service.name);
        if segment.is_empty() {
            service.refuse(service.node, "its name needs a letter or a digit");
        } else if let Some(other) = taken.insert(segment.clone(), service.name) {
            service
                .refuse(service.node, &format!("it and {other} would both get the id {segment}; rename one"));
        }
    }
}

/// Sets each service's depth, in topological order (Kahn's algorithm). The loader has refused cycles.
fn set_depths(services: &mut Services<'_>) {
    let mut dependents: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut pending_dependencies = BTreeMap::new();
    for service in services.values() {
        let mut count = 0_usize;
        for (name, _) in service.node.map("depends_on") {
            if services.contains_key(name) {
                dependents.entry(name).or_default().push(service.name);
                count += 1;
            }
        }
        pending_dependencies.insert(service.name, count);
    }

    let mut ready: Vec<&str> =
        pending_dependencies.iter().filter(|(_, count)| **count == 0).map(|(name, _)| *name).collect();
    while let Some(name) = ready.pop() {
        let depth = services[name].depth + 1;
        for dependent in dependents.remove(name).unwrap_or_default() {
            let Some(service) = services.get_mut(dependent) else { continue };
            let Some(count) = pending_dependencies.get_mut(dependent) else { continue };

            service.depth = service.depth.max(depth);
            *count -= 1;
            if *count == 0 {
                ready.push(dependent);
            }
        }
    }
}

/// The ids of the apps on which a service depends. An optional one with a profile is listed as in the deployed app, so
/// that switching the profile changes no definition.
pub(super) fn dependencies(service: &Service<'_>, services: &Services<'_>) -> Vec<String> {
    let deployed = service.deployed().and_then(api::definition::Definition::app);
    let mut apps = Vec::new();
    for (name, dependency) in service.node.map("depends_on") {
        if services.get(name).is_some_and(|target| schedule::is_scheduled(target.node)) {
            service
                .refuse(dependency, &format!("it can't depend on {name}, which runs only on its schedule"));
        }
        let target = services.get(name);
        if target.is_some_and(|target| target.is_job) {
            continue;
        }
        if dependency.text("condition") == Some("service_healthy") && target.is_some_and(health::is_missing) {
            let message = format!(
                "it waits only until {name} runs, since that has no health check; give {name} a healthcheck.test"
            );
            service.warn(dependency, &message);
        }

        let [id, _] = ids(&service.context.stack, name);
        let has_profile = target.is_none_or(|target| !target.node.list("profiles").is_empty());
        let is_listed = match deployed {
            Some(app) if has_profile && !dependency.flag("required") => {
                app.dependencies.items().contains(&id)
            }
            _ => target.is_some(),
        };
        if is_listed {
            apps.push(id);
        }
    }
    apps
}

/// The ids of the apps that a service requires only through one-shot services.
pub(super) fn indirect_dependencies(service: &Service<'_>, services: &Services<'_>) -> Vec<String> {
    let required = |service: &Service<'_>| -> Vec<&Service<'_>> {
        let dependencies = service.node.map("depends_on");
        let required = dependencies
            .filter(|(_, dependency)| dependency.get("required").is_none() || dependency.flag("required"));
        required.filter_map(|(name, _)| services.get(name)).collect()
    };

    let mut unvisited = required(service);
    let mut seen: BTreeSet<&str> = unvisited.iter().map(|target| target.name).collect();
    let mut apps = Vec::new();
    while let Some(target) = unvisited.pop() {
        if !target.is_job {
            continue;
        }
        for next in required(target).into_iter().filter(|next| seen.insert(next.name)) {
            if !next.is_job {
                let [app, _] = ids(&service.context.stack, next.name);
                apps.push(app);
            }
            unvisited.push(next);
        }
    }
    apps.sort();
    apps
}

/// The `depends_on` of a service, on apps and jobs.
pub(super) fn needs(service: &Service<'_>, services: &Services<'_>) -> Vec<Need> {
    let mut needs = Vec::new();
    for (name, dependency) in service.node.map("depends_on") {
        let Some(target) = services.get(name) else { continue };
        let [app, job] = ids(&service.context.stack, name);
        needs.push(Need::read(if target.is_job { job } else { app }, dependency));
    }
    needs
}

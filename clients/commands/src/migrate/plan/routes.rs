//! Asks tepui's ingress about the host names and service ports that a workload has at marathon-lb or Traefik.

use std::collections::BTreeMap;

use api::PathId;
use api::definition::Definition;
use client::room::demand::{items, port_mappings, port_number};
use client::{Master, json_request};
use http::StatusCode;
use routing::labels::{self, SERVICE_PORTS};
use routing::route_check::{CheckedRoute, ROUTE_CHECK_PATH, RouteCheck, RouteState};
use serde_json::{Value, json};
use stack::logic::network::rivals::is_group_key;
use stack::logic::network::routes::{label_texts, routes_of};
use stack::read::reachability::Reachability;
use tokio::time::Instant;

use super::super::clusters::Clusters;
use super::super::inspect::Verdict;
use super::super::old::successful;
use super::super::selection::Inventory;

const ALTERNATIVE: &str = "or give --ignore_routes if clients don't use tepui's ingress";

type Labels = BTreeMap<String, String>;

/// Adds a finding for each route that the ingress wouldn't serve.
pub(super) async fn check(
    master: &Master,
    inventory: &Inventory,
    verdict: &mut Verdict,
) -> anyhow::Result<()> {
    let tasks = task_labels(&verdict.definition);
    let Some(routes) = ask_ingress(master, &verdict.definition, &tasks).await? else {
        for port in tasks.iter().flat_map(|labels| labels::read(labels, "*").tcp) {
            verdict.differences.push(format!(
                "its port {} needs a gateway that has it in --ingress_tcp_ports, which can't be checked on this cluster",
                port.listen
            ));
        }
        return Ok(());
    };

    // Like `apply`, a move must not close a working route. Marathon's warning about it is replaced.
    for problem in routes_of(&verdict.definition).into_iter().flat_map(|task| task.problems) {
        if let Some(index) = verdict.differences.iter().position(|warning| warning.contains(&problem)) {
            verdict.differences.remove(index);
            verdict.block(format!("the ingress would close a route: {problem}; {ALTERNATIVE}"));
        }
    }

    for CheckedRoute { name, state, .. } in routes {
        match state {
            RouteState::Answering | RouteState::Silent { .. } => {}
            // The two shared the route on the old cluster too.
            RouteState::Taken { app: Some(app) } if inventory.marathon.workloads.contains_key(&PathId::new(&app)) => {
                verdict.differences.push(format!("{app} has {name} too, and only one of them gets its requests"));
            }
            RouteState::Taken { app } => {
                let app = app.as_deref().unwrap_or("another app");
                verdict.block(format!("the ingress routes {name} to {app}; remove it there, {ALTERNATIVE}"));
            }
            RouteState::PortNotAllowed { has_host_name: true } => verdict.differences.push(format!(
                "the ingress serves its host name, but its service {name} only if that is in --ingress_tcp_ports"
            )),
            RouteState::PortNotAllowed { has_host_name: false } => verdict.block(format!(
                "the ingress doesn't open its service {name}; add it to the servers' --ingress_tcp_ports, {ALTERNATIVE}"
            )),
            RouteState::PortInUse => {
                verdict.block(format!("another program has its {name} on the ingress' host; stop that, {ALTERNATIVE}"));
            }
            RouteState::OtherGroup { group } => {
                let why = format!(
                    "the ingress doesn't serve {name}, since its HAPROXY_GROUP isn't the --ingress_group, {group}"
                );
                // Without a group, marathon-lb usually didn't serve it either.
                if tasks.iter().flat_map(BTreeMap::keys).any(|key| is_group_key(key)) {
                    verdict.block(format!("{why}; change one of them, {ALTERNATIVE}"));
                } else {
                    verdict.differences.push(why);
                }
            }
            RouteState::NoListener => verdict.block(format!(
                "the ingress doesn't serve {name}; give the servers --ingress_http_port or --ingress_https_port, {ALTERNATIVE}"
            )),
        }
    }
    Ok(())
}

/// Names a route of a running workload that doesn't answer. If no ingress can be asked, its agents check the ports.
pub(super) async fn find_silent(
    clusters: &Clusters,
    definition: &Definition,
) -> anyhow::Result<Option<String>> {
    let tasks = task_labels(definition);
    if tasks.is_empty() {
        return Ok(None);
    }
    let master = clusters.masters.leader().await?;
    let Some(routes) = ask_ingress(&master, definition, &tasks).await? else {
        let reachability =
            Reachability::of_routes(&clusters.marathon, &master, definition.id(), Instant::now()).await;
        return Ok(match reachability.closed_routes() {
            Ok(mut closed) => closed.pop(),
            Err(why) => Some(format!("the state of its routes is unknown: {why}")),
        });
    };
    Ok(routes.into_iter().find_map(|route| match route.state {
        RouteState::Silent { cause } => Some(format!("{} doesn't answer: {cause}", route.name)),
        _ => None,
    }))
}

/// `None` if the command knows no gateway, or that has no ingress.
async fn ask_ingress(
    master: &Master,
    definition: &Definition,
    tasks: &[Labels],
) -> anyhow::Result<Option<Vec<CheckedRoute>>> {
    let mut routes = Vec::new();
    for labels in tasks {
        let check = RouteCheck { app: definition.id().to_owned(), labels: labels.clone() };
        let response = master.ask_gateway(&json_request(ROUTE_CHECK_PATH, &json!(check))).await?;
        let Some(response) = response else { return Ok(None) };
        // The dry run reports an invalid id, or a path that the user may not see.
        if [StatusCode::NOT_FOUND, StatusCode::BAD_REQUEST, StatusCode::FORBIDDEN].contains(&response.status)
        {
            return Ok(None);
        }
        routes.extend(serde_json::from_slice::<Vec<CheckedRoute>>(&successful(response)?.body)?);
    }
    Ok(Some(routes))
}

/// The labels of an app's task, or of each container of a pod, if any is about routes.
fn task_labels(definition: &Definition) -> Vec<Labels> {
    let json = definition.to_json();
    let mut tasks: Vec<Labels> =
        items(&json["containers"]).map(|container| label_texts(&container["labels"])).collect();
    if definition.app().is_some() {
        let mut labels = label_texts(&json["labels"]);
        if labels.keys().any(|key| key.starts_with("HAPROXY_")) {
            labels.insert(SERVICE_PORTS.to_owned(), service_ports(&json).join(","));
        }
        tasks.push(labels);
    }
    tasks.retain(labels::has_any);
    tasks
}

/// An app's service ports in their order, with 0 for those without TCP.
fn service_ports(app: &Value) -> Vec<String> {
    let number = |port: &Value, key: &str| {
        let has_tcp = port["protocol"].as_str().is_none_or(|protocol| protocol.contains("tcp"));
        if has_tcp { port_number(&port[key]).unwrap_or(0) } else { 0 }.to_string()
    };
    let mappings = port_mappings(app);
    if !mappings.is_empty() {
        return mappings.into_iter().map(|mapping| number(mapping, "servicePort")).collect();
    }
    let definitions = items(&app["portDefinitions"]).map(|port| number(port, "port"));
    definitions.chain(items(&app["ports"]).map(Value::to_string)).collect()
}

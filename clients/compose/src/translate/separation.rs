//! Finds the Compose networks of each service, which decide whom it reaches.
//!
//! They become a label only in `tepui apply`, since a stack that was deployed without it stays open.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use model::stack_networks::{MAX_NAME, StackNetworks};

use super::definition::Workload;
use super::service::{Context, Service};
use crate::Node;
use crate::stack::{Hazard, Object};

/// The networks of the services on the stack's overlay network, by id. `objects` starts with those of the `workloads`.
pub(super) fn networks(workloads: &[Workload<'_>], objects: &[Object]) -> BTreeMap<String, StackNetworks> {
    let members = workloads.iter().zip(objects).filter(|(workload, _)| workload.network.is_overlay());
    members.filter_map(|(workload, object)| Some((object.id.clone(), read(workload.service)?))).collect()
}

fn read(service: &Service<'_>) -> Option<StackNetworks> {
    let context = service.context;
    let mut names: Vec<String> =
        service.node.map("networks").map(|(key, _)| docker_name(context, key)).collect();
    // A `network_mode` without effect leaves the service without networks.
    if names.is_empty() {
        names.push(docker_name(context, "default"));
    }
    let is_internal = names.iter().all(|name| is_internal(context, name));
    match StackNetworks::new(names.iter().map(String::as_str), is_internal) {
        Ok(networks) => Some(networks),
        Err(why) => {
            let node = service.node.get("networks").unwrap_or(service.node);
            let message = format!("its networks don't separate it from other services: {why}");
            service.note(node, &message);
            service.mark(node, &message, Hazard::ignored("networks", "give it fewer networks"));
            None
        }
    }
}

/// The key of the network through which Docker publishes a service's ports: of those that aren't internal, the one with
/// the highest `gw_priority`, and then the first by name.
pub(super) fn gateway_network<'a>(service: &Service<'a>) -> Option<&'a str> {
    let context = service.context;
    let networks = service.node.map("networks").map(|(key, attachment)| {
        let priority = attachment.get("gw_priority").and_then(Node::as_i64).unwrap_or_default();
        (Reverse(priority), docker_name(context, key), key)
    });
    networks.filter(|(_, name, _)| !is_internal(context, name)).min().map(|(_, _, key)| key)
}

/// Docker: keys with the same name are one network, and the default name is `PROJECT_KEY`.
fn docker_name(context: &Context<'_>, key: &str) -> String {
    let declared = context.project.networks.get(key);
    let given = declared.and_then(|network| network.text("name")).filter(|name| !name.is_empty());
    let name = match given {
        Some(name) => name.to_owned(),
        None if declared.is_some_and(|network| network.flag("external")) => key.to_owned(),
        None => format!("{}_{key}", context.project.name),
    };
    // Several spellings of a project's name lead to one stack, and must give it the same labels.
    let name = match name.strip_prefix(&format!("{}_", context.project.name)) {
        Some(rest) => format!("{}_{rest}", context.network()),
        None => name,
    };
    let sanitize = |c: char| if c.is_ascii_alphanumeric() || "-.".contains(c) { c } else { '_' };
    name.chars().map(sanitize).take(MAX_NAME).collect()
}

/// Docker: `internal` has no effect on an external network.
fn is_internal(context: &Context<'_>, name: &str) -> bool {
    context.project.networks.iter().any(|(key, network)| {
        network.flag("internal") && !network.flag("external") && docker_name(context, key) == name
    })
}

#[cfg(test)]
mod tests {
    use crate::translate::Options;
    use crate::translate::tests::Shop;

    #[test]
    fn networks_are_named_as_docker_names_them() {
        let yaml = "services:
  a: {image: x}
  b: {image: x, networks: [back, default]}
  c: {image: x, networks: [same, named]}
  d: {image: x, networks: [back, lan]}
  e: {image: x, network_mode: bridge}
  f: {image: x, networks: [named], links: [a]}
networks:
  default: {internal: true}
  back: {internal: true}
  same: {name: shop_back}
  named: {name: public}
  lan: {external: true}
";
        for network in [None, Some("team".to_owned())] {
            let options = Options { networks: ["lan".to_owned()].into(), network, ..Options::default() };
            let stack = Shop::with(&[]).translate(yaml, &options).unwrap();
            let labels: Vec<String> =
                stack.networks.iter().map(|(id, networks)| format!("{id} {networks}")).collect();
            let expected = [
                "/shop/a shop_default;internal",
                "/shop/b shop_back,shop_default;internal",
                "/shop/c public,shop_back",
                "/shop/d lan,shop_back",
                "/shop/f public",
            ];
            assert_eq!(labels, expected);
            assert!(stack.warnings.iter().all(|warning| !warning.message.contains("internal")));
        }
    }
}

//! Translates networks, host names and DNS settings. All of a project's own networks collapse into one overlay network.

use std::collections::BTreeSet;

use api::definition::{self, Definition, NetworkDefinition};
use api::published::{ENDPOINT_MODE_LABEL, EXTERNAL_NETWORK_LABEL, stack_domain};
use model::CollectTree as _;

use super::definition::Workload;
use super::deploy::Replicas;
use super::keys::{has_template, others, warn_about_others};
use super::parameters::Parameters;
use super::service::{Context, Service, app_segment, quoted, texts};
use crate::stack::{Kind, LABEL, Object};

/// Maximum length of a host name.
const MAX_HOSTNAME: usize = 63;
/// Maximum number of distinct sets of networks that are searched for lost isolation.
const MAX_COMPARED: usize = 256;

/// The networks of a service.
#[derive(PartialEq, Eq)]
pub(super) enum Network {
    /// The stack's network, followed by external ones.
    Overlay(Vec<String>),
    Host,
    Bridge,
    None,
}

impl Network {
    pub fn read(service: &Service<'_>) -> Network {
        let context = service.context;
        if let Some(mode) = service.node.get("network_mode") {
            match mode.as_str().unwrap_or_default() {
                "host" => return Network::Host,
                "bridge" | "default" => return Network::Bridge,
                "none" => return Network::None,
                shared if shared.contains(':') => service.refuse(
                    mode,
                    "services can't share a network namespace; connect by service name, or define them as a pod",
                ),
                _ => service.warn(mode, "this network_mode has no effect: the service joins the stack's network"),
            }
        }
        let mut names = vec![context.options.network.clone().unwrap_or_else(|| context.network())];
        for (key, _) in service.node.map("networks") {
            warn_about_others(service, &["networks", key], "aliases");
            let Some(network) = context.project.networks.get(key) else { continue };
            let name = network.text("name").unwrap_or(key);
            if !network.flag("external") {
                for (setting, value) in others(network, "name driver attachable") {
                    context.warn(value, &format!("network {key}: {setting} has no effect"));
                }
            } else if name == "host" {
                // Swarm's way to say `network_mode: host`.
                return Network::Host;
            } else if !context.options.networks.contains(name) {
                context.warn(
                    network,
                    &format!("the external network {} doesn't exist and is skipped", quoted(name)),
                );
            } else if !names.iter().any(|known| known == name) {
                names.push(name.to_owned());
            }
        }
        Network::Overlay(names)
    }

    pub fn is_overlay(&self) -> bool {
        matches!(self, Network::Overlay(_))
    }

    /// The names of its overlay networks.
    pub fn names(&self) -> &[String] {
        if let Network::Overlay(names) = self { names } else { &[] }
    }

    /// The field `networks` of an app.
    pub fn of_app(&self) -> Vec<definition::Network> {
        match self {
            Network::Overlay(names) => names.iter().map(|name| definition::Network::overlay(name)).collect(),
            Network::Bridge => vec![definition::Network::bridge()],
            // The parameter `network` replaces it.
            Network::Host | Network::None => vec![definition::Network::host()],
        }
    }
}

/// The DNS names of a service in the stack's domain, besides that of its id.
pub(super) fn aliases(service: &Service<'_>) -> BTreeSet<String> {
    let node = service.node;
    let mut names = vec![service.name];
    names.extend(["container_name", "hostname"].into_iter().filter_map(|key| node.text(key)));
    names.extend(
        node.map("networks").flat_map(|(_, network)| texts(network, "aliases")).map(|(name, _)| name),
    );
    names.extend(&service.link_aliases);
    let own = app_segment(service.name).replace('.', "-");
    let is_label = |label: &str| {
        (1..=MAX_HOSTNAME).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    let names = names.into_iter().filter(|name| name.split('.').all(is_label));
    names.map(str::to_ascii_lowercase).filter(|name| *name != own).collect_tree()
}

/// Adds the host name and the settings of the resolver.
pub(super) fn add_parameters(workload: &mut Workload<'_>) {
    let Workload { service, network, parameters, aliases, replicas, .. } = workload;
    if *network == Network::None {
        parameters.add("network", "none");
    }
    // Scaling must not change the definition, so Marathon adapts the names to each replica.
    let is_named = if service.is_legacy() { replicas.is_single() } else { *replicas != Replicas::Global };
    add_hostname(service, network, is_named, parameters);
    if network.is_overlay() {
        // Agents replace this domain by their resolver at 127.0.0.11.
        parameters.add("dns-search", &stack_domain(&service.context.stack));
        // The cluster's DNS has a name only once the task runs, but servers look up their own at startup.
        if is_named {
            aliases.iter().for_each(|alias| parameters.add("network-alias", alias));
        }
    }
    let keeps_root = !network.is_overlay() || !service.is_legacy();
    let domains = texts(service.node, "dns_search").filter(|(domain, _)| *domain != "." || keeps_root);
    domains.for_each(|(domain, _)| parameters.add("dns-search", domain));

    // Without the resolver at 127.0.0.11, these servers replace the cluster's.
    let replaces = network.is_overlay() && (service.is_legacy() || service.context.options.has_old_agents);
    let Some(servers) = service.node.get("dns").filter(|servers| !servers.items().is_empty()) else { return };
    if replaces && service.node.map("depends_on").next().is_some() {
        return service
            .warn(servers, "dns has no effect: it needs the cluster's DNS to find its dependencies");
    }
    if replaces && service.context.project.services.len() > 1 {
        service.warn(servers, "with its own dns servers it can't resolve the names of other services");
    }
    texts(service.node, "dns").for_each(|(server, _)| parameters.add("dns", server));
}

/// The labels that affect how the service is found.
pub(super) fn labels<'a>(workload: &'a Workload<'_>) -> Vec<(&'a str, &'a str)> {
    let service = workload.service;
    let first = workload.network.names().first().filter(|_| !service.is_legacy());
    let is_first = |key: &str| {
        let network = service.context.project.networks.get(key).filter(|network| network.flag("external"));
        network.zip(first).is_some_and(|(network, first)| network.text("name").unwrap_or(key) == first)
    };
    let is_external = service.node.map("networks").any(|(key, _)| is_first(key));
    let mode = service.node.find(&["deploy", "endpoint_mode"]).and_then(|mode| mode.as_str());
    let round_robin = (first.is_some() && mode == Some("dnsrr")).then_some((ENDPOINT_MODE_LABEL, "dnsrr"));
    round_robin.into_iter().chain(is_external.then_some((EXTERNAL_NETWORK_LABEL, "true"))).collect()
}

fn add_hostname(service: &Service<'_>, network: &Network, is_named: bool, parameters: &mut Parameters) {
    let given = service.node.text("hostname").filter(|name| !name.is_empty() && !has_template(name));
    let Some(given) = given else {
        let default = app_segment(service.name);
        if network.is_overlay() && is_named && default.len() <= MAX_HOSTNAME {
            parameters.add("hostname", &default);
        }
        return;
    };
    let name = given.replace('_', "-");
    if let Some(node) = service.node.get("hostname").filter(|_| name != given) {
        service
            .warn(node, &format!("its hostname is {}, since a host name can't contain '_'", quoted(&name)));
    }
    parameters.add("hostname", &name);
}

/// The stack's own network, if it needs one.
pub(super) fn object(context: &Context<'_>, workloads: &[Workload<'_>]) -> Option<Object> {
    let members = workloads.iter().filter(|workload| workload.network.is_overlay());
    let members: Vec<&Service<'_>> = members.map(|workload| workload.service).collect();
    check_isolation(&members);
    let first = members.first().filter(|_| context.options.network.is_none())?;
    let network = NetworkDefinition { name: context.network().into(), ..NetworkDefinition::default() };
    let mut definition = Definition::Network(Box::new(network));
    definition.set_label(LABEL, &context.stack);
    Some(Object {
        kind: Kind::Network,
        id: context.network(),
        definition,
        phase: 0,
        one_shot: false,
        location: first.node.at.clone(),
    })
}

/// Warns about the first two services that can't reach each other under Docker.
fn check_isolation(members: &[&Service<'_>]) {
    let mut seen: Vec<(&str, BTreeSet<&str>)> = Vec::new();
    for service in members {
        let Some(networks) = service.node.get("networks") else { continue };
        let own: BTreeSet<&str> = networks.entries().map(|(name, _)| name).collect_tree();
        if let Some((other, _)) = seen.iter().find(|(_, theirs)| theirs.is_disjoint(&own)) {
            let message =
                format!("it is not isolated from {other}, since all services of a stack share one network");
            return service.warn(networks, &message);
        }
        if seen.len() < MAX_COMPARED && seen.iter().all(|(_, theirs)| *theirs != own) {
            seen.push((service.name, own));
        }
    }
}

//! Translates networks, host names and DNS settings. All services of a project share one overlay network, in which
//! agents [separate](super::separation) them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use api::definition::{self, Definition, NetworkDefinition, Scalars};
use api::labels::SHARED_NETWORK_LABEL;
use api::published::{ENDPOINT_MODE_LABEL, EXTERNAL_NETWORK_LABEL, stack_domain};
use model::networks::IP_ADDRESS;

use super::definition::Workload;
use super::deploy::Replicas;
use super::keys::{check_network, has_template, is_set};
use super::parameters::Parameters;
use super::service::{Context, Service, app_segment, quoted, texts};
use super::{shared_networks, subnets};
use crate::stack::{Kind, LABEL, Object};

/// Maximum length of a host name.
const MAX_HOSTNAME: usize = 63;

/// The networks of a service.
#[derive(PartialEq, Eq)]
pub(super) enum Network {
    /// The networks with a subnet, the stack's, external ones, and shared ones.
    Overlay(Vec<String>),
    Host,
    Bridge,
    None,
}

impl Network {
    /// The networks from `network_mode` or `networks`. Reports the settings that have no effect.
    pub fn read(service: &Service<'_>) -> Network {
        let context = service.context;
        if let Some(mode) = service.node.get("network_mode") {
            match mode.as_str().unwrap_or_default() {
                "host" => return Network::Host,
                "bridge" | "default" => return Network::Bridge,
                "none" => return Network::None,
                // `network_owners.rs` adds the other service's network.
                shared if shared.contains(':') => return Network::None,
                _ => service
                    .warn(mode, "this network_mode has no effect: the service joins the stack's network"),
            }
        }

        let mut names = vec![context.options.network.clone().unwrap_or_else(|| context.network())];
        let mut with_subnets = Vec::new();
        for (key, _) in service.node.map("networks") {
            check_network(service, key);
            let Some(network) = context.project.networks.get(key) else { continue };
            let name = network.text("name").unwrap_or(key);

            if !network.flag("external") {
                let ipam = network.get("ipam").unwrap_or(network);
                match subnets::network(context, key) {
                    Some(Ok(subnet_network)) => with_subnets.push(subnet_network.name),
                    Some(Err(why)) => {
                        context.warn(ipam, &format!("network {key}: ipam has no effect: {why}"));
                    }
                    None => {}
                }
            } else if name == "host" {
                // Swarm's way to say `network_mode: host`.
                return Network::Host;
            } else if shared_networks::find_external(service, key).is_none() {
                if !context.options.networks.contains(name) {
                    context.warn(network, &explain_missing(context, name));
                } else if !names.iter().any(|known| known == name) {
                    names.push(name.to_owned());
                }
            }
        }

        let mut overlays = [with_subnets, names].concat();
        shared_networks::join(service, &mut overlays);
        Network::Overlay(overlays)
    }

    pub fn is_overlay(&self) -> bool {
        matches!(self, Network::Overlay(_))
    }

    /// The names of its overlay networks.
    pub fn names(&self) -> &[String] {
        if let Network::Overlay(names) = self { names } else { &[] }
    }

    /// The field `networks` of an app.
    pub fn of_app(&self, addresses: &BTreeMap<String, Ipv4Addr>) -> Vec<definition::Network> {
        let overlay = |name: &String| {
            let labels: Option<Scalars> = addresses
                .get(name)
                .map(|address| [(IP_ADDRESS.to_owned(), address.to_string().into())].into());
            definition::Network { labels: labels.into(), ..definition::Network::overlay(name) }
        };
        match self {
            Network::Overlay(names) => names.iter().map(overlay).collect(),
            Network::Bridge => vec![definition::Network::bridge()],
            // For `None`, the Docker parameter `network` overrides the host network.
            Network::Host | Network::None => vec![definition::Network::host()],
        }
    }
}

fn explain_missing(context: &Context<'_>, name: &str) -> String {
    let message = format!("the external network {} doesn't exist and is skipped", quoted(name));
    if context.options.network.is_some() {
        return message;
    }
    format!("{message}; use `tepui network create`, or first deploy a project that gives it a custom name")
}

/// The `ipv4_address` of a service in each of its overlay networks.
pub(super) fn static_addresses(
    service: &Service<'_>,
    network: &Network,
    replicas: Replicas,
) -> BTreeMap<String, Ipv4Addr> {
    let context = service.context;
    let mut addresses = BTreeMap::new();
    for (key, attachment) in service.node.map("networks") {
        let Some(node) = attachment.get("ipv4_address").filter(|node| is_set(node)) else { continue };
        let subnet_network = subnets::network(context, key).and_then(Result::ok);
        let external = context.project.networks.get(key).filter(|declared| declared.flag("external"));
        let name = subnet_network
            .as_ref()
            .map(|overlay| overlay.name.as_str())
            .or(shared_networks::find_external(service, key))
            .or(external.map(|declared| declared.text("name").unwrap_or(key)));

        match name.filter(|name| network.names().iter().any(|joined| joined == name)) {
            _ if service.is_job || replicas == Replicas::Global => {
                service.warn(node, "ipv4_address has no effect for a job, or with mode: global");
            }
            None => service.warn(
                node,
                &format!("ipv4_address has no effect, since the network {key} has no usable subnet"),
            ),
            Some(name) => match subnets::address(node, subnet_network.as_ref().map(|overlay| overlay.subnet))
            {
                Ok(address) => drop(addresses.insert(name.to_owned(), address)),
                Err(why) => service.refuse(node, &why),
            },
        }
    }

    addresses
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
    let default_name = app_segment(service.name).replace('.', "-");
    let is_label = |label: &str| {
        (1..=MAX_HOSTNAME).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    let names = names.into_iter().filter(|name| name.split('.').all(is_label));
    names.map(str::to_ascii_lowercase).filter(|name| *name != default_name).collect()
}

/// Adds the host name and the settings of the resolver.
pub(super) fn add_parameters(workload: &mut Workload<'_>) {
    let Workload { service, network, parameters, aliases, replicas, .. } = workload;
    if *network == Network::None {
        parameters.add("network", "none");
    }

    // Scaling must not change the definition, so Marathon adapts the names to each replica.
    let sets_names = *replicas != Replicas::Global;
    add_hostname(service, network, sets_names, parameters);

    if network.is_overlay() {
        // Agents replace this domain by their resolver at 127.0.0.11.
        parameters.add("dns-search", &stack_domain(&service.context.stack));
        // The cluster's DNS has a name only once the task runs, but servers look up their own at startup.
        if sets_names {
            aliases.iter().for_each(|alias| parameters.add("network-alias", alias));
        }
    }

    texts(service.node, "dns_search").for_each(|(domain, _)| parameters.add("dns-search", domain));
    texts(service.node, "dns").for_each(|(server, _)| parameters.add("dns", server));
}

/// The labels that affect how the service is found.
pub(super) fn labels<'a>(workload: &'a Workload<'_>) -> Vec<(&'a str, &'a str)> {
    let service = workload.service;
    let Some(first_network) = workload.network.names().first() else { return Vec::new() };
    let is_first_and_external = |key: &str| {
        let network = service.context.project.networks.get(key).filter(|network| network.flag("external"));
        network.is_some_and(|network| network.text("name").unwrap_or(key) == first_network)
    };
    let is_external = service.node.map("networks").any(|(key, _)| is_first_and_external(key));
    let mode = service.node.find(&["deploy", "endpoint_mode"]).and_then(|mode| mode.as_str());
    let mut labels = Vec::new();
    if mode == Some("dnsrr") {
        labels.push((ENDPOINT_MODE_LABEL, "dnsrr"));
    }
    if is_external {
        labels.push((EXTERNAL_NETWORK_LABEL, "true"));
    }
    labels
}

/// Adds the `hostname` from the file. Without one, a service on an overlay network gets its own name if `sets_names`.
fn add_hostname(service: &Service<'_>, network: &Network, sets_names: bool, parameters: &mut Parameters) {
    let configured = service.node.text("hostname").filter(|name| !name.is_empty() && !has_template(name));
    let Some(configured) = configured else {
        let default = app_segment(service.name);
        if network.is_overlay() && sets_names && default.len() <= MAX_HOSTNAME {
            parameters.add("hostname", &default);
        }
        return;
    };
    let name = configured.replace('_', "-");
    if name != configured
        && let Some(node) = service.node.get("hostname")
    {
        service
            .warn(node, &format!("its hostname is {}, since a host name can't contain '_'", quoted(&name)));
    }
    parameters.add("hostname", &name);
}

/// The objects for the stack's own networks, without those that no service joins. Also checks static addresses.
pub(super) fn objects(context: &Context<'_>, workloads: &[Workload<'_>]) -> Vec<Object> {
    let members: Vec<&Workload<'_>> =
        workloads.iter().filter(|workload| workload.network.is_overlay()).collect();
    check_addresses(&members);

    let default_network =
        NetworkDefinition { name: context.network().into(), ..NetworkDefinition::default() };
    let with_subnets = context.project.networks.keys().filter_map(|key| subnets::network(context, key)?.ok());
    let stack_network = context.options.network.is_none().then_some(default_network);
    let mut networks: Vec<NetworkDefinition> =
        stack_network.into_iter().chain(with_subnets.map(|network| subnets::definition(&network))).collect();
    let shared = shared_networks::owned(context);
    for overlay in shared.keys() {
        if networks.iter().all(|network| network.name.as_str() != overlay) {
            networks
                .push(NetworkDefinition { name: overlay.as_str().into(), ..NetworkDefinition::default() });
        }
    }

    let object = |network: NetworkDefinition| {
        let id = network.name.text();
        let first_member = members.iter().find(|workload| workload.network.names().contains(&id))?;
        let mut definition = Definition::Network(Box::new(network));
        definition.set_label(LABEL, &context.stack);
        if let Some(name) = shared.get(&id) {
            definition.set_label(SHARED_NETWORK_LABEL, name);
        }
        Some(Object {
            kind: Kind::Network,
            id,
            definition,
            one_shot: false,
            location: first_member.service.node.at.clone(),
        })
    };
    networks.into_iter().filter_map(object).collect()
}

/// Refuses two services with the same static address in one network.
fn check_addresses(members: &[&Workload<'_>]) {
    let mut owners = BTreeMap::new();
    for Workload { service, addresses, .. } in members.iter().copied() {
        for (network, address) in addresses {
            if let Some(other_service) = owners.insert((network, address), service.name) {
                service.refuse(
                    service.node.get("networks").unwrap_or(service.node),
                    &format!("it and {other_service} both have the address {address}"),
                );
            }
        }
    }
}

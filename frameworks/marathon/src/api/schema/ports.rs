//! Reads ports of apps, in the host's network and in others.

use std::collections::BTreeSet;

use scheduling::json::Field;

use super::rules;
use crate::logic::spec::{Network, NetworkMode, PortDefinition, PortMapping};

/// `tcp`, `udp` or both.
fn protocol(field: &Field<'_>) -> String {
    let words = [("tcp", "tcp"), ("udp", "udp"), ("udp,tcp", "udp,tcp"), ("tcp,udp", "udp,tcp")];
    field.get("protocol").word(&words).unwrap_or("tcp").to_owned()
}

fn port_name(field: &Field<'_>) -> Option<String> {
    let field = field.get("name");
    let name = field.text().filter(|name| !name.is_empty())?;
    if !rules::is_label(&name) {
        field.invalid("error.pattern", "must be lower-case letters, digits, and dashes between them");
    }
    Some(name)
}

fn check_names<'a>(field: &Field<'_>, mut names: impl Iterator<Item = &'a String>) {
    let mut seen = BTreeSet::new();
    if names.any(|name| !seen.insert(name)) {
        field.refuse("Port names must be unique.");
    }
}

/// The ports of an app in the host's network.
pub(super) fn definitions(app: &Field<'_>) -> Vec<PortDefinition> {
    let field = app.get("portDefinitions");
    let ports = old_ports(app);
    let definition = |item: &Field<'_>| PortDefinition {
        port: item.get("port").whole().unwrap_or_default(),
        protocol: protocol(item),
        name: port_name(item),
        labels: item.get("labels").map(),
    };
    let definitions: Vec<PortDefinition> = match (field.list_of_objects(), ports) {
        (Some(items), ports) => {
            let listed: Vec<PortDefinition> = items.iter().map(definition).collect();
            // Responses have both `ports` and `portDefinitions`, and clients send them back, so only a difference is an error.
            let differs = |ports: &Vec<u16>| !ports.is_empty() && !listed.iter().map(|d| &d.port).eq(ports);
            if ports.as_ref().is_some_and(differs) {
                app.refuse_because("cannot specify both ports and port definitions", "they differ");
            }
            listed
        }
        (None, Some(ports)) => {
            ports.into_iter().map(|port| PortDefinition { port, ..PortDefinition::default() }).collect()
        }
        (None, None) => {
            vec![PortDefinition { name: Some("default".to_owned()), ..PortDefinition::default() }]
        }
    };

    check_names(&field, definitions.iter().filter_map(|definition| definition.name.as_ref()));
    let mut seen = BTreeSet::new();
    if definitions.iter().any(|definition| definition.port > 0 && !seen.insert(definition.port)) {
        if field.is_given() {
            field.refuse("Ports must be unique.");
        } else {
            app.refuse("ports must be unique");
        }
    }
    definitions
}

pub(super) fn has_definitions(app: &Field<'_>) -> bool {
    app.get("portDefinitions").is_given() || app.get("ports").is_given()
}

/// Whether the app declares its ports as port mappings.
pub(super) fn has_mappings(app: &Field<'_>) -> bool {
    let container = app.get("container");
    let discovered = app.get("ipAddress").get("discovery").get("ports");
    let places = [container.get("portMappings"), container.get("docker").get("portMappings"), discovered];
    // An empty list of mappings counts only if there are no port definitions.
    places.iter().any(|place| !place.items().is_empty())
        || (places.iter().any(Field::is_given) && !has_definitions(app))
}

/// The port definitions of an app in its team's network. Each has the same number on the host and in the container, so
/// that `$PORT0`, checks and labels mean what they do in the host's network.
pub(super) fn mapped_definitions(app: &Field<'_>) -> Vec<PortMapping> {
    let require_ports = app.get("requirePorts").boolean().unwrap_or(false);
    let mapping = |definition: PortDefinition| PortMapping {
        container_port: 0,
        host_port: Some(if require_ports { definition.port } else { 0 }),
        service_port: definition.port,
        protocol: definition.protocol,
        name: definition.name,
        labels: definition.labels,
        network_names: Vec::new(),
    };
    definitions(app).into_iter().map(mapping).collect()
}

fn old_ports(app: &Field<'_>) -> Option<Vec<u16>> {
    Some(app.get("ports").list()?.iter().filter_map(Field::whole).collect())
}

/// The ports of an app outside the host's network, from whichever format has them; without any, one port named `default`.
pub(super) fn mappings(app: &Field<'_>, networks: &[Network]) -> Vec<PortMapping> {
    let container = app.get("container");
    let (new, old) = (container.get("portMappings"), container.get("docker").get("portMappings"));
    if new.is_given() && !old.items().is_empty() {
        old.refuse("cannot specify both portMappings and docker.portMappings");
    }
    let field = if new.is_given() { new } else { old };
    let discovered = app.get("ipAddress").get("discovery").get("ports").objects();
    if !discovered.is_empty() && !field.items().is_empty() {
        field.refuse("container.portMappings and ipAddress.discovery.ports must not both be set");
    }

    let mut mappings: Vec<PortMapping> = match field.list_of_objects() {
        Some(items) => items.iter().map(mapping).collect(),
        None if !discovered.is_empty() => discovered.iter().map(discovered_port).collect(),
        None => vec![PortMapping { name: Some("default".to_owned()), ..PortMapping::default() }],
    };
    add_service_ports(app, &mut mappings);
    // In a bridge network every mapping has a host port; 0 requests any free one.
    if networks.iter().any(|network| network.mode == NetworkMode::Bridge) {
        mappings.iter_mut().for_each(|mapping| mapping.host_port = mapping.host_port.or(Some(0)));
    }

    check_names(&field, mappings.iter().filter_map(|mapping| mapping.name.as_ref()));
    check_host_ports(&field, &mappings);
    check_networks(&field, &mappings, networks);
    mappings
}

/// In other networks than the host's, `ports` and `portDefinitions` are service ports. Marathon: there is a mapping for
/// each.
fn add_service_ports(app: &Field<'_>, mappings: &mut Vec<PortMapping>) {
    let definitions = app.get("portDefinitions").objects();
    let ports: Vec<u16> = if definitions.is_empty() {
        old_ports(app).unwrap_or_default()
    } else {
        definitions.iter().map(|item| item.get("port").whole().unwrap_or_default()).collect()
    };
    if mappings.len() < ports.len() {
        mappings.resize_with(ports.len(), PortMapping::default);
    }
    for (mapping, port) in mappings.iter_mut().zip(ports) {
        if mapping.service_port == 0 {
            mapping.service_port = port;
        }
    }
}

/// Refuses a fixed host port that is mapped twice with the same protocol.
fn check_host_ports(field: &Field<'_>, mappings: &[PortMapping]) {
    let mut taken = BTreeSet::new();
    for mapping in mappings.iter().filter(|mapping| mapping.host_port.is_some_and(|port| port > 0)) {
        if !mapping.protocol.split(',').all(|protocol| taken.insert((mapping.host_port, protocol))) {
            field.refuse("Host ports must be unique.");
        }
    }
}

/// Checks that each mapping names only networks of the app, and exactly one if it has a host port and there are several.
fn check_networks(field: &Field<'_>, mappings: &[PortMapping], networks: &[Network]) {
    let app_networks: Vec<&str> = networks.iter().filter_map(|network| network.name.as_deref()).collect();
    let container_networks = networks.iter().filter(|network| network.mode == NetworkMode::Container).count();
    for (i, mapping) in mappings.iter().enumerate() {
        let names = &mapping.network_names;
        if container_networks > 1 && mapping.host_port.is_some() && names.len() != 1 {
            field.refuse_at(&format!("({i})"), rules::ONE_NETWORK_NAME);
        }
        for (j, _) in names.iter().enumerate().filter(|(_, name)| !app_networks.contains(&name.as_str())) {
            let rule = format!("is not one of ({})", app_networks.join(","));
            field.refuse_at(&format!("({i})/networkNames({j})"), &rule);
        }
    }
}

fn mapping(item: &Field<'_>) -> PortMapping {
    PortMapping {
        container_port: item.get("containerPort").whole().unwrap_or_default(),
        host_port: item.get("hostPort").whole(),
        service_port: item.get("servicePort").whole().unwrap_or_default(),
        protocol: protocol(item),
        name: port_name(item),
        labels: item.get("labels").map(),
        network_names: item.get("networkNames").texts().unwrap_or_default(),
    }
}

fn discovered_port(item: &Field<'_>) -> PortMapping {
    PortMapping {
        container_port: item.get("number").whole().unwrap_or_default(),
        protocol: protocol(item),
        name: port_name(item),
        labels: item.get("labels").map(),
        ..PortMapping::default()
    }
}

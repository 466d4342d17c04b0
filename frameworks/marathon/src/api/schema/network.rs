//! Reads networks and ports, which each generation of Marathon wrote in another place.
//!
//! | since | networks | ports in the host's network | ports elsewhere |
//! |---|---|---|---|
//! | 0.7 | `container.docker.network` | `ports` | `container.docker.portMappings` |
//! | 0.14 | and `ipAddress` | `portDefinitions` | and `ipAddress.discovery.ports` |
//! | 1.5 | `networks` | | `container.portMappings` |
//!
//! A patched version had `container.networkInterfaces`, see [`interfaces`].

use core::net::Ipv4Addr;
use std::collections::BTreeSet;

use scheduling::json::{Field, shortened};

use super::app::{Cluster, Definition};
use super::{container, interfaces, ports, rules};
use crate::logic::PathId;
use crate::logic::spec::{
    BRIDGE_NAME, ContainerType, IP_ADDRESS, Network, NetworkMode, PortDefinition, PortMapping,
};

/// Networks and ports of an app in Marathon 1.5's form.
pub(super) struct NetworkSettings {
    pub networks: Vec<Network>,
    /// Ports in the host's network.
    pub definitions: Option<Vec<PortDefinition>>,
    /// Ports in other networks.
    pub mappings: Option<Vec<PortMapping>>,
    pub require_ports: bool,
}

pub(super) fn read(app: &Field<'_>, id: &PathId, cluster: &Cluster) -> NetworkSettings {
    let (networks, is_implied) = match implied(id, cluster) {
        Some(network) if !names_network(app) => (vec![network], true),
        _ => (read_networks(app, cluster), false),
    };
    let is_team_network = cluster.team_network(id).is_some()
        && matches!(networks.as_slice(), [only] if only.mode == NetworkMode::Container);
    // In its team's network an app can declare ports as in the host's network; they become mappings.
    if is_team_network && !ports::has_mappings(app) && (is_implied || ports::has_definitions(app)) {
        let mappings = Some(ports::mapped_definitions(app));
        return NetworkSettings { networks, definitions: None, mappings, require_ports: false };
    }
    let on_host = networks.iter().all(|network| network.mode == NetworkMode::Host);
    let require_ports = app.get("requirePorts").boolean().unwrap_or(false) && on_host;
    let (definitions, mappings) = if on_host {
        (Some(ports::definitions(app)), None)
    } else {
        (None, Some(ports::mappings(app, &networks)))
    };
    NetworkSettings { networks, definitions, mappings, require_ports }
}

/// The network of an app or a pod that names none, if its workload policy has one.
pub(super) fn implied(id: &PathId, cluster: &Cluster) -> Option<Network> {
    let name = cluster.team_network(id)?.clone();
    Some(Network { mode: NetworkMode::Container, name: Some(name), ..Network::host() })
}

/// Whether the app chooses a network in any of the formats.
fn names_network(app: &Field<'_>) -> bool {
    !app.get("networks").items().is_empty()
        || app.get("ipAddress").is_given()
        || app.get("container").get("docker").get("network").is_given()
        || interfaces::list(app).is_some()
}

fn read_networks(app: &Field<'_>, cluster: &Cluster) -> Vec<Network> {
    let (listed, address) = (app.get("networks").objects(), app.get("ipAddress"));
    let network = app.get("container").get("docker").get("network");
    let interfaces = interfaces::list(app);
    if !listed.is_empty() && network.is_given() {
        app.refuse("must not specify both container.docker.network and networks");
    }
    if !listed.is_empty() && address.is_given() {
        app.refuse("must not specify both networks and ipAddress");
    }
    if interfaces.is_some() && (!listed.is_empty() || address.is_given() || is_other_than_user(&network)) {
        app.refuse("must not specify both container.networkInterfaces and another network");
    }
    let networks = match &interfaces {
        Some(interfaces) => interfaces::read(interfaces, cluster),
        None if listed.is_empty() => vec![old_network(app, &network, &address, cluster)],
        None => listed.iter().map(|item| read_network(item, cluster)).collect(),
    };
    check(app, &networks);
    networks
}

/// Whether Docker's network mode is set to something other than USER.
fn is_other_than_user(network: &Field<'_>) -> bool {
    network.is_given() && !network.text().is_some_and(|word| word.trim().eq_ignore_ascii_case("USER"))
}

/// Checks the networks of an app or a pod against those of the cluster. `count` is the field with the number of its
/// instances.
pub(super) fn check_known(app: &Field<'_>, count: &Field<'_>, definition: &Definition, cluster: &Cluster) {
    let Definition { id, spec, instances } = definition;
    if !spec.has_overlay_networks() {
        return;
    }
    let Some(networks) = &cluster.networks else { return };
    let address = app.get("ipAddress");
    let field = interfaces::list(app).or(Some(address).filter(Field::is_given));
    if let Err(why) = networks.check_networks(id, spec, *instances) {
        field.unwrap_or_else(|| app.get("networks")).refuse(&why);
    } else if let Err(why) = networks.check_count(spec, *instances) {
        count.refuse(&why);
    }
}

/// The networks of a pod. Without any it is in the host's.
pub(super) fn of_pod(pod: &Field<'_>, cluster: &Cluster) -> Vec<Network> {
    let networks = pod.get("networks").objects();
    let networks: Vec<Network> = networks.iter().map(|item| read_network(item, cluster)).collect();
    check(pod, &networks);
    networks
}

fn read_network(item: &Field<'_>, cluster: &Cluster) -> Network {
    let modes = [
        ("host", NetworkMode::Host),
        ("container/bridge", NetworkMode::Bridge),
        ("container", NetworkMode::Container),
    ];
    let mode = item.get("mode").word(&modes).unwrap_or(NetworkMode::Container);
    let default = if mode == NetworkMode::Container { cluster.default_network.clone() } else { None };
    if mode == NetworkMode::Container {
        check_label(&item.get("labels"));
    }
    Network { mode, name: name(&item.get("name"), cluster).or(default), labels: item.get("labels").map() }
}

/// Reads and checks a network's name; `None` if it is missing or empty.
fn name(field: &Field<'_>, cluster: &Cluster) -> Option<String> {
    let name = field.text().filter(|name| !name.is_empty())?;
    check_name(field, &name, cluster);
    Some(name)
}

/// Checks the name of a network that this field has.
pub(super) fn check_name(field: &Field<'_>, name: &str, cluster: &Cluster) {
    let is_name = name.len() <= 63 && rules::is_label(&name.replace('_', "-"));
    if !is_name && cluster.default_network.as_deref() != Some(name) {
        let why = "must be lower-case letters, digits, and dashes or underscores between them, 63 at most";
        field.invalid("error.pattern", why);
    }
}

/// Checks the address that this field has: that of the app's first instance.
pub(super) fn check_ipv4(field: &Field<'_>, address: &str) {
    if address.parse::<Ipv4Addr>().is_err() {
        field.refuse(&format!("'{}' is not a valid IPv4 address, such as 10.0.0.5", shortened(address)));
    }
}

/// Checks the address in the labels of an overlay network.
fn check_label(labels: &Field<'_>) {
    let field = labels.get(IP_ADDRESS);
    let address = field.loose_text().unwrap_or_default();
    if !address.trim().is_empty() {
        check_ipv4(&field, address.trim());
    }
}

/// Reads a network in the form used before Marathon 1.5.
fn old_network(
    app: &Field<'_>,
    docker_network: &Field<'_>,
    address: &Field<'_>,
    cluster: &Cluster,
) -> Network {
    #[derive(Clone, Copy)]
    enum Old {
        Host,
        Bridge,
        User,
        None,
    }

    if address.is_given() && address.expect_object() {
        check_address(app, address);
    }

    let words = [("HOST", Old::Host), ("BRIDGE", Old::Bridge), ("USER", Old::User), ("NONE", Old::None)];
    let (mode, name) = (docker_network.word(&words), name(&address.get("networkName"), cluster));
    let network = |mode, name| Network { mode, name, labels: address.get("labels").map() };
    match mode {
        // Marathon's name for the bridge of Mesos containers.
        None if name.as_deref() == Some(BRIDGE_NAME) => network(NetworkMode::Bridge, None),
        None if !address.is_given() => Network::host(),
        None | Some(Old::User) => {
            check_label(&address.get("labels"));
            network(NetworkMode::Container, name.or_else(|| cluster.default_network.clone()))
        }
        Some(Old::Bridge) => network(NetworkMode::Bridge, None),
        Some(Old::Host) => Network::host(),
        Some(Old::None) => {
            docker_network.refuse_because("unsupported docker network type NONE", "use HOST, BRIDGE or USER");
            Network::host()
        }
    }
}

/// Refuses the fields that can't be combined with `ipAddress`.
fn check_address(app: &Field<'_>, address: &Field<'_>) {
    let container = app.get("container");
    let is_docker = container.is_given() && container::kind(&container) == ContainerType::Docker;
    if is_docker && address.get("discovery").is_given() {
        address.refuse("ipAddress/discovery is not allowed for Docker containers");
    }
    if !app.get("ports").items().is_empty() || !app.get("portDefinitions").items().is_empty() {
        app.refuse("cannot specify both an IP address and port");
    }
}

/// Checks Marathon's rules for the names, labels and combinations of networks.
fn check(app: &Field<'_>, networks: &[Network]) {
    let field = app.get("networks");
    let with_mode = |mode: NetworkMode| networks.iter().filter(move |network| network.mode == mode);
    if with_mode(NetworkMode::Host).any(|host| host.name.is_some() || !host.labels.is_empty()) {
        field.refuse("Host networks may not have names or labels");
    }
    if with_mode(NetworkMode::Bridge).any(|bridge| bridge.name.is_some()) {
        field.refuse("Bridge networks may not have names");
    }
    let container_networks = with_mode(NetworkMode::Container).count();
    let names: BTreeSet<Option<&str>> =
        with_mode(NetworkMode::Container).map(|network| network.name.as_deref()).collect();
    if names.len() < container_networks {
        field.refuse("Duplicate networks are not allowed");
    }
    if networks.len() > 1 && container_networks < networks.len() {
        field.refuse(
            "May specify a single host network, single bridge network, or else 1-to-n container networks",
        );
    }
    if names.contains(&None) {
        field.refuse("Network name must be specified when container network is selected.");
    }
}

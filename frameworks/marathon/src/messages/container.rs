//! Converts a task's container to Mesos' messages: volumes, networks and ports.

use model::endpoints::{INTERNAL_PORTS_LABEL, UNPUBLISHED_PORTS_LABEL};
use scheduling::container::{DockerSettings, container_info};
use sdk::launch::labels;
use wire::v1;
use wire::v1::network_info::{IpAddress, PortMapping, Protocol};

use super::environment::{Port, ports};
use crate::logic::spec::{BRIDGE_NAME, ContainerType, IP_ADDRESS, Network, NetworkMode, exposes};
use crate::logic::{Launch, PortRequest};

/// The container without image and the SDK's options; `None` for an app without one.
pub(super) fn container(
    launch: &Launch,
    ports: &[Port<'_>],
    parameters: Vec<v1::Parameter>,
) -> Option<v1::ContainerInfo> {
    let spec = &launch.spec;
    let container = spec.container.as_ref()?;
    let docker = container.docker.as_ref().filter(|_| container.r#type == ContainerType::Docker);
    let docker = docker.map(|docker| {
        let network = spec.networks.first().map(|network| network.mode).unwrap_or_default();
        // Here a mapping can't name its network. With several networks each has its own mappings.
        let has_mappings = network != NetworkMode::Host && spec.networks.len() == 1;
        let port_mappings =
            ports.iter().filter(|port| port.on_host && has_mappings).flat_map(mappings).collect();
        DockerSettings { network, port_mappings, privileged: Some(docker.privileged), parameters }
    });
    let pull = container.docker.as_ref().is_some_and(|docker| docker.force_pull_image);
    let volumes = container.volumes.iter().filter_map(|volume| volume.to_wire(pull)).collect();
    Some(container_info(docker, volumes, networks(launch, container.r#type, ports)))
}

/// The labels that tell the agent which mapped ports are for ingress or VIPs: those without a `hostPort` are internal,
/// and those with `hostPort` 0 are unpublished.
pub(super) fn port_labels(launch: &Launch) -> Vec<(String, String)> {
    let spec = &launch.spec;
    let mut internal = Vec::new();
    let mut unpublished = Vec::new();
    for (index, (port, request)) in ports(launch).iter().zip(spec.host_ports()).enumerate() {
        if !port.on_host || spec.is_on_host_network() {
            continue;
        }
        if port.is_hidden {
            internal.push(port.number.to_string());
        } else if request == PortRequest::Any && exposes(&spec.labels, port.labels, index) {
            unpublished.push(port.number.to_string());
        }
    }
    let all = [(INTERNAL_PORTS_LABEL, internal), (UNPUBLISHED_PORTS_LABEL, unpublished)].into_iter();
    all.filter(|(_, ports)| !ports.is_empty()).map(|(key, ports)| (key.to_owned(), ports.join(","))).collect()
}

/// The mappings of a port: one for each protocol. Endpoints of pods may also name protocols that use TCP, such as
/// `http`.
fn mappings(port: &Port<'_>) -> impl Iterator<Item = PortMapping> {
    let (host_port, container_port) = (port.number.into(), port.container.into());
    let mut protocols: Vec<&str> = Vec::new();
    for protocol in &port.protocols {
        let protocol = if *protocol == "udp" { "udp" } else { "tcp" };
        if !protocols.contains(&protocol) {
            protocols.push(protocol);
        }
    }
    let mapping =
        move |protocol: &str| PortMapping { host_port, container_port, protocol: Some(protocol.to_owned()) };
    protocols.into_iter().map(mapping)
}

/// Networks other than the host's, with the addresses that the instance gets. Docker's bridge needs no more than its
/// port mappings.
pub(super) fn networks(
    launch: &Launch,
    container: ContainerType,
    ports: &[Port<'_>],
) -> Vec<v1::NetworkInfo> {
    let (networks, chosen) = (&launch.spec.networks, &launch.instance.chosen_addresses);
    let is_docker = container == ContainerType::Docker;
    let has_mappings = !is_docker || networks.len() > 1;
    let others = networks.iter().filter(|network| match network.mode {
        NetworkMode::Host => false,
        NetworkMode::Bridge => !is_docker,
        NetworkMode::Container => true,
    });
    let is_for = |names: &[String], network: &Network| {
        names.is_empty() || network.name.as_ref().is_some_and(|name| names.contains(name))
    };
    // A host port is forwarded to only one network, even if the port applies to several.
    let is_first = |names: &[String], network: &Network| {
        networks.iter().find(|one| is_for(names, one)).is_some_and(|first| first.name == network.name)
    };
    let network = |network: &Network| {
        let mapped = ports.iter().filter(|port| has_mappings && port.on_host);
        let mapped = mapped.filter(|port| is_first(port.networks, network));
        let is_bridge = network.mode == NetworkMode::Bridge;
        let address = network.name.as_ref().and_then(|name| chosen.get(name));
        let address = address.map(|address| IpAddress {
            protocol: Some(Protocol::IPv4.into()),
            ip_address: Some(address.to_string()),
        });
        // The label has the address of the app's first instance.
        let others = network.labels.iter().filter(|(key, _)| is_bridge || *key != IP_ADDRESS);
        v1::NetworkInfo {
            name: if is_bridge { Some(BRIDGE_NAME.to_owned()) } else { network.name.clone() },
            ip_addresses: address.into_iter().collect(),
            labels: labels(others),
            port_mappings: mapped.flat_map(mappings).collect(),
            ..v1::NetworkInfo::default()
        }
    };
    others.map(network).collect()
}

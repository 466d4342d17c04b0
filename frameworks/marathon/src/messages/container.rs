//! Converts a task's container to Mesos' messages: volumes, networks and ports.

use model::endpoints::{FIREWALLED_PORTS_LABEL, INTERNAL_PORTS_LABEL, LOCAL_PORTS_LABEL};
use model::networks::{LOST_ADDRESS, USUAL_ADDRESS};
use model::replicas::mounted_volume;
use model::services::{INGRESS_ONLY_LABEL, PUBLISH_LABEL, Publication, STACK_LABEL};
use scheduling::container::{DockerSettings, container_info};
use sdk::launch::labels;
use wire::v1;
use wire::v1::network_info::{IpAddress, PortMapping, Protocol};

use super::environment::{Port, ports};
use crate::logic::spec::{
    BRIDGE_NAME, ContainerType, IP_ADDRESS, LinuxInfo, Network, NetworkMode, Spec, Volume, exposes,
};
use crate::logic::{Launch, PortRequest};

/// Maximum length of a label in a host name.
const MAX_HOSTNAME: usize = 63;

/// The container without image and the SDK's options; `None` for an app without one.
pub(super) fn container(
    launch: &Launch,
    ports: &[Port<'_>],
    parameters: Vec<v1::Parameter>,
) -> Option<v1::ContainerInfo> {
    let spec = &launch.spec;
    let container = spec.container.as_ref()?;
    let docker = if container.r#type == ContainerType::Docker { container.docker.as_ref() } else { None };
    let docker = docker.map(|docker| {
        let network = spec.networks.first().map(|network| network.mode).unwrap_or_default();
        // Docker's port mappings can't name a network. With several networks each has its own mappings.
        let has_mappings = network != NetworkMode::Host && spec.networks.len() == 1;
        let port_mappings =
            ports.iter().filter(|port| port.on_host && has_mappings).flat_map(mappings).collect();
        DockerSettings { network, port_mappings, privileged: Some(docker.privileged), parameters }
    });
    let pull = container.docker.as_ref().is_some_and(|docker| docker.force_pull_image);
    let volumes = container.volumes.iter().filter_map(|volume| volume_to_wire(spec, volume, pull)).collect();
    let linux_info = container.linux_info.as_ref().map(LinuxInfo::to_wire);
    Some(v1::ContainerInfo {
        linux_info,
        ..container_info(docker, volumes, networks(launch, container.r#type, ports))
    })
}

/// Gives a replica of a Compose service its own volumes, and its own host name unless the file sets one.
pub(super) fn number_replica(container: &mut v1::ContainerInfo, launch: &Launch, replica: u32) {
    for volume in
        container.volumes.iter_mut().filter_map(|volume| volume.source.as_mut()?.docker_volume.as_mut())
    {
        volume.name = mounted_volume(&volume.name, launch.id.app.as_str(), replica);
    }
    let service = launch.id.app.as_str().rsplit('/').next().unwrap_or_default();
    // Among peers, the service's names must not lead to the replica itself.
    if launch.has_peers
        && let Some(docker) = &mut container.docker
    {
        docker.parameters.retain(|parameter| parameter.key != "network-alias");
    }
    // Servers such as RabbitMQ find their data by the host name, so scaling doesn't rename a replica that has some.
    let has_data = container.volumes.iter().any(|volume| volume.mode() == v1::volume::Mode::Rw);
    let needs_suffix = replica > 1 || (launch.has_peers && !has_data);
    if needs_suffix && container.hostname() == service {
        let suffix = format!("-{replica}");
        container.hostname =
            Some(service.chars().take(MAX_HOSTNAME - suffix.len()).chain(suffix.chars()).collect());
    }
}

/// Converts a volume. An image volume gets its pinned image.
fn volume_to_wire(spec: &Spec, volume: &Volume, pull: bool) -> Option<v1::Volume> {
    let Some(name) = &volume.image else { return volume.to_wire(pull) };
    let (name, pull) = spec.launched_image(name, pull);
    Volume { image: Some(name), ..volume.clone() }.to_wire(pull)
}

/// The labels that tell the agent which host ports are for ingress or VIPs. Those without a `hostPort` are internal, and
/// so are dynamic ones behind a restricted route. Others with `hostPort` 0 are firewalled, like all dynamic ports of a
/// stack. Those behind a port that only their own host publishes are local.
pub(super) fn port_labels(launch: &Launch) -> Vec<(String, String)> {
    let spec = &launch.spec;
    let restricted = spec.restricted_ports();
    let default_routes = spec.default_route_ports();
    let mut internal = Vec::new();
    let mut firewalled = Vec::new();
    let mut local = Vec::new();
    for (index, (port, request)) in ports(launch).iter().zip(spec.host_ports()).enumerate() {
        if !port.on_host {
            continue;
        }

        let is_dynamic = request == PortRequest::Any;
        let is_restricted = is_dynamic && restricted.contains(&index);
        if spec.is_on_host_network() {
            if is_restricted {
                internal.push(port.number.to_string());
            } else if default_routes.contains(&index) {
                // The agent has to know the port, to give public clients their addresses.
                firewalled.push(port.number.to_string());
            }
            continue;
        }

        // Marathon: in a bridge network, `hostPort` defaults to 0.
        let is_backend = [PUBLISH_LABEL, INGRESS_ONLY_LABEL].iter().any(|key| port.labels.contains_key(*key));
        if port.is_hidden || is_restricted || (is_dynamic && is_backend) {
            internal.push(port.number.to_string());
            let published = port.labels.get(PUBLISH_LABEL).and_then(|text| Publication::parse(text));
            if published.is_some_and(|published| published.address.is_some()) {
                local.push(port.number.to_string());
            }
        } else if is_dynamic
            && (spec.labels.contains_key(STACK_LABEL) || exposes(&spec.labels, port.labels, index))
        {
            firewalled.push(port.number.to_string());
        }
    }

    let port_lists =
        [(INTERNAL_PORTS_LABEL, internal), (FIREWALLED_PORTS_LABEL, firewalled), (LOCAL_PORTS_LABEL, local)]
            .into_iter();
    // An empty list tells the gateway that no port behind a restricted route is open by accident.
    port_lists
        .filter(|(key, ports)| {
            !ports.is_empty() || (*key == INTERNAL_PORTS_LABEL && spec.has_restricted_route())
        })
        .map(|(key, ports)| (key.to_owned(), ports.join(",")))
        .collect()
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
    let networks = &launch.spec.networks;
    let is_docker = container == ContainerType::Docker;
    let has_mappings = !is_docker || networks.len() > 1;
    let mut infos = Vec::new();
    for network in networks {
        let is_implied =
            network.mode == NetworkMode::Host || (network.mode == NetworkMode::Bridge && is_docker);
        if is_implied {
            continue;
        }
        let mut info = network_info(launch, network);
        if has_mappings {
            let forwarded = ports.iter().filter(|port| is_forwarded_to(port, network, networks));
            info.port_mappings = forwarded.flat_map(mappings).collect();
        }
        infos.push(info);
    }
    infos
}

/// Whether a port of the host leads into `network`. Of several `networks` that it applies to, only the first gets it.
fn is_forwarded_to(port: &Port<'_>, network: &Network, networks: &[Network]) -> bool {
    let applies = |candidate: &&Network| {
        port.networks.is_empty() || candidate.name.as_ref().is_some_and(|name| port.networks.contains(name))
    };
    port.on_host && networks.iter().find(applies).is_some_and(|first| first.name == network.name)
}

/// A network's name and labels, and the address that the instance gets in it.
fn network_info(launch: &Launch, network: &Network) -> v1::NetworkInfo {
    let is_bridge = network.mode == NetworkMode::Bridge;
    let address = network.name.as_ref().and_then(|name| launch.instance.chosen_addresses.get(name));
    let address = address.map(|address| IpAddress {
        protocol: Some(Protocol::IPv4.into()),
        ip_address: Some(address.to_string()),
    });
    // The address label is dropped, since it has the address of the app's first instance.
    let kept_labels = network.labels.iter().filter(|(key, _)| is_bridge || *key != IP_ADDRESS);
    let key = if launch.lost_replica.is_some() { LOST_ADDRESS } else { USUAL_ADDRESS };
    let mut usual_address = None;
    if let (Some(addresses), Some(replica)) =
        (network.replica_addresses(), launch.lost_replica.or(launch.instance.replica))
    {
        usual_address = addresses.of_replica(replica).map(|address| (key.to_owned(), address.to_string()));
    }
    v1::NetworkInfo {
        name: if is_bridge { Some(BRIDGE_NAME.to_owned()) } else { network.name.clone() },
        ip_addresses: address.into_iter().collect(),
        labels: labels(kept_labels.map(|(key, value)| (key.clone(), value.clone())).chain(usual_address)),
        ..v1::NetworkInfo::default()
    }
}

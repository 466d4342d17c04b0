//! Converts a task's container to Mesos' messages: volumes, networks and ports.

use model::resources::Ranges;
use sdk::launch::{docker_port, labels, volume};
use wire::v1;
use wire::v1::container_info::docker_info::Network as DockerNetwork;
use wire::v1::container_info::{DockerInfo, Type};
use wire::v1::network_info::PortMapping;

use crate::logic::spec::{Container, Network, OverlayNetwork};

/// The container, without image and the SDK's options, of a task that uses these host ports.
pub(super) fn container(
    container: &Container,
    ports: &Ranges,
    parameters: Vec<v1::Parameter>,
) -> v1::ContainerInfo {
    let ports = container.host_ports(ports).unwrap_or_default();
    let mut mapped = ports.into_iter().zip(container.port_mappings()).map(|(host_port, port)| PortMapping {
        host_port: host_port.into(),
        container_port: port.container_port.into(),
        protocol: port.protocol.clone(),
    });
    let volumes = container.volumes.iter();
    let volumes = volumes.map(|one| match &one.external {
        Some(external) => external.to_wire(&one.container_path, one.writable),
        None => volume(&one.container_path, one.host_path.clone(), one.writable),
    });
    let networks = container.networks.iter();
    let mut info = v1::ContainerInfo { volumes: volumes.collect(), ..v1::ContainerInfo::default() };
    if container.docker {
        info.set_type(Type::Docker);
        let kind = match container.network {
            Network::Host => DockerNetwork::Host,
            Network::Bridge => DockerNetwork::Bridge,
            Network::User => DockerNetwork::User,
        };
        info.docker = Some(DockerInfo {
            network: Some(kind.into()),
            port_mappings: mapped.map(docker_port).collect(),
            parameters,
            ..DockerInfo::default()
        });
        // Mesos: Docker's own networks have no names, even if the job names them.
        let named = networks.filter(|_| container.network == Network::User);
        info.network_infos = named.map(|one| network(one, Vec::new())).collect();
    } else {
        info.set_type(Type::Mesos);
        let own = networks.map(|one| network(one, mapped.by_ref().take(one.port_mappings.len()).collect()));
        info.network_infos = own.collect();
    }
    info
}

fn network(network: &OverlayNetwork, port_mappings: Vec<PortMapping>) -> v1::NetworkInfo {
    v1::NetworkInfo {
        name: Some(network.name.clone()).filter(|name| !name.is_empty()),
        labels: labels(&network.labels),
        port_mappings,
        ..v1::NetworkInfo::default()
    }
}

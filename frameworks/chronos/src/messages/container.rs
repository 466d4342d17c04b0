//! Converts a task's container to Mesos' messages: volumes, networks and ports.

use model::resources::Ranges;
use scheduling::container::{DockerSettings, container_info};
use sdk::launch::labels;
use wire::v1;
use wire::v1::network_info::PortMapping;

use crate::logic::spec::{Container, NetworkMode, OverlayNetwork};

/// The container, without image and the SDK's options, of a task that uses these host ports.
pub(super) fn container(
    container: &Container,
    ports: &Ranges,
    parameters: Vec<v1::Parameter>,
) -> v1::ContainerInfo {
    // Repeats the assignment of host ports to mappings, now among the ports that were taken from the offer.
    let ports = container.host_ports(ports).unwrap_or_default();
    let mut mapped = ports.into_iter().zip(container.port_mappings()).map(|(host_port, port)| PortMapping {
        host_port: host_port.into(),
        container_port: port.container_port.into(),
        protocol: Some(port.protocol.clone()).filter(|protocol| !protocol.is_empty()),
    });
    let volumes =
        container.volumes.iter().filter_map(|volume| volume.to_wire(container.force_pull_image)).collect();
    let networks = container.networks.iter();

    if !container.docker {
        let infos = networks
            .map(|overlay| network(overlay, mapped.by_ref().take(overlay.port_mappings.len()).collect()));
        return container_info(None, volumes, infos.collect());
    }

    let docker = DockerSettings {
        network: container.network,
        port_mappings: mapped.collect(),
        privileged: None,
        parameters,
    };
    // Mesos: Docker's own networks have no names, even if the job names them.
    let infos = if container.network == NetworkMode::Container {
        networks.map(|overlay| network(overlay, Vec::new())).collect()
    } else {
        Vec::new()
    };
    container_info(Some(docker), volumes, infos)
}

fn network(network: &OverlayNetwork, port_mappings: Vec<PortMapping>) -> v1::NetworkInfo {
    v1::NetworkInfo {
        name: Some(network.name.clone()).filter(|name| !name.is_empty()),
        labels: labels(&network.labels),
        port_mappings,
        ..v1::NetworkInfo::default()
    }
}

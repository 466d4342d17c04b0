//! Converts the parts of a container to Mesos' messages.

use sdk::launch::{docker_port, image_volume, volume};
use wire::v1;
use wire::v1::container_info::docker_info::Network;
use wire::v1::container_info::{DockerInfo, Type};

use super::{Fetch, NetworkMode, Parameter, Volume, VolumeMode};

/// What only containers of the type DOCKER have.
#[derive(Debug)]
pub struct DockerSettings {
    pub network: NetworkMode,
    pub port_mappings: Vec<v1::network_info::PortMapping>,
    pub privileged: Option<bool>,
    pub parameters: Vec<v1::Parameter>,
}

/// A container without its image and the SDK's options. Without `docker` its type is MESOS.
pub fn container_info(
    docker: Option<DockerSettings>,
    volumes: Vec<v1::Volume>,
    network_infos: Vec<v1::NetworkInfo>,
) -> v1::ContainerInfo {
    let kind = if docker.is_some() { Type::Docker } else { Type::Mesos };
    let docker = docker.map(|docker| {
        let network = match docker.network {
            NetworkMode::Host => Network::Host,
            NetworkMode::Bridge => Network::Bridge,
            NetworkMode::Container => Network::User,
        };
        DockerInfo {
            network: Some(network.into()),
            port_mappings: docker.port_mappings.into_iter().map(docker_port).collect(),
            privileged: docker.privileged,
            parameters: docker.parameters,
            ..DockerInfo::default()
        }
    });
    v1::ContainerInfo { r#type: kind.into(), volumes, docker, network_infos, ..v1::ContainerInfo::default() }
}

impl<P> Volume<P> {
    /// None for a persistent volume, which is among the task's resources, and for a secret, which is added later.
    pub fn to_wire(&self, force_pull: bool) -> Option<v1::Volume> {
        if self.persistent.is_some() || self.secret.is_some() {
            return None;
        }
        let writable = self.mode == VolumeMode::Rw;
        Some(match (&self.external, &self.image) {
            (Some(external), _) => external.to_wire(&self.container_path, writable),
            (None, Some(image)) => image_volume(&self.container_path, image, force_pull, writable),
            (None, None) => volume(&self.container_path, self.host_path.clone(), writable),
        })
    }
}

impl Parameter {
    /// The form that [`model::docker::split`] takes.
    pub fn as_pair(&self) -> (&str, &str) {
        (&self.key, &self.value)
    }
}

impl Fetch {
    pub fn to_wire(&self) -> v1::command_info::Uri {
        v1::command_info::Uri {
            value: self.uri.clone(),
            executable: Some(self.executable),
            extract: Some(self.extract),
            cache: Some(self.cache),
            output_file: self.dest_path.clone(),
        }
    }
}

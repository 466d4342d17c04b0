//! Container settings of an app: image, volumes, networks and ports.

use std::collections::BTreeMap;

pub use scheduling::container::{ContainerType, Fetch, NetworkMode, Parameter, PortMapping, VolumeMode};
use serde::{Deserialize, Serialize};

use super::{LinuxInfo, PersistentVolume, SecretName};

pub type Volume = scheduling::container::Volume<PersistentVolume>;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Container {
    pub r#type: ContainerType,
    /// The image. Only containers of type `MESOS` can do without.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docker: Option<Docker>,
    pub volumes: Vec<Volume>,
    /// Port mappings; `None` in the host's network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_mappings: Option<Vec<PortMapping>>,
    /// Only for the type `MESOS`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linux_info: Option<LinuxInfo>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Docker {
    pub image: String,
    /// Whether the image is pulled even if the agent has it.
    pub force_pull_image: bool,
    /// Whether the container has all privileges of the host's root.
    pub privileged: bool,
    /// Options of `docker run`; see [`model::docker`].
    pub parameters: Vec<Parameter>,
    /// The secret with the registry credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_config: Option<SecretName>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IpProtocol {
    #[serde(rename = "IPv4")]
    V4,
    #[serde(rename = "IPv6")]
    V6,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Network {
    pub mode: NetworkMode,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Labels for the network's plugin.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

impl Network {
    pub fn host() -> Network {
        Network { mode: NetworkMode::Host, name: None, labels: BTreeMap::new() }
    }
}

/// A port of an instance in the host's network.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct PortDefinition {
    /// The service port; with `requirePorts` also the host port.
    pub port: u16,
    /// `tcp`, `udp` or `udp,tcp`.
    pub protocol: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub labels: BTreeMap<String, String>,
}

impl Default for PortDefinition {
    fn default() -> PortDefinition {
        PortDefinition { port: 0, protocol: "tcp".to_owned(), name: None, labels: BTreeMap::new() }
    }
}

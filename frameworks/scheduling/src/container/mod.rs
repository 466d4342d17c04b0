//! The parts of a container that apps and jobs share: volumes, networks, ports and fetched files.
//!
//! They serialize as in Marathon's API and records. Chronos maps them to its own formats.

mod messages;

use std::collections::BTreeMap;

use api::labels::IMAGE_USER_LABEL;
use model::docker::RunOptions;
use model::secrets::FileMode;
use serde::{Deserialize, Serialize};
use wire::v1;

use crate::ExternalVolume;

pub use messages::{DockerSettings, container_info};

/// Like [`model::docker::split`]. With [`IMAGE_USER_LABEL`] the agent ignores the command's user, so it also gets the
/// parameter `user`, which Mesos passes to Docker.
pub fn split_parameters<'a>(
    parameters: impl IntoIterator<Item = (&'a str, &'a str)>,
    labels: &BTreeMap<String, String>,
) -> (RunOptions, Vec<v1::Parameter>) {
    let (options, mut for_agent) = model::docker::split(parameters);
    if labels.contains_key(IMAGE_USER_LABEL)
        && let Some(user) = &options.user
    {
        for_agent.push(v1::Parameter { key: "user".to_owned(), value: user.clone() });
    }
    (options, for_agent)
}

/// A file that is downloaded into the sandbox before the task starts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fetch {
    pub uri: String,
    /// Whether archives are unpacked.
    pub extract: bool,
    pub executable: bool,
    /// Whether the agent keeps it for other tasks.
    pub cache: bool,
    /// Its name in the sandbox, if it differs from that in the URI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_path: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ContainerType {
    #[default]
    Docker,
    /// A Mesos container, with or without an image.
    Mesos,
}

/// One option of `docker run`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Parameter {
    /// Name of the option without dashes.
    pub key: String,
    pub value: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum VolumeMode {
    #[default]
    Rw,
    Ro,
}

/// A host directory, a secret, an image, or a persistent or named volume that is mounted in the container.
/// `P` describes a persistent volume, which only apps have.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume<P = ()> {
    pub container_path: String,
    /// A path on the host, or one in the sandbox if it is relative. `None` for a persistent volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_path: Option<String>,
    pub mode: VolumeMode,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub persistent: Option<P>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalVolume>,
    /// The name of an image, if this is a directory with its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The name of a secret, if this is a file with its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The permission bits of that file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_mode: Option<FileMode>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum NetworkMode {
    /// The host's own.
    #[default]
    #[serde(rename = "host")]
    Host,
    /// A bridge on the host, behind the host's address.
    #[serde(rename = "container/bridge")]
    Bridge,
    /// An overlay network, in which each container has its own address.
    #[serde(rename = "container")]
    Container,
}

/// A port of a container that isn't in the host's network.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PortMapping {
    /// The port in the container; 0 means the same as the host port.
    pub container_port: u16,
    /// The host port: 0 means any, `None` means that the port isn't mapped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_port: Option<u16>,
    /// The port by which load balancers identify the app.
    pub service_port: u16,
    /// `tcp`, `udp` or `udp,tcp`. Empty if a job names none.
    pub protocol: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// The networks that it applies to; empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub network_names: Vec<String>,
}

impl Default for PortMapping {
    fn default() -> PortMapping {
        PortMapping {
            container_port: 0,
            host_port: None,
            service_port: 0,
            protocol: "tcp".to_owned(),
            name: None,
            labels: BTreeMap::new(),
            network_names: Vec::new(),
        }
    }
}

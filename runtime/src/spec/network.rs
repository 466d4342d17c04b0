//! The network of a container.
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ContainerId;

/// The network that the command sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Network {
    /// The host's network.
    #[default]
    Host,
    /// Its own network namespace, with only an active loopback interface.
    None,
    /// The network namespace of another container of the same runtime, with its `/etc/hosts`, `/etc/hostname` and
    /// `/etc/resolv.conf`, and its UTS namespace if both have one. If that container uses the host's network, this one
    /// does as well.
    Container(ContainerId),
    /// Its own network namespace, which the caller connects.
    Attached(AttachedNetwork),
}

impl Network {
    /// The container whose network namespace is shared, if any.
    pub(crate) fn parent(&self) -> Option<&ContainerId> {
        match self {
            Self::Container(parent) => Some(parent),
            Self::Host | Self::None | Self::Attached(_) => None,
        }
    }
}

/// A network namespace whose interfaces, addresses and routes are the caller's business.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachedNetwork {
    /// Path of the ready namespace ([`NetworkNamespace::path`](crate::NetworkNamespace::path)), valid until the container
    /// has started. Without one the runtime creates the namespace, and the plugin connects it.
    pub namespace: Option<PathBuf>,
    /// The addresses of the container's host name in `/etc/hosts`.
    pub addresses: Vec<IpAddr>,
    /// Content of `/etc/resolv.conf`.
    pub resolv_conf: String,
    /// The argument of [`NetworkPlugin::open`](crate::NetworkPlugin::open), if the keeper has work to do.
    pub plugin: Option<Value>,
}

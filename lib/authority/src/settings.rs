//! The settings that are stored with a cluster, and that its hosts learn from the view.

use serde::{Deserialize, Serialize};

use crate::{CLUSTER_PORT, GATEWAY_PORT};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub ports: Ports,
    pub defaults: Defaults,
    /// Whether the production defaults include `--enforce_min_free_disk`. It is set when a cluster is created, so that an
    /// upgrade kills nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stops_disk_writers: bool,
}

/// The ports at which other hosts reach a server. They are the same on all servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Ports {
    pub cluster: u16,
    pub master: u16,
    pub marathon: u16,
    pub chronos: u16,
    pub gateway: u16,
    pub dns: u16,
    pub zookeeper: u16,
    pub zookeeper_quorum: u16,
    pub zookeeper_election: u16,
}

impl Default for Ports {
    fn default() -> Ports {
        Ports {
            cluster: CLUSTER_PORT,
            master: 5050,
            marathon: 8080,
            chronos: 4400,
            gateway: GATEWAY_PORT,
            dns: 53,
            zookeeper: 2181,
            zookeeper_quorum: 2888,
            zookeeper_election: 3888,
        }
    }
}

/// The values of the flags that an operator has not given.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Defaults {
    /// Those of the separate daemons. A cluster that has no stored setting keeps them.
    #[default]
    Legacy,
    /// With log rotation, image garbage collection and rate limits.
    Production,
}

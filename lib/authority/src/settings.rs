//! The settings that are stored with a cluster, and that its hosts learn from the view.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize, Serializer};

use crate::{CLUSTER_PORT, GATEWAY_PORT};

const AGENT_PORT: u16 = 5051;
const DNS_HTTP_PORT: u16 = 8123;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub ports: Ports,
    /// What is added to the default of each port of a server. `ports` already include it.
    #[serde(skip_serializing_if = "is_default")]
    pub port_offset: u16,
    pub defaults: Defaults,
    /// Written as true until protocol level 3: without it, hosts of level 1 omit `--enforce_min_free_disk` from the
    /// production defaults.
    #[serde(skip_deserializing, serialize_with = "write_true")]
    pub stops_disk_writers: (),
    /// The same for `--ingress_wait`.
    #[serde(skip_deserializing, serialize_with = "write_true")]
    pub lets_requests_wait: (),
}

fn write_true<T, S: Serializer>(_: &T, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bool(true)
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Settings {
    /// The offset that leads the highest default to the last port.
    pub const MAX_PORT_OFFSET: u16 = u16::MAX - DNS_HTTP_PORT;

    /// Moves the ports to another offset. Those that a flag of their own has moved stay.
    #[must_use]
    pub fn with_port_offset(mut self, port_offset: u16) -> Settings {
        let mut defaults = Ports::default();
        for (port, default) in self.ports.all_mut().into_iter().zip(defaults.all_mut()) {
            if *port == default.saturating_add(self.port_offset) {
                *port = default.saturating_add(port_offset);
            }
        }
        Settings { port_offset, ..self }
    }

    /// The default of a server's `--agent_port`.
    pub fn agent_port(self) -> u16 {
        AGENT_PORT.saturating_add(self.port_offset)
    }

    /// The default of a server's `--dns_http_port`.
    pub fn dns_http_port(self) -> u16 {
        DNS_HTTP_PORT.saturating_add(self.port_offset)
    }

    /// The ports that restricted teams can't publish, besides the default ones. There are none without an offset:
    /// earlier versions let teams have the ports of single flags, and those services must still start.
    pub fn moved_ports(mut self) -> BTreeSet<u16> {
        if self.port_offset == 0 {
            return BTreeSet::new();
        }

        let mut ports = BTreeSet::from(self.ports.all_mut().map(|port| *port));
        ports.extend([self.agent_port(), self.dns_http_port()]);
        ports
    }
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

impl Ports {
    fn all_mut(&mut self) -> [&mut u16; 9] {
        [
            &mut self.cluster,
            &mut self.master,
            &mut self.marathon,
            &mut self.chronos,
            &mut self.gateway,
            &mut self.dns,
            &mut self.zookeeper,
            &mut self.zookeeper_quorum,
            &mut self.zookeeper_election,
        ]
    }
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
    /// With log rotation, image garbage collection, the disk guard, waiting requests and rate limits.
    Production,
}

//! The interfaces of the containers in overlay and CNI networks, and their records.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use locking::lock;
use model::ContainerId;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::ports::{PortMapping, PublishedPorts};
use crate::records::RecordDir;
use crate::services::Member;

/// What a container has in overlay and CNI networks. Stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Connection {
    /// Its interfaces in order. The first one has the default route.
    pub interfaces: Vec<Interface>,
    /// Ports of the host that lead into the container.
    pub published: Option<PublishedPorts>,
    /// Port of the agent on the container's loopback interface, for a custom executor.
    pub agent_port: Option<u16>,
    /// Set if it has service addresses and the resolver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Member>,
}

/// An interface of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Interface {
    /// Name of the network.
    pub network: String,
    /// Name of the interface in the container, such as `eth0`.
    #[serde(rename = "interface")]
    pub name: String,
    pub addresses: Vec<IpAddr>,
    pub gateway: Option<IpAddr>,
    /// Ports of the host that lead to it.
    pub ports: Vec<PortMapping>,
    /// Number of the network, if it is an overlay network.
    pub vni: Option<u32>,
}

impl Interface {
    /// Its IPv4 address, to which ports of the host can lead.
    pub(crate) fn ipv4(&self) -> Option<Ipv4Addr> {
        self.addresses.iter().find_map(|address| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        })
    }
}

pub(crate) struct Connections {
    all: Mutex<BTreeMap<ContainerId, Connection>>,
    records: RecordDir,
}

impl Connections {
    /// Reads the records of an earlier agent process.
    pub(crate) fn load(runtime_dir: &Path) -> Connections {
        let records = RecordDir::new(runtime_dir.join("named_networks/containers"));
        let read = |(name, json): (String, Vec<u8>)| {
            Some((ContainerId::new(name), serde_json::from_slice(&json).ok()?))
        };
        Connections { all: Mutex::new(records.read_all().into_iter().filter_map(read).collect()), records }
    }

    pub(crate) fn all(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Connection>> {
        lock(&self.all)
    }

    pub(crate) fn get(&self, container: &ContainerId) -> Option<Connection> {
        self.all().get(container).cloned()
    }

    /// Records the connection of a container that is ready to start. Blocks.
    pub(crate) fn save(&self, container: &ContainerId, connection: &Connection) -> Result<(), Error> {
        self.records.write_json(container.as_str(), connection)?;
        self.all().insert(container.clone(), connection.clone());
        Ok(())
    }

    /// Forgets a container, and deletes its record. Blocks.
    pub(crate) fn remove(&self, container: &ContainerId) -> Result<(), Error> {
        self.records.remove(container.as_str())?;
        self.all().remove(container);
        Ok(())
    }

    /// Removes the directory of the records, if it is empty. Blocks.
    pub(crate) fn remove_empty(&self) {
        self.records.remove_empty();
    }

    /// Ports of the host that the agent's table maps into these containers.
    pub(crate) fn published(&self) -> BTreeMap<ContainerId, PublishedPorts> {
        self.all().iter().filter_map(|(id, found)| Some((id.clone(), found.published.clone()?))).collect()
    }

    /// Ports of the host that lead to containers in CNI networks. Plugins may map them without the agent's table.
    pub(crate) fn cni_ports(&self) -> Vec<PublishedPorts> {
        let connections = self.all();
        let interfaces = connections.values().flat_map(|connection| &connection.interfaces);
        let ports = interfaces.filter(|interface| interface.vni.is_none()).filter_map(|interface| {
            Some(PublishedPorts {
                table: String::new(),
                address: interface.ipv4()?,
                ports: interface.ports.clone(),
            })
        });
        ports.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn records_of_released_versions_are_read_and_written_unchanged() {
        let port = json!({"protocol": "tcp", "host_port": 31_000, "container_port": 80});
        let record = json!({
            "interfaces": [
                {"vni": 7, "network": "web", "interface": "eth0", "addresses": ["10.0.0.4"], "gateway": "10.0.0.1", "ports": [port]},
                {"vni": null, "network": "lan", "interface": "eth1", "addresses": ["fd00::1", "10.1.0.4"], "gateway": null, "ports": []},
            ],
            "published": {"table": "t", "address": "10.215.0.2", "ports": [port]},
            "agent_port": 40_000,
        });
        let dir = tempfile::tempdir().unwrap();
        let records = dir.path().join("named_networks/containers");
        fs::create_dir_all(&records).unwrap();
        fs::write(records.join("a"), record.to_string()).unwrap();
        let connections = Connections::load(dir.path());
        assert_eq!(connections.cni_ports()[0].address, Ipv4Addr::new(10, 1, 0, 4));
        connections.save(&"a/b".into(), &connections.get(&"a".into()).unwrap()).unwrap();
        assert_eq!(
            serde_json::from_slice::<Value>(&fs::read(records.join("a%2Fb")).unwrap()).unwrap(),
            record
        );
        assert_eq!(Connections::load(dir.path()).published().len(), 2);
        for container in ["a", "a/b", "a/b"] {
            connections.remove(&container.into()).unwrap();
        }
        connections.remove_empty();
        assert!(!records.exists());
    }
}

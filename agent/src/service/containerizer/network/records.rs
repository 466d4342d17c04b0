//! Records of networks in the runtime directory. They last until the host is restarted, like the networks themselves.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use atomic_file::{AtomicFile, Durability};
use model::ContainerId;
use model::file_names::{decode, encode};
use prost::Message as _;
use runtime::PublishedPorts;
use serde_json::{Value, json};
use wire::link;

use crate::containerizer::ConnectedInterface;

/// File with the master's last assignments.
const ASSIGNMENTS: &str = "assignments";

/// A directory with small files, which is created with the first one.
pub(super) struct RecordDir(PathBuf);

impl RecordDir {
    pub(super) fn new(directory: PathBuf) -> RecordDir {
        RecordDir(directory)
    }

    /// All files, by name.
    pub(super) fn read_all(&self) -> Vec<(String, Vec<u8>)> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| Some((decode(entry.file_name().to_str()?)?, entry)));
        files.filter_map(|(name, entry)| Some((name, fs::read(entry.path()).ok()?))).collect()
    }

    /// Writes a file atomically.
    pub(super) fn write(&self, name: &str, content: &[u8]) -> Result<(), String> {
        // The temporary name is not that of any record.
        let draft = self.0.join(format!("%%{}", encode(name)));
        let path = self.0.join(encode(name));
        let write = || AtomicFile::new(&path).via(draft.clone()).durability(Durability::None).write(content);
        let written = match write() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::create_dir_all(&self.0).and_then(|()| write())
            }
            written => written,
        };
        written.map_err(|error| format!("can't write {}: {error}", path.display()))
    }

    /// Removes a file, if it exists.
    pub(super) fn remove(&self, name: &str) -> Result<(), String> {
        let path = self.0.join(encode(name));
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(format!("can't remove {}: {error}", path.display()))
            }
            _ => Ok(()),
        }
    }

    /// Removes the directory, if it is empty.
    pub(super) fn remove_empty(&self) {
        // Fails as long as there are files.
        let _ = fs::remove_dir(&self.0);
    }
}

/// What a container has in named networks and those of CNI.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Connection {
    /// Its interfaces in order. The first one has the default route.
    pub(super) interfaces: Vec<Interface>,
    /// Ports of the host that lead into the container.
    pub(super) published: Option<PublishedPorts>,
    /// Port of the agent on the container's loopback interface, for a custom executor.
    pub(super) agent_port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) about: ConnectedInterface,
    /// Number of the named network; none for one of CNI.
    pub(super) vni: Option<u32>,
}

/// The records of connected containers, and of what the agent has.
pub(super) struct NetworkRecords {
    containers: RecordDir,
    agent: RecordDir,
}

impl NetworkRecords {
    pub(super) fn new(runtime_dir: &Path) -> NetworkRecords {
        let directory = runtime_dir.join("named_networks");
        NetworkRecords {
            containers: RecordDir::new(directory.join("containers")),
            agent: RecordDir::new(directory),
        }
    }

    pub(super) fn containers(&self) -> BTreeMap<ContainerId, Connection> {
        let found = self.containers.read_all().into_iter();
        found.filter_map(|(name, text)| Some((ContainerId::new(name), Connection::read(&text)?))).collect()
    }

    pub(super) fn add(&self, container: &ContainerId, connection: &Connection) -> Result<(), String> {
        self.containers.write(container.as_str(), connection.record().to_string().as_bytes())
    }

    pub(super) fn remove(&self, container: &ContainerId) -> Result<(), String> {
        self.containers.remove(container.as_str())
    }

    /// The master's last assignments; empty if there is no record.
    pub(super) fn assignments(&self) -> link::NetworkAssignments {
        let mut files = self.agent.read_all().into_iter();
        let found = files.find(|(name, _)| name == ASSIGNMENTS);
        found.and_then(|(_, text)| link::NetworkAssignments::decode(&*text).ok()).unwrap_or_default()
    }

    pub(super) fn save_assignments(&self, all: &link::NetworkAssignments) -> Result<(), String> {
        if all.networks.is_empty() {
            self.agent.remove(ASSIGNMENTS)?;
            self.containers.remove_empty();
            self.agent.remove_empty();
            return Ok(());
        }
        self.agent.write(ASSIGNMENTS, &all.encode_to_vec())
    }
}

impl Connection {
    /// All addresses of the container, in the order of its interfaces.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.interfaces.iter().flat_map(|interface| interface.about.addresses.iter().copied()).collect()
    }

    fn record(&self) -> Value {
        let interface = |one: &Interface| {
            let ConnectedInterface { network, interface, addresses, gateway, ports } = &one.about;
            json!({"vni": one.vni, "network": network, "interface": interface, "addresses": addresses,
                "gateway": gateway, "ports": ports})
        };
        let interfaces: Vec<Value> = self.interfaces.iter().map(interface).collect();
        json!({"interfaces": interfaces, "published": self.published, "agent_port": self.agent_port})
    }

    fn read(record: &[u8]) -> Option<Connection> {
        let mut record: Value = serde_json::from_slice(record).ok()?;
        let mut interfaces = take(&mut record, "interfaces");
        Some(Connection {
            interfaces: interfaces.as_array_mut()?.iter_mut().map(Interface::read).collect::<Option<_>>()?,
            published: serde_json::from_value(take(&mut record, "published")).ok()?,
            agent_port: serde_json::from_value(take(&mut record, "agent_port")).ok()?,
        })
    }
}

impl Interface {
    /// Its IPv4 address, to which ports of the host can lead.
    pub(super) fn ipv4(&self) -> Option<Ipv4Addr> {
        self.about.addresses.iter().find_map(|address| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        })
    }

    fn read(record: &mut Value) -> Option<Interface> {
        let about = ConnectedInterface {
            network: serde_json::from_value(take(record, "network")).ok()?,
            interface: serde_json::from_value(take(record, "interface")).ok()?,
            addresses: serde_json::from_value(take(record, "addresses")).ok()?,
            gateway: serde_json::from_value(take(record, "gateway")).ok()?,
            ports: serde_json::from_value(take(record, "ports")).ok()?,
        };
        Some(Interface { about, vni: serde_json::from_value(take(record, "vni")).ok()? })
    }
}

/// Takes a value out of a record; null if it is missing.
fn take(record: &mut Value, name: &str) -> Value {
    record.get_mut(name).map(Value::take).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use runtime::{PortMapping, Protocol};

    use super::*;

    #[test]
    fn records_come_back_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let records = || NetworkRecords::new(dir.path());
        assert!(records().containers().is_empty() && records().assignments().networks.is_empty());
        let port = PortMapping { protocol: Protocol::Tcp, host_port: 31_000, container_port: 80 };
        let about = ConnectedInterface {
            network: "web".to_owned(),
            interface: "eth0".to_owned(),
            addresses: vec![Ipv4Addr::new(10, 0, 0, 4).into()],
            gateway: Some(Ipv4Addr::new(10, 0, 0, 1).into()),
            ports: vec![port],
        };
        let published = PublishedPorts {
            table: "t".to_owned(),
            address: Ipv4Addr::new(10, 215, 0, 2),
            ports: vec![PortMapping { container_port: 31_000, ..port }],
        };
        let other = Interface { about: ConnectedInterface { gateway: None, ..about.clone() }, vni: None };
        let connection = Connection {
            interfaces: vec![Interface { about, vni: Some(7) }, other],
            published: Some(published),
            agent_port: Some(40_000),
        };
        let plain = Connection::default();
        records().add(&"a".into(), &connection).unwrap();
        records().add(&"a/b".into(), &plain).unwrap();
        let all: BTreeMap<ContainerId, Connection> =
            BTreeMap::from([("a".into(), connection), ("a/b".into(), plain)]);
        assert_eq!(records().containers(), all);

        let network = link::NetworkAssignment { network: "web".to_owned(), vni: 7, ..Default::default() };
        let assignments = link::NetworkAssignments { sequence: 3, networks: vec![network] };
        records().save_assignments(&assignments).unwrap();
        assert_eq!(records().assignments(), assignments);
        for container in ["a", "a/b", "a/b"] {
            records().remove(&container.into()).unwrap();
        }
        records().save_assignments(&link::NetworkAssignments::default()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left");
    }
}

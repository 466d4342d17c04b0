//! The part of the cluster's state that every host follows and caches. It has no secrets.

use core::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Settings;
use crate::encryption::{Encryption, Stamp};
use crate::rotation::KeyState;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterView {
    pub id: String,
    /// Rises at each restore, which may take `version` back.
    pub generation: u64,
    /// Rises at each change of the view or of the revoked keys.
    pub version: u64,
    /// In the order in which they joined.
    pub servers: Vec<Server>,
    pub storage: Storage,
    pub last_backup: Option<Backup>,
    /// Absent in clusters that were created before there were settings.
    #[serde(default)]
    pub settings: Settings,
    /// The servers before a restore that have not joined again. They may still have the old state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_servers: Vec<IpAddr>,
    #[serde(default, skip_serializing_if = "KeyState::is_empty")]
    pub keys: KeyState,
    /// Set for the whole life of a cluster that `tepui restore --rehearsal` has made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Rehearsal>,
    #[serde(default, skip_serializing_if = "Encryption::is_unused")]
    pub encryption: Encryption,
}

/// The settings of a rehearsal: a restored copy of a cluster that runs beside the original, and must not affect it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rehearsal {
    /// Whether containers may connect to other hosts than those of the rehearsal.
    pub allows_egress: bool,
}

impl ClusterView {
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.servers.iter().map(|server| server.address).collect()
    }

    pub fn server(&self, address: IpAddr) -> Option<&Server> {
        self.servers.iter().find(|server| server.address == address)
    }

    /// Whether the cluster has a single server, with the records in its files.
    pub fn is_standalone(&self) -> bool {
        self.servers.len() == 1 && matches!(self.storage, Storage::Embedded { .. })
    }

    pub fn is_rehearsal(&self) -> bool {
        self.rehearsal.is_some()
    }

    /// Whether this is a rehearsal whose containers reach only its own hosts.
    pub fn blocks_egress(&self) -> bool {
        self.rehearsal.is_some_and(|rehearsal| !rehearsal.allows_egress)
    }

    pub fn is_newer_than(&self, other: &ClusterView) -> bool {
        self.stamp() > other.stamp()
    }

    pub fn stamp(&self) -> Stamp {
        Stamp { generation: self.generation, version: self.version }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Server {
    pub address: IpAddr,
    /// Its host name, for people.
    pub name: String,
    /// Never reused: a replacement at the same address has another one.
    pub number: u64,
    /// False until the server has stored the keys and started.
    pub has_started: bool,
}

/// Where master, Marathon, Chronos and the cluster service keep their records.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "phase", rename_all = "lowercase")]
pub enum Storage {
    /// In files on one server.
    Embedded {
        server: IpAddr,
    },
    /// Still in those files, while the ensemble starts and the records are copied.
    Moving {
        from: IpAddr,
        to: Ensemble,
    },
    ZooKeeper {
        ensemble: Ensemble,
    },
}

impl Storage {
    /// The server whose files have the records.
    pub fn embedded_server(&self) -> Option<IpAddr> {
        match self {
            Storage::Embedded { server } | Storage::Moving { from: server, .. } => Some(*server),
            Storage::ZooKeeper { .. } => None,
        }
    }

    pub fn ensemble(&self) -> Option<&Ensemble> {
        match self {
            Storage::Embedded { .. } => None,
            Storage::Moving { to: ensemble, .. } | Storage::ZooKeeper { ensemble } => Some(ensemble),
        }
    }

    /// The part that a server has in the storage, as `tepui servers list` shows it.
    pub fn role_of(&self, server: &Server) -> &'static str {
        let is_member = |member: &EnsembleMember| member.server == server.number;
        match (self.embedded_server(), self.ensemble()) {
            (Some(holder), _) if holder == server.address => "embedded",
            (Some(_), _) => "waiting",
            (None, Some(Ensemble::Own { members })) if members.iter().any(is_member) => "zookeeper",
            (None, _) => "none",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum Ensemble {
    /// Run by the servers.
    Own { members: Vec<EnsembleMember> },
    /// Given by `--zk`. The URL has no credentials.
    External { url: String },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EnsembleMember {
    /// Its id in ZooKeeper.
    pub id: u8,
    pub address: IpAddr,
    /// The [`Server::number`] of the server that runs it, which may have been removed.
    pub server: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Backup {
    /// Unix time in seconds.
    pub time: u64,
    /// The server that made it.
    pub server: IpAddr,
    /// Seconds between scheduled backups.
    pub interval: Option<u64>,
}

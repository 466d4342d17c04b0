//! Encryption between hosts: its record in the view, what a host makes of that, and the messages about it. No I/O.
//!
//! ```text
//!          on                all pairs work            all hosts route
//!   Off ────────▶ Preparing ────────────────▶ Routing ─────────────────▶ On
//!    ▲ ◀── cancel, off ─┘                        │ off                   │ off
//!    └─────────── Closing ◀────────────────── Opening ◀──────────────────┘
//!                        all hosts have followed, or a timeout
//! ```
//!
//! Hosts in neighbouring stages can talk to each other, so the switch loses no traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use model::problems::{PathFault, Problem};
use serde::{Deserialize, Serialize};

use crate::{ClusterView, DAY};

/// `GET` returns the [`EncryptionStatus`], and so does the `POST` of a [`Switch`].
pub const ENCRYPTION_PATH: &str = "/cluster/encryption";
/// Hosts post their [`HostReport`] here.
pub const REPORT_PATH: &str = "/tunnel_report";
/// WireGuard's UDP port on every host.
pub const TUNNEL_PORT: u16 = 51871;
/// The most TCP ports that a host keeps outside the tunnel, beside those of a server.
pub const MAX_EXEMPT_PORTS: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    #[default]
    Off,
    /// The tunnels carry only probes.
    Preparing,
    /// Hosts send through the tunnels, and still accept cleartext.
    Routing,
    /// Hosts drop cleartext.
    On,
    /// Like `Routing`, on the way back.
    Opening,
    /// Like `Preparing`, on the way back.
    Closing,
}

impl Stage {
    /// Whether only `off` may end the encryption.
    pub fn is_committed(self) -> bool {
        matches!(self, Stage::Routing | Stage::On)
    }

    pub fn sends_through_tunnel(self) -> bool {
        matches!(self, Stage::Routing | Stage::On | Stage::Opening)
    }
}

/// The position of a view in the order of all views, also across restores.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Stamp {
    pub generation: u64,
    pub version: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Encryption {
    pub stage: Stage,
    /// The first view with this stage.
    pub since: Stamp,
    /// The view of the last `off` command.
    pub last_off: Stamp,
    /// The Unix time of a restore since then, after which hosts may know more than this record.
    pub restored_at: Option<u64>,
    /// Empty while the stage is `Off`.
    pub peers: BTreeMap<Ipv4Addr, Peer>,
}

impl Encryption {
    pub fn is_unused(&self) -> bool {
        *self == Encryption::default()
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// Its public key. Without one, traffic to the host is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The address from which its reports arrive, if that is not its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nat_address: Option<Ipv4Addr>,
    /// The TCP ports of its SSH server and its agent.
    pub ports: BTreeSet<u16>,
    /// The MTU of its interface.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// Whether its tunnels have worked once, so that it gets tasks.
    pub is_ready: bool,
    /// The Unix time of its removal. It stays listed for a while, since open connections would continue in clear.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<u64>,
}

/// What a host carries out. It stores this apart from the view, which a restore can take back.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct HostEncryption {
    pub stage: Stage,
    /// The last view that was committed to encryption.
    pub committed_at: Stamp,
    pub peers: BTreeMap<Ipv4Addr, Peer>,
}

impl HostEncryption {
    /// The state after a view. A host that encrypts stops only for an `off` that was given after it last saw it on.
    #[must_use]
    pub fn follow(&self, view: &ClusterView, now: u64) -> HostEncryption {
        let record = &view.encryption;
        let mut next = HostEncryption {
            stage: record.stage,
            committed_at: Stamp::default(),
            peers: record.peers.clone(),
        };
        if record.stage.is_committed() {
            next.committed_at = view.stamp();
        }

        if !self.stage.is_committed() || record.last_off > self.committed_at {
            return next;
        }
        if view.stamp() < self.committed_at {
            return self.clone();
        }

        next.committed_at = next.committed_at.max(self.committed_at);
        if record.stage != Stage::On {
            next.stage = self.stage;
        }

        // A restored cluster learns of newer hosts and keys only when these hosts report.
        if !record.stage.is_committed() || record.restored_at.is_some_and(|time| now < time + DAY) {
            let listed_keys: BTreeSet<&String> = record.peers.values().flat_map(|peer| &peer.key).collect();
            for (address, peer) in &self.peers {
                let is_unknown = record
                    .peers
                    .get(address)
                    .is_none_or(|listed| listed.key.is_none() && listed.removed_at.is_none());
                if is_unknown && peer.key.as_ref().is_some_and(|key| !listed_keys.contains(key)) {
                    next.peers.insert(*address, peer.clone());
                }
            }
        }

        for server in view.addresses().into_iter().filter_map(tunnel_address) {
            next.peers.entry(server).or_default();
        }
        next
    }
}

/// A host's address, if it can be routed through a tunnel.
pub fn tunnel_address(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) if !address.is_loopback() => Some(address),
        _ => None,
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fault {
    pub cause: String,
    pub remedy: String,
}

/// The state of a host's tunnels.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReport {
    /// The view that it has followed.
    pub view: Stamp,
    pub stage: Stage,
    pub committed_at: Stamp,
    pub key: Option<String>,
    pub ports: BTreeSet<u16>,
    pub mtu: Option<u32>,
    /// Why its traffic can't pass through the tunnels.
    pub fault: Option<Fault>,
    /// A firewall of its own that drops WireGuard's packets.
    pub closed_port: Option<Fault>,
    /// The peers whose probes arrive.
    pub heard: BTreeSet<Ipv4Addr>,
    /// The peers whose probes are overdue.
    pub unheard: BTreeSet<Ipv4Addr>,
    /// Whether it has been sending probes for long enough that its peers must have them.
    pub is_settled: bool,
    /// The peers in its overlay networks that no probe in this stage shows to work, with the fault once that is decided.
    pub overlay: BTreeMap<Ipv4Addr, Option<PathFault>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Switch {
    On,
    Off,
    /// Takes back an `on` that is still preparing. Unlike `off`, it never ends any host's encryption.
    Cancel,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EncryptionStatus {
    pub stage: Stage,
    /// The number of hosts; 0 while it is off.
    pub hosts: usize,
    /// The hosts that have not confirmed this stage lately, or are still probing the overlay in it.
    pub unconfirmed: Vec<String>,
    /// The hosts whose packets arrive from another address than their own.
    pub behind_nat: Vec<String>,
    pub problems: Vec<Problem>,
}

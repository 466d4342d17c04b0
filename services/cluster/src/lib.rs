//! Membership and the replicated certificate authority (CA) of a cluster that `tepui server` runs.
//!
//! ```text
//!   agent, CLI ──HTTPS──▶ any server ──typed call──▶ leader ──▶ logic ──▶ FencedStore
//!                          │ authenticates, signs       │
//!   Follower ◀──view───────┘◀────────────view───────────┘
//! ```
//!
//! - Every server has the cluster's [`Keys`], so it authenticates requests and signs certificates itself. Only
//!   decisions go to the leader. No HTTP request is forwarded, so none can gain the identity of a server.
//! - A host joins with a [`JoinToken`], as with `tepui ca`: it checks the CA's fingerprint before it sends the secret.
//!   From then on its address belongs to its key, until an operator removes the host.
//! - Every host caches the [`ClusterView`], and starts from that copy while no server answers. Views are ordered, so
//!   a host can accept a newer one from any server.
//! - Servers sign their own certificates, which carry the server marker. A cluster that was off until they expired
//!   therefore starts without a leader, and no request can obtain the marker without the keys.
//! - After a [`restore`], agents find the cluster at any of its former addresses, or else by a new token. Those that
//!   joined after the backup are adopted by their certificates.

#![forbid(unsafe_code)]

mod address;
mod error;
mod host;
mod layout;
mod logic;
mod master_watch;
mod messages;
mod service;
mod settings;
#[cfg(test)]
mod tests;
mod token;
mod view;

use std::net::IpAddr;

use coordination::HostPort;

pub use address::{InvalidAddress, ServerAddress};
pub use error::{ClusterError, Reason, Refusal};
pub use host::{
    Follower, HostOptions, Login, Membership, change_settings, find_gateway, login, open_agent, open_server,
    restore,
};
pub use layout::{KeyFile, Keys, Layout};
pub use messages::{CreatedToken, HostInfo, HostKind, NewToken, ServerInfo, TokenInfo, User};
pub use service::{Backend, Handle, Service, ServiceConfig};
pub use settings::{Defaults, Ports, Settings};
pub use token::{JoinToken, TokenKind};
pub use view::{Backup, ClusterView, Ensemble, EnsembleMember, Server, Storage};

/// Default port of the cluster service. The view has the actual [`Ports`].
pub const CLUSTER_PORT: u16 = 5055;
pub const MASTER_PORT: u16 = 5050;
/// The gateway's default port for operators.
pub const GATEWAY_PORT: u16 = 8000;
pub const DNS_PORT: u16 = 53;
/// Default work directory of a server.
pub const SERVER_DIR: &str = "/var/lib/tepui/server";
/// Default work directory of an agent that joins with a token.
pub const AGENT_DIR: &str = "/var/lib/tepui/agent";
/// Name of the cluster's records in ZooKeeper.
pub const STORE_NAME: &str = "tepui_cluster";

/// A day in seconds.
const DAY: u64 = 86_400;
/// Lifetime of host certificates in seconds. They are renewed after a third of it.
const CERTIFICATE_LIFETIME: u64 = 90 * DAY;

fn host_port(address: IpAddr, port: u16) -> HostPort {
    HostPort { host: address.to_string(), port }
}

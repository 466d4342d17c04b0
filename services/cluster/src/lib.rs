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
//!   From then on its key identifies it. With a new token it can change its address, or join again after a removal.
//!   The key stays where it is while its holder answers, so a clone can't replace a running host.
//! - Every host caches the [`ClusterView`], and starts from that copy while no server answers. Views are ordered, so
//!   a host can accept a newer one from any server.
//! - Servers sign their own certificates, which carry the server marker. A cluster that was off until they expired
//!   therefore starts without a leader, and no request can obtain the marker without the keys.
//! - After a [`restore`], agents find the cluster at any of its former addresses, or else by a new token. Those that
//!   joined after the backup are adopted by their certificates.
//! - A [`Rehearsal`] has its own CA and token key. So no TLS handshake succeeds between its hosts and those of the
//!   original cluster, whatever their version.
//!
//! [`standalone`] is `tepui ca`: the same ledger of hosts and tokens in a directory, for separate daemons.

#![forbid(unsafe_code)]

mod api_error;
mod host;
mod logic;
mod master_watch;
mod service;
pub mod standalone;
#[cfg(test)]
mod tests;

pub use api_error::ApiError;
pub use authority::{
    AGENT_DIR, Backup, CLUSTER_PORT, ClusterError, ClusterView, CreatedToken, Defaults, Ensemble,
    EnsembleMember, GATEWAY_PORT, HostInfo, HostKind, JoinToken, KeyFile, Keys, Layout, Login, Membership,
    NewToken, Ports, Reason, Refusal, Rehearsal, SERVER_DIR, Server, ServerAddress, ServerInfo, Settings,
    Storage, TokenInfo, TokenKind, User,
};
use authority::{DAY, host_port, messages, token};
pub use host::{
    Follower, HostOptions, change_settings, forget_agent_id, may_agent_return, open_agent, open_server,
    record_agent_registration, replace_state, report_stopped, restore, state_entries,
};
pub use logic::{record_own_backup, stored_addresses, stored_view};
pub use service::{Backend, Handle, Service, ServiceConfig};

/// Name of the cluster's records in ZooKeeper.
pub const STORE_NAME: &str = "tepui_cluster";

/// Lifetime of host certificates in seconds. They are renewed after a third of it.
const CERTIFICATE_LIFETIME: u64 = 90 * DAY;

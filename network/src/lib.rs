//! Networking for the containers of one agent.
//!
//! The agent has one [`NetworkManager`]. It [attaches](NetworkManager::attach) a container to its networks before the
//! runtime starts it, [detaches](NetworkManager::detach) it after its exit, and [recovers](NetworkManager::recover) the
//! networks after a restart. Devices and rules keep working while the agent is down, and the manager restores what
//! other programs remove.
//!
//! ```text
//! bridge    container eth0 ------------------------------------ host: a route, NAT, mapped ports
//! overlay   container eth0 -- the network's namespace -- eth0 -- host
//!                             (bridge, VXLAN) ================== other agents
//! cni       container eth0 -- whatever the plugins create
//! ```
//!
//! | module | content |
//! |---|---|
//! | `manager`, `attach`, `request` | the interface, and the steps that attach a container |
//! | `bridge`, `overlay`, `cni` | the three kinds of networks |
//! | `vip` | layer-4 load balancing in nftables |
//! | `services` | service addresses, the resolver at 127.0.0.11, published ports |
//! | [`tunnel`] | WireGuard between hosts, also on servers without an agent |
//! | `isolation` | egress filters of workload policies |
//! | `dns`, `firewall`, `diagnostics` | `resolv.conf` and the DNS forwarder; other firewalls of the host; connectivity tests |
//! | `port_filter` | which other hosts reach mapped ports |
//! | `host_check`, `cleanup` | the trial of the host's network; its removal |
//! | `plugin` | the part that runs in a container's keeper |
//! | `nat`, `kernel` | port mappings; netlink and nftables |
//!
//! A namespace per overlay network keeps equal subnets apart, and hides switched traffic from the host's firewall. That
//! namespace is a container in the bridge network, so egress and port mappings reuse the same code.

#![forbid(unsafe_code)]

mod attach;
mod bridge;
mod cleanup;
mod cni;
mod config;
mod connections;
mod diagnostics;
mod dns;
mod error;
mod fence;
mod firewall;
mod host_check;
mod isolation;
mod kernel;
mod manager;
mod nat;
mod overlay;
mod plugin;
mod port_filter;
mod ports;
mod range;
mod records;
mod request;
mod separation;
mod services;
mod stale_tables;
#[cfg(test)]
mod testing;
pub mod tunnel;
mod vip;

pub use attach::{Attachment, ExecutorSocket, NamespaceGuard};
pub use bridge::HostAddresses;
pub use cleanup::clean_host;
pub use cni::CniLeftovers;
pub use config::{CniSettings, Config, Dns, InternalClients, NetworkDns, NetworkSettings, ServerList};
pub use diagnostics::{Server, Target};
pub use error::Error;
pub use fence::FenceTable;
pub use host_check::{NetworkCheck, blocked_master};
pub use isolation::EgressFilter;
pub use manager::NetworkManager;
pub use overlay::{OverlayPaths, is_overlay_container};
pub use plugin::supervise_main;
pub use range::parse_range;
pub use request::Request;
pub use services::has_resolver;

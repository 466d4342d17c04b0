//! DNS names for tasks, as in Mesos-DNS: `web.marathon.mesos` resolves to the addresses of the app `web`.
//!
//! ```text
//!   master ──events──▶ discovery::MasterLink ──▶ service/event_loop ──records──▶ service/query_server ◀──queries── clients
//!                                                (owns logic::State)          └─▶ api                 ◀──HTTP──── scripts
//! ```
//!
//! All decisions are in [`logic`], which does no I/O. Records change with each event of the master, and stay as they are while
//! no master is connected. Queries for other domains are forwarded to other DNS servers (`service/forwarder.rs`).
//!
//! `hickory-proto` encodes the messages, but the sockets are our own: `hickory-server` doesn't truncate UDP responses
//! at 512 bytes, and can't forward a query unchanged.

#![forbid(unsafe_code)]

mod api;
mod config;
mod config_file;
mod flags;
pub mod logic;
mod metrics;
mod service;

pub use config::{Config, Resolvers};
pub use config_file::read_config_file;
pub use flags::Flags;
pub use service::{DnsError, NameServer};

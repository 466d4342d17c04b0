//! Clusters of `tepui server`, set up as the guide says: each host has its own network namespace and file system, and
//! gets one command with a token.

pub mod authentication;
mod broken_release;
mod certificates;
mod client_addresses;
pub mod downloads;
mod firewalls;
mod history;
mod hooks;
mod host;
mod joins;
mod logins;
mod lost_agent;
mod migrations;
pub mod notifications;
mod one_server;
mod problems;
mod propagation;
mod recovery;
mod remote;
pub mod resolver;
pub mod settings;
pub mod shop;
pub mod site;
mod stacks;
mod team_disk;
pub mod traffic;

//! A live view of the cluster's agents, frameworks and tasks, from the events of the leading master.
//!
//! ```text
//!   master ──events──▶ master_link ──▶ directory_watch ──▶ any number of readers
//!            (messages converts them)   (owns logic::State)
//! ```
//!
//! The master decides which tasks get traffic ([`model::endpoints`]); readers ask [`Directory::endpoint`].
//!
//! Most users only need [`DirectoryWatch`]. The DNS server runs its own event loop around a [`logic::State`], because
//! it updates records row by row. The tables are kept while no master is connected.

#![forbid(unsafe_code)]

mod directory_watch;
pub mod logic;
mod master_link;
pub mod messages;
pub mod state_file;
mod virtual_addresses;

pub use directory_watch::DirectoryWatch;
pub use logic::{Agent, Directory, Discovery, DiscoveryPort, Framework, Task, TaskAddresses, TaskKey};
pub use master_link::{MasterLink, Masters};

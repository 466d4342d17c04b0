//! Tables of the cluster's state, without I/O: [`State`] applies the master's events, and readers get a [`Directory`].

mod directory;
mod rows;
mod state;

pub use directory::Directory;
pub use rows::{Agent, Discovery, DiscoveryPort, Framework, Task, TaskAddresses, TaskKey};
pub use state::{Changes, Event, Snapshot, State};

//! Runs an agent: the event loop around the logic, the link to the master, checkpoints, containers and timers.

pub(crate) mod checkpoint;
mod collector;
mod confinement;
mod containerizer;
mod disk;
mod driver;
mod executors;
mod gpus;
mod grants;
mod host;
mod isolate;
mod master_link;
pub(crate) mod named_volumes;
pub(crate) mod nested_sandboxes;
pub(crate) mod paths;
mod port;
mod random;
mod sessions;
mod start;
pub(crate) mod trash;
mod tunnels;
mod volume_dirs;
mod waiters;

pub use checkpoint::{CheckpointError, CheckpointStore, FileStore, MemoryStore};
pub(crate) use confinement::Confinement;
pub(crate) use containerizer::join_request;
pub(crate) use disk::DiskUsage;
pub(crate) use driver::{Handle, LaunchError};
pub(crate) use executors::{CallRefusal, ExecutorAccess, ExecutorCall, ExecutorEvents, ExecutorStreams};
pub(crate) use grants::AgentPolicy;
pub use host::lock_runtime_dir;
pub use paths::Paths;
pub(crate) use sessions::{ContainerInput, InputError, Output, Sessions};
pub(crate) use start::start;
pub use start::{Parts, start_with};

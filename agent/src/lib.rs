//! An agent: it registers with the leading master, runs tasks in containers, and reports their status.
//!
//! [`logic`] decides and does no I/O; [`service`] executes the decisions; `api` serves the HTTP API.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//!
//! use model::flags::FlagGroup as _;
//!
//! let mut flags = agent::Flags::default();
//! flags.work_dir.set("/var/lib/tepui");
//! let config = agent::Config::from_flags(&flags.values())?;
//! let detector = Arc::new(coordination::Standalone::at("127.0.0.1:5050".parse()?));
//! let running = agent::Agent::start(config, detector).await?;
//! println!("listening on {}", running.address());
//! running.stop().await?;
//! # Ok(()) }
//! ```

#![forbid(unsafe_code)]

mod api;
mod capacity;
mod cdi;
mod config;
mod containerizer;
mod flags;
mod hostname;
mod isolation;
mod joined;
pub mod logic;
mod resources;
mod rotation;
pub mod service;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use background::Daemon;
use coordination::LeaderDetector;
use model::{AgentId, Resources};
use tokio::sync::{mpsc, watch};
use wire::v1;

pub use config::{
    Config, ConfiguredResources, Devices, DiskQuota, Fetcher, HostVolumes, ImageCollection, Images, Logger,
    Overhead, Privileges, Recover, configured_ports, refuse_unsupported,
};
pub use containerizer::{
    ContainerMetrics, Containerizer, EventSink, ImageCache, ImagePull, KillRequest, Pending,
};
pub use flags::{Flags, IGNORED};
pub use hostname::MesosNaming;
pub use joined::{InputEnd, JoinError, Joined, JoinedProcess};
pub use resources::TASK_PORTS;
pub use service::mesos_work_dir::{OWN_STATE_DIR, has_registered};
pub use service::removal::stop_containers;
pub use service::transfers::other_data::run_restic;
pub use service::{cgroups_roots, host_check_result, lock_runtime_dir};

/// Version of this program, as sent to the master.
pub use serving::version::VERSION;

/// Why an agent could not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("can't listen on {address}")]
    Listen { address: SocketAddr, source: std::io::Error },
    /// TLS is turned on and can't be set up.
    #[error(transparent)]
    Tls(#[from] security::TlsError),
    /// The files with credentials can't be used.
    #[error(transparent)]
    Guard(#[from] security::GuardError),
    /// The audit log can't be written.
    #[error(transparent)]
    Audit(#[from] serving::audit::AuditError),
    #[error("can't {operation} {path}")]
    Directory { operation: &'static str, path: PathBuf, source: std::io::Error },
    #[error("{directory} is in use by another agent; give each agent a --{flag} of its own")]
    InUse {
        directory: PathBuf,
        /// The flag that sets the directory.
        flag: &'static str,
    },
    /// The runtime directory contains containers of another agent, which is not running now.
    #[error(
        "{runtime_dir} holds the containers of the agent with --work_dir={owner}; give each agent a --runtime_dir of its own \
         (if that one never comes back, remove {link}, and this one kills its containers)"
    )]
    ForeignContainers {
        runtime_dir: PathBuf,
        /// The other agent's work directory.
        owner: PathBuf,
        /// The link in the runtime directory that names the work directory.
        link: PathBuf,
    },
    /// The runtime directory is that of a Mesos agent that has left containers behind.
    #[error(
        "{0} holds the containers of a Mesos agent; give this agent another --runtime_dir, or leave the flag out"
    )]
    MesosContainers(PathBuf),
    #[error("this host can't run containers")]
    Host(#[from] runtime::ProbeError),
    #[error("this host doesn't support the requested --isolation: {0}")]
    Isolation(String),
    /// The host can't apply a limit that is set for all containers.
    #[error("--{flag}={value} is not available on this host: {why}; {remedy}, or leave the flag out")]
    Limit {
        flag: &'static str,
        value: String,
        /// The kernel's error.
        why: String,
        /// Advice for the operator.
        remedy: &'static str,
    },
    /// The runtime directory or the keeper's program can't be used.
    #[error("can't prepare the container runtime")]
    Runtime(#[source] runtime::LaunchError),
    #[error("can't open the image store {path}")]
    Images { path: PathBuf, source: images::StoreError },
    #[error("--docker_config can't be used")]
    Credentials(#[source] images::DockerConfigError),
    /// The policy or one of its keys is unreadable or invalid.
    #[error("--image_policy can't be used")]
    ImagePolicy(#[source] images::PolicyError),
    /// The configuration of CNI networks can't be read, or the rules of a rehearsal can't be written.
    #[error("{0}")]
    Networks(String),
    /// The GPUs that the agent is to offer are not there.
    #[error("can't offer GPUs: {0}")]
    Gpus(String),
    /// The checkpoints can't be read.
    #[error("can't restore the agent's state from --work_dir")]
    Recovery(#[source] service::CheckpointError),
    /// The containers of an earlier agent process can't be listed.
    #[error("can't list the containers of the previous run: {0}")]
    Containers(String),
    /// An environment variable can't be used.
    #[error("{0}")]
    Environment(String),
    /// The agent had to stop.
    #[error("{0}")]
    Ended(String),
}

/// Detects the resources that an agent with this `--work_dir` offers by default.
pub fn detect_resources(work_dir: &Path) -> Resources {
    resources::complete(&ConfiguredResources::default(), work_dir)
}

/// Starts agents.
#[derive(Debug)]
pub struct Agent;

impl Agent {
    /// Recovers tasks of an earlier process, listens, and finds the master through `detector`.
    pub async fn start(config: Config, detector: Arc<dyn LeaderDetector>) -> Result<Running, AgentError> {
        service::start(config, detector).await
    }
}

/// A running agent. Dropping it stops it at once; [`Running::stop`] stops it cleanly.
#[derive(Debug)]
pub struct Running {
    address: SocketAddr,
    agent_id: watch::Receiver<Option<AgentId>>,
    registered: watch::Receiver<bool>,
    gone: watch::Receiver<bool>,
    shut_down: mpsc::Sender<()>,
    daemon: Daemon<Result<(), AgentError>>,
}

impl Running {
    /// The address it listens on, with the real port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The agent's id, none until the master has assigned one.
    pub fn agent_id(&self) -> watch::Receiver<Option<AgentId>> {
        self.agent_id.clone()
    }

    pub fn registered(&self) -> watch::Receiver<bool> {
        self.registered.clone()
    }

    /// Whether it has ended because it was marked gone, so that its id can never register again.
    pub fn is_gone(&self) -> bool {
        *self.gone.borrow()
    }

    /// Kills all tasks, unregisters and stops for good; see [`Running::ended`]. Mesos: SIGUSR1. A second call kills the
    /// remaining tasks without a grace period.
    pub fn shut_down(&self) {
        // The channel is full or closed if this was requested before.
        let _ = self.shut_down.try_send(());
    }

    /// Waits until the agent stops: after [`Running::shut_down`], by the master's order, or because of a failure.
    pub async fn ended(&mut self) -> Result<(), AgentError> {
        let joined = self.daemon.ended().await;
        joined.map_err(|error| AgentError::Ended(format!("the agent's event loop failed: {error}")))?
    }

    /// Stops the agent. Tasks of frameworks with checkpointing run on, and the next start recovers them; others are
    /// killed.
    pub async fn stop(mut self) -> Result<(), AgentError> {
        self.daemon.request_stop();
        self.ended().await
    }
}

/// The name of a command task's executor, as in Mesos: with the task's id and the start of its command line.
pub(crate) fn executor_name(task: &v1::TaskInfo) -> String {
    let command_line = match &task.command {
        Some(command) if command.shell() => format!("sh -c '{}'", command.value()),
        Some(command) => {
            command.value.iter().chain(&command.arguments).cloned().collect::<Vec<_>>().join(" ")
        }
        None => String::new(),
    };
    let prefix = command_line.chars().take(64).collect::<String>();
    let dots = if prefix.len() < command_line.len() { "..." } else { "" };
    format!("Command Executor (Task: {}) (Command: {prefix}{dots})", task.task_id.value)
}

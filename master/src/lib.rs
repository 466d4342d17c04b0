//! The master: offers the resources of agents to schedulers and launches their tasks. One port serves Mesos' HTTP API
//! and the gRPC link of the agents.
//!
//! `logic` makes all decisions and does no I/O; `service` runs it and executes its effects; `api` is the HTTP API.

#![forbid(unsafe_code)]

pub mod allocator;
mod api;
pub mod config;
pub mod flags;
#[doc(hidden)]
pub mod fuzzing;
mod leader_readiness;
pub mod logic;
mod metrics;
mod rate_limits;
pub mod registry;
mod server_info;
mod service;
mod view;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use background::Daemon;
use coordination::{HostPort, LeaderContender, LeaderDetector, Standalone};
use model::MasterId;
use tokio::sync::watch;

#[doc(hidden)]
pub use api::endpoint_stream;
pub use config::{Config, refuse_unsupported};
pub use flags::Flags;
pub use service::registry_store::RegistryError;
pub use serving::version::VERSION;

/// Error that prevents a master from starting or continuing.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MasterError {
    /// The address is in use, or doesn't belong to this host.
    #[error(
        "can't listen on {address}; choose another --ip or --port, or stop the program that listens there"
    )]
    Listen { address: SocketAddr, source: std::io::Error },
    /// Masters of Mesos hold their election in the path of `--zk`.
    #[error(
        "{master} is a candidate in {zk}, and tepui can't share an election with Mesos; give tepui's masters, agents \
         and schedulers another path, such as --zk={suggestion} for this master"
    )]
    MesosElection { master: coordination::MesosMaster, zk: String, suggestion: String },
    /// TLS is enabled, but can't be set up.
    #[error(transparent)]
    Tls(#[from] security::TlsError),
    /// Files with credentials can't be used.
    #[error(transparent)]
    Guard(#[from] security::GuardError),
    #[error(transparent)]
    Audit(#[from] serving::audit::AuditError),
    /// The registry can't be opened, read or written.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// An operation on the registry timed out.
    #[error("{what} took longer than {limit:?}; check the disk of --work_dir, or raise --{flag}")]
    Slow {
        /// Name of the operation.
        what: &'static str,
        limit: Duration,
        /// The flag that sets the timeout.
        flag: &'static str,
    },
    /// The registry failed, or another master leads now.
    #[error("this master stopped leading: {0}; start it again")]
    SteppedDown(String),
    #[error("can't get random bytes from the operating system: {0}")]
    Random(String),
    /// An environment variable is invalid.
    #[error("{0}")]
    Environment(String),
    #[error("can't start a thread: {0}; raise the limit of processes (ulimit -u, TasksMax of the unit)")]
    Thread(std::io::Error),
    #[error("the master's {0} stopped unexpectedly")]
    Ended(&'static str),
}

/// Leader election: contends for leadership and detects the leader.
pub trait Coordination: LeaderContender + LeaderDetector {}

impl<T: LeaderContender + LeaderDetector> Coordination for T {}

/// The master as a service.
#[derive(Debug)]
pub struct Master;

impl Master {
    /// Starts a single master without leader election. When this returns, the port accepts requests.
    pub async fn start(config: Config) -> Result<RunningMaster, MasterError> {
        Master::start_with(config, Arc::new(Standalone::new())).await
    }

    /// Like [`Master::start`], but the master takes part in a leader election.
    pub async fn start_with(
        config: Config,
        coordination: Arc<dyn Coordination>,
    ) -> Result<RunningMaster, MasterError> {
        service::start(config, coordination).await
    }
}

/// A running master. Dropping it stops it at once; [`RunningMaster::stop`] shuts it down gracefully.
#[derive(Debug)]
pub struct RunningMaster {
    address: SocketAddr,
    advertised: HostPort,
    id: MasterId,
    leading: watch::Receiver<bool>,
    service_metrics: Arc<service::ServiceMetrics>,
    daemon: Daemon<Result<(), MasterError>>,
}

impl RunningMaster {
    /// The address that the master listens on, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address that is published to agents and schedulers.
    pub fn advertised(&self) -> &HostPort {
        &self.advertised
    }

    /// The master's random id, new with each start.
    pub fn id(&self) -> &MasterId {
        &self.id
    }

    /// Waits until the master leads and has read its registry. Returns false if it stopped before.
    pub async fn wait_until_leading(&self) -> bool {
        self.leading.clone().wait_for(|leading| *leading).await.is_ok()
    }

    /// The longest time for which one iteration has blocked the event loop.
    pub fn longest_iteration(&self) -> Duration {
        self.service_metrics.longest_iteration()
    }

    /// Waits until the master stops, which it does by itself only after a failure.
    pub async fn wait_until_ended(&mut self) -> Result<(), MasterError> {
        self.daemon.ended().await.unwrap_or(Err(MasterError::Ended("task")))
    }

    /// Stops the master: closes streams and links, and gives running requests some seconds to finish. Returns the error
    /// if the master had failed before.
    pub async fn stop(mut self) -> Result<(), MasterError> {
        self.daemon.request_stop();
        self.wait_until_ended().await
    }
}

/// Runs a single master until it fails or `shutdown` completes.
pub async fn run(config: Config, shutdown: impl Future<Output = ()>) -> Result<(), MasterError> {
    let mut running = Master::start(config).await?;
    tokio::select! {
        ended = running.wait_until_ended() => return ended,
        () = shutdown => {}
    }
    tracing::info!("shutting down");
    running.stop().await
}

//! Starts and stops a member: its server, HTTP API and daily backups.

pub(crate) mod data_dir;
pub(crate) mod java;
pub(crate) mod probe;
pub(crate) mod supervisor;
pub(crate) mod waiting;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use background::JoinSet;
use coordination::HostPort;
use serving::{HttpServer, ServerError};
use tokio::sync::{oneshot, watch};

use crate::api::Api;
use crate::config::Config;
use crate::installation::{Installation, NotInstalled};
use crate::logic::health::STARTING;
use crate::logic::{Membership, Mode};
use crate::{ReplaceError, backup, replace};
use data_dir::DataDir;
use probe::Probe;
use supervisor::Supervisor;

/// Why a member failed to start or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum EnsembleError {
    /// Java or ZooKeeper is missing.
    #[error(transparent)]
    NotInstalled(#[from] NotInstalled),
    #[error("the data directory {} can't be used; choose another one with --data_dir", .path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("{} is in use by another `tepui ensemble`; stop that one, or choose another --data_dir", .0.display())]
    InUse(PathBuf),
    /// The HTTP API can't be started.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// A background task exited unexpectedly.
    #[error("a component of this ensemble member stopped unexpectedly; restart this process")]
    Ended,
}

/// A member's current state, published by the supervisor.
#[derive(Clone, Debug)]
pub(crate) struct MemberState {
    /// This server's id.
    pub id: u8,
    pub members: Membership,
    /// Its role; `None` while it is not serving.
    pub mode: Option<Mode>,
    /// A problem to report to the operator.
    pub problem: Option<String>,
    /// Number of restarts of the server.
    pub restarts: u64,
}

/// A running member of an ensemble. Dropping it kills its server.
#[derive(Debug)]
pub struct Ensemble {
    client: SocketAddr,
    data_dir: PathBuf,
    probe: Probe,
    state: watch::Receiver<MemberState>,
    http: Option<HttpServer>,
    stop: oneshot::Sender<()>,
    supervisor: JoinSet<()>,
    _backups: background::Loops,
}

impl Ensemble {
    /// Starts a member within a tokio runtime. Returns before the server is up, since it may have to wait for
    /// its peers.
    pub fn start(config: Config) -> Result<Ensemble, EnsembleError> {
        if !config.is_managed {
            Installation::find(config.java.as_deref(), config.zookeeper.as_deref())?;
        }

        let directory = Arc::new(DataDir::open(&config.data_dir)?);
        let starting = MemberState {
            id: config.id,
            members: config.members.clone(),
            mode: None,
            problem: Some(STARTING.to_owned()),
            restarts: 0,
        };
        let (publisher, state) = watch::channel(starting);

        let api = Api::new(&config, state.clone());
        let http = match config.http.clone().map(|settings| HttpServer::start(settings, api.router())) {
            None => None,
            Some(Ok(http)) => {
                tracing::info!(address = %http.address(), "listening");
                Some(http)
            }
            // ZooKeeper's clients need the member even if this API is unavailable.
            Some(Err(error @ ServerError::Listen { .. })) => {
                tracing::error!("there is no HTTP API: {}", model::error_chain(&error));
                None
            }
            Some(Err(error)) => return Err(error.into()),
        };

        let mut backups = background::Loops::default();
        if let Some((target, count)) = config.backups.clone() {
            backups
                .start("ZooKeeper backups", backup::make_daily(directory.path().to_owned(), target, count));
        }

        let (client, (stop, stopped)) = (config.client, oneshot::channel());
        let probe = Probe { tls: config.tls.clone() };
        let data_dir = directory.path().to_owned();
        let mut supervisor = JoinSet::new();
        supervisor.spawn(Supervisor::new(config, directory, publisher).run(stopped));
        Ok(Ensemble { client, data_dir, probe, state, http, stop, supervisor, _backups: backups })
    }

    /// Address for clients.
    pub fn address(&self) -> SocketAddr {
        self.client
    }

    /// Address of the HTTP API; none if it is off.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(HttpServer::address)
    }

    /// The committed members, if this server led the ensemble at its last probe.
    pub fn members_as_leader(&self) -> Option<Membership> {
        let state = self.state.borrow();
        state.mode.is_some_and(Mode::leads).then(|| state.members.clone())
    }

    /// Changes the ensemble to `target`, unless it has these members or later ones already.
    pub async fn reconfigure(&self, target: &Membership) -> Result<(), ReplaceError> {
        let local_server = HostPort { host: self.client.ip().to_string(), port: self.client.port() };
        replace::reconfigure(&self.probe, &local_server, &self.data_dir, target).await
    }

    /// Waits until a background task fails. Returns the reason.
    pub async fn ended(&mut self) -> EnsembleError {
        self.supervisor.join_next().await;
        EnsembleError::Ended
    }

    /// Stops the server gracefully.
    pub async fn stop(mut self) {
        // This fails only if the task has already exited.
        let _ = self.stop.send(());
        while self.supervisor.join_next().await.is_some() {}
        if let Some(http) = self.http {
            http.stop().await;
        }
    }
}

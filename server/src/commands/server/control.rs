//! Runs the control plane and the cluster service on the storage that the cluster's view names, and takes them from
//! the embedded stores to ZooKeeper.
//!
//! ```text
//!   first server:   embedded ──▶ stopped, copying ──▶ elected in ZooKeeper
//!                      ▲───────────────┘ on failure
//!   other servers:  waiting ────────────────────────▶ elected in ZooKeeper
//! ```
//!
//! Nothing runs on ZooKeeper until the view says that the move is complete. So a first server that crashes before that
//! starts on its files again, and can repeat the copy without losing a write.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use cluster::{Backend, ClusterError, Service, Storage};
use command_line::invocation::{CommandError, failed};
use coordination::{StoreExpectation, StoreGuard, ZooKeeper};

use super::components::{Components, Records};
use super::ensemble::Access;
use super::stores::{Component, Files, SESSION_TIMEOUT, Source, Stores};
use crate::process::Running;

/// Pause before the control plane starts again on a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(3);

pub struct Control<'a> {
    components: &'a Components<'a>,
    service: Service,
    access: Access,
    stores: Stores,
    /// The embedded stores, while this server has the current records in them.
    files: Option<Files>,
    plane: Running,
}

impl<'a> Control<'a> {
    /// Starts the control plane if this server has the embedded stores.
    pub async fn start(
        components: &'a Components<'a>,
        service: Service,
        access: Access,
        stores: Stores,
    ) -> Result<Control<'a>, CommandError> {
        let handle = &components.handle;
        let mut control =
            Control { components, service, access, stores, files: None, plane: Running::default() };
        let embedded_server = handle.view().borrow().storage.embedded_server();
        if embedded_server == Some(handle.address()) {
            // Only a new cluster's first server has number 1; one that was restored or has moved has a higher number.
            let is_new =
                handle.view().borrow().servers.iter().all(|server| server.number == 1 && !server.has_started);
            let files = Files::open(handle.layout(), is_new);
            let files = files.map_err(|error| failed(ClusterError::from(error).into_lost_state()))?;
            control.start_embedded(&files).await?;
            control.stores.set(Source::Files(files.clone()));
            control.files = Some(files);
        }
        Ok(control)
    }

    /// Follows the cluster's storage until a component fails. After this is cancelled, only [`Control::stop`] may be
    /// called.
    pub async fn run(&mut self) -> Result<Infallible, CommandError> {
        if let Some(files) = self.files.take() {
            self.move_to_zookeeper(&files).await?;
            // The first term of the cluster service in ZooKeeper completes the move.
            self.join_election().await?;
            self.wait_for_zookeeper_phase().await?;
        } else {
            self.wait_for_zookeeper_phase().await?;
            self.join_election().await?;
        }
        self.stores.set(Source::ZooKeeper(self.access.clone()));
        self.start_plane(Records::ZooKeeper(&self.access.clone())).await?;
        self.supervise(std::future::pending()).await
    }

    /// Stops all components, which lets other servers lead at once. Tasks keep running.
    pub async fn stop(mut self) -> Result<(), CommandError> {
        let stopped = self.plane.stop().await;
        self.service.stop().await;
        stopped
    }

    async fn start_embedded(&mut self, files: &Files) -> Result<(), CommandError> {
        self.service.set_backend(Backend::Embedded(files.share(Component::Cluster))).await;
        self.start_plane(Records::Files(files)).await
    }

    async fn start_plane(&mut self, records: Records<'_>) -> Result<(), CommandError> {
        Box::pin(self.plane.start(self.components.control_plane(records)?)).await.map_err(failed)
    }

    /// Keeps running on the embedded stores until their records are in ZooKeeper.
    async fn move_to_zookeeper(&mut self, files: &Files) -> Result<(), CommandError> {
        let access = self.access.clone();
        loop {
            if let Err(error) = self.supervise(access.move_is_due()).await {
                if !files.take_out_of_space() {
                    return Err(error);
                }
                self.restart_on_full_disk(files).await?;
                continue;
            }
            tracing::info!("moving the cluster's state into ZooKeeper; tasks and ingress keep running");
            self.plane.stop().await?;
            self.service.set_backend(Backend::Forward).await;
            let Err(error) = access.copy_stores(files).await else { return Ok(()) };
            let why = model::error_chain(&error);
            tracing::error!(
                "failed to copy the cluster's state, will continue on the embedded store and retry: {why}"
            );
            self.start_embedded(files).await?;
        }
    }

    /// A store has used up its reserved room. Only the control plane restarts, so ingress and DNS keep serving.
    async fn restart_on_full_disk(&mut self, files: &Files) -> Result<(), CommandError> {
        let dir = self.components.handle.layout().root().display();
        tracing::error!("the disk of {dir} is full; master and schedulers resume when space is freed");
        self.plane = Running::default();
        self.service.set_backend(Backend::Forward).await;
        // Wait until the service has gone one whole pause without an error. Only store errors are tolerated.
        while let Ok(error) = tokio::time::timeout(FULL_DISK_PAUSE, self.service.ended()).await {
            if !matches!(error, ClusterError::Store(_)) {
                return Err(failed(error));
            }
        }
        self.start_embedded(files).await
    }

    /// Switches the cluster service to ZooKeeper, where it runs for leader and follows the masters' election.
    async fn join_election(&mut self) -> Result<(), CommandError> {
        let election = |component, guard| {
            let url = self.access.url(component).context("the cluster has no ZooKeeper ensemble");
            url.map(|url| Arc::new(ZooKeeper::start_guarded(url, SESSION_TIMEOUT, guard))).map_err(failed)
        };
        let guard = StoreGuard::new(
            Component::Cluster.name(),
            StoreExpectation::Always,
            serving::problems::set_empty_store,
        );
        let backend = Backend::ZooKeeper {
            election: election(Component::Cluster, Some(guard))?,
            master: election(Component::Master, None)?,
        };
        self.service.set_backend(backend).await;
        Ok(())
    }

    async fn wait_for_zookeeper_phase(&mut self) -> Result<(), CommandError> {
        let mut view = self.components.handle.view();
        // The handle keeps the channel open.
        let moved =
            async { _ = view.wait_for(|view| matches!(view.storage, Storage::ZooKeeper { .. })).await };
        self.supervise(moved).await
    }

    /// Waits for `event`, unless a component fails first.
    async fn supervise<T>(&mut self, event: impl Future<Output = T>) -> Result<T, CommandError> {
        tokio::select! {
            value = event => Ok(value),
            why = self.service.ended() => {
                if why.is_removal() {
                    // The master's thread must exit before the runtime does. The removal is the error to report.
                    let _ = tokio::time::timeout(SESSION_TIMEOUT, Box::pin(self.plane.stop())).await;
                }
                Err(failed(why))
            }
            ended = self.plane.ended() => {
                Err(ended.err().unwrap_or_else(|| failed(anyhow!("a component stopped unexpectedly; restart this server"))))
            }
        }
    }
}
